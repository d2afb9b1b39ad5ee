//! Tests of strings, counters, hashes and sets.

use crate::cluster::{Cluster, ONE};
use crate::resp::transcript;
use gramme_testing::Redis;

#[test]
pub(crate) fn strings_behave_as_they_do_in_redis() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("PING", "+PONG"),
            ("ping hello", "hello"),
            ("ECHO hello", "hello"),
            ("GET k", "(nil)"),
            ("SET k v", "+OK"),
            ("GET k", "v"),
            ("set k w", "+OK"),
            ("GET k", "w"),
            ("EXISTS k k none", ":2"),
            ("MSET a 1 b 2 a 3", "+OK"),
            ("MGET a b none k", "[3 2 (nil) w]"),
            ("DBSIZE", ":3"),
            ("DEL a a b none", ":2"),
            ("DEL a", ":0"),
            ("GET a", "(nil)"),
            ("DBSIZE", ":1"),
            ("SET k v EX 100", "+OK"),
            ("SET k v px 100000", "+OK"),
            ("GET k", "v"),
        ],
    );
}

#[test]
fn a_value_is_read_and_changed_in_parts() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("APPEND k Hello", ":5"),
            ("APPEND k World", ":10"),
            ("STRLEN k", ":10"),
            ("STRLEN none", ":0"),
            ("GETRANGE k 0 4", "Hello"),
            ("GETRANGE k -5 -1", "World"),
            ("SUBSTR k 3 100", "loWorld"),
            ("GETRANGE k 4 3", ""),
            ("GETRANGE k -100 -200", ""),
            ("GETBIT k 0", ":0"),
            ("GETBIT k 1", ":1"),
            ("GETBIT k 79", ":0"),
            ("GETBIT k 4294967295", ":0"),
            ("GETBIT none 0", ":0"),
            ("ACL CAT bitmap", "[bitcount bitfield bitfield_ro bitop bitpos getbit setbit]"),
            ("GETBIT k 4294967296", "-ERR bit offset is not an integer or out of range"),
            ("GETBIT k 01", "-ERR bit offset is not an integer or out of range"),
            ("SETRANGE k 5 Gramme", ":11"),
            ("GET k", "HelloGramme"),
            ("SETRANGE zeros 2 x", ":3"),
            ("GET zeros", "\0\0x"),
            ("SETRANGE none 2 ", ":0"),
            ("SETRANGE k -1 x", "-ERR offset is out of range"),
            ("SETRANGE k 99999999 x", "-ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            ("GETSET k new", "HelloGramme"),
            ("GETEX k", "new"),
            ("GETDEL k", "new"),
            ("GETDEL k", "(nil)"),
            ("EXISTS k none", ":0"),
        ],
    );
}

#[test]
fn a_value_is_set_on_a_condition_and_the_one_before_returned() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("SETNX k 1", ":1"),
            ("SETNX k 2", ":0"),
            ("SET k 3 GET", "1"),
            ("SET k 4 NX GET", "3"),
            ("SET k 4 XX GET", "3"),
            ("SET none 1 XX GET", "(nil)"),
            ("MSETNX a 1 k 2", ":0"),
            ("MSETNX a 1 b 2 a 3", ":1"),
            ("MGET k a b none", "[4 3 2 (nil)]"),
            ("TOUCH a b none", ":2"),
            ("UNLINK a b none", ":2"),
            ("SET k v EX 10 KEEPTTL", "-ERR syntax error"),
            ("SET k v EX +10", "-ERR value is not an integer or out of range"),
            ("SETEX k 0 v", "-ERR invalid expire time in 'setex' command"),
            ("PSETEX k x v", "-ERR value is not an integer or out of range"),
        ],
    );
}

