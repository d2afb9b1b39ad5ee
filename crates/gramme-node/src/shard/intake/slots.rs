//! Decides how many client requests a shard works on at once. Callers pass in the current time.
//!
//! By Little's law, the requests in progress are the throughput times the latency. So the limit is the measured throughput times a target
//! latency. The target lies a little above the lowest latency that the shard can reach, which makes it right for any disk and network.
//!
//! A request that takes far longer than the others loses its slot. It probably waits for a silent peer or a lock, and uses nothing.

use crate::env::Mono;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Slots {
    /// `None` until the first window has ended.
    limit: Option<usize>,
    /// The slots in use that were taken in this period, and in the one before. Older ones do not count.
    used: [usize; 2],
    period: u64,
    period_began: Mono,
    window: Window,
    /// The mean latency in the last window.
    latency: Duration,
    /// The lowest such latency since the limit was last at its floor.
    base_latency: Duration,
    /// The time of a sync while few requests are in progress. With more, it may grow with the batches.
    base_sync: Duration,
    /// The moving average of the completions per second.
    throughput: u64,
}

/// The requests that have completed since the limit was last set.
#[derive(Debug, Default)]
struct Window {
    began: Mono,
    completed: u32,
    total_latency: Duration,
}

#[derive(Debug)]
pub(super) struct Slot {
    period: u64,
    pub(super) taken_at: Mono,
}

/// What else the limit depends on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    pub(super) has_queue: bool,
    /// Whether several buckets share the shard. Requests that have started are not served fairly, so fewer may then run.
    pub(super) is_contended: bool,
    pub(super) has_read_backlog: bool,
    /// A slow sync delays a thousand writes no more than one, so it is no sign of load.
    pub(super) sync_latency: Duration,
    /// The timeout of the clients, while they run into it.
    pub(super) client_timeout: Option<Duration>,
}

impl Slots {
    pub(super) fn free(&mut self, now: Mono) -> usize {
        if now >= self.period_end() {
            (self.used, self.period, self.period_began) = ([0, self.used[0]], self.period + 1, now);
        }
        self.limit.unwrap_or(LIMIT_AT_REST).saturating_sub(self.used[0] + self.used[1])
    }

    /// When the oldest requests lose their slots.
    pub(super) fn period_end(&self) -> Mono {
        self.period_began + self.period_length()
    }

    fn period_length(&self) -> Duration {
        PERIOD_MIN.max(PERIOD_LATENCIES * self.latency)
    }

    /// Whether a request has taken far longer than the others, and than a sync.
    pub(super) fn is_overdue(&self, slot: &Slot, now: Mono, sync_latency: Duration) -> bool {
        now.since(slot.taken_at) > 2 * self.period_length().max(PERIOD_LATENCIES * sync_latency)
    }

    /// About how many requests complete in this time.
    pub(super) fn completions_in(&self, time: Duration) -> usize {
        (u128::from(self.throughput) * time.as_millis() / 1000) as usize
    }

    pub(super) fn latency(&self) -> Duration {
        self.latency
    }

    /// Whether many requests are in progress, and each takes long.
    pub(super) fn is_congested(&self) -> bool {
        self.latency >= 4 * QUEUEING && self.used[0] + self.used[1] >= 4 * LIMIT_MIN
    }

    pub(super) fn take(&mut self, now: Mono) -> Slot {
        if self.used == [0, 0] && self.window.completed == 0 {
            self.window.began = now;
        }
        self.used[0] += 1;
        Slot { period: self.period, taken_at: now }
    }

    pub(super) fn release(&mut self, slot: &Slot) {
        if let Some(used) = self.used.get_mut((self.period - slot.period) as usize) {
            *used -= 1;
        }
    }

    /// Records the latency of a request that has completed. Returns whether it is time to [`adapt`](Slots::adapt).
    pub(super) fn measure(&mut self, slot: &Slot, now: Mono) -> bool {
        self.window.completed += 1;
        self.window.total_latency += now.since(slot.taken_at);
        self.window.completed >= WINDOW_REQUESTS_MIN
            && now.since(self.window.began) >= WINDOW_MIN.max(self.latency)
    }

