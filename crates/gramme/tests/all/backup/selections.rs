//! A restore changes only what it names, its preview is its result, and a window of time can be undone.

use super::disasters::{back_up, backups, restore, run_all, select, set, settings};
use super::points::store_point;
use crate::local::{Local, gramme, output_text};
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::{Key, Record};
use gramme_testing::{http, until};
use serde_json::{Value as Json, json};

/// Runs a preview, and then the restore. Returns what both report.
fn preview_and_restore(cluster: &Local, flags: &[&str]) -> Json {
    let [preview, result] = [&[][..], &["--yes"]].map(|yes| {
        let (code, mut result) = restore(cluster, &[flags, yes].concat());
        assert_eq!(code, 0, "{result}");
        (result["seconds"], result["written"]) = (Json::Null, Json::Null);
        for names in result.as_object_mut().unwrap().values_mut().filter_map(Json::as_array_mut) {
            names.sort_by_key(Json::to_string);
        }
        result
    });
    assert_eq!(preview, result);
    result
}

fn failure(cluster: &Local, flags: &[&str]) -> (Option<i32>, String) {
    let output = cluster.run(0, &[&["restore", &backups(cluster)], flags].concat(), b"");
    (output.status.code(), output_text(&output))
}

/// Regression test: one restored key of a cache made the target a cache, which evicted its own keys.
#[test]
fn a_live_bucket_keeps_its_settings_and_a_new_one_gets_the_saved_ones() {
    let cluster = Local::start(1);
    set(&cluster, "redis-db-1", &["evict=lru", "keys_max=200"]);
    run_all(&mut select(&cluster, 0, 1), &["SET page 1"]);
    run_all(&mut select(&cluster, 0, 2), &["SET order 1"]);
    cluster.ok(0, &["put", "carts", "u42", "pen"], b"");
    back_up(&cluster);
    for (source, target) in [("redis-db-1", "redis-db-2"), ("carts", "default")] {
        let before = settings(&cluster, target);
        assert_eq!(preview_and_restore(&cluster, &["--bucket", source, "--into", target])["changed"], 1);
        assert_eq!(settings(&cluster, target), before);
    }
    preview_and_restore(&cluster, &["--bucket", "redis-db-1", "--into", "pages"]);
    assert_eq!(settings(&cluster, "pages")["evict"], "lru");
    preview_and_restore(&cluster, &["--bucket", "carts", "--into", "redis-db-3"]);
    assert_eq!(select(&cluster, 0, 3).call("GET u42"), "pen");
}

/// Regression test: a mistyped bucket emptied the target.
#[test]
fn a_name_that_the_backup_lacks_changes_nothing() {
    let cluster = Local::start(1);
    run_all(&mut cluster.redis(0), &["MSET a 1 b 1 c 1"]);
    back_up(&cluster);
    run_all(&mut cluster.redis(0), &["MSET a 2 b 2 c 2"]);
    run_all(&mut select(&cluster, 0, 1), &["SET order 1"]);
    for (flags, expected) in [
        ("--bucket defualt --into redis-db-1", "no bucket defualt, but others such as default"),
        ("--bucket default --bucket cats", "no bucket cats"),
        ("--bucket default --key a --key x", "no key x in default"),
        ("--bucket default --prefix x --into redis-db-1", "no keys with the prefix x"),
    ] {
        let (code, message) =
            failure(&cluster, &Vec::from_iter(flags.split(' ').chain(["--exact", "--yes"])));
        assert!(code == Some(4) && message.contains(expected), "{message}");
    }
    assert_eq!(
        [cluster.redis(0).call("MGET a b c"), select(&cluster, 0, 1).call("DBSIZE")],
        ["[2 2 2]", ":1"]
    );

    let list = cluster.dir.path().join("keys.txt");
    std::fs::write(&list, "\u{feff}a\r\n\r\nc\r\n").unwrap();
    preview_and_restore(&cluster, &["--bucket", "default", "--keys-from", list.to_str().unwrap(), "--exact"]);
    assert_eq!(cluster.redis(0).call("MGET a b c"), "[1 2 1]");
}

/// Regression test: expiry times within a minute counted as equal, and the preview called a delete an overwrite.
#[test]
fn ttls_come_back_to_the_millisecond_and_expired_keys_count_as_deleted() {
    let cluster = Local::start(1);
    set(&cluster, "redis-db-1", &["consistency=strict"]);
    let mut databases = [0, 1].map(|database| select(&cluster, 0, database));
    for redis in &mut databases {
        run_all(
            redis,
            &[
                "SET text 1 PXAT 4000000000000",
                "HSET hash a 1",
                "PEXPIREAT hash 4000000000000",
                "SET brief 1 PX 1500",
            ],
        );
    }
    back_up(&cluster);
    for redis in &mut databases {
        until(|| redis.call("EXISTS brief") == ":0").unwrap();
        run_all(redis, &["PEXPIREAT text 4000000000001", "PEXPIREAT hash 3999999999999", "SET brief x"]);
    }
    let result = preview_and_restore(&cluster, &["--exact"]);
    assert_eq!(
        (&result["changed"], &result["deleted_keys"]),
        (&json!(4), &json!(["default/brief", "redis-db-1/brief"]))
    );
    for redis in &mut databases {
        assert_eq!(
            ["text", "hash"].map(|key| redis.call(&format!("PEXPIRETIME {key}"))),
            [":4000000000000"; 2]
        );
    }
    assert_eq!(preview_and_restore(&cluster, &["--exact"])["changed"], 0);
}

