//! Tests of changing N, and of ring changes that skip a member that is down.

use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_testing::{HttpResponse, Redis, until};
use serde_json::{Value, json};

const JSON: [(&str, &str); 1] = [("content-type", "application/json")];

pub(crate) fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> HttpResponse {
    cluster.request(node, "POST", path, &JSON, body.to_string().as_bytes())
}

/// Stages a change at the first node, and returns the plan.
pub(crate) fn plan(cluster: &Cluster, change: Value) -> Value {
    post(cluster, 0, "/v1/cluster/staged", change).is(200);
    cluster.get(0, "/v1/cluster/plan").is(200).json()
}

pub(crate) fn commit(cluster: &Cluster, plan: &Value) {
    post(cluster, 0, "/v1/cluster/commit", json!({"hash": plan["hash"]})).is(200);
}

/// Whether a node uses only the last layout of a plan, and waits for no other node.
pub(crate) fn has_finished(cluster: &Cluster, node: usize, plan: &Value) -> bool {
    let last = &plan["versions"].as_array().unwrap().last().unwrap()["version"];
    let layouts = cluster.get(node, "/v1/cluster/layout").json();
    layouts["reads"]["version"] == *last && layouts["changing"] == false
}

/// Writes a key at one node, and checks that a read at another node finds it. Either request may fail, but the read must not be stale.
fn write_and_read(cluster: &Cluster, (writer, reader): (usize, usize), acknowledged: &mut Vec<String>) {
    let path = format!("/v1/kv/default/{writer}-{}", acknowledged.len());
    if cluster.put(writer, &path, b"pen").status == 204 {
        assert_ne!(cluster.get(reader, &path).status, 404, "{path} at node {reader}");
        acknowledged.push(path);
    }
}

#[test]
fn three_copies_become_five_and_three_again_while_a_node_restarts() {
    let mut cluster = Cluster::start(&ClusterConfig { nodes: 5, engine: "log", shards: &[1], ..THREE });
    let mut acknowledged = Vec::new();
    (0..50).for_each(|i| write_and_read(&cluster, (i % 5, (i + 1) % 5), &mut acknowledged));
    for (before, n, restarted) in [(3, 5, 3), (5, 3, 4)] {
        let plan = plan(&cluster, json!({"change": "copies", "n": n}));
        assert_eq!((&plan["n_before"], &plan["n"]), (&before.into(), &n.into()));
        commit(&cluster, &plan);
        cluster.stop(restarted);
        (0..10).for_each(|i| write_and_read(&cluster, (i % 3, (i + 1) % 3), &mut acknowledged));
        cluster.restart(restarted);
        until(|| {
            write_and_read(&cluster, (acknowledged.len() % 3, restarted), &mut acknowledged);
            (0..5).all(|node| has_finished(&cluster, node, &plan))
        })
        .unwrap();
        assert_eq!(
            cluster.get(restarted, "/v1/cluster/ring").json()["homes"][0].as_array().unwrap().len(),
            n
        );
    }
    assert!(acknowledged.len() > 50, "writes went on during the changes");
    for (i, path) in acknowledged.iter().enumerate() {
        assert_eq!(cluster.get(i % 5, path).is(200).text(), "pen");
    }
    let history = cluster.get(2, "/v1/cluster/history").json();
    let steps: Vec<_> =
        history["layouts"].as_array().unwrap().iter().filter_map(|l| l["n"].as_u64()).collect();
    assert_eq!(steps, [4, 5, 4, 3]);
}

#[test]
fn a_plan_names_the_buckets_whose_quorums_exceed_the_new_n() {
    let cluster = Cluster::start(&THREE);
    cluster.request(0, "PUT", "/v1/buckets/orders", &JSON, br#"{"w": 3}"#).is(200);
    let plan = plan(&cluster, json!({"change": "copies", "n": 2}));
    assert!(plan["warnings"].to_string().contains("bucket orders has r=quorum and w=3"), "{plan}");
    commit(&cluster, &plan);
    until(|| (0..3).all(|node| has_finished(&cluster, node, &plan))).unwrap();
    let acks = cluster.put(0, "/v1/kv/orders/1", b"pen").is(204).header("gramme-acks").to_owned();
    assert!(acks.starts_with("2;"), "w=3 now means both copies: {acks}");
}

#[test]
fn more_copies_than_members_are_refused() {
    let cluster = Cluster::start(&THREE);
    let stage = |n: Value| post(&cluster, 0, "/v1/cluster/staged", json!({"change": "copies", "n": n}));
    assert!(stage(4.into()).is(409).text().contains("4 copies need 4 members"));
    for n in [json!(0), json!(8), json!("3")] {
        assert!(stage(n).is(400).text().contains("use a whole number from 1 to 7"));
    }
    assert_eq!(cluster.get(0, "/v1/cluster/layout").json()["staged"], json!([]));
}

#[test]
fn a_ring_change_skips_a_member_that_is_down_and_has_no_moving_partition() {
    let config = ClusterConfig { nodes: 8, n: 2, partitions: 4, engine: "log", shards: &[1], ..THREE };
    let (mut cluster, mut acknowledged) = (Cluster::start(&config), Vec::new());
    (0..20).for_each(|i| write_and_read(&cluster, (i % 8, (i + 1) % 8), &mut acknowledged));
    let (ring, plan) =
        (cluster.get(0, "/v1/cluster/ring").json(), plan(&cluster, json!({"change": "leave", "node": "n7"})));
    let shares_with_leaver = |node: usize| {
        let mut homes = ring["homes"].as_array().unwrap().iter().map(|homes| homes.as_array().unwrap());
        homes.any(|homes| homes.contains(&7.into()) && homes.contains(&node.into()))
    };
    let receives = |node: usize| plan["moves"].to_string().contains(&format!("\"n{node}\""));
    let absent = (1..7).find(|&node| !shares_with_leaver(node) && !receives(node)).unwrap();

    cluster.stop(absent);
    commit(&cluster, &plan);
    until(|| (0..7).all(|node| node == absent || has_finished(&cluster, node, &plan))).unwrap();
    (0..20).for_each(|_| write_and_read(&cluster, (0, 0), &mut acknowledged));

    cluster.restart(absent);
    for path in &acknowledged {
        assert_ne!(cluster.get(absent, path).status, 404, "{path}, right after the restart");
    }
    until(|| has_finished(&cluster, absent, &plan)).unwrap();
    for path in &acknowledged {
        until(|| cluster.get(absent, path).status == 200).unwrap();
    }
}

/// Regression test: a cluster that had ever lost a member took neither the fast path nor flushed by partition.
#[test]
fn a_cluster_flushes_by_partition_again_once_a_lost_member_is_gone() {
    let mut cluster = Cluster::start(&ClusterConfig { nodes: 4, partitions: 4, ..THREE });
    cluster.stop(3);
    let mut redis = Redis::connect(cluster.resp(0));
    let lost = json!({"change": "leave", "node": "n3", "lost": true});
    until(|| post(&cluster, 0, "/v1/cluster/staged", lost.clone()).status == 200).unwrap();
    let plan = plan(&cluster, lost);
    commit(&cluster, &plan);
    until(|| (0..3).all(|node| has_finished(&cluster, node, &plan))).unwrap();
    let pairs: String = (0..1000).map(|key| format!(" {key} v")).collect();
    until(|| {
        assert_eq!([redis.call(&format!("MSET{pairs}")), redis.call("FLUSHDB")], ["+OK", "+OK"]);
        cluster.get(0, "/metrics").text().contains("page_flushed")
    })
    .unwrap();
}
