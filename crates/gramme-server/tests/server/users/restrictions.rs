//! Tests of the restrictions on dangerous commands.

use super::permissions::log_in;
use super::{add, request_as};
use crate::cluster::{Cluster, ClusterConfig, ONE};
use serde_json::{Value, json};

#[test]
fn denied_commands_run_neither_directly_nor_in_transactions_nor_in_scripts() {
    let cluster = Cluster::start(&ClusterConfig { engine: "log", ..ONE });
    cluster.make_strict("redis-db-1", &[]);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let token = add(&cluster, &admin, "shop", &["admin"]);
    let (mut ada, mut shop) = (log_in(&cluster, &admin), log_in(&cluster, &token));
    assert_eq!(ada.call("ACL SETUSER shop -@dangerous +info"), "+OK");
    let script = |function: &str| format!("return redis.{function}(unpack(ARGV))");
    for database in [0, 1] {
        assert_eq!([shop.call(&format!("SELECT {database}")), shop.call("RPUSH k 1")], ["+OK", ":1"]);
        for command in ["FLUSHALL", "FLUSHDB", "KEYS *", "SORT k STORE j", "SORT_RO k", "RESTORE j 0 x"] {
            let restriction = format!("no-{}", command.split(' ').next().unwrap().to_lowercase());
            for sent in [command.to_owned(), format!("GRAMME.EXPLAIN {command}")] {
                let reply = shop.call(&sent);
                assert!(reply.starts_with("-NOPERM") && reply.ends_with(&restriction), "{sent}: {reply}");
            }
            let replies = ["MULTI", "DEL k", command, "EXEC"].map(|command| shop.call(command));
            assert!(replies[2].starts_with("-NOPERM") && replies[3].starts_with("-EXECABORT"), "{replies:?}");
            let mut eval = |function: &str| {
                shop.call_words(&Vec::from_iter(
                    ["EVAL", &script(function), "0"].into_iter().chain(command.split(' ')),
                ))
            };
            assert!(eval("call").starts_with("-ERR ACL failure in script"), "{command}");
            assert_eq!(eval("acl_check_cmd"), "(nil)", "{command}");
        }
        assert_eq!(shop.call_words(&["EVAL", &script("call"), "0", "DBSIZE"]), ":1");
    }
    for command in ["CONFIG GET databases", "ACL SETUSER shop +@all", "MONITOR", "CLIENT LIST", "ROLE"] {
        assert!(shop.call(command).starts_with("-NOPERM"), "{command}");
    }
    assert!(shop.call("INFO server").contains("redis_version"));
    let bearer = format!("Bearer {token}");
    let console = cluster.request(0, "POST", "/v1/redis", &[("authorization", &bearer)], b"FLUSHALL");
    assert!(console.is(200).text().starts_with("-NOPERM"));
    assert_eq!(
        [ada.call("ACL SETUSER shop +flushdb"), shop.call("FLUSHDB"), shop.call("DBSIZE")],
        ["+OK", "+OK", ":0"]
    );
}

#[test]
fn restrictions_deny_the_routes_that_do_the_same() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let routes = [
        ("PUT", "/v1/buckets/carts"),
        ("POST", "/v1/buckets/carts/remove"),
        ("POST", "/v1/buckets/carts/remove-hidden"),
        ("POST", "/v1/cluster/records"),
        ("GET", "/v1/kv/carts"),
    ];
    for (restriction, denied) in [
        ("no-config", &[0, 1][..]),
        ("no-flush", &[1, 2]),
        ("no-flushall", &[1, 2]),
        ("no-restore", &[3]),
        ("no-keys", &[]),
    ] {
        let token = add(&cluster, &admin, restriction, &["admin", restriction]);
        for (at, (method, path)) in routes.into_iter().enumerate() {
            let status = request_as(&cluster, 0, &token, method, path, &Value::Null).status;
            assert_eq!(status == 403, denied.contains(&at), "{restriction}: {method} {path}: {status}");
        }
    }
}

#[test]
fn an_administrator_cannot_evade_a_restriction_and_one_always_has_none() {
    let cluster = Cluster::start(&ONE);
    let first = json!({ "add": true, "grant": ["admin", "no-keys"], "token": true });
    request_as(&cluster, 0, "", "POST", "/v1/users/ada", &first).problem(409);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let token = add(&cluster, &admin, "ops", &["admin", "no-flush"]);
    add(&cluster, &admin, "shop", &["read", "write"]);
    let (mut ada, mut ops) = (log_in(&cluster, &admin), log_in(&cluster, &token));
    for change in [
        "SETUSER ops +flushall",
        "SETUSER ops +@write",
        "SETUSER twin on ~* +@all",
        "SETUSER shop >a-password-from-a-generator",
        "SETUSER ada -flushall -flushdb",
        "DELUSER ada",
    ] {
        assert!(
            ops.call(&format!("ACL {change}")).starts_with("-NOPERM ops has the restriction"),
            "{change}"
        );
    }
    request_as(&cluster, 0, &token, "POST", "/v1/users/ops", &json!({ "revoke": ["no-flush"] })).problem(403);
    for change in ["shop -flushall -flushdb", "reader on ~* +@read", "ops -keys"] {
        assert_eq!(ops.call(&format!("ACL SETUSER {change}")), "+OK", "{change}");
    }
    for rule in ["-flushall", "-@admin"] {
        assert!(ada.call(&format!("ACL SETUSER ada {rule}")).contains("the last administrator"), "{rule}");
    }
    assert_eq!(
        ["ACL SETUSER ops +@all", "ACL SETUSER ada -flushall"].map(|command| ada.call(command)),
        ["+OK"; 2]
    );
}
