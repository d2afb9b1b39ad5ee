//! Tests of users: they reach every node, can be changed while the cluster serves, and lose access as soon as they are removed.

mod permissions;
mod restrictions;

use crate::cluster::{Cluster, ClusterConfig, ONE, THREE};
use gramme_testing::{HttpResponse, Redis, until};
use serde_json::{Value, json};

/// Sends a request with this bearer token.
pub(crate) fn request_as(
    cluster: &Cluster,
    node: usize,
    token: &str,
    method: &str,
    path: &str,
    body: &Value,
) -> HttpResponse {
    let bearer = format!("Bearer {token}");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    cluster.request(node, method, path, &[("authorization", &bearer)], body.as_bytes())
}

/// Adds a user at the first node. Returns the token.
pub(crate) fn add(cluster: &Cluster, token: &str, name: &str, permissions: &[&str]) -> String {
    let body = json!({ "add": true, "grant": permissions, "token": true });
    let response = request_as(cluster, 0, token, "POST", &format!("/v1/users/{name}"), &body);
    response.is(200).json()["token"].as_str().unwrap().to_owned()
}

fn wait_for_status(cluster: &Cluster, node: usize, token: &str, path: &str, status: u16) {
    until(|| request_as(cluster, node, token, "GET", path, &Value::Null).status == status)
        .unwrap_or_else(|_| panic!("node {node} never answered {status} at {path}"));
}

#[test]
fn a_user_is_known_at_every_node_and_a_removed_one_loses_all_sessions() {
    let cluster = Cluster::start(&THREE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    cluster.get(0, "/v1/kv/carts/u1").problem(401);
    let shop =
        add(&cluster, &admin, "shop", &["read:carts", "write:carts", "read:default/a", "write:default/a"]);
    for node in [0, 1, 2] {
        wait_for_status(&cluster, node, &shop, "/v1/kv/carts/u1", 404);
        let refused = request_as(&cluster, node, &shop, "GET", "/v1/kv/flags/f", &Value::Null).problem(403);
        assert_eq!(
            refused,
            "shop lacks the permission read:flags: an administrator can grant it with `gramme user grant shop read:flags`"
        );
    }
    let mut redis = Redis::connect(cluster.resp(1));
    assert_eq!(redis.call(&format!("AUTH shop {shop}")), "+OK");
    assert_eq!(redis.call("ACL WHOAMI"), "shop");
    assert_eq!((&*redis.call("SET a1 v"), &*redis.call("GET a1")), ("+OK", "v"));
    assert!(redis.call("GET b1").starts_with("-NOPERM"));
    assert_eq!(redis.call("MULTI"), "+OK");
    assert!(redis.call("SET b1 v").starts_with("-NOPERM"));
    assert!(redis.call("EXEC").starts_with("-EXECABORT"));

    request_as(&cluster, 2, &admin, "POST", "/v1/users/shop/remove", &Value::Null).is(200);
    until(|| redis.call("GET a1").starts_with("-NOAUTH")).expect("the session has no user any more");
    wait_for_status(&cluster, 0, &shop, "/v1/kv/carts/u1", 401);
}

#[test]
fn a_subscriber_who_loses_the_right_hears_nothing_more() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:redis-channels/shop-", "write:redis-channels/shop-"]);
    let mut redis: Vec<Redis> = (0..3).map(|_| Redis::connect(cluster.resp(0))).collect();
    let tokens = [("shop", &shop), ("shop", &shop), ("ada", &admin)];
    for (redis, (user, token)) in redis.iter_mut().zip(tokens) {
        assert_eq!(redis.call(&format!("AUTH {user} {token}")), "+OK");
    }
    assert!(redis[0].call("SUBSCRIBE news").starts_with("-NOPERM"));
    assert!(redis[0].call("PSUBSCRIBE *").starts_with("-NOPERM"));
    assert!(redis[1].call("PUBLISH news hello").starts_with("-NOPERM"));
    assert_eq!(redis[0].call("SUBSCRIBE +switch-master"), "[subscribe +switch-master :1]");
    assert_eq!(redis[0].call("PSUBSCRIBE shop-*"), "[psubscribe shop-* :2]");
    assert_eq!(redis[1].call("PUBLISH shop-orders pen"), ":1");
    assert_eq!(redis[0].read_reply(), "[pmessage shop-* shop-orders pen]");

    let revoke = json!({ "revoke": ["read:redis-channels/shop-"] });
    request_as(&cluster, 0, &admin, "POST", "/v1/users/shop", &revoke).is(200);
    until(|| redis[1].call("SUBSCRIBE shop-orders").starts_with("-NOPERM")).unwrap();
    redis[2].call("PUBLISH shop-orders secret");
    assert_eq!(redis[0].read_reply(), "(closed)");
}

