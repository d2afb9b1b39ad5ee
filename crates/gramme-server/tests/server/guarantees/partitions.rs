//! In an eventual bucket, both sides of a network partition keep working, and their writes merge afterwards.

mod bits;
mod merges;
mod retries;

use super::keyspace::scan;
use super::network::Network;
use super::{call, eventually, race, send};
use crate::pubsub::relayed_by;
use gramme_testing::{Redis, until};

/// Returns one client for each half of the cluster.
pub(super) fn clients(network: &Network) -> [Redis; 2] {
    [0, 2].map(|node| Redis::connect(network.cluster.resp(node)))
}

/// Waits until all replicas of these keys have converged.
pub(super) fn wait_replicated(network: &Network, keys: &[&str]) {
    for key in keys {
        until(|| {
            let ring = network.cluster.get(0, &format!("/v1/ring/default/{key}")).json();
            let homes = ring["homes"].as_array().unwrap();
            homes.iter().all(|home| {
                home["error"].is_null() && home["holds"]["siblings"] == homes[0]["holds"]["siblings"]
            })
        })
        .unwrap();
    }
}

#[test]
fn both_sides_of_a_partition_write_and_their_writes_merge() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    call(&mut sides[0], "SET name old; INCRBY visits 10; SADD tags old; HSET profile city Rome");
    wait_replicated(&network, &["name", "visits", "tags", "profile"]);
    network.partition(&[0, 1]);

    network.cluster.put(0, "/v1/kv/carts/ann", b"pen").is(204);
    network.cluster.put(2, "/v1/kv/carts/ann", b"ink").is(204);
    assert_eq!(call(&mut sides[0], "SET name first"), "+OK");
    assert_eq!(call(&mut sides[1], "GET name"), "old", "a read is stale");
    assert_eq!(call(&mut sides[1], "SET name second"), "+OK");
    assert_eq!(race(&mut sides, ["INCR visits"; 2]), [":11"; 2]);
    assert_eq!(race(&mut sides, ["SADD tags left", "SADD tags right"]), [":1"; 2]);
    assert_eq!(race(&mut sides, ["SREM tags right", "SREM tags old"]), [":0", ":1"]);
    assert_eq!(race(&mut sides, ["HSET profile age 7", "HSET profile city Oslo"]), [":1", ":0"]);

    network.heal();
    until(|| network.cluster.get(1, "/v1/kv/carts/ann").status == 409).unwrap();
    wait_replicated(&network, &["name", "visits", "tags", "profile"]);
    for side in &mut sides {
        assert_eq!(call(side, "MGET name visits"), "[second 12]");
        assert_eq!(call(side, "SMISMEMBER tags old left right"), "[:0 :1 :1]");
        assert_eq!(call(side, "HMGET profile age city"), "[7 Oslo]");
    }
}

#[test]
fn both_sides_of_a_partition_can_win_the_same_race() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    call(&mut sides[0], "RPUSH jobs a b c; SET token secret; SET seat free");
    wait_replicated(&network, &["jobs", "token", "seat"]);
    network.partition(&[0, 1]);

    assert_eq!(race(&mut sides, ["SET lock ann NX", "SET lock bob NX"]), ["+OK"; 2]);
    assert_eq!(race(&mut sides, ["LPOP jobs"; 2]), ["a"; 2]);
    assert_eq!(race(&mut sides, ["BLPOP jobs 0"; 2]), ["[jobs b]"; 2]);
    let use_token =
        "EVAL \"return redis.call('GET', KEYS[1]) == 'secret' and redis.call('DEL', KEYS[1])\" 1 token";
    assert_eq!(race(&mut sides, [use_token; 2]), [":1"; 2]);
    assert_eq!(race(&mut sides, ["WATCH seat"; 2]), ["+OK"; 2]);
    assert_eq!(race(&mut sides, ["MULTI; SET seat ann; EXEC", "MULTI; SET seat bob; EXEC"]), ["[+OK]"; 2]);

    network.heal();
    wait_replicated(&network, &["jobs", "lock", "seat"]);
    assert_eq!(race(&mut sides, ["LRANGE jobs 0 -1"; 2]), ["[c]"; 2]);
    let [left, right] = race(&mut sides, ["MGET lock seat"; 2]);
    assert_eq!(left, right);
}

