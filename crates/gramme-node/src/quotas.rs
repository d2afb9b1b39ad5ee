//! Adds up what the buckets with quotas use in the whole cluster (`docs/quotas.md`).
//!
//! Each shard measures the partitions of which its node is the first usable home. Shard 0 sends the node's sum to all peers, adds up
//! theirs, and gives the totals to the other shards. So a write only looks up a total, and waits for no message.
//!
//! Invariant: partitions that are briefly counted twice or not at all, as during a failover, do not move a total.

use crate::env::Mono;
use gramme_core::bucket::BucketSettings;
use gramme_core::collection::elements_of;
use gramme_core::quota::{Growth, Quota, Usage, only_updates};
use gramme_core::{NodeId, PartitionId, Record};
use gramme_wire::transact::BucketUsage;
use gramme_wire::{Op, Put, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What a bucket uses in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    pub used: Usage,
    /// The part of `used` that eviction can free.
    pub evictable: Usage,
    /// Whether these are earlier numbers, kept until each partition is counted once again.
    pub is_outdated: bool,
}

pub type Totals = BTreeMap<String, Total>;

impl Total {
    /// Returns the limits at which the bucket refuses growth. A cache reaches them only with keys that it cannot evict.
    fn reached(&self, quota: Quota) -> Quota {
        quota.reached_by(self.lasting())
    }

    /// Returns the usage that eviction cannot free.
    fn lasting(&self) -> Usage {
        self.used.minus(self.evictable)
    }

    /// Returns how much a shard must evict that has `own` of the evictable keys.
    pub(crate) fn excess_share(&self, quota: Quota, own: Usage) -> Usage {
        if self.is_outdated { Usage::default() } else { quota.excess(self.used).scaled(own, self.evictable) }
    }
}

/// A bucket's quota and usage, for administrators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaStatus {
    pub bucket: String,
    pub quota: Quota,
    pub used: Usage,
    /// The limits at which the bucket refuses growth now.
    pub reached: Quota,
}

/// A bucket that has used half of its quota at some time since that was set. Its expired values are replaced at once.
struct Tight {
    quota: Quota,
    keys: Reserve,
    bytes: Reserve,
}

/// What consumers may add to a bucket that has reached a limit: as much as the limit, and a constant for the sake of small ones. It counts
/// from the usage at that time, because a limit may be set far below the usage, or be overrun by a burst.
#[derive(Default)]
struct Reserve {
    /// When the limit was reached, and the usage once the writes of that time had been counted.
    start: Option<(Mono, u64)>,
}

impl Reserve {
    fn follow(&mut self, max: u64, used: u64, pace: Pace, now: Mono) {
        self.start = (max > 0 && used >= max).then(|| match self.start {
            None => (now, used),
            Some((at, base)) if now.since(at) < 2 * pace.delay() => (at, base.max(used)),
            Some(settled) => settled,
        });
    }

    /// Returns the usage that counts against the limit for consumers.
    fn spent(&self, used: u64, extra: u64) -> u64 {
        self.start.map_or(0, |(_, base)| used.saturating_sub(base).saturating_sub(extra))
    }
}

const RESERVE_EXTRA: Usage = Usage { keys: 1000, bytes: 1 << 20 };

/// What a shard knows of the usage of the buckets with quotas. It is empty while there are none.
#[derive(Default)]
pub(crate) struct Quotas {
    pub(crate) totals: Arc<Totals>,
    tight: BTreeMap<String, Tight>,
    /// The partitions that this shard counts, and what it has last measured in them.
    pub(crate) counted: Vec<PartitionId>,
    pub(crate) measured: Vec<BucketUsage>,
    /// Only shard 0 uses the remaining fields. These are the measurements of the other shards.
    pub(crate) of_shards: BTreeMap<usize, Vec<BucketUsage>>,
    /// Each peer's last report, and when it arrived.
    pub(crate) of_peers: BTreeMap<NodeId, (Vec<BucketUsage>, Mono)>,
    /// This node's last report, and when it was sent.
    sent: (Vec<BucketUsage>, Mono),
    /// Since when the reports about a bucket have not covered each partition once.
    inexact_since: BTreeMap<String, Mono>,
}

impl Quotas {
    /// Returns the limits at which a bucket refuses growth. Calls `quota` only if the bucket is measured.
    #[inline]
    pub(crate) fn reached(&self, bucket: &str, quota: impl FnOnce() -> Quota) -> Quota {
        self.totals.get(bucket).map_or(Quota::NONE, |total| total.reached(quota()))
    }

