//! Tests of permissions for blocking commands, and for write-only users.

use super::{add, request_as, wait_for_status};
use crate::cluster::{Cluster, ONE, THREE};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use gramme_testing::Redis;
use serde_json::{Value, json};

#[test]
fn a_waiting_client_that_has_lost_its_permission_gets_nothing_and_the_next_one_does() {
    let cluster = Cluster::start(&THREE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let [removed, demoted] =
        ["removed", "demoted"].map(|name| add(&cluster, &admin, name, &["read", "write"]));
    wait_for_status(&cluster, 1, &demoted, "/v1/kv/default/k", 404);
    let connect = |node: usize, token: &str| {
        let mut redis = Redis::connect(cluster.resp(node));
        assert_eq!(redis.call(&format!("AUTH {token}")), "+OK");
        redis
    };
    let (mut observer, mut blocked) = (connect(1, &admin), 0);
    let clients = [
        (&removed, "BLPOP jobs 0", "-NOAUTH"),
        (&demoted, "BLPOP jobs 0", "-NOPERM"),
        (&removed, "XREAD BLOCK 0 STREAMS events $", "-NOAUTH"),
        (&admin, "BLPOP jobs 0", "[jobs later]"),
    ];
    let clients = clients.map(|(token, command, reply)| {
        let mut redis = connect(1, token);
        redis.send(format!("{command}\r\n").as_bytes());
        blocked += 1;
        while !observer.call("INFO clients").contains(&format!("blocked_clients:{blocked}")) {}
        (redis, reply)
    });

    request_as(&cluster, 0, &admin, "POST", "/v1/users/removed/remove", &Value::Null).is(200);
    request_as(&cluster, 0, &admin, "POST", "/v1/users/demoted", &json!({ "revoke": ["read"] })).is(200);
    wait_for_status(&cluster, 1, &removed, "/v1/kv/default/k", 401);
    wait_for_status(&cluster, 1, &demoted, "/v1/kv/default/k", 403);
    let mut producer = connect(0, &admin);
    producer.call("RPUSH jobs later");
    producer.call("XADD events 1-1 f later");
    for (mut redis, expected) in clients {
        let reply = redis.read_reply();
        assert!(reply.starts_with(expected), "{reply}, not {expected}");
    }
}

#[test]
fn a_user_who_may_only_write_learns_neither_a_number_nor_its_checksum() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let sensor = add(&cluster, &admin, "sensor", &["write:default"]);
    request_as(&cluster, 0, &admin, "PUT", "/v1/kv/default/pin", &json!(4711)).is(204);
    let refused =
        request_as(&cluster, 0, &sensor, "POST", "/v1/kv/default/pin?add=0", &Value::Null).problem(403);
    assert!(refused.starts_with("sensor lacks the permission read:default"), "{refused}");

    let checksum = gramme_core::record::checksum(&gramme_core::Content::Value("4711".into())).to_le_bytes();
    let has_checksum = |token: &str| {
        let headers = [("authorization", &*format!("Bearer {token}")), ("if-none-match", "*")];
        let refused = cluster.request(0, "PUT", "/v1/kv/default/pin", &headers, b"0").is(412);
        let context = URL_SAFE_NO_PAD.decode(refused.header("gramme-context")).unwrap();
        context.windows(checksum.len()).any(|bytes| bytes == checksum)
    };
    assert_eq!((has_checksum(&admin), has_checksum(&sensor)), (true, false));
}

/// The clients read a key before they write it only if its bucket keeps siblings, so they must be able to find that out.
#[test]
fn a_user_with_permissions_on_a_prefix_may_read_the_settings_of_that_bucket() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:carts/shop-", "write:carts/shop-"]);
    assert_eq!(
        request_as(&cluster, 0, &shop, "GET", "/v1/buckets/carts", &Value::Null).is(200).json()["mode"],
        "siblings"
    );
    request_as(&cluster, 0, &shop, "GET", "/v1/buckets/flags", &Value::Null).problem(403);
}

#[test]
fn a_subscriber_gets_only_the_notifications_of_keys_that_it_may_read() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let shop = add(&cluster, &admin, "shop", &["read:redis-channels", "read:default/shop-"]);
    let [mut writer, mut subscriber] = [&admin, &shop].map(|token| {
        let mut redis = Redis::connect(cluster.resp(0));
        assert_eq!(redis.call(&format!("AUTH {token}")), "+OK");
        redis
    });
    assert_eq!(writer.call("CONFIG SET notify-keyspace-events KEA"), "+OK");
    subscriber.call("PSUBSCRIBE *");
    for command in ["SET secret 1", "SELECT 1", "SET shop-1 1", "SELECT 0", "SET shop-2 1"] {
        assert_eq!(writer.call(command), "+OK");
    }
    assert_eq!(subscriber.read_reply(), "[pmessage * __keyspace@0__:shop-2 set]");
    assert_eq!(subscriber.read_reply(), "[pmessage * __keyevent@0__:set shop-2]");
}

#[test]
fn elements_and_expiries_follow_the_permissions_on_their_key() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let clerk = add(&cluster, &admin, "clerk", &["read:default/cart:", "write:default/cart:"]);
    let change = json!({ "type": "set", "new": { "name": "pen" } });
    for (key, written, read) in [("cart:1", 204, 200), ("secret", 403, 403)] {
        let send = |method, path: String, body| request_as(&cluster, 0, &clerk, method, &path, body);
        send("POST", format!("/v1/elements/default/{key}"), &change).is(written);
        send("POST", format!("/v1/kv/default?key={key}&ttl=60"), &Value::Null).is(written);
        send("GET", format!("/v1/elements/default?search=cart:&key={key}"), &Value::Null).is(read);
    }
    let refusal =
        request_as(&cluster, 0, &clerk, "GET", "/v1/kv/default/secret", &Value::Null).is(403).text();
    assert!(refusal.contains("gramme user grant clerk read:default/PREFIX"), "{refusal}");
}

