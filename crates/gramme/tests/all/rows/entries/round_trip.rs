//! Property test: whatever Redis clients have stored reads back unchanged after an export and import, and after a backup and restore.

use super::connect;
use crate::local::Local;
use gramme_testing::Redis;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The name of a command, and its arguments after the key.
type Command = (&'static str, Vec<Vec<u8>>);
/// The commands that create each key.
type Keys = BTreeMap<Vec<u8>, Vec<Command>>;

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let awkward = ["", "\0", "\u{fffd}", "\u{fffd}ff", "\"\\\n", "null", "{}", "-0", "007"];
    prop_oneof![
        1 => vec(any::<u8>(), 0..12),
        1 => prop::sample::select(awkward.to_vec()).prop_map(Vec::from),
        4 => "\\PC{1,8}".prop_map(String::into_bytes),
    ]
}

fn number(value: impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn pairs() -> impl Strategy<Value = Vec<Vec<u8>>> {
    vec([bytes(), bytes()], 1..4).prop_map(|pairs| pairs.concat())
}

fn sorted_set() -> impl Strategy<Value = Vec<Command>> {
    let edges = [f64::INFINITY, f64::NEG_INFINITY, f64::MAX, 5e-324, -0.0, 0.1, 7.0, 1e16];
    let score =
        prop_oneof![prop::sample::select(edges.to_vec()), prop::num::f64::NORMAL | prop::num::f64::NEGATIVE];
    let member = (score, bytes()).prop_map(|(score, member)| [format!("{score:e}").into_bytes(), member]);
    vec(member, 1..6).prop_map(|members| vec![("ZADD", members.concat())])
}

/// A stream that may have lost its last entries, or all, and may have a group with a pending entry.
fn stream() -> impl Strategy<Value = Vec<Command>> {
    let entries = btree_map((1..u64::MAX / 2, any::<u64>()), pairs(), 1..3);
    (entries, 0..3_usize, vec([bytes(), bytes()], 0..2)).prop_map(|(entries, deleted, groups)| {
        let id = |(ms, sequence): &(u64, u64)| format!("{ms}-{sequence}").into_bytes();
        let adds = entries.iter().map(|(at, fields)| ("XADD", [vec![id(at)], fields.clone()].concat()));
        let first = entries.keys().map(id).next().unwrap();
        let groups = groups.into_iter().flat_map(|[group, consumer]| {
            let claim = vec![group.clone(), consumer, number(0), first.clone(), "FORCE".into()];
            [("XGROUP CREATE", vec![group, first.clone()]), ("XCLAIM", claim)]
        });
        adds.chain(groups)
            .chain(entries.keys().rev().take(deleted).map(|at| ("XDEL", vec![id(at)])))
            .collect()
    })
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    let value = prop_oneof![
        bytes().prop_map(|value| vec![("SET", vec![value])]),
        vec(any::<i32>(), 1..4)
            .prop_map(|steps| steps.iter().map(|by| ("INCRBY", vec![number(by)])).collect()),
        pairs().prop_map(|pairs| vec![("HSET", pairs), ("HINCRBY", vec![b"the count".to_vec(), number(3)])]),
        vec(bytes(), 1..6).prop_map(|members| vec![("SADD", members)]),
        (vec(bytes(), 1..4), vec(bytes(), 1..4))
            .prop_map(|(tail, head)| vec![("RPUSH", tail), ("LPUSH", head)]),
        sorted_set(),
        stream(),
    ];
    (value, prop::option::of(4_000_000_000_000..1_u64 << 46)).prop_map(|(mut commands, expires_ms)| {
        commands.extend(expires_ms.map(|at| ("PEXPIREAT", vec![number(at)])));
        commands
    })
}

fn seeded<S: Strategy>(strategy: S) -> S::Value {
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[42; 32]);
    strategy.new_tree(&mut TestRunner::new_with_rng(ProptestConfig::default(), rng)).unwrap().current()
}

fn keys() -> Keys {
    let mut keys =
        seeded(btree_map(bytes().prop_filter("keys are not empty", |key| !key.is_empty()), commands(), 70));
    // Homes store a collection of this size in many rows.
    let large = (0..1000_u16).flat_map(|field| [field.to_le_bytes().to_vec(), number(field)]);
    keys.insert(b"a large hash".to_vec(), vec![("HSET", large.collect())]);
    keys
}

fn call(redis: &mut Redis, key: &[u8], (name, arguments): &Command) -> String {
    let reply = redis.call_words(
        &name.split(' ').map(Vec::from).chain([key.to_vec()]).chain(arguments.clone()).collect::<Vec<_>>(),
    );
    // Only GET returns a bare value, which may look like an error.
    assert!(*name == "GET" || !reply.starts_with('-'), "{name}: {reply}");
    reply
}

