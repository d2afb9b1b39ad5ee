//! Tests of keyless commands in scripts.

use super::call_args;
use crate::cluster::{Cluster, ONE, THREE};
use crate::users::add;
use gramme_testing::{Redis, until};

fn eval(redis: &mut Redis, script: &str) -> String {
    call_args(redis, &["EVAL", script, "0"])
}

#[test]
fn a_script_reaches_the_subscribers_of_other_nodes() {
    let cluster = Cluster::start(&THREE);
    let [mut redis, mut plain, mut sharded] = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    plain.call("SUBSCRIBE news");
    sharded.call("SSUBSCRIBE news");
    let count =
        "return {redis.call('pubsub', 'numsub', 'news')[2], redis.call('pubsub', 'shardnumsub', 'news')[2]}";
    until(|| eval(&mut redis, count) == "[:1 :1]").expect("both subscribers are counted");
    // The script runs again for PUBSUB, and still publishes and counts once.
    let script = "redis.call('publish', 'news', redis.call('incr', 'n')) \
        redis.call('pubsub', 'channels') return redis.call('ping')";
    for number in 1..=2 {
        assert_eq!(eval(&mut redis, script), "+PONG");
        assert_eq!(plain.read_reply(), format!("[message news {number}]"));
    }
    eval(&mut redis, "redis.call('spublish', 'news', 'sharded') redis.call('publish', 'news', 'plain')");
    assert_eq!(
        [sharded.read_reply(), plain.read_reply()],
        ["[smessage news sharded]", "[message news plain]"]
    );
    assert_eq!(
        eval(&mut redis, "return redis.call('info', 'server'):match('redis_version:(%d+%.%d+)')"),
        "7.2"
    );
}

#[test]
fn a_script_that_lists_keys_sees_its_own_changes() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(1));
    let only_new = "local before = redis.call('randomkey') redis.call('set', 'new', 1) \
        return {before, redis.call('randomkey'), redis.call('dbsize'), redis.call('del', 'new'), redis.call('dbsize')}";
    assert_eq!(eval(&mut redis, only_new), "[(nil) new :1 :1 :0]");
    assert_eq!(eval(&mut redis, "for i = 1, 300 do redis.call('set', 'job:' .. i, i) end"), "(nil)");
    let remove_all = "redis.call('del', 'job:1') redis.call('set', 'job:2', 0) redis.call('rpush', 'job:new', 1) \
        local cursor, listed = '0', 0 \
        repeat \
            local page = redis.call('scan', cursor, 'match', 'job:*') \
            for _, key in ipairs(page[2]) do listed = listed + 1 redis.call('del', key) end \
            cursor = page[1] \
        until cursor == '0' \
        return {listed, redis.call('dbsize'), redis.call('randomkey')}";
    assert_eq!(eval(&mut redis, remove_all), "[:300 :0 (nil)]");
    assert_eq!(call_args(&mut Redis::connect(cluster.resp(2)), &["DBSIZE"]), ":0");
    assert!(eval(&mut redis, "return redis.pcall('scan', 'x')").starts_with("-ERR invalid cursor"));
    let endless = "redis.call('set', 'k', 1) for i = 1, 1e9 do redis.call('command', 'info', i) end";
    assert!(eval(&mut redis, endless).contains("256 distinct calls"));
    assert_eq!(redis.call("EXISTS k"), ":0");
}

