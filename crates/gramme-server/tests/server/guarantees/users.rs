//! What a network partition does to the removal of users and tokens.

use super::network::Network;
use crate::users::{add, request_as};
use gramme_testing::until;
use serde_json::{Value, json};

#[test]
fn removed_users_and_tokens_stay_removed_although_the_other_side_of_a_partition_edits_them() {
    let mut network = Network::start();
    let admin = add(&network.cluster, "", "ada", &["admin"]);
    network.cluster.token = Some(admin.clone());
    let cluster = &network.cluster;
    let post = |node, path: &str, body: Value| {
        request_as(cluster, node, &admin, "POST", &format!("/v1/users/{path}"), &body).is(200).json()
    };
    let wait_for = |token: &str, status: u16| {
        let get = |node| request_as(cluster, node, token, "GET", "/v1/buckets/carts", &Value::Null).status;
        until(|| (0..4).all(|node| get(node) == status)).unwrap();
    };
    let [removed, recreated, rotated] = ["removed", "recreated", "rotated"].map(|name| {
        let token = add(cluster, &admin, name, &["read"]);
        wait_for(&token, 200);
        token
    });

    network.partition(&[0, 1]);
    post(0, "removed/remove", Value::Null);
    post(0, "recreated/remove", Value::Null);
    let successor = add(cluster, &admin, "recreated", &["read"]);
    let old_id = post(0, "rotated", json!({}))["tokens"][0].take();
    let renewed = post(0, "rotated", json!({ "token": true, "remove_token": old_id }))["token"].take();
    for name in ["removed", "recreated", "rotated"] {
        post(3, name, json!({ "grant": ["write"] }));
    }
    network.heal();

    let users = |node| request_as(cluster, node, &admin, "GET", "/v1/users", &Value::Null).json();
    until(|| (1..4).all(|node| users(node) == users(0))).unwrap();
    [removed, recreated, rotated].iter().for_each(|token| wait_for(token, 401));
    [&*successor, renewed.as_str().unwrap()].iter().for_each(|token| wait_for(token, 200));
    assert_eq!(post(0, "rotated", json!({}))["rights"], json!(["read", "write"]));
}
