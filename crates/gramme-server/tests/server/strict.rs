//! Tests of strict buckets: conversion, refusals, faults and ring changes. `transcripts` has what they share with other buckets.

mod transcripts;

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::resp::transcript;
use crate::ring_changes::{commit, has_finished, plan, post};
use crate::users::{add, request_as};
use gramme_testing::{HttpResponse, Redis, until};
use serde_json::{Value, json};

fn on_disks() -> ClusterConfig {
    ClusterConfig { engine: "log", ..THREE }
}

fn strict_cluster(config: &ClusterConfig) -> Cluster {
    let cluster = Cluster::start(config);
    cluster.make_strict("default", &[]);
    cluster
}

fn set_bucket(cluster: &Cluster, bucket: &str, settings: Value) -> HttpResponse {
    cluster.put(0, &format!("/v1/buckets/{bucket}"), settings.to_string().as_bytes())
}

fn index_of(name: &Value) -> usize {
    name.as_str().unwrap()[1..].parse().unwrap()
}

/// Waits until `count` replicas vote and there are no others. Returns the bucket's state.
fn wait_for_voters(cluster: &Cluster, node: usize, count: usize) -> Value {
    cluster.wait_strict(node, "default", &[], |bucket| {
        bucket["colour"] == "green" && bucket["replicas"].as_array().unwrap().len() == count
    })
}

#[test]
fn a_conversion_keeps_every_type_with_its_expiry_and_brings_no_deleted_key_back() {
    let cluster = Cluster::start(&on_disks());
    let mut redis = Redis::connect(cluster.resp(1));
    let members: String = (0..3000).map(|member| format!(" {member} m{member}")).collect();
    for command in [
        "SET text pen PXAT 4000000000123",
        "INCRBY number 7",
        "HSET hash a 1",
        "RPUSH list a b",
        "XADD stream 1-1 a 1",
        "XGROUP CREATE stream workers 0",
        "PFADD visitors ann bob",
        "SET gone 1",
        "DEL gone",
        &format!("ZADD board{members}"),
    ] {
        assert!(!redis.call(command).starts_with('-'), "{command}");
    }
    cluster.request(2, "PUT", "/v1/kv/default/page", &[("content-type", "text/html")], b"<p>").is(204);
    cluster.make_strict("default", &[]);
    transcript(
        &mut redis,
        &[
            ("GET text", "pen"),
            ("PEXPIRETIME text", ":4000000000123"),
            ("INCR number", ":8"),
            ("HGETALL hash", "[a 1]"),
            ("RPUSH list c", ":3"),
            ("LRANGE list 0 -1", "[a b c]"),
            ("XREADGROUP GROUP workers ann STREAMS stream >", "[[stream [[1-1 [a 1]]]]]"),
            ("PFCOUNT visitors", ":2"),
            ("EXISTS gone", ":0"),
            ("ZPOPMAX board", "[m2999 2999]"),
            ("ZCARD board", ":2999"),
            ("DBSIZE", ":8"),
        ],
    );
    assert_eq!(cluster.get(0, "/v1/kv/default/page").is(200).header("content-type"), "text/html");
    assert_eq!(cluster.get(2, "/v1/buckets/default").json()["consistency"], "strict");
}

#[test]
fn unsupported_settings_are_refused_in_either_order() {
    let refusal = |cluster, bucket, settings| set_bucket(cluster, bucket, settings).is(400).text();
    let in_memory = Cluster::start(&ONE);
    assert!(refusal(&in_memory, "b", json!({"consistency": "strict"})).contains("needs a disk"));

    let cluster = strict_cluster(&ClusterConfig { engine: "log", ..ONE });
    for (option, value) in [("mode", json!("siblings")), ("buffered", json!(true)), ("evict", json!("lru"))] {
        let both = refusal(&cluster, "b", json!({"consistency": "strict", option: value}));
        assert!(both.contains("strict bucket") && both.contains(option), "{both}");
        assert!(refusal(&cluster, "default", json!({ option: value })).contains("strict bucket"), "{option}");
    }
    cluster.put(0, "/v1/kv/carts/ann", b"pen").is(204);
    assert!(refusal(&cluster, "carts", json!({"consistency": "strict"})).contains("keeps siblings"));
    assert!(refusal(&cluster, "b", json!({"consistency": "strong"})).contains("or \\\"eventual"));
    assert_eq!(cluster.get(0, "/v1/cluster/strict").json()["buckets"].as_array().unwrap().len(), 1);
}

