//! Real processes under a memory limit must refuse writes, rather than be killed by the system.

use crate::local::Local;
use gramme_client::{Client, Options};
use gramme_core::Outcome;
use gramme_testing::{Redis, poll, until};
use serde_json::Value as Json;

/// Writes new keys at each node in turn, until all refuse. Returns the acknowledged keys, and the last refusal.
fn fill(nodes: &mut [Redis], key_bytes: usize, value: &str, batch: usize) -> (Vec<String>, String) {
    let (mut acknowledged, mut refusals) = (Vec::new(), Vec::new());
    for round in 0..5000 {
        let keys: Vec<String> = (0..batch).map(|n| format!("{:0key_bytes$}", round * batch + n)).collect();
        let commands: Vec<Vec<&str>> = keys.iter().map(|key| vec!["SET", key, value]).collect();
        let replies = nodes[round % nodes.len()].pipeline(&commands);
        for (key, reply) in keys.into_iter().zip(replies) {
            if reply == "+OK" {
                acknowledged.push(key);
                refusals.clear();
            } else {
                assert!(reply.starts_with("-OOM"), "{reply}");
                refusals.push(reply);
            }
        }
        if refusals.len() >= 2 * nodes.len() * batch {
            return (acknowledged, refusals.pop().unwrap());
        }
    }
    panic!("the memory does not fill");
}

fn flush_and_write_again(node: &mut Redis, value: &str) {
    // Under so small a limit the tombstones of all keys do not fit at once.
    until(|| {
        let reply = node.call_words(&["FLUSHDB"]);
        assert!(reply == "+OK" || reply.contains("tombstones of earlier ones"), "{reply}");
        reply == "+OK"
    })
    .unwrap();
    until(|| node.call_words(&["SET", "again", value]) == "+OK").expect("a write after the deletes");
}

fn output_of(cluster: &Local, arguments: &[&str]) -> String {
    String::from_utf8(cluster.run(0, arguments, b"").stdout).unwrap()
}

