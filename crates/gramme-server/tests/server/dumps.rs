//! Tests of DUMP and RESTORE. `gramme-rdb` tests the payloads of Redis.

use crate::cluster::{Cluster, THREE, with_strict_default};
use gramme_testing::Redis;

/// Copies a key inside a script, since the test's client cannot return bytes.
fn copy(redis: &mut Redis, from: &str, arguments: &str) -> String {
    let script = "local payload = redis.call('dump', KEYS[1]) \
        return redis.pcall('restore', ARGV[1], ARGV[2], payload, unpack(ARGV, 3))";
    redis.call_words(&Vec::from_iter(["EVAL", script, "1", from].into_iter().chain(arguments.split(' '))))
}

#[test]
fn every_type_is_restored_and_can_be_changed_at_another_node() {
    let cluster = Cluster::start(&THREE);
    let [mut redis, mut other] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
    let members: String = (0..3000).map(|member| format!(" {member} m{member}")).collect();
    for (writes, change, read) in [
        ("INCRBY # 7", "INCR #", "GET #"),
        ("PFADD # a b", "PFADD # c", "PFCOUNT #"),
        ("RPUSH # a b a", "LPUSH # z", "LRANGE # 0 -1"),
        ("SADD # a b", "SREM # a", "SMEMBERS #"),
        (
            "HSET # a 1 b 2;HPEXPIREAT # 4000000000000 FIELDS 1 a",
            "HINCRBY # a 1",
            "HPEXPIRETIME # FIELDS 2 a b",
        ),
        (&format!("ZADD #{members}"), "ZINCRBY # -9 m3", "ZRANGE # 0 -1 WITHSCORES"),
        (
            "XADD # 1-1 a 1;XADD # 2-1 b 2;XGROUP CREATE # g 0;XREADGROUP GROUP g ann COUNT 1 STREAMS # >",
            "XREADGROUP GROUP g bob STREAMS # >",
            "XPENDING # g",
        ),
    ] {
        redis.call("DEL original");
        writes.split(';').for_each(|write| _ = redis.call(&write.replace('#', "original")));
        assert_eq!(copy(&mut redis, "original", "copy 0 REPLACE"), "+OK");
        let [expected, found] = ["original", "copy"].map(|key| {
            other.call(&change.replace('#', key));
            redis.call(&read.replace('#', key))
        });
        assert!(found == expected && !found.starts_with('-'), "{read}: {found}");
    }
}

#[test]
fn every_type_is_restored_in_a_strict_bucket() {
    with_strict_default(every_type_is_restored_and_can_be_changed_at_another_node);
}

#[test]
fn restore_sets_the_expiry_and_changes_nothing_if_it_fails() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    redis.call("MSET pen blue ink red");
    assert_eq!(redis.call("DUMP cup"), "(nil)");
    assert_eq!(copy(&mut redis, "pen", "ink 0"), "-BUSYKEY Target key name already exists.");
    assert_eq!(copy(&mut redis, "pen", "ink -1 REPLACE"), "-ERR Invalid TTL value, must be >= 0");
    assert_eq!(
        redis.call("RESTORE ink 0 not-a-payload REPLACE"),
        "-ERR DUMP payload version or checksum are wrong"
    );
    assert_eq!(redis.call("GET ink"), "red");

    assert_eq!(copy(&mut redis, "pen", "cup 4000000000000 ABSTTL IDLETIME 5"), "+OK");
    assert_eq!(redis.call("PEXPIRETIME cup"), ":4000000000000");
    assert_eq!(copy(&mut redis, "pen", "ink 1 ABSTTL REPLACE"), "+OK");
    assert_eq!(redis.call("EXISTS ink"), ":0");
}