    /// Ends the window, and sets the limit.
    pub(super) fn adapt(&mut self, now: Mono, conditions: Conditions) {
        let window = std::mem::replace(&mut self.window, Window { began: now, ..Window::default() });
        let (elapsed, limit) =
            (now.since(window.began).as_micros().max(1), self.limit.unwrap_or(LIMIT_AT_REST));
        let throughput = u128::from(window.completed) * 1_000_000 / elapsed;
        self.throughput = (3 * self.throughput + throughput as u64) / 4;
        self.latency = window.total_latency / window.completed;
        self.base_latency = self.base_latency.min(self.latency);
        if limit <= LIMIT_AT_REST || conditions.sync_latency < self.base_sync {
            self.base_sync = conditions.sync_latency;
        }

        let target = self.target_latency(conditions);
        // A busy shard refills its slots late, so its throughput is lower than its limit would allow.
        let allowed = limit as u128 * 1_000_000 / self.latency.as_micros().max(1);
        let throughput = if conditions.has_queue { throughput.max(allowed) } else { throughput };
        let fitting = (throughput * target.as_micros() / 1_000_000) as usize;
        let is_too_slow = conditions.client_timeout.is_some_and(|timeout| self.latency > timeout / 3);
        let floor = if conditions.has_read_backlog || is_too_slow {
            LIMIT_MIN
        } else if conditions.is_contended {
            CONTENDED_FLOOR
        } else {
            FLOOR
        };
        let is_capped = conditions.client_timeout.is_some_and(|timeout| target == target_max(timeout));
        // A base latency that is unknown, or that a slow disk has outdated, is measured at the floor. So the limit must get there.
        let has_base = !self.base_latency.is_zero() && 4 * conditions.sync_latency < self.latency;
        let may_increase = is_capped || has_base && limit > floor;
        let increase = if may_increase && conditions.has_queue && floor == FLOOR { INCREASE } else { 0 };
        self.limit = Some(if self.latency <= target {
            let wanted = if conditions.has_queue { fitting + increase } else { LIMIT_AT_REST };
            wanted.clamp(limit, 2 * limit).min(LIMIT_MAX)
        } else if increase > 0 {
            (fitting + increase).clamp(floor.min(limit), limit + increase).min(LIMIT_MAX)
        } else if is_too_slow && limit > floor {
            // A window is as long as a request takes, so halving would need many seconds.
            fitting.clamp(floor, limit)
        } else if limit > floor {
            usize::midpoint(limit, fitting).clamp(floor, limit)
        } else if conditions.has_queue {
            // Fewer requests would not be faster, so this is how long one takes.
            self.base_latency = self.latency;
            limit
        } else {
            floor.min(2 * limit)
        });
    }

    fn target_latency(&self, conditions: Conditions) -> Duration {
        let queueing = if conditions.is_contended { CONTENDED_QUEUEING } else { QUEUEING };
        let target = self.base_latency.max(2 * self.base_sync) * 5 / 4 + queueing;
        conditions.client_timeout.map_or(target, |timeout| target.min(target_max(timeout)))
    }
}

fn target_max(client_timeout: Duration) -> Duration {
    QUEUEING.max(client_timeout / 4)
}

