//! The usage of buckets against their quotas. Every node exports the whole cluster's, so queries take the maximum over the nodes.

use gramme_node::QuotaStatus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt::Error;
use std::sync::{Mutex, PoisonError};

#[derive(Debug, Default)]
pub(crate) struct QuotaMetrics(Mutex<Vec<QuotaStatus>>);

impl QuotaMetrics {
    /// Keeps the [`LABELS_MAX`] fullest buckets, and first those that refuse writes.
    pub(crate) fn update(&self, quotas: &[QuotaStatus]) {
        let fullness = |status: &QuotaStatus| ratios(status).map(|(_, ratio)| ratio).fold(0.0, f64::max);
        let mut quotas = quotas.to_vec();
        quotas.sort_by(|one, other| {
            other.reached.is_set().cmp(&one.reached.is_set()).then(fullness(other).total_cmp(&fullness(one)))
        });
        quotas.truncate(LABELS_MAX);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = quotas;
    }
}

/// Returns the name of each limit that a bucket has, and the fraction of it that is used.
fn ratios(QuotaStatus { quota, used, .. }: &QuotaStatus) -> impl Iterator<Item = (&'static str, f64)> {
    let limits = [("keys_max", used.keys, quota.keys_max), ("bytes_max", used.bytes, quota.bytes_max)];
    limits
        .into_iter()
        .filter(|(_, _, max)| *max > 0)
        .map(|(name, used, max)| (name, used as f64 / max as f64))
}

impl Collector for QuotaMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let quotas = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if quotas.is_empty() {
            return Ok(());
        }
        let help = "The fraction of a limit that a bucket uses in the whole cluster.";
        let mut family =
            encoder.encode_descriptor("gramme_quota_used_ratio", help, None, MetricType::Gauge)?;
        for status in quotas.iter() {
            for (limit, ratio) in ratios(status) {
                family
                    .encode_family(&[("bucket", status.bucket.as_str()), ("limit", limit)])?
                    .encode_gauge(&ratio)?;
            }
        }
        let help = "1 while a bucket refuses writes because of its quota, else 0.";
        let mut family = encoder.encode_descriptor("gramme_quota_reached", help, None, MetricType::Gauge)?;
        quotas.iter().try_for_each(|status| {
            let is_reached = i64::from(status.reached.is_set());
            family.encode_family(&[("bucket", status.bucket.as_str())])?.encode_gauge(&is_reached)
        })
    }
}

const LABELS_MAX: usize = 100;