#[test]
fn a_token_is_changed_without_an_outage() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let old = add(&cluster, &admin, "shop", &["read"]);
    let change = |body: Value| request_as(&cluster, 0, &admin, "POST", "/v1/users/shop", &body);
    let new = change(json!({ "token": true })).is(200).json()["token"].as_str().unwrap().to_owned();
    for token in [&old, &new] {
        request_as(&cluster, 0, token, "GET", "/v1/kv/b/k", &Value::Null).is(404);
    }
    let shown = request_as(&cluster, 0, &admin, "GET", "/v1/users/shop", &Value::Null).is(200).json();
    assert!(!shown.to_string().contains(&*old), "a token is shown once");
    let ids: Vec<&str> = shown["tokens"].as_array().unwrap().iter().map(|id| id.as_str().unwrap()).collect();
    assert_eq!(ids.len(), 2);
    let statuses = |old: &str, new: &str| {
        [old, new].map(|token| request_as(&cluster, 0, token, "GET", "/v1/kv/b/k", &Value::Null).status)
    };
    change(json!({ "remove_token": ids[0] })).is(200);
    let left = statuses(&old, &new);
    assert!(left == [404, 401] || left == [401, 404], "{left:?}");
    change(json!({ "remove_token": ids[0] })).problem(409);
    change(json!({ "revoke": ["write"] })).problem(409);
    assert!(change(json!({ "grand": ["write"] })).problem(400).contains("grant"));
}

#[test]
fn nobody_can_lock_everybody_out() {
    let cluster = Cluster::start(&ONE);
    let refused = |response: HttpResponse, expected: &str| {
        let text = response.problem(409);
        assert!(text.contains(expected), "{text}");
    };
    let first = json!({ "add": true, "grant": ["read"], "token": true });
    refused(
        request_as(&cluster, 0, "", "POST", "/v1/users/shop", &first),
        "the first user must be an administrator",
    );
    let admin = add(&cluster, "", "ada", &["admin"]);
    refused(
        request_as(&cluster, 0, &admin, "POST", "/v1/users/ada/remove", &Value::Null),
        "the last administrator",
    );
    let revoke = json!({ "revoke": ["admin"] });
    refused(request_as(&cluster, 0, &admin, "POST", "/v1/users/ada", &revoke), "the last administrator");
    refused(request_as(&cluster, 0, &admin, "POST", "/v1/users/default", &first), "security.token");
}

