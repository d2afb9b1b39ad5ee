//! The gauges of strict buckets. Every node has them, but all except the leader report 0, so queries take the maximum over the nodes.

use gramme_node::request::StrictGauges;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::collections::BTreeMap;
use std::fmt::Error;
use std::sync::{Mutex, PoisonError};

/// The buckets of each shard.
#[derive(Debug, Default)]
pub(crate) struct StrictMetrics(Mutex<BTreeMap<usize, Vec<StrictGauges>>>);

impl StrictMetrics {
    pub(crate) fn update(&self, shard: usize, buckets: &[StrictGauges]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(shard, buckets.to_vec());
    }
}

impl Collector for StrictMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let shards = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let buckets = Vec::from_iter(shards.values().flatten());
        if buckets.is_empty() {
            return Ok(());
        }
        let mut gauge = |name: &str, help: &str, value: fn(&StrictGauges) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            buckets.iter().try_for_each(|gauges| {
                let value = i64::try_from(value(gauges)).unwrap_or(i64::MAX);
                family.encode_family(&[("bucket", gauges.bucket.as_str())])?.encode_gauge(&value)
            })
        };
        gauge(
            "gramme_strict_leader",
            "1 if this node leads the strict bucket and a majority follows it, else 0.",
            |gauges| gauges.is_leader.into(),
        )?;
        gauge("gramme_strict_voters", "At the leader, how many voters the bucket should have.", |gauges| {
            gauges.voters as u64
        })?;
        gauge(
            "gramme_strict_voters_up",
            "At the leader, how many voters follow it, itself included.",
            |gauges| gauges.voters_up as u64,
        )?;
        gauge(
            "gramme_strict_lag_entries",
            "At the leader, by how many log entries the slowest voter lags.",
            |gauges| gauges.lag,
        )
    }
}
