//! Tests of listing buckets, their limits, and their removal.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use gramme_testing::{Redis, until};
use serde_json::Value;

#[test]
fn buckets_are_listed_at_every_door_and_removed_with_all_they_have() {
    let cluster = Cluster::start(&THREE);
    let names = |node: usize| {
        let over_http = || cluster.get(node, "/v1/kv").is(200).json()["buckets"].clone();
        let (mut names, mut redis) = (Value::Null, String::new());
        // New settings can reach the node at any time, including between the two requests.
        until(|| {
            names = over_http();
            redis = Redis::connect(cluster.resp(node)).call("GRAMME.BUCKETS");
            names == over_http()
        })
        .unwrap();
        let names: Vec<String> =
            names.as_array().unwrap().iter().map(|name| name.as_str().unwrap().to_owned()).collect();
        assert_eq!(redis, format!("[{}]", names.join(" ")));
        names
    };
    assert!(names(0).is_empty());
    for bucket in ["a", "carts", "cart"] {
        (0..40).for_each(|key| _ = cluster.put(0, &format!("/v1/kv/{bucket}/{key}"), b"x").is(204));
    }
    cluster.put(0, "/v1/kv/last?key=%FF%FF", b"x").is(204);
    cluster.put(1, "/v1/buckets/set", br#"{"r": 1}"#).is(200);
    cluster.put(1, "/v1/buckets/carts", br#"{"require_context": true}"#).is(200);
    until(|| names(2) == ["a", "cart", "carts", "last", "set"]).unwrap();

    let removed = cluster.request(2, "POST", "/v1/buckets/carts/remove", &[], b"").is(200).json();
    assert_eq!((&removed["deleted"], &removed["next"]), (&40.into(), &serde_json::Value::Null));
    assert_eq!(cluster.get(0, "/v1/kv/carts").is(200).text(), "");
    cluster.request(2, "POST", "/v1/buckets/set/remove", &[], b"").is(200);
    until(|| names(0) == ["a", "cart", "last"]).unwrap();
    assert_eq!(cluster.get(0, "/v1/kv/cart").text().lines().count(), 40, "its neighbour has all it had");
    cluster.request(0, "POST", "/v1/buckets/a/remove?after=x", &[], b"").problem(400);
    cluster.request(0, "DELETE", "/v1/buckets/a", &[], b"").problem(405);
}

#[test]
fn siblings_that_are_refused_for_their_size_are_told_so() {
    let cluster = Cluster::start(&ONE);
    cluster.put(0, "/v1/buckets/b", br#"{"value_bytes_max": 10}"#).is(200);
    (0..4).for_each(|_| _ = cluster.put(0, "/v1/kv/b/k", b"0123456789").is(204));
    let refused = cluster.put(0, "/v1/kv/b/k", b"0123456789").is(409);
    assert_eq!(refused.json()["type"], "urn:gramme:problem:too_many_siblings");
    let detail = refused.problem(409);
    assert!(detail.contains("has 4 siblings, and with this one their total size would be more"), "{detail}");
    cluster.put(0, "/v1/buckets/b", br#"{"siblings_max": 4, "value_bytes_max": 100}"#).is(200);
    let detail = cluster.put(0, "/v1/kv/b/k", b"0123456789").problem(409);
    assert!(detail.contains("has 4 siblings, as many as its bucket allows"), "{detail}");
}

#[test]
fn lww_is_refused_while_it_would_hide_a_value_on_any_page_also_with_a_node_down() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", partitions: 1, shards: &[1], ..THREE });
    let keys = Vec::from_iter((0..600).map(|key| format!("{key} v")));
    assert_eq!(Redis::connect(cluster.resp(0)).call(&format!("MSET {}", keys.join(" "))), "+OK");
    cluster.stop(2);
    let set = |body: &str| cluster.put(0, "/v1/buckets/default", body.as_bytes());
    set(r#"{"mode": "siblings"}"#).is(200);
    let [pen, _] = ["pen", "ink"].map(|value| cluster.put(0, "/v1/kv/default/z", value.as_bytes()).is(204));
    for body in [
        r#"{"mode": "lww"}"#,
        r#"{"mode": "lww", "evict": "lru"}"#,
        r#"{"mode": "lww", "consistency": "strict"}"#,
    ] {
        assert!(set(body).problem(409).contains("such as one of the key \"z\""), "{body}");
    }
    let last_call = cluster.request(0, "POST", "/v1/buckets/default/remove?after=0-7a", &[], b"");
    assert!(last_call.problem(400).contains("would hide"));

    cluster
        .request(0, "DELETE", "/v1/kv/default/z", &[("gramme-context", pen.header("gramme-context"))], b"")
        .is(204);
    set(r#"{"mode": "lww"}"#).is(409);
    let ink = cluster.get(0, "/v1/kv/default/z").is(200);
    cluster
        .request(0, "PUT", "/v1/kv/default/z", &[("gramme-context", ink.header("gramme-context"))], b"ink")
        .is(204);
    set(r#"{"mode": "lww"}"#).is(200);
}
