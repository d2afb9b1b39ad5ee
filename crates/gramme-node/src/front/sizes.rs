//! Reports the sizes of a partition's buckets, which the home keeps up to date together with its Merkle tree, and picks random
//! keys with their help.

use crate::front::Node;
use crate::replica::{Replica, TreeState};
use crate::request::{BucketSize, Health, PartitionSizes};
use crate::store::rows;
use gramme_core::bucket::Mode;
use gramme_core::size::{BucketSizes, Size};
use gramme_core::{Key, NodeId, PartitionId};
use std::collections::BTreeMap;

impl Node {
    /// The sizes of the buckets in this node's own rows of a partition, including writes that are not yet durable. `None` if this shard is
    /// not a home of the partition, or has yet to count its rows.
    pub fn stored_sizes(&self, partition: PartitionId) -> Option<BucketSizes> {
        self.trees.with(partition, |state| state.sizes().cloned()).flatten()
    }

    /// The sizes of a partition's buckets, if this node's replica can stand for the partition.
    pub(super) fn partition_sizes(&self, partition: PartitionId) -> PartitionSizes {
        let home = self.home(partition).filter(|home| self.is_complete(home) && !self.is_behind(home));
        let Some(sizes) = home.and_then(|_| self.stored_sizes(partition)) else {
            return PartitionSizes::Unknown;
        };
        if sizes.has_overflowed() {
            return PartitionSizes::TooManyBuckets;
        }
        let visible = |(bucket, size): (&str, Size)| {
            let keys = size.visible_keys(self.settings(bucket).mode);
            (keys > 0).then(|| BucketSize { bucket: bucket.to_owned(), keys, bytes: size.bytes })
        };
        let buckets = sizes.iter().filter_map(visible).collect();
        PartitionSizes::Counted {
            buckets,
            is_first_home: self.first_usable_home(partition) == Some(self.id()),
        }
    }

    /// The partitions whose sizes this shard knows, and contributes to the totals of quotas.
    pub(super) fn counted_partitions(&self) -> Vec<PartitionId> {
        let has_sizes = |state: &mut TreeState| state.sizes().is_some_and(|sizes| !sizes.has_overflowed());
        let counted = self.homes().into_iter().filter(|(partition, home)| {
            self.first_usable_home(*partition) == Some(self.id())
                && self.is_complete(home)
                && !self.is_behind(home)
                && self.trees.with(*partition, has_sizes) == Some(true)
        });
        counted.map(|(partition, _)| partition).collect()
    }

    /// See [`Status::hidden_keys`](crate::request::Status::hidden_keys).
    pub(super) fn hidden_keys(&self) -> BTreeMap<String, u64> {
        let (strict, mut counts) = (self.strict_buckets(), BTreeMap::new());
        let homes = if strict.is_empty() { Vec::new() } else { self.homes() };
        for (partition, _) in
            homes.into_iter().filter(|(partition, _)| self.first_usable_home(*partition) == Some(self.id()))
        {
            self.trees.with(partition, |state| {
                for (bucket, size) in state.sizes().into_iter().flat_map(BucketSizes::iter) {
                    let keys = size.visible_keys(Mode::Lww);
                    if keys > 0 && strict.get(bucket).is_some() {
                        *counts.entry(bucket.to_owned()).or_default() += keys;
                    }
                }
            });
        }
        counts
    }

    /// Picks one of a bucket's rows in a partition, by its position in the engine's index.
    pub(super) fn random_key(&self, partition: PartitionId, bucket: &str) -> Option<Key> {
        let size = |state: &mut TreeState| {
            state.sizes()?.iter().find(|(name, _)| *name == bucket).map(|(_, size)| size.keys)
        };
        let position = self.env.random().checked_rem(self.trees.with(partition, size)??)?;
        let row = self.env.engine().key_at(&rows::bucket_row(partition, bucket), position as usize)?;
        Key::from_joined(rows::rest(&row)).ok()
    }

    /// Whether a replica lacks writes that a reachable home had at their last comparison.
    fn is_behind(&self, replica: &Replica) -> bool {
        let (partition, behind) = (replica.partition(), self.exchange.behind.borrow());
        self.co_homes(partition).into_iter().filter(|&peer| self.health(peer) != Health::Down).any(|peer| {
            behind.get(&(partition, peer)).is_some_and(|behind| !replica.seen().contains(&behind.theirs))
        })
    }

    /// The first of a partition's homes that is neither down nor known to be without a complete replica.
    fn first_usable_home(&self, partition: PartitionId) -> Option<NodeId> {
        let is_usable =
            |home: &NodeId| self.health(*home) != Health::Down && !self.exchange.is_incomplete(*home);
        self.live().reads().homes(partition).iter().copied().find(is_usable)
    }
}
