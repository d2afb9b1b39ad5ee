//! Measures the buckets that have quotas, and passes the numbers on. [`crate::quotas`] adds them up.

use crate::env::Fact;
use crate::front::Node;
use crate::probe::Probe;
use crate::quotas::Pace;
use crate::replica::Lru;
use crate::request::Health;
use crate::{strict, transact};
use gramme_core::PartitionId;
use gramme_core::bucket::{BucketSettings, Evict};
use gramme_core::quota::Usage;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{BucketUsage, Ran};
use gramme_wire::{Failure, Reason};

impl Node {
    /// Called ten times a second.
    pub(super) fn measure_quotas(&self) {
        let names: Vec<String> = {
            let buckets = self.buckets.borrow();
            let with_quota = buckets.facts().filter(|(_, fact)| fact.settings.quota().is_set());
            with_quota.map(|(name, _)| name.to_owned()).collect()
        };
        let counted = if names.is_empty() { Vec::new() } else { self.counted_partitions() };
        let measured: Vec<BucketUsage> =
            names.into_iter().filter_map(|name| self.measure(name, &counted)).collect();
        if self.options.shard != 0 && self.env.quotas().measured != measured {
            self.env.notify_shard(0, Fact::Usage(self.options.shard, measured.clone()));
        }
        let mut quotas = self.env.quotas();
        (quotas.counted, quotas.measured) = (counted, measured);
        drop(quotas);
        if self.options.shard == 0 {
            self.share_usage();
        }
        let pace = Pace::for_members(self.live().members().len());
        self.env.quotas().follow_totals(|bucket| self.settings(bucket).quota(), pace, self.env.now());
    }

    /// Returns `None` if other shards or nodes count all of the bucket.
    fn measure(&self, bucket: String, counted: &[PartitionId]) -> Option<BucketUsage> {
        if self.is_strict(&bucket) {
            let (used, partitions) =
                (strict::usage_at_leader(self, &bucket)?, self.live().partitions() as u64);
            return Some(BucketUsage { bucket, partitions, used, evictable: Usage::default() });
        }
        let (settings, mut sum) = (self.settings(&bucket), BucketUsage::default());
        for &partition in counted {
            let (used, evictable) = self.measure_partition(partition, &bucket, &settings)?;
            (sum.used, sum.evictable) = (sum.used.plus(used), sum.evictable.plus(evictable));
        }
        (!counted.is_empty()).then_some(BucketUsage { bucket, partitions: counted.len() as u64, ..sum })
    }

    /// Returns what a bucket uses in a partition, and the evictable part of that.
    fn measure_partition(
        &self,
        partition: PartitionId,
        bucket: &str,
        settings: &BucketSettings,
    ) -> Option<(Usage, Usage)> {
        let size = self.trees.with(partition, |state| state.sizes().map(|sizes| sizes.get(bucket)))??;
        let used = Usage { keys: size.visible_keys(settings.mode), bytes: size.bytes };
        let indexed = |lru: &mut Lru| lru.evictable_in(bucket);
        let evictable = match settings.evict {
            Evict::None => Usage::default(),
            Evict::Lru => used,
            // Until the index is complete, any key may have a TTL.
            Evict::VolatileLru => self.home(partition)?.with_lru(indexed).flatten().unwrap_or(used),
        };
        Some((used, evictable))
    }

    /// Sends this node's usage to the peers, and the cluster's to the other shards.
    fn share_usage(&self) {
        let (live, now) = (self.live(), self.env.now());
        let (pace, mut quotas) = (Pace::for_members(live.members().len()), self.env.quotas());
        quotas.of_peers.retain(|&peer, _| self.health(peer) != Health::Down);
        let report = quotas.take_due_report(pace, now);
        let totals = quotas.add_up(live.partitions() as u64, pace, now).then(|| quotas.totals.clone());
        drop(quotas);
        if let Some(report) = report {
            transact::report_usage(self, &report);
        }
        if let Some(totals) = totals {
            (1..self.options.shards)
                .for_each(|shard| self.env.notify_shard(shard, Fact::UsageTotals(totals.clone())));
        }
    }

    /// Counts a client's write, if a quota has refused it.
    pub(super) fn count_quota_refusal(&self, failure: &Failure) {
        if matches!(failure.reason, Reason::Quota(_)) {
            self.env.probe(Probe::QuotaRefused);
        }
    }

    /// The same for the commands of a run.
    pub(super) fn count_quota_refusals(&self, result: &Result<Ran, Failure>) {
        match result {
            Err(failure) => self.count_quota_refusal(failure),
            Ok(ran) => {
                for reply in &ran.replies {
                    if let Reply::Failed(failure) = reply {
                        self.count_quota_refusal(failure);
                    }
                }
            }
        }
    }
}