#[test]
fn a_transaction_or_script_that_uses_another_database_too_is_refused_whole() {
    let cluster = strict_cluster(&ClusterConfig { engine: "log", ..ONE });
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("SET source 1"), "+OK");
    for command in ["MULTI", "SET here 1", "SELECT 1", "SET there 1"] {
        redis.call(command);
    }
    let script = "redis.call('SET', 'here', 1) redis.call('SELECT', 1) redis.call('SET', 'there', 1)";
    let refusals = [redis.call("EXEC"), redis.call("SELECT 0") + &redis.call_words(&["EVAL", script, "0"])];
    assert!(refusals.iter().all(|refusal| refusal.contains("send them separately")), "{refusals:?}");
    transcript(&mut redis, &[("KEYS *", "[source]"), ("SELECT 1", "+OK"), ("DBSIZE", ":0")]);
}

#[test]
fn only_an_empty_bucket_becomes_eventual_again() {
    let cluster = strict_cluster(&on_disks());
    let mut redis = Redis::connect(cluster.resp(2));
    assert_eq!(redis.call("SET k strict"), "+OK");
    let refusal = set_bucket(&cluster, "default", json!({"consistency": "eventual"}));
    assert!(refusal.status == 409 && refusal.text().contains("export"), "{}", refusal.text());
    transcript(&mut redis, &[("GET k", "strict"), ("FLUSHDB", "+OK")]);
    set_bucket(&cluster, "default", json!({"consistency": "eventual"})).is(200);
    until(|| (0..3).all(|node| cluster.get(node, "/v1/cluster/strict").json()["buckets"] == json!([])))
        .unwrap();
    transcript(&mut redis, &[("GET k", "(nil)"), ("SET k eventual", "+OK")]);
    cluster.make_strict("default", &[]);
    assert_eq!(redis.call("GET k"), "eventual");
}

#[test]
fn clients_count_exactly_and_get_no_error_while_leaders_stop() {
    let mut cluster = strict_cluster(&on_disks());
    for turn in 1..=3 {
        let leader = index_of(&wait_for_voters(&cluster, 0, 3)["leader"]);
        let mut clients = [1, 2].map(|offset| Redis::connect(cluster.resp((leader + offset) % 3)));
        clients.iter_mut().for_each(|client| client.send("INCR count\r\n".repeat(500).as_bytes()));
        cluster.stop(leader);
        for client in &mut clients {
            (0..500)
                .map(|_| client.read_reply())
                .for_each(|reply| assert!(reply.starts_with(':'), "{reply}"));
        }
        transcript(&mut clients[0], &[("INCRBY count 0", &format!(":{}", turn * 1000)), ("WAIT 1 0", ":1")]);
        cluster.restart(leader);
    }
}

/// Regression test: with a million elements, each leader was silent for so long that it was deposed, and its successor began again.
#[test]
fn a_new_leader_loads_a_large_collection() {
    let mut cluster = strict_cluster(&ClusterConfig { engine: "log", ..ONE });
    let members: Vec<String> = ["SADD".to_owned(), "large".to_owned()]
        .into_iter()
        .chain((0..50_000).map(|n| n.to_string()))
        .collect();
    assert_eq!(Redis::connect(cluster.resp(0)).call_words(&members), ":50000");
    cluster.stop(0);
    cluster.restart(0);
    cluster.wait_connected(&[0]);
    transcript(&mut Redis::connect(cluster.resp(0)), &[("SREM large 7", ":1"), ("SCARD large", ":49999")]);
}

