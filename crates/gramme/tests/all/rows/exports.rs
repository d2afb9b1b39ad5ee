//! An export loses nothing by default, leaks nothing, and leaves nothing that looks complete when it fails.

use super::assert_same;
use crate::local::{Local, gramme, output_text, shim};
use gramme_testing::{TIMEOUT_FACTOR, http};
use std::fs::{self, File, Permissions};
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn earlier_file(cluster: &Local, name: &str) -> String {
    let path = cluster.dir.path().join(name);
    fs::write(&path, "earlier").unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
    path.to_str().unwrap().to_owned()
}

fn is_private(path: impl AsRef<Path>) -> bool {
    path.as_ref().metadata().unwrap().permissions().mode() & 0o077 == 0
}

#[test]
fn a_default_export_and_a_default_import_give_the_same_keys_types_and_ttls() {
    let cluster = Local::start(1);
    let mut redis = cluster.redis(0);
    for command in [
        "INCRBY hits 7",
        "SET text pen PXAT 4000000000123",
        "HSET cart pen 2",
        "HPEXPIREAT cart 4000000000123 FIELDS 1 pen",
    ] {
        assert!(!redis.call(command).starts_with('-'), "{command}");
    }
    let exported = cluster.ok(0, &["export", "default"], b"");
    assert!(exported.lines().count() == 3 && exported.contains("fields_expire"), "{exported}");
    for name in ["all.jsonl", "all.json", "all"] {
        let file = earlier_file(&cluster, name);
        cluster.ok(0, &["export", "default", "--out", &file], b"");
        cluster.ok(0, &["import", &file, "--bucket", name], b"");
        assert_same(&cluster.ok(0, &["export", name], b""), &exported);
    }

    let counters = cluster.ok(0, &["export", "default", "--prefix", "hits", "--out", "/dev/stdout"], b"");
    cluster.ok(0, &["import", "-", "--bucket", "counters"], counters.as_bytes());
    let address = cluster.address(0).parse().unwrap();
    assert_eq!(http(address, "POST", "/v1/kv/counters/hits?add=1", &[], b"").text(), "8");
}

#[test]
fn an_import_on_a_machine_with_a_fast_clock_skips_no_live_key() {
    let cluster = Local::start(1);
    cluster.redis(0).call("SET session ann EX 3600");
    let file = earlier_file(&cluster, "all.jsonl");
    cluster.ok(0, &["export", "default", "--out", &file], b"");
    let mut import = gramme(&["import", &file, "--bucket", "copy", "--node", &cluster.url(0)]);
    import
        .env("LD_PRELOAD", shim(cluster.dir.path(), "fast_clock"))
        .env("GRAMME_TIMEOUT_FACTOR", TIMEOUT_FACTOR);
    assert!(import.output().unwrap().status.success());
    assert_same(&cluster.ok(0, &["export", "copy"], b""), &fs::read_to_string(&file).unwrap());
}

#[test]
fn an_extension_alone_loses_nothing_and_a_failed_export_leaves_the_earlier_file() {
    let cluster = Local::start(1);
    let (mut redis, file) = (cluster.redis(0), earlier_file(&cluster, "rows.csv"));
    for (command, loss) in [
        (r#"SET k {"id":"other"}"#, "no column has the names"),
        (r#"SET k {"id":"k"} EX 1000"#, "expire"),
        ("HSET k id k", "imported as strings"),
    ] {
        redis.call("DEL k");
        redis.call(command);
        let refused = cluster.run(0, &["export", "default", "--out", &file], b"");
        assert!(
            refused.status.code() == Some(1) && output_text(&refused).contains(loss),
            "{}",
            output_text(&refused)
        );
        assert_eq!(fs::read_to_string(&file).unwrap(), "earlier");
        assert!(is_private(format!("{file}.partial")));
    }
    cluster.ok(0, &["export", "default", "--out", &file, "--format", "csv"], b"");
    redis.call(r#"SET k {"id":"k"}"#);
    cluster.ok(0, &["export", "default", "--out", &file], b"");
    assert_eq!(fs::read_to_string(&file).unwrap(), "id\nk\n");
}

#[test]
fn an_export_that_loses_its_snapshot_fails_and_its_output_cannot_be_imported() {
    let cluster = Local::start(1);
    // More than all buffers between the node and the test can hold.
    let (mut redis, value) = (cluster.redis(0), "x".repeat(200_000));
    (0..250).for_each(|key| assert_eq!(redis.call(&format!("SET {key} {value}")), "+OK"));
    let mut export = cluster.begin(0, &["export", "default"]);
    let mut first = [0];
    export.stdout.as_mut().unwrap().read_exact(&mut first).unwrap();
    cluster.control(&["kill", "0"]);
    cluster.control(&["start", "0"]);
    let failed = export.wait_with_output().unwrap();
    assert!(!failed.status.success() && String::from_utf8_lossy(&failed.stderr).contains("--no-snapshot"));

    let file = earlier_file(&cluster, "cut.jsonl");
    fs::write(&file, [&first, &failed.stdout[..]].concat()).unwrap();
    let refused = output_text(&cluster.run(0, &["import", &file, "--bucket", "copy"], b""));
    assert!(refused.contains("nothing was stored"), "{refused}");
}

#[test]
fn files_with_data_or_secrets_are_private_even_in_place_of_public_ones() {
    fn assert_all_private(path: &Path) {
        assert!(is_private(path), "{path:?}");
        fs::read_dir(path).into_iter().flatten().for_each(|entry| assert_all_private(&entry.unwrap().path()));
    }
    let cluster = Local::start(1);
    cluster.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    cluster.redis(0).call("SET session ann");
    let [rows, dump, stdout] = ["all.jsonl", "dump.rdb", "stdout"].map(|name| earlier_file(&cluster, name));
    for (line, file) in [
        ("export default --out all.jsonl", &*rows),
        ("export default --out dump.rdb", &dump),
        ("export default", &stdout),
        ("export default --out /dev/fd/1", &stdout),
        ("feed default", &stdout),
        ("feed default --cursor cursor", "cursor"),
        ("user add root admin", &stdout),
    ] {
        let mut command = gramme(&Vec::from_iter(line.split(' ')));
        command
            .args(["--node", &cluster.url(0)])
            .current_dir(&cluster.dir)
            .env("GRAMME_TIMEOUT_FACTOR", TIMEOUT_FACTOR);
        let output =
            command.stdout(File::create(earlier_file(&cluster, "stdout")).unwrap()).output().unwrap();
        let file = cluster.dir.path().join(file);
        assert!(
            output.status.success() && file.metadata().unwrap().len() > 7,
            "{line}: {}",
            output_text(&output)
        );
        assert!(is_private(file), "{line}");
    }

    // As an earlier release left them.
    let old = ["dev/node-0/log", "dev/node-0/data/log"];
    let widen = |name| fs::set_permissions(cluster.dir.path().join(name), Permissions::from_mode(0o755));
    old.into_iter().try_for_each(widen).unwrap();
    let cluster = cluster.restart();
    assert_all_private(&cluster.dir.path().join("dev"));
}
