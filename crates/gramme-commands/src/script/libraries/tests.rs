//! Compares the replies of scripts with those recorded from a real Redis.

use crate::script::{self, Text};
use crate::{Draft, Source, table};
use bytes::Bytes;
use gramme_core::{Key, Sibling};
use gramme_wire::resp::Reply;

struct EmptyDatabase;

impl Source for EmptyDatabase {
    fn load(&mut self, _: &Key) -> Option<Option<Sibling>> {
        Some(None)
    }
}

fn eval(source: &str, arguments: &[&str]) -> Reply {
    let words = ["eval", source, "0"].into_iter().chain(arguments.iter().copied());
    let words: Vec<Bytes> = words.map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let (entry, text) = (table::find(b"eval").unwrap(), Text::new(words[1].clone()));
    let limits = script::Limits {
        time_ms: 60_000,
        memory_bytes: 16 << 20,
        visits_max: 1 << 20,
        meter: script::count_checks,
    };
    let mut database = EmptyDatabase;
    let mut draft = Draft::new(&mut database, 0, limits);
    match script::parse(entry, &words, text, "default", false) {
        Ok(command) => draft.run(&command, 0),
        Err(refusal) => refusal,
    }
}

/// Formats a reply as in `replies.txt`.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Null => "nil".into(),
        Reply::Integer(number) => number.to_string(),
        Reply::Boolean(is_true) => u8::from(*is_true).to_string(),
        Reply::Value(value) => format!("\"{}\"", value.escape_ascii()),
        Reply::Array(all) => format!("[{}]", all.iter().map(show).collect::<Vec<_>>().join(", ")),
        Reply::Status(text) => format!("+{text}"),
        Reply::Simple(text) => format!("+{text}"),
        Reply::Text(text) => format!("{text:?}"),
        Reply::Error(text) => format!("-{text}"),
        other => format!("{other:?}"),
    }
}

#[test]
fn scripts_give_the_recorded_replies_of_redis() {
    let lines = include_str!("tests/replies.txt").lines();
    let lines: Vec<&str> = lines.filter(|line| !line.is_empty() && !line.starts_with("//")).collect();
    let differences = lines.chunks(2).filter_map(|case| {
        let source = case[0].replace('⏎', "\n");
        let reply = show(&eval(&source, &[])).replace(&Text::new(source.into()).name, "SHA");
        (reply != case[1].trim_start()).then(|| format!("{}\n{}\n    {reply}\n", case[0], case[1]))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "script, Redis, Gramme:\n{differences}");
}

/// The hashes are those of the replies of redis-server 7.2.11.
#[test]
fn libraries_treat_random_input_as_redis_does() {
    for (library, hash) in [
        ("cjson", "240a2b474099c507cbfafc11d30889729bc9f7d0"),
        ("cmsgpack", "44f5e570605ad9181f5717a8dbc854b7324436aa"),
        ("struct", "907b062e0a9957de1fe6ae2fba6f55a9170689d1"),
        ("bit", "197c3e256d25f73e8412501eb7caef26f879cd8a"),
        ("patterns", "555b0025264a3e3cfb64da99e56730846d3ad953"),
    ] {
        let reply = show(&eval(include_str!("tests/random.lua"), &[library, "1", "200"]));
        assert_eq!(Text::new(reply.into()).name, hash, "{library}");
    }
}
