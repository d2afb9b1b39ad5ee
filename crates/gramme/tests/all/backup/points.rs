//! Snapshots and restore points: transactions stay whole, and a mistake can be undone.

use super::disasters::{backups, run_all, select};
use super::json;
use crate::local::{Local, output_text};
use gramme_testing::{Redis, http, until};
use serde_json::{Value as Json, json};
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) fn store_point(cluster: &Local) -> Json {
    json(&cluster.ok(0, &["backup", "follow", &backups(cluster), "--once", "--json"], b""))
}

fn restore_at(cluster: &Local, point: &Json, flags: &[&str]) -> String {
    let at = point["time"].as_str().unwrap();
    cluster.ok(0, &[&["restore", &backups(cluster), "--at", at], flags].concat(), b"")
}

/// Regression test: a backup saved each key as it was when it was read, so money was lost or doubled.
#[test]
fn every_point_has_all_the_money_of_an_ordinary_and_a_strict_bank() {
    let cluster = Local::start(3);
    cluster.ok(0, &["bucket", "set", "redis-db-1", "consistency=strict"], b"");
    let is_done = AtomicBool::new(false);
    let transfer = |mut redis: Redis| {
        for turn in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let (from, to) =
                (format!("DECRBY account:{} 7", turn % 20), format!("INCRBY account:{} 7", turn * 3 % 19));
            run_all(&mut redis, &["MULTI", &from, &to, "EXEC"]);
        }
    };
    let points = std::thread::scope(|scope| {
        for (node, database) in [(0, 0), (1, 0), (2, 1)] {
            let mut redis = select(&cluster, node, database);
            run_all(&mut redis, &["INCRBY account:0 100"]);
            scope.spawn(move || transfer(redis));
        }
        let points = scope.spawn(|| [(); 3].map(|()| store_point(&cluster))).join();
        is_done.store(true, Ordering::Relaxed);
        points.unwrap()
    });

    let accounts = String::from_iter((0..20).map(|number| format!(" account:{number}")));
    for point in &points {
        restore_at(&cluster, point, &["--exact", "--yes"]);
        for (database, total) in [(0, 200), (1, 100)] {
            let balances = select(&cluster, 0, database).call(&format!("MGET{accounts}"));
            let numbers =
                balances.trim_matches(['[', ']']).split(' ').filter_map(|text| text.parse::<i64>().ok());
            assert_eq!(numbers.sum::<i64>(), total, "{point}: {balances}");
        }
    }
}

#[test]
fn a_flush_is_undone_exactly_or_beside_the_live_keys() {
    let cluster = Local::start(1);
    let mut redis = cluster.redis(0);
    run_all(&mut redis, &["SET old 1", "SET gone 1", "RPUSH jobs a", "HSET user name ada"]);
    assert_eq!(store_point(&cluster)["new_backup"], true);
    run_all(&mut redis, &["DEL gone", "RPUSH jobs b", "INCR visits"]);
    let good = store_point(&cluster);
    assert_eq!((&good["new_backup"], &good["records"]), (&json!(false), &json!(3)));
    run_all(&mut redis, &["FLUSHALL", "SET gone 2", "SET stray 1", "RPUSH jobs c"]);
    let bad = store_point(&cluster);

    restore_at(&cluster, &good, &["--bucket", "default", "--into", "redis-db-2", "--yes"]);
    let preview = restore_at(&cluster, &good, &["--exact", "--bucket", "default"]);
    assert!(preview.contains("default/stray") && preview.ends_with(" --yes\n"), "{preview}");
    assert_eq!(redis.call("MGET old stray"), "[(nil) 1]");
    restore_at(&cluster, &good, &["--exact", "--bucket", "default", "--yes"]);
    for redis in [&mut redis, &mut select(&cluster, 0, 2)] {
        assert_eq!(redis.call("MGET old gone stray visits"), "[1 (nil) (nil) 1]");
        assert_eq!([redis.call("LRANGE jobs 0 -1"), redis.call("HGET user name")], ["[a b]", "ada"]);
    }

    restore_at(&cluster, &bad, &["--exact", "--yes"]);
    assert_eq!([redis.call("MGET old gone stray"), redis.call("LRANGE jobs 0 -1")], ["[(nil) 2 1]", "[c]"]);
    let too_early = cluster.run(0, &["restore", &backups(&cluster), "--at", "2 days ago"], b"");
    assert!(output_text(&too_early).contains("the oldest is that of"), "{}", output_text(&too_early));
}

