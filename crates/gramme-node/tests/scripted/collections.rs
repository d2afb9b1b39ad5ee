//! Large collections: what homes store, and what they tell each other of a change.

use crate::world::*;
use bytes::Bytes;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::collection::{Edit, Edits, Kind, To, elements_of};
use gramme_core::{Content, Key, Record, RequestId};
use gramme_node::DataState;
use gramme_node::request::{Get, Request, Response, Restore};
use gramme_node::rows::{KIND_DATA, KIND_ELEMENT};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, PeerReply, PeerRequest, Put};
use std::collections::BTreeMap;

/// Changes fields of a hash: to this text, or removes them if there is none.
fn edit(fields: impl Iterator<Item = u32>, text: Option<&str>, request: u128) -> Request {
    let to = |n| text.map_or(To::Gone, |text| To::Value(format!("{text} {n}").into()));
    let list = fields.map(|n| Edit { name: format!("field {n:04}").into(), to: to(n) }).collect();
    let edits = Some(Edits { kind: Kind::Hash, clears: false, list });
    write(Put { edits, ..Put::new(hash(), Content::Value(Bytes::new()), RequestId(request)) })
}

fn hash() -> Key {
    Key::new("default", b"hash").expect("a sound key")
}

/// A node that throws other dice than the first, so that the two have different incarnations.
fn second_home() -> Story {
    Story::open(1, MemoryEngine::new(), DataState::Complete).with_a_cold_cache()
}

/// Brings what one node has said to another, and returns its answer.
fn bring(said: &Said, from: &Story, to: &Story) -> PeerReply {
    let Body::Request(request) = &said.body else { panic!("a request: {said:?}") };
    to.peer_says(from.node.status().node, said.correlation, 500_000, request.clone());
    let answer = to.heard().into_iter().rfind(|answer| answer.correlation == said.correlation);
    match answer.expect("it answers").body {
        Body::Reply(reply) => reply,
        other => panic!("a reply: {other:?}"),
    }
}

/// Has the first home coordinate a write, and returns what the others are told. They take it.
fn written(first: &Story, others: &[&Story], request: Request) -> Vec<Said> {
    let put = first.asks(request);
    let mut told = first.heard();
    // A conditional write asks first what the others hold.
    for said in &told.clone() {
        let to = first.list.iter().position(|&id| id == said.to).expect("a home");
        first.answers(said, others.get(to - 1).map_or(PeerReply::Merge, |other| bring(said, first, other)));
    }
    let again = first.heard();
    for said in &again {
        let to = first.list.iter().position(|&id| id == said.to).expect("a home");
        first.answers(said, others.get(to - 1).map_or(PeerReply::Merge, |other| bring(said, first, other)));
    }
    told.extend(again);
    put.done();
    told
}

fn fields_of(record: &Record) -> BTreeMap<String, String> {
    let word = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let elements = record.siblings().iter().filter_map(elements_of);
    elements.flat_map(|it| it.iter()).map(|(name, value)| (word(name), word(&value))).collect()
}

/// What a client of this node reads, while the other homes answer.
fn read(story: &Story, other: &Story) -> BTreeMap<String, String> {
    let got = story.asks(Request::Get(Get::new(hash())));
    story.heard().iter().for_each(|said| story.answers(said, bring(said, story, other)));
    match got.response() {
        Response::Got(got) => fields_of(&got.record),
        other => panic!("it can be read: {other:?}"),
    }
}

fn bytes_of(said: &Said) -> usize {
    match &said.body {
        Body::Request(PeerRequest::Merge { record, changes, .. }) => record.len() + changes.len(),
        other => panic!("a merge: {other:?}"),
    }
}

fn rows(story: &Story, kind: u8) -> Vec<(Bytes, Bytes)> {
    story.world.disk.rows(&[&PARTITION.0.to_be_bytes()[..], &[kind]].concat())
}

#[test]
fn a_change_of_a_large_collection_writes_and_sends_only_what_has_changed() {
    let first = Story::at_home();
    let second = second_home();
    let told = written(&first, &[&second], edit(0..500, Some("old"), 1));
    assert!(bytes_of(&told[0]) > 10_000, "the first time everything goes out");
    assert_eq!((rows(&first, KIND_DATA).len(), rows(&first, KIND_ELEMENT).len()), (1, 500));
    let told = written(&first, &[&second], edit(7..9, Some("new"), 2));
    assert!(bytes_of(&told[0]) < 700, "{} bytes for two fields", bytes_of(&told[0]));
    written(&first, &[&second], edit(400..500, None, 3));
    for story in [&first, &second] {
        assert!(story.world.disk.largest_row(&[0, 0, KIND_DATA]) < 400, "only the summary");
        assert_eq!(rows(story, KIND_ELEMENT).len(), 400);
    }
    let all = read(&first, &second);
    assert_eq!((all.len(), &*all["field 0008"], &*all["field 0009"]), (400, "new 8", "old 9"));

    let (first, second) = (first.with_a_cold_cache(), second.with_a_cold_cache());
    assert_eq!(read(&first, &second), all, "after a restart");
    let told = written(&first, &[&second], edit(0..1, Some("newer"), 4));
    assert!(bytes_of(&told[0]) < 700, "the other home finds the record on its disk");
    written(&first, &[&second], edit(3..500, None, 5));
    for story in [&first, &second] {
        assert_eq!(rows(story, KIND_ELEMENT).len(), 0, "a small one has one row again");
    }
    assert_eq!(read(&second, &first).len(), 3);
}

