//! Guarantees that are not about a single Redis key: HTTP's siblings, and commands over the whole keyspace.

use super::{call, healthy_and_with_a_node_down, race, stop_and_wait};
use crate::cluster::{Cluster, THREE};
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
fn commands_over_all_keys_see_every_acknowledged_key() {
    healthy_and_with_a_node_down(|clients| {
        race(clients, ["MSET a 1 b 2", "SADD c x", "INCR d"]);
        assert_eq!(scan(&mut clients[1]), ["a", "b", "c", "d"]);
        assert_eq!(race(clients, ["KEYS c*", "DBSIZE"]), ["[c]", ":4"]);
        assert_eq!(call(&mut clients[2], "FLUSHDB"), "+OK");
        assert_eq!(race(clients, ["EXISTS a b c d", "DBSIZE"]), [":0", ":0"]);
    });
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
