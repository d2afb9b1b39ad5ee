//! Detects degraded peers, which reply but slowly or with errors. A peer's latency and error rate are compared with those of its neighbours
//! (the other peers in its zone). Without neighbours, the baseline is the peer's own best latency.
//!
//! The verdict is slow on purpose: it takes ten bad seconds to degrade a peer and ten good ones to restore it, so
//! that the peer does not alternate between the two. A degraded peer is also restored if there is no evidence about
//! it for a while.

use crate::window::{micros, new_histogram};
use hdrhistogram::Histogram;
use std::time::Duration;

/// A peer's measurements in the current two-second interval, and the verdicts on earlier intervals.
pub(super) struct Slowness {
    times: [Histogram<u32>; 2],
    asked: u64,
    failed: u64,
    /// The peer's best 99th percentile for each kind of request. It rises slowly, so that it can follow a real change.
    best_us: [u64; 2],
    bad_streak: u32,
    good_streak: u32,
    idle_streak: u32,
    degraded: bool,
}

/// The statistics of one peer in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IntervalStats {
    /// The 99th percentile for each kind of request, in microseconds; `None` if there were too few replies.
    pub(super) p99_us: [Option<u64>; 2],
    /// The percentage of requests that failed; `None` if there were too few.
    pub(super) failed_percent: Option<u64>,
    best_us: [u64; 2],
    /// Whether the last verdict on the peer was bad.
    follows_bad: bool,
}

impl IntervalStats {
    pub(super) fn has_samples(&self) -> bool {
        self.p99_us != [None; 2] || self.failed_percent.is_some()
    }
}

impl Default for Slowness {
    fn default() -> Slowness {
        Slowness {
            times: [new_histogram(), new_histogram()],
            asked: 0,
            failed: 0,
            best_us: [0; 2],
            bad_streak: 0,
            good_streak: 0,
            idle_streak: 0,
            degraded: false,
        }
    }
}

impl Slowness {
    pub(super) fn record(&mut self, kind: usize, took: Duration) {
        self.asked += 1;
        self.times[kind].saturating_record(micros(took));
    }

    pub(super) fn failed(&mut self) {
        self.asked += 1;
        self.failed += 1;
    }

    pub(super) fn degraded(&self) -> bool {
        self.degraded
    }

    pub(super) fn end_interval(&mut self) -> IntervalStats {
        let mut stats = IntervalStats {
            best_us: self.best_us,
            follows_bad: self.bad_streak > 0,
            ..IntervalStats::default()
        };
        for (kind, times) in self.times.iter_mut().enumerate() {
            if times.len() >= SAMPLES_MIN {
                let p99 = times.value_at_quantile(0.99);
                stats.p99_us[kind] = Some(p99);
                let best = self.best_us[kind];
                let creeping = best + best.div_ceil(BEST_DRIFT_DIVISOR);
                self.best_us[kind] = if best == 0 { p99 } else { p99.min(creeping) };
            }
            times.reset();
        }
        stats.failed_percent = (self.asked >= SAMPLES_MIN).then(|| 100 * self.failed / self.asked);
        (self.asked, self.failed) = (0, 0);
        stats
    }

    /// Records the verdict on the last interval, which is `None` if there was too little evidence. Returns whether the peer has become
    /// degraded or has been restored.
    pub(super) fn judge(&mut self, bad: Option<bool>) -> bool {
        match bad {
            Some(true) => (self.bad_streak, self.good_streak, self.idle_streak) = (self.bad_streak + 1, 0, 0),
            Some(false) => {
                (self.bad_streak, self.good_streak, self.idle_streak) = (0, self.good_streak + 1, 0)
            }
            None => self.idle_streak += 1,
        }
        let before = self.degraded;
        if self.good_streak >= STREAK_TO_SWITCH || self.idle_streak >= IDLE_STREAK_MAX {
            (self.degraded, self.bad_streak) = (false, 0);
        } else if self.bad_streak >= STREAK_TO_SWITCH {
            self.degraded = true;
        }
        before != self.degraded
    }
}

/// Whether a peer did much worse than its neighbours in an interval; `None` if there is too little evidence.
pub(super) fn is_bad(stats: &IntervalStats, neighbours: &[IntervalStats]) -> Option<bool> {
    let times_slower = if stats.follows_bad { TIMES_SLOWER_IN_STREAK } else { TIMES_SLOWER };
    let mut verdict = None;
    for kind in 0..2 {
        let Some(mine) = stats.p99_us[kind] else { continue };
        let theirs = median(neighbours.iter().filter_map(|other| other.p99_us[kind]));
        let Some(usual) = theirs.or((stats.best_us[kind] > 0).then_some(stats.best_us[kind])) else {
            continue;
        };
        let bad = mine > times_slower * usual && mine > SLOW_US_MIN;
        verdict = Some(verdict.unwrap_or(false) || bad);
    }
    if let Some(mine) = stats.failed_percent {
        let usual = median(neighbours.iter().filter_map(|other| other.failed_percent)).unwrap_or(0);
        let bad = mine > TIMES_SLOWER * usual && mine >= FAILED_PERCENT_MIN;
        verdict = Some(verdict.unwrap_or(false) || bad);
    }
    verdict
}