#[test]
fn a_home_that_was_away_gets_the_whole_collection() {
    let first = Story::at_home();
    let second = second_home();
    written(&first, &[], edit(0..500, Some("old"), 1));
    let put = first.asks(edit(7..8, Some("new"), 2));
    let change = first.heard().into_iter().find(|said| said.to == first.list[1]).expect("it is told");
    assert_eq!(bring(&change, &first, &second), PeerReply::Unknown);
    first.answers(&change, PeerReply::Unknown);
    let whole = first.heard().into_iter().find(|said| said.to == first.list[1]).expect("it is told again");
    assert_eq!(bring(&whole, &first, &second), PeerReply::Merge);
    first.answers(&whole, PeerReply::Merge);
    put.done();
    assert_eq!(read(&second, &first).len(), 500);
}

/// While a change is on its way, homes hold different states. A reader then needs no more than the names of these.
#[test]
fn a_reader_knows_the_state_that_a_change_replaces() {
    let first = Story::at_home();
    let second = second_home();
    written(&first, &[&second], edit(0..500, Some("old"), 1));
    written(&first, &[], edit(7..8, Some("new"), 2));
    let got = first.asks(Request::Get(Get::new(hash())));
    let asked = first.heard();
    for said in &asked {
        let answer = bring(said, &first, &second);
        let PeerReply::Read { record: Some(record), .. } = &answer else {
            panic!("another state: {answer:?}")
        };
        assert!(record.len() < 400, "{} bytes", record.len());
        first.answers(said, answer);
    }
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    assert_eq!(fields_of(&got.record)["field 0007"], "new 7");
    assert!(first.heard().is_empty(), "nobody sends the whole for one change");

    let got = second.asks(Request::Get(Get::new(hash())));
    for said in second.heard() {
        let answer = bring(&said, &second, &first);
        assert_eq!(word(&Body::Reply(answer.clone())), "changed reply");
        second.answers(&said, answer);
    }
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    assert_eq!(fields_of(&got.record)["field 0007"], "new 7", "a home that is behind hears what has changed");
    assert!(second.heard().is_empty());
}

/// A client has read a home that has more than the coordinator of its change. Its context names writes that are not there.
#[test]
fn a_change_keeps_what_its_client_has_seen_and_its_coordinator_has_not() {
    let first = Story::at_home();
    let second = second_home();
    written(&first, &[], edit(0..4, Some("old"), 1));
    let got = first.asks(Request::Get(Get::new(hash())));
    first.heard().iter().for_each(|said| first.answers(said, bring(said, &first, &second)));
    let Response::Got(got) = got.response() else { panic!("it can be read") };
    let Request::Put(put) = edit(3..4, None, 2) else { panic!("a put") };
    let put = Box::new(Put { context: Some(got.context), ..*put });
    second.peer_says(first.node.status().node, 7, 900_000, PeerRequest::Forward { put });
    for said in second.heard().iter().filter(|said| said.to == first.list[0]) {
        second.answers(said, bring(said, &second, &first));
    }
    assert_eq!(read(&first, &second).len(), 3, "without the removed one");
}

