//! The recipes of docs/recovery.md, on clusters of real processes.

use crate::local::{Local, output_text};
use gramme_testing::until;
use serde_json::Value as Json;

fn await_status(cluster: &Local, expected: &str) {
    let status = || output_text(&cluster.run(0, &["status"], b""));
    until(|| status().contains(expected)).unwrap_or_else(|_| panic!("not {expected}: {}", status()));
}

fn plan(cluster: &Local) -> Json {
    serde_json::from_str(&cluster.ok(0, &["cluster", "plan", "--json"], b"")).unwrap()
}

#[test]
fn the_last_of_three_nodes_goes_on_alone_with_its_strict_bucket() {
    let cluster = Local::start(3);
    cluster.ok(0, &["bucket", "set", "default", "consistency=strict"], b"");
    assert_eq!(cluster.redis(0).call("SET lock ann"), "+OK");
    cluster.ok(0, &["put", "carts", "u42", "pen", "--consistency", "w=all"], b"");
    cluster.ok(0, &["backup", "create", cluster.dir.path().join("backups").to_str().unwrap()], b"");
    cluster.control(&["kill", "1"]);
    cluster.control(&["kill", "2"]);
    for node in ["node-1", "node-2"] {
        until(|| cluster.run(0, &["cluster", "leave", node, "--lost"], b"").status.success()).unwrap();
    }
    let plan = plan(&cluster);
    assert!(plan["warnings"].to_string().contains("N falls to 1"), "{plan}");
    cluster.ok(
        0,
        &["cluster", "force-commit", plan["hash"].as_str().unwrap(), "--yes-majority-is-lost"],
        b"",
    );
    cluster.ok(0, &["bucket", "recover", "default", "--yes-majority-is-lost"], b"");
    await_status(&cluster, "HEALTHY");
    cluster.ok(0, &["restore", cluster.dir.path().join("backups").to_str().unwrap()], b"");

    assert_eq!(cluster.ok(0, &["get", "carts", "u42"], b"").trim(), "pen");
    cluster.ok(0, &["put", "carts", "u7", "ink"], b"");
    assert_eq!(cluster.redis(0).call("INCR fence"), ":1");
}
