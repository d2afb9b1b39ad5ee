//! `gramme export` to Redis: exit code 0 means that both sides are equal.

use super::connect;
use super::servers::{Connection, RedisServer, skips_without_redis_server};
use crate::local::{Local, output_text};
use gramme_testing::until;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value as Json, json};

const WRITES: &str = "SET text pen PXAT 4000000000123; INCRBY number 7; RPUSH list a b a; SADD set 7; HSET hash a 1; \
    ZADD sorted 1.5 a -inf b; PFADD visitors a b c; XADD stream 1-1 a 1; XADD stream 2-1 b 2; XGROUP CREATE stream g 0; \
    XREADGROUP GROUP g ann COUNT 1 STREAMS stream >";

fn read_all(client: &mut Connection) -> Vec<Json> {
    let reads = "DBSIZE; GET text; PEXPIRETIME text; GET number; LRANGE list 0 -1; SMEMBERS set; HGETALL hash; \
        ZRANGE sorted 0 -1 WITHSCORES; PFCOUNT visitors; XRANGE stream - +; XPENDING stream g";
    reads.split("; ").map(|read| client.call(read)).collect()
}

fn export(gramme: &Local, arguments: &[&str], code: i32) -> String {
    let output = gramme.run(0, &[&["export"], arguments].concat(), b"");
    assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    output_text(&output)
}

#[test]
fn redis_loads_an_exported_file() {
    if skips_without_redis_server() {
        return;
    }
    let gramme = Local::start(1);
    connect(&gramme, 0).run(WRITES);
    let dir = gramme.dir.path().to_str().unwrap();
    export(&gramme, &["default", "--out", &format!("{dir}/dump.rdb")], 0);
    let mut redis = RedisServer::start(&["--dir", dir]);
    assert_eq!(read_all(&mut redis.client), read_all(&mut connect(&gramme, 0)));
}

#[test]
fn a_copy_follows_the_bucket_and_is_verified_at_ctrl_c() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    let (mut source, url, cursor) = (connect(&gramme, 0), redis.url(), gramme.dir.path().join("cursor"));
    source.run(WRITES);
    redis.client.run("SET foreign 1");
    assert!(
        export(&gramme, &["default", "--to", &url, "--replace"], 1)
            .contains("gramme bucket set default feed=")
    );
    gramme.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    assert!(export(&gramme, &["default", "--to", &url], 1).contains("has keys: --replace deletes them"));
    assert_eq!(redis.client.call("KEYS *"), json!(["foreign"]));

    let arguments = ["default", "--to", &url, "--cursor", cursor.to_str().unwrap()];
    export(&gramme, &[&arguments[..], &["--replace"]].concat(), 0);
    assert_eq!(read_all(&mut redis.client), read_all(&mut source));

    let mut follower = gramme.begin(0, &[&["export", "--follow"], &arguments[..]].concat());
    let mut remarks = std::io::BufRead::lines(std::io::BufReader::new(follower.stderr.take().unwrap()));
    assert!(remarks.any(|line| line.unwrap().contains("has caught up")));
    source.run("DEL list; INCR number");
    until(|| redis.client.call("GET number") == "8").unwrap();
    source.run("XACK stream g 1-1");
    kill_process(Pid::from_child(&follower), Signal::INT).unwrap();
    assert!(follower.wait().unwrap().success(), "{:?}", Vec::from_iter(remarks));
    assert_eq!(read_all(&mut redis.client), read_all(&mut source));

    redis.client.run("SET number 9");
    assert!(export(&gramme, &arguments, 1).contains("number: its copy is missing or differs"));
    redis.client.run("SET number 8; SET foreign 1");
    assert!(export(&gramme, &arguments, 1).contains("1 key that the bucket lacks, such as foreign"));

    redis.client.run("DEL foreign text");
    assert!(export(&gramme, &arguments, 1).contains("text: its copy was missing"));
    export(&gramme, &arguments, 0);
    redis.client.run("FLUSHDB");
    assert!(export(&gramme, &arguments, 0).contains("is empty: the copy starts over"));
    assert_eq!(read_all(&mut redis.client), read_all(&mut source));
}

