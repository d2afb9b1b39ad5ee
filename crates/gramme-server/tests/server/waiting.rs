//! Tests of HTTP long polling: reads that wait until their key changes.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::users;
use gramme_testing::{HttpResponse, Redis, http, until};
use serde_json::Value as Json;
use std::thread::JoinHandle;

/// Starts a long poll whose wait exceeds the test's socket timeout. Returns once the node has read the key for it.
fn start_poll(
    cluster: &Cluster,
    node: usize,
    path: &'static str,
    headers: &[(&'static str, &str)],
) -> JoinHandle<HttpResponse> {
    let reads = || {
        cluster.request(node, "GET", "/v1/cluster/status", headers, b"").json()["load"]["requests"]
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
    let cluster = Cluster::start(&ClusterConfig { nodes: 4, ..THREE });
    let at_all = |headers: &[(&'static str, &str)], change: &dyn Fn() -> HttpResponse| {
        let reads = [0, 1, 2, 3].map(|node| start_poll(&cluster, node, KEY, headers));
        change().is(204);
        reads.map(|read| read.join().unwrap())
    };
    let first = at_all(&[], &|| cluster.put(0, KEY, b"pen")).map(|response| response.is(200));
    assert!(first.iter().all(|response| response.text() == "pen"));
    let known = [("if-none-match", first[0].header("etag"))];
    let second = at_all(&known, &|| cluster.put(1, KEY, b"ink")).map(|response| response.is(409));
    let known = [("if-none-match", second[0].header("etag"))];
    let last = at_all(&known, &|| cluster.request(2, "DELETE", KEY, &[], b""));
    assert_eq!(last.map(|response| response.status), [404; 4]);
}

#[test]
fn a_wait_ends_with_the_usual_answer_and_is_no_latency() {
    let cluster = Cluster::start(&ONE);
    let written = cluster.put(0, "/v1/kv/b/k", b"pen").is(204);
    let poll =
        |path, wait, tag| cluster.request(0, "GET", path, &[("prefer", wait), ("if-none-match", tag)], b"");
    let same = poll("/v1/kv/b/k", "wait=3", written.header("etag")).is(304);
    assert_eq!(same.header("preference-applied"), "wait=3");
    let status = cluster.get(0, "/v1/cluster/status").json();
    assert!(status["latency"]["get"][0][0].as_u64().unwrap() < 3_000_000, "{}", status["latency"]);

    let other = poll("/v1/kv/b/k", "wait=3600", "\"00c0ffee00c0ffee\"").is(200);
    assert_eq!(other.header("preference-applied"), "wait=60");
    poll("/v1/kv/b/gone", "wait=60", written.header("etag")).is(404);
}

#[test]
fn a_value_that_expires_ends_the_wait() {
    let cluster = Cluster::start(&ONE);
    let written = cluster.request(0, "PUT", "/v1/kv/b/k", &[("gramme-ttl", "1")], b"pen").is(204);
    start_poll(&cluster, 0, "/v1/kv/b/k", &[("if-none-match", written.header("etag"))])
        .join()
        .unwrap()
        .is(404);
}

#[test]
pub(crate) fn a_redis_client_that_changes_a_collection_ends_the_wait() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("HSET cart pen 1"), ":1");
    let before = cluster.get(0, "/v1/kv/default/cart").is(200);
    let read = start_poll(&cluster, 0, "/v1/kv/default/cart", &[("if-none-match", before.header("etag"))]);
    assert_eq!(redis.call("HSET cart pen 2"), ":0");
    let after = read.join().unwrap().is(200);
    assert_eq!((&*after.text(), after.header("gramme-type")), (r#"{"pen":"2"}"#, "hash"));
}

#[test]
fn a_node_that_stops_answers_those_who_wait() {
    let mut cluster = Cluster::start(&ONE);
    let read = start_poll(&cluster, 0, "/v1/kv/b/k", &[]);
    cluster.stop(0);
    assert_eq!(read.join().unwrap().header("preference-applied"), "wait=60");
}

#[test]
fn a_user_who_is_removed_meanwhile_does_not_get_the_new_value() {
    const TOKEN: &str = "correct-horse";
    let cluster = Cluster::start(&ClusterConfig { flags: vec![("security.token", TOKEN.to_owned())], ..ONE });
    let bearer = format!("Bearer {}", users::add(&cluster, TOKEN, "ann", &["read", "metrics"]));
    let read = start_poll(&cluster, 0, "/v1/kv/b/k", &[("authorization", &bearer)]);
    users::request_as(&cluster, 0, TOKEN, "POST", "/v1/users/ann/remove", &Json::Null).is(200);
    users::request_as(&cluster, 0, TOKEN, "PUT", "/v1/kv/b/k", &"secret".into()).is(204);
    read.join().unwrap().is(401);
}
