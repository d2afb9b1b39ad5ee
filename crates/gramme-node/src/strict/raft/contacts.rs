//! What a replica knows from its latest exchanges with the others.

use crate::env::Mono;
use gramme_wire::strict::{ReplicaId, Vote};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

#[derive(Default)]
pub(in crate::strict) struct Contacts {
    accepted: RefCell<BTreeMap<ReplicaId, Accepted>>,
    /// The vote of a leader whose history [contradicts](crate::strict::compare) this replica's.
    pub(in crate::strict) rejected_leader: Cell<Option<Vote>>,
    /// When this replica has last granted a pre-vote.
    pub(super) supported_at: Cell<Option<Mono>>,
}

/// The latest times of the appends and heartbeats that a follower has accepted.
#[derive(Default)]
struct Accepted {
    sent_at: Mono,
    replied_at: Mono,
}

impl Contacts {
    pub(super) fn record_accepted(&self, follower: ReplicaId, sent_at: Mono, now: Mono) {
        let mut accepted = self.accepted.borrow_mut();
        let latest = accepted.entry(follower).or_default();
        *latest = Accepted { sent_at: latest.sent_at.max(sent_at), replied_at: now };
    }

    /// Whether a follower's acceptance has arrived at this time or later.
    pub(in crate::strict) fn has_accepted_since(&self, follower: ReplicaId, since: Mono) -> bool {
        self.accepted.borrow().get(&follower).is_some_and(|latest| latest.replied_at >= since)
    }

    /// Like [`Self::has_accepted_since`], but the request must have been sent since then too.
    pub(super) fn has_round_trip_since(&self, follower: ReplicaId, since: Mono) -> bool {
        self.accepted.borrow().get(&follower).is_some_and(|latest| latest.sent_at >= since)
    }
}