#[test]
fn a_script_selects_and_flushes_databases() {
    let cluster = Cluster::start(&THREE);
    let (mut redis, mut other) = (Redis::connect(cluster.resp(0)), Redis::connect(cluster.resp(1)));
    assert_eq!(redis.call("MSET moved 1 stays 2"), "+OK");
    let moves = "local value = redis.call('getdel', 'moved') redis.call('select', 5) \
                 redis.call('mset', 'moved', value, 'new', 3) return redis.call('dbsize')";
    assert_eq!(eval(&mut redis, moves), ":2");
    assert_eq!(redis.call("MGET moved stays"), "[(nil) 2]", "the connection keeps its database");
    assert_eq!(other.call("SELECT 5"), "+OK");
    assert_eq!(other.call("MGET moved new"), "[1 3]");

    let refills = "redis.call('set', 'gone', 1) redis.call('flushdb') redis.call('set', 'new', 4)";
    assert_eq!(eval(&mut other, refills), "(nil)");
    assert_eq!((other.call("KEYS *"), redis.call("KEYS *")), ("[new]".into(), "[stays]".into()));

    let aborted = eval(&mut redis, "redis.call('flushall') redis.call('move', 'stays', 1)");
    assert!(aborted.contains("changed nothing"), "{aborted}");
    assert_eq!(other.call("GET new"), "4");
    assert_eq!(eval(&mut redis, "return redis.call('flushall', 'async')"), "+OK");
    assert_eq!((other.call("KEYS *"), redis.call("KEYS *")), ("[]".into(), "[]".into()));
    assert!(eval(&mut redis, "return redis.call('slowlog', 'len')").starts_with(':'));
}

#[test]
fn commands_without_keys_need_their_permissions() {
    let cluster = Cluster::start(&ONE);
    assert_eq!(Redis::connect(cluster.resp(0)).call("SET k zero"), "+OK");
    let admin = add(&cluster, "", "ada", &["admin"]);
    let full_access = add(&cluster, &admin, "whole", &["read:default", "write:default"]);
    let shop = add(&cluster, &admin, "shop", &["read:default/shop:", "write:default/shop:"]);
    let mut redis = Redis::connect(cluster.resp(0));
    until(|| redis.call(&format!("AUTH whole {full_access}")) == "+OK").expect("the node knows the user");
    let mut as_admin = Redis::connect(cluster.resp(0));
    assert_eq!(as_admin.call(&format!("AUTH ada {admin}")), "+OK");
    for call in
        ["'pubsub', 'channels'", "'publish', 'news', 1", "'select', 1", "'flushall'", "'slowlog', 'len'"]
    {
        let refused = eval(&mut redis, &format!("redis.call('del', 'k') redis.pcall({call})"));
        assert!(refused.contains("changed nothing") && refused.contains("permission"), "{call}: {refused}");
        let check = format!("return redis.acl_check_cmd({call})");
        assert_eq!(eval(&mut redis, &check), "(nil)", "{call}");
        assert_eq!(eval(&mut as_admin, &check), ":1", "{call}");
    }
    assert_eq!(redis.call("GET k"), "zero");
    until(|| redis.call(&format!("AUTH shop {shop}")) == "+OK").expect("the node knows the user");
    for call in ["'scan', 0", "'dbsize'", "'randomkey'", "'flushdb'"] {
        assert!(eval(&mut redis, &format!("return redis.call({call})")).starts_with("-NOPERM"), "{call}");
    }
    let check = "return {KEYS[1], redis.acl_check_cmd('get', KEYS[2]), redis.acl_check_cmd('get', 'k')}";
    assert_eq!(call_args(&mut redis, &["EVAL", check, "2", "shop:", "shop:1"]), "[shop: :1 (nil)]");
}

#[test]
fn replies_of_scripts_have_the_types_of_resp3() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let script = "return {{big_number = '12'}, {verbatim_string = {format = 'mkd', string = 'a'}}}";
    assert_eq!(eval(&mut redis, script), "[12 a]");
    let mut socket = std::net::TcpStream::connect(cluster.resp(0)).unwrap();
    std::io::Write::write_all(&mut socket, format!("HELLO 3\r\nEVAL \"{script}\" 0\r\nQUIT\r\n").as_bytes())
        .unwrap();
    let replies = std::io::read_to_string(socket).unwrap();
    assert!(replies.ends_with("*2\r\n(12\r\n=5\r\nmkd:a\r\n+OK\r\n"), "{replies}");
}