#[test]
fn nodes_under_a_memory_ulimit_refuse_writes_keep_their_data_and_recover() {
    let cluster = Local::start_under_ulimit(3, "memory", 140);
    let mut nodes = [0, 1, 2].map(|node| cluster.redis(node));
    let value = "x".repeat(200_000);
    let (keys, refusal) = fill(&mut nodes, 4, &value, 1);
    assert!(keys.len() > 50, "only {} values fit", keys.len());
    assert!(refusal.contains("storage.memory_mb") && refusal.ends_with("(outcome=not_applied)"), "{refusal}");

    let client = Client::without_asking(&[cluster.url(1)], Options::default()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut attempts = 0..;
    let refused = poll(|| {
        let key = format!("http-{:?}", attempts.next());
        let written = runtime.block_on(client.put("default", key, value.clone().into_bytes()));
        written.err().filter(|error| error.status() == Some(507))
    })
    .expect("a refusal over HTTP");
    assert_eq!(refused.outcome(), Outcome::NotApplied);

    let status: Json = runtime.block_on(client.status()).unwrap();
    assert_eq!(status["memory"]["limit_source"], "ulimit -d");
    let limit = &status["memory"]["limit_bytes"];
    assert!(nodes[1].call_words(&["INFO", "memory"]).contains(&format!("maxmemory:{limit}\r\n")));
    assert_eq!(nodes[1].call_words(&["CONFIG", "GET", "maxmemory"]), format!("[maxmemory {limit}]"));
    assert!(output_of(&cluster, &["status"]).contains("its memory is"));
    assert!(output_of(&cluster, &["doctor"]).contains("which ulimit -d sets"));

    for (n, key) in keys.iter().enumerate() {
        assert!(nodes[n % 3].call_words(&["GET", key]) == value, "{key} was acknowledged");
    }
    let all: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert!(nodes[1].call_words(&[&["MGET"], &all[..]].concat()).starts_with("-ERR"), "a reply must fit too");
    assert_eq!(nodes[2].call_words(&["EXPIRE", &keys[0], "1000"]), ":1");
    flush_and_write_again(&mut nodes[0], &value);
}

/// Each used to keep a buffer of 16 KiB, so that idle clients could fill an empty node.
#[test]
fn an_idle_connection_takes_little_memory() {
    let cluster = Local::start_under_ulimit(1, "memory", 400);
    let mut observer = cluster.redis(0);
    let mut used_bytes = || {
        let info = observer.call("INFO memory");
        info.lines().find_map(|line| line.strip_prefix("used_memory:")?.trim().parse::<usize>().ok()).unwrap()
    };
    until(|| cluster.redis(0).call("SET k v") == "+OK").unwrap();
    let before = used_bytes();
    let mut idle = Vec::from_iter((0..IDLE_CLIENTS).map(|_| cluster.redis(0)));
    idle.iter_mut().for_each(|client| assert_eq!(client.call("GET k"), "v"));
    let each = used_bytes().saturating_sub(before) / IDLE_CLIENTS;
    assert!(each <= 6 << 10, "{each} bytes");
}

const IDLE_CLIENTS: usize = 400;

#[test]
fn concurrent_scripts_that_each_take_much_memory_do_not_end_a_node() {
    let cluster = Local::start_under_ulimit(1, "log", 160);
    let script =
        "local t = {} for i = 1, 13 do t[i] = string.rep('x', 2^20) .. i end for i = 1, 3e5 do end return #t";
    let run = |key: usize| cluster.redis(0).call_words(&["EVAL", script, "1", &key.to_string()]);
    assert_eq!(run(0), ":13");
    let replies = std::thread::scope(|scope| {
        let mut clients: Vec<Redis> = (0..8).map(|_| cluster.redis(0)).collect();
        let running: Vec<_> = (0..8)
            .map(|key: usize| {
                let mut client = clients.pop().unwrap();
                scope.spawn(move || client.call_words(&["EVAL", script, "1", &key.to_string()]))
            })
            .collect();
        running.into_iter().map(|client| client.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(replies.iter().all(|reply| reply == ":13" || reply.starts_with("-TRYAGAIN")), "{replies:?}");
    assert_eq!(run(0), ":13");
}

#[test]
fn a_log_whose_index_has_filled_the_memory_starts_again_and_can_be_emptied() {
    let cluster = Local::start_under_ulimit(1, "log", 126);
    let (keys, _) = fill(&mut [cluster.redis(0)], 900, "v", 100);
    assert!(keys.len() > 2000, "only {} keys fit", keys.len());

    cluster.control(&["kill", "0"]);
    cluster.control(&["start", "0"]);
    let mut node = cluster.redis(0);
    for key in keys.iter().rev().step_by(100) {
        assert_eq!(node.call_words(&["GET", key]), "v");
    }
    flush_and_write_again(&mut node, "v");
}

#[test]
fn a_full_cluster_makes_room_once_a_database_may_evict_and_still_does_after_a_restart() {
    let cluster = Local::start_under_ulimit(3, "memory", 140);
    let mut nodes = [0, 1, 2].map(|node| cluster.redis(node));
    let (value, mut orders) = ("x".repeat(100_000), cluster.redis(2));
    assert_eq!(orders.call_words(&["SELECT", "1"]), "+OK");
    assert_eq!(orders.call_words(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]), "+OK");
    assert_eq!(orders.call_words(&["SET", "order", &value]), "+OK");
    assert_eq!(orders.call_words(&["SET", "session", &value, "EX", "3600"]), "+OK");
    let (keys, _) = fill(&mut nodes, 4, &value, 1);
    assert_eq!(orders.call_words(&["EXISTS", "order", "session"]), ":1", "only the session may be evicted");

    let mut events = cluster.redis(2);
    assert_eq!(events.call_words(&["CONFIG", "SET", "notify-keyspace-events", "Ee"]), "+OK");
    events.call_words(&["PSUBSCRIBE", "__keyevent@0__:*"]);
    cluster.ok(0, &["bucket", "set", "default", "evict=lru"], b"");
    assert!(events.read_reply().contains("__keyevent@0__:evicted"));
    assert_eq!(nodes[0].call_words(&["CONFIG", "GET", "maxmemory-policy"]), "[maxmemory-policy allkeys-lru]");
    assert!(orders.call_words(&["INFO", "memory"]).contains("maxmemory_policy:volatile-lru"));

    until(|| nodes[0].call_words(&["SET", "hot", &value]) == "+OK").expect("room for a write");
    let write_more = |nodes: &mut [Redis; 3], prefix: &str| {
        for n in 0..2 * keys.len() {
            assert_eq!(nodes[n % 3].call_words(&["SET", &format!("{prefix}{n}"), &value]), "+OK");
            assert_eq!(nodes[n % 3].call_words(&["STRLEN", "hot"]), ":100000", "after {n} other keys");
        }
    };
    write_more(&mut nodes, "before");
    cluster.control(&["kill", "1"]);
    cluster.control(&["start", "1"]);
    nodes[1] = cluster.redis(1);
    write_more(&mut nodes, "after");

    assert!(orders.call_words(&["GET", "order"]) == value);
    assert!(nodes.iter_mut().all(|node| node.call_words(&["EXISTS", &keys[0], "before0"]) == ":0"));
    assert!(nodes.iter_mut().any(|node| !node.call_words(&["INFO", "stats"]).contains("evicted_keys:0")));
    assert!(!output_of(&cluster, &["status"]).contains("its memory is"));
}
