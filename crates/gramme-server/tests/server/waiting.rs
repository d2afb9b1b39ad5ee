//! Tests of HTTP long polling: reads that wait until their key changes.

use crate::cluster::{Cluster, ONE, Shape, THREE, until};
use crate::users;
use crate::wire::{Answer, Redis, http};
use serde_json::Value as Json;
use std::thread::JoinHandle;

/// Starts a long poll whose wait exceeds the test's socket timeout. Returns once the node has read the key for it.
fn waiting(
    cluster: &Cluster,
    node: usize,
    path: &'static str,
    headers: &[(&'static str, &str)],
) -> JoinHandle<Answer> {
    let reads = || {
        cluster.ask(node, "GET", "/v1/cluster/status", headers, b"").json()["load"]["requests"]
            .as_u64()
            .unwrap()
    };
    let (before, at) = (reads(), cluster.http(node));
    let owned: Vec<_> = headers.iter().map(|(name, value)| (*name, value.to_string())).collect();
    let read = std::thread::spawn(move || {
        let headers = owned.iter().map(|(name, value)| (*name, &**value)).chain([("prefer", "wait=60")]);
        http(at, "GET", path, &headers.collect::<Vec<_>>(), b"")
    });
    until(|| reads() > before).unwrap();
    read
}

#[test]
fn a_key_is_followed_through_its_life_at_homes_and_other_nodes() {
    const KEY: &str = "/v1/kv/carts/ann";
    let cluster = Cluster::start(&Shape { nodes: 4, ..THREE });
    let at_all = |headers: &[(&'static str, &str)], change: &dyn Fn() -> Answer| {
        let reads = [0, 1, 2, 3].map(|node| waiting(&cluster, node, KEY, headers));
        change().is(204);
        reads.map(|read| read.join().unwrap())
    };
    let first = at_all(&[], &|| cluster.put(0, KEY, b"pen")).map(|answer| answer.is(200));
    assert!(first.iter().all(|answer| answer.text() == "pen"));
    let known = [("if-none-match", first[0].header("etag"))];
    let second = at_all(&known, &|| cluster.put(1, KEY, b"ink")).map(|answer| answer.is(409));
    let known = [("if-none-match", second[0].header("etag"))];
    let last = at_all(&known, &|| cluster.ask(2, "DELETE", KEY, &[], b""));
    assert_eq!(last.map(|answer| answer.status), [404; 4]);
}

#[test]
fn a_wait_ends_with_the_usual_answer_and_is_no_latency() {
    let cluster = Cluster::start(&ONE);
    let written = cluster.put(0, "/v1/kv/b/k", b"pen").is(204);
    let ask = |path, wait, tag| cluster.ask(0, "GET", path, &[("prefer", wait), ("if-none-match", tag)], b"");
    let same = ask("/v1/kv/b/k", "wait=3", written.header("etag")).is(304);
    assert_eq!(same.header("preference-applied"), "wait=3");
    let status = cluster.get(0, "/v1/cluster/status").json();
    assert!(status["latency"]["get"][0][0].as_u64().unwrap() < 3_000_000, "{}", status["latency"]);

    let other = ask("/v1/kv/b/k", "wait=3600", "\"00c0ffee00c0ffee\"").is(200);
    assert_eq!(other.header("preference-applied"), "wait=60");
    ask("/v1/kv/b/gone", "wait=60", written.header("etag")).is(404);
}

#[test]
fn a_value_that_expires_ends_the_wait() {
    let cluster = Cluster::start(&ONE);
    let written = cluster.ask(0, "PUT", "/v1/kv/b/k", &[("gramme-ttl", "1")], b"pen").is(204);
    waiting(&cluster, 0, "/v1/kv/b/k", &[("if-none-match", written.header("etag"))]).join().unwrap().is(404);
}

#[test]
fn a_redis_client_that_changes_a_collection_ends_the_wait() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.ask("HSET cart pen 1"), ":1");
    let before = cluster.get(0, "/v1/kv/default/cart").is(200);
    let read = waiting(&cluster, 0, "/v1/kv/default/cart", &[("if-none-match", before.header("etag"))]);
    assert_eq!(redis.ask("HSET cart pen 2"), ":0");
    let after = read.join().unwrap().is(200);
    assert_eq!((&*after.text(), after.header("gramme-type")), (r#"{"pen":"2"}"#, "hash"));
}

#[test]
fn a_node_that_stops_answers_those_who_wait() {
    let mut cluster = Cluster::start(&ONE);
    let read = waiting(&cluster, 0, "/v1/kv/b/k", &[]);
    cluster.stop(0);
    assert_eq!(read.join().unwrap().header("preference-applied"), "wait=60");
}

#[test]
fn a_user_who_is_removed_meanwhile_does_not_get_the_new_value() {
    const TOKEN: &str = "correct-horse";
    let cluster = Cluster::start(&Shape { flags: vec![("security.token", TOKEN.to_owned())], ..ONE });
    let bearer = format!("Bearer {}", users::add(&cluster, TOKEN, "ann", &["read", "metrics"]));
    let read = waiting(&cluster, 0, "/v1/kv/b/k", &[("authorization", &bearer)]);
    users::ask(&cluster, 0, TOKEN, "POST", "/v1/users/ann/remove", &Json::Null).is(200);
    users::ask(&cluster, 0, TOKEN, "PUT", "/v1/kv/b/k", &"secret".into()).is(204);
    read.join().unwrap().is(401);
}
