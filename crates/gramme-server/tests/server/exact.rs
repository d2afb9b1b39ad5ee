//! Tests of the exact value format over HTTP, and of how a collection's JSON view shows bytes that are not UTF-8.

use crate::cluster::{Cluster, ONE};
use gramme_testing::Redis;
use serde_json::json;

const EXACT: (&str, &str) = ("gramme-exact", "1");

#[test]
fn fields_that_are_not_utf8_stay_apart_and_the_view_warns_of_them() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("HSET twins \u{fffd}ff three"), ":1");
    assert_eq!(cluster.get(0, "/v1/kv/default/twins").is(200).find("gramme-warning"), None);
    assert_eq!(redis.call_raw(&[b"HSET", b"twins", b"\xff", b"one", b"\xfe", b"two"]), ":2");

    let view = cluster.get(0, "/v1/kv/default/twins").is(200);
    let fields =
        json!({ "\u{fffd}ef\u{fffd}bf\u{fffd}bdff": "three", "\u{fffd}fe": "two", "\u{fffd}ff": "one" });
    assert_eq!(view.json(), fields);
    assert!(view.header("gramme-warning").contains("not UTF-8"));
    let line = cluster.get(0, "/v1/kv/default?values=1").is(200).json();
    assert_eq!((&line["type"], &line["warning"]), (&json!("hash"), &json!(view.header("gramme-warning"))));

    let exact = cluster.request(0, "GET", "/v1/kv/default/twins", &[EXACT], b"").is(200).json();
    let value = exact["siblings"][0].to_string();
    cluster.request(0, "PUT", "/v1/kv/default/copy", &[EXACT], value.as_bytes()).is(204);
    assert_eq!(redis.call_raw(&[b"HMGET", b"copy", b"\xff", b"\xfe"]), "[one two]");
}

#[test]
fn an_exact_put_that_cannot_be_stored_is_refused_with_advice() {
    let cluster = Cluster::start(&ONE);
    let set = br#"{"type":"set","elements":["a"]}"#;
    let expiring = br#"{"text":"a","expires":"2100-01-01T00:00:00.000Z"}"#;
    for (path, headers, body, advice) in [
        ("/v1/kv/carts/k", &[EXACT][..], &set[..], "gramme bucket set carts mode=lww"),
        ("/v1/kv/default/k", &[EXACT, ("gramme-ttl", "5")], expiring, "leave out the header gramme-ttl"),
        ("/v1/kv/default/k", &[EXACT], b"pen", "a value is malformed"),
    ] {
        let refusal = cluster.request(0, "PUT", path, headers, body).problem(400);
        assert!(refusal.contains(advice), "{refusal}");
        cluster.get(0, path).is(404);
    }
}
