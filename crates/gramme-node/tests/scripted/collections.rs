//! Tests large collections: what homes store, and what they send each other for a change.

mod apart;
mod bulk;
mod damage;
mod lagging;

use crate::world::*;
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::collection::{self, Edit, EditOp, Edits, Expected, Kind};
use gramme_core::{Context, Key, Record, RequestId};
use gramme_node::request::{Call, Get, Request, Response};
use gramme_node::rows::{KIND_DATA, KIND_ELEMENT};
use gramme_wire::{Body, Expect, Op, PeerReply, PeerRequest, Put};
use std::collections::BTreeMap;

/// Sets fields of a hash to `text`, or removes them if it is `None`.
fn edit(fields: impl Iterator<Item = u32>, text: Option<&str>, request: u128) -> Request {
    let to = |n| text.map_or(EditOp::Remove, |text| EditOp::Value(format!("{text} {n}").into()));
    let list = fields.map(|n| Edit { name: format!("field {n:04}").into(), to: to(n) }).collect();
    let op = Op::edit(Edits { kind: Kind::Hash, clears: false, list });
    let context = Some(Context::blind());
    write(Put { context, ..Put::with_op(hash(), op, RequestId(request)) })
}

fn hash() -> Key {
    Key::new("default", b"hash").expect("a sound key")
}

/// Delivers one node's request to another, and returns the reply.
fn relay(sent: &Sent, from: &Harness, to: &Harness) -> PeerReply {
    let Body::Request(request) = &sent.body else { panic!("a request: {sent:?}") };
    to.receive(from.node.status().node, sent.correlation, 500_000, request.clone());
    let reply = to.take_sent().into_iter().rfind(|reply| reply.correlation == sent.correlation);
    match reply.expect("it answers").body {
        Body::Reply(reply) => reply,
        other => panic!("a reply: {other:?}"),
    }
}

/// Runs a write with the first home as its coordinator and the other homes accepting it. Returns the messages sent to them.
fn replicate(first: &Harness, others: &[&Harness], request: Request) -> Vec<Sent> {
    let put = first.request(request);
    let mut messages = first.take_sent();
    // A conditional write first reads from the other homes.
    for sent in &messages.clone() {
        let to = first.list.iter().position(|&id| id == sent.to).expect("a home");
        first.reply(sent, others.get(to - 1).map_or(PeerReply::Merge, |other| relay(sent, first, other)));
    }
    let again = first.take_sent();
    for sent in &again {
        let to = first.list.iter().position(|&id| id == sent.to).expect("a home");
        first.reply(sent, others.get(to - 1).map_or(PeerReply::Merge, |other| relay(sent, first, other)));
    }
    messages.extend(again);
    put.done();
    messages
}

/// Relays messages between these nodes until none are left. All other peers acknowledge writes and ignore the rest. Returns the relayed
/// messages.
fn relay_all(nodes: &[&Harness]) -> Vec<Body> {
    let mut all = Vec::new();
    loop {
        let sent = nodes.iter().flat_map(|from| from.take_sent().into_iter().map(move |sent| (*from, sent)));
        let sent: Vec<(&Harness, Sent)> = sent.collect();
        if sent.is_empty() {
            return all;
        }
        for (from, sent) in sent {
            match nodes.iter().find(|to| to.node.status().node == sent.to) {
                Some(to) => {
                    deliver(&sent, from, to);
                    all.push(sent.body);
                }
                None if matches!(kind_of(&sent.body), "merge" | "hint") => {
                    from.reply(&sent, PeerReply::Merge)
                }
                None => {}
            }
        }
    }
}

fn deliver(sent: &Sent, from: &Harness, to: &Harness) {
    to.receive(from.node.status().node, sent.correlation, 500_000, sent.body.clone());
}

fn fields_of(record: &Record) -> BTreeMap<String, String> {
    let word = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let elements = collection::visible(record, 0);
    elements
        .iter()
        .flat_map(|elements| elements.iter())
        .map(|(name, value)| (word(name), word(&value)))
        .collect()
}

/// Reads the hash at a node, with `other` replying for the other homes.
fn read(harness: &Harness, other: &Harness) -> BTreeMap<String, String> {
    let got = harness.request(Request::Get(Get::new(hash())));
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, relay(sent, harness, other)));
    match got.response() {
        Response::Got(got) => fields_of(&got.record),
        other => panic!("it can be read: {other:?}"),
    }
}

