//! Tests of nodes that start on empty or old directories while other members are down.

use crate::cluster::{Cluster, ClusterConfig, ONE, Prepared, THREE, bind_again};
use crate::ring_changes::{commit, has_finished};
use gramme_server::settings::Settings;
use gramme_testing::{Redis, until};
use serde_json::{Value, json};

/// Starts two of three nodes. Also returns the settings of the third, which has never started.
fn two_of_three() -> (Cluster, Settings) {
    let mut prepared: Prepared = Cluster::prepare(&ClusterConfig { engine: "fjall", ..THREE }, |_| ());
    let (never_started, _) = prepared.sockets.pop().unwrap();
    prepared
        .sockets
        .iter()
        .for_each(|(settings, _)| gramme_server::origin::create_new(&settings.data_dir).unwrap());
    let cluster = prepared.run();
    for node in 0..2 {
        cluster.wait(node, |status| status["node"]["standing"] == "continuous");
    }
    (cluster, never_started)
}

fn post(cluster: &Cluster, path: &str, body: &Value) -> Value {
    cluster.request(0, "POST", path, &[], body.to_string().as_bytes()).is(200).json()
}

#[test]
fn two_of_three_serve_at_quorum_while_the_third_never_started_and_it_is_replaced() {
    let (mut cluster, _) = two_of_three();
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    assert_eq!(cluster.get(1, "/v1/kv/b/k").is(200).text(), "x");
    cluster.get(1, "/v1/kv/b/nothing").is(404);
    assert!(cluster.get(0, "/v1/kv/b").is(200).text().contains("\"k\""));
    cluster.get(0, "/readyz").is(200);
    until(|| {
        let verdict = cluster.get(0, "/v1/cluster/overview").is(200).json()["verdict"].clone();
        let sentence = verdict["sentence"].as_str().unwrap();
        verdict["level"] == "degraded" && sentence.starts_with("2 of 3 nodes up; requests at quorum go on")
    })
    .unwrap();

    let joiner = cluster.non_member(7, &[0]);
    let joiner = cluster.add(joiner);
    let new = cluster.nodes[joiner].settings.node_id.to_string();
    let replace = json!({ "change": "replace", "node": "n2", "new": new });
    until(|| {
        let body = replace.to_string();
        cluster.request(0, "POST", "/v1/cluster/staged", &[], body.as_bytes()).status == 200
    })
    .unwrap();
    let plan = cluster.get(0, "/v1/cluster/plan").is(200).json();
    post(&cluster, "/v1/cluster/commit", &json!({ "hash": plan["hash"] }));
    until(|| cluster.get(joiner, "/v1/kv/b/k").status == 200).unwrap();
    cluster.stop(1);
    until(|| cluster.get(joiner, "/v1/kv/b/k").status == 200).unwrap();
}

#[test]
fn a_machine_that_starts_late_is_a_member_like_any_other() {
    let (mut cluster, late) = two_of_three();
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    let sockets = bind_again(&late).unwrap();
    cluster.add((late, sockets));
    cluster.wait_connected(&[0, 1, 2]);
    cluster.stop(0);
    until(|| cluster.get(2, "/v1/kv/b/k").status == 200).unwrap();
}

#[test]
fn a_disk_that_is_lost_before_all_have_started_is_not_taken_for_a_new_one() {
    let (mut cluster, late) = two_of_three();
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    cluster.stop(0);
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.restart(0);
    cluster.wait(0, |status| status["node"]["trust"] == "lost" && status["members"][1]["connected"] == true);
    for node in 0..2 {
        let refused = cluster.get(node, "/v1/kv/b/nothing").is(503).json();
        let detail = refused["detail"].as_str().unwrap();
        assert!(detail.contains("1 came from nodes that are new or have lost data"), "{detail}");
        assert!(detail.ends_with("(1 of 2 replies count)"), "{detail}");
        assert_eq!((&refused["acks"], &refused["unproven"]), (&json!(1), &json!(1)));
    }
    cluster.put(0, "/v1/kv/b/other", b"y").is(204);

    let sockets = bind_again(&late).unwrap();
    cluster.add((late, sockets));
    cluster.wait_connected(&[0, 1, 2]);
    cluster.get(0, "/v1/kv/b/nothing").is(404);
    assert_eq!(cluster.get(0, "/v1/kv/b/k").is(200).text(), "x");
}

