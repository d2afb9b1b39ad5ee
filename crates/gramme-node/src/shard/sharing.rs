//! Lets shard 0 monitor the peers and their clocks for the whole node. In a large cluster it shares its [`Observations`] a few times a
//! second, and the other shards *follow* them: they send no pings and clock polls of their own while all is well.
//!
//! A follower still judges peers by its own requests, and still notices a pause in the messages that it gets. If shard 0 stops sharing, each
//! shard monitors for itself again.
//!
//! Invariant: a follower that takes over the time after a pause also thaws, so a write that waited never gets a new stamp.

use crate::env::{Fact, Mono};
use crate::observations::Observations;
use crate::shard::Shard;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

/// What shard 0 has last shared, or what a follower has last received.
#[derive(Default)]
pub(crate) struct Sharing {
    taken_at: Cell<Mono>,
    heard_at: Cell<Option<Mono>>,
    pauses: Cell<u64>,
    is_following: Cell<bool>,
    /// When this follower noticed a pause that shard 0 has not reported yet.
    unconfirmed_pause: Cell<Option<Mono>>,
}

impl Sharing {
    pub(super) fn is_following(&self) -> bool {
        self.is_following.get()
    }

    /// When shard 0 last heard from a peer, if this shard follows it.
    pub(super) fn heard_at(&self) -> Option<Mono> {
        self.heard_at.get().filter(|_| self.is_following())
    }
}

impl Shard {
    /// Shares shard 0's observations when they are due. On other shards, stops following if none have come for long.
    pub(super) fn keep_sharing(&self, now: Mono) {
        let sharing = &self.sharing;
        let age = now.since(sharing.taken_at.get());
        if self.has_followers() {
            let has_heard = || self.last_heard().map(|(at, _)| at) > sharing.heard_at.get();
            if age >= 2 * SHARE_INTERVAL || age >= SHARE_INTERVAL && has_heard() {
                self.share(now);
            }
        } else if age > VALID_FOR && sharing.is_following.replace(false) {
            self.choose_monitored();
        }
    }

    /// Called when the peers' clocks show that this node may have been paused, after cluster time has been corrected.
    pub(super) fn note_pause(&self, now: Mono) {
        let sharing = &self.sharing;
        if self.has_followers() {
            sharing.pauses.set(sharing.pauses.get() + 1);
            self.share(now);
        } else if self.options.shard != 0 {
            sharing.unconfirmed_pause.set(Some(now));
        }
    }

    fn has_followers(&self) -> bool {
        let options = &self.options;
        options.shard == 0
            && options.shards > 1
            && self.live.borrow().participants().len() > SMALL_CLUSTER_PEERS_MAX + 1
    }

    fn share(&self, now: Mono) {
        let heard_at = self.last_heard().map(|(at, _)| at);
        self.sharing.taken_at.set(now);
        self.sharing.heard_at.set(heard_at);
        let observations = Observations {
            taken_at: now,
            heard_at,
            pauses: self.sharing.pauses.get(),
            unresponsive: self.detector.borrow().unresponsive(now),
            clocks: self.env.clocks().clone(),
            transit: self.transit.borrow().clone(),
        };
        self.env.notify_shards(Fact::Observations(Arc::new(observations)));
    }

    /// Takes over what shard 0 has observed.
    pub(crate) fn follow(&self, observations: &Observations) {
        let (sharing, now) = (&self.sharing, self.env.now());
        if (observations.taken_at, observations.pauses) < (sharing.taken_at.get(), sharing.pauses.get()) {
            return;
        }
        sharing.taken_at.set(observations.taken_at);
        sharing.heard_at.set(observations.heard_at);
        if !sharing.is_following.replace(true) {
            self.choose_monitored();
        }
        if sharing.pauses.replace(observations.pauses) != observations.pauses {
            sharing.unconfirmed_pause.set(None);
            self.thaw(now);
        }
        // Until shard 0 has noticed a pause too, its time is that of before the pause.
        if sharing.unconfirmed_pause.get().is_none_or(|at| observations.taken_at.since(at) > VALID_FOR) {
            self.update_clocks(|own| own.adopt(&observations.clocks));
            self.transit.borrow_mut().adopt(&observations.transit);
        }
        for &(peer, since) in &observations.unresponsive {
            self.detector.borrow_mut().suspect(peer, since, now);
        }
    }
}

/// Shard 0 shares this soon after the last time if it has heard from a peer since, and otherwise after twice as long. So an idle follower
/// rarely finds that nothing was heard for [`FREEZE_MS`](gramme_core::limits::FREEZE_MS), which would delay a write by a round trip.
const SHARE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a follower relies on one set of observations.
const VALID_FOR: Duration = Duration::from_secs(1);