/// Returns the bytes of the records and elements in a message.
fn bytes_of(body: &Body) -> usize {
    match body {
        Body::Request(PeerRequest::Merge { record, changes, .. })
        | Body::Reply(PeerReply::Changed { record, changes, .. }) => record.len() + changes.len(),
        Body::Reply(PeerReply::Read { record, .. }) => record.as_ref().map_or(0, Bytes::len),
        Body::Reply(PeerReply::Fetch { page }) => page.len(),
        Body::Reply(PeerReply::Copy { entries, .. }) => entries.iter().map(|one| one.record.len()).sum(),
        _ => 0,
    }
}

/// Returns a home's stored record, with summaries instead of elements.
fn stored_record(harness: &Harness) -> Record {
    let row = rows(harness, KIND_DATA).pop().expect("it has the hash");
    decode_record(&row.1).expect("a record")
}

fn rows(harness: &Harness, kind: u8) -> Vec<(Bytes, Bytes)> {
    harness.world.disk.rows(&[&PARTITION.0.to_be_bytes()[..], &[kind]].concat())
}

#[test]
fn a_change_of_a_large_collection_writes_and_sends_only_what_has_changed() {
    let first = Harness::at_home();
    let second = Harness::at_second_home();
    let messages = replicate(&first, &[&second], edit(0..500, Some("old"), 1));
    assert!(bytes_of(&messages[0].body) > 10_000, "the first time everything goes out");
    assert_eq!((rows(&first, KIND_DATA).len(), rows(&first, KIND_ELEMENT).len()), (1, 500));
    let messages = replicate(&first, &[&second], edit(7..9, Some("new"), 2));
    assert!(bytes_of(&messages[0].body) < 700, "{} bytes for two fields", bytes_of(&messages[0].body));
    assert!(first.world.disk.largest_row(&[0, 0, KIND_DATA]) < 400, "only the summary");
    replicate(&first, &[&second], edit(400..500, None, 3));
    for harness in [&first, &second] {
        assert!(harness.world.disk.largest_row(&[0, 0, KIND_DATA]) < 700, "and a few marks of removals");
        assert_eq!(rows(harness, KIND_ELEMENT).len(), 400);
    }
    let all = read(&first, &second);
    assert_eq!((all.len(), &*all["field 0008"], &*all["field 0009"]), (400, "new 8", "old 9"));

    let (first, second) = (first.restarted(), second.restarted());
    assert_eq!(read(&first, &second), all, "after a restart");
    let messages = replicate(&first, &[&second], edit(0..1, Some("newer"), 4));
    assert!(bytes_of(&messages[0].body) < 700, "the other home finds the record on its disk");
    replicate(&first, &[&second], edit(3..500, None, 5));
    for harness in [&first, &second] {
        assert_eq!(rows(harness, KIND_ELEMENT).len(), 0, "a small one has one row again");
    }
    assert_eq!(read(&second, &first).len(), 3);
}

/// While a change is in flight, homes have different states. Their summaries are then enough for a reader.
#[test]
fn a_reader_knows_the_state_that_a_change_replaces() {
    use_eventual_buckets();
    let first = Harness::at_home();
    let second = Harness::at_second_home();
    replicate(&first, &[&second], edit(0..500, Some("old"), 1));
    replicate(&first, &[], edit(7..8, Some("new"), 2));
    let got = first.request(Request::Get(Get::new(hash())));
    let asked = first.take_sent();
    for sent in &asked {
        let reply = relay(sent, &first, &second);
        let PeerReply::Read { record: Some(record), .. } = &reply else { panic!("another state: {reply:?}") };
        assert!(record.len() < 400, "{} bytes", record.len());
        first.reply(sent, reply);
    }
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    assert_eq!(fields_of(&got.record)["field 0007"], "new 7");
    assert!(first.take_sent().is_empty(), "nobody sends the whole for one change");

    let got = second.request(Request::Get(Get::new(hash())));
    for sent in second.take_sent() {
        let reply = relay(&sent, &second, &first);
        assert_eq!(kind_of(&Body::Reply(reply.clone())), "changed reply");
        second.reply(&sent, reply);
    }
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    assert_eq!(fields_of(&got.record)["field 0007"], "new 7", "a home that is behind hears what has changed");
    assert!(second.take_sent().is_empty());
}

/// A client has read from a home that is ahead of its change's coordinator, so its context includes writes that the coordinator lacks.
#[test]
fn a_change_keeps_what_its_client_has_seen_and_its_coordinator_has_not() {
    let first = Harness::at_home();
    let second = Harness::at_second_home();
    replicate(&first, &[], edit(0..4, Some("old"), 1));
    let got = first.request(Request::Get(Get::new(hash())));
    first.take_sent().iter().for_each(|sent| first.reply(sent, relay(sent, &first, &second)));
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    let Request::Put(put) = edit(3..4, None, 2) else { panic!("a put") };
    let put = Box::new(Put { context: Some(got.context), ..*put });
    second.lose(&second.list[2..3]);
    second.receive(first.node.status().node, 7, 900_000, PeerRequest::Forward { put });
    for sent in second.take_sent().iter().filter(|sent| sent.to == first.list[0]) {
        second.reply(sent, relay(sent, &second, &first));
    }
    assert_eq!(read(&first, &second).len(), 3, "without the removed one");
}

