//! The clock of the Raft library, which runs slower on slow disks and networks (`docs/strict-design.md#slow-disks-and-networks`). That
//! stretches all of its timeouts together. No rule of safety depends on them.
//!
//! A follower's clock runs at full speed, since its leader sends heartbeats in real time. So it notices a dead leader as soon as ever.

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
    is_following: Cell<bool>,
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
        let (anchor, sync, reply, is_following, changed) = Default::default();
        Pace { timeout_factor, slowdown: Cell::new(1), anchor, sync, reply, is_following, changed }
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

    pub(super) fn record_sync(&self, took: Duration, now: Mono) {
        self.sync.update(|peak| peak.with(took, now));
        self.adjust(now);
    }

    pub(super) fn record_reply(&self, took: Duration, now: Mono) {
        self.reply.update(|peak| peak.with(took, now));
        self.adjust(now);
    }

    pub(super) fn set_following(&self, is_following: bool, now: Mono) {
        self.is_following.set(is_following);
        self.adjust(now);
    }

    fn adjust(&self, now: Mono) {
        let times = |took: Duration, usual: Duration| {
            took.div_duration_f32(usual * self.timeout_factor).ceil() as u32
        };
        let needed =
            times(self.reply.get().value(now), REPLY_TIME).max(times(self.election_time(now), ELECTION_TIME));
        let slowdown = if self.is_following.get() { 1 } else { needed.clamp(1, SLOWDOWN_MAX) };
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
        pace.record_sync(Duration::from_millis(5), at(1_000));
        assert_eq!(pace.slowdown(), 1);
        pace.record_sync(Duration::from_millis(590), at(2_000));
        assert_eq!([2_000, 3_500].map(|ms| pace.time_at(at(ms))), [at(2_000), at(2_100)]);
        pace.set_following(true, at(3_500));
        assert_eq!(pace.time_at(at(3_600)), at(2_200));
        pace.set_following(false, at(60_000));
        assert_eq!(pace.slowdown(), 1);
    }
}
