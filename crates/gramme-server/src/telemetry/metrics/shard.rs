//! The metrics that one shard updates.

use super::families::Families;
use super::labels::{
    CoordinatedLabels, DurationLabels, EventLabels, LabelValue, RequestLabels, ShardLabel, VersionsLabels,
    WorkLabels,
};
use super::requests::RequestMetrics;
use super::{Metrics, Op, RequestResult};
use crate::net::Door;
use crate::telemetry::activity::{Activity, Finished, Sampler};
use crate::telemetry::tally::Tally;
use gramme_node::probe::{Probe, WORKS};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// The counters of one shard. Each is created on first use and cached.
pub(crate) struct ShardMetrics {
    families: Families,
    shard: u32,
    requests: [[[OnceCell<Counter>; RESULTS]; OPS]; 2],
    durations: [[OnceCell<Histogram>; OPS]; 2],
    coordinated: [[OnceCell<Histogram>; 2]; 3],
    events: RefCell<BTreeMap<&'static str, Counter>>,
    slices: [OnceCell<Counter>; WORKS.len()],
    budget: Gauge,
    buffered: OnceCell<Histogram>,
    versions: [OnceCell<Counter>; VERSIONS.len()],
    sampler: RefCell<Sampler>,
    of_all_shards: Arc<RequestMetrics>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) tally: Arc<Tally>,
    pub(crate) sent: Counter,
    pub(crate) dropped: Counter,
    pub(crate) relayed: Counter,
    pub(crate) in_flight: Gauge,
    pub(crate) queueing_delay: Gauge<f64, AtomicU64>,
    pub(crate) hints: Gauge,
    pub(crate) hint_bytes: Gauge,
    handed_off: Counter,
    pub(crate) hint_stores: Gauge,
    pub(crate) hint_oldest: Gauge,
    pub(crate) refilling: Gauge,
    pub(crate) unseen: Gauge,
    pub(crate) unseen_seconds: Gauge<f64, AtomicU64>,
    pub(crate) audit_oldest: Gauge,
    pub(crate) audits_missing: Gauge,
    pub(crate) audits_different: Gauge,
    pub(crate) damaged: Gauge,
    pub(crate) connected: Gauge,
    pub(crate) inbox: Gauge,
    pub(crate) outgoing: Gauge,
}

impl ShardMetrics {
    pub(crate) fn new(metrics: &Metrics, shard: usize) -> ShardMetrics {
        let families = metrics.families.clone();
        let shard = shard as u32;
        let label = ShardLabel { shard };
        let tally = Arc::new(Tally::default());
        metrics.requests.tallies().push(tally.clone());
        let shard_metrics = ShardMetrics {
            shard,
            requests: Default::default(),
            durations: Default::default(),
            coordinated: Default::default(),
            events: RefCell::default(),
            slices: [const { OnceCell::new() }; WORKS.len()],
            buffered: OnceCell::new(),
            versions: Default::default(),
            sampler: RefCell::default(),
            of_all_shards: metrics.requests.clone(),
            activity: metrics.activity.clone(),
            tally,
            budget: families.budget.get_or_create_owned(&label),
            sent: families.sent.get_or_create_owned(&label),
            dropped: families.dropped.get_or_create_owned(&label),
            relayed: families.relayed.get_or_create_owned(&label),
            in_flight: families.in_flight.get_or_create_owned(&label),
            queueing_delay: families.queueing_delay.get_or_create_owned(&label),
            hints: families.hints.get_or_create_owned(&label),
            hint_bytes: families.hint_bytes.get_or_create_owned(&label),
            handed_off: families.handed_off.get_or_create_owned(&label),
            hint_stores: families.hint_stores.get_or_create_owned(&label),
            hint_oldest: families.hint_oldest.get_or_create_owned(&label),
            refilling: families.refilling.get_or_create_owned(&label),
            unseen: families.unseen.get_or_create_owned(&label),
            unseen_seconds: families.unseen_seconds.get_or_create_owned(&label),
            audit_oldest: families.audit_oldest.get_or_create_owned(&label),
            audits_missing: families.audits_missing.get_or_create_owned(&label),
            audits_different: families.audits_different.get_or_create_owned(&label),
            damaged: families.damaged.get_or_create_owned(&label),
            connected: families.connected.get_or_create_owned(&label),
            inbox: families.inbox.get_or_create_owned(&label),
            outgoing: families.outgoing.get_or_create_owned(&label),
            families,
        };
        shard_metrics.init_alert_counters();
        shard_metrics
    }

    /// Creates the counters that alerts use.
    fn init_alert_counters(&self) {
        self.event("hints_full");
        self.event("strict_diverged");
        self.event("quota_refused");
        for door in [Door::Http, Door::Resp] {
            for op in [Op::Get, Op::Put, Op::Delete, Op::List] {
                for result in [RequestResult::NotApplied, RequestResult::MaybeApplied] {
                    self.request_counter(door, op, result);
                }
            }
        }
    }

    /// Sets the shard's tombstone count. The metric is absent until the first call.
    pub(crate) fn tombstones(&self, count: i64) {
        self.families.tombstones.get_or_create_owned(&ShardLabel { shard: self.shard }).set(count);
    }

    /// Records a finished request, wherever it is needed.
    pub(crate) fn request(&self, request: &Finished<'_>) {
        let Finished { door, op, result, took, ended, .. } = *request;
        self.tally.request(request, |bucket| self.of_all_shards.label(bucket, ended));
        if request.is_from_client {
            let weight = self.sampler.borrow_mut().weigh(request);
            self.activity.note(request, weight);
        }
        self.request_counter(door, op, result).inc();
        self.durations[door as usize][op as usize]
            .get_or_init(|| {
                let (door, op) = (LabelValue(door.as_str()), LabelValue(op.as_str()));
                let labels = DurationLabels { door, op, shard: self.shard };
                self.families.durations.get_or_create_owned(&labels)
            })
            .observe(took.as_secs_f64());
    }

