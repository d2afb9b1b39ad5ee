//! Opens the stores that release 1f02bb40 left when all its nodes were killed, with both engines, and restores its restore points.

use super::data::{assert_replies, assert_settings, expected, start_changed, unpack};
use crate::local::Local;

const NODES: u16 = 3;

#[test]
fn a_killed_log_of_release_1f02bb40_has_its_compressed_and_large_values() {
    assert_opens("1f02bb40/killed-log.tar.gz");
}

#[test]
fn a_killed_fjall_store_of_release_1f02bb40_has_its_value_log() {
    assert_opens("1f02bb40/killed-fjall.tar.gz");
}

fn assert_opens(archive: &str) {
    let (cluster, expected) = start_changed(archive, "data", NODES, |_| {});
    assert_settings(&cluster, &expected);
    assert_replies(&cluster, 0..NODES, &expected["redis"]);

    // Node 2 has missed the last writes. Now every quorum includes it.
    cluster.ok(0, &["repair", "now", "--wait", "600"], b"");
    cluster.control(&["kill", "0"]);
    assert_replies(&cluster, 2..NODES, &expected["redis"]);
}

#[test]
fn a_restore_point_of_release_1f02bb40_is_restored_into_a_new_cluster() {
    let cluster = Local::start(1);
    let dir = cluster.dir.path();
    unpack("1f02bb40/killed-log.tar.gz", dir);
    let (points, expected) = (dir.join("points"), expected(dir));
    cluster.ok(
        0,
        &["restore", points.to_str().unwrap(), "--at", expected["at"].as_str().unwrap(), "--anew"],
        b"",
    );
    assert_settings(&cluster, &expected);
    assert_replies(&cluster, 0..1, &expected["point"]);
}
