//! A node's metrics, served in the Prometheus text format at `/metrics`. `docs/metrics.md` lists them. Their names begin with
//! `gramme_`, and the store's keys never appear in labels. All metrics use base units, except one that has already shipped in milliseconds.
//!
//! A counter that an alert depends on is created at startup. Prometheus sees only increases between samples, so it would miss any events
//! that came before the counter's first sample.
//!
//! Each shard has its own counters (label `shard`), to avoid false sharing. Queries must sum over the shards.

mod buckets;
mod families;
mod labels;
mod node;
mod quotas;
mod regions;
mod requests;
mod shard;
mod strict;
mod text;

pub(crate) use labels::{Op, RequestResult};
pub(crate) use node::Sample;
pub(crate) use requests::BucketCounts;
pub(crate) use shard::ShardMetrics;
pub(crate) use text::Format;

use crate::telemetry::activity::Activity;
use crate::telemetry::feeds::Feeds;
use crate::telemetry::recent::Window;
use crate::telemetry::restore_points::RestorePoints;
use crate::telemetry::tally::{LatencyHistory, Tally};
use buckets::BucketMetrics;
use families::Families;
use gramme_storage::Stats;
use node::NodeMetrics;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use requests::RequestMetrics;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

pub(crate) struct Metrics {
    registry: Registry,
    families: Families,
    fsync: Histogram,
    stored_bytes: Gauge,
    batches: Gauge,
    open_files: Gauge,
    max_files: Gauge,
    pub(crate) requests: Arc<RequestMetrics>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) imbalance: Gauge<f64, AtomicU64>,
    pub(crate) node: Arc<NodeMetrics>,
    pub(crate) buckets: Arc<BucketMetrics>,
    pub(crate) strict: Arc<strict::StrictMetrics>,
    pub(crate) quotas: Arc<quotas::QuotaMetrics>,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) restore_points: Arc<RestorePoints>,
    pub(crate) latency_history: LatencyHistory,
    pub(crate) recent: Window,
}

impl Metrics {
    /// Registers all metrics, at zero.
    pub(crate) fn new(engine: &'static str) -> Arc<Metrics> {
        let mut root = Registry::default();
        // Many dashboards look for these two metrics by these names.
        let (open_files, max_files) = (Gauge::default(), Gauge::default());
        root.register("process_open_fds", "Open files", open_files.clone());
        root.register("process_max_fds", "Limit on open files", max_files.clone());
        let node = NodeMetrics::new();
        root.register_collector(Box::new(node.clone()));
        let buckets = Arc::<BucketMetrics>::default();
        root.register_collector(Box::new(buckets.clone()));
        let requests = Arc::<RequestMetrics>::default();
        root.register_collector(Box::new(requests.clone()));
        let strict = Arc::<strict::StrictMetrics>::default();
        root.register_collector(Box::new(strict.clone()));
        let quotas = Arc::<quotas::QuotaMetrics>::default();
        root.register_collector(Box::new(quotas.clone()));
        let feeds = Arc::<Feeds>::default();
        root.register_collector(Box::new(feeds.clone()));
        let restore_points = Arc::<RestorePoints>::default();
        root.register_collector(Box::new(restore_points.clone()));
        let registry = root.sub_registry_with_prefix("gramme");
        let info = Info::new(vec![("version", env!("CARGO_PKG_VERSION")), ("engine", engine)]);
        registry.register("build", "Version and storage engine", info);
        let families = Families::register(registry);
        let fsync = Histogram::new(exponential_buckets(50e-6, 2.0, 16));
        registry.register("fsync_duration_seconds", "Durable syncs of the store", fsync.clone());
        let (stored_bytes, batches) = (Gauge::default(), Gauge::default());
        registry.register("stored_bytes", "Bytes that the store keeps", stored_bytes.clone());
        registry.register("store_batches", "Batches made durable since the start", batches.clone());
        let imbalance = Gauge::default();
        registry.register(
            "load_imbalance",
            "Fraction of members whose load is more than 15 % off their fair share, based on this node's client requests in the last minute or two",
            imbalance.clone(),
        );
        Arc::new(Metrics {
            registry: root,
            open_files,
            max_files,
            families,
            fsync,
            stored_bytes,
            batches,
            imbalance,
            requests,
            activity: Arc::default(),
            node,
            buckets,
            strict,
            quotas,
            feeds,
            restore_points,
            latency_history: LatencyHistory::default(),
            recent: Window::default(),
        })
    }

    /// Returns the tallies of all shards, for the status.
    pub(crate) fn tallies(&self) -> Vec<Arc<Tally>> {
        self.requests.tallies().clone()
    }

    /// Returns the text of `/metrics`.
    pub(crate) fn text(&self, format: Format) -> String {
        let mut text = String::new();
        match prometheus_client::encoding::text::encode(&mut text, &self.registry) {
            Ok(()) => format.convert(text),
            Err(_) => "# the metrics could not be written\n".to_owned(),
        }
    }

    /// Updates the store's metrics from its sync durations, in nanoseconds, and its statistics.
    pub(crate) fn observe_store(&self, sync_nanos: &[u64], stats: Stats) {
        for &nanos in sync_nanos {
            self.fsync.observe(nanos as f64 / 1e9);
        }
        self.stored_bytes.set(i64::try_from(stats.stored_bytes).unwrap_or(i64::MAX));
        self.batches.set(i64::try_from(stats.batches).unwrap_or(i64::MAX));
    }

    /// Updates the gauges for the number of open files (0 if unknown) and for the limit on open files.
    pub(crate) fn observe_files(&self, open: Option<usize>, max: usize) {
        self.open_files.set(open.and_then(|open| i64::try_from(open).ok()).unwrap_or_default());
        self.max_files.set(i64::try_from(max).unwrap_or(i64::MAX));
    }
}