    fn request_counter(&self, door: Door, op: Op, result: RequestResult) -> &Counter {
        self.requests[door as usize][op as usize][result as usize].get_or_init(|| {
            let (door, op, outcome) =
                (LabelValue(door.as_str()), LabelValue(op.as_str()), LabelValue(result.as_str()));
            let labels = RequestLabels { door, op, outcome, shard: self.shard };
            self.families.requests.get_or_create_owned(&labels)
        })
    }

    pub(crate) fn event(&self, name: &'static str) -> Counter {
        let make = || {
            let labels = EventLabels { event: LabelValue(name), shard: self.shard };
            self.families.events.get_or_create_owned(&labels)
        };
        self.events.borrow_mut().entry(name).or_insert_with(make).clone()
    }

    /// Counts an event of the node.
    pub(crate) fn probe(&self, probe: Probe) {
        self.tally.probe(&probe);
        if let Probe::Coordinated { operation, took, ok } = probe {
            let names = ["get", "put", "list"];
            self.coordinated[operation as usize][usize::from(ok)]
                .get_or_init(|| {
                    self.families.coordinated.get_or_create_owned(&CoordinatedLabels {
                        op: LabelValue(names[operation as usize]),
                        ok: LabelValue(if ok { "true" } else { "false" }),
                        shard: self.shard,
                    })
                })
                .observe(took.as_secs_f64());
            return;
        }
        if let Probe::Found { versions } = probe {
            let at = (versions - 1).min(VERSIONS.len() - 1);
            let labels = VersionsLabels { versions: LabelValue(VERSIONS[at]), shard: self.shard };
            self.versions[at].get_or_init(|| self.families.versions.get_or_create_owned(&labels)).inc();
            return;
        }
        if let Probe::Slice { work, bytes } = probe {
            self.slices[work as usize]
                .get_or_init(|| {
                    let labels = WorkLabels { work: LabelValue(work.as_str()), shard: self.shard };
                    self.families.slices.get_or_create_owned(&labels)
                })
                .inc_by(bytes);
            return;
        }
        if let Probe::Buffered { window } = probe {
            self.buffered
                .get_or_init(|| self.families.buffered.get_or_create_owned(&ShardLabel { shard: self.shard }))
                .observe(window.as_secs_f64());
            return;
        }
        if let Probe::HintStoreDestroyed { hints } = probe {
            self.handed_off.inc_by(hints);
        }
        if let Probe::Budget(bytes_per_s) = probe {
            self.budget.set(i64::try_from(bytes_per_s).unwrap_or(i64::MAX));
            return;
        }
        let Some(name) = probe.event_name() else { return };
        self.event(name).inc();
    }
}

/// The labels for the number of siblings that a read found.
const VERSIONS: [&str; 4] = ["one", "two", "three", "more"];
const OPS: usize = 5;
const RESULTS: usize = 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::activity::tests::Get;
    use crate::telemetry::metrics::Format;
    use gramme_node::probe::{Operation, Work};
    use gramme_storage::Stats;
    use std::time::Duration;

    #[test]
    fn what_a_shard_counts_is_read_by_door_operation_outcome_and_shard() {
        let metrics = Metrics::new("memory");
        let shard = ShardMetrics::new(&metrics, 1);
        let get = Get::new("k");
        for us in [128, 129] {
            shard.request(&Finished {
                result: RequestResult::NotFound,
                took: Duration::from_micros(us),
                ..get.finished()
            });
        }
        shard.probe(Probe::ReadRepair);
        shard.probe(Probe::Slice { work: Work::Handoff, bytes: 512 });
        shard.probe(Probe::Budget(1024));
        shard.probe(Probe::Coordinated {
            operation: Operation::Put,
            took: Duration::from_millis(1),
            ok: true,
        });
        metrics.observe_store(&[1_000_000], Stats { stored_bytes: 7, ..Stats::default() });
        let text = metrics.text(Format::Plain);
        for line in [
            r#"gramme_requests_total{door="resp",op="get",outcome="not_found",shard="1"} 2"#,
            r#"gramme_request_duration_seconds_count{door="resp",op="get",shard="1"} 2"#,
            r#"gramme_events_total{event="read_repair",shard="1"} 1"#,
            r#"gramme_events_total{event="hints_full",shard="1"} 0"#,
            r#"gramme_requests_total{door="http",op="put",outcome="maybe_applied",shard="1"} 0"#,
            r#"gramme_coordinated_duration_seconds_count{op="put",ok="true",shard="1"} 1"#,
            r#"gramme_background_bytes_total{work="handoff",shard="1"} 512"#,
            r#"gramme_background_budget_bytes_per_second{shard="1"} 1024"#,
            r#"gramme_bucket_sent_bytes_total{bucket="default"} 180"#,
            r#"gramme_bucket_request_duration_seconds_bucket{le="0.000128",bucket="default"} 1"#,
            r#"gramme_command_duration_seconds_count{door="resp",command="get"} 2"#,
            "gramme_fsync_duration_seconds_count 1",
            "gramme_stored_bytes 7",
        ] {
            assert!(text.contains(line), "no line {line} in\n{text}");
        }
        assert!(text.contains("gramme_build_info{version="), "{text}");
        assert_eq!(
            text.matches("# TYPE gramme_requests_total counter").count(),
            1,
            "each family is described once"
        );
    }
}