#[test]
fn a_cursor_file_destroys_no_key_that_its_export_has_not_written() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut first, mut other) = (Local::start(1), RedisServer::start(&[]), RedisServer::start(&[]));
    let (mut source, cursor) = (connect(&gramme, 0), gramme.dir.path().join("cursor"));
    let export_to = |url: &str, code| {
        export(&gramme, &["default", "--to", url, "--cursor", cursor.to_str().unwrap()], code)
    };
    gramme.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    source.run("SET old 1");
    export_to(&first.url(), 0);
    other.client.run("SET old theirs");
    assert!(export_to(&other.url(), 1).contains("the cursor file belongs to the copy of default in"));

    // An interrupted copy starts over, beside keys that an application has written too early.
    std::fs::write(&cursor, "{}").unwrap();
    source.run("DEL old; SET both ours; SET new 1");
    first.client.run("SET both theirs; SET foreign 1");
    assert!(export_to(&first.url(), 1).contains("both: the server has a key of this name"));
    assert_eq!(first.client.call("MGET old new both foreign"), json!([null, "1", "theirs", "1"]));

    // Release 0.3.0 wrote only the cursors.
    std::fs::remove_file(gramme.dir.path().join("cursor.keys")).unwrap();
    first.client.run("DEL foreign; SET both ours");
    source.run("SET new 2");
    export_to(&first.url(), 0);
    std::fs::write(&cursor, "{}").unwrap();
    assert!(export_to(&other.url(), 1).contains("--replace deletes them all"));
    assert_eq!(other.client.call("GET old"), "theirs");
}

/// Regression test: the export started over forever, since it still listed the partitions of the deleted keys.
#[test]
fn a_follower_whose_copy_is_empty_gets_past_a_reset() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    let mut source = connect(&gramme, 0);
    gramme.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    source.run("SET old 1");
    let mut follower = gramme.begin(0, &["export", "default", "--follow", "--to", &redis.url()]);
    until(|| redis.client.call("DBSIZE") == 1).unwrap();
    source.run("DEL old");
    until(|| redis.client.call("DBSIZE") == 0).unwrap();
    gramme.ok(0, &["bucket", "set", "default", "consistency=strict"], b"");
    source.run("SET new 2");
    let copied = until(|| redis.client.call("GET new") == "2");
    follower.kill().unwrap();
    let output = follower.wait_with_output();
    assert!(copied.is_ok(), "{output:?}");
}

#[test]
fn a_follower_reconnects_and_copies_a_stream_that_releases_encode_differently() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    let mut source = connect(&gramme, 0);
    gramme.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    let mut follower = gramme.begin(0, &["export", "default", "--follow", "--to", &redis.url()]);
    let mut remarks = std::io::BufRead::lines(std::io::BufReader::new(follower.stderr.take().unwrap()));
    assert!(remarks.any(|line| line.unwrap().contains("has caught up")));
    redis.client.run("CLIENT KILL TYPE normal");
    source.run(&format!("XADD events 1-1 body {}; XADD events 1-2 body y", "x".repeat(16_378)));
    until(|| redis.client.call("XLEN events") == 2).unwrap();
    kill_process(Pid::from_child(&follower), Signal::INT).unwrap();
    assert!(follower.wait().unwrap().success(), "{:?}", Vec::from_iter(remarks));
    assert_eq!(redis.client.call("XRANGE events - +"), source.call("XRANGE events - +"));
    let file = gramme.dir.path().join("dump.rdb");
    assert!(export(&gramme, &["default", "--out", file.to_str().unwrap()], 1).contains("the stream events"));
    assert!(!file.exists());
    export(&gramme, &["default", "--out", file.to_str().unwrap(), "--older-redis"], 0);
}

#[test]
fn an_export_to_its_own_cluster_deletes_nothing() {
    let gramme = Local::start(1);
    gramme.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    connect(&gramme, 0).run("SET precious 1");
    let url = format!("redis://127.0.0.1:{}", gramme.port + 1);
    assert!(export(&gramme, &["default", "--to", &url, "--replace"], 1).contains("is a node of Gramme"));
    assert_eq!(connect(&gramme, 0).call("GET precious"), "1");
}

#[test]
fn what_redis_cannot_hold_is_named_and_counted() {
    if skips_without_redis_server() {
        return;
    }
    let (gramme, mut redis) = (Local::start(1), RedisServer::start(&[]));
    let (url, file) = (redis.url(), gramme.dir.path().join("carts.rdb"));
    let put = |key: &str, headers: &[(&str, &str)], value: &str| {
        let address = ([127, 0, 0, 1], gramme.port).into();
        gramme_testing::http(address, "PUT", &format!("/v1/kv/carts/{key}"), headers, value.as_bytes())
            .is(204);
    };
    gramme.ok(0, &["bucket", "set", "carts", "feed=3600"], b"");
    let destinations =
        [&["carts", "--to", &url, "--replace"][..], &["carts", "--out", file.to_str().unwrap()]];
    put("typed", &[("content-type", "text/csv")], "a,b");
    for arguments in destinations {
        assert!(export(&gramme, arguments, 1).contains("such as typed: --drop-metadata accepts that"));
        export(&gramme, &[arguments, &["--drop-metadata"]].concat(), 0);
    }
    put("ann", &[], "pen");
    put("ann", &[], "ink");
    for arguments in destinations {
        assert!(export(&gramme, arguments, 3).contains("ann"));
    }
    assert_eq!(redis.client.call("KEYS *"), json!(["typed"]));
}
