//! The latency histograms and sibling counts in a node's status. `/metrics` has more, for tools that keep a history.
//!
//! Each shard keeps its counts in its own `Tally`, and readers sum them.

use crate::telemetry::metrics::{Op, RequestResult};
use crate::telemetry::redis::{Count, RedisCounts};
use gramme_api::traffic::{Conflicts, Histogram, Latency, LatencySample, RequestCounts};
use gramme_node::Probe;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The counts of one shard.
pub(crate) struct Tally {
    latencies: [[AtomicU64; BUCKETS]; 2],
    /// How long buffered writes were only in memory.
    buffered: [AtomicU64; BUCKETS],
    /// The number of reads that returned siblings.
    shown: AtomicU64,
    /// The number of reads that found one, two, three, or more siblings.
    versions: [AtomicU64; 4],
    /// The number of merges that left several values under a key.
    joined: AtomicU64,
    /// How often an audit found that a home has lost or regained a value without noticing.
    audits: AtomicU64,
    pub(crate) redis: RedisCounts,
    /// Redis commands and HTTP requests for data, and those of them that failed.
    requests: AtomicU64,
    failed: AtomicU64,
}

/// Adds up one of the counters of INFO over all shards.
pub(crate) fn redis_sum(tallies: &[Arc<Tally>], count: Count) -> u64 {
    tallies.iter().map(|tally| tally.redis.get(count)).sum()
}

