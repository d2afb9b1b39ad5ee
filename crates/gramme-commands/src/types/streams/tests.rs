//! Tests consumer groups with a simulated clock. `scripts/beside-redis.py` compares the replies with those of redis-server.

use crate::draft::tests::{TestSource, draft};
use crate::{Budget, KeyCommand, table};
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::limits::GROUPED_STREAM_BYTES_MAX;
use gramme_wire::resp::Reply;

/// Runs each command on the state that the earlier ones have left.
struct Database {
    values: TestSource,
    now_ms: u64,
    seed: u64,
    /// The elements that the last command has visited, and those that it has written.
    work: (usize, usize),
}

impl Database {
    fn new() -> Database {
        let values = ["s", "t"].map(|name| (Key::new("default", name.as_bytes()).unwrap(), None)).into();
        Database { values, now_ms: 1000, seed: 0, work: (0, 0) }
    }

    fn run(&mut self, line: &str) -> String {
        let args: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
        let command = match KeyCommand::parse(table::find(&args[0]).unwrap(), "default", &args).unwrap() {
            Ok(command) => command,
            Err(error) => return text(&error),
        };
        let run = |values: &mut TestSource, visits_max| {
            let mut draft = draft(values, self.now_ms);
            draft.budget = Budget::default().with_visits_max(visits_max);
            let reply = draft.run(&command, self.seed);
            draft.budget.exceeded().is_none().then(|| (visits_max, reply, draft.finish().0))
        };
        let (visits, reply, changes) =
            (0..30).chain([usize::MAX]).find_map(|max| run(&mut self.values, max)).unwrap();
        self.work = (
            visits,
            changes.values().flat_map(|change| &change.edits).map(|(edits, _)| edits.list.len()).sum(),
        );
        self.values.extend(changes.into_iter().map(|(key, change)| (key, Some(change.sibling))));
        text(&reply)
    }

    fn expect(&mut self, transcript: &[(&str, &str)]) {
        for (line, reply) in transcript {
            assert_eq!(self.run(line), *reply, "{line}");
        }
    }

    /// Starts with the entries 1-0, 2-0 and so on, all pending for ann in the group g.
    fn with_pending(count: u64) -> Database {
        let mut database = Database::new();
        database.run("XGROUP CREATE s g $ MKSTREAM");
        let (key, stream) = database.values.iter_mut().next().unwrap();
        assert_eq!(key.key(), b"s");
        let stream = stream.as_mut().unwrap();
        let mut elements = gramme_core::collection::elements_of(stream).unwrap().as_ref().clone();
        for ms in 1..=count {
            let to = super::EditOp::Value(super::entries::value_of(&["f".into(), "v".into()]));
            let entry = super::Edit { name: super::Id { ms, number: 0 }.name(), to };
            elements.edit(&entry, Default::default(), Default::default(), None).unwrap();
        }
        gramme_core::collection::fill(stream, elements.into());
        database.run("XREADGROUP GROUP g ann STREAMS s >");
        database
    }
}