/// Regression test: the node used to send its scripts to all others when it returned.
#[test]
fn a_node_that_has_missed_a_script_flush_brings_no_script_back() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    let exists = format!("SCRIPT EXISTS {}", call(&mut sides[0], "SCRIPT LOAD \"return 1\""));
    eventually(&mut sides[1], &exists, "[:1]");
    network.partition(&[0, 1]);
    assert_eq!(call(&mut sides[0], "SCRIPT FLUSH"), "+OK");
    let later = format!("SCRIPT EXISTS {}", call(&mut sides[0], "SCRIPT LOAD \"return 2\""));

    network.heal();
    eventually(&mut sides[1], &later, "[:1]");
    eventually(&mut sides[1], &exists, "[:0]");
    assert_eq!(call(&mut sides[0], &exists), "[:0]");
}

#[test]
fn transactions_of_two_sides_merge_key_by_key() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    network.partition(&[0, 1]);

    assert_eq!(call(&mut sides[0], "MSET a left b left"), "+OK");
    assert_eq!(call(&mut sides[0], "MULTI; SET c left; SET d left; EXEC"), "[+OK +OK]");
    assert_eq!(call(&mut sides[0], "EVAL \"return redis.call('MSET', 'e', 'left', 'f', 'left')\" 0"), "+OK");
    assert_eq!(call(&mut sides[1], "SET b right; SET d right; SET f right; MGET a b"), "[(nil) right]");

    network.heal();
    wait_replicated(&network, &["a", "b", "c", "d", "e", "f"]);
    assert_eq!(race(&mut sides, ["MGET a b c d e f"; 2]), ["[left right left right left right]"; 2]);
}

#[test]
fn messages_and_expiry_stay_on_their_side_of_a_partition() {
    let network = Network::eventual();
    let mut sides = clients(&network);
    let mut subscribers = [1, 3].map(|node| Redis::connect(network.cluster.resp(node)));
    assert_eq!(race(&mut subscribers, ["SUBSCRIBE news"; 2]), ["[subscribe news :1]"; 2]);
    call(&mut sides[0], "SET session 1");
    wait_replicated(&network, &["session"]);
    network.partition(&[0, 1]);

    assert_eq!(race(&mut sides, ["PUBLISH news left", "PUBLISH news right"]), [":1"; 2]);
    assert_eq!(
        subscribers.each_mut().map(Redis::read_reply),
        ["[message news left]", "[message news right]"]
    );
    assert_eq!(call(&mut sides[0], "PEXPIRE session 20"), ":1");
    eventually(&mut sides[0], "EXISTS session", ":0");
    assert_eq!(call(&mut sides[1], "EXISTS session"), ":1");

    network.heal();
    eventually(&mut sides[1], "EXISTS session", ":0");
}

#[test]
fn a_node_that_does_not_answer_cannot_block_subscribe() {
    let network = Network::eventual();
    let [mut cut_off, mut neighbour, mut subscriber] =
        [0, 1, 2].map(|node| Redis::connect(network.cluster.resp(node)));
    for (node, publisher) in [&mut cut_off, &mut neighbour].into_iter().enumerate() {
        until(|| relayed_by(&network.cluster, node, publisher, "PUBLISH news unheard") == 0).unwrap();
    }
    network.block(&[0], 0);

    assert_eq!(subscriber.call("SUBSCRIBE news"), "[subscribe news :1]");
    assert_eq!(cut_off.call("PUBLISH news missed"), ":0");
    neighbour.call("PUBLISH news heard");
    assert_eq!(subscriber.read_reply(), "[message news heard]");

    network.heal();
    until(|| cut_off.call("PUBLISH news healed") == ":1").unwrap();
    assert_eq!(subscriber.read_reply(), "[message news healed]");
}

