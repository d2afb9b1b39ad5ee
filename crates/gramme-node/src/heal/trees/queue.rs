//! The audits that a shard has yet to run.

use crate::env::Mono;
use gramme_core::{NodeId, PartitionId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The audits that a shard has yet to run.
#[derive(Default)]
pub(crate) struct Audits {
    /// Partitions that differ from a peer's copy, each with that peer.
    different: RefCell<BTreeSet<(PartitionId, NodeId)>>,
    /// Whether an administrator wants everything compared now.
    pub(crate) now: Cell<bool>,
    /// When an administrator last asked to compare everything.
    pub(crate) asked_at: Cell<Option<Mono>>,
    pub(crate) changed: crate::signal::Signal,
}

impl Audits {
    /// Notes that an administrator wants everything compared now.
    pub(crate) fn want_now(&self, now: Mono) {
        self.now.set(true);
        self.asked_at.set(Some(now));
        self.changed.notify();
    }

    /// The number of partitions that wait for an audit, counted once for each peer.
    pub(crate) fn waiting(&self) -> usize {
        self.different.borrow().len()
    }

    /// Notes that a partition differs from a peer's copy.
    pub(crate) fn differs(&self, partition: PartitionId, peer: NodeId) {
        self.different.borrow_mut().insert((partition, peer));
    }

    /// Removes and returns the partition to audit next, with the peer to compare it with.
    pub(crate) fn next(&self) -> Option<(PartitionId, NodeId)> {
        self.different.borrow_mut().pop_first()
    }
}
