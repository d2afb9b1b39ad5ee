//! Tests of `POST ?ttl=`, which changes when a key expires.

use crate::cluster::{Cluster, ONE, THREE};
use crate::resp::transcript;
use gramme_testing::Redis;

#[test]
pub(crate) fn every_type_gets_and_loses_an_expiry_and_keeps_its_value() {
    let cluster = Cluster::start(&THREE);
    let mut redis = Redis::connect(cluster.resp(0));
    for command in ["SET text v", "INCRBY counter 5", "HSET hash f v", "XADD stream 1-1 f v"] {
        redis.call(command);
        let key = command.split(' ').nth(1).unwrap();
        cluster.request(1, "POST", &format!("/v1/kv/default/{key}?ttl=3600"), &[], b"").is(204);
        let seconds: u32 = redis.call(&format!("TTL {key}"))[1..].parse().unwrap();
        assert!((3000..=3600).contains(&seconds), "{key}: {seconds}");
        cluster.request(2, "POST", &format!("/v1/kv/default?key={key}&ttl=0"), &[], b"").is(204);
        assert_eq!(redis.call(&format!("TTL {key}")), ":-1");
    }
    transcript(
        &mut redis,
        &[("GET text", "v"), ("INCR counter", ":6"), ("HGETALL hash", "[f v]"), ("XLEN stream", ":1")],
    );
}

#[test]
fn the_expiry_of_a_value_keeps_its_metadata_and_respects_conditions_and_siblings() {
    let cluster = Cluster::start(&ONE);
    let expire = |query: &str, headers: &[(&str, &str)]| {
        cluster.request(0, "POST", &format!("/v1/kv/carts/ann?{query}"), headers, b"")
    };
    expire("ttl=60", &[]).problem(404);
    let attributes = [("content-type", "image/png"), ("gramme-meta-owner", "ann")];
    let written = cluster.request(0, "PUT", "/v1/kv/carts/ann", &attributes, b"\xff").is(204);
    let unchanged = [("if-match", written.header("etag"))];
    expire("ttl=3600", &unchanged).is(204);
    let read = cluster.get(0, "/v1/kv/carts/ann").is(200);
    assert_eq!(attributes.map(|(name, _)| (name, read.header(name))), attributes);
    assert!(read.find("gramme-expires").is_some());
    expire("ttl=0", &unchanged).problem(412);
    assert!(expire("ttl=-1", &[]).problem(400).contains("whole seconds"));
    assert!(expire("ttl=1&add=1", &[]).problem(400).contains("cannot be combined"));
    cluster.put(0, "/v1/kv/carts/ann", b"other").is(204);
    assert!(expire("ttl=60", &[]).problem(409).contains("merge them first"));
}

#[test]
fn a_key_may_expire_at_the_end_of_the_year_9999() {
    let cluster = Cluster::start(&ONE);
    let mut redis = Redis::connect(cluster.resp(0));
    for command in ["SET k v EXAT 253402300799", "SADD s a", "EXPIREAT s 253402300799"] {
        assert!(!redis.call(command).starts_with('-'), "{command}");
    }
    assert_eq!(["k", "s"].map(|key| redis.call(&format!("EXPIRETIME {key}"))), [":253402300799"; 2]);
}
