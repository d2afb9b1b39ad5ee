//! Tracks the state of this node and its peers. `/readyz` uses this state to decide whether the node is ready.

use gramme_core::NodeId;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

/// What a failed attempt to dial a peer revealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// No process listens at the peer's address.
    Unstarted,
    /// The peer's host name could not be resolved. In Kubernetes that usually means that its pod has not started, but this node's resolver
    /// may also be at fault.
    Unresolved,
}

/// The readiness state of this process. None of it is persisted.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    /// The peers that appeared not to be running when last dialled.
    absent: Mutex<BTreeMap<NodeId, Absence>>,
    has_had_quorum: AtomicBool,
    has_verified: AtomicBool,
    is_leaving: AtomicBool,
    is_keep_alive_disabled: AtomicBool,
}

impl Presence {
    /// Records the result of dialling a peer. `None` means that a process is, or may be, listening there.
    pub(super) fn record_dial(&self, peer: NodeId, absence: Option<Absence>) {
        let mut absent = self.absent.lock().unwrap_or_else(PoisonError::into_inner);
        match absence {
            Some(absence) => _ = absent.insert(peer, absence),
            None => _ = absent.remove(&peer),
        }
    }

    /// If this peer appears not to be running, returns the reason.
    pub(crate) fn absence(&self, peer: NodeId) -> Option<Absence> {
        self.absent.lock().unwrap_or_else(PoisonError::into_inner).get(&peer).copied()
    }

    /// Records that this node has found a quorum.
    pub(crate) fn record_quorum(&self) {
        self.has_had_quorum.store(true, Relaxed);
    }

    /// Returns whether this node has found a quorum since its start.
    pub(crate) fn has_had_quorum(&self) -> bool {
        self.has_had_quorum.load(Relaxed)
    }

    /// Returns whether this node's replicas have passed their startup check at some time, given whether they have now. Replicas that a ring
    /// change adds later have such a check too.
    pub(crate) fn has_verified(&self, is_verified: bool) -> bool {
        self.has_verified.fetch_or(is_verified, Relaxed) || is_verified
    }

    /// Records that this node was asked to stop. The node keeps serving for now.
    pub(crate) fn leave(&self) {
        self.is_leaving.store(true, Relaxed);
    }

    /// Returns whether this node was asked to stop.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Relaxed)
    }

    /// Makes every further HTTP response close its connection.
    pub(crate) fn disable_keep_alive(&self) {
        self.is_keep_alive_disabled.store(true, Relaxed);
    }

    /// Returns whether every HTTP response should close its connection.
    pub(crate) fn is_keep_alive_disabled(&self) -> bool {
        self.is_keep_alive_disabled.load(Relaxed)
    }
}
