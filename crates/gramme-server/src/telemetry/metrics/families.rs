//! The metrics that have labels, each with its name and description.

use super::labels::{
    CoordinatedLabels, DurationLabels, EventLabels, RequestLabels, ShardLabel, VersionsLabels, WorkLabels,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

type Histograms<L> = Family<L, Histogram, fn() -> Histogram>;

#[derive(Clone)]
pub(super) struct Families {
    pub(super) requests: Family<RequestLabels, Counter>,
    pub(super) durations: Histograms<DurationLabels>,
    pub(super) coordinated: Histograms<CoordinatedLabels>,
    pub(super) events: Family<EventLabels, Counter>,
    pub(super) dropped: Family<ShardLabel, Counter>,
    pub(super) in_flight: Family<ShardLabel, Gauge>,
    pub(super) hints: Family<ShardLabel, Gauge>,
    pub(super) hint_bytes: Family<ShardLabel, Gauge>,
    pub(super) handed_off: Family<ShardLabel, Counter>,
    pub(super) hint_stores: Family<ShardLabel, Gauge>,
    pub(super) hint_oldest: Family<ShardLabel, Gauge>,
    pub(super) refilling: Family<ShardLabel, Gauge>,
    pub(super) unseen: Family<ShardLabel, Gauge>,
    pub(super) unseen_ms: Family<ShardLabel, Gauge>,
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
            dropped: Family::default(),
            in_flight: Family::default(),
            hints: Family::default(),
            hint_bytes: Family::default(),
            handed_off: Family::default(),
            hint_stores: Family::default(),
            hint_oldest: Family::default(),
            refilling: Family::default(),
            unseen: Family::default(),
            unseen_ms: Family::default(),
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
            "From a request's last byte to its answer's first, at the door",
            f.durations.clone(),
        );
        registry.register(
            "coordinated_duration_seconds",
            "From the start of a coordinated operation to its answer",
            f.coordinated.clone(),
        );
        registry.register(
            "events",
            "What the flows of the node met; see docs/http-operators.md",
            f.events.clone(),
        );
        registry.register(
            "messages_dropped",
            "Messages between nodes or shards that found a queue full",
            f.dropped.clone(),
        );
        registry.register("in_flight", "Client operations in flight", f.in_flight.clone());
        registry.register("hints", "Records kept for homes that missed them", f.hints.clone());
        registry.register("hints_handed_off", "Hints that all their homes have", f.handed_off.clone());
        registry.register("hint_bytes", "What those records take", f.hint_bytes.clone());
        registry.register("hint_stores", "Partitions of which hints are kept", f.hint_stores.clone());
        registry.register("hint_oldest_seconds", "Since when the oldest hint is kept", f.hint_oldest.clone());
        registry.register(
            "refilling_partitions",
            "Partitions that lost something and are not yet refilled",
            f.refilling.clone(),
        );
        registry.register(
            "unseen_writes",
            "Writes that another home has durably seen and this one lacked when they last compared",
            f.unseen.clone(),
        );
        registry.register(
            "unseen_known_milliseconds",
            "For how long the longest known of those has been known to be missing",
            f.unseen_ms.clone(),
        );
        registry.register(
            "audit_oldest_seconds",
            "Since the oldest of the last audits, one per home partition and other home of it, that found both the same",
            f.audit_oldest.clone(),
        );
        registry.register(
            "audits_missing",
            "Home partitions, once per other home, that no audit has found the same since the start",
            f.audits_missing.clone(),
        );
        registry.register(
            "audits_different",
            "Home partitions, once per other home, that the last audit left different",
            f.audits_different.clone(),
        );
        registry.register(
            "damaged_rows",
            "Rows that cannot be read and wait to be mended or written again",
            f.damaged.clone(),
        );
        registry.register("tombstones", "Deleted keys that this node still remembers", f.tombstones.clone());
        registry.register("peers_connected", "Members to which a connection stands", f.connected.clone());
        registry.register("inbox_events", "Messages of peers that wait for the shard", f.inbox.clone());
        registry.register("outgoing_bytes", "Bytes that wait for peers' sockets", f.outgoing.clone());
        registry.register(
            "background_bytes",
            "Bytes that background work was given slices for, by kind of work",
            f.slices.clone(),
        );
        registry.register(
            "background_budget_bytes_per_second",
            "What the admission controller lets background work cause",
            f.budget.clone(),
        );
        registry.register(
            "buffered_window_seconds",
            "How long a crash could have taken back what was acknowledged from memory",
            f.buffered.clone(),
        );
        registry.register(
            "read_versions",
            "Reads, by how many values they found that no write had replaced",
            f.versions.clone(),
        );
        families
    }
}

fn latencies() -> Histogram {
    Histogram::new(exponential_buckets(50e-6, 2.0, 20))
}
