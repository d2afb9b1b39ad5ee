//! A Redis dump is imported completely or not at all. `dumps/README.md` describes the contents of the test dumps.

use crate::local::{Local, output_text};
use serde_json::{Value as Json, json};
use std::process::Output;

const DUMP: &[u8] = include_bytes!("dumps/redis-7.rdb");

fn import(cluster: &Local, name: &str, dump: &[u8]) -> Output {
    let file = cluster.dir.path().join(name);
    std::fs::write(&file, dump).unwrap();
    cluster.run(0, &["import", file.to_str().unwrap(), "--json"], b"")
}

#[test]
fn all_types_come_and_the_rest_is_named() {
    let cluster = Local::start(1);
    cluster.ok(0, &["put", "default", "taken", "written here"], b"");
    let output = import(&cluster, "backup-of-monday", DUMP);
    let count: Json =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", output_text(&output)));
    assert_eq!(
        (output.status.code(), &count["keys"], &count["kept"]),
        (Some(1), &json!(10), &json!(1)),
        "{count:#}"
    );
    assert_eq!(count["reasons"], json!(["far (database 20): Gramme has only the databases 0 to 15"]));
    let exported = cluster.ok(0, &["export", "default", "--format", "entries"], b"");
    assert!(exported.contains(r#""entries_added":3,"groups":[{"name":"workers","#), "{exported}");
    assert!(count["remarks"].to_string().contains("1 key has expired"), "{count:#}");
    for (key, value) in [
        ("text", "pen"),
        ("taken", "written here"),
        ("hash", r#"{"ink":"2"}"#),
        ("set", r#"["1","2"]"#),
        ("board", r#"{"ann":0.5,"bob":100.0}"#),
        ("list", r#"["b","a","b"]"#),
        ("stream", r#"[["1-1",["a","1","b","2"]],["3-0",["c","3"]]]"#),
    ] {
        assert_eq!(cluster.ok(0, &["get", "default", key], b""), value);
    }
    let lasting = cluster.ok(0, &["export", "redis-db-3", "--format", "entries"], b"");
    assert!(lasting.contains(r#""expires":"2099-01-01T00:0"#), "{lasting}");
}

#[test]
fn expired_fields_stay_away_and_the_others_keep_their_ttls_through_an_export() {
    let cluster = Local::start(1);
    let output = import(&cluster, "dump.rdb", include_bytes!("dumps/field-ttls.rdb"));
    assert!(output.status.success(), "{}", output_text(&output));
    let export = |bucket| cluster.ok(0, &["export", bucket, "--format", "entries"], b"");
    let (exported, ttl) = (export("default"), r#""fields_expire":{"code":"2099-01-01T00:00:30.000Z"}"#);
    assert!(exported.contains(ttl), "{exported}");
    cluster.ok(0, &["bucket", "set", "copy", "mode=lww"], b"");
    cluster.ok(0, &["import", "-", "--bucket", "copy", "--format", "entries"], exported.as_bytes());
    assert!(export("copy").contains(ttl));
    assert_eq!(cluster.ok(0, &["get", "default", "partly"], b""), r#"{"alive":"2"}"#);
    assert_eq!(cluster.run(0, &["get", "default", "wholly"], b"").status.code(), Some(4));
}

#[test]
fn nothing_of_a_damaged_dump_is_stored() {
    let cluster = Local::start(1);
    let flipped = |at: usize| [&DUMP[..at], &[!DUMP[at]], &DUMP[at + 1..]].concat();
    let damaged = (0..DUMP.len()).step_by(37).flat_map(|at| [flipped(at), DUMP[..at].to_vec()]);
    for dump in damaged.chain([flipped(DUMP.len() - 1), b"VALKEY080".to_vec(), b"REDIS0099".to_vec()]) {
        let output = import(&cluster, "dump.rdb", &dump);
        let stderr = String::from_utf8_lossy(&output.stderr);
        let is_clear = stderr.ends_with("nothing was stored\n") && stderr.lines().count() == 1;
        assert!(
            output.status.code() == Some(1) && output.stdout.is_empty() && is_clear,
            "{}",
            output_text(&output)
        );
    }
    assert_eq!(cluster.ok(0, &["ls", "default"], b""), "");
}
