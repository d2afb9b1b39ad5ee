//! What a network partition does to changes of users and settings.

use super::network::Network;
use crate::users::{add, request_as};
use gramme_testing::{Redis, until};
use serde_json::{Value, json};

#[test]
fn only_a_majority_changes_users_and_settings_and_no_change_undoes_an_earlier_one() {
    let mut network = Network::start();
    let admin = add(&network.cluster, "", "ada", &["admin"]);
    network.cluster.token = Some(admin.clone());
    let cluster = &network.cluster;
    let send = |node, method, path: &str, body: Value| {
        request_as(cluster, node, &admin, method, &format!("/v1/{path}"), &body)
    };
    let shop = add(cluster, &admin, "shop", &["read:salaries"]);
    for node in 0..4 {
        request_as(cluster, node, &shop, "GET", "/v1/buckets/salaries", &Value::Null).is(200);
    }

    network.partition(&[3]);
    let mut redis = Redis::connect(cluster.resp(3));
    assert_eq!(redis.call(&format!("AUTH {admin}")), "+OK");
    let config_set = std::thread::spawn(move || redis.call("CONFIG SET maxmemory-policy allkeys-lru"));
    send(0, "POST", "users/shop", json!({ "revoke": ["read:salaries"], "grant": ["metrics", "backup"] }))
        .is(200);
    send(1, "POST", "users/shop", json!({ "grant": ["read:carts"] })).is(200);
    send(0, "PUT", "buckets/sessions", json!({ "ttl": 60 })).is(200);
    send(1, "PUT", "buckets/sessions", json!({ "keys_max": 9 })).is(200);
    let refusal = send(3, "POST", "users/shop", json!({ "grant": ["write"] })).is(503).json();
    assert_eq!(refusal["outcome"], "not_applied", "{refusal}");
    let refusal = config_set.join().unwrap();
    assert!(refusal.contains("TRYAGAIN") && refusal.contains("majority"), "{refusal}");
    network.heal();

    send(3, "POST", "users/shop", json!({ "revoke": ["backup"] })).is(200);
    send(3, "PUT", "buckets/sessions", json!({ "shares": 2 })).is(200);
    let state = |node| {
        let get = |path| send(node, "GET", path, Value::Null).json();
        let (user, bucket) = (get("users/shop"), get("buckets/sessions"));
        json!([
            user["rights"],
            bucket["ttl"],
            bucket["keys_max"],
            bucket["shares"],
            get("buckets/default")["evict"]
        ])
    };
    until(|| (0..4).all(|node| state(node) == json!([["read:carts", "metrics"], 60, 9, 2, null]))).unwrap();
}