#[test]
fn commands_over_all_keys_need_a_read_quorum_for_every_key() {
    let network = Network::eventual();
    network.partition(&[0]);
    let mut majority = Redis::connect(network.cluster.resp(2));
    call(&mut majority, "SET k 1");
    assert_eq!(scan(&mut majority), ["k"]);

    network.partition(&[0, 1]);
    let commands = ["KEYS *", "SCAN 0 COUNT 1000", "DBSIZE", "FLUSHDB"];
    let mut clients = commands.map(|_| Redis::connect(network.cluster.resp(2)));
    clients.iter_mut().zip(commands).for_each(|(client, command)| send(client, command));
    for (client, command) in clients.iter_mut().zip(commands) {
        let reply = client.read_reply();
        assert!(reply.starts_with('-') && reply.contains("too few nodes"), "{command}: {reply}");
    }
}

#[test]
fn a_node_without_a_quorum_reports_no_success() {
    let network = Network::eventual();
    network.partition(&[0]);
    let writes = [
        "SET a 1",
        "INCR b",
        "SADD c x",
        "MULTI; SET d 1; SET e 1; EXEC",
        "EVAL \"return redis.call('INCR', 'f')\" 0",
    ];
    let mut alone = writes.map(|_| Redis::connect(network.cluster.resp(0)));
    alone.iter_mut().zip(writes).for_each(|(client, write)| send(client, write));
    let mut not_applied = Vec::new();
    for ((client, write), key) in alone.iter_mut().zip(writes).zip(["a", "b", "c", "d", "f"]) {
        let reply = write.split("; ").map(|_| client.read_reply()).fold(String::new(), |_, last| last);
        if reply.contains("(outcome=not_applied)") {
            not_applied.push(key);
        } else {
            assert!(reply.contains("(outcome=maybe_applied)"), "{write}: {reply}");
        }
    }
    let mut majority = Redis::connect(network.cluster.resp(2));
    assert_eq!(call(&mut majority, "INCR other"), ":1");

    network.heal();
    wait_replicated(&network, &not_applied);
    for key in not_applied {
        assert_eq!(call(&mut majority, &format!("EXISTS {key}")), ":0", "{key}");
    }
}

/// The network partition begins just after an SADD has reached the key's first home, so the client's node retries at another.
#[test]
fn a_removed_member_does_not_come_back_from_a_retried_addition() {
    let network = Network::eventual();
    let ring = network.cluster.get(0, "/v1/ring/default/set").json();
    let [first, second, third] =
        [0, 1, 2].map(|home| ring["homes"][home]["name"].as_str().unwrap()[1..].parse::<usize>().unwrap());
    let [mut ann, mut bob] = [second, first].map(|node| Redis::connect(network.cluster.resp(node)));
    // The command is a small message, and the set a large one.
    call(&mut ann, &format!("SADD set {}", "large".repeat(1000)));
    wait_replicated(&network, &["set"]);

    network.block(&[second, third], 3000);
    let added = call(&mut ann, "SADD set x");
    network.partition(&[second, third]);
    let removed = call(&mut bob, "SREM set x");
    network.heal();
    wait_replicated(&network, &["set"]);
    let is_member = call(&mut bob, "SISMEMBER set x");
    assert!(added == ":1" || added.contains("maybe_applied"), "{added}");
    if added == ":1" || removed == ":1" {
        assert_eq!(is_member, if removed == ":1" { ":0" } else { ":1" }, "SREM answered {removed}");
    }
}

#[test]
fn every_node_names_a_broken_link() {
    let network = Network::eventual();
    let await_verdict = |level: &str, words: &str| {
        for (node, form) in
            (0..4).flat_map(|node| [(node, "return=minimal"), (node, "return=representation")])
        {
            let mut verdict = serde_json::Value::Null;
            let agrees = until(|| {
                let response =
                    network.cluster.request(node, "GET", "/v1/cluster/overview", &[("Prefer", form)], b"");
                verdict = response.json()["verdict"].take();
                verdict["level"] == level && verdict["sentence"].as_str().unwrap().contains(words)
            });
            assert!(agrees.is_ok(), "node {node} still says {verdict}");
        }
    };
    network.break_link(0, 1);
    await_verdict("degraded", "the link between n0 and n1 is broken");
    network.heal();
    await_verdict("healthy", "4 of 4 nodes up");
}