/// Returns the type, expiry and content of each key.
fn read_all(cluster: &Local, node: u16, database: u8, keys: &Keys) -> Vec<[String; 3]> {
    let mut redis = connect(cluster, node, database);
    let read = |key: &Vec<u8>| {
        let mut query = |name, arguments: &[&str]| {
            call(&mut redis, key, &(name, arguments.iter().copied().map(Vec::from).collect()))
        };
        let kind = query("TYPE", &[]);
        let content = match kind.as_str() {
            "+string" => query("GET", &[]),
            "+hash" => query("HGETALL", &[]),
            "+set" => query("SMEMBERS", &[]),
            "+zset" => query("ZRANGE", &["0", "-1", "WITHSCORES"]),
            "+list" => query("LRANGE", &["0", "-1"]),
            "+stream" => query("XINFO STREAM", &["FULL"]),
            other => panic!("{} has the type {other}", key.escape_ascii()),
        };
        [kind, query("PEXPIRETIME", &[]), content]
    };
    keys.keys().map(read).collect()
}

/// Returns each key's exported values, without the fields that differ between writes. They include the last ids of streams.
fn exported(cluster: &Local, bucket: &str) -> BTreeSet<String> {
    let file = cluster.ok(0, &["export", bucket], b"");
    let values = |line: &str| {
        let mut entry: Json = serde_json::from_str(line).unwrap();
        let stable = |value: &mut Json| {
            value.as_object_mut().unwrap().retain(|name, _| !["id", "time", "node"].contains(&name.as_str()));
            value.to_string()
        };
        let values: BTreeSet<String> =
            entry["values"].as_array_mut().unwrap().iter_mut().map(stable).collect();
        format!("{} {} {values:?}", entry["key"], entry["key_base64"])
    };
    file.lines().map(values).collect()
}

/// Writes siblings whose values and metadata contain arbitrary bytes.
fn write_siblings(cluster: &Local) {
    for (number, value) in seeded(vec(bytes(), 12)).into_iter().enumerate() {
        let options: [&[u8]; 10] =
            [b"BUCKET", b"carts", b"TYPE", b"a/\xff", b"META", b"by", b"\xfe", b"META", b"by", b"ann"];
        let options = options[..[2, 4, 7, 10][number % 4]].iter().map(|option| option.to_vec());
        let command = ("GRAMME.PUT", [value].into_iter().chain(options).collect());
        call(&mut connect(cluster, number as u16 % 3, 0), &[0xff, number as u8 % 5], &command);
    }
}

#[test]
fn keys_of_every_type_come_back_equal_through_export_and_through_backup() {
    let (source, keys) = (Local::start(3), keys());
    let mut clients = [0, 1, 2].map(|node| connect(&source, node, 0));
    for (number, (key, commands)) in keys.iter().enumerate() {
        commands.iter().for_each(|command| drop(call(&mut clients[number % 3], key, command)));
    }
    write_siblings(&source);
    let expected = read_all(&source, 1, 0, &keys);
    let (values, siblings) = (exported(&source, "default"), exported(&source, "carts"));
    assert_eq!(expected.iter().map(|[kind, ..]| kind).collect::<BTreeSet<_>>().len(), 6);
    for part in ["[length :0 ", " pel-count :1 "] {
        assert!(
            expected.iter().any(|[kind, _, content]| kind == "+stream" && content.contains(part)),
            "{part}"
        );
    }
    assert!(siblings.iter().any(|key| key.contains("meta_base64") && key.contains("content_type_base64")));

    let path = |name: &str| source.dir.path().join(name).to_str().unwrap().to_string();
    source.ok(2, &["export", "default", "--out", &path("default.jsonl")], b"");
    source.ok(2, &["export", "carts", "--out", &path("carts.jsonl")], b"");
    source.ok(1, &["backup", "create", &path("backups")], b"");
    drop(clients);

    let target = Local::start(3);
    target.ok(0, &["import", &path("default.jsonl"), "--bucket", "redis-db-3"], b"");
    // The second import replaces the keys' values, whatever their type.
    let mut redis = connect(&target, 1, 3);
    for key in keys.keys().step_by(4) {
        call(&mut redis, key, &("DEL", Vec::new()));
        call(&mut redis, key, &("RPUSH", vec![b"in the way".to_vec()]));
    }
    target.ok(1, &["import", &path("default.jsonl"), "--bucket", "redis-db-3"], b"");
    target.ok(2, &["import", &path("carts.jsonl"), "--bucket", "imported"], b"");
    target.ok(0, &["restore", &path("backups"), "--anew"], b"");

    let target = target.restart();
    for (database, bucket, with_siblings) in [(3, "redis-db-3", "imported"), (0, "default", "carts")] {
        let actual = read_all(&target, 2, database, &keys);
        for (key, (actual, expected)) in keys.keys().zip(actual.iter().zip(&expected)) {
            assert_eq!(actual, expected, "{bucket}/{}", key.escape_ascii());
        }
        assert_eq!(exported(&target, bucket), values, "{bucket}");
        assert_eq!(exported(&target, with_siblings), siblings, "{with_siblings}");
    }
}
