//! `gramme feed`.

use crate::local::{Local, output_text};
use serde_json::Value as Json;
use std::io::{BufRead, BufReader, Read};

fn changes(lines: &str) -> Vec<String> {
    let lines = lines.lines().map(|line| serde_json::from_str::<Json>(line).unwrap());
    let mut changes = Vec::from_iter(
        lines.filter_map(|line| Some(format!("{} {}", line["type"].as_str()?, line["key"].as_str()?))),
    );
    changes.sort();
    changes
}

#[test]
fn the_cursor_file_advances_only_past_what_the_command_has_taken() {
    let cluster = Local::start(1);
    assert!(
        output_text(&cluster.run(0, &["feed", "default"], b"")).contains("gramme bucket set default feed=")
    );
    cluster.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    let (mut redis, cursor) = (cluster.redis(0), cluster.dir.path().join("cursor"));
    let feed = |more: &[&str]| {
        cluster.run(0, &[&["feed", "default", "--cursor", cursor.to_str().unwrap()], more].concat(), b"")
    };
    let printed = |more: &[&str]| changes(&String::from_utf8(feed(more).stdout).unwrap());
    redis.call("MSET pen 1 ink 2");
    assert_eq!(printed(&[]), ["put ink", "put pen"]);

    redis.call("DEL pen");
    let failed = feed(&["--exec", "cat >/dev/null; exit 7"]);
    assert!(!failed.status.success() && output_text(&failed).contains("its batch comes again"));
    assert_eq!(printed(&["--exec", "cat"]), ["delete pen"]);
    assert_eq!(printed(&[]), [""; 0]);

    // The reader of a pipe takes one byte, and leaves.
    redis.call("SET unread 1");
    let mut piped = cluster.begin(0, &["feed", "default", "--cursor", cursor.to_str().unwrap()]);
    piped.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
    assert!(!piped.wait().unwrap().success());
    assert_eq!(printed(&[]), ["put unread"]);

    let with_bom = format!("\u{feff}{}\r\n", std::fs::read_to_string(&cursor).unwrap());
    std::fs::write(&cursor, with_bom).unwrap();
    redis.call("SET paper 3");
    assert_eq!(printed(&[]), ["put paper"]);

    std::fs::write(&cursor, "notes").unwrap();
    assert!(output_text(&feed(&[])).contains("is not a cursor file"));
}

#[test]
fn a_feed_that_follows_survives_a_restart_of_its_node() {
    let cluster = Local::start(1);
    cluster.ok(0, &["bucket", "set", "default", "feed=3600"], b"");
    let mut follower = cluster.begin(0, &["feed", "default", "--follow"]);
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines().map(Result::unwrap);
    cluster.redis(0).call("SET before 1");
    assert!(lines.any(|line| changes(&line) == ["put before"]));
    cluster.control(&["kill", "0"]);
    cluster.control(&["start", "0"]);
    cluster.ok(0, &["del", "default", "before"], b"");
    assert!(lines.any(|line| changes(&line) == ["delete before"]));
    follower.kill().unwrap();
    follower.wait().unwrap();
}