#[test]
fn clients_add_to_numbers_over_http() {
    let cluster = Cluster::start(&ONE);
    let add = |path: &str, headers: &[(&str, &str)]| cluster.request(0, "POST", path, headers, b"");
    assert_eq!(add("/v1/kv/default/hits?add=1", &[]).is(200).text(), "1");
    assert_eq!(add("/v1/kv/default?key=hits&add=41", &[]).is(200).text(), "42");
    for _ in 0..3 {
        let named = add("/v1/kv/default/hits?add=-2", &[("idempotency-key", "order 7")]);
        assert_eq!(named.is(200).text(), "40", "the addition has a name, so it counts once");
    }
    assert_eq!(cluster.get(0, "/v1/kv/default/hits").is(200).text(), "40");
    for (path, expected) in [
        ("/v1/kv/default/hits?add=1.5", "add is \"1.5\": use a 64-bit integer"),
        ("/v1/kv/default/hits?ad=1", "did you mean add?"),
        ("/v1/kv/carts/hits?add=1", "the bucket carts keeps siblings"),
    ] {
        let detail = add(path, &[]).problem(400);
        assert!(detail.contains(expected), "{path}: {detail}");
    }
    cluster.put(0, "/v1/kv/default/name", b"ann").is(204);
    assert!(add("/v1/kv/default/name?add=1", &[]).problem(400).contains("value is not an integer"));
}

#[test]
fn patch_keeps_the_text_of_numbers() {
    let cluster = Cluster::start(&ONE);
    let fields =
        br#"{"id": 123456789012345678901234, "price": 1.10, "ratio": 90.28571428571429, "far": -1e999}"#;
    cluster.request(0, "PATCH", "/v1/kv/default/h", &[], fields).is(204);
    let kept = "[123456789012345678901234 1.10 90.28571428571429 -1e999]";
    transcript(&mut Redis::connect(cluster.resp(0)), &[("HMGET h id price ratio far", kept)]);
}