/// The limit at startup, and the least to which it returns when no request has to wait.
pub const LIMIT_AT_REST: usize = 128;
const LIMIT_MAX: usize = 2048;
/// With fewer requests, batches and coalesced rounds get small, and each request costs more.
const FLOOR: usize = 96;
/// Is added to the limit while requests queue. Shards that wait for the same peer have the same latency, so an uneven split of that peer
/// would last, and the shard with the lowest target would starve. An additive increase evens that out, as in TCP.
const INCREASE: usize = FLOOR / 4;
/// Reads of the disk gain nothing from large batches, and clients that time out need a short latency more.
const LIMIT_MIN: usize = 4;
/// How long requests in progress may wait for each other. With more, peers look slow.
const QUEUEING: Duration = Duration::from_millis(50);
/// The same two while buckets share the shard.
const CONTENDED_FLOOR: usize = 24;
const CONTENDED_QUEUEING: Duration = Duration::from_millis(1);
const WINDOW_MIN: Duration = Duration::from_millis(25);
const WINDOW_REQUESTS_MIN: u32 = 4;
/// A request keeps its slot for one to two periods.
const PERIOD_MIN: Duration = Duration::from_millis(50);
const PERIOD_LATENCIES: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    const MS: Duration = Duration::from_millis(1);

    /// Keeps all slots full for ten seconds. Each request queues for a resource that it uses for `work`, and then waits for `delay`.
    /// Returns the completions in the last second, and their latency.
    fn saturate(work: Duration, delay: Duration, has_read_backlog: bool) -> (u32, Duration) {
        let (mut slots, mut running, mut completed) = (Slots::default(), VecDeque::new(), 0);
        let (mut now, mut free_at, end) = (Mono(0), Mono(0), Mono(0) + 10_000 * MS);
        while now < end {
            for _ in 0..slots.free(now) {
                free_at = free_at.max(now) + work;
                running.push_back((free_at + delay, slots.take(now)));
            }
            now = now + MS / 10;
            while let Some((_, slot)) = running.pop_front_if(|(done_at, _)| *done_at <= now) {
                slots.release(&slot);
                completed += u32::from(end.since(now) < 1000 * MS);
                if slots.measure(&slot, now) {
                    slots.adapt(
                        now,
                        Conditions { has_queue: true, has_read_backlog, ..Conditions::default() },
                    );
                }
            }
        }
        (completed, slots.latency())
    }

    #[test]
    fn the_limit_keeps_any_resource_busy_and_its_queue_short() {
        let (processor, disk) = ((MS / 20, MS, false), (4 * MS, MS, true));
        let peers_at = |ms| (MS / 10, ms * MS, false);
        for ((work, delay, has_read_backlog), latency_max_ms) in
            [(processor, 60), (disk, 60), (peers_at(60), 150), (peers_at(100), 200)]
        {
            let (completed, latency) = saturate(work, delay, has_read_backlog);
            assert!(work * completed >= 950 * MS, "{completed} requests of {work:?}");
            assert!(latency <= latency_max_ms * MS, "{latency:?} with requests of {work:?}");
        }
    }

    /// A slow bucket used to run all its requests at once, since they were fewer than the floor, and each outlasted its client.
    #[test]
    fn requests_that_outlast_their_clients_lower_the_limit_within_one_window() {
        let (mut slots, now) = (Slots::default(), Mono(0) + 1500 * MS);
        let running = Vec::from_iter((0..FLOOR).map(|_| slots.take(Mono(0))));
        assert!(!slots.is_congested());
        running.iter().for_each(|slot| _ = slots.measure(slot, now));
        slots.adapt(now, Conditions { client_timeout: Some(1000 * MS), ..Conditions::default() });
        assert!(slots.is_congested());
        assert_eq!(slots.limit, Some(LIMIT_MIN));
    }

    /// It used to stay there for as long as requests were slower than before the overload.
    #[test]
    fn the_limit_leaves_its_minimum_once_the_queue_is_gone() {
        let (mut slots, mut now) = (Slots { limit: Some(LIMIT_MIN), ..Slots::default() }, Mono(0));
        for _ in 0..6 * WINDOW_REQUESTS_MIN {
            let slot = slots.take(now);
            now = now + 2 * QUEUEING;
            slots.release(&slot);
            if slots.measure(&slot, now) {
                slots.adapt(now, Conditions::default());
            }
        }
        assert_eq!(slots.free(now), FLOOR);
    }

    /// Keeps two shards with these limits and base latencies waiting for the same peer. Returns their limits, and their latency.
    fn share_a_peer(shards: [(usize, u32); 2], client_timeout: Option<Duration>) -> ([usize; 2], Duration) {
        let shard = |(limit, ms)| Slots { limit: Some(limit), base_latency: ms * MS, ..Slots::default() };
        let (mut shards, mut now, work) = (shards.map(shard), Mono(0), MS / 4);
        let conditions = Conditions { has_queue: true, client_timeout, ..Conditions::default() };
        for _ in 0..40 {
            let running = shards.each_mut().map(|s| Vec::from_iter((0..s.free(now)).map(|_| s.take(now))));
            now = now + work * (running[0].len() + running[1].len()) as u32;
            for (slots, running) in shards.iter_mut().zip(running) {
                for slot in running {
                    slots.release(&slot);
                    slots.measure(&slot, now);
                }
                slots.adapt(now, conditions);
            }
        }
        (shards.each_mut().map(|slots| slots.free(now)), shards[0].latency())
    }

    /// One of them used to stay at the floor for as long as the overload lasted.
    #[test]
    fn shards_that_wait_for_the_same_peer_get_even_shares_while_clients_time_out() {
        let ([first, second], latency) = share_a_peer([(FLOOR, 100), (4 * FLOOR, 100)], Some(480 * MS));
        assert!(first.abs_diff(second) <= INCREASE, "{first} and {second} slots");
        assert!(latency <= 140 * MS, "{latency:?}");
    }

    /// Regression test: a strict bucket's leader served a third as many of its own clients as of another node's.
    #[test]
    fn a_slightly_lower_base_latency_does_not_starve_a_shard() {
        let ([first, second], _) = share_a_peer([(2 * FLOOR, 61), (2 * FLOOR, 67)], None);
        assert!(second < 2 * first, "{first} and {second} slots");
    }

    /// Regression test: the limit fell although the latency was near its target, since the throughput was far below what it allowed.
    #[test]
    fn slots_that_are_refilled_late_do_not_lower_the_limit() {
        let mut slots = Slots { limit: Some(4 * FLOOR), base_latency: MS, ..Slots::default() };
        let now = Mono(0) + 52 * MS;
        let running = Vec::from_iter((0..2 * FLOOR).map(|_| slots.take(Mono(0))));
        running.iter().for_each(|slot| _ = slots.measure(slot, now));
        slots.adapt(now, Conditions { has_queue: true, ..Conditions::default() });
        assert!(slots.limit >= Some(4 * FLOOR), "{:?}", slots.limit);
    }

    #[test]
    fn requests_that_do_not_complete_lose_their_slots() {
        let mut slots = Slots::default();
        let stuck = Vec::from_iter((0..LIMIT_AT_REST).map(|_| slots.take(Mono(0))));
        assert_eq!(slots.free(Mono(0) + PERIOD_MIN), 0);
        assert_eq!(slots.free(Mono(0) + 2 * PERIOD_MIN), LIMIT_AT_REST);
        stuck.iter().for_each(|slot| slots.release(slot));
        assert_eq!(slots.free(Mono(0) + 2 * PERIOD_MIN), LIMIT_AT_REST, "and do not free them twice");
    }
}
