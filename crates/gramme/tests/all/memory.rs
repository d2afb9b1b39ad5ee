//! Real processes under a memory limit must refuse writes, rather than be killed by the system.

use crate::local::Local;
use gramme_client::{Client, Options};
use gramme_core::Outcome;
use serde_json::Value as Json;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

struct Redis(BufReader<TcpStream>);

impl Redis {
    fn connect(cluster: &Local, node: u16) -> Redis {
        Redis(BufReader::new(TcpStream::connect(("127.0.0.1", cluster.port + 10 * node + 1)).unwrap()))
    }

    /// Sends commands in one pipeline, and returns their replies.
    fn pipeline(&mut self, commands: &[Vec<&str>]) -> Vec<String> {
        let mut request = String::new();
        for words in commands {
            request += &format!("*{}\r\n", words.len());
            request.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        }
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
        commands.iter().map(|_| self.reply()).collect()
    }

    /// Runs a command, and retries if a busy machine made it time out.
    fn call(&mut self, words: &[&str]) -> String {
        eventually(words[0], || {
            let reply = self.pipeline(&[words.to_vec()]).remove(0);
            (!is_timeout(&reply)).then_some(reply)
        })
    }

    /// Reads a reply. The elements of an array are joined by spaces.
    fn reply(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.0.read_line(&mut line).unwrap(), 0, "the node has closed the connection");
        match (&line[..1], line[1..].trim_end().parse::<usize>()) {
            ("$", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..length]).into_owned()
            }
            ("*", Ok(count)) => (0..count).map(|_| self.reply()).collect::<Vec<_>>().join(" "),
            _ => line.trim_end().to_owned(),
        }
    }
}

fn is_timeout(reply: &str) -> bool {
    reply.starts_with("-TRYAGAIN") || (reply.starts_with("-ERR") && reply.contains("maybe_applied"))
}