#[test]
fn clients_change_fields_over_http() {
    let cluster = Cluster::start(&ONE);
    let patch = |path: &str, body: &str| cluster.request(0, "PATCH", path, &[], body.as_bytes());
    patch("/v1/kv/default/cart", r#"{"pen": "2", "ink": "1"}"#).is(204);
    patch("/v1/kv/default?key=cart", r#"{"ink": null, "cup": 3, "none": null}"#).is(204);
    let response = cluster.get(0, "/v1/kv/default/cart").is(200);
    assert_eq!(response.text(), r#"{"cup":"3","pen":"2"}"#);
    assert_eq!(response.header("content-type"), "application/json");
    transcript(&mut Redis::connect(cluster.resp(0)), &[("HGETALL cart", "[cup 3 pen 2]")]);
    for (path, body, expected) in [
        ("/v1/kv/default/cart", "[1]", "the body is not a JSON object"),
        (
            "/v1/kv/default/cart",
            r#"{"pen": {"red": 1}}"#,
            "the field \"pen\" is not a string, a number or null",
        ),
        ("/v1/kv/carts/ann", "{}", "the bucket carts keeps siblings"),
    ] {
        let detail = patch(path, body).problem(400);
        assert!(detail.contains(expected), "{path}: {detail}");
    }
    cluster.put(0, "/v1/kv/default/name", b"ann").is(204);
    assert!(patch("/v1/kv/default/name", r#"{"a": "b"}"#).problem(400).contains("WRONGTYPE"));
}

#[test]
pub(crate) fn hashes_and_sets_behave_as_they_do_in_redis() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("HSET u name ann city Ghent", ":2"),
            ("HSET u name bob age 7", ":1"),
            ("HGETALL u", "[age 7 city Ghent name bob]"),
            ("HMGET u name none", "[bob (nil)]"),
            ("TYPE u", "+hash"),
            ("EXPIRE u 1000", ":1"),
            ("HDEL u city none", ":1"),
            ("HINCRBY u age 5", ":12"),
            ("HSETNX u age 1", ":0"),
            ("TTL u", ":1000"),
            ("GET u", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("INCR u", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("SADD u x", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("RENAME u v", "+OK"),
            ("TTL v", ":1000"),
            ("HGET v name", "bob"),
            ("HDEL v name age", ":2"),
            ("EXISTS v", ":0"),
            ("SADD s a b c", ":3"),
            ("SADD s c d", ":1"),
            ("SREM s a x", ":1"),
            ("SMEMBERS s", "[b c d]"),
            ("SADD t c d e", ":3"),
            ("SINTER s t", "[c d]"),
            ("SDIFFSTORE s t s", ":1"),
            ("SMEMBERS s", "[e]"),
            ("SPOP s", "e"),
            ("TYPE s", "+none"),
            ("MULTI", "+OK"),
            ("DEL t", "+QUEUED"),
            ("SADD t z", "+QUEUED"),
            ("EXPIRE t 100", "+QUEUED"),
            ("EXEC", "[:1 :1 :1]"),
            ("SMEMBERS t", "[z]"),
            ("TTL t", ":100"),
            ("SET t text", "+OK"),
            ("GET t", "text"),
        ],
    );
    redis.call("HSET page views 3");
    for (kind, key) in [("hash", "page"), ("string", "t"), ("zset", "")] {
        let found = redis.call(&format!("SCAN 0 TYPE {kind} COUNT 1000"));
        let mut cursor = found.trim_start_matches('[').split(' ').next().unwrap_or_default().to_owned();
        let mut keys = found.clone();
        while cursor != "0" {
            let found = redis.call(&format!("SCAN {cursor} TYPE {kind} COUNT 1000"));
            cursor = found.trim_start_matches('[').split(' ').next().unwrap_or_default().to_owned();
            keys.push_str(&found);
        }
        let has_key = |key: &str| keys.contains(&format!("[{key}]"));
        assert_eq!((has_key("page"), has_key("t")), (key == "page", key == "t"), "{kind}: {keys}");
    }
    let page = cluster.get(0, "/v1/kv/default/page").is(200);
    assert_eq!((&*page.text(), page.header("content-type")), ("{\"views\":\"3\"}", "application/json"));
}

#[test]
pub(crate) fn clients_add_to_numbers() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    transcript(
        &mut redis,
        &[
            ("INCR k", ":1"),
            ("INCRBY k 41", ":42"),
            ("DECR k", ":41"),
            ("DECRBY k -9", ":50"),
            ("GET k", "50"),
            ("TTL k", ":-1"),
            ("EXPIRE k 1000", ":1"),
            ("INCR k", ":51"),
            ("TTL k", ":1000"),
            ("COPY k copy", ":1"),
            ("SET k 7", "+OK"),
            ("INCR k", ":8"),
            ("TTL k", ":-1"),
            ("INCR copy", ":52"),
            ("INCRBYFLOAT k 0.5", "8.5"),
            ("INCR k", "-ERR value is not an integer or out of range"),
            ("INCRBYFLOAT k x", "-ERR value is not a valid float"),
            ("SET f 0.1", "+OK"),
            ("INCRBYFLOAT f 0.2", "0.3"),
            ("INCRBYFLOAT f -1.05", "-0.75"),
            ("INCRBYFLOAT f 3.75e2", "374.25"),
            ("INCRBYFLOAT f -374.25", "0"),
            ("SET k 9223372036854775807", "+OK"),
            ("INCR k", "-ERR increment or decrement would overflow"),
            ("DECRBY k -9223372036854775808", "-ERR decrement would overflow"),
            ("DEL k", ":1"),
            ("INCR k", ":1"),
            ("MULTI", "+OK"),
            ("INCR k", "+QUEUED"),
            ("EXPIRE k 1000", "+QUEUED"),
            ("INCRBY k 2", "+QUEUED"),
            ("EXEC", "[:2 :1 :4]"),
            ("TTL k", ":1000"),
            ("GET k", "4"),
            ("SET k -9000000000000000000", "+OK"),
            ("MULTI", "+OK"),
            ("INCRBY k 9000000000000000000", "+QUEUED"),
            ("INCRBY k 9000000000000000000", "+QUEUED"),
            ("EXEC", "[:0 :9000000000000000000]"),
            ("GET k", "9000000000000000000"),
        ],
    );
}

/// Regression test: such a counter used to be lost, so MSETNX saw the key as absent.
#[test]
fn a_number_may_take_the_place_of_a_set_and_expire() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("SADD k a", ":1"),
            ("DEL k", ":1"),
            ("MULTI", "+OK"),
            ("INCRBY k 100", "+QUEUED"),
            ("PEXPIREAT k 1999999999001", "+QUEUED"),
            ("EXEC", "[:100 :1]"),
            ("GET k", "100"),
            ("MSETNX k 1 new 1", ":0"),
        ],
    );
}

/// Regression test: the TTL used to count from the moment of the write, a few milliseconds later.
#[test]
pub(crate) fn a_key_expires_exactly_when_its_client_says() {
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("INCR ready", ":1"),
            ("SET k v PXAT 1999999999001", "+OK"),
            ("PEXPIRETIME k", ":1999999999001"),
            ("PEXPIREAT k 1999999999001 GT", ":0"),
            ("PEXPIREAT k 1999999999001 LT", ":0"),
            ("APPEND k w", ":2"),
            ("RENAME k l", "+OK"),
            ("PEXPIRETIME l", ":1999999999001"),
            ("MULTI", "+OK"),
            ("SET k v", "+QUEUED"),
            ("PEXPIREAT k 1999999999002", "+QUEUED"),
            ("SADD s a", "+QUEUED"),
            ("PEXPIREAT s 1999999999003", "+QUEUED"),
            ("INCR n", "+QUEUED"),
            ("PEXPIREAT n 1999999999004", "+QUEUED"),
            ("EXEC", "[+OK :1 :1 :1 :1 :1]"),
            ("PEXPIRETIME k", ":1999999999002"),
            ("PEXPIRETIME s", ":1999999999003"),
            ("PEXPIRETIME n", ":1999999999004"),
        ],
    );
}