#[test]
fn http_conditions_have_one_winner_and_a_retry_is_one_write() {
    let cluster = strict_cluster(&on_disks());
    let path = "/v1/kv/default/lock";
    let race = |condition: (&str, &str)| {
        let mut statuses = std::thread::scope(|scope| {
            let put = |node| cluster.request(node, "PUT", path, &[condition], b"mine").status;
            [0, 1, 2].map(|node| scope.spawn(move || put(node))).map(|racer| racer.join().unwrap())
        });
        statuses.sort_unstable();
        statuses
    };
    assert_eq!(race(("if-none-match", "*")), [204, 412, 412]);
    for node in (0..3).cycle().take(20) {
        assert_eq!(race(("if-match", cluster.get(node, path).header("etag"))), [204, 412, 412]);
    }
    let etags = [0, 1].map(|node| {
        cluster
            .request(node, "PUT", path, &[("idempotency-key", "once")], b"1")
            .is(204)
            .header("etag")
            .to_owned()
    });
    assert_eq!(etags[0], etags[1]);
}

#[test]
fn a_long_poll_ends_with_a_write_at_another_node() {
    let cluster = strict_cluster(&on_disks());
    let etag = cluster.put(0, "/v1/kv/default/k", b"old").is(204).header("etag").to_owned();
    std::thread::scope(|scope| {
        let poll = |node| {
            cluster.request(
                node,
                "GET",
                "/v1/kv/default/k",
                &[("if-none-match", &etag), ("prefer", "wait=60")],
                b"",
            )
        };
        let polls = [0, 1, 2].map(|node| scope.spawn(move || poll(node)));
        cluster.put(1, "/v1/kv/default/k", b"new").is(204);
        assert_eq!(polls.map(|poll| poll.join().unwrap().is(200).text()), ["new"; 3]);
    });
}

#[test]
fn the_replicas_follow_a_member_that_leaves_and_a_change_of_n() {
    let cluster = strict_cluster(&ClusterConfig { nodes: 5, shards: &[1], ..on_disks() });
    let leaver = wait_for_voters(&cluster, 0, 3)["replicas"][2]["name"].clone();
    let staying: Vec<usize> = (0..5).filter(|&node| node != index_of(&leaver)).collect();
    let (mut redis, mut count) = (Redis::connect(cluster.resp(staying[3])), 0);
    for (change, voters, warning) in [
        (json!({"change": "leave", "node": leaver}), 3, "the whole strict bucket default"),
        (json!({"change": "copies", "n": 2}), 2, "unavailable while any of its homes is down"),
    ] {
        let plan = plan(&cluster, change);
        assert!(plan["warnings"].to_string().contains(warning), "{plan}");
        commit(&cluster, &plan);
        until(|| {
            count += 1;
            assert_eq!(redis.call("INCR count"), format!(":{count}"));
            staying.iter().all(|&node| has_finished(&cluster, node, &plan))
        })
        .unwrap();
        assert!(!wait_for_voters(&cluster, 0, voters).to_string().contains(leaver.as_str().unwrap()));
    }
}

#[test]
fn a_bucket_that_has_lost_its_majority_stays_closed_until_it_is_recovered() {
    let mut cluster = strict_cluster(&on_disks());
    let recover = |cluster: &Cluster| post(cluster, 0, "/v1/buckets/default/recover", json!({}));
    transcript(&mut Redis::connect(cluster.resp(0)), &[("SET k kept", "+OK"), ("WAIT 2 0", ":2")]);
    assert!(recover(&cluster).is(409).text().contains("majority"));
    for node in [1, 2] {
        cluster.stop(node);
        std::fs::remove_dir_all(cluster.data_dir(node)).unwrap();
    }
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_connected(&[0, 1, 2]);
    cluster.wait_strict(0, "default", &[], |bucket| bucket["state"] == "no majority");
    assert_eq!(cluster.get(0, "/v1/cluster/overview").json()["verdict"]["level"], "critical");
    let refused =
        cluster.request(0, "GET", "/v1/kv/default/k", &[("gramme-consistency", "r=1; timeout=100ms")], b"");
    assert!(refused.is(503).text().contains("needs a majority"));
    assert_eq!(recover(&cluster).is(200).json()["from"], "n0");
    wait_for_voters(&cluster, 2, 3);
    cluster.stop(0);
    assert_eq!(Redis::connect(cluster.resp(2)).call("GET k"), "kept");
}

