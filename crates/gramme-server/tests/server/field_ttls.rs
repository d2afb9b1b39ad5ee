//! Tests of the TTLs of a hash's fields.

use crate::cluster::{Cluster, THREE};
use crate::resp::transcript;
use gramme_testing::{Redis, until};

#[test]
pub(crate) fn fields_expire_at_all_nodes_and_the_last_one_takes_the_key() {
    let cluster = Cluster::start(&THREE);
    let [mut first, mut second, mut subscriber] = [0, 1, 2].map(|node| Redis::connect(cluster.resp(node)));
    transcript(
        &mut first,
        &[
            ("HSETEX h PXAT 4000000000123 FIELDS 3 a 1 b 2 c 3", ":1"),
            ("HINCRBY h a 1", ":2"),
            ("HSET h c 4", ":0"),
            ("RENAME h g", "+OK"),
            ("CONFIG SET notify-keyspace-events Khg", "+OK"),
        ],
    );
    assert_eq!(second.call("HPEXPIRETIME g FIELDS 4 a b c d"), "[:4000000000123 :4000000000123 :-1 :-2]");
    until(|| second.call("CONFIG GET notify-keyspace-events").contains('K')).unwrap();
    subscriber.call("SUBSCRIBE __keyspace@0__:g");
    let mut expect = |events: &[&str]| {
        events.iter().for_each(|event| {
            assert_eq!(subscriber.read_reply(), format!("[message __keyspace@0__:g {event}]"))
        });
    };
    assert_eq!(second.call("HPEXPIRE g 200 FIELDS 1 a"), "[:1]");
    expect(&["hexpire", "hexpired"]);
    transcript(&mut first, &[("HGETALL g", "[b 2 c 4]"), ("HLEN g", ":2"), ("HGET g a", "(nil)")]);
    assert_eq!(cluster.get(2, "/v1/kv/default/g").is(200).text(), r#"{"b":"2","c":"4"}"#);
    assert_eq!(first.call("HGETEX g PX 200 FIELDS 2 b c"), "[2 4]");
    expect(&["hexpire", "hexpired", "del"]);
    transcript(&mut second, &[("EXISTS g", ":0"), ("DBSIZE", ":0"), ("RPUSH g a", ":1")]);
}

#[test]
pub(crate) fn expired_fields_of_a_large_hash_are_removed_without_a_reader() {
    let cluster = Cluster::start(&THREE);
    let [mut first, mut second] = [0, 1].map(|node| Redis::connect(cluster.resp(node)));
    let fields = |name: &str| (0..3000).map(|number| format!(" {name}{number} 1")).collect::<String>();
    assert_eq!(first.call(&format!("HSETEX kept EX 9000 FIELDS 3000{}", fields("a"))), ":1");
    for key in ["kept", "gone"] {
        assert_eq!(first.call(&format!("HSETEX {key} PX 300 FIELDS 3000{}", fields("b"))), ":1");
    }
    until(|| second.call("KEYS *") == "[kept]").unwrap();
    transcript(
        &mut second,
        &[("HLEN kept", ":3000"), ("HMGET kept a7 b7", "[1 (nil)]"), ("HPERSIST kept FIELDS 1 a7", "[:1]")],
    );
}

#[test]
fn a_node_that_missed_an_extension_does_not_remove_the_field() {
    let mut cluster = Cluster::start(&crate::cluster::ClusterConfig { engine: "log", ..THREE });
    let mut redis = Redis::connect(cluster.resp(0));
    assert_eq!(redis.call("HSETEX h EX 9000 FIELDS 2 extended 1 short 1"), ":1");
    assert_eq!(redis.call("HPEXPIRE h 2500 FIELDS 2 extended short"), "[:1 :1]");
    cluster.stop(2);
    // On a very busy machine, the field has expired already.
    let expected = if redis.call("HPERSIST h FIELDS 1 extended") == "[:1]" { "[extended]" } else { "[]" };
    until(|| redis.call("HKEYS h") == expected).unwrap();
    cluster.restart(2);
    cluster.wait_connected(&[0, 1, 2]);
    cluster.stop(0);
    let mut redis = Redis::connect(cluster.resp(2));
    let mut reply = String::new();
    until(|| {
        reply = redis.call("HKEYS h");
        !reply.starts_with('-')
    })
    .unwrap();
    assert_eq!(reply, expected);
}
