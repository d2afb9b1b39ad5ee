//! The metrics that have labels, each with its name and description.

use super::labels::{
    CoordinatedLabels, DurationLabels, EventLabels, RequestLabels, ShardLabel, VersionsLabels, WorkLabels,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

#[derive(Clone)]
pub(super) struct Families {
    pub(super) requests: Family<RequestLabels, Counter>,
    pub(super) durations: Histograms<DurationLabels>,
    pub(super) coordinated: Histograms<CoordinatedLabels>,
    pub(super) events: Family<EventLabels, Counter>,
    pub(super) sent: Family<ShardLabel, Counter>,
    pub(super) dropped: Family<ShardLabel, Counter>,
    pub(super) relayed: Family<ShardLabel, Counter>,
    pub(super) in_flight: Family<ShardLabel, Gauge>,
    pub(super) queueing_delay: Family<ShardLabel, Gauge<f64, AtomicU64>>,
    pub(super) hints: Family<ShardLabel, Gauge>,
    pub(super) hint_bytes: Family<ShardLabel, Gauge>,
    pub(super) handed_off: Family<ShardLabel, Counter>,
    pub(super) hint_stores: Family<ShardLabel, Gauge>,
    pub(super) hint_oldest: Family<ShardLabel, Gauge>,
    pub(super) refilling: Family<ShardLabel, Gauge>,
    pub(super) unseen: Family<ShardLabel, Gauge>,
    pub(super) unseen_seconds: Family<ShardLabel, Gauge<f64, AtomicU64>>,
    pub(super) audit_oldest: Family<ShardLabel, Gauge>,
    pub(super) audits_missing: Family<ShardLabel, Gauge>,
    pub(super) audits_different: Family<ShardLabel, Gauge>,
    pub(super) damaged: Family<ShardLabel, Gauge>,
    pub(super) tombstones: Family<ShardLabel, Gauge>,
    pub(super) connected: Family<ShardLabel, Gauge>,
    pub(super) inbox: Family<ShardLabel, Gauge>,
    pub(super) outgoing: Family<ShardLabel, Gauge>,
    pub(super) slices: Family<WorkLabels, Counter>,
    pub(super) budget: Family<ShardLabel, Gauge>,
    pub(super) buffered: Histograms<ShardLabel>,
    pub(super) versions: Family<VersionsLabels, Counter>,
}

impl Families {
    /// Registers these metrics, at zero.
    pub(super) fn register(registry: &mut Registry) -> Families {
        let families = Families {
            requests: Family::default(),
            durations: Family::new_with_constructor(latencies as fn() -> Histogram),
            coordinated: Family::new_with_constructor(latencies as fn() -> Histogram),
            events: Family::default(),
            sent: Family::default(),
            dropped: Family::default(),
            relayed: Family::default(),
            in_flight: Family::default(),
            queueing_delay: Family::default(),
            hints: Family::default(),
            hint_bytes: Family::default(),
            handed_off: Family::default(),
            hint_stores: Family::default(),
            hint_oldest: Family::default(),
            refilling: Family::default(),
            unseen: Family::default(),
            unseen_seconds: Family::default(),
            audit_oldest: Family::default(),
            audits_missing: Family::default(),
            audits_different: Family::default(),
            damaged: Family::default(),
            tombstones: Family::default(),
            connected: Family::default(),
            inbox: Family::default(),
            outgoing: Family::default(),
            slices: Family::default(),
            budget: Family::default(),
            buffered: Family::new_with_constructor(latencies as fn() -> Histogram),
            versions: Family::default(),
        };
        let f = &families;
        registry.register("requests", "Client requests, by door, operation and outcome", f.requests.clone());
        registry.register(
            "request_duration_seconds",
            "Time from the last byte of a request to the first byte of its response, at the door",
            f.durations.clone(),
        );
        registry.register(
            "coordinated_duration_seconds",
            "Time from the start of a coordinated operation to its response",
            f.coordinated.clone(),
        );
        registry.register("events", "Internal events, by name; see docs/metrics.md", f.events.clone());
        registry.register("messages_sent", "Messages sent to other nodes of this region", f.sent.clone());
        registry.register(
            "messages_dropped",
            "Messages between nodes or shards that found a queue full",
            f.dropped.clone(),
        );
        registry.register(
            "pubsub_relayed",
            "Published messages sent to other nodes, counted once per node",
            f.relayed.clone(),
        );
        registry.register("in_flight", "Client operations in flight", f.in_flight.clone());
        registry.register(
            "queueing_delay_seconds",
            "How long the oldest request has waited for its turn",
            f.queueing_delay.clone(),
        );
        registry.register("hints", "Records kept for homes that missed them", f.hints.clone());
        registry.register("hints_handed_off", "Hints that all their homes have", f.handed_off.clone());
        registry.register("hint_bytes", "Size of the stored hints", f.hint_bytes.clone());
        registry.register("hint_stores", "Partitions with stored hints", f.hint_stores.clone());
        registry.register("hint_oldest_seconds", "Age of the oldest hint", f.hint_oldest.clone());
        registry.register(
            "refilling_partitions",
            "Partitions that lost data and are not yet refilled",
            f.refilling.clone(),
        );
        registry.register(
            "unseen_writes",
            "Writes that another home has durably seen and this one lacked when they last compared",
            f.unseen.clone(),
        );
        registry.register(
            "unseen_known_seconds",
            "Longest time that an unseen write has been known to be missing",
            f.unseen_seconds.clone(),
        );
        registry.register(
            "audit_oldest_seconds",
            "Longest time since the last matching audit, over all pairs of a home partition and another home",
            f.audit_oldest.clone(),
        );
        registry.register(
            "audits_missing",
            "Pairs of a home partition and another home with no matching audit since startup",
            f.audits_missing.clone(),
        );
        registry.register(
            "audits_different",
            "Pairs of a home partition and another home that still differed after their last audit",
            f.audits_different.clone(),
        );
        registry.register(
            "damaged_rows",
            "Unreadable rows that are waiting to be repaired or rewritten",
            f.damaged.clone(),
        );
        registry.register("tombstones", "Deleted keys that this node still remembers", f.tombstones.clone());
        registry.register("peers_connected", "Members with an open connection", f.connected.clone());
        registry.register("inbox_events", "Peer messages queued for the shard", f.inbox.clone());
        registry.register("outgoing_bytes", "Bytes queued for sending to peers", f.outgoing.clone());
        registry.register(
            "background_bytes",
            "Bytes granted to background work, by kind of work",
            f.slices.clone(),
        );
        registry.register(
            "background_budget_bytes_per_second",
            "Rate that the admission controller allows for background work",
            f.budget.clone(),
        );
        registry.register(
            "buffered_window_seconds",
            "How long buffered writes were acknowledged but not yet durable",
            f.buffered.clone(),
        );
        registry.register("read_versions", "Reads, by the number of siblings found", f.versions.clone());
        families
    }
}

fn latencies() -> Histogram {
    Histogram::new(exponential_buckets(50e-6, 2.0, 20))
}
