//! Strict buckets on the command line, and with backups, exports and imports.

use crate::local::{Local, output_text};
use crate::regions::wait_for;

fn fill(cluster: &Local) {
    let mut redis = cluster.redis(1);
    let members: String = (0..3000).map(|member| format!(" {member} m{member}")).collect();
    for command in [
        "SET text pen PXAT 4000000000123",
        "INCRBY number 7",
        "RPUSH list a b",
        &format!("ZADD board{members}"),
    ] {
        assert!(!redis.call(command).starts_with('-'), "{command}");
    }
}

fn check_filled(cluster: &Local) {
    let commands =
        ["GET text", "PEXPIRETIME text", "GET number", "LRANGE list 0 -1", "ZCARD board", "DBSIZE"];
    let mut redis = cluster.redis(0);
    assert_eq!(
        commands.map(|command| redis.call(command)),
        ["pen", ":4000000000123", "7", "[a b]", ":3000", ":4"]
    );
}

fn strict_cluster(nodes: u16) -> Local {
    let cluster = Local::start(nodes);
    let converted = cluster.ok(0, &["bucket", "set", "default", "consistency=strict"], b"");
    assert!(converted.contains("strict"), "{converted}");
    cluster
}

#[test]
fn a_backup_fills_the_absent_keys_of_a_strict_bucket_and_an_ordinary_one() {
    let cluster = strict_cluster(3);
    let dir = cluster.dir.path().join("backups");
    let backups = dir.to_str().unwrap();
    cluster.ok(0, &["backup", "create", backups], b"");
    fill(&cluster);
    cluster.ok(2, &["backup", "create", backups], b"");
    cluster.ok(0, &["backup", "verify", backups], b"");

    assert_eq!(cluster.redis(0).call("INCR number"), ":8");
    cluster.ok(1, &["restore", backups], b"");
    assert_eq!(cluster.redis(2).call("GET number"), "8", "a newer value stays");

    for other in [strict_cluster(1), Local::start(1)] {
        other.ok(0, &["restore", backups, "--anew"], b"");
        check_filled(&other);
    }
}

#[test]
fn an_export_and_an_import_take_the_data_through_a_conversion_back() {
    let cluster = strict_cluster(3);
    fill(&cluster);
    let status = cluster.run(2, &["status"], b"");
    assert!(output_text(&status).contains("STRICT BUCKET"), "{}", output_text(&status));
    let exported = cluster.ok(0, &["export", "default", "--format", "entries"], b"");
    let import =
        || cluster.ok(0, &["import", "-", "--format", "entries", "--bucket", "default"], exported.as_bytes());

    assert_eq!(cluster.redis(0).call("FLUSHDB"), "+OK");
    import();
    check_filled(&cluster);

    assert_eq!(cluster.redis(0).call("FLUSHDB"), "+OK");
    cluster.ok(0, &["bucket", "set", "default", "consistency=eventual"], b"");
    import();
    check_filled(&cluster);
}

#[test]
fn a_recovery_needs_its_flag_and_a_lost_majority() {
    let cluster = strict_cluster(1);
    let unconfirmed = cluster.run(0, &["bucket", "recover", "default"], b"");
    assert!(output_text(&unconfirmed).contains("--yes-majority-is-lost"), "{}", output_text(&unconfirmed));
    let needless = cluster.run(0, &["bucket", "recover", "default", "--yes-majority-is-lost"], b"");
    assert!(
        !needless.status.success() && output_text(&needless).contains("majority"),
        "{}",
        output_text(&needless)
    );
}

/// Regression test: it went on with an empty bucket, and the survivor deleted its replica when it returned.
#[test]
fn a_recovery_is_refused_while_the_last_replica_is_down() {
    let cluster = strict_cluster(3);
    fill(&cluster);
    let mut redis = cluster.redis(0);
    assert_eq!([redis.call("INCRBY number 0"), redis.call("WAIT 2 0")], [":7", ":2"]);
    // If node 0 went on leading, it would pass its log to the empty nodes, and so not be the last replica.
    ["1", "2", "0"].into_iter().for_each(|node| cluster.control(&["kill", node]));
    cluster.control(&["start", "0"]);
    for node in ["1", "2"] {
        std::fs::remove_dir_all(cluster.dir.path().join(format!("dev/node-{node}/data"))).unwrap();
        cluster.control(&["start", node]);
    }
    wait_for(&["no majority"], || output_text(&cluster.run(1, &["status"], b"")));
    cluster.control(&["kill", "0"]);
    let recover =
        || output_text(&cluster.run(1, &["bucket", "recover", "default", "--yes-majority-is-lost"], b""));
    wait_for(&["node-0 has not answered", "nothing was done"], recover);

    cluster.control(&["start", "0"]);
    wait_for(&["recovered from node-0"], recover);
    check_filled(&cluster);
}

#[test]
fn a_node_without_its_data_refuses_a_strict_bucket_and_one_that_cannot_know_keeps_what_it_is_given() {
    let cluster = strict_cluster(3);
    let dev = cluster.dir.path().join("dev");
    let noted = dev.join("cluster.strict");
    gramme_testing::until(|| noted.exists()).unwrap();
    wait_for(&["default        open"], || output_text(&cluster.run(0, &["status"], b"")));
    let wipe_node_2 = || std::fs::remove_dir_all(dev.join("node-2/data")).unwrap();
    let put = || cluster.run(2, &["put", "default", "plan", "buy paper", "--consistency", "w=1"], b"");
    let hidden = || cluster.ok(0, &["export", "default", "--hidden", "--format", "entries"], b"");

    ["0", "1", "2"].into_iter().for_each(|node| cluster.control(&["kill", node]));
    wipe_node_2();
    cluster.control(&["start", "2"]);
    wait_for(&["is strict, but this node has lost its data"], || output_text(&put()));

    cluster.control(&["kill", "2"]);
    wipe_node_2();
    std::fs::remove_file(&noted).unwrap();
    cluster.control(&["start", "2"]);
    gramme_testing::until(|| put().status.success()).unwrap();
    ["0", "1"].into_iter().for_each(|node| cluster.control(&["start", node]));
    wait_for(&["HEALTHY", "it hides 1 key"], || output_text(&cluster.run(0, &["status"], b"")));
    assert!(hidden().contains("buy paper"), "{}", hidden());

    cluster.ok(1, &["bucket", "rm", "default", "--hidden", "--yes"], b"");
    assert_eq!(hidden(), "");
}

#[test]
fn script_kill_at_any_node_ends_the_script_that_blocks_a_strict_bucket() {
    let cluster = strict_cluster(3);
    let (mut application, mut operator) = (cluster.redis(0), cluster.redis(1));
    let endless = ["EVAL", "redis.call('SET', 'k', 1) while true do end", "0"];
    let script = std::thread::spawn(move || application.call_words(&endless));
    wait_for(&["+OK"], || operator.call("SCRIPT KILL"));
    assert!(script.join().unwrap().contains("Script killed by user"));
    assert_eq!(operator.call("EXISTS k"), ":0");
}