#[test]
fn a_point_brings_back_a_cache_and_is_refused_by_a_lowered_quota() {
    let cluster = Local::start(1);
    cluster.ok(0, &["bucket", "set", "redis-db-1", "mode=lww", "evict=lru"], b"");
    let (mut limited, mut cache) = (cluster.redis(0), select(&cluster, 0, 1));
    store_point(&cluster);
    for redis in [&mut limited, &mut cache] {
        run_all(redis, &["MSET a 1 b 2"]);
    }
    let point = store_point(&cluster);
    for redis in [&mut limited, &mut cache] {
        run_all(redis, &["DEL a b", "SET other 1"]);
    }
    restore_at(&cluster, &point, &["--exact", "--bucket", "redis-db-1", "--yes"]);
    assert_eq!(cache.call("MGET a b other"), "[1 2 (nil)]");

    cluster.ok(0, &["bucket", "set", "default", "keys_max=1"], b"");
    until(|| cluster.ok(0, &["status"], b"").contains("keys_max")).unwrap();
    let (dir, at) = (backups(&cluster), point["time"].as_str().unwrap());
    let refused = cluster.run(0, &["restore", &dir, "--at", at, "--bucket", "default", "--yes"], b"");
    assert!(
        !refused.status.success() && output_text(&refused).contains("quota"),
        "{}",
        output_text(&refused)
    );
    cluster.ok(0, &["bucket", "set", "default", "keys_max=0"], b"");
    restore_at(&cluster, &point, &["--exact", "--bucket", "default", "--yes"]);
    assert_eq!(limited.call("MGET a b other"), "[1 2 (nil)]");
}

#[test]
fn the_status_and_the_metrics_show_a_follower_that_has_died() {
    let cluster = Local::start(1);
    let status = || cluster.ok(0, &["status"], b"");
    store_point(&cluster);
    assert!(!status().contains("restore point"));

    let mut follower = cluster.begin(0, &["backup", "follow", &backups(&cluster), "--every", "1s"]);
    let is_shown = until(|| status().contains("old, and one is due every 1 s"));
    follower.kill().unwrap();
    follower.wait().unwrap();
    is_shown.unwrap();
    until(|| status().contains("read the log of `gramme backup follow`")).unwrap();
    let metrics = http(cluster.address(0).parse().unwrap(), "GET", "/metrics", &[], b"").text();
    assert!(metrics.contains("\ngramme_restore_point_interval_seconds 1"), "{metrics}");
}

#[test]
fn a_missing_point_is_reported_and_new_settings_begin_a_new_backup() {
    let cluster = Local::start(1);
    let [first, ..] = [(); 3].map(|()| store_point(&cluster));
    let (dir, name) = (backups(&cluster), first["backup"].as_str().unwrap());
    assert!(cluster.ok(0, &["backup", "verify", &dir], b"").contains("and 2 restore points"));
    let files = std::fs::read_dir(format!("{dir}/{name}")).unwrap().map(|entry| entry.unwrap().path());
    std::fs::remove_file(files.filter(|path| path.to_str().unwrap().contains(".point")).min().unwrap())
        .unwrap();
    let verified = cluster.run(0, &["backup", "verify", &dir], b"");
    assert!(!verified.status.success() && output_text(&verified).contains("a restore point is missing"));

    assert_eq!(store_point(&cluster)["new_backup"], true);
    assert_eq!(store_point(&cluster)["new_backup"], false);
    cluster.ok(0, &["bucket", "set", "carts", "mode=lww"], b"");
    assert_eq!(store_point(&cluster)["new_backup"], true);
    let pruned = json(&cluster.ok(0, &["backup", "prune", &dir, "--keep", "1", "--json"], b""));
    assert_eq!(pruned["removed"].as_array().unwrap().len(), 2);
    assert_eq!(std::fs::read_dir(dir).unwrap().count(), 1);
}

#[test]
fn only_with_no_snapshot_does_an_export_go_without_one_and_a_backup_says_so() {
    let cluster = Local::start(1);
    let (dir, metrics) = (backups(&cluster), cluster.dir.path().join("backup.prom"));
    cluster.ok(
        0,
        &["backup", "create", &dir, "--no-snapshot", "--metrics-file", metrics.to_str().unwrap()],
        b"",
    );
    assert!(std::fs::read_to_string(metrics).unwrap().ends_with("gramme_backup_is_snapshot 0\n"));
    assert_eq!(json(&cluster.ok(0, &["backup", "list", &dir, "--json"], b""))[0]["snapshot"], Json::Null);

    let admin = cluster.ok(0, &["user", "add", "root", "admin"], b"");
    let [reader, nightly] = [["reader", "read"], ["nightly", "backup"]]
        .map(|[name, right]| cluster.ok(0, &["user", "add", name, right, "--token", admin.trim()], b""));
    cluster.ok(0, &["backup", "create", &dir, "--snapshot", "--token", nightly.trim()], b"");
    let export = |flags: &[&str]| {
        cluster.run(0, &[&["export", "default", "--token", reader.trim()], flags].concat(), b"")
    };
    assert!(export(&["--no-snapshot"]).status.success());
    let failed = export(&[]);
    assert!(!failed.status.success() && output_text(&failed).contains("`backup` is enough"));
}

#[test]
fn a_backup_that_gets_no_snapshot_fails() {
    let cluster = Local::start(2);
    cluster.control(&["kill", "1"]);
    let failed = cluster.run(0, &["backup", "create", &backups(&cluster)], b"");
    assert!(
        !failed.status.success() && output_text(&failed).contains("no snapshot can be taken"),
        "{}",
        output_text(&failed)
    );
    assert_eq!(std::fs::read_dir(backups(&cluster)).unwrap().count(), 0);
}
