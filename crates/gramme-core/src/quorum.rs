//! Counts the replies to a request. A quorum counts *distinct nodes*, never messages, regardless of the route by which a reply arrived.
//!
//! Invariant: once the verdict is [`Verdict::Reached`], it never changes.

use crate::id::NodeId;
use alloc::vec::Vec;

/// Whether enough nodes have replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Too few nodes have replied, but enough of the others still may.
    Pending,
    /// Enough distinct nodes have replied.
    Reached,
    /// The quorum can no longer be reached.
    Impossible,
}

/// Tracks the replies to one request.
#[derive(Clone, Debug)]
pub struct Quorum {
    need: usize,
    need_homes: usize,
    acked: Vec<(NodeId, bool)>,
    pending: Vec<(NodeId, bool)>,
}

impl Quorum {
    /// Returns a quorum that is reached once `need` distinct nodes have replied, `need_homes` of them homes (`pr`/`pw`; 0 requires no
    /// homes).
    pub fn new(need: usize, need_homes: usize) -> Quorum {
        Quorum { need, need_homes, acked: Vec::new(), pending: Vec::new() }
    }

    /// Records that the request was sent to a node, which may reply.
    pub fn asked(&mut self, node: NodeId, home: bool) {
        if !self.has_acked(node) && !self.pending.iter().any(|p| p.0 == node) {
            self.pending.push((node, home));
        }
    }

    /// Records a node's successful reply.
    pub fn ack(&mut self, node: NodeId, home: bool) {
        self.pending.retain(|p| p.0 != node);
        if !self.has_acked(node) {
            self.acked.push((node, home));
        }
        let entries = self.acked.iter().chain(&self.pending).filter(|entry| entry.0 == node);
        assert!(entries.count() == 1, "a quorum counts each node once");
    }

    /// Records that a node has refused, failed or is unreachable. An earlier acknowledgement still counts.
    pub fn fail(&mut self, node: NodeId) {
        self.pending.retain(|p| p.0 != node);
    }

    /// Returns whether enough nodes have replied, or still can.
    pub fn verdict(&self) -> Verdict {
        let homes = |set: &[(NodeId, bool)]| set.iter().filter(|p| p.1).count();
        if self.acked.len() >= self.need && homes(&self.acked) >= self.need_homes {
            Verdict::Reached
        } else if self.acked.len() + self.pending.len() < self.need
            || homes(&self.acked) + homes(&self.pending) < self.need_homes
        {
            Verdict::Impossible
        } else {
            Verdict::Pending
        }
    }

    pub fn has_acked(&self, node: NodeId) -> bool {
        self.acked.iter().any(|p| p.0 == node)
    }

    /// Whether this node was sent the request and has neither replied nor failed.
    pub fn is_pending(&self, node: NodeId) -> bool {
        self.pending.iter().any(|p| p.0 == node)
    }

    /// Returns how many homes have replied.
    pub fn homes(&self) -> usize {
        self.acked.iter().filter(|p| p.1).count()
    }

    /// Returns how many fallbacks have replied.
    pub fn fallbacks(&self) -> usize {
        self.acked.len() - self.homes()
    }

    /// Returns how many nodes have replied.
    pub fn acks(&self) -> usize {
        self.acked.len()
    }

    /// Returns how many nodes must reply.
    pub fn need(&self) -> usize {
        self.need
    }
}
