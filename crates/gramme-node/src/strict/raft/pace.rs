//! The clock of the Raft library, which runs slower on slow disks and networks (`docs/strict-design.md#slow-disks-and-networks`). That
//! stretches all of its timeouts together. No rule of safety depends on them.
//!
//! A follower's clock runs at full speed, since its leader sends heartbeats in real time. So it notices a dead leader as soon as ever.
//! It also forgets all measurements, because those of a past fault would slow down the next election.

use crate::env::Mono;
use crate::signal::Signal;
use std::cell::Cell;
use std::time::Duration;

pub(in crate::strict) struct Pace {
    /// The factor by which the settings stretch all timeouts already.
    timeout_factor: u32,
    slowdown: Cell<u32>,
    /// The real time and the library's, when `slowdown` last changed.
    anchor: Cell<(Mono, Mono)>,
    sync: Cell<Peak>,
    reply: Cell<Peak>,
    /// Since when this replica has led or taken part in an election; `None` while it follows.
    measuring_since: Cell<Option<Mono>>,
    changed: Signal,
}

/// The longest of some durations, which halves every [`HALF_LIFE`].
#[derive(Clone, Copy, Default)]
struct Peak {
    took: Duration,
    at: Mono,
}

impl Peak {
    fn value(self, now: Mono) -> Duration {
        self.took / 2_u32.saturating_pow(now.since(self.at).div_duration_f32(HALF_LIFE) as u32)
    }

    fn with(self, took: Duration, now: Mono) -> Peak {
        if took >= self.value(now) { Peak { took, at: now } } else { self }
    }
}

impl Pace {
    pub(in crate::strict) fn new(timeout_factor: u32) -> Pace {
        let (anchor, sync, reply, changed) = Default::default();
        let measuring_since = Cell::new(Some(Mono(0)));
        Pace { timeout_factor, slowdown: Cell::new(1), anchor, sync, reply, measuring_since, changed }
    }

    pub(super) fn slowdown(&self) -> u32 {
        self.slowdown.get()
    }

    pub(super) async fn wait_until_slowed(&self) {
        self.changed.wait_for(|| (self.slowdown() > 1).then_some(())).await;
    }

    /// Converts the present to the library's time.
    pub(super) fn time_at(&self, now: Mono) -> Mono {
        let (real, slowed) = self.anchor.get();
        slowed + now.since(real) / self.slowdown()
    }

    /// About how long it takes until a candidate has stored its vote and heard of another.
    pub(in crate::strict) fn election_time(&self, now: Mono) -> Duration {
        let sync = self.sync.get().value(now);
        sync + sync.max(self.reply.get().value(now))
    }

    pub(super) fn record_sync(&self, began: Mono, now: Mono) {
        self.record(&self.sync, began, now);
    }

    pub(super) fn record_reply(&self, began: Mono, now: Mono) {
        self.record(&self.reply, began, now);
    }

    fn record(&self, peak: &Cell<Peak>, began: Mono, now: Mono) {
        if self.measuring_since.get().is_some_and(|since| began >= since) {
            peak.update(|peak| peak.with(now.since(began), now));
            self.adjust(now);
        }
    }

    pub(super) fn follow(&self, now: Mono) {
        self.measuring_since.set(None);
        self.sync.take();
        self.reply.take();
        self.adjust(now);
    }

    pub(super) fn stop_following(&self, now: Mono) {
        self.measuring_since.update(|since| since.or(Some(now)));
    }

    fn adjust(&self, now: Mono) {
        let times = |took: Duration, usual: Duration| {
            took.div_duration_f32(usual * self.timeout_factor).ceil() as u32
        };
        let needed =
            times(self.reply.get().value(now), REPLY_TIME).max(times(self.election_time(now), ELECTION_TIME));
        let slowdown = needed.clamp(1, SLOWDOWN_MAX);
        if slowdown != self.slowdown() {
            self.anchor.set((now, self.time_at(now)));
            self.slowdown.set(slowdown);
            self.changed.notify();
        }
    }
}

/// The library waits 50 ms for the reply to a heartbeat, and at least 120 ms for an election.
const REPLY_TIME: Duration = Duration::from_millis(45);
const ELECTION_TIME: Duration = Duration::from_millis(80);
const HALF_LIFE: Duration = Duration::from_secs(4);
const SLOWDOWN_MAX: u32 = 50;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    #[test]
    fn a_slow_sync_slows_a_candidate_but_no_follower_and_time_never_steps() {
        let pace = Pace::new(1);
        pace.record_sync(at(995), at(1_000));
        assert_eq!(pace.slowdown(), 1);
        pace.record_sync(at(1_410), at(2_000));
        assert_eq!([2_000, 3_500].map(|ms| pace.time_at(at(ms))), [at(2_000), at(2_100)]);
        pace.follow(at(3_500));
        assert_eq!(pace.time_at(at(3_600)), at(2_200));
    }

    #[test]
    fn a_leader_speeds_up_again_long_after_a_slow_sync() {
        let pace = Pace::new(1);
        pace.record_sync(at(1_410), at(2_000));
        assert_eq!(pace.slowdown(), 15);
        pace.record_reply(at(59_999), at(60_000));
        assert_eq!(pace.slowdown(), 1);
    }

    /// A leader that had been paused took its pause for the time of a reply. Seconds later, its clock still ran too slowly for a failover.
    #[test]
    fn an_election_is_not_slowed_by_the_requests_of_an_earlier_term() {
        let pace = Pace::new(1);
        pace.record_reply(at(1_000), at(3_000));
        pace.follow(at(3_010));
        pace.record_reply(at(1_000), at(3_020));
        pace.stop_following(at(4_000));
        pace.record_reply(at(3_000), at(4_010));
        assert_eq!(pace.slowdown(), 1);
        pace.record_reply(at(4_000), at(4_200));
        assert_eq!(pace.slowdown(), 5);
    }
}
