//! Keys of every type go through `export --format entries` and `import`, and through backup and restore.

mod earlier_release;
mod round_trip;

use crate::local::{Local, output_text};
use gramme_testing::Redis;

const IMPORT: [&str; 5] = ["import", "-", "--format", "entries", "--bucket"];
/// The example of docs/format/entries.md.
const GOLDEN: &str = include_str!("../../golden/entries.jsonl");

fn import(cluster: &Local, bucket: &str, file: &str) -> std::process::Output {
    cluster.run(0, &[&IMPORT[..], &[bucket]].concat(), file.as_bytes())
}

#[test]
fn the_documented_format_imports_and_rows_leave_out_what_they_would_change() {
    let cluster = Local::start(1);
    let imported = import(&cluster, "default", GOLDEN);
    assert!(imported.status.success() && imported.stderr.is_empty(), "{}", output_text(&imported));
    let mut redis = connect(&cluster, 0, 0);
    for (command, reply) in [
        ("PEXPIRETIME session", ":4102444800123"),
        ("HGETALL cart", "[pen 2]"),
        ("HGETALL twins", r"[\xfe two \xff one]"),
        ("SMEMBERS tags", "[a b]"),
        ("ZRANGE board 0 -1 WITHSCORES", "[bob 0.1 ann inf]"),
        ("LRANGE jobs 0 -1", "[b a b]"),
        ("XRANGE log - +", "[[5-0 [f v]]]"),
        ("XADD log 9-* f v", "9-1"),
    ] {
        assert_eq!(redis.call(command), reply, "{command}");
    }

    for (format, row) in [("jsonl", r#"{"ann":"inf"}"#), ("csv", "inf"), ("tsv", "inf")] {
        let export = |key| {
            cluster.run(
                0,
                &["export", "default", "--format", format, "--prefix", key, "--columns", "ann"],
                b"",
            )
        };
        let (twins, board) = (export("twins"), export("board"));
        assert_eq!(twins.status.code(), Some(1), "{}", output_text(&twins));
        assert!(
            output_text(&twins).contains("twins: it has bytes that are not UTF-8"),
            "{}",
            output_text(&twins)
        );
        assert_eq!(String::from_utf8_lossy(&board.stdout).lines().last(), Some(row));
        assert!(output_text(&board).contains("would be imported as strings"), "{}", output_text(&board));
    }
    let twins = cluster.run(0, &["get", "default", "twins"], b"");
    assert_eq!(twins.stdout, "{\"\u{fffd}fe\":\"two\",\"\u{fffd}ff\":\"one\"}".as_bytes());
    assert!(
        output_text(&twins).contains("is a hash, shown as JSON in which U+FFFD"),
        "{}",
        output_text(&twins)
    );
    assert!(cluster.run(0, &["get", "default", "cart"], b"").stderr.is_empty());
}

#[test]
fn a_bucket_that_cannot_hold_collections_gets_nothing_of_the_file() {
    let cluster = Local::start(1);
    let file = cluster.dir.path().join("all.jsonl");
    std::fs::write(&file, GOLDEN).unwrap();
    cluster.ok(0, &["bucket", "set", "copy", "mode=siblings", "feed=60"], b"");
    let refused = cluster.run(0, &["import", file.to_str().unwrap(), "--bucket", "copy"], b"");
    assert_eq!(refused.status.code(), Some(1));
    assert!(output_text(&refused).contains("gramme bucket set copy mode=lww"), "{}", output_text(&refused));
    assert_eq!(cluster.ok(0, &["ls", "copy"], b""), "");

    // A new bucket gets the mode, even if the first collection comes late in a pipe.
    assert!(import(&cluster, "new", GOLDEN).status.success());

    // Importing ordinary rows also leaves a bucket that Redis clients can select.
    cluster.ok(0, &["import", "-", "--format", "csv", "--key", "id", "--bucket", "redis-db-5"], b"id\n7\n");
    assert_eq!(connect(&cluster, 0, 5).call("GET 7"), r#"{\"id\":\"7\"}"#);

    let url = cluster.run(0, &["import", "s3://shop/all.jsonl", "--bucket", "copy"], b"");
    assert!(url.status.code() == Some(2) && output_text(&url).contains("URL"), "{}", output_text(&url));
}

#[test]
fn nothing_of_a_file_with_a_line_that_is_not_json_is_stored() {
    let cluster = Local::start(1);
    let file = cluster.dir.path().join("cut.jsonl");
    std::fs::write(&file, "{\"id\":1}\n{\"id\":\n{\"id\":3}\n").unwrap();
    let refused = cluster.run(0, &["import", file.to_str().unwrap(), "--key", "id", "--bucket", "copy"], b"");
    assert_eq!(refused.status.code(), Some(1));
    assert!(output_text(&refused).contains("line 2: it is not JSON"), "{}", output_text(&refused));
    assert_eq!(cluster.ok(0, &["ls", "copy"], b""), "");
}

/// Connects a client that keeps every byte of a reply.
fn connect(cluster: &Local, node: u16, database: u8) -> Redis {
    let mut redis = cluster.redis(node).escaping();
    assert_eq!(redis.call(&format!("SELECT {database}")), "+OK");
    redis
}
