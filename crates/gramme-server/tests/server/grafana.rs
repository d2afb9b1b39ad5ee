//! Checks that the Grafana dashboard and the alert rules use only metrics that a node exports.

use crate::cluster::{Cluster, ClusterConfig, ONE};
use gramme_testing::until;
use rcgen::generate_simple_self_signed;
use std::collections::BTreeSet;
use std::path::Path;

const DASHBOARD: &str = include_str!("../../../../deploy/grafana/gramme.json");
const ALERTS: &str = include_str!("../../../../deploy/prometheus/alerts.yml");
/// Documented metrics that no other test reads.
const OTHERS: &str = "gramme_audit_oldest_seconds gramme_audits_different gramme_audits_missing gramme_damaged_rows
    gramme_hints gramme_hint_bytes gramme_hint_oldest_seconds gramme_hint_stores gramme_hints_handed_off_total
    gramme_in_flight gramme_inbox_events gramme_load_imbalance gramme_messages_dropped_total gramme_outgoing_bytes
    gramme_refilling_partitions gramme_store_batches gramme_unseen_writes";

/// Returns the metric names in a text.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with("gramme_") || word.starts_with("process_"))
        .collect()
}

/// A self-signed certificate is enough for a node without peers.
fn write_certificate(directory: &Path) {
    let own = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(directory.join("node.pem"), own.cert.pem()).unwrap();
    std::fs::write(directory.join("node.key"), own.signing_key.serialize_pem()).unwrap();
}

#[test]
fn every_metric_of_the_board_and_the_alerts_exists() {
    let flags = vec![
        ("tls.cert", "DIR/node.pem".to_owned()),
        ("tls.key", "DIR/node.key".to_owned()),
        ("tls.ca", "DIR/node.pem".to_owned()),
    ];
    let cluster = Cluster::prepare(&ClusterConfig { engine: "fjall", flags, ..ONE }, write_certificate).run();
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    cluster.put(0, "/v1/buckets/bank", br#"{"consistency": "strict"}"#).is(200);
    cluster.put(0, "/v1/buckets/b", br#"{"feed": 60, "keys_max": 100}"#).is(200);
    until(|| cluster.request(0, "POST", "/v1/feed/b", &[], b"").status == 200).unwrap();
    let report = "/v1/cluster/snapshot?id=0000000000000001&age_ms=5&interval_ms=60000";
    cluster.request(0, "DELETE", report, &[], b"").is(204);
    let mut used: BTreeSet<&str> = [DASHBOARD, ALERTS, OTHERS].into_iter().flat_map(metrics_in).collect();
    // Only a cluster with regions has these, so the end-to-end test of regions checks them.
    used.retain(|name| !name.starts_with("gramme_region_"));
    assert!(used.contains("gramme_requests_total") && used.contains("process_cpu_seconds_total"));
    let mut missing = Vec::new();
    // The node-wide gauges appear within a second.
    let found = until(|| {
        let exported = cluster.get(0, "/metrics").is(200).text();
        let exported: BTreeSet<&str> = exported
            .lines()
            .filter_map(|line| line.split(['{', ' ']).next())
            .filter(|name| *name != "#")
            .collect();
        missing = used.iter().filter(|name| !exported.contains(*name)).map(ToString::to_string).collect();
        missing.is_empty()
    });
    assert!(found.is_ok(), "a node gives no {missing:?}");
}