    /// Returns the limits whose reserve a bucket has used up. A strict bucket's leader knows its `exact` usage.
    pub(crate) fn exhausted(&self, bucket: &str, exact: Option<Usage>) -> Quota {
        let used = || exact.or_else(|| self.totals.get(bucket).map(Total::lasting));
        let exhausted = self.tight.get(bucket).and_then(|Tight { quota, keys, bytes }| {
            let used = used()?;
            let (keys, bytes) =
                (keys.spent(used.keys, RESERVE_EXTRA.keys), bytes.spent(used.bytes, RESERVE_EXTRA.bytes));
            Some(quota.reached_by(Usage { keys, bytes }))
        });
        exhausted.unwrap_or(Quota::NONE)
    }

    /// Returns the buckets whose expired values must be replaced at once, in order.
    pub(crate) fn tight_buckets(&self) -> impl Iterator<Item = &String> {
        self.tight.keys()
    }

    /// Notes which buckets are tight, and where their reserves begin.
    pub(crate) fn follow_totals(&mut self, quota_of: impl Fn(&str) -> Quota, pace: Pace, now: Mono) {
        self.tight.retain(|bucket, tight| tight.quota == quota_of(bucket));
        for (bucket, total) in self.totals.iter() {
            let (quota, used) = (quota_of(bucket), total.lasting());
            if !self.tight.contains_key(bucket) && quota.reached_by(total.used.plus(total.used)).is_set() {
                let (keys, bytes) = Default::default();
                self.tight.insert(bucket.clone(), Tight { quota, keys, bytes });
            }
            if let Some(tight) = self.tight.get_mut(bucket) {
                tight.keys.follow(quota.keys_max, used.keys, pace, now);
                tight.bytes.follow(quota.bytes_max, used.bytes, pace, now);
            }
        }
    }

    pub(crate) fn statuses(&self, settings: impl Fn(&str) -> BucketSettings) -> Vec<QuotaStatus> {
        let status = |(bucket, total): (&String, &Total)| {
            let quota = settings(bucket).quota();
            QuotaStatus { bucket: bucket.clone(), quota, used: total.used, reached: total.reached(quota) }
        };
        self.totals.iter().map(status).filter(|status| status.quota.is_set()).collect()
    }

    /// Returns this node's report if the peers are due one, and counts it as sent.
    pub(crate) fn take_due_report(&mut self, pace: Pace, now: Mono) -> Option<Vec<BucketUsage>> {
        let report: Vec<BucketUsage> = sum_by_bucket(self.own()).into_values().collect();
        let age = now.since(self.sent.1);
        let is_due = match report == self.sent.0 {
            true => !report.is_empty() && age >= pace.repeat_after(),
            false => age >= pace.0,
        };
        is_due.then(|| {
            self.sent = (report.clone(), now);
            report
        })
    }

    /// Recomputes the totals from all reports, in a ring with this many partitions. Returns whether they have changed.
    ///
    /// If the reports about a bucket do not cover each partition once, its total stays for a moment. Then it is extrapolated, since a home
    /// may count or catch up for minutes.
    pub(crate) fn add_up(&mut self, partitions: u64, pace: Pace, now: Mono) -> bool {
        self.of_peers.retain(|_, (_, at)| now.since(*at) < 3 * pace.repeat_after());
        let sums = sum_by_bucket(self.own().chain(self.of_peers.values().flat_map(|(report, _)| report)));
        self.inexact_since
            .retain(|bucket, _| sums.get(bucket).is_some_and(|sum| sum.partitions != partitions));
        let mut totals = Totals::new();
        for (bucket, sum) in sums {
            let is_waiting = sum.partitions != partitions
                && now.since(*self.inexact_since.entry(bucket.clone()).or_insert(now))
                    < 2 * pace.repeat_after();
            let [all, covered] =
                [partitions, sum.partitions].map(|count| Usage { keys: count, bytes: count });
            let [used, evictable] = [sum.used, sum.evictable].map(|usage| usage.scaled(all, covered));
            let total = match is_waiting {
                true => self.totals.get(&bucket).map(|total| Total { is_outdated: true, ..*total }),
                false => Some(Total { used, evictable, is_outdated: false }),
            };
            totals.extend(total.map(|total| (bucket, total)));
        }
        let has_changed = totals != *self.totals;
        if has_changed {
            self.totals = Arc::new(totals);
        }
        has_changed
    }

    fn own(&self) -> impl Iterator<Item = &BucketUsage> {
        self.measured.iter().chain(self.of_shards.values().flatten())
    }
}

