//! Samples the node-wide metrics once a second.

use super::{Service, readiness, regions};
use crate::net::Door;
use crate::telemetry::metrics::Sample;
use crate::telemetry::recent::Totals;
use crate::telemetry::tally::{latency, requests};
use std::time::{Duration, Instant};

pub(crate) async fn run_loop(service: &Service) {
    loop {
        service.metrics.latency_history.record(Instant::now(), || latency(&service.metrics.tallies()));
        service.metrics.recent.record(Totals::now(requests(&service.metrics.tallies())));
        service.metrics.requests.sweep(Instant::now());
        service.metrics.activity.sweep();
        let readiness = readiness::evaluate(service).await;
        if readiness.has_quorum {
            service.cluster.presence.record_quorum();
        }
        let has_regions = !service.cluster.ring().newest.regions().is_empty();
        let shards = if has_regions { service.statuses().await } else { Vec::new() };
        service.metrics.node.update(Sample {
            disk: service.host.disk().await,
            memory: Some(service.memory.read()),
            certificates: service.host.certificates(),
            cluster: Some((readiness.is_ready(), readiness.members, readiness.reachable)),
            regions: regions::status(service, &shards),
            connections: [Door::Http, Door::Resp].map(|door| service.connection_limit.counts(door)),
        });
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