/// Regression test: the forwarding node then applied the edit again, after its client had removed the elements.
#[test]
fn the_reply_to_a_forwarded_edit_outlasts_a_full_queue() {
    let first = Harness::at_home();
    let (door, Request::Put(put)) = (first.list[3], edit(0..4, Some("v"), 1)) else { panic!("a put") };
    first.world.unreachable.borrow_mut().insert(door);
    first.receive(door, 7, 900_000, PeerRequest::Forward { put });
    first.take_sent().iter().for_each(|sent| first.reply(sent, PeerReply::Merge));
    first.world.unreachable.borrow_mut().clear();
    first.pass_ms(50);
    let is_success = |sent: &&Sent| matches!(sent.body, Body::Reply(PeerReply::Forward { result: Ok(_) }));
    assert_eq!(first.take_sent().iter().filter(is_success).count(), 1);
}

#[test]
fn a_removal_without_a_context_takes_what_a_read_finds() {
    use_eventual_buckets();
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    replicate(&first, &[], edit(0..4, Some("old"), 1));
    let Request::Put(put) = edit(3..4, None, 2) else { panic!("a put") };
    second.lose(&second.list[2..3]);
    let put = Box::new(Put { context: None, ..*put });
    second.receive(second.list[3], 7, 900_000, PeerRequest::Forward { put });
    relay_all(&[&first, &second]);
    assert_eq!(fields_of(&stored_record(&first)).len(), 3);
}

/// Regression test: the tombstone covered only the elements that its coordinator had, so a concurrent write brought back the others.
#[test]
fn a_delete_takes_all_elements_that_its_client_has_seen() {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    let put = first.request(edit(0..4, Some("old"), 1));
    relay_all(&[&first]);
    let op = Op::Delete { collection: Some(Kind::Hash) };
    let context = Some(put.done().context);
    let put = Box::new(Put { context, ..Put::with_op(hash(), op, RequestId(2)) });
    second.lose(&second.list[2..3]);
    second.receive(second.list[3], 7, 900_000, PeerRequest::Forward { put });
    second.take_sent().iter().for_each(|sent| second.reply(sent, relay(sent, &second, &first)));
    first.request(edit(4..5, Some("new"), 3));
    relay_all(&[&first, &second]);
    assert_eq!(fields_of(&stored_record(&first)).into_keys().collect::<Vec<_>>(), ["field 0004"]);
}

#[test]
fn administrators_hear_of_a_large_collection_that_changes_often_from_one_home() {
    let first = Harness::at_home();
    let second = Harness::at_second_home();
    replicate(&first, &[&second], edit(0..500, Some("old"), 1));
    assert_eq!(first.node.status().busy, [], "one change is no news");
    (2..40).for_each(|n| drop(replicate(&first, &[&second], edit(0..1, Some("new"), n))));
    let busy = first.node.status().busy;
    assert_eq!(busy.len(), 1);
    assert_eq!((&busy[0].key, busy[0].kind, busy[0].elements), (&hash(), Kind::Hash, 500));
    assert!(busy[0].bytes > 8 << 10 && busy[0].changes_per_s > 1.0, "{busy:?}");
    assert_eq!(second.node.status().busy, [], "the first home tells of it");
    second.lose(&second.list[..1]);
    assert_eq!(second.node.status().busy, busy, "until it is down");
    first.pass_ms(120_000);
    assert_eq!(first.node.status().busy, []);
}

/// Reads the hash at a node, with one home replying for all. Returns the fields, and the total size of the replies.
fn read_from(harness: &Harness, home: &Harness) -> (BTreeMap<String, String>, usize) {
    let (got, mut bytes) = (harness.request(Request::Get(Get::new(hash()))), 0);
    while got.is_pending() {
        let asked = harness.take_sent();
        assert!(!asked.is_empty(), "the read goes on");
        for sent in &asked {
            let reply = relay(sent, harness, home);
            bytes += bytes_of(&reply.clone().into());
            harness.reply(sent, reply);
        }
    }
    (fields_of(&got.got().record), bytes)
}

