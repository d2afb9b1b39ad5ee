//! Backups that go on after a loss of data, after damage to their own files, and beside a damaged node.

use super::disasters::{back_up, backups, lose_disks, restore, run_all, select, set};
use super::json;
use super::points::store_point;
use crate::local::{Local, noise, output_text};
use gramme_testing::until;
use serde_json::{Value as Json, json};
use std::path::PathBuf;

fn point_files(cluster: &Local, point: &Json) -> Vec<PathBuf> {
    let backup = format!("{}/{}", backups(cluster), point["backup"].as_str().unwrap());
    let mut files = Vec::from_iter(std::fs::read_dir(backup).unwrap().map(|entry| entry.unwrap().path()));
    files.retain(|path| path.to_str().unwrap().contains(".point"));
    files.sort();
    files
}

/// Regression test: a restore took the follower's backup of the empty cluster, and succeeded.
#[test]
fn a_restore_takes_the_last_state_before_a_loss_and_settles_it_for_every_directory() {
    let cluster = Local::start(1);
    let nightly = cluster.dir.path().join("nightly");
    let lost_at_night = |cluster: &Local| {
        json(&cluster.ok(0, &["backup", "create", nightly.to_str().unwrap(), "--json"], b""))["lost_after"]
            .clone()
    };
    set(&cluster, "redis-db-1", &["consistency=strict"]);
    store_point(&cluster);
    run_all(&mut cluster.redis(0), &["MSET order 1 gone 1"]);
    assert_eq!(lost_at_night(&cluster), json!([]));
    run_all(&mut cluster.redis(0), &["SET order 2", "DEL gone"]);
    run_all(&mut select(&cluster, 0, 1), &["SET lock ann"]);
    let last = store_point(&cluster);

    let cluster = lose_disks(cluster, &[0]);
    run_all(&mut cluster.redis(0), &["SET since 1"]);
    assert_eq!(store_point(&cluster)["lost_after"], json!([last["time"]]));
    assert_ne!(lost_at_night(&cluster), json!([]));
    let dir = backups(&cluster);
    cluster.ok(0, &["backup", "prune", &dir, "--keep", "1"], b"");
    for flags in [&["--exact", "--yes"][..], &["--at", "now"]] {
        let refused = cluster.run(0, &[&["restore", &dir], flags].concat(), b"");
        let message = output_text(&refused);
        assert!(!refused.status.success() && message.contains(last["time"].as_str().unwrap()), "{message}");
    }
    restore(&cluster, &["--bucket", "default"]);
    assert_eq!(store_point(&cluster)["lost_after"], json!([last["time"]]), "a part does not settle it");

    let (code, result) = restore(&cluster, &[]);
    assert_eq!((code, &result["snapshot"]), (0, &last["time"]), "{result}");
    assert_eq!(cluster.redis(0).call("MGET order gone since"), "[2 (nil) 1]");
    assert_eq!(select(&cluster, 0, 1).call("GET lock"), "ann");
    assert_eq!(
        [store_point(&cluster)["lost_after"].clone(), lost_at_night(&cluster)],
        [json!([]), json!([])]
    );
    assert!(!cluster.ok(0, &["bucket", "ls"], b"").contains("restored"));
    cluster.ok(0, &["backup", "prune", &dir, "--keep", "1"], b"");
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 1);
}

#[test]
fn flushes_conversions_and_a_replaced_disk_are_no_loss() {
    let cluster = Local::start(3);
    set(&cluster, "redis-db-1", &["consistency=strict"]);
    for database in [0, 1] {
        run_all(&mut select(&cluster, 0, database), &["MSET a 1 b 2", "WAIT 2 0"]);
    }
    store_point(&cluster);
    run_all(&mut cluster.redis(0), &["FLUSHALL"]);
    until(|| cluster.run(0, &["bucket", "set", "redis-db-1", "consistency=eventual"], b"").status.success())
        .unwrap();
    let cluster = lose_disks(cluster, &[1]);
    assert_eq!(store_point(&cluster)["lost_after"], json!([]));
}

/// Regression test: the follower added points to a broken chain, and `verify` read only the newest backup.
#[test]
fn a_follower_leaves_a_damaged_chain_and_verify_still_finds_it() {
    let cluster = Local::start(1);
    let dir = backups(&cluster);
    let [first, second] = [(); 2].map(|()| store_point(&cluster));
    let mut follower = cluster.begin(0, &["backup", "follow", &dir, "--every", "1s"]);
    until(|| point_files(&cluster, &first).len() > 1).unwrap();
    std::fs::write(&point_files(&cluster, &first)[0], b"").unwrap();
    let count = || json(&cluster.ok(0, &["backup", "list", &dir, "--json"], b"")).as_array().unwrap().len();
    let has_begun_anew = until(|| count() == 2);
    follower.kill().unwrap();
    follower.wait().unwrap();
    has_begun_anew.unwrap();

    cluster.ok(0, &["backup", "verify", &dir, "--newest"], b"");
    for command in
        [&["backup", "verify", &dir][..], &["restore", &dir, "--at", second["time"].as_str().unwrap()]]
    {
        let failed = cluster.run(0, command, b"");
        assert!(
            !failed.status.success() && output_text(&failed).contains(".point.gz"),
            "{}",
            output_text(&failed)
        );
    }
}

/// Regression test: a follower pruned only after a new backup, so it never got past a full disk.
#[test]
fn a_follower_prunes_without_a_new_backup() {
    let cluster = Local::start(1);
    let dir = backups(&cluster);
    store_point(&cluster);
    set(&cluster, "carts", &["ttl=60"]);
    store_point(&cluster);
    until(|| {
        let point =
            json(&cluster.ok(0, &["backup", "follow", &dir, "--once", "--keep-for", "1s", "--json"], b""));
        point["new_backup"] == false && std::fs::read_dir(&dir).unwrap().count() == 1
    })
    .unwrap();
}

/// Regression test: one bad bit at one of three nodes made every snapshot unreadable.
#[test]
fn a_backup_leaves_out_a_node_whose_page_is_damaged() {
    let cluster = Local::start_with_engine(3, "fjall", &[]);
    let (mut redis, mut rng) = (cluster.redis(0), fastrand::Rng::with_seed(1));
    let values = Vec::from_iter((0..7000).map(|_| noise(&mut rng, 1500)));
    for (batch, values) in values.chunks(50).enumerate() {
        let pairs = values.iter().enumerate().map(|(number, value)| format!(" {batch}:{number} {value}"));
        run_all(&mut redis, &[&format!("MSET{}", String::from_iter(pairs))]);
    }
    let tables = cluster.dir.path().join("dev/node-2/data/fjall/keyspaces/1/tables");
    let find = || {
        std::fs::read_dir(&tables).ok()?.flatten().find_map(|table| {
            let bytes = std::fs::read(table.path()).ok()?;
            let at = bytes.windows(40).position(|window| *window == values[0].as_bytes()[100..140])?;
            Some((table.path(), bytes, at))
        })
    };
    until(|| find().is_some()).unwrap();
    cluster.control(&["kill", "2"]);
    let (table, mut bytes, at) = find().unwrap();
    bytes[at] ^= 1;
    std::fs::write(table, bytes).unwrap();
    cluster.control(&["start", "2"]);
    until(|| cluster.redis(2).call("PING") == "+PONG").unwrap();

    let name = back_up(&cluster);
    let verified =
        json(&cluster.ok(0, &["backup", "verify", &backups(&cluster), "--backup", &name, "--json"], b""));
    assert_eq!(verified["records"], 7000);
}
