//! Tests conditional writes and buffered writes.

use crate::world::*;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::{Frontier, Key, Outcome, Record};
use gramme_node::Probe;
use gramme_node::request::Request;
use gramme_wire::{Body, Expect, Op, PeerReply, PeerRequest, Put, Reason};

fn expecting(name: &str, value: &'static str, request: u128, expect: Expect) -> Put {
    Put { expect: Some(expect), ..put(name, value, request) }
}

/// Makes the other homes reply to reads with `record`, and acknowledge merges.
fn reply_as_homes(harness: &Harness, record: &Record) {
    for _ in 0..4 {
        for sent in harness.take_sent() {
            match sent.body {
                Body::Request(PeerRequest::Read { .. }) => harness.reply(&sent, read_reply(record)),
                Body::Request(PeerRequest::Merge { .. }) => harness.reply(&sent, PeerReply::Merge),
                _ => {}
            }
        }
    }
}

#[test]
fn a_condition_is_held_against_what_the_other_homes_hold() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let existing = foreign(77, 5, "theirs");
    let put = harness.request(write(expecting("k", "mine", 1, Expect::Absent)));
    reply_as_homes(&harness, &existing);
    let failure = put.failure();
    assert_eq!(failure.reason, Reason::ConditionFailed);
    assert_eq!(failure.outcome, Outcome::NotApplied);
    let put = harness.request(write(expecting("k", "mine", 2, Expect::Tag(existing.tag()))));
    reply_as_homes(&harness, &existing);
    assert_eq!(put.done().siblings, 1, "what was expected is replaced");
}

#[test]
fn of_two_who_expect_the_same_of_one_home_one_wins() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let nothing = Record::new();
    let puts = [1, 2].map(|n| harness.request(write(expecting("k", "first", n, Expect::Absent))));
    reply_as_homes(&harness, &nothing);
    let won = puts.iter().filter(|put| matches!(put.response(), gramme_node::request::Response::Done(_)));
    assert_eq!(won.count(), 1, "both read nothing, and the row's lock lets one through");
}

#[test]
fn a_retry_of_a_conditional_write_finds_its_first_attempt_and_not_a_failed_condition() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let first = harness.request(write(expecting("k", "v", 1, Expect::Absent)));
    reply_as_homes(&harness, &Record::new());
    let dot = first.done().dot;
    let again = harness.request(write(expecting("k", "v", 1, Expect::Absent)));
    reply_as_homes(&harness, &Record::new());
    assert_eq!(again.done().dot, dot);
}

/// Regression test: the home stores the whole list and the retry carries only its edits, so a retried LPOP popped a second item.
#[test]
fn a_retry_of_a_conditional_edit_finds_its_first_attempt_also_under_another_write() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let push = |name: &'static str, request| {
        let to = EditOp::Value(Bytes::from_static(b"item"));
        let list = vec![Edit { name: Bytes::from_static(name.as_bytes()), to }];
        let op = Op::edit(Edits { kind: Kind::List, clears: false, list });
        write(Put {
            key: Key::new("default", b"k").unwrap(),
            op,
            ..expecting("k", "", request, Expect::Absent)
        })
    };
    let first = harness.request(push("a", 1));
    reply_as_homes(&harness, &Record::new());
    let dot = first.done().dot;
    let again = harness.request(push("a", 1));
    reply_as_homes(&harness, &Record::new());
    assert_eq!(again.done().dot, dot);
    let Request::Put(other) = push("b", 2) else { unreachable!("a push is a put") };
    let other = harness.request(write(Put { expect: None, ..*other }));
    reply_as_homes(&harness, &Record::new());
    other.done();
    let late = harness.request(push("a", 1));
    reply_as_homes(&harness, &Record::new());
    late.done();
}

#[test]
fn a_condition_that_cannot_be_checked_leaves_nothing_behind() {
    let harness = Harness::at_home();
    harness.world.unreachable.borrow_mut().extend(harness.others());
    let put = harness.request(write(expecting("k", "v", 1, Expect::Absent)));
    harness.pass_ms(1_001);
    assert_eq!(put.failure().outcome, Outcome::NotApplied);
    assert_eq!(harness.world.disk.commits(), 1, "the one that opened the shard");
}

#[test]
fn a_conditional_delete_covers_what_it_was_checked_against() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let existing = foreign(77, 5, "theirs");
    let gone = Put { expect: Some(Expect::Tag(existing.tag())), ..delete("k", 1) };
    let put = harness.request(write(gone));
    reply_as_homes(&harness, &existing);
    assert_eq!(put.done().siblings, 1);
}

fn buffered(name: &str, request: u128) -> Put {
    Put { buffered: Some(true), ..put(name, "v", request) }
}

