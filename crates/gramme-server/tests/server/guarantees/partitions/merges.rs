//! TTLs and removed totals after a network partition.

use super::{clients, wait_replicated};
use crate::guarantees::network::Network;
use crate::guarantees::{call, eventually};

/// For each type, a key and a command that writes to it.
const WRITES: [(&str, &str); 8] = [
    ("string", "APPEND string 1"),
    ("counter", "INCR counter"),
    ("hash", "HSET hash 1 1"),
    ("set", "SADD set 1"),
    ("zset", "ZADD zset 1 1"),
    ("list", "RPUSH list 1"),
    ("stream", "XADD stream * 1 1"),
    ("hll", "PFADD hll 1"),
];

#[test]
fn the_later_ttl_change_wins_after_a_partition() {
    let (network, keys) = (Network::eventual(), WRITES.map(|(key, _)| key));
    let [mut left, mut right] = clients(&network);
    WRITES.iter().for_each(|(_, write)| _ = call(&mut left, write));
    wait_replicated(&network, &keys);
    network.partition(&[0, 1]);

    for at in [9_000_000_002_u64, 9_000_000_001] {
        keys.iter().for_each(|key| assert_eq!(call(&mut left, &format!("EXPIREAT {key} {at}")), ":1"));
    }
    // Waits until the other side's clock has passed these changes.
    call(&mut right, "SET timer 1 PX 50");
    eventually(&mut right, "EXISTS timer", ":0");
    keys.iter().for_each(|key| assert_eq!(call(&mut right, &format!("EXPIREAT {key} 9000000000")), ":1"));

    network.heal();
    wait_replicated(&network, &keys);
    keys.iter().for_each(|key| eventually(&mut left, &format!("EXPIRETIME {key}"), ":9000000000"));
}

#[test]
fn an_expiry_on_one_side_spares_later_writes_on_the_other() {
    let network = Network::eventual();
    let [mut left, mut right] = clients(&network);
    call(&mut right, "SADD cart apple; HINCRBY usage ann 1000");
    wait_replicated(&network, &["cart", "usage"]);
    network.partition(&[0, 1]);

    call(&mut left, "PEXPIRE cart 20; PEXPIRE usage 20");
    call(&mut right, "SET timer 1 PX 100");
    eventually(&mut right, "EXISTS timer", ":0");
    call(&mut right, "SADD cart melon; HINCRBY usage ann 1");

    network.heal();
    wait_replicated(&network, &["cart", "usage"]);
    for side in [&mut left, &mut right] {
        eventually(side, "SMEMBERS cart", "[melon]");
        eventually(side, "HGET usage ann", "1");
        assert_eq!(call(side, "TTL cart"), ":-1");
    }
}

#[test]
fn a_total_that_one_side_removes_does_not_return_with_the_others_increment() {
    let (network, keys) = (Network::eventual(), ["deleted", "field", "reset", "board"]);
    let [mut left, mut right] = clients(&network);
    let add = |by| {
        format!(
            "HINCRBY deleted ann {by}; HINCRBY field ann {by}; HINCRBY reset ann {by}; ZINCRBY board {by} ann"
        )
    };
    // The first partition gives the totals the coordinators that add to them in the second.
    for by in [1000, 1] {
        network.partition(&[0, 1]);
        call(
            &mut left,
            "DEL deleted; HDEL field ann; ZREM board ann; MULTI; DEL reset; HINCRBY reset ann 5; EXEC",
        );
        call(&mut right, &add(by));
        network.heal();
        wait_replicated(&network, &keys);
        for read in ["HGET deleted ann", "HGET field ann", "ZSCORE board ann"] {
            eventually(&mut left, read, &by.to_string());
        }
        eventually(&mut left, "HGET reset ann", &(by + 5).to_string());
    }
}