/// Regression test: with more than N nodes, most commands arrive at a node that is not a home, and each fetched all elements.
#[test]
fn a_node_that_is_no_home_fetches_the_elements_once() {
    let (home, other) = (Harness::at_home(), Harness::at_fallback());
    replicate(&home, &[], edit(0..500, Some("old"), 1));
    let (all, full_bytes) = read_from(&other, &home);
    let (again, bytes) = read_from(&other, &home);
    assert!(all.len() == 500 && again == all && bytes < full_bytes / 20, "{bytes} of {full_bytes} bytes");

    (2..100).for_each(|n| drop(replicate(&home, &[], edit(7..8, Some("new"), n))));
    let (all, bytes) = read_from(&other, &home);
    assert!(all["field 0007"] == "new 7" && bytes < full_bytes / 5, "{bytes} of {full_bytes} bytes");

    (100..200).for_each(|n| drop(replicate(&home, &[], edit(7..8, Some("newer"), n))));
    home.pass_ms(6000);
    home.take_sent();
    let (all, bytes) = read_from(&other, &home);
    // No other home has confirmed these writes, so the record still has a mark for each.
    let bytes = bytes - rows(&home, KIND_DATA)[0].1.len();
    assert!(
        all["field 0007"] == "newer 7" && bytes < full_bytes / 5,
        "also if the home has forgotten that state: {bytes} of {full_bytes} bytes"
    );
    replicate(&home, &[], edit(0..500, None, 200));
    assert_eq!(read_from(&other, &home).0.len(), 0, "what the node has kept is no answer");
}

#[test]
fn a_write_of_very_many_elements_gets_no_second_coordinator_while_the_first_works() {
    let harness = Harness::at_fallback();
    harness.request(edit(0..20_000, Some("new"), 1));
    harness.pass_ms(450);
    let forwards = || {
        harness
            .take_sent()
            .iter()
            .filter(|sent| matches!(sent.body, Body::Request(PeerRequest::Forward { .. })))
            .count()
    };
    assert_eq!(forwards(), 1);
}

#[test]
fn elements_can_be_removed_from_a_collection_that_two_sides_have_made_too_large() {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    let text = "x".repeat(1_000_000);
    first.request(edit(0..34, Some(&text), 1));
    let is_taken = |correlation, request| {
        let Request::Put(put) = request else { panic!("a put") };
        second.receive(second.list[2], correlation, 900_000, PeerRequest::Forward { put });
        second.take_sent().iter().any(|sent| matches!(sent.body, Body::Request(PeerRequest::Merge { .. })))
    };
    assert!(is_taken(2, edit(34..68, Some(&text), 2)));
    relay_all(&[&first, &second]);
    assert_eq!(stored_record(&second).siblings().len(), 2);
    assert!(!is_taken(3, edit(68..69, Some("more"), 3)));
    assert!(is_taken(4, edit(0..1, None, 4)));
}

/// Regression test: a pop restarted after each push, so busy producers starved a queue's workers.
#[test]
fn a_write_that_expects_its_elements_fails_only_if_these_change_before_it() {
    use_eventual_buckets();
    for (meanwhile, is_applied) in [(9, true), (3, false)] {
        let (first, second) = (Harness::at_home(), Harness::at_second_home());
        replicate(&first, &[&second], edit(0..4, Some("old"), 1));
        first.lose(&first.list[2..3]);
        let Request::Put(put) = edit(3..4, None, 2) else { panic!("a put") };
        let read = collection::visible(&stored_record(&first), 0);
        let expected = Expected::new(read.as_deref(), put.op.edits().expect("it has edits"), None);
        let taking = first.request(write(Put { expect: Some(Expect::Elements(expected)), ..*put }));
        let reads = first.take_sent();
        first.request(edit(meanwhile..meanwhile + 1, Some("new"), 3));
        reads.iter().for_each(|sent| first.reply(sent, relay(sent, &first, &second)));
        relay_all(&[&first, &second]);
        assert_eq!(matches!(taking.response(), Response::Done(_)), is_applied);
        assert_eq!(fields_of(&stored_record(&second)).contains_key("field 0003"), !is_applied);
    }
}

#[test]
fn a_delete_for_which_its_client_allows_more_time_waits_longer_for_the_first_home() {
    for (timeout_ms, coordinators) in [(1000, 2), (9000, 1)] {
        let harness = Harness::at_fallback();
        let op = Op::Delete { collection: Some(Kind::Hash) };
        harness.call(Call::new(timeout_ms, write(Put::with_op(hash(), op, RequestId(2)))));
        harness.pass_ms(900);
        assert_eq!(harness.take_kinds().iter().filter(|(_, word)| *word == "forward").count(), coordinators);
    }
}