#[test]
fn a_buffered_write_is_acknowledged_from_memory_and_says_so() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    let put = harness.request(write(buffered("k", 1)));
    assert!(put.is_pending(), "one copy in memory is not two");
    let merges = harness.take_sent();
    assert!(
        merges
            .iter()
            .all(|sent| matches!(sent.body, Body::Request(PeerRequest::Merge { buffered: true, .. })))
    );
    harness.reply(&merges[0], PeerReply::Merge);
    let done = put.done();
    assert!(done.buffered && done.acks.homes == 2);
    harness.pass_ms(7);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let windows: Vec<Probe> = harness.world.probes.borrow().clone();
    assert!(
        windows.iter().any(|probe| matches!(probe, Probe::Buffered { window } if window.as_millis() == 7))
    );
}

#[test]
fn a_replica_answers_a_buffered_merge_at_once_and_syncs_it_all_the_same() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    let before = harness.world.disk.commits();
    let record = gramme_core::codec::encode_record(&foreign(77, 5, "v"));
    let merge = |key, hint_for| PeerRequest::Merge {
        key,
        record: record.clone(),
        hint_for,
        sender_frontier: gramme_core::Frontier::none(),
        buffered: true,
        layout_version: 0,
        after: None,
        changes: Default::default(),
    };
    harness.receive(harness.list[1], 9, 1_000_000, merge(key("k"), None));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge reply")]);
    harness.receive(harness.list[1], 10, 1_000_000, PeerRequest::read(key("k")));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "read reply")], "a reader sees it at once");
    assert_eq!(harness.world.disk.commits(), before, "its batch grows");
    harness.pass_ms(gramme_core::limits::BUFFERED_MS);
    assert_eq!(harness.world.disk.commits(), before + 1, "its batch is on its way");
}

#[test]
fn a_reader_sees_a_buffered_write_only_once_what_it_joined_is_durable() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    let merge = |incarnation, n, buffered| PeerRequest::Merge {
        key: key("k"),
        record: gramme_core::codec::encode_record(&foreign(incarnation, n, "v")),
        hint_for: None,
        sender_frontier: gramme_core::Frontier::none(),
        buffered,
        layout_version: 0,
        after: None,
        changes: Default::default(),
    };
    harness.receive(harness.list[1], 9, 1_000_000, merge(77, 5, false));
    harness.receive(harness.list[1], 10, 1_000_000, merge(78, 5, true));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge reply")], "the buffered one");
    harness.receive(harness.list[1], 11, 1_000_000, PeerRequest::read(key("k")));
    assert!(harness.take_sent().is_empty(), "a crash could undo the other one");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(harness.take_sent().len(), 2);
}

#[test]
fn a_hint_is_durable_before_it_is_acknowledged_even_for_a_buffered_write() {
    let harness = Harness::at_fallback();
    harness.world.disk.hold_commits(true);
    let body = PeerRequest::Merge {
        key: key("k"),
        record: gramme_core::codec::encode_record(&foreign(77, 5, "v")),
        hint_for: Some(harness.list[1]),
        sender_frontier: gramme_core::Frontier::none(),
        buffered: true,
        layout_version: 0,
        after: None,
        changes: Default::default(),
    };
    harness.receive(harness.list[0], 9, 1_000_000, body);
    assert_eq!(
        harness.take_kinds(),
        [(harness.list[1], "merge")],
        "a hint is kept for one who is not there to notice its loss"
    );
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(harness.take_kinds(), [(harness.list[0], "merge reply")]);
}

#[test]
fn the_places_of_silent_homes_are_asked_for_durable_hints() {
    let harness = Harness::at_home();
    harness.world.unreachable.borrow_mut().insert(harness.list[1]);
    harness.request(write(Put { w: Some(Level::All), ..buffered("k", 1) }));
    let hints = harness.take_sent();
    let hint = hints.iter().find(|sent| kind_of(&sent.body) == "hint").unwrap();
    assert!(matches!(hint.body, Body::Request(PeerRequest::Merge { buffered: false, .. })));
}

/// Regression test: for some seconds after a delete, the coordinator mistook its own tombstone for a write that came after its read.
#[test]
fn a_key_is_absent_if_another_home_has_reclaimed_the_tombstone_that_is_still_here() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let delete = harness.request(write(Put { op: Op::Delete { collection: None }, ..put("k", "", 1) }));
    reply_as_homes(&harness, &Record::new());
    let dot = delete.done().dot;
    let again = harness.request(write(expecting("k", "new", 2, Expect::Absent)));
    for sent in harness.take_sent() {
        let frontier = Frontier::from_bases([(dot.incarnation, dot.n)]);
        harness.reply(&sent, PeerReply::Read { complete: true, record: None, frontier });
    }
    reply_as_homes(&harness, &Record::new());
    assert!(again.done().dot > dot);
}