/// Refuses a client's put that would replace `before` with `after`, if its bucket has `reached` a limit that rules this out.
pub(crate) fn check_quota(reached: Quota, put: &Put, before: &Record, after: &Record) -> Result<(), Reason> {
    if !reached.is_set() || !put.op.may_grow() || put.ignores_quota {
        return Ok(());
    }
    let mut growth = Growth::between(&put.key, before, after);
    let is_update = match &put.op {
        Op::Add { .. } => growth.keys == 0,
        Op::Edit { edits, .. } => {
            before.siblings().iter().filter_map(elements_of).any(|old| only_updates(old, edits))
        }
        _ => false,
    };
    if is_update {
        growth.bytes = 0;
    }
    reached.check(put.key.bucket(), growth).map_err(Reason::Quota)
}

fn sum_by_bucket<'u>(parts: impl Iterator<Item = &'u BucketUsage>) -> BTreeMap<String, BucketUsage> {
    let mut sums: BTreeMap<String, BucketUsage> = BTreeMap::new();
    for part in parts.filter(|part| part.partitions > 0) {
        let add = |sum: &mut BucketUsage| {
            sum.partitions = sum.partitions.saturating_add(part.partitions);
            (sum.used, sum.evictable) = (sum.used.plus(part.used), sum.evictable.plus(part.evictable));
        };
        sums.entry(part.bucket.clone()).and_modify(add).or_insert_with(|| part.clone());
    }
    sums
}

/// The least time between two reports of a node. It grows with the cluster, so that no node gets more than 100 reports a second.
#[derive(Clone, Copy)]
pub(crate) struct Pace(Duration);

impl Pace {
    pub(crate) fn for_members(members: usize) -> Pace {
        Pace(Duration::from_millis(100) * members.div_ceil(10).max(1) as u32)
    }

    /// How long it takes until a change at one node shows in the totals of all others, with time to spare.
    pub(crate) fn delay(self) -> Duration {
        self.0 + Duration::from_millis(400)
    }

    /// When an unchanged report is sent again.
    fn repeat_after(self) -> Duration {
        10 * self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(partitions: u64, keys: u64) -> Vec<BucketUsage> {
        let used = Usage { keys, bytes: 10 * keys };
        vec![BucketUsage { bucket: "b".to_owned(), partitions, used, evictable: Usage::default() }]
    }

    /// Returns the total of keys in a ring of 12 partitions, after these reports of peers.
    fn total_at(quotas: &mut Quotas, ms: u64, reports: &[(u64, u64)]) -> Option<u64> {
        let now = Mono(ms * 1_000_000);
        let reports =
            (1..).zip(reports).map(|(id, &(partitions, keys))| (NodeId(id), (part(partitions, keys), now)));
        quotas.of_peers = reports.collect();
        quotas.add_up(12, Pace::for_members(3), now);
        quotas.totals.get("b").map(|total| total.used.keys)
    }

    #[test]
    fn a_failover_does_not_move_the_total_and_a_lasting_gap_is_extrapolated() {
        let mut quotas = Quotas { measured: part(4, 30), ..Quotas::default() };
        assert_eq!(total_at(&mut quotas, 0, &[]), None, "a part says little about the whole");
        assert_eq!(total_at(&mut quotas, 100, &[(4, 10), (4, 20)]), Some(60));
        assert_eq!(total_at(&mut quotas, 200, &[(8, 30), (4, 20)]), Some(60), "some are counted twice");
        assert_eq!(total_at(&mut quotas, 300, &[(8, 31)]), Some(61));
        assert_eq!(total_at(&mut quotas, 400, &[(4, 20)]), Some(61));
        assert_eq!(total_at(&mut quotas, 2400, &[(4, 20)]), Some(75));
    }

    #[test]
    fn shards_evict_in_proportion_to_their_keys_and_not_on_outdated_numbers() {
        let (used, quota) = (Usage { keys: 120, bytes: 1200 }, Quota { keys_max: 100, bytes_max: 0 });
        let (total, own) =
            (Total { used, evictable: used, is_outdated: false }, Usage { keys: 30, bytes: 300 });
        assert_eq!(total.excess_share(quota, own), Usage { keys: 5, bytes: 0 });
        assert!(Total { is_outdated: true, ..total }.excess_share(quota, own).is_zero());
        assert_eq!(total.reached(quota), Quota::NONE);
        assert_eq!(Total { evictable: Usage { keys: 20, bytes: 200 }, ..total }.reached(quota), quota);
    }
}
