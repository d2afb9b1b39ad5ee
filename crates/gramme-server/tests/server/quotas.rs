//! Tests quotas with clients at different nodes, in a cluster with more nodes than N.

use crate::cluster::{Cluster, ClusterConfig, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};
use serde_json::{Value, json};

fn set_bucket(cluster: &Cluster, bucket: &str, settings: Value) -> Value {
    cluster.put(0, &format!("/v1/buckets/{bucket}"), settings.to_string().as_bytes()).is(200).json()
}

/// Waits until each of these nodes reports the cluster's only quota as wanted.
fn wait_for_quota(cluster: &Cluster, nodes: &[usize], wanted: impl Fn(&Value) -> bool) {
    nodes.iter().for_each(|&node| cluster.wait(node, |status| wanted(&status["quotas"][0])));
}

fn fill(redis: &mut Redis, keys: usize) {
    let pairs: String = (0..keys).map(|number| format!(" k{number} paper")).collect();
    assert_eq!(redis.call(&format!("MSET{pairs}")), "+OK");
}

/// Waits until a new key is refused, and deletes those that were accepted. The status is that of shard 0, which the others follow.
fn wait_for_refusal(redis: &mut Redis, setting: &str) {
    let mut reply = String::new();
    let result = until(|| {
        reply = redis.call("SET new v");
        if reply == "+OK" {
            redis.call("DEL new");
        }
        reply.starts_with("-OOM the bucket default has reached its quota")
    });
    assert!(result.is_ok() && reply.contains(setting) && reply.ends_with("(outcome=not_applied)"), "{reply}");
}

#[test]
fn a_full_bucket_refuses_growth_at_every_node_also_with_one_down_and_can_be_drained() {
    let mut cluster = Cluster::start(&ClusterConfig { nodes: 4, ..THREE });
    let mut clients = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    fill(&mut clients[0], 60);
    set_bucket(&cluster, "default", json!({"bytes_max": 100, "shares": 3}));
    let settings = set_bucket(&cluster, "default", json!({"siblings_max": 50}));
    assert_eq!(
        (&settings["bytes_max"], &settings["shares"]),
        (&json!(100), &json!(3)),
        "other changes keep them"
    );
    wait_for_quota(&cluster, &[0, 1, 2, 3], |quota| quota["keys"] == 60 && quota["refuses_bytes"] == true);
    clients.iter_mut().for_each(|redis| wait_for_refusal(redis, "bytes_max"));
    let problem = cluster.put(3, "/v1/kv/default/new", b"v").is(507).json();
    assert_eq!(problem["type"], "urn:gramme:problem:quota_reached");
    assert_eq!((&problem["outcome"], &problem["retryable"]), (&json!("not_applied"), &json!(false)));
    cluster.put(3, "/v1/kv/other/new", b"v").is(204);
    transcript(
        &mut clients[1],
        &[("MSET k1 ruler k2 ink", "+OK"), ("SET k3 pen", "+OK"), ("EXISTS new", ":0")],
    );

    until(|| {
        let verdict = cluster.get(1, "/v1/cluster/overview").json()["verdict"].clone();
        let sentence = verdict["sentence"].as_str().unwrap();
        verdict["level"] == "healthy"
            && verdict["may_fail"] == 1
            && sentence.ends_with("default is at its quota")
    })
    .unwrap();
    until(|| cluster.get(2, "/metrics").text().contains("gramme_quota_reached{bucket=\"default\"} 1"))
        .unwrap();

    cluster.stop(3);
    until(|| clients[2].call("DEL k0").starts_with(':')).unwrap();
    wait_for_quota(&cluster, &[0, 1, 2], |quota| quota["keys"] == 59);
    wait_for_refusal(&mut clients[0], "bytes_max");
    let rest: String = (1..60).map(|number| format!(" k{number}")).collect();
    assert_eq!(clients[1].call(&format!("DEL{rest}")), ":59");
    until(|| clients[2].call("SET new v") == "+OK").unwrap();
}

#[test]
fn a_cache_meets_its_quota_by_evicting_and_leaves_other_caches_alone() {
    let cluster = Cluster::start(&ClusterConfig { nodes: 4, ..THREE });
    set_bucket(&cluster, "pages", json!({"evict": "lru"}));
    cluster.put(1, "/v1/kv/pages/oldest", b"v").is(204);
    set_bucket(&cluster, "default", json!({"evict": "lru", "keys_max": 100}));
    fill(&mut Redis::connect(cluster.resp(1)), 300);
    wait_for_quota(&cluster, &[0, 1, 2, 3], |quota| {
        quota["keys"].as_u64().is_some_and(|keys| (50..=100).contains(&keys))
    });
    assert_eq!(Redis::connect(cluster.resp(2)).call("SET new v"), "+OK");
    cluster.get(3, "/v1/kv/pages/oldest").is(200);
}

#[test]
fn a_strict_bucket_refuses_exactly_the_first_key_beyond_its_quota() {
    let cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    cluster.make_strict("default", &[]);
    set_bucket(&cluster, "default", json!({"keys_max": 2}));
    wait_for_quota(&cluster, &[0, 1, 2], |quota| quota["keys_max"] == 2);
    let [mut ann, mut bob] = [1, 2].map(|node| Redis::connect(cluster.resp(node)));
    fill(&mut ann, 2);
    let refusal = bob.call("SET new v");
    assert!(refusal.starts_with("-OOM") && refusal.contains("keys_max"), "{refusal}");
    cluster.put(0, "/v1/kv/default/new", b"v").is(507);
    transcript(&mut bob, &[("APPEND k0 s", ":6"), ("DEL k1", ":1"), ("SET new v", "+OK")]);
}

/// Sidekiq schedules and retries jobs this way, and loses one whose push is refused.
#[test]
fn only_the_connection_that_has_just_taken_an_element_may_push_it_elsewhere() {
    let cluster = Cluster::start(&THREE);
    let [mut worker, mut producer] = [1, 2].map(|node| Redis::connect(cluster.resp(node)));
    transcript(&mut worker, &[("ZADD schedule 1 a 2 b", ":2")]);
    set_bucket(&cluster, "default", json!({"keys_max": 1}));
    wait_for_quota(&cluster, &[0, 1, 2], |quota| quota["refuses_keys"] == true);
    wait_for_refusal(&mut producer, "keys_max");
    transcript(&mut worker, &[("ZREM schedule a", ":1"), ("LPUSH jobs a", ":1")]);
    assert!(producer.call("LPUSH other c").starts_with("-OOM"));
    (0..15).for_each(|_| transcript(&mut worker, &[("LSET jobs 0 a", "+OK")]));
    assert!(worker.call("LPUSH other c").starts_with("-OOM"));
}

#[test]
fn a_quota_does_not_keep_a_database_from_being_selected() {
    let cluster = Cluster::start(&THREE);
    cluster.put(0, "/v1/kv/redis-db-2/k", b"a").is(204);
    let modes = ["redis-db-1", "redis-db-2", "carts"]
        .map(|bucket| set_bucket(&cluster, bucket, json!({"evict": "lru", "keys_max": 200}))["mode"].clone());
    assert_eq!(modes, ["lww", "siblings", "siblings"], "only the unused database changes its mode");
    transcript(&mut Redis::connect(cluster.resp(1)), &[("SELECT 1", "+OK"), ("SET k v", "+OK")]);
}