/// Repeats an attempt until it returns something.
fn eventually<T>(description: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(Instant::now() < deadline, "gave up on: {description}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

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
            } else if reply.starts_with("-OOM") {
                refusals.push(reply);
            } else {
                assert!(is_timeout(&reply), "{reply}");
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
    eventually("FLUSHDB", || {
        let reply = node.call(&["FLUSHDB"]);
        assert!(reply == "+OK" || reply.contains("tombstones of earlier ones"), "{reply}");
        (reply == "+OK").then_some(())
    });
    eventually("a write after the deletes", || (node.call(&["SET", "again", value]) == "+OK").then_some(()));
}

fn output_of(cluster: &Local, arguments: &[&str]) -> String {
    String::from_utf8(cluster.run(0, arguments, b"").stdout).unwrap()
}

#[test]
fn nodes_under_a_memory_ulimit_refuse_writes_keep_their_data_and_recover() {
    let cluster = Local::start_under_ulimit(3, "memory", 140);
    let mut nodes = [0, 1, 2].map(|node| Redis::connect(&cluster, node));
    let value = "x".repeat(200_000);
    let (keys, refusal) = fill(&mut nodes, 4, &value, 1);
    assert!(keys.len() > 50, "only {} values fit", keys.len());
    assert!(refusal.contains("storage.memory_mb") && refusal.ends_with("(outcome=not_applied)"), "{refusal}");

    let client = Client::without_asking(&[cluster.url(1)], Options::default()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut attempts = 0..;
    let refused = eventually("a refusal over HTTP", || {
        let key = format!("http-{:?}", attempts.next());
        let written = runtime.block_on(client.put("default", key, value.clone().into_bytes()));
        written.err().filter(|error| error.status() == Some(507))
    });
    assert_eq!(refused.outcome(), Outcome::NotApplied);

    let status: Json = runtime.block_on(client.status()).unwrap();
    assert_eq!(status["memory"]["limit_source"], "ulimit -d");
    let limit = &status["memory"]["limit_bytes"];
    assert!(nodes[1].call(&["INFO", "memory"]).contains(&format!("maxmemory:{limit}\r\n")));
    assert_eq!(nodes[1].call(&["CONFIG", "GET", "maxmemory"]), format!("maxmemory {limit}"));
    assert!(output_of(&cluster, &["status"]).contains("its memory is"));
    assert!(output_of(&cluster, &["doctor"]).contains("which ulimit -d sets"));

    for (n, key) in keys.iter().enumerate() {
        assert!(nodes[n % 3].call(&["GET", key]) == value, "{key} was acknowledged");
    }
    let all: Vec<&str> = keys.iter().map(String::as_str).collect();
    assert!(nodes[1].call(&[&["MGET"], &all[..]].concat()).starts_with("-ERR"), "a reply must fit too");
    assert_eq!(nodes[2].call(&["EXPIRE", &keys[0], "1000"]), ":1");
    flush_and_write_again(&mut nodes[0], &value);
}

#[test]
fn a_log_whose_index_has_filled_the_memory_starts_again_and_can_be_emptied() {
    let cluster = Local::start_under_ulimit(1, "log", 126);
    let (keys, _) = fill(&mut [Redis::connect(&cluster, 0)], 900, "v", 100);
    assert!(keys.len() > 2000, "only {} keys fit", keys.len());

    cluster.control(&["kill", "0"]);
    cluster.control(&["start", "0"]);
    let mut node = Redis::connect(&cluster, 0);
    for key in keys.iter().rev().step_by(100) {
        assert_eq!(node.call(&["GET", key]), "v");
    }
    flush_and_write_again(&mut node, "v");
}

#[test]
fn a_full_cluster_makes_room_once_a_database_may_evict_and_still_does_after_a_restart() {
    let cluster = Local::start_under_ulimit(3, "memory", 140);
    let mut nodes = [0, 1, 2].map(|node| Redis::connect(&cluster, node));
    let (value, mut orders) = ("x".repeat(100_000), Redis::connect(&cluster, 2));
    assert_eq!(orders.call(&["SELECT", "1"]), "+OK");
    assert_eq!(orders.call(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]), "+OK");
    assert_eq!(orders.call(&["SET", "order", &value]), "+OK");
    assert_eq!(orders.call(&["SET", "session", &value, "EX", "3600"]), "+OK");
    let (keys, _) = fill(&mut nodes, 4, &value, 1);
    assert_eq!(orders.call(&["EXISTS", "order", "session"]), ":1", "only the session may be evicted");

    let mut events = Redis::connect(&cluster, 2);
    assert_eq!(events.call(&["CONFIG", "SET", "notify-keyspace-events", "Ee"]), "+OK");
    events.call(&["PSUBSCRIBE", "__keyevent@0__:*"]);
    cluster.ok(0, &["bucket", "set", "default", "evict=lru"], b"");
    assert!(events.reply().contains("__keyevent@0__:evicted"));
    assert_eq!(nodes[0].call(&["CONFIG", "GET", "maxmemory-policy"]), "maxmemory-policy allkeys-lru");
    assert!(orders.call(&["INFO", "memory"]).contains("maxmemory_policy:volatile-lru"));

    eventually("room for a write", || (nodes[0].call(&["SET", "hot", &value]) == "+OK").then_some(()));
    let write_more = |nodes: &mut [Redis; 3], prefix: &str| {
        for n in 0..2 * keys.len() {
            assert_eq!(nodes[n % 3].call(&["SET", &format!("{prefix}{n}"), &value]), "+OK");
            assert_eq!(nodes[n % 3].call(&["STRLEN", "hot"]), ":100000", "after {n} other keys");
        }
    };
    write_more(&mut nodes, "before");
    cluster.control(&["kill", "1"]);
    cluster.control(&["start", "1"]);
    nodes[1] = Redis::connect(&cluster, 1);
    write_more(&mut nodes, "after");

    assert!(orders.call(&["GET", "order"]) == value);
    assert!(nodes.iter_mut().all(|node| node.call(&["EXISTS", &keys[0], "before0"]) == ":0"));
    assert!(nodes.iter_mut().any(|node| !node.call(&["INFO", "stats"]).contains("evicted_keys:0")));
    assert!(!output_of(&cluster, &["status"]).contains("its memory is"));
}