/// Regression test: at the quota all writes failed, and then the deletes left the bucket empty.
#[test]
fn a_state_that_fits_its_quota_replaces_one_that_fills_it() {
    let cluster = Local::start(1);
    for (bucket, consistency) in [("default", "mode=lww"), ("redis-db-1", "consistency=strict")] {
        set(&cluster, bucket, &[consistency, "keys_max=40"]);
    }
    let mut databases = [0, 1].map(|database| select(&cluster, 0, database));
    let fill =
        |prefix| format!("MSET{}", String::from_iter((0..38).map(|number| format!(" {prefix}:{number} x"))));
    databases.iter_mut().for_each(|redis| run_all(redis, &["HSET hash a 1", &fill("good")]));
    back_up(&cluster);
    for redis in &mut databases {
        run_all(redis, &["FLUSHDB"]);
        let mut numbers = 0..;
        until(|| {
            (0..10).any(|_| {
                redis.call(&format!("SET bad:{} x", numbers.next().unwrap())).starts_with("-OOM")
                    && redis.call("DBSIZE") != ":0"
            })
        })
        .unwrap();
    }
    let result = preview_and_restore(&cluster, &["--exact"]);
    assert_eq!(result["changed_keys"].as_array().unwrap().len(), 78);
    assert_eq!(databases.map(|mut redis| redis.call("DBSIZE")), [":39"; 2]);
}

/// Regression test: after a lost response, a restore reported none of its deletes.
#[test]
fn a_resent_delete_still_counts() {
    let (cluster, mut rows) = (Local::start(1), Writer::new());
    run_all(&mut cluster.redis(0), &["SET stray 1"]);
    write_row(&mut rows, &Key::new("default", b"stray").unwrap(), &encode_record(&Record::new()));
    let deleted = |is_retry| {
        let (address, path) =
            (cluster.address(0).parse().unwrap(), "/v1/cluster/records?overwrite=1&exact=1");
        let response = http(address, "POST", path, &[("Gramme-Retry", is_retry)], rows.as_slice());
        super::json(&response.text())["deleted_keys"][0]["key"].clone()
    };
    assert_eq!(["0", "1", "0"].map(deleted), [json!("stray"), json!("stray"), Json::Null]);
}

#[test]
fn a_window_is_undone_except_for_the_keys_that_were_written_since() {
    let cluster = Local::start(3);
    set(&cluster, "redis-db-1", &["consistency=strict"]);
    let (mut shop, mut locks) = (cluster.redis(1), select(&cluster, 2, 1));
    run_all(
        &mut shop,
        &["MSET broken 1 gone 1 fixed 1 again 1 later 1 same 1", "HSET cart pen 1", "INCR visits"],
    );
    run_all(&mut locks, &["INCRBY token 10"]);
    let first = store_point(&cluster);
    run_all(
        &mut shop,
        &["MSET broken 2 fixed 2 again 2 stray 2 adopted 2", "DEL gone", "HSET cart ink 2", "INCR visits"],
    );
    run_all(&mut locks, &["INCRBY token 5"]);
    let last = store_point(&cluster);
    run_all(&mut shop, &["MSET fixed 3 again 2 adopted 3 later 3 new 3"]);

    let window = format!("{}..{}", first["time"].as_str().unwrap(), last["time"].as_str().unwrap());
    let preview = cluster.ok(0, &["restore", &backups(&cluster), "--undo", &window], b"");
    assert!(
        preview.contains("Fencing tokens will repeat")
            && preview.ends_with(&format!("--undo {window} --yes\n")),
        "{preview}"
    );
    let result = preview_and_restore(&cluster, &["--undo", &window]);
    let skipped =
        Vec::from_iter(result["skipped_keys"].as_array().unwrap().iter().map(|skipped| &skipped["key"]));
    assert_eq!(skipped, ["adopted", "again", "fixed"]);
    assert_eq!(
        (&result["changed"], &result["deleted_keys"]),
        (&json!(5), &json!(["default/stray"])),
        "{result}"
    );
    assert_eq!(result["lowered_counters"], json!(["redis-db-1/token"]));
    assert_eq!(
        shop.call("MGET broken gone stray visits fixed again adopted later new same"),
        "[1 1 (nil) 1 3 2 3 3 3 1]"
    );
    assert_eq!([shop.call("HGETALL cart"), locks.call("GET token")], ["[pen 1]", "10"]);
    assert_eq!(preview_and_restore(&cluster, &["--undo", &window])["changed"], 0);
}

/// Regression test: `--at` refused the times that it showed, took the backup before a named one, and read an unknown zone as UTC.
#[test]
fn every_printed_time_and_name_selects_its_state_in_any_known_zone() {
    let cluster = Local::start(1);
    let points = [(); 2].map(|()| store_point(&cluster));
    let (dir, url) = (backups(&cluster), cluster.url(0));
    let preview = |zone, at: &str| {
        let mut command = gramme(&["restore", &dir, "--node", &url, "--at", at]);
        output_text(&command.env("TZ", zone).output().unwrap())
    };
    let title = |point: &Json| format!("restore point {}", point["time"].as_str().unwrap());
    for (point, zone) in points.iter().zip(["America/New_York", "Europe/London"]) {
        let first = preview(zone, point["time"].as_str().unwrap());
        let shown = first.split_once("is of ").unwrap().1.split_once(".\n").unwrap().0;
        assert!(!shown.contains("UTC") && preview(zone, shown).contains(&title(point)), "{first}");
    }
    assert!(preview("UTC", points[0]["backup"].as_str().unwrap()).contains(&title(&points[0])));
    assert!(preview("Europe/Berln", "now").contains("not a time zone"));
}
