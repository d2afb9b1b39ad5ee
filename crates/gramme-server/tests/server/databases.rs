//! Tests of Redis databases (SELECT, FLUSHDB), and of renaming and copying keys.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;

#[test]
fn databases_are_apart_and_the_same_at_every_node() {
    let cluster = Cluster::start(&THREE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[("SELECT 15", "+OK"), ("SET k fifteen", "+OK"), ("SELECT 0", "+OK"), ("SET k zero", "+OK")],
    );
    for node in [1, 2] {
        transcript(
            &mut Redis::connect(cluster.resp(node)),
            &[
                ("SELECT 15", "+OK"),
                ("GET k", "fifteen"),
                ("KEYS *", "[k]"),
                ("MULTI", "+OK"),
                ("SELECT 0", "+QUEUED"),
                ("GET k", "+QUEUED"),
                ("EXEC", "[+OK zero]"),
                ("GET k", "zero"),
                ("SELECT 15", "+OK"),
                ("RESET", "+RESET"),
                ("GET k", "zero"),
            ],
        );
    }
    let settings = cluster.get(2, "/v1/buckets/redis-db-15").is(200).json();
    assert_eq!(settings["mode"], "lww");
    assert_eq!(cluster.get(2, "/v1/kv/redis-db-15/k").is(200).text(), "fifteen");
}

#[test]
fn a_bucket_that_keeps_siblings_does_not_become_a_database() {
    let cluster = Cluster::start(&ONE);
    for value in [b"a", b"b"] {
        cluster.put(0, "/v1/kv/redis-db-1/k", value).is(204);
    }
    let mut redis = Redis::connect(cluster.resp(0));
    let refused = redis.call("SELECT 1");
    assert!(refused.contains("in the bucket redis-db-1, which is in use and keeps siblings"), "{refused}");
    assert_eq!(redis.call("SET k c"), "+OK");
    cluster.get(0, "/v1/kv/redis-db-1/k").is(409);
    assert_eq!(cluster.get(0, "/v1/kv/default/k").text(), "c", "the client is where it was");
}

#[test]
fn no_setting_closes_a_database() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    let set = |number: usize, body: &str| {
        cluster.put(0, &format!("/v1/buckets/redis-db-{number}"), body.as_bytes())
    };
    for (number, body) in
        (1..).zip([r#"{"evict": "lru"}"#, r#"{"ttl": 60}"#, r#"{"w": "all"}"#, r#"{"keys_max": 9}"#])
    {
        set(number, r#"{"mode": "siblings"}"#).is(400);
        set(number, body).is(200);
        assert!(set(number, r#"{"mode": "siblings"}"#).problem(400).contains("which SELECT refuses"));
        transcript(&mut redis, &[(&format!("SELECT {number}"), "+OK"), ("HSET h f v", ":1")]);
    }
    cluster.put(0, "/v1/buckets/redis-db-9?restore=1", br#"{"mode": "siblings", "ttl": 60}"#).is(200);
}

#[test]
fn a_name_that_misses_a_database_is_refused_unless_its_bucket_is_in_use() {
    let cluster = Cluster::start(&ONE);
    for (name, advice) in
        [("redis-db-0", "bucket default"), ("redis-db1", "bucket redis-db-1"), ("redis-db-16", "redis-db-15")]
    {
        let set = cluster.put(0, &format!("/v1/buckets/{name}"), br#"{"ttl": 60}"#);
        for refused in [
            set,
            cluster.put(0, &format!("/v1/kv/{name}/k"), b"v"),
            cluster.get(0, &format!("/v1/kv/{name}")),
        ] {
            assert!(refused.problem(400).ends_with(advice), "{name}");
        }
    }
    cluster.put(0, "/v1/buckets/redis-db-0?restore=1", br#"{"ttl": 600}"#).is(200);
    cluster.put(0, "/v1/kv/redis-db-0/k", b"v").is(204);
    cluster.put(0, "/v1/buckets/redis-db-0", br#"{"ttl": 0}"#).is(200);
    cluster.get(0, "/v1/buckets/redis-db-0").is(200);
    assert_eq!(cluster.get(0, "/v1/kv/redis-db-0/k").is(200).text(), "v");
    cluster.request(0, "POST", "/v1/buckets/redis-db-0/remove", &[], b"").is(200);
    cluster.put(0, "/v1/buckets/redis-db-0", br#"{"ttl": 60}"#).is(400);
}

#[test]
pub(crate) fn a_database_is_emptied_and_the_others_keep_what_they_have() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for database in ["SELECT 0", "SELECT 1", "SELECT 2"] {
        assert_eq!(redis.call(database), "+OK");
        for key in 0..100 {
            assert_eq!(redis.call(&format!("SET {key} 1")), "+OK");
        }
    }
    transcript(
        &mut redis,
        &[
            ("FLUSHDB BANANA", "-ERR syntax error"),
            ("FLUSHDB", "+OK"),
            ("DBSIZE", ":0"),
            ("SELECT 1", "+OK"),
            ("DBSIZE", ":100"),
            ("FLUSHALL ASYNC", "+OK"),
            ("DBSIZE", ":0"),
            ("SELECT 0", "+OK"),
            ("DBSIZE", ":0"),
        ],
    );
}

#[test]
pub(crate) fn a_key_goes_to_another_name_with_its_time_to_live() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("RENAME a b", "-ERR no such key"),
            ("RENAMENX a b", "-ERR no such key"),
            ("COPY a b", ":0"),
            ("SETEX a 1000 1", "+OK"),
            ("SET b 2", "+OK"),
            ("RENAMENX a b", ":0"),
            ("RENAMENX a a", ":0"),
            ("RENAME a a", "+OK"),
            ("RENAME a b", "+OK"),
            ("MGET a b", "[(nil) 1]"),
            ("TTL b", ":1000"),
            ("COPY b b", "-ERR source and destination objects are the same"),
            ("COPY b c", ":1"),
            ("SET b 3", "+OK"),
            ("COPY b c", ":0"),
            ("COPY b c BANANA", "-ERR syntax error"),
            ("COPY b c REPLACE", ":1"),
            ("MGET b c", "[3 3]"),
            ("TTL c", ":-1"),
            ("MULTI", "+OK"),
            ("SET x 1", "+QUEUED"),
            ("RENAME x y", "+QUEUED"),
            ("RENAME x z", "+QUEUED"),
            ("EXEC", "[+OK +OK -ERR no such key]"),
            ("MGET x y z", "[(nil) 1 (nil)]"),
            ("MEMORY USAGE none", "(nil)"),
            ("MEMORY USAGE y", ":102"),
            ("MEMORY USAGE y SAMPLES 0", ":102"),
            ("MEMORY USAGE", "-ERR wrong number of arguments for 'memory|usage' command"),
        ],
    );
}
