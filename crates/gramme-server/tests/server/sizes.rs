//! Tests of the sizes of buckets: in the API and the metrics, with several clients, restarts and ring changes.

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use crate::users::{add, request_as};
use gramme_testing::{Redis, until};
use serde_json::{Value, json};

/// Returns the sizes of the buckets as a node reports them, once they are complete.
fn sizes(cluster: &Cluster, node: usize) -> Value {
    let mut sizes = Value::Null;
    until(|| {
        sizes = cluster.get(node, "/v1/sizes").is(200).json();
        sizes["incomplete"].is_null()
    })
    .unwrap();
    sizes["buckets"].take()
}

/// Returns the sum of a series over these nodes.
fn summed(cluster: &Cluster, nodes: &[usize], series: &str) -> f64 {
    let value = |&node: &usize| {
        let text = cluster.get(node, "/metrics").is(200).text();
        text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<f64>().ok())
    };
    nodes.iter().filter_map(value).sum()
}

fn await_metrics(cluster: &Cluster, nodes: &[usize], keys: f64) {
    until(|| {
        summed(cluster, nodes, "gramme_bucket_coverage_ratio") == 1.0
            && summed(cluster, nodes, r#"gramme_bucket_keys{bucket="default"}"#) == keys
    })
    .unwrap();
}

#[test]
fn each_key_counts_once_with_a_node_down_after_a_restart_and_during_a_join() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    std::thread::scope(|clients| {
        for node in 0..3 {
            let mut redis = Redis::connect(cluster.resp(node));
            clients.spawn(move || {
                let mut write =
                    |command: String| assert!(matches!(&*redis.call(&command), "+OK" | ":1"), "{command}");
                for key in 10..50 {
                    write(format!("SET k{key} from-{node}"));
                    write(format!("SET gone{node}{key} x"));
                    write(format!("DEL gone{node}{key}"));
                }
            });
        }
    });
    cluster.put(1, "/v1/buckets/unused", br#"{"r": 1}"#).is(200);
    let expected = json!([
        { "bucket": "default", "keys": 40, "bytes": 40 * "k10from-0".len() },
        { "bucket": "unused", "keys": 0, "bytes": 0 },
    ]);
    // A client's write may be on its way to the third home.
    let has_all = |node| cluster.get(node, "/v1/cluster/sizes").json()["buckets"][0] == expected[0];
    until(|| (0..3).all(|node| has_all(node) && sizes(&cluster, node) == expected)).unwrap();
    await_metrics(&cluster, &[0, 1, 2], 40.0);

    cluster.stop(0);
    assert_eq!(sizes(&cluster, 1), expected);
    await_metrics(&cluster, &[1, 2], 40.0);
    cluster.restart(0);
    assert_eq!(sizes(&cluster, 0), expected);

    let joiner = cluster.non_member(7, &[0]);
    let joiner = cluster.add(joiner);
    let join = json!({ "change": "join", "node": cluster.nodes[joiner].settings.node_id.to_string() });
    let post = |path, body: &Value| cluster.request(0, "POST", path, &[], body.to_string().as_bytes());
    until(|| post("/v1/cluster/staged", &join).status == 200).unwrap();
    let commit = || json!({ "hash": cluster.get(0, "/v1/cluster/plan").json()["hash"] });
    until(|| post("/v1/cluster/commit", &commit()).status == 200).unwrap();
    until(|| {
        assert_eq!(sizes(&cluster, 2), expected);
        summed(&cluster, &[joiner], "gramme_bucket_coverage_ratio") > 0.0
    })
    .unwrap();
    assert_eq!(sizes(&cluster, joiner), expected);
    await_metrics(&cluster, &[0, 1, 2, joiner], 40.0);
}

#[test]
fn the_elements_of_a_large_collection_count_until_it_is_deleted() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let value = "v".repeat(1000);
    (0..100).for_each(|field| assert_eq!(redis.call(&format!("HSET h {field} {value}")), ":1"));
    let size = sizes(&cluster, 0)[0].take();
    assert!(size["keys"] == 1 && (100_000..110_000).contains(&size["bytes"].as_u64().unwrap()), "{size}");
    assert_eq!(redis.call("DEL h"), ":1");
    assert_eq!(sizes(&cluster, 0), json!([]));
}

#[test]
fn no_numbers_are_reported_while_a_partition_has_no_home() {
    let mut cluster = Cluster::start(&ClusterConfig { n: 1, ..THREE });
    (0..20).for_each(|key| _ = cluster.put(0, &format!("/v1/kv/b/{key}"), b"x").is(204));
    assert_eq!(sizes(&cluster, 0)[0]["keys"], 20);
    cluster.stop(1);
    let partial = cluster.get(0, "/v1/sizes").is(200).json();
    assert_eq!(partial["buckets"], json!([]));
    assert!(partial["incomplete"].as_str().unwrap().contains("of 16 partitions are not known"), "{partial}");
    assert!(summed(&cluster, &[0, 2], "gramme_bucket_coverage_ratio") < 1.0);
    let refusal = cluster.get(0, "/v1/cluster/sizes?partitions=1,16").problem(400);
    assert!(refusal.contains("use numbers from 0 to 15"), "{refusal}");
}

#[test]
fn a_user_sees_the_sizes_of_the_buckets_that_the_user_may_read_whole() {
    let admin = "the-admin-token";
    let cluster = Cluster::start(&ClusterConfig { flags: vec![("security.token", admin.to_owned())], ..ONE });
    for bucket in ["carts", "orders", "secrets"] {
        request_as(&cluster, 0, admin, "PUT", &format!("/v1/kv/{bucket}/k"), &json!(1)).is(204);
    }
    let seen_by = |token: &str| {
        let sizes = request_as(&cluster, 0, token, "GET", "/v1/sizes", &Value::Null).is(200).json();
        sizes["buckets"].as_array().unwrap().iter().map(|size| size["bucket"].clone()).collect::<Vec<_>>()
    };
    let monitor = add(&cluster, admin, "monitor", &["metrics"]);
    until(|| seen_by(&monitor) == ["carts", "orders", "secrets"]).unwrap();
    let shop = add(&cluster, admin, "shop", &["read:carts", "read:orders/k", "write:secrets"]);
    assert_eq!(seen_by(&shop), ["carts"]);
}
