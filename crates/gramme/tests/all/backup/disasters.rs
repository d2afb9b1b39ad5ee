//! Restores after a loss of data, and with strict buckets: what comes back, what stays deleted, and what the command says.

use super::json;
use crate::local::{Local, output_text};
use gramme_testing::{Redis, until};
use rustix::process::test_kill_process;
use serde_json::{Value as Json, json};

pub(super) fn backups(cluster: &Local) -> String {
    cluster.dir.path().join("backups").to_str().unwrap().to_owned()
}

pub(super) fn back_up(cluster: &Local) -> String {
    let created = json(&cluster.ok(0, &["backup", "create", &backups(cluster), "--json"], b""));
    created["backup"].as_str().unwrap().to_owned()
}

/// Returns the exit code and the result.
pub(super) fn restore(cluster: &Local, flags: &[&str]) -> (i32, Json) {
    let output = cluster.run(0, &[&["restore", &backups(cluster), "--json"], flags].concat(), b"");
    let result =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)));
    (output.status.code().unwrap(), result)
}

/// Runs a plain restore that must succeed. Returns how many keys it has changed, and how many it has skipped for each reason.
fn restore_plainly(cluster: &Local, flags: &[&str]) -> (Json, Json) {
    let (code, result) = restore(cluster, flags);
    assert_eq!(code, 0, "{result}");
    (result["changed"].clone(), result["skipped"].clone())
}

pub(super) fn lose_disks(cluster: Local, nodes: &[u16]) -> Local {
    let pids = cluster.pids();
    cluster.restart_after(&[], |cluster| {
        let is_running = |pid: &rustix::process::Pid| {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
            test_kill_process(*pid).is_ok() && !stat.is_ok_and(|stat| stat.contains(") Z "))
        };
        until(|| !pids.iter().any(is_running)).unwrap();
        for node in nodes {
            std::fs::remove_dir_all(cluster.dir.path().join(format!("dev/node-{node}/data"))).unwrap();
        }
    })
}

pub(super) fn set(cluster: &Local, bucket: &str, settings: &[&str]) {
    cluster.ok(0, &[&["bucket", "set", bucket], settings].concat(), b"");
}

pub(super) fn settings(cluster: &Local, bucket: &str) -> Json {
    json(&cluster.ok(0, &["bucket", "get", bucket, "--json"], b""))
}

pub(super) fn select(cluster: &Local, node: u16, database: u8) -> Redis {
    let mut redis = cluster.redis(node);
    assert_eq!(redis.call(&format!("SELECT {database}")), "+OK");
    redis
}