#[test]
fn once_the_verdict_lets_a_node_fail_a_voter_that_was_away_can_stand_in() {
    let mut cluster = strict_cluster(&on_disks());
    let overview = |cluster: &Cluster| cluster.get(0, "/v1/cluster/overview").is(200).json();
    until(|| overview(&cluster)["verdict"]["may_fail"] == 1).unwrap();
    cluster.stop(2);
    cluster.wait_strict(0, "default", &[], |bucket| bucket["replicas"][2]["role"] == "unreachable");
    assert_eq!(overview(&cluster)["verdict"]["may_fail"], 0, "the cached verdict has ended");
    let value = vec![b'x'; 500_000];
    (0..16).for_each(|key| _ = cluster.put(0, &format!("/v1/kv/default/{key}"), &value).is(204));
    cluster.restart(2);
    let mut last = Value::Null;
    until(|| {
        last = overview(&cluster);
        last["verdict"]["may_fail"] == 1 && last["strict"][0]["keys"] == 16
    })
    .unwrap();
    // The removal of the former records may still add an entry.
    assert!(last["strict"][0]["replicas"][2]["lag"].as_u64() < Some(8), "{:#}", last["strict"]);
    cluster.stop(1);
    cluster.put(0, "/v1/kv/default/k", b"v").is(204);
}

#[test]
fn conditional_writes_and_places_work_across_nodes_in_both_kinds_of_bucket() {
    let cluster = strict_cluster(&on_disks());
    for select in ["SELECT 0", "SELECT 1"] {
        let [mut one, mut other] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
        assert_eq!(one.call(select), other.call(select));
        transcript(
            &mut one,
            &[
                ("MSETEX 2 lock ann spare bob NX EX 900", ":1"),
                ("GEOADD shops 4.9 52.37 a 13.4 52.52 b", ":2"),
            ],
        );
        transcript(
            &mut other,
            &[
                ("MSETEX 2 lock bob new 1 NX", ":0"),
                ("DELEX lock IFEQ bob", ":0"),
                ("DELEX lock IFEQ ann", ":1"),
                ("GEORADIUS shops 5 52 100 km STORE near", ":1"),
                ("XADD jobs 1 a 1", "1-0"),
                ("XADD jobs 2 a 2", "2-0"),
            ],
        );
        transcript(
            &mut one,
            &[("ZRANGE near 0 -1", "[a]"), ("XREAD BLOCK 0 STREAMS jobs +", "[[jobs [[2-0 [a 2]]]]]")],
        );
    }
}

#[test]
fn permissions_apply_as_in_other_buckets() {
    let cluster = strict_cluster(&ClusterConfig { engine: "log", ..ONE });
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:default/a", "write:default/a"]);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(&mut redis, &[(&format!("AUTH shop {shop}"), "+OK"), ("SET a1 v", "+OK")]);
    for refused in
        [redis.call("GET b1"), redis.call_words(&["EVAL", "return redis.call('SET', 'b1', 'v')", "0"])]
    {
        assert!(refused.starts_with('-') && refused.contains("permission"), "{refused}");
    }
    request_as(&cluster, 0, &shop, "PUT", "/v1/buckets/b", &json!({"consistency": "strict"})).problem(403);
    request_as(&cluster, 0, &admin, "GET", "/v1/kv/default/b1", &Value::Null).is(404);
}
