//! Tests of short commands that demand huge replies or much work, and of cursors over large collections.

use super::call_args;
use crate::cluster::{Cluster, ONE, THREE};
use gramme_testing::Redis;
use std::collections::BTreeSet;

/// Sends a command that ends with many arguments.
fn call_many<S: AsRef<str>>(redis: &mut Redis, start: &[&str], rest: impl IntoIterator<Item = S>) -> String {
    let rest: Vec<S> = rest.into_iter().collect();
    call_args(redis, &start.iter().copied().chain(rest.iter().map(S::as_ref)).collect::<Vec<_>>())
}

fn words(reply: &str) -> impl Iterator<Item = &str> {
    reply.split(['[', ']', ' ']).filter(|word| !word.is_empty())
}

#[test]
fn commands_that_would_be_too_large_are_refused_and_the_connection_goes_on() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let large = "x".repeat(1_000_000);
    let numbers = || (0..2000).map(|number| number.to_string());
    call_args(&mut redis, &["HSET", "hash", "f", &large]);
    call_args(&mut redis, &["XADD", "stream", "1-1", "f", &large]);
    call_args(&mut redis, &["SET", "string", &large]);
    call_many(&mut redis, &["SADD", "set"], numbers());
    let mut refuses = |start: &[&str], rest: Vec<&str>, expected: &str| {
        let reply = call_many(&mut redis, start, rest);
        assert!(reply.starts_with("-ERR") && reply.contains(expected), "{start:?}: {reply:.200}");
    };
    refuses(&["HMGET", "hash"], vec!["f"; 200], "the reply would exceed");
    refuses(&["HRANDFIELD", "hash", "-200", "WITHVALUES"], vec![], "the reply would exceed");
    refuses(&["XREAD", "STREAMS"], [["stream"; 200], ["0"; 200]].concat(), "the reply would exceed");
    refuses(&["SRANDMEMBER", "set", "-3000000"], vec![], "the result would have more");
    refuses(&["SORT_RO", "set"], ["GET", "#"].repeat(2000), "the result would have more");
    for join in
        [&["SUNION"][..], &["SINTER"], &["SDIFF"], &["ZUNION", "5000"], &["ZINTERSTORE", "to", "5000"]]
    {
        refuses(join, vec!["set"; 5000], "would visit more than");
    }
    refuses(&["CONFIG", "GET"], vec![&large[..60_000]; 2], "bytes in total");
    let script = "redis.call('del', 'string') return redis.pcall('srandmember', 'set', -1000000)";
    refuses(&["EVAL", script, "0"], vec![], "changed nothing: in SRANDMEMBER");

    // The replies of a transaction count together, and so do its writes.
    for command in ["GET string", "SETRANGE key 999999 x"] {
        assert_eq!(redis.call("MULTI"), "+OK");
        assert_eq!(redis.call("DEL set"), "+QUEUED");
        for number in 0..200 {
            assert_eq!(redis.call(&command.replace("key", &format!("key{number}"))), "+QUEUED");
        }
        let reply = redis.call("EXEC");
        assert!(reply.contains("MiB") && reply.contains("not_applied"), "{command}: {reply:.200}");
    }
    assert_eq!(redis.call("EXISTS set string key0 to"), ":2");
}

#[test]
fn a_negative_count_gives_exactly_so_many_random_elements() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for (add, draw) in
        [("SADD s a", "SRANDMEMBER s"), ("HSET h a 1", "HRANDFIELD h"), ("ZADD z 1 a", "ZRANDMEMBER z")]
    {
        assert_eq!(redis.call(add), ":1");
        assert_eq!(words(&redis.call(&format!("{draw} -12000"))).count(), 12_000, "{draw}");
    }
}

#[test]
fn a_scan_of_a_collection_goes_on_at_any_node_and_after_a_restart() {
    let mut cluster = Cluster::start(&THREE);
    let names = || (0..600).map(|number| format!("member:{number}"));
    let mut writer = Redis::connect(cluster.resp(0));
    assert_eq!(call_many(&mut writer, &["SADD", "s"], names()), ":600");
    assert_eq!(call_many(&mut writer, &["HSET", "h"], names().flat_map(|name| [name, "1".into()])), ":600");
    assert_eq!(call_many(&mut writer, &["ZADD", "z"], names().flat_map(|name| ["1".into(), name])), ":600");
    cluster.stop(2);
    cluster.restart(2);
    cluster.wait_connected(&[0, 1, 2]);
    let mut readers = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    for (scan, remove, key) in [("SSCAN", "SREM", "s"), ("HSCAN", "HDEL", "h"), ("ZSCAN", "ZREM", "z")] {
        let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
        for node in (0..3).cycle() {
            let page = call_args(&mut readers[node], &[scan, key, &cursor, "COUNT", "50"]);
            let found: Vec<&str> = words(&page).filter(|word| word.starts_with("member:")).collect();
            cursor = words(&page).next().unwrap().parse::<u64>().expect(&page).to_string();
            seen.extend(found.iter().map(|name| name.to_string()));
            if cursor == "0" {
                break;
            }
            assert_eq!(found.len(), 50, "{scan}");
            // Removing what was returned must not make the scan skip others.
            assert_eq!(call_many(&mut writer, &[remove, key], &found[..5]), ":5");
        }
        assert_eq!(seen, names().collect(), "{scan}");
    }
}
