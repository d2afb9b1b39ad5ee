//! Adds up the bucket sizes that homes keep for each partition. This reads no rows.

use super::TimeSlice;
use crate::service::Service;
use futures_util::stream::{self, StreamExt};
use gramme_api::sizes::BucketSize;
use gramme_core::PartitionId;
use gramme_core::limits::{REQUEST_MS, SIZED_BUCKETS_MAX};
use gramme_node::request::{PartitionSizes, Request, Response};
use std::collections::{BTreeMap, BTreeSet};

/// The sizes of the buckets in a set of partitions.
#[derive(Debug, Default)]
pub(crate) struct SizeSum {
    partitions: BTreeSet<u16>,
    /// The keys and bytes of each bucket.
    buckets: BTreeMap<String, (u64, u64)>,
    /// Whether there are more than [`SIZED_BUCKETS_MAX`] buckets. The sum then stays empty.
    has_overflowed: bool,
}

impl SizeSum {
    /// Adds the sizes of the buckets in partitions that the sum does not cover yet.
    pub(crate) fn add(&mut self, partitions: &[u16], buckets: impl IntoIterator<Item = BucketSize>) {
        self.partitions.extend(partitions);
        for BucketSize { bucket, keys, bytes } in buckets {
            let sum = self.buckets.entry(bucket).or_default();
            *sum = (sum.0.saturating_add(keys), sum.1.saturating_add(bytes));
        }
        if self.has_overflowed || self.buckets.len() > SIZED_BUCKETS_MAX {
            self.overflow();
        }
    }

    pub(crate) fn overflow(&mut self) {
        *self = SizeSum { has_overflowed: true, ..SizeSum::default() };
    }

    pub(crate) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    pub(crate) fn partitions(&self) -> &BTreeSet<u16> {
        &self.partitions
    }

    /// Returns the buckets, sorted by name.
    pub(crate) fn into_buckets(self) -> Vec<BucketSize> {
        self.buckets.into_iter().map(|(bucket, (keys, bytes))| BucketSize { bucket, keys, bytes }).collect()
    }
}

/// Which of a node's replicas to count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replicas {
    All,
    /// Only those of which the node is the first usable home, so that the sum over all nodes has each partition once.
    FirstHome,
}

/// Adds up this node's replicas of the `wanted` partitions. Leaves out those whose sizes it does not know.
pub(crate) async fn local(service: &Service, wanted: &BTreeSet<u16>, replicas: Replicas) -> SizeSum {
    let layout = service.layout();
    let mut partitions: Vec<PartitionId> = wanted.iter().copied().map(PartitionId).collect();
    partitions.retain(|&partition| layout.is_home(partition, service.node()));
    let responses = stream::iter(partitions).map(|partition| async move {
        (partition, service.call(REQUEST_MS, Request::Sizes(partition)).await)
    });
    let mut responses = std::pin::pin!(responses.buffer_unordered(CONCURRENT_PARTITIONS));
    let (mut sum, mut slice) = (SizeSum::default(), TimeSlice::begin());
    while let Some((partition, response)) = responses.next().await {
        match response {
            Response::Sizes(PartitionSizes::Counted { buckets, is_first_home })
                if is_first_home || replicas == Replicas::All =>
            {
                let buckets = buckets.into_iter();
                sum.add(
                    &[partition.0],
                    buckets.map(|size| BucketSize {
                        bucket: size.bucket,
                        keys: size.keys,
                        bytes: size.bytes,
                    }),
                );
            }
            Response::Sizes(PartitionSizes::TooManyBuckets) => sum.overflow(),
            _ => {}
        }
        slice.step().await;
    }
    sum
}

/// Returns the numbers of all partitions.
pub(crate) fn all_partitions(service: &Service) -> BTreeSet<u16> {
    (0..service.partitions()).map(|number| number as u16).collect()
}

const CONCURRENT_PARTITIONS: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_buckets_in_different_partitions_leave_no_partial_sum() {
        let bucket = |n: usize| BucketSize { bucket: format!("b{n}"), keys: 1, bytes: 9 };
        let mut sum = SizeSum::default();
        sum.add(&[0], (0..SIZED_BUCKETS_MAX).map(bucket));
        sum.add(&[1], [bucket(0)]);
        assert!(!sum.has_overflowed());
        sum.add(&[2], [bucket(SIZED_BUCKETS_MAX)]);
        sum.add(&[3], [bucket(0)]);
        assert!(sum.has_overflowed() && sum.partitions().is_empty() && sum.into_buckets().is_empty());
    }
}
