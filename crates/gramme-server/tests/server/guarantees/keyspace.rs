//! Guarantees that are not about a single Redis key: HTTP's siblings, and commands over the whole keyspace.

use super::{call, eventually, healthy_and_with_a_node_down, race, stop_and_wait};
use crate::cluster::{Cluster, ClusterConfig, THREE};
use gramme_testing::Redis;

/// Returns all keys that a full SCAN finds, sorted.
pub(super) fn scan(client: &mut Redis) -> Vec<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        let reply = call(client, &format!("SCAN {cursor} COUNT 1000"));
        assert!(reply.starts_with('['), "{reply}");
        let mut words = reply.split(['[', ']', ' ']).filter(|word| !word.is_empty()).map(str::to_owned);
        cursor = words.next().unwrap();
        keys.extend(words);
        if cursor == "0" {
            keys.sort();
            return keys;
        }
    }
}

#[test]
pub(crate) fn commands_over_all_keys_see_every_acknowledged_key() {
    healthy_and_with_a_node_down(|clients| {
        race(clients, ["MSET a 1 b 2", "SADD c x", "INCR d"]);
        assert_eq!(scan(&mut clients[1]), ["a", "b", "c", "d"]);
        assert_eq!(race(clients, ["KEYS c*", "DBSIZE"]), ["[c]", ":4"]);
        assert_eq!(call(&mut clients[2], "FLUSHDB"), "+OK");
        assert_eq!(race(clients, ["EXISTS a b c d", "DBSIZE"]), [":0", ":0"]);
    });
}

/// Writes so many keys of several types that the homes flush them by partition, and a large set.
fn fill(client: &mut Redis) {
    let writes =
        (0..600).map(|n| format!("SET s{n} x EX 1000; HSET h{n} old x; INCRBY c{n} 100; RPUSH l{n} old"));
    let members: String = (0..2000).map(|n| format!(" {n}")).collect();
    let commands = writes.chain([format!("SADD large{members}")]).collect::<Vec<_>>().join("; ");
    super::send(client, &commands);
    for command in commands.split("; ") {
        let reply = client.read_reply();
        assert!(!reply.starts_with('-'), "{command:.40}: {reply}");
    }
    assert_eq!(call(client, "DBSIZE"), ":2401");
}

#[test]
pub(crate) fn flushed_keys_of_all_types_stay_away_and_later_writes_begin_from_nothing() {
    healthy_and_with_a_node_down(|clients| {
        fill(&mut clients[0]);
        assert_eq!(call(&mut clients[1], "SELECT 1; SET other 1; SELECT 0; WATCH s1"), "+OK");
        assert_eq!(call(&mut clients[2], "FLUSHDB"), "+OK");
        assert_eq!(call(&mut clients[1], "MULTI; SET s1 y; EXEC"), "(nil)");
        assert_eq!(race(clients, ["DBSIZE", "EXISTS s1 h1 c1 l1 large"]), [":0", ":0"]);
        assert_eq!(
            race(clients, ["HSET h1 new x; HKEYS h1", "INCR c1", "RPUSH l1 new"]),
            ["[new]", ":1", ":1"]
        );
        assert_eq!(scan(&mut clients[0]), ["c1", "h1", "l1"]);
        assert_eq!(call(&mut clients[1], "SELECT 1; GET other"), "1");
    });
}

#[test]
fn a_flush_leaves_no_tombstones_unless_a_node_is_away_and_that_node_brings_nothing_back() {
    let mut cluster = Cluster::start(&ClusterConfig { engine: "log", ..THREE });
    let has_flushed_pages = |cluster: &Cluster| cluster.get(1, "/metrics").text().contains("page_flushed");
    let mut client = Redis::connect(cluster.resp(1));
    fill(&mut client);
    stop_and_wait(&mut cluster, 0);
    assert_eq!(call(&mut client, "FLUSHDB; SET s1 later"), "+OK");
    assert!(!has_flushed_pages(&cluster));
    cluster.restart(0);
    cluster.wait_connected(&[0, 1, 2]);
    eventually(&mut Redis::connect(cluster.resp(0)), "KEYS *", "[s1]");

    fill(&mut client);
    assert_eq!(call(&mut client, "FLUSHDB; SET s1 later; WAIT 2 0"), ":2");
    assert!(has_flushed_pages(&cluster));
    stop_and_wait(&mut cluster, 1);
    eventually(&mut Redis::connect(cluster.resp(2)), "KEYS *", "[s1]");
}

#[test]
fn a_long_pipeline_keeps_its_order_and_all_its_replies() {
    healthy_and_with_a_node_down(|clients| {
        let padding = "x".repeat(100);
        let commands: Vec<String> = (0..2500).map(|n| format!("SET key{n} {padding}; INCR total")).collect();
        super::send(&mut clients[0], &commands.join("; "));
        for total in 1..=2500 {
            assert_eq!([(); 2].map(|()| clients[0].read_reply()), ["+OK".to_owned(), format!(":{total}")]);
        }
        assert_eq!(call(&mut clients[1], "DBSIZE"), ":2501");
    });
}

/// A round has room for only a few of these writes, so the door sends the pipeline in parts of changing length.
#[test]
fn a_pipeline_that_rewrites_large_values_runs_each_command_once() {
    const KEYS: usize = 14;
    const BYTES: usize = 1_000_000;
    let cluster = Cluster::start(&THREE);
    let mut client = Redis::connect(cluster.resp(0));
    for key in 0..KEYS {
        assert_eq!(call(&mut client, &format!("SETRANGE page{key} {} x", BYTES - 1)), format!(":{BYTES}"));
    }
    let appends = (0..KEYS).map(|key| format!("APPEND page{key} y; INCR total"));
    let commands: Vec<String> = appends.chain((0..100).map(|_| "INCR total".to_owned())).collect();
    super::send(&mut client, &commands.join("; "));
    for total in 1..=KEYS + 100 {
        if total <= KEYS {
            assert_eq!(client.read_reply(), format!(":{}", BYTES + 1));
        }
        assert_eq!(client.read_reply(), format!(":{total}"));
    }
}

#[test]
fn http_keeps_concurrent_writes_and_replaces_what_was_read_also_with_a_node_down() {
    let mut cluster = Cluster::start(&THREE);
    let write_and_merge = |cluster: &Cluster, path: &str| {
        cluster.put(1, path, b"pen").is(204);
        assert_eq!(cluster.get(2, path).is(200).text(), "pen");
        cluster.put(2, path, b"ink").is(204);
        let siblings = cluster.get(1, path).is(409);
        cluster
            .request(1, "PUT", path, &[("gramme-context", siblings.header("gramme-context"))], b"both")
            .is(204);
        assert_eq!(cluster.get(2, path).is(200).text(), "both");
    };
    write_and_merge(&cluster, "/v1/kv/carts/ann");
    stop_and_wait(&mut cluster, 0);
    write_and_merge(&cluster, "/v1/kv/carts/bob");
}