#[test]
fn faults_of_a_command_are_named_as_in_redis() {
    const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
    let cluster = Cluster::start(&ONE);
    transcript(
        &mut Redis::connect(cluster.resp(0)),
        &[
            ("SET k 123456789012345678", "+OK"),
            ("HSET h f 0x10 text x", ":2"),
            ("SADD s a", ":1"),
            ("INCRBYFLOAT k 1e3", "123456789012346678"),
            ("INCRBYFLOAT k x", "-ERR value is not a valid float"),
            ("INCRBYFLOAT k inf", "-ERR increment would produce NaN or Infinity"),
            ("INCRBYFLOAT h x", WRONG_TYPE),
            ("HINCRBYFLOAT h f -1.5", "14.5"),
            ("HINCRBYFLOAT h f nan", "-ERR value is not a valid float"),
            ("HINCRBYFLOAT h f inf", "-ERR value is NaN or Infinity"),
            ("HINCRBYFLOAT h text 1", "-ERR hash value is not a float"),
            ("GETEX k EX 100 EX 200", "123456789012346678"),
            ("TTL k", ":200"),
            ("GETEX k EX 100 PX 200", "-ERR syntax error"),
            ("GETEX k PERSIST EX 100", "-ERR syntax error"),
            ("GETEX k KEEPTTL", "-ERR syntax error"),
            ("SET k v PERSIST", "-ERR syntax error"),
            ("GETEX k PERSIST PERSIST", "123456789012346678"),
            ("TTL k", ":-1"),
            ("SSCAN k 0 COUNT x", WRONG_TYPE),
            ("SSCAN s 0 COUNT x", "-ERR value is not an integer or out of range"),
            ("SSCAN none 0 COUNT x", "[0 []]"),
            ("SSCAN k x COUNT x", "-ERR invalid cursor"),
            ("SSCAN s 01", "[0 [a]]"),
            ("SPOP s x", "-ERR value is out of range, must be positive"),
            ("SPOP s 1 2", "-ERR syntax error"),
            ("SRANDMEMBER s 1 2", "-ERR syntax error"),
            ("SELECT 16", "-ERR DB index is out of range"),
            (
                "SELECT 2147483648",
                "-ERR value is out of range, value must between -2147483648 and 2147483647",
            ),
            ("SELECT 9223372036854775808", "-ERR value is not an integer or out of range"),
        ],
    );
}
