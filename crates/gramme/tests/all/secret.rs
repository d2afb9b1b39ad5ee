//! Rotates the cluster secret of running nodes.

use crate::local::{Local, output_text};
use crate::regions::wait_for;
use gramme_testing::http;
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Runs `gramme cluster secret` with these words on these paths.
fn secret(cluster: &Local, words: &str, paths: &[&Path]) -> std::process::Output {
    let paths = paths.iter().map(|path| path.to_str().unwrap());
    let words: Vec<&str> =
        ["cluster", "secret", "--json"].into_iter().chain(words.split(' ')).chain(paths).collect();
    cluster.run(0, &words, b"")
}

/// Like [`secret`], for a command that must succeed.
fn step(cluster: &Local, words: &str, paths: &[&Path]) -> Json {
    let output = secret(cluster, words, paths);
    assert!(output.status.success(), "{words}: {}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Overwrites a key through these nodes in turn, each time with the context of the previous write, until `is_done`. Returns the last value.
/// A lost context would leave siblings, and an invalid one would be refused.
fn write_chain(nodes: &[SocketAddr], key: usize, is_done: &AtomicBool) -> String {
    let path = format!("/v1/kv/carts/k{key}");
    let first = http(nodes[0], "PUT", &path, &[], b"first").is(204).header("gramme-context").to_owned();
    let idle = format!("/v1/kv/carts/idle{key}");
    let before = http(nodes[0], "PUT", &idle, &[], b"before").is(204).header("gramme-context").to_owned();
    let (mut context, mut last) = (first, "first".to_owned());
    for (count, node) in nodes.iter().cycle().enumerate().take_while(|_| !is_done.load(Relaxed)) {
        last = count.to_string();
        let headers = [("gramme-context", &*context), ("gramme-consistency", "pw=all")];
        context =
            http(*node, "PUT", &path, &headers, last.as_bytes()).is(204).header("gramme-context").to_owned();
    }
    http(nodes[1], "PUT", &idle, &[("gramme-context", &before)], b"after").is(204);
    assert_eq!(http(nodes[0], "GET", &idle, &[], b"").is(200).text(), "after");
    last
}

/// Sets a flag when it is dropped, so that the writers also stop if the test fails.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn two_regions_rotate_their_secret_while_clients_write_with_old_contexts() {
    let cluster = Local::start_regions(2);
    let dev = cluster.dir.path().join("dev");
    let (us_file, eu_file) = (dev.join("cluster.gramme"), dev.join("cluster-eu.gramme"));
    let nodes = [0, 1, 2, 3].map(|node| cluster.address(node).parse::<SocketAddr>().unwrap());
    let refusal = |words, paths: &[&Path]| output_text(&secret(&cluster, words, paths));
    assert!(refusal("finish", &[&dev]).contains("no rotation has begun"));
    wait_for(&["region eu shares the secret"], || refusal("begin", &[&us_file]));

    let is_done = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let (is_done, stop) = (&is_done, SetOnDrop(&is_done));
        let regions = [&nodes[..2], &nodes[2..]];
        let writers = [0, 1].map(|key| scope.spawn(move || write_chain(regions[key], key, is_done)));
        let begun = step(&cluster, "begin --wait", &[&dev]);
        assert_eq!(step(&cluster, "begin", &[&dev])["next"], begun["next"], "a step can be repeated");
        for command in ["status", "doctor"] {
            let text = output_text(&cluster.run(2, &[command], b""));
            assert!(text.contains("a rotation of the cluster secret is unfinished"), "{text}");
        }
        // One region finishes before the other.
        step(&cluster, "finish --force --wait", &[&eu_file]);
        let finished = step(&cluster, "finish --wait", &[&dev]);
        assert_eq!(
            [&finished["secret"], &finished["next"], &finished["waiting"]],
            [&begun["next"], &Json::Null, &json!([])]
        );
        drop(stop);
        writers.map(|writer| writer.join().unwrap())
    });
    for (key, value) in written.iter().enumerate() {
        let get = |node| http(node, "GET", &format!("/v1/kv/carts/k{key}"), &[], b"");
        gramme_testing::until(|| nodes.map(get).iter().all(|got| got.status == 200 && got.text() == *value))
            .unwrap();
    }
    wait_for(&["HEALTHY"], || cluster.ok(0, &["status"], b""));
    assert!(!cluster.ok(0, &["status"], b"").contains("secret"));
}

#[test]
fn a_node_with_the_old_secret_is_cut_off_until_it_gets_the_latest_cluster_file() {
    let cluster = Local::start(3);
    let dev = cluster.dir.path().join("dev");
    let (shared, own) = (dev.join("cluster.gramme"), dev.join("node-2/own.gramme"));
    let is_connected = |node: u16, peer: &str| {
        let status =
            http(cluster.address(node).parse().unwrap(), "GET", "/v1/cluster/status", &[], b"").json();
        status["members"]
            .as_array()
            .unwrap()
            .iter()
            .any(|member| member["name"] == peer && member["connected"] == true)
    };
    let wait_until_connected = |expected: bool| {
        let pairs = [(0, "node-2"), (1, "node-2"), (2, "node-0"), (2, "node-1")];
        gramme_testing::until(|| pairs.iter().all(|(node, peer)| is_connected(*node, peer) == expected))
            .unwrap();
    };
    cluster.control(&["kill", "2"]);
    std::fs::copy(&shared, &own).unwrap();
    let settings = dev.join("node-2/gramme.toml");
    let text = std::fs::read_to_string(&settings).unwrap();
    std::fs::write(&settings, text.replace("../cluster.gramme", "own.gramme")).unwrap();

    step(&cluster, "begin", &[&shared]);
    assert_eq!(step(&cluster, "finish --wait", &[&shared])["down"], json!(["node-2"]));
    // This command ends only once the node has reached its peers.
    let mut starting = cluster.begin(0, &["dev", "start", "2", "--dir", dev.to_str().unwrap()]);
    wait_for(&["node-2", "it has the cluster secret"], || output_text(&cluster.run(0, &["status"], b"")));
    wait_until_connected(false);
    std::fs::write(&own, "half").unwrap();
    wait_for(&["cannot reload its cluster file"], || output_text(&cluster.run(0, &["status"], b"")));
    std::fs::copy(&shared, &own).unwrap();
    wait_until_connected(true);
    assert!(starting.wait().unwrap().success());

    // In the next rotation the node is running, and loses its open connections.
    step(&cluster, "begin", &[&shared]);
    let refusal = output_text(&secret(&cluster, "finish", &[&shared]));
    assert!(
        refusal.contains("nothing was changed, because node-2 has not loaded the latest file"),
        "{refusal}"
    );
    assert_eq!(step(&cluster, "finish --force", &[&shared])["next"], Json::Null);
    wait_until_connected(false);
    cluster.ok(0, &["put", "carts", "ann", "pen"], b"");
}