fn text(reply: &Reply) -> String {
    let list = |items: Vec<String>| format!("[{}]", items.join(" "));
    match reply {
        Reply::Ok => "OK".to_owned(),
        Reply::Null | Reply::NoArray => "nil".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Text(text) | Reply::Error(text) | Reply::Unsupported(text) => text.clone(),
        Reply::Value(value) => String::from_utf8_lossy(value).into_owned(),
        Reply::Array(items) => list(items.iter().map(text).collect()),
        Reply::Map(pairs) | Reply::ByKey(pairs) => {
            list(pairs.iter().map(|(name, value)| format!("{}={}", text(name), text(value))).collect())
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn an_entry_stays_pending_until_a_consumer_acknowledges_it() {
    let mut database = Database::with_pending(2);
    database.now_ms += 500;
    database.expect(&[
        ("XADD s 3 f w", "3-0"),
        ("XINFO GROUPS s", "[[name=g consumers=1 pending=2 last-delivered-id=2-0 entries-read=2 lag=1]]"),
        ("XREADGROUP GROUP g streams STREAMS s >", "[s=[[3-0 [f w]]]]"),
        ("XREADGROUP GROUP g ann STREAMS s >", "nil"),
        ("XPENDING s g", "[3 1-0 3-0 [[ann 2] [streams 1]]]"),
        ("XPENDING s g IDLE 100 - + 9", "[[1-0 ann 500 1] [2-0 ann 500 1]]"),
        ("XDEL s 1", "1"),
        ("XREADGROUP GROUP g ann STREAMS s 0", "[s=[[1-0 nil] [2-0 [f v]]]]"),
        ("XPENDING s g (1 + 9 ann", "[[2-0 ann 0 2]]"),
        ("XACK s g 1 2 2 7", "2"),
        ("XGROUP DELCONSUMER s g streams", "1"),
        ("XPENDING s g", "[0 nil nil nil]"),
        ("XINFO CONSUMERS s g", "[[name=ann pending=0 idle=0 inactive=500]]"),
        ("XGROUP DESTROY s g", "1"),
        ("XLEN s", "2"),
    ]);
}

#[test]
fn idle_entries_are_claimed_and_deleted_ones_are_dropped() {
    let mut database = Database::with_pending(4);
    database.expect(&[("XCLAIM s g bob 100 1 2", "[]"), ("XDEL s 2", "1")]);
    database.now_ms += 100;
    database.expect(&[
        ("XCLAIM s g bob 100 1 1", "[[1-0 [f v]]]"),
        ("XAUTOCLAIM s g eve 100 0 COUNT 2 JUSTID", "[4-0 [3-0] [2-0]]"),
        ("XAUTOCLAIM s g eve 100 4-0", "[0-0 [[4-0 [f v]]] []]"),
        ("XCLAIM s g bob 0 4 IDLE 30 RETRYCOUNT 7 JUSTID", "[4-0]"),
        ("XPENDING s g - + 9", "[[1-0 bob 0 2] [3-0 eve 0 1] [4-0 bob 30 7]]"),
    ]);
}

#[test]
fn two_sides_of_a_partition_choose_different_ids_when_the_last_id_is_ahead_of_their_clocks() {
    let [one, other] = [1, 2].map(|seed| {
        let mut side = Database { seed, ..Database::new() };
        side.run("XADD s 9000-5 f v");
        side.run("XADD s * f v")
    });
    assert!(one != other && one.starts_with("9000-") && other.starts_with("9000-"), "{one} {other}");
}

#[test]
fn an_error_for_one_stream_delivers_nothing_of_another() {
    let mut database = Database::with_pending(0);
    database.run("XADD s 1 f v");
    assert!(database.run("XREADGROUP GROUP g ann STREAMS s t > >").starts_with("NOGROUP No such key 't'"));
    assert_eq!(database.work.1, 0);
}

/// Blocked consumers are woken by every write of their stream.
#[test]
fn a_consumer_that_finds_nothing_writes_once_a_second() {
    let mut database = Database::with_pending(1);
    for (waited_ms, written) in [(999, 0), (1, 1), (1, 0)] {
        database.now_ms += waited_ms;
        assert_eq!(
            (database.run("XREADGROUP GROUP g ann STREAMS s >"), database.work.1),
            ("nil".into(), written)
        );
    }
}

#[test]
fn a_command_visits_and_writes_as_much_with_100_000_pending_entries_as_with_10() {
    let work = |count| {
        let mut database = Database::with_pending(count);
        let commands = [
            "XADD s * f v",
            "XREADGROUP GROUP g bob STREAMS s >",
            "XREADGROUP GROUP g bob STREAMS s 0",
            "XREADGROUP GROUP g ann COUNT 2 STREAMS s 3",
            "XPENDING s g",
            "XPENDING s g - + 5 bob",
            "XCLAIM s g eve 0 5",
            "XAUTOCLAIM s g eve 0 6 COUNT 2",
            "XACK s g 1",
            "XDEL s 9",
            "XINFO GROUPS s",
            "XINFO CONSUMERS s g",
            "XINFO STREAM s FULL COUNT 2",
            "XGROUP DELCONSUMER s g bob",
            "XGROUP SETID s g 0",
            "XGROUP CREATE s other 0",
        ];
        database.now_ms = 1_000_000;
        commands.map(|line| (line, database.run(line).contains("ERR"), database.work))
    };
    let few = work(10);
    assert!(few.iter().all(|(_, has_failed, (visits, _))| !has_failed && *visits < 30), "{few:?}");
    assert_eq!(few, work(100_000));
}

#[test]
fn a_full_stream_keeps_room_for_pending_entries() {
    let (mut database, value) =
        (Database::with_pending(0), "v".repeat(GROUPED_STREAM_BYTES_MAX as usize / 8));
    for ms in 1..=8 {
        assert_eq!(database.run(&format!("XADD s {ms} f {value}")), format!("{ms}-0"));
    }
    assert!(database.run("XADD s 9 f v").contains("acknowledge and trim some"));
    assert_eq!(database.run("XADD s MAXLEN 8 9 f v"), "9-0");
}
