//! The counts of requests and siblings, for a node's status and its metrics. Each shard keeps its own `Tally`, and readers sum them.

use crate::net::Door;
use crate::telemetry::activity::{COMMANDS, Finished};
use crate::telemetry::latencies::Latencies;
use crate::telemetry::metrics::{BucketCounts, Op, RequestResult};
use crate::telemetry::redis::{Count, RedisCounts};
use gramme_api::traffic::{Conflicts, Latency, LatencySample, RequestCounts};
use gramme_node::Probe;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The counts of one shard.
#[derive(Default)]
pub(crate) struct Tally {
    counts: Mutex<Counts>,
    /// The number of reads that found one, two, three, or more siblings.
    versions: [AtomicU64; 4],
    /// The number of merges that left several values under a key.
    joined: AtomicU64,
    /// How often an audit found that a home has lost or regained a value without noticing.
    audits: AtomicU64,
    pub(crate) redis: RedisCounts,
}

#[derive(Default)]
pub(super) struct Counts {
    gets: Latencies,
    puts: Latencies,
    /// How long buffered writes were only in memory.
    buffered: Latencies,
    /// The number of reads that returned siblings.
    shown: u64,
    /// Redis commands and HTTP requests for data, and those of them that failed.
    requests: RequestCounts,
    /// By [`Finished::command`]. Empty until the first request.
    pub(super) commands: Vec<Latencies>,
    /// By label.
    pub(super) buckets: BTreeMap<String, BucketCounts>,
}

/// Adds up one of the counters of INFO over all shards.
pub(crate) fn redis_sum(tallies: &[Arc<Tally>], count: Count) -> u64 {
    tallies.iter().map(|tally| tally.redis.get(count)).sum()
}

impl Tally {
    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a request. `label_of` is asked about a bucket that has no label on this shard.
    pub(super) fn request<'r>(&self, request: &Finished<'r>, label_of: impl FnOnce(&'r str) -> &'r str) {
        let Finished { door, op, result, took, .. } = *request;
        if door == Door::Resp {
            self.redis.add(Count::Commands, 1);
            match (op, result) {
                (Op::Get, RequestResult::Ok | RequestResult::Siblings) => self.redis.add(Count::Hits, 1),
                (Op::Get, RequestResult::NotFound) => self.redis.add(Count::Misses, 1),
                _ => {}
            }
        }
        let mut counts = self.counts();
        if let Op::Get | Op::Put = op {
            if op == Op::Get { &mut counts.gets } else { &mut counts.puts }.add(took);
            counts.shown += u64::from(result == RequestResult::Siblings);
        }
        // Health checks and admin requests would distort the failure rate.
        if door == Door::Resp || op != Op::Other {
            counts.requests.total += 1;
            counts.requests.failed +=
                u64::from(matches!(result, RequestResult::NotApplied | RequestResult::MaybeApplied));
        }
        if let Some(command) = request.command {
            if counts.commands.is_empty() {
                counts.commands = vec![Latencies::default(); *COMMANDS];
            }
            counts.commands[command].add(took);
        }
        let Some(bucket) = request.bucket else { return };
        if let Some(counts) = counts.buckets.get_mut(bucket) {
            return counts.add(request);
        }
        // The lock of the labels comes before this one.
        drop(counts);
        let label = label_of(bucket).to_owned();
        self.counts().buckets.entry(label).or_default().add(request);
    }

    /// Counts a probe, if it is of a kind that a [`Tally`] tracks.
    pub(crate) fn probe(&self, probe: &Probe) {
        let count = match probe {
            Probe::SiblingsJoined => &self.joined,
            Probe::Evicted => return self.redis.add(Count::Evicted, 1),
            Probe::Expired => return self.redis.add(Count::Expired, 1),
            Probe::AuditConflict => &self.audits,
            Probe::Found { versions } => &self.versions[(*versions - 1).min(3)],
            Probe::Buffered { window } => return self.counts().buffered.add(*window),
            _ => return,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

/// Returns the `latency` part of the status: for each non-empty bucket, its upper bound in microseconds and its count. `buffered` is how
/// long buffered writes were only in memory.
pub(crate) fn latency(tallies: &[Arc<Tally>]) -> Latency {
    let histogram = |own: fn(&Counts) -> &Latencies| {
        let mut sum = Latencies::default();
        tallies.iter().for_each(|tally| sum.merge(own(&tally.counts())));
        sum.ranges()
    };
    Latency {
        get: histogram(|counts| &counts.gets),
        put: histogram(|counts| &counts.puts),
        buffered: histogram(|counts| &counts.buffered),
        before: None,
        requests: requests(tallies),
    }
}

/// Adds up the requests and failures of all shards.
pub(crate) fn requests(tallies: &[Arc<Tally>]) -> RequestCounts {
    RequestCounts {
        failed: tallies.iter().map(|tally| tally.counts().requests.failed).sum(),
        total: tallies.iter().map(|tally| tally.counts().requests.total).sum(),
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
        shown: tallies.iter().map(|tally| tally.counts().shown).sum(),
        joined: sum(|tally| &tally.joined),
        audits: sum(|tally| &tally.audits),
        buckets: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::activity::tests::Get;
    use serde_json::json;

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
        let get = Get::new("k");
        let request = |tally: &Tally, op, result, us| {
            let request =
                Finished { door: Door::Http, op, result, took: Duration::from_micros(us), ..get.finished() };
            tally.request(&request, |bucket| bucket);
        };
        for tally in &both {
            request(tally, Op::Get, RequestResult::Siblings, 30);
            request(tally, Op::Other, RequestResult::NotApplied, 30);
        }
        request(&both[0], Op::List, RequestResult::Refused, 30);
        request(&both[1], Op::Put, RequestResult::MaybeApplied, 64);
        both[1].probe(&Probe::SiblingsJoined);
        both[0].probe(&Probe::Buffered { window: Duration::from_micros(32) });
        assert_eq!(
            json!(latency(&both)),
            json!({
                "get": [[32, 2]], "put": [[64, 1]], "buffered": [[32, 1]], "before": null,
                "requests": { "total": 4, "failed": 1 },
            })
        );
        both[0].probe(&Probe::Found { versions: 1 });
        (1..7).for_each(|versions| both[1].probe(&Probe::Found { versions }));
        let expected =
            json!({ "versions": [2, 1, 1, 3], "shown": 2, "joined": 1, "audits": 0, "buckets": [] });
        assert_eq!(json!(conflicts(&both)), expected);
    }
}
