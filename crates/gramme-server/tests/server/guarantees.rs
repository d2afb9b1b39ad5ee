//! Tests each statement of docs/guarantees.md, with several clients at different nodes.

pub(crate) mod collections;
mod counters;
pub(crate) mod groups;
pub(crate) mod keyspace;
mod network;
pub(crate) mod notifications;
mod partitions;
mod safe;
pub(crate) mod scripts;
pub(crate) mod transactions;
mod users;
pub(crate) mod wait;

use crate::cluster::{Cluster, THREE};
use gramme_testing::{Redis, until};
use std::path::Path;

/// How often a test repeats its race.
const RACES: usize = 12;

/// Runs a test with one client at each of three nodes, and again after one of the nodes has stopped.
fn healthy_and_with_a_node_down(test: impl Fn(&mut [Redis; 3])) {
    let mut cluster = Cluster::start(&THREE);
    test(&mut [0, 1, 2].map(|node| Redis::connect(cluster.resp(node))));

    stop_and_wait(&mut cluster, 0);
    println!("node 0 is down");
    let mut clients = [1, 2, 1].map(|node| Redis::connect(cluster.resp(node)));
    assert_eq!(call(&mut clients[0], "FLUSHDB"), "+OK");
    test(&mut clients);
}

/// Stops a node, and waits until the others have noticed.
fn stop_and_wait(cluster: &mut Cluster, node: usize) {
    cluster.stop(node);
    for other in (0..cluster.nodes.len()).filter(|other| *other != node) {
        cluster.wait(other, |status| status["members"][node]["connected"] == false);
    }
}

/// Sends commands, which are separated by `; ` and may have arguments in double quotes, as one pipeline.
fn send(client: &mut Redis, commands: &str) {
    client.send(format!("{}\r\n", commands.replace('\n', " ").replace("; ", "\r\n")).as_bytes());
}

/// Returns the reply to the last command sent.
fn receive(client: &mut Redis, commands: &str) -> String {
    commands.split("; ").map(|_| client.read_reply()).fold(String::new(), |_, last| last)
}

fn call(client: &mut Redis, commands: &str) -> String {
    send(client, commands);
    receive(client, commands)
}

/// Sends commands from the first `N` clients concurrently. Returns each client's last reply.
fn race<const N: usize>(clients: &mut [Redis], commands: [impl AsRef<str>; N]) -> [String; N] {
    for (client, commands) in clients.iter_mut().zip(&commands) {
        send(client, commands.as_ref());
    }
    std::array::from_fn(|index| receive(&mut clients[index], commands[index].as_ref()))
}

fn sorted<const N: usize>(mut replies: [String; N]) -> [String; N] {
    replies.sort();
    replies
}

/// Repeats a command until it gets this reply.
#[track_caller]
fn eventually(client: &mut Redis, command: &str, expected: &str) {
    let mut reply = String::new();
    let matched = until(|| {
        reply = call(client, command);
        reply == expected
    });
    assert!(matched.is_ok(), "{command} still answers {reply}, not {expected}");
}

/// Returns the Rust sources below a directory as one text.
fn sources(directory: &Path) -> String {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let text = |path: std::path::PathBuf| match path.extension() {
        _ if path.is_dir() => sources(&path),
        Some(extension) if extension == "rs" => std::fs::read_to_string(path).unwrap(),
        _ => String::new(),
    };
    paths.map(text).collect()
}

#[test]
fn each_guarantee_names_a_test_that_exists() {
    assert!(count_named_tests("docs/guarantees.md") > 30);
    assert!(count_named_tests("SECURITY.md") > 10);
}

/// Panics unless the last column of each table in a page names tests or scenarios that exist.
fn count_named_tests(page: &str) -> usize {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = std::fs::read_to_string(root.join(page)).unwrap();
    let scenarios: String =
        sources(&root.join("crates/gramme-sim/src/scenarios")).split_whitespace().collect();
    let sources =
        sources(&root.join("crates")).replace("\n    fn ", "\nfn ").replace("pub(crate) fn ", "fn ");
    let sources = sources.replace("#[tokio::test]\nasync fn ", "#[test]\nfn ");
    let rows = page.lines().skip_while(|line| !line.starts_with("## "));
    let is_header = |line: &str| line.ends_with("| test |") || line.ends_with("| scenario |");
    let rows = rows.filter(|line| line.starts_with("| ") && !is_header(line));
    let mut count = 0;
    for row in rows {
        let tests = row.trim_end_matches(" |").rsplit(" | ").next().unwrap();
        for test in tests.split(", ").map(|name| name.trim_matches('`')) {
            let is_test = sources.contains(&format!("#[test]\nfn {test}() {{"));
            assert!(
                is_test || scenarios.contains(&format!("scenario(\"{test}\",")),
                "there is no test {test}: {row}"
            );
            count += 1;
        }
    }
    count
}