pub(super) fn run_all(redis: &mut Redis, commands: &[&str]) {
    for command in commands {
        let reply = redis.call(command);
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

/// Regression test: the default that SELECT stores counted as the database's own settings, so a strict one came back as an ordinary one.
#[test]
fn settings_come_back_although_clients_have_selected_and_written_the_database() {
    let mut cluster = Local::start(1);
    set(&cluster, "redis-db-1", &["consistency=strict", "feed=60"]);
    set(&cluster, "redis-db-2", &["mode=lww", "evict=lru", "ttl=3600"]);
    run_all(&mut select(&cluster, 0, 1), &["SET balance 100"]);
    back_up(&cluster);
    let all_settings = |cluster: &Local| ["redis-db-1", "redis-db-2"].map(|bucket| settings(cluster, bucket));
    let saved = all_settings(&cluster);

    for flags in ["--bucket redis-db-1 --bucket redis-db-2", "--anew", "--overwrite --yes"] {
        cluster = lose_disks(cluster, &[0]);
        let (mut bank, _cache) = (select(&cluster, 0, 1), select(&cluster, 0, 2));
        run_all(&mut bank, &["SET lock ann"]);
        let (code, result) = restore(&cluster, &Vec::from_iter(flags.split(' ')));
        assert_eq!(
            (code, &result["settings_restored"]),
            (0, &json!(["redis-db-1", "redis-db-2"])),
            "{result}"
        );
        assert_eq!(all_settings(&cluster), saved, "{flags}");
        assert_eq!(bank.call("MGET balance lock"), "[100 ann]", "{flags}");
    }
}

/// Regression test: the keys of a round share a dot, so in an ordinary bucket one of them stood for all.
#[test]
fn a_strict_backup_is_restored_whole_into_an_ordinary_bucket_and_the_restore_fails_for_the_consistency() {
    let cluster = Local::start(1);
    let pairs: String = (0..300).map(|n| format!(" urgent:{n} {n} other:{n} {n}")).collect();
    let members: String = (0..3000).map(|n| format!(" {n} m{n}")).collect();
    set(&cluster, "default", &["consistency=strict", "ttl=86400"]);
    let hash = ["HSET cart pen 1 ink 2", "HPEXPIREAT cart 4000000000123 FIELDS 1 ink"];
    run_all(
        &mut cluster.redis(0),
        &[&format!("MSET{pairs}"), &format!("ZADD board{members}"), hash[0], hash[1]],
    );
    back_up(&cluster);

    let cluster = lose_disks(cluster, &[0]);
    set(&cluster, "default", &["feed=600"]);
    let cursor = cluster.dir.path().join("cursor");
    let feed = || cluster.ok(0, &["feed", "default", "--cursor", cursor.to_str().unwrap()], b"");
    feed();
    let (code, result) = restore(&cluster, &["--bucket", "default", "--prefix", "urgent:"]);
    let skipped = |setting, saved: Json, current: Json| json!({"bucket": "default", "setting": setting, "saved": saved, "current": current});
    let expected = json!([
        skipped("consistency", json!("strict"), json!("safe")),
        skipped("feed", json!(0), json!(600)),
        skipped("ttl", json!(86400), json!(0)),
    ]);
    assert_eq!((code, &result["changed"], &result["settings_skipped"]), (1, &json!(300), &expected));
    assert_eq!(feed().lines().filter(|line| json(line)["type"] == "put").count(), 300);

    let mut redis = cluster.redis(0);
    run_all(&mut redis, &["DEL urgent:7", "HSET cart cup 3"]);
    let rest = cluster.run(0, &["restore", &backups(&cluster)], b"");
    for expected in [
        "302 of 602 keys changed",
        "1 key skipped, deleted since the backup: default/urgent:7",
        "settings of default skipped: consistency=strict feed=0 ttl=86400 (here: consistency=safe feed=600 ttl=0)",
        "`gramme bucket set default consistency=strict`",
    ] {
        assert!(!rest.status.success() && output_text(&rest).contains(expected), "{}", output_text(&rest));
    }
    let commands = ["DBSIZE", "ZCARD board", "HLEN cart", "HPEXPIRETIME cart FIELDS 1 ink"];
    assert_eq!(commands.map(|command| redis.call(command)), [":601", ":3000", ":3", "[:4000000000123]"]);

    set(&cluster, "default", &["consistency=strict"]);
    let expected = (json!(0), json!({"deleted": 1, "overwritten": 1}));
    assert_eq!(restore_plainly(&cluster, &[]), expected, "the conversion has copied what was restored");
}

/// Regression test: a second restore revived the keys that clients had deleted since the first one.
#[test]
fn a_strict_bucket_remembers_which_rows_it_has_been_given() {
    let cluster = Local::start(1);
    set(&cluster, "default", &["consistency=strict", "feed=600"]);
    run_all(
        &mut cluster.redis(0),
        &["MSET a:token 1 b:token 1 lock ann", "SADD a:set pen", "INCRBY balance 100"],
    );
    back_up(&cluster);

    let cluster = lose_disks(cluster, &[0]);
    let mut redis = cluster.redis(0);
    run_all(&mut redis, &["SET lock bob", "INCR balance"]);
    assert_eq!(restore_plainly(&cluster, &["--bucket", "default", "--prefix", "a:"]), (json!(2), json!({})));
    run_all(&mut redis, &["DEL a:token", "SADD a:set ink"]);
    for changed in [1, 0] {
        let (code, result) = restore(&cluster, &[]);
        let skipped = json!({"conflict": 1, "deleted": 1, "overwritten": 2});
        assert_eq!(
            (code, &result["changed"], &result["skipped"]),
            (1, &json!(changed), &skipped),
            "{result}"
        );
        assert_eq!(
            result["skipped_keys"][0],
            json!({"bucket": "default", "key": "balance", "reason": "conflict"})
        );
    }
    assert_eq!(restore(&cluster, &["--bucket", "default", "--key", "balance", "--overwrite", "--yes"]).0, 0);
    assert_eq!(redis.call("INCR balance"), ":101");
    assert_eq!(restore_plainly(&cluster, &[]), (json!(0), json!({"deleted": 1, "overwritten": 3})));

    assert_eq!([redis.call("MGET a:token b:token lock"), redis.call("DBSIZE")], ["[(nil) 1 bob]", ":4"]);
    let cursor = cluster.dir.path().join("cursor");
    let feed = cluster.ok(0, &["feed", "default", "--cursor", cursor.to_str().unwrap()], b"");
    assert!(!feed.contains("marker") && !feed.contains("key_base64"), "no client sees a marker: {feed}");
}

/// Regression test: keys that nobody had written since a recovery passed for lost in every later backup, and were revived.
#[test]
fn deleted_keys_stay_deleted_whether_the_backup_is_from_before_a_recovery_or_after_it() {
    let cluster = Local::start(3);
    set(&cluster, "default", &["consistency=strict"]);
    let fill = ["MSET token:1 a token:2 b", "SADD cart pen", "SET later c", "WAIT 2 0"];
    run_all(&mut cluster.redis(0), &fill);
    let before = back_up(&cluster);

    let cluster = lose_disks(cluster, &[1, 2]);
    until(|| {
        cluster.run(0, &["bucket", "recover", "default", "--yes-majority-is-lost"], b"").status.success()
    })
    .unwrap();
    // A listing, like a backup, needs the empty nodes to be refilled.
    until(|| cluster.run(0, &["ls", "carts"], b"").status.success()).unwrap();
    let after = back_up(&cluster);
    let mut redis = cluster.redis(0);
    run_all(&mut redis, &["DEL token:1", "SADD cart ink"]);
    for backup in [after, before] {
        let expected = (json!(0), json!({"deleted": 1, "overwritten": 1}));
        assert_eq!(restore_plainly(&cluster, &["--backup", &backup]), expected);
    }
    assert_eq!(redis.call("MGET token:1 token:2"), "[(nil) b]");
}

/// Regression test: a conversion in either direction made a plain restore revive deleted keys.
#[test]
fn deleted_keys_stay_deleted_across_conversions() {
    let cluster = Local::start(1);
    let mut redis = cluster.redis(0);
    run_all(&mut redis, &["MSET token:1 a token:2 b"]);
    back_up(&cluster);
    run_all(&mut redis, &["DEL token:1"]);
    set(&cluster, "default", &["consistency=strict"]);
    assert_eq!(restore_plainly(&cluster, &[]), (json!(0), json!({"deleted": 1})));

    back_up(&cluster);
    run_all(&mut redis, &["FLUSHDB"]);
    until(|| cluster.run(0, &["bucket", "set", "default", "consistency=eventual"], b"").status.success())
        .unwrap();
    let (code, result) = restore(&cluster, &[]);
    assert_eq!((code, &result["skipped"]), (1, &json!({"deleted": 1})), "{result}");
    assert_eq!(redis.call("DBSIZE"), ":0");
}

#[test]
fn a_bucket_that_cannot_become_strict_gets_no_keys_and_the_others_are_restored() {
    let from = Local::start(1);
    set(&from, "default", &["consistency=strict"]);
    run_all(&mut from.redis(0), &["SET lock ann"]);
    from.ok(0, &["put", "carts", "u42", "pen"], b"");
    back_up(&from);

    let to = Local::start_with_engine(1, "memory", &[]);
    let refused = to.run(0, &["restore", &backups(&from), "--anew"], b"");
    let message = output_text(&refused);
    assert!(
        !refused.status.success() && message.contains("the bucket default was not restored"),
        "{message}"
    );
    assert_eq!([to.redis(0).call("DBSIZE"), to.ok(0, &["get", "carts", "u42"], b"")], [":0", "pen"]);
}