#[test]
fn administrators_hear_of_a_large_collection_that_changes_often_from_one_home() {
    let first = Story::at_home();
    let second = second_home();
    written(&first, &[&second], edit(0..500, Some("old"), 1));
    assert_eq!(first.node.status().busy, [], "one change is no news");
    (2..40).for_each(|n| drop(written(&first, &[&second], edit(0..1, Some("new"), n))));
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

/// Reads the hash at a node, while one home answers for all. Returns the fields, and the bytes of all answers.
fn read_from(story: &Story, home: &Story) -> (BTreeMap<String, String>, usize) {
    let (got, mut bytes) = (story.asks(Request::Get(Get::new(hash()))), 0);
    while got.is_open() {
        let asked = story.heard();
        assert!(!asked.is_empty(), "the read goes on");
        for said in &asked {
            let answer = bring(said, story, home);
            bytes += match &answer {
                PeerReply::Read { record, .. } => record.as_ref().map_or(0, Bytes::len),
                PeerReply::Changed { record, changes, .. } => record.len() + changes.len(),
                _ => 0,
            };
            story.answers(said, answer);
        }
    }
    (fields_of(&got.got().record), bytes)
}

/// In a cluster of more than N nodes, most commands come to a node that is no home. Each once fetched all elements.
#[test]
fn a_node_that_is_no_home_fetches_the_elements_once() {
    let (home, other) = (Story::at_home(), Story::at_fallback());
    written(&home, &[], edit(0..500, Some("old"), 1));
    let (all, whole) = read_from(&other, &home);
    let (again, bytes) = read_from(&other, &home);
    assert!(all.len() == 500 && again == all && bytes < whole / 20, "{bytes} of {whole} bytes");

    // More changes than a home keeps states, while the other node has just got one.
    (2..100).for_each(|n| drop(written(&home, &[], edit(7..8, Some("new"), n))));
    let (all, bytes) = read_from(&other, &home);
    assert!(all["field 0007"] == "new 7" && bytes < whole / 5, "{bytes} of {whole} bytes");

    (100..200).for_each(|n| drop(written(&home, &[], edit(7..8, Some("newer"), n))));
    assert_eq!(
        read_from(&other, &home).0["field 0007"],
        "newer 7",
        "also if the home has forgotten that state"
    );
    written(&home, &[], edit(0..500, None, 200));
    assert_eq!(read_from(&other, &home).0.len(), 0, "what the node has kept is no answer");
}

/// Reads of the largest collections once took so long with two siblings that no write could follow them.
#[test]
fn homes_unite_the_siblings_of_a_large_collection_in_turn() {
    let (first, second) = (Story::at_home(), second_home());
    written(&first, &[&second], edit(0..500, Some("old"), 1));
    let apart = |story: &Story, request| {
        let Request::Put(put) = request else { panic!("a put") };
        story.peer_says(story.list[2], 6, 900_000, PeerRequest::Forward { put });
        story.heard().iter().for_each(|said| story.answers(said, PeerReply::Merge));
    };
    apart(&first, edit(0..10, None, 2));
    apart(&second, edit(499..510, Some("new"), 3));
    let held = |story: &Story| {
        story.peer_says(
            story.list[2],
            7,
            500_000,
            PeerRequest::Read { key: hash(), have: None, summary: false },
        );
        match story.heard().into_iter().rfind(|answer| answer.correlation == 7).map(|answer| answer.body) {
            Some(Body::Reply(PeerReply::Read { record: Some(record), .. })) => {
                decode_record(&record).expect("a record")
            }
            other => panic!("it has the hash: {other:?}"),
        }
    };
    let both = held(&first).join(&held(&second));
    for story in [&first, &second] {
        let restore = Restore { key: hash(), record: encode_record(&both) };
        story.asks(Request::Restore(Box::new(restore)));
        story.heard().iter().for_each(|said| story.answers(said, PeerReply::Merge));
        story.pass_ms(5_000);
    }
    let united = held(&first);
    assert_eq!((united.siblings().len(), held(&second).siblings().len()), (1, 2));
    assert_eq!((fields_of(&united).len(), &*fields_of(&united)["field 0499"]), (500, "new 499"));
    assert_eq!(united.last_written().map(|it| it.stamp), both.last_written().map(|it| it.stamp));
    second.pass_ms(40_000);
    assert_eq!(fields_of(&held(&second)), fields_of(&united), "the second home has not heard of it");
}

#[test]
fn a_write_of_very_many_elements_gets_no_second_coordinator_while_the_first_works() {
    let story = Story::at_fallback();
    story.asks(edit(0..20_000, Some("new"), 1));
    story.pass_ms(450);
    let forwards = || {
        story
            .heard()
            .iter()
            .filter(|said| matches!(said.body, Body::Request(PeerRequest::Forward { .. })))
            .count()
    };
    assert_eq!(forwards(), 1);
}

#[test]
fn elements_can_be_removed_from_a_collection_that_two_sides_have_made_too_large() {
    let (first, second) = (Story::at_home(), second_home());
    let text = "x".repeat(1_000_000);
    let told = written(&first, &[], edit(0..14, Some(&text), 1));
    let is_taken = |correlation, request| {
        let Request::Put(put) = request else { panic!("a put") };
        second.peer_says(second.list[2], correlation, 900_000, PeerRequest::Forward { put });
        second.heard().iter().any(|said| matches!(said.body, Body::Request(PeerRequest::Merge { .. })))
    };
    assert!(is_taken(2, edit(14..28, Some(&text), 2)));
    assert_eq!(bring(&told[0], &first, &second), PeerReply::Merge);
    assert!(!is_taken(3, edit(28..29, Some("more"), 3)));
    assert!(is_taken(4, edit(0..1, None, 4)));
}