/// Returns the median, or the lower of the two middle values.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values: Vec<u64> = values.collect();
    values.sort_unstable();
    (!values.is_empty()).then(|| values[(values.len() - 1) / 2])
}

pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// A peer becomes degraded after this many consecutive bad intervals (ten seconds), and is restored after as many good ones.
const STREAK_TO_SWITCH: u32 = 5;
/// The number of intervals without evidence after which a degraded peer is restored.
const IDLE_STREAK_MAX: u32 = 15;
const SAMPLES_MIN: u64 = 5;
const TIMES_SLOWER: u64 = 10;
/// The hysteresis: a percentile of a few samples is noisy, so with one threshold a peer near it would never complete a streak.
const TIMES_SLOWER_IN_STREAK: u64 = 5;
/// A 99th percentile below this never counts as bad, however much faster the neighbours are.
const SLOW_US_MIN: u64 = 5_000;
/// A failure percentage below this never counts as bad, however few requests fail at the neighbours.
const FAILED_PERCENT_MIN: u64 = 10;
const BEST_DRIFT_DIVISOR: u64 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn reads_take(us: u64) -> IntervalStats {
        IntervalStats { p99_us: [Some(us), None], ..IntervalStats::default() }
    }

    #[test]
    fn more_than_ten_times_slower_than_the_neighbours_is_bad() {
        let neighbours = [reads_take(900), reads_take(1_000), reads_take(40_000)];
        assert_eq!(is_bad(&reads_take(10_001), &neighbours), Some(true));
        assert_eq!(is_bad(&reads_take(10_000), &neighbours), Some(false));
        assert_eq!(is_bad(&IntervalStats::default(), &neighbours), None, "no verdict without requests");
    }

    #[test]
    fn a_peer_whose_latency_hovers_around_the_threshold_is_degraded() {
        let is_degraded_after = |latencies_ms: [u64; 5]| {
            let mut slowness = Slowness::default();
            for ms in latencies_ms {
                (0..SAMPLES_MIN).for_each(|_| slowness.record(0, Duration::from_millis(ms)));
                let verdict = is_bad(&slowness.end_interval(), &[reads_take(10_000)]);
                slowness.judge(verdict);
            }
            slowness.degraded()
        };
        assert!(is_degraded_after([120, 85, 140, 70, 66]));
        assert!(!is_degraded_after([90, 85, 90, 70, 66]), "it never was ten times slower");
        assert!(!is_degraded_after([120, 85, 30, 140, 140]), "a good interval ends the streak");
    }

    #[test]
    fn a_peer_without_neighbours_is_held_against_its_own_best() {
        let far = IntervalStats { best_us: [80_000, 0], ..reads_take(90_000) };
        assert_eq!(is_bad(&far, &[]), Some(false), "a distant zone is not degraded");
        let near = IntervalStats { best_us: [500, 0], ..reads_take(90_000) };
        assert_eq!(is_bad(&near, &[]), Some(true));
    }

    #[test]
    fn failing_where_others_do_not_is_bad() {
        let failing = IntervalStats { failed_percent: Some(30), ..IntervalStats::default() };
        let healthy = IntervalStats { failed_percent: Some(0), ..IntervalStats::default() };
        assert_eq!(is_bad(&failing, &[healthy, healthy]), Some(true));
        assert_eq!(is_bad(&failing, &[failing, failing]), Some(false), "all fail: it is not its fault");
    }

    #[test]
    fn the_opinion_turns_after_ten_seconds_and_not_before() {
        let mut slowness = Slowness::default();
        assert!(!(1..STREAK_TO_SWITCH).any(|_| slowness.judge(Some(true))));
        assert!(slowness.judge(Some(true)));
        assert!(slowness.degraded());
        // One good interval between bad ones does not restore the peer.
        slowness.judge(Some(false));
        slowness.judge(Some(true));
        assert!(!(1..STREAK_TO_SWITCH).any(|_| slowness.judge(Some(false))));
        assert!(slowness.judge(Some(false)));
        assert!(!slowness.degraded());
    }

    #[test]
    fn one_of_whom_nothing_is_heard_gets_another_chance() {
        let mut slowness = Slowness::default();
        (0..STREAK_TO_SWITCH).for_each(|_| _ = slowness.judge(Some(true)));
        assert!(!(1..IDLE_STREAK_MAX).any(|_| slowness.judge(None)));
        assert!(slowness.judge(None));
        assert!(!slowness.degraded());
    }
}