pub(super) fn log_in(cluster: &Cluster, token: &str) -> Redis {
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call(&format!("AUTH {token}")), "+OK");
    redis
}

#[test]
fn a_user_can_be_denied_scripts_even_on_an_open_connection_and_in_a_transaction() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let mut ada = log_in(&cluster, &admin);
    let name = ada.call_words(&["SCRIPT", "LOAD", "return(1)"]);
    let commands = [
        "EVAL return(1) 0".to_owned(),
        "EVAL_RO return(1) 0".to_owned(),
        format!("EVALSHA {name} 1 k"),
        format!("EVALSHA_RO {name} 0"),
        "GRAMME.EXPLAIN EVAL return(1) 0".to_owned(),
        "SCRIPT LOAD return(2)".to_owned(),
        "SCRIPT FLUSH".to_owned(),
    ];
    for (user, permissions, rules) in
        [("shop", &["read", "write"][..], "+@write -@scripting"), ("root", &["admin"], "+@all -@scripting")]
    {
        let mut redis = log_in(&cluster, &add(&cluster, &admin, user, permissions));
        assert_eq!(
            ["EVAL return(1) 0", "MULTI", "EVAL return(1) 0"].map(|command| redis.call(command)),
            [":1", "+OK", "+QUEUED"]
        );
        assert_eq!(ada.call(&format!("ACL SETUSER {user} -@scripting")), "+OK");
        assert!(redis.call("EXEC").starts_with("[-NOPERM"));
        for command in &commands {
            let reply = redis.call(command);
            assert!(reply.starts_with("-NOPERM") && reply.ends_with("no-scripts"), "{command}: {reply}");
        }
        assert_eq!(redis.call("MULTI"), "+OK");
        assert!(
            redis.call(&commands[0]).starts_with("-NOPERM") && redis.call("EXEC").starts_with("-EXECABORT")
        );
        assert_eq!(redis.call("SET k v"), "+OK");
        assert!(ada.call(&format!("ACL GETUSER {user}")).contains(rules));

        let revoke = json!({ "revoke": ["no-scripts"] });
        request_as(&cluster, 0, &admin, "POST", &format!("/v1/users/{user}"), &revoke).is(200);
        assert_eq!(redis.call(&commands[2]), ":1");
    }
    let mut monitor = log_in(&cluster, &add(&cluster, &admin, "monitor", &["metrics"]));
    assert!(commands.iter().all(|command| monitor.call(command).starts_with("-NOPERM")));
}

#[test]
fn pubsub_hides_the_keyspace_channels_of_keys_that_a_user_may_not_read() {
    let cluster = Cluster::start(&ONE);
    let admin = add(&cluster, "", "ada", &["admin"]);
    let mut shop =
        log_in(&cluster, &add(&cluster, &admin, "shop", &["read:redis-channels", "read:default/shop-"]));
    let channels = ["__keyevent@0__:set", "__keyspace@0__:secret", "__keyspace@0__:shop-1"];
    let _subscribers = channels.map(|channel| {
        let mut subscriber = log_in(&cluster, &admin);
        subscriber.call(&format!("SUBSCRIBE {channel}"));
        subscriber
    });
    assert_eq!(shop.call("PUBSUB CHANNELS"), "[__keyevent@0__:set __keyspace@0__:shop-1]");
    let counts = shop.call("PUBSUB NUMSUB __keyspace@0__:secret __keyspace@0__:shop-1");
    assert_eq!(counts, "[__keyspace@0__:secret :0 __keyspace@0__:shop-1 :1]");
    let script = ["EVAL", "return redis.call('PUBSUB', 'CHANNELS')", "0"];
    assert_eq!(shop.call_words(&script), "[__keyevent@0__:set]");
    let (mut ada, all) = (log_in(&cluster, &admin), format!("[{}]", channels.join(" ")));
    assert_eq!([ada.call("PUBSUB CHANNELS"), ada.call_words(&script)], [all.clone(), all]);
}

#[test]
fn info_in_an_administrators_script_shows_all_databases() {
    let cluster = Cluster::start(&ONE);
    let mut redis = log_in(&cluster, &add(&cluster, "", "ada", &["admin"]));
    assert_eq!(["SET a 1", "SELECT 3", "SET b 1"].map(|command| redis.call(command)), ["+OK"; 3]);
    let script = ["EVAL", "return redis.call('INFO', 'keyspace')", "0"];
    gramme_testing::until(|| ["db0:", "db3:"].iter().all(|line| redis.call_words(&script).contains(line)))
        .unwrap();
}

#[test]
fn a_users_token_is_a_plain_password_in_hello() {
    let cluster = Cluster::start(&ONE);
    let token = add(&cluster, "", "ada", &["admin"]);
    let mut redis = Redis::connect(cluster.resp(0));
    assert!(redis.call(&format!("HELLO 3 AUTH default {token}x")).starts_with("-WRONGPASS"));
    redis.call(&format!("HELLO 3 AUTH default {token}"));
    assert_eq!(redis.call("ACL WHOAMI"), "ada");
}