/// Such a cluster once refused counters, collections and users until every member had started.
#[test]
fn a_new_cluster_serves_every_kind_of_command_before_its_last_member_starts() {
    let (cluster, _late) = two_of_three();
    let mut client = Redis::connect(cluster.resp(0));
    for (command, reply) in [
        ("INCR n", ":1"),
        ("HSET h f v", ":1"),
        ("RPUSH l a", ":1"),
        ("PFADD p a", ":1"),
        ("XGROUP CREATE x g $ MKSTREAM", "+OK"),
    ] {
        assert_eq!(client.call(command), reply, "{command}");
    }
    let script = b"redis.call('set', 'seen', 'yes') return redis.call('incr', 'n')";
    assert_eq!(client.call_raw(&[b"EVAL", script, b"0"]), ":2");
}

/// Checks that a node, once it is ready for writes, cannot say whether it has the key `k`.
fn cannot_read(cluster: &Cluster, node: usize) {
    until(|| cluster.get(node, "/readyz").status == 200).unwrap();
    cluster.put(node, "/v1/kv/b/other", b"y").is(204);
    cluster.get(node, "/v1/kv/b/k").is(503);
}

#[test]
fn two_empty_nodes_wait_for_the_third_until_an_administrator_says_that_it_has_no_data() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    (0..3).for_each(|node| cluster.stop(node));
    (0..2).for_each(|node| std::fs::remove_dir_all(cluster.data_dir(node)).unwrap());
    let bootstrap =
        |cluster: &Cluster, node| cluster.request(node, "POST", "/v1/cluster/bootstrap", &[], b"");
    cluster.restart(0);
    bootstrap(&cluster, 0).is(409);
    cluster.restart(1);
    cluster.wait_connected(&[0, 1]);
    (0..2).for_each(|node| cannot_read(&cluster, node));
    (0..2).for_each(|node| until(|| bootstrap(&cluster, node).status == 200).unwrap());
    until(|| cluster.get(0, "/v1/kv/b/k").status == 404).unwrap();
}

#[test]
fn an_empty_founder_waits_for_a_member_that_has_joined_later() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..ONE });
    cluster.put(0, "/v1/kv/b/k", b"x").is(204);
    let joiner = cluster.non_member(7, &[0]);
    let joiner = cluster.add(joiner);
    let join =
        json!({ "change": "join", "node": cluster.nodes[joiner].settings.node_id.to_string() }).to_string();
    until(|| cluster.request(0, "POST", "/v1/cluster/staged", &[], join.as_bytes()).status == 200).unwrap();
    let plan = cluster.get(0, "/v1/cluster/plan").json();
    assert!(plan["warnings"].to_string().contains("run `gramme cluster copies 2`"), "{plan}");
    let plan = crate::ring_changes::plan(&cluster, json!({ "change": "copies", "n": 2 }));
    commit(&cluster, &plan);
    until(|| (0..2).all(|node| has_finished(&cluster, node, &plan))).unwrap();
    (0..2).for_each(|node| cluster.stop(node));
    std::fs::remove_dir_all(cluster.data_dir(0)).unwrap();
    cluster.restart(0);
    assert_eq!(cluster.get(0, "/v1/cluster/status").json()["node"]["trust"], "proving");
    cluster.get(0, "/v1/kv/b/k").is(503);
    cluster.restart(joiner);
    until(|| cluster.get(0, "/v1/kv/b/k").text() == "x").unwrap();
}

#[test]
fn two_nodes_on_old_copies_wait_for_the_third() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    let copy = |cluster: &Cluster, node| cluster.data_dir(node).with_extension("copy");
    for node in 0..2 {
        cluster.stop(node);
        let mut cp = std::process::Command::new("cp");
        assert!(
            cp.arg("-a").arg(cluster.data_dir(node)).arg(copy(&cluster, node)).status().unwrap().success()
        );
        cluster.restart(node);
    }
    cluster.wait_connected(&[0, 1, 2]);
    cluster.request(2, "PUT", "/v1/kv/b/k", &[("gramme-consistency", "w=all")], b"x").is(204);
    (0..3).for_each(|node| cluster.stop(node));
    for node in 0..2 {
        std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
        std::fs::rename(copy(&cluster, node), cluster.data_dir(node)).unwrap();
        cluster.restart(node);
    }
    cluster.wait_connected(&[0, 1]);
    (0..2).for_each(|node| cannot_read(&cluster, node));
    cluster.restart(2);
    until(|| cluster.get(0, "/v1/kv/b/k").text() == "x").unwrap();
}
