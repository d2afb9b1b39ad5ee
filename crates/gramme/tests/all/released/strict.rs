//! Opens a strict bucket of each release that had them, beside the TTLs of fields, a flush, a feed with its cursors, a rotated
//! secret, and an encrypted backup.

use super::data::{assert_replies, assert_settings, expected, redis_replies, relocate, unpack};
use super::raw_http::send;
use crate::local::Local;
use crate::regions::wait_for;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const NODES: u16 = 3;

#[test]
fn the_strict_bucket_the_feed_and_the_ttls_of_fields_of_release_25fa660e_go_on() {
    assert_go_on("25fa660e/level4.tar.gz");
}

#[test]
fn the_strict_bucket_the_feed_and_the_ttls_of_fields_of_release_1f02bb40_go_on() {
    assert_go_on("1f02bb40/strict.tar.gz");
}

fn assert_go_on(archive: &str) {
    let cluster = Local::start_on(NODES, |dir, port| {
        unpack(archive, dir);
        std::fs::rename(dir.join("data"), dir.join("dev")).unwrap();
        if dir.join("rotated.gramme").exists() {
            std::fs::rename(dir.join("rotated.gramme"), dir.join("dev/cluster.gramme")).unwrap();
        }
        relocate(&dir.join("dev"), 0..NODES, port);
    });
    let expected = expected(cluster.dir.path());
    wait_for(&["HEALTHY"], || cluster.ok(0, &["status"], b""));
    assert_settings(&cluster, &expected);
    assert_replies(&cluster, 0..NODES, &expected["redis"]);
    let status = send(&cluster.address(0), "GET /v1/cluster/status", &[], b"").json();
    assert_eq!(status["secret"]["id"], expected["secret"]);

    let cursor = cluster.dir.path().join("cursor");
    let feed = cluster.ok(0, &["feed", "default", "--cursor", cursor.to_str().unwrap()], b"");
    let lines: Vec<Json> = feed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let keys: BTreeSet<&str> = lines.iter().filter_map(|line| line["key"].as_str()).collect();
    let recorded = expected["feed"].as_array().unwrap();
    match lines.iter().filter(|line| line["type"] == "reset").count() {
        0 => assert_eq!(json!(keys), json!(recorded), "the feed continues after its cursors"),
        // One change is a delete, which the feed keeps for 347 days. After that, it resets the key's partition.
        1 => assert!(recorded.iter().filter(|key| !keys.contains(key.as_str().unwrap())).count() <= 1),
        resets => panic!("{resets} cursors were not accepted"),
    }

    // Node 2 has missed the last writes and the flush. Now every quorum includes it.
    cluster.ok(0, &["repair", "now", "--wait", "600"], b"");
    cluster.control(&["kill", "0"]);
    wait_for(&["+OK\r\n+OK\r\n+OK\r\n"], || {
        redis_replies(cluster.port + 21, "SELECT 5\r\nSET later 1\r\nQUIT\r\n")
    });
    assert_replies(&cluster, 2..NODES, &expected["redis"]);
}

#[test]
fn an_encrypted_backup_of_release_25fa660e_is_restored_with_its_strict_bucket() {
    assert_restores("25fa660e/level4.tar.gz");
}

#[test]
fn an_encrypted_backup_of_release_1f02bb40_is_restored_with_its_strict_bucket() {
    assert_restores("1f02bb40/strict.tar.gz");
}

fn assert_restores(archive: &str) {
    let cluster = Local::start(1);
    let dir = cluster.dir.path();
    unpack(archive, dir);
    let [backups, key] = ["backups", "backup.key"].map(|name| dir.join(name).display().to_string());
    cluster.ok(0, &["restore", &backups, "--identity", &key, "--anew"], b"");
    assert_settings(&cluster, &expected(dir));
    assert_replies(&cluster, 0..1, &expected(dir)["redis"]);
}
