//! Tests of the change feed over HTTP.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE, with_strict_default};
use crate::users::{add, request_as};
use gramme_testing::{HttpResponse, Redis, until};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A copy of the bucket `default`.
#[derive(Default)]
struct Consumer {
    cursors: Map<String, Value>,
    /// The last put of each key.
    puts: BTreeMap<String, Value>,
}

impl Consumer {
    /// Applies the feed until it has caught up. Returns its changes, and the resets that have dropped keys.
    fn read(&mut self, cluster: &Cluster, node: usize, mut request: Value) -> Vec<String> {
        request["cursors"] = self.cursors.clone().into();
        let lines = post(cluster, node, &request).is(200).text();
        assert_eq!(lines.lines().last(), Some(r#"{"type":"end"}"#));
        let mut changes = Vec::new();
        for line in lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
            let (kind, key) = (line["type"].as_str().unwrap(), line["key"].as_str().unwrap_or_default());
            match kind {
                "put" => _ = self.puts.insert(key.to_owned(), line.clone()),
                "delete" => _ = self.puts.remove(key),
                "cursor" => _ = self.cursors.insert(line["partition"].to_string(), line["cursor"].clone()),
                "reset" => {
                    let dropped = self.puts.extract_if(.., |_, put| put["partition"] == line["partition"]);
                    changes.extend((dropped.count() > 0).then(|| "reset".to_owned()));
                }
                _ => {}
            }
            changes.extend((!key.is_empty()).then(|| format!("{kind} {key}")));
        }
        changes.sort();
        changes
    }
}

fn post(cluster: &Cluster, node: usize, request: &Value) -> HttpResponse {
    cluster.request(node, "POST", "/v1/feed/default", &[], request.to_string().as_bytes())
}

fn start_with_feed(config: &ClusterConfig) -> Cluster {
    let cluster = Cluster::start(config);
    let settings = cluster.put(0, "/v1/buckets/default", br#"{"feed": 3600}"#).is(200).json();
    assert_eq!(settings["feed"], 3600);
    until(|| (0..config.nodes).all(|node| post(&cluster, node, &json!({})).status == 200)).unwrap();
    cluster
}

#[test]
fn a_change_of_the_mode_resets_the_feed_and_is_counted() {
    let (cluster, mut consumer) = (start_with_feed(&ONE), Consumer::default());
    cluster.put(0, "/v1/buckets/default", br#"{"mode": "siblings"}"#).is(200);
    cluster.put(0, "/v1/kv/default/cart", b"pen").is(204);
    consumer.read(&cluster, 0, json!({}));
    cluster.put(0, "/v1/buckets/default", br#"{"mode": "lww"}"#).is(200);
    assert_eq!(consumer.read(&cluster, 0, json!({})), ["put cart", "reset"]);
    assert_eq!(consumer.puts["cart"]["values"].as_array().unwrap().len(), 1);
    assert_ne!(
        cluster.get(0, "/v1/cluster/status").is(200).json()["feeds"][0]["resets"].as_u64().unwrap(),
        0
    );
}

#[test]
fn a_node_without_a_majority_does_not_call_an_idle_consumer_current() {
    let (mut cluster, mut consumer) = (start_with_feed(&THREE), Consumer::default());
    consumer.read(&cluster, 0, json!({}));
    [1, 2].into_iter().for_each(|node| cluster.stop(node));
    let lines = post(&cluster, 0, &json!({ "follow": true, "cursors": consumer.cursors })).is(200).text();
    assert!(!lines.contains(r#""behind":0"#) && lines.contains("cannot reach a majority"), "{lines}");
}

#[test]
fn a_consumer_continues_at_any_node_and_gets_only_what_has_changed() {
    let mut cluster = start_with_feed(&ClusterConfig { engine: "log", ..THREE });
    let (mut redis, mut consumer) = (Redis::connect(cluster.resp(0)), Consumer::default());
    redis.call("MSET pen 1 ink 2 cup 3");
    assert_eq!(consumer.read(&cluster, 1, json!({})), ["put cup", "put ink", "put pen"]);
    assert_eq!(consumer.read(&cluster, 2, json!({})), [""; 0]);

    cluster.stop(1);
    for command in ["INCR pen", "INCR pen", "DEL ink", "HSET cart pen 1"] {
        assert!(redis.call(command).starts_with(':'));
    }
    assert_eq!(consumer.read(&cluster, 2, json!({})), ["delete ink", "put cart", "put pen"]);
    assert_eq!(consumer.puts["pen"]["values"][0]["text"], "3");

    cluster.restart(1);
    cluster.wait_connected(&[0, 1, 2]);
    redis.call("DEL cup");
    assert_eq!(consumer.read(&cluster, 1, json!({})), ["delete cup"]);

    assert_eq!(redis.call("FLUSHDB"), "+OK");
    consumer.read(&cluster, 0, json!({}));
    assert_eq!(consumer.puts, BTreeMap::new());
}

#[test]
fn a_consumer_of_a_strict_bucket_continues_at_any_node() {
    with_strict_default(a_consumer_continues_at_any_node_and_gets_only_what_has_changed);
}

#[test]
fn a_feed_from_now_skips_the_present_keys() {
    let cluster = start_with_feed(&ONE);
    let (mut redis, mut consumer) = (Redis::connect(cluster.resp(0)), Consumer::default());
    redis.call("SET old 1");
    assert_eq!(consumer.read(&cluster, 0, json!({ "from": "now" })), [""; 0]);
    redis.call("SET new 1");
    assert_eq!(consumer.read(&cluster, 0, json!({ "from": "now" })), ["put new"]);
}

#[test]
fn a_large_collection_comes_with_its_elements_only_on_request() {
    let cluster = start_with_feed(&THREE);
    let members: String = (0..3000).map(|member| format!(" m{member}")).collect();
    Redis::connect(cluster.resp(0)).call(&format!("SADD crowd{members}"));
    let [brief, whole] = [false, true].map(|whole| {
        let mut consumer = Consumer::default();
        consumer.read(&cluster, 1, json!({ "whole": whole }));
        consumer.puts.remove("crowd").unwrap()
    });
    assert_eq!(
        (&brief["large"], &brief["collection"]),
        (&json!(true), &json!({ "type": "set", "length": 3000 }))
    );
    assert_eq!(whole["values"][0]["elements"].as_array().unwrap().len(), 3000);
}

#[test]
fn a_request_that_cannot_be_served_is_refused_with_advice() {
    let (cluster, mut consumer) = (start_with_feed(&ONE), Consumer::default());
    consumer.read(&cluster, 0, json!({}));
    for (request, advice) in [
        (json!({ "cursors": { "0": "junk" } }), "the cursor of partition 0 is corrupt"),
        (json!({ "cursors": { "0": consumer.cursors["1"] } }), "belongs to another bucket, partition"),
        (json!({ "partitions": [60000] }), "there is no partition 60000"),
        (json!({ "cursor": "a" }), "unknown field"),
    ] {
        let refusal = post(&cluster, 0, &request).problem(400);
        assert!(refusal.contains(advice), "{refusal}");
    }
    let refusal = cluster.request(0, "POST", "/v1/feed/carts", &[], b"").problem(400);
    assert!(refusal.contains("gramme bucket set carts feed="), "{refusal}");
}

#[test]
fn a_feed_needs_the_permission_to_read_the_whole_bucket() {
    let cluster = start_with_feed(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    for (name, permission, status) in
        [("all", "read:default", 200), ("some", "read:default/cart:", 403), ("writer", "write", 403)]
    {
        let token = add(&cluster, &admin, name, &[permission]);
        request_as(&cluster, 0, &token, "POST", "/v1/feed/default", &json!({})).is(status);
    }
}
