//! The sizes of buckets. A node exports only the partitions of which it is the first usable home, so queries must sum over the nodes.

use gramme_api::sizes::BucketSize;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::cmp::Reverse;
use std::fmt::Error;
use std::sync::{Mutex, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct BucketMetrics(Mutex<Sample>);

#[derive(Debug, Default)]
struct Sample {
    buckets: Vec<BucketSize>,
    coverage: f64,
}

impl BucketMetrics {
    /// Replaces the sizes. `coverage` is the fraction of the ring's partitions that they include.
    pub(crate) fn update(&self, buckets: Vec<BucketSize>, coverage: f64) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) =
            Sample { buckets: largest(buckets), coverage };
    }
}

/// Keeps the [`LABELS_MAX`] largest buckets, and adds up the rest as [`OTHERS`].
fn largest(mut buckets: Vec<BucketSize>) -> Vec<BucketSize> {
    if buckets.len() > LABELS_MAX {
        buckets.sort_by_key(|size| Reverse(size.bytes));
        let rest = buckets.split_off(LABELS_MAX);
        let (keys, bytes) =
            (rest.iter().map(|size| size.keys).sum(), rest.iter().map(|size| size.bytes).sum());
        buckets.push(BucketSize { bucket: OTHERS.to_owned(), keys, bytes });
    }
    buckets
}

impl Collector for BucketMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let sample = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut by_bucket = |name: &str, help: &str, metric: fn(&BucketSize) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            sample.buckets.iter().try_for_each(|size| {
                let value = i64::try_from(metric(size)).unwrap_or(i64::MAX);
                family.encode_family(&[("bucket", size.bucket.as_str())])?.encode_gauge(&value)
            })
        };
        if !sample.buckets.is_empty() {
            by_bucket(
                "gramme_bucket_keys",
                "This node's part of a bucket's keys; sum over the nodes.",
                |size| size.keys,
            )?;
            by_bucket("gramme_bucket_bytes", "The bytes of those keys and their values.", |size| size.bytes)?;
        }
        let help = "The fraction of all partitions in this node's bucket sizes. Their sums are complete while this sums to 1.";
        encoder
            .encode_descriptor("gramme_bucket_coverage_ratio", help, None, MetricType::Gauge)?
            .encode_gauge(&sample.coverage)
    }
}

pub(super) const LABELS_MAX: usize = 100;
/// No bucket can have this name.
pub(super) const OTHERS: &str = "(other)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_buckets_share_one_label() {
        let buckets =
            (1..=LABELS_MAX as u64 + 3).map(|n| BucketSize { bucket: format!("b{n}"), keys: 1, bytes: n });
        let labelled = largest(buckets.collect());
        assert_eq!(
            labelled[LABELS_MAX..],
            [BucketSize { bucket: OTHERS.to_owned(), keys: 3, bytes: 1 + 2 + 3 }]
        );
    }
}
