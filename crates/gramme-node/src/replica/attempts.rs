//! What a coordinator knows about the attempts at an addition to a collection, which decides how long the collection keeps their marks
//! (`docs/protocol/data-types.md#removals`).

use crate::replica::{CommitInfo, Replica, Role, StoredWrite};
use gramme_core::Dot;
use gramme_core::collection::Attempt;
use gramme_wire::Put;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// The dots of a replica's latest attempts whose clients do not know their outcome. The next write of each key notes that in its marks.
pub(super) type InDoubt = Rc<RefCell<BTreeSet<Dot>>>;

/// A client's edit of a collection, which this node has coordinated.
pub(crate) struct StoredAttempt {
    dot: Dot,
    in_doubt: InDoubt,
}

impl StoredAttempt {
    /// Notes that the client gets `maybe_applied` or no reply, and so will probably retry at another coordinator.
    pub(crate) fn note_in_doubt(&self) {
        let mut in_doubt = self.in_doubt.borrow_mut();
        in_doubt.insert(self.dot);
        if in_doubt.len() > IN_DOUBT_MAX {
            in_doubt.pop_first();
        }
    }
}

impl StoredWrite {
    pub(crate) fn attempt(&self) -> Option<StoredAttempt> {
        Some(StoredAttempt { dot: self.dot, in_doubt: self.in_doubt.clone()? })
    }
}

impl Replica {
    /// Returns `None` for a write that needs no mark. A round's change needs one only if it has no id, and a home has failed.
    pub(super) fn kind_of_attempt(&self, put: &Put, decided: Option<CommitInfo>) -> Option<Attempt> {
        let is_outage = || self.env.misses_a_peer() || self.env.has_lagging_region() || self.awaits_handoff();
        match decided {
            None if put.retry => Some(Attempt::Retry),
            None if is_outage() => Some(Attempt::FirstDuringOutage),
            None => Some(Attempt::First),
            Some(CommitInfo { id: Some(_), .. }) => None,
            Some(CommitInfo { dropped_id: Some(dot), .. }) => Some(Attempt::Resent(dot)),
            Some(CommitInfo { is_fenced: true, .. }) => Some(Attempt::Retry),
            Some(_) => (self.role == Role::Fallback).then_some(Attempt::FirstDuringOutage),
        }
    }
}

const IN_DOUBT_MAX: usize = 1024;