impl Default for Tally {
    fn default() -> Tally {
        let zeros = || std::array::from_fn(|_| AtomicU64::new(0));
        Tally {
            latencies: [zeros(), zeros()],
            buffered: zeros(),
            shown: AtomicU64::new(0),
            versions: Default::default(),
            joined: AtomicU64::new(0),
            audits: AtomicU64::new(0),
            redis: Default::default(),
            requests: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }
}

impl Tally {
    /// Counts a completed request.
    pub(crate) fn request(&self, op: Op, result: RequestResult, latency: Duration) {
        let at = match op {
            Op::Get => 0,
            Op::Put => 1,
            Op::Delete | Op::List | Op::Other => return,
        };
        self.latencies[at][bucket_of(latency)].fetch_add(1, Ordering::Relaxed);
        if result == RequestResult::Siblings {
            self.shown.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a request towards the failure rate.
    pub(crate) fn outcome(&self, result: RequestResult) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if matches!(result, RequestResult::NotApplied | RequestResult::MaybeApplied) {
            self.failed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a command of a Redis client.
    pub(crate) fn redis(&self, op: Op, result: RequestResult) {
        self.redis.add(Count::Commands, 1);
        match (op, result) {
            (Op::Get, RequestResult::Ok | RequestResult::Siblings) => self.redis.add(Count::Hits, 1),
            (Op::Get, RequestResult::NotFound) => self.redis.add(Count::Misses, 1),
            _ => {}
        }
    }

    /// Counts a probe, if it is of a kind that a [`Tally`] tracks.
    pub(crate) fn probe(&self, probe: &Probe) {
        let count = match probe {
            Probe::SiblingsJoined => &self.joined,
            Probe::Evicted => return self.redis.add(Count::Evicted, 1),
            Probe::Expired => return self.redis.add(Count::Expired, 1),
            Probe::AuditConflict => &self.audits,
            Probe::Found { versions } => &self.versions[(*versions - 1).min(3)],
            Probe::Buffered { window } => &self.buffered[bucket_of(*window)],
            _ => return,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns the `latency` part of the status: for each non-empty bucket, its upper bound in microseconds and its count. `buffered` is how
/// long buffered writes were only in memory.
pub(crate) fn latency(tallies: &[Arc<Tally>]) -> Latency {
    let histogram = |counts: fn(&Tally) -> &[AtomicU64; BUCKETS]| -> Histogram {
        let count = |bucket: usize| {
            tallies.iter().map(|tally| counts(tally)[bucket].load(Ordering::Relaxed)).sum::<u64>()
        };
        let counts = (0..BUCKETS).map(|bucket| (bucket, count(bucket))).filter(|(_, count)| *count > 0);
        counts.map(|(bucket, count)| (bound_us(bucket), count)).collect()
    };
    Latency {
        get: histogram(|tally| &tally.latencies[0]),
        put: histogram(|tally| &tally.latencies[1]),
        buffered: histogram(|tally| &tally.buffered),
        before: None,
        requests: requests(tallies),
    }
}

/// Adds up the requests and failures of all shards.
pub(crate) fn requests(tallies: &[Arc<Tally>]) -> RequestCounts {
    RequestCounts {
        failed: tallies.iter().map(|tally| tally.failed.load(Ordering::Relaxed)).sum(),
        total: tallies.iter().map(|tally| tally.requests.load(Ordering::Relaxed)).sum(),
    }
}

/// Snapshots of the latency histograms, one every ten seconds for the last five minutes, so that a newly opened dashboard can show recent
/// latencies at once.
#[derive(Default)]
pub(crate) struct LatencyHistory(Mutex<VecDeque<(Instant, Latency)>>);

impl LatencyHistory {
    /// Records a snapshot from `latency`, unless the last one is less than ten seconds old.
    pub(crate) fn record(&self, now: Instant, latency: impl FnOnce() -> Latency) {
        let mut snapshots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if snapshots.back().is_some_and(|(at, _)| now - *at < SNAPSHOT_INTERVAL) {
            return;
        }
        snapshots.push_back((now, latency()));
        // Drop old snapshots, but keep the newest one that is at least five minutes old.
        while snapshots.get(1).is_some_and(|(at, _)| now - *at >= RETENTION) {
            snapshots.pop_front();
        }
    }

    /// Returns the oldest snapshot with its age.
    pub(crate) fn oldest(&self, now: Instant) -> Option<LatencySample> {
        let snapshots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        snapshots.front().map(|snapshot| sample(snapshot, now))
    }

    /// Returns all snapshots with their ages, oldest first, followed by the `current` counts.
    pub(crate) fn samples(&self, now: Instant, current: Latency) -> Vec<LatencySample> {
        let snapshots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        snapshots.iter().chain([&(now, current)]).map(|snapshot| sample(snapshot, now)).collect()
    }
}

fn sample((at, latency): &(Instant, Latency), now: Instant) -> LatencySample {
    let ms_ago = now.saturating_duration_since(*at).as_millis() as u64;
    LatencySample { ms_ago, get: latency.get.clone(), put: latency.put.clone(), requests: latency.requests }
}

const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);
const RETENTION: Duration = Duration::from_secs(300);

/// Returns the `conflicts` part of the status, without its buckets.
pub(crate) fn conflicts(tallies: &[Arc<Tally>]) -> Conflicts {
    let sum = |count: fn(&Tally) -> &AtomicU64| {
        tallies.iter().map(|tally| count(tally).load(Ordering::Relaxed)).sum::<u64>()
    };
    let versions =
        |at: usize| -> u64 { tallies.iter().map(|tally| tally.versions[at].load(Ordering::Relaxed)).sum() };
    Conflicts {
        versions: [0, 1, 2, 3].map(versions),
        shown: sum(|tally| &tally.shown),
        joined: sum(|tally| &tally.joined),
        audits: sum(|tally| &tally.audits),
        buckets: Vec::new(),
    }
}

/// Returns the upper bound of a bucket. Bounds double every four buckets.
fn bound_us(bucket: usize) -> u64 {
    (FIRST_US * 2f64.powf(bucket as f64 / PER_OCTAVE)).round() as u64
}

/// Returns the first bucket whose upper bound is at least `latency`, or else the last bucket.
fn bucket_of(latency: Duration) -> usize {
    let octaves = (latency.as_secs_f64() * 1e6 / FIRST_US).max(1.0).log2();
    ((octaves * PER_OCTAVE).ceil() as usize).min(BUCKETS - 1)
}

const FIRST_US: f64 = 32.0;
const PER_OCTAVE: f64 = 4.0;
/// The number of buckets. They cover 30 seconds, the longest that an operation may take.
const BUCKETS: usize = 81;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_duration_is_counted_within_a_quarter_of_an_octave() {
        for us in [0u64, 1, 32, 33, 100, 999, 12_345, 1_000_000, 30_000_000] {
            let bound = bound_us(bucket_of(Duration::from_micros(us)));
            assert!(bound >= us && bound as f64 <= (us as f64).max(32.0) * 1.19 + 1.0, "{us} in {bound}");
        }
        assert_eq!(bucket_of(Duration::from_secs(3600)), BUCKETS - 1);
    }

    #[test]
    fn what_was_counted_five_minutes_ago_is_kept() {
        let (history, start) = (LatencyHistory::default(), Instant::now());
        assert!(history.oldest(start).is_none());
        let gets = |count| Latency { get: vec![(32, count)], ..Latency::default() };
        for s in 0..1000 {
            history.record(start + Duration::from_secs(s), || gets(s));
        }
        let before = json!(history.oldest(start + Duration::from_secs(1000)));
        let requests = json!({ "total": 0, "failed": 0 });
        assert_eq!(before, json!({ "ms_ago": 310_000, "get": [[32, 690]], "put": [], "requests": requests }));
        let all = json!(history.samples(start + Duration::from_secs(1000), gets(1000)));
        assert_eq!((&all[0], &all[30]["ms_ago"]), (&before, &json!(10_000)));
        assert_eq!(all[31], json!({ "ms_ago": 0, "get": [[32, 1000]], "put": [], "requests": requests }));
    }

    #[test]
    fn tallies_of_all_shards_are_summed() {
        let both: [Arc<Tally>; 2] = Default::default();
        for tally in &both {
            tally.request(Op::Get, RequestResult::Siblings, Duration::from_micros(30));
            tally.request(Op::List, RequestResult::Ok, Duration::from_micros(30));
        }
        both[1].request(Op::Put, RequestResult::Ok, Duration::from_micros(64));
        both[0].outcome(RequestResult::Refused);
        both[1].outcome(RequestResult::MaybeApplied);
        both[1].probe(&Probe::SiblingsJoined);
        both[0].probe(&Probe::Buffered { window: Duration::from_micros(32) });
        assert_eq!(
            json!(latency(&both)),
            json!({
                "get": [[32, 2]], "put": [[64, 1]], "buffered": [[32, 1]], "before": null,
                "requests": { "total": 2, "failed": 1 },
            })
        );
        both[0].probe(&Probe::Found { versions: 1 });
        (1..7).for_each(|versions| both[1].probe(&Probe::Found { versions }));
        let expected =
            json!({ "versions": [2, 1, 1, 3], "shown": 2, "joined": 1, "audits": 0, "buckets": [] });
        assert_eq!(json!(conflicts(&both)), expected);
    }
}