#[test]
fn nodes_ask_each_other_whatever_tokens_there_are() {
    let cluster = Cluster::start(&THREE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:carts"]);
    until(|| {
        let overview =
            request_as(&cluster, 0, &admin, "GET", "/v1/cluster/overview", &Value::Null).is(200).json();
        overview["nodes"].as_array().unwrap().iter().all(|node| node["says"]["node"]["name"] == node["name"])
    })
    .expect("the secret of the cluster opens the other nodes' doors");
    let status = request_as(&cluster, 0, &shop, "GET", "/v1/cluster/status", &Value::Null).is(200).json();
    assert_eq!(status["members"].as_array().unwrap().len(), 3, "a client finds the other nodes");
    assert!(status["machine"].is_null() && status["members"][0]["health"].is_null(), "{status}");
    let ring = request_as(&cluster, 0, &shop, "GET", "/v1/cluster/ring", &Value::Null).is(200).json();
    let names = |object: &Value| object.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(
        names(&ring),
        ["version", "partitions", "members", "homes"],
        "enough to find the homes of a key"
    );
    assert_eq!(names(&ring["members"][0]), ["id", "http", "resp"]);
    let forged = [("peer-proof", "00000000000000a2.1.00")];
    cluster.request(0, "GET", "/v1/cluster/status", &forged, b"").problem(401);
}

#[test]
fn redis_changes_users_in_its_own_words() {
    let flags = vec![("security.token", "correct-horse".to_owned())];
    let cluster = Cluster::start(&ClusterConfig { flags, ..ONE });
    add(&cluster, "correct-horse", "ada", &["admin"]);
    let mut admin = Redis::connect(cluster.resp(0));
    assert_eq!(admin.call("AUTH correct-horse"), "+OK");
    let password = admin.call("ACL GENPASS 128");
    assert_eq!(password.len(), 32);
    assert_eq!(admin.call(&format!("ACL SETUSER app on >{password} ~app:* +@read +@write")), "+OK");
    assert_eq!(admin.call("ACL USERS"), "[default ada app]");
    let list = admin.call("ACL LIST");
    assert!(list.contains("user app on #") && list.contains("~app:* -@all +@read +@write"), "{list}");
    assert!(!list.contains(&password), "only its hash is there");
    assert!(admin.call("ACL GETUSER app").contains("keys ~app:*"));
    assert_eq!(admin.call("ACL GETUSER nobody"), "(nil)");
    let mut app = Redis::connect(cluster.resp(0));
    assert_eq!(app.call(&format!("AUTH app {password}")), "+OK");
    assert_eq!(app.call("SET app:1 v"), "+OK");
    assert!(app.call("ACL LIST").starts_with("-NOPERM"));
    assert_eq!(app.call("SORT app:list BY app:weight:*"), "[]");
    assert!(app.call("SORT app:list GET secret:*").starts_with("-NOPERM"));
    let sort = b"return redis.call('sort', KEYS[1], 'get', 'secret:*')";
    assert!(app.call_raw(&[b"EVAL", sort, b"1", b"app:list"]).contains("NOPERM"));
    let basic = [("authorization", "Basic YXBwOndyb25n")];
    cluster.request(0, "GET", "/v1/kv/default/app:1", &basic, b"").problem(401);
    assert!(admin.call("CLIENT LIST").contains("user=app"));
    assert_eq!(admin.call("ACL DELUSER app nobody"), ":1");
    assert!(app.call("GET app:1").starts_with("-NOAUTH"));
    assert!(admin.call("ACL SETUSER app nopass").starts_with("-ERR nopass would let anyone log in"));
    assert!(!admin.call("SLOWLOG GET -1").contains(&password));
}

#[test]
fn the_users_of_a_backup_come_back_and_nobody_who_was_removed_does() {
    let from = Cluster::start(&ONE);
    let admin = add(&from, "", "ada", &["admin"]);
    let shop = add(&from, &admin, "shop", &["read:carts/u 1"]);
    let saved = request_as(&from, 0, &admin, "GET", "/v1/users?tokens=whole", &Value::Null).is(200).json();
    assert!(!saved.to_string().contains(&*shop) && saved["open"] == false, "{saved}");
    let body = json!({ "users": saved["users"] });

    let to = Cluster::start(&ONE);
    let restore = |token: &str| request_as(&to, 0, token, "POST", "/v1/users", &body);
    for token in ["", &shop] {
        let refused = restore(token).problem(409);
        assert!(refused.contains("give the token of an administrator of the backup (ada)"), "{refused}");
    }
    to.get(0, "/v1/kv/b/k").is(404);
    assert_eq!(restore(&admin).is(200).json(), json!({ "added": ["ada", "shop"], "kept": [] }));
    to.get(0, "/v1/kv/b/k").problem(401);
    request_as(&to, 0, &shop, "GET", "/v1/kv/carts/u%201", &Value::Null).is(404);

    request_as(&to, 0, &admin, "POST", "/v1/users/shop/remove", &Value::Null).is(200);
    assert_eq!(restore(&admin).is(200).json(), json!({ "added": [], "kept": ["ada", "shop"] }));
    request_as(&to, 0, &shop, "GET", "/v1/kv/carts/u%201", &Value::Null).problem(401);
    let wrong =
        json!({ "users": [{ "user": "x", "off": false, "rights": ["read"], "tokens": ["5d41402a"] }] });
    assert!(
        request_as(&to, 0, &admin, "POST", "/v1/users", &wrong)
            .problem(400)
            .contains("a token of x is not a hexadecimal SHA-256")
    );
}

#[test]
fn of_the_busy_collections_a_user_sees_those_that_the_user_may_read() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let watcher = add(&cluster, &admin, "eve", &["metrics", "read:default/a"]);
    let change = |key: &str, fields: &Value| {
        request_as(&cluster, 0, &admin, "PATCH", &format!("/v1/kv/default/{key}"), fields).status
    };
    let busy = |token: &str| -> Vec<Value> {
        let load = request_as(&cluster, 0, token, "GET", "/v1/cluster/load", &Value::Null).is(200).json();
        load["busy"].as_array().unwrap().clone()
    };
    let many: Value = (0..400).map(|n| (format!("field {n}"), json!("a value"))).collect();
    for key in ["a1", "b1"] {
        until(|| change(key, &many) == 204).unwrap();
    }
    until(|| {
        for key in ["a1", "b1"] {
            change(key, &json!({ "field 7": "another value" }));
        }
        busy(&admin).len() == 2
    })
    .expect("they change often");
    until(|| {
        change("a1", &json!({ "field 7": "another value" }));
        !busy(&watcher).is_empty()
    })
    .unwrap();
    let seen = busy(&watcher);
    assert_eq!((seen.len(), &seen[0]["key"], &seen[0]["elements"]), (1, &json!("a1"), &json!(400)));
    assert_eq!((&seen[0]["bucket"], &seen[0]["type"]), (&json!("default"), &json!("hash")));
}
