//! Detects that this node was frozen. When an event loop resumes after SIGSTOP, a suspend or a long stall, its sockets hold old writes
//! whose clients have long since written elsewhere. Applying them would overwrite newer acknowledged writes, so the node refuses writes for
//! a moment after such a gap.
//!
//! A fixed delay is not enough, because a busy machine may reach the last old write much later. So the node also waits until the loop's own
//! timer has fired a few times. The loop polls tasks that were already ready before it polls the timer's task, so by then it has picked up
//! the old writes.
//!
//! A write that was picked up before the gap was noticed is always refused, however much later it is processed.
//!
//! On an overloaded machine, gaps are frequent and the timer is slow. So a write is accepted immediately if it was certainly sent after the
//! gap. That is known for a client whose socket has been drained since the gap ([`Arrival::from_client`]), and for a peer that has replied
//! to a request sent since the gap ([`Transit::sent_after`](crate::transit::Transit::sent_after)).

use crate::env::Mono;
use gramme_core::limits::{THAW_MS, THAW_ROUNDS};
use std::time::Duration;

/// When a write reached this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// When the event loop picked up the write.
    pub(crate) picked_up: Mono,
    /// When its timeout begins. That is later if it has waited for the node's startup.
    pub(crate) at: Mono,
    /// A lower bound on when the write was sent; zero if none is known.
    pub(crate) sent_after: Mono,
    /// The number under which the intake knows the request; 0 if it has not come from a client of this shard.
    pub(crate) ticket: u64,
}

impl Arrival {
    /// A client's write that was picked up at `at`, from a socket that was last drained at `emptied`. Allows for a short network delay,
    /// since the write may have been sent a little earlier.
    pub(crate) fn from_client(at: Mono, emptied: Option<Mono>) -> Arrival {
        Arrival {
            picked_up: at,
            at,
            sent_after: emptied.unwrap_or_default() - Duration::from_millis(THAW_MS),
            ticket: 0,
        }
    }

    /// A write that this node itself began at `at`.
    pub(crate) fn from_here(at: Mono) -> Arrival {
        Arrival { picked_up: at, at, sent_after: Mono(0), ticket: 0 }
    }
}

/// The heartbeat of one shard's event loop. Callers pass in the current time.
#[derive(Debug)]
pub(crate) struct Pulse {
    last: Mono,
    thawed: Option<Mono>,
    /// How often the loop's timer has fired since `thawed`.
    ticks: u32,
    /// A longer gap between two beats is a stall.
    gap_max: Duration,
    /// Whether the disk was stalling at the last heartbeat.
    pub(crate) disk_stalls: bool,
}

impl Pulse {
    /// Starts with a first beat.
    pub(crate) fn new(now: Mono, gap_max: Duration) -> Pulse {
        Pulse { last: now, thawed: None, ticks: 0, gap_max, disk_stalls: false }
    }

    /// Records that the loop is running. Returns whether it had stalled.
    pub(crate) fn beat(&mut self, now: Mono) -> bool {
        let stalled = now.since(self.last) > self.gap_max;
        if stalled {
            self.thaw(now);
        }
        self.last = self.last.max(now);
        stalled
    }

    /// The time since the last beat.
    pub(crate) fn gap(&self, now: Mono) -> Duration {
        now.since(self.last)
    }

    /// Records that the loop has resumed after a stall.
    pub(crate) fn thaw(&mut self, now: Mono) {
        self.thawed = Some(now);
        self.ticks = 0;
    }

    /// Notes that the loop's timer has fired.
    pub(crate) fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    /// Whether to refuse a write because it may have waited through a gap.
    pub(crate) fn refuses(&self, arrival: Arrival, now: Mono) -> bool {
        let may_still_come =
            |thawed| now.since(thawed) < Duration::from_millis(THAW_MS) || self.ticks < THAW_ROUNDS;
        self.thawed.is_some_and(|thawed| {
            arrival.sent_after < thawed && (arrival.picked_up <= thawed || may_still_come(thawed))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::limits::FREEZE_MS;

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    fn arrival_at(ms: u64) -> Arrival {
        Arrival::from_here(at(ms))
    }

    #[test]
    fn a_beating_loop_refuses_nothing() {
        let mut pulse = Pulse::new(at(0), Duration::from_millis(FREEZE_MS));
        for ms in (100..5_000).step_by(100) {
            assert!(!pulse.beat(at(ms)));
            assert!(!pulse.refuses(arrival_at(ms), at(ms)));
        }
    }

    #[test]
    fn after_a_gap_writes_are_refused_for_a_moment_and_then_taken_again() {
        let mut pulse = Pulse::new(at(0), Duration::from_millis(FREEZE_MS));
        let thawed = at(FREEZE_MS + 1);
        assert!(pulse.beat(thawed));
        assert!(pulse.refuses(Arrival::from_here(thawed), thawed));
        assert!(pulse.refuses(arrival_at(FREEZE_MS + THAW_MS), at(FREEZE_MS + THAW_MS)));
        (0..THAW_ROUNDS).for_each(|_| pulse.tick());
        let later = at(FREEZE_MS + THAW_MS + 2);
        assert!(!pulse.beat(later));
        assert!(!pulse.refuses(Arrival::from_here(later), later));
        assert!(
            pulse.refuses(Arrival::from_here(thawed), later),
            "a write picked up before the thaw is always refused"
        );
    }

    /// A node that was stopped for 15 s on a busy machine must not take old writes 150 ms after it runs again. Other
    /// nodes have long since served their clients. A value may even have been deleted since, and its tombstone
    /// reclaimed.
    #[test]
    fn a_loop_that_is_slow_to_come_round_refuses_for_as_long() {
        let mut pulse = Pulse::new(at(0), Duration::from_millis(FREEZE_MS));
        pulse.beat(at(15_000));
        for round in 0..THAW_ROUNDS {
            let now = at(15_400 + u64::from(round) * 400);
            assert!(!pulse.beat(now) && pulse.refuses(Arrival::from_here(now), now), "after {round} rounds");
            pulse.tick();
        }
        assert!(!pulse.refuses(arrival_at(17_000), at(17_000)));
    }

    /// Otherwise an overloaded node that stalls once a second would refuse all writes.
    #[test]
    fn a_write_is_taken_at_once_if_its_connection_was_found_empty_after_the_gap() {
        let mut pulse = Pulse::new(at(0), Duration::from_millis(FREEZE_MS));
        let thawed = FREEZE_MS + 1;
        pulse.beat(at(thawed));
        let refuses =
            |emptied: u64, ms: u64| pulse.refuses(Arrival::from_client(at(ms), Some(at(emptied))), at(ms));
        assert!(refuses(thawed - 1, thawed + 300), "it may have waited");
        assert!(refuses(thawed + 1, thawed + 300), "the network may have held it back");
        assert!(!refuses(thawed + THAW_MS + 1, thawed + THAW_MS + 2));
    }
}
