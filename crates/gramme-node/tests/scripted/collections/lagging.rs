//! A home that has missed writes of a counter or a collection must not undo them with a write of its own.

use super::{edit, fields_of, hash, relay_all};
use crate::world::*;
use bytes::Bytes;
use gramme_core::bucket::{Level, Mode};
use gramme_core::limits::EXPIRY_HELD_BACK_MS;
use gramme_core::{Content, Context, Outcome, Record, RequestId, View};
use gramme_node::Probe;
use gramme_node::request::{Get, Request};
use gramme_wire::{Body, Op, PeerReply, PeerRequest, Put, Reason};

fn homes() -> (Harness, Harness) {
    (Harness::at_home(), Harness::at_second_home())
}

fn set(text: &'static str, request: u128) -> Put {
    Put::new(hash(), Content::Value(Bytes::from_static(text.as_bytes())), RequestId(request))
}

fn add(by: i64, request: u128) -> Put {
    Put { op: Op::add(by), ..set("", request) }
}

fn fields(range: std::ops::Range<u32>, request: u128) -> Put {
    let Request::Put(put) = edit(range, Some("value"), request) else { panic!("a put") };
    *put
}

/// What the Redis door sends for PERSIST after it has read this record.
fn persist(record: &Record, request: u128) -> Put {
    let mut shown = record.clone();
    shown.resolve(0);
    let last = shown.last_written().expect("a value");
    let value = last.live_value(0).cloned().unwrap_or_default();
    let context = Some(Context::from_record(record, None));
    let put = Put::with_op(hash(), Op::SetTtl { stamp: last.stamp, value }, RequestId(request));
    Put { context, ttl_ms: Some(0), ..put }
}

/// Makes `nodes[0]` coordinate a write that only the homes in `nodes` receive. The others reply to reads with no record.
fn coordinate(nodes: &[&Harness], put: Put) {
    let coordinator = nodes[0];
    let pending = coordinator.request(write(put));
    if let [_] = nodes {
        coordinator.take_sent().iter().for_each(|sent| match kind_of(&sent.body) {
            "read" => coordinator.reply(sent, read_reply(&Record::new())),
            _ => coordinator.reply(sent, PeerReply::Merge),
        });
    }
    for _ in 0..30 {
        relay_all(nodes);
        coordinator.pass_ms(10);
    }
    pending.done();
}

fn stored(harness: &Harness) -> Record {
    let got = harness.request(Request::Get(Get { r: Some(Level::One), ..Get::new(hash()) })).got();
    harness.take_sent();
    got.record
}

fn text(mut record: Record, now_ms: u64) -> Option<String> {
    record.resolve(now_ms);
    let View::One(sibling) = record.view(Mode::Lww, now_ms) else { return None };
    sibling.live_value(now_ms).map(|value| String::from_utf8_lossy(value).into_owned())
}

#[test]
fn persist_at_a_home_that_missed_an_addition_keeps_the_addition() {
    use_eventual_buckets();
    let (first, second) = homes();
    coordinate(&[&first, &second], add(1, 1));
    coordinate(&[&first], add(99, 2));
    coordinate(&[&second, &first], persist(&stored(&first), 3));
    assert_eq!([&first, &second].map(|home| text(stored(home), 0).expect("a number")), ["100", "100"]);
}

#[test]
fn persist_at_a_home_that_missed_a_set_does_not_bring_the_hash_back() {
    let (first, second) = homes();
    coordinate(&[&first, &second], fields(0..3, 1));
    coordinate(&[&first], set("text", 2));
    coordinate(&[&second, &first], persist(&stored(&first), 3));
    assert_eq!(text(stored(&second), 0).as_deref(), Some("text"));
}

#[test]
fn a_delete_at_a_home_that_missed_an_addition_replaces_the_addition() {
    use_eventual_buckets();
    let (first, second) = homes();
    coordinate(&[&first, &second], add(1, 1));
    coordinate(&[&first], add(99, 2));
    let context = Some(Context::from_record(&stored(&first), None));
    let pending = second.request(write(Put { op: Op::Delete { collection: None }, context, ..set("", 3) }));
    // The first home replies to reads, but adds once more before it gets the tombstone.
    while pending.is_pending() {
        for sent in second.take_sent() {
            let is_read = kind_of(&sent.body) == "read";
            second.reply(&sent, if is_read { read_reply(&stored(&first)) } else { PeerReply::Merge });
        }
    }
    coordinate(&[&first], add(1, 4));
    assert_eq!(text(stored(&first).join(&stored(&second)), 0).as_deref(), Some("1"));
}

#[test]
fn a_home_that_cannot_fetch_what_the_client_has_read_refuses_persist() {
    use_eventual_buckets();
    let (first, second) = homes();
    coordinate(&[&first, &second], add(1, 1));
    coordinate(&[&first], add(99, 2));
    second.lose(&[second.list[0], second.list[2]]);
    let put = Box::new(persist(&stored(&first), 3));
    second.receive(second.list[3], 3, 900_000, PeerRequest::Forward { put });
    second.pass_ms(500);
    let reply = second.take_sent().into_iter().map(|sent| sent.body).find(|body| kind_of(body) != "read");
    let Some(Body::Reply(PeerReply::Forward { result: Err(failure) })) = reply else { panic!("{reply:?}") };
    assert_eq!((failure.reason, failure.outcome), (Reason::Stale, Outcome::NotApplied));
}

/// Writes a key that expires, makes it permanent at the first home only, and lets the second replace its expired copy with a
/// tombstone. Returns what the homes have after they have merged.
fn merged_after_a_missed_persist(put: Put) -> Record {
    let (first, second) = homes();
    coordinate(&[&first, &second], Put { ttl_ms: Some(5_000), ..put });
    coordinate(&[&first], persist(&stored(&first), 2));
    for _ in 0..(EXPIRY_HELD_BACK_MS + 500_000) / 1_000 {
        second.pass_ms(1_000);
        let merges = second.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "merge");
        merges.for_each(|sent| second.reply(&sent, PeerReply::Merge));
    }
    assert_eq!(second.world.probed(Probe::ExpiredTombstoned), 1);
    stored(&first).join(&stored(&second))
}

#[test]
fn a_counter_survives_its_expiry_at_a_home_that_missed_persist() {
    use_eventual_buckets();
    assert_eq!(text(merged_after_a_missed_persist(add(7, 1)), u64::MAX).as_deref(), Some("7"));
}

#[test]
fn a_hash_survives_its_expiry_at_a_home_that_missed_persist() {
    assert_eq!(fields_of(&merged_after_a_missed_persist(fields(0..3, 1))).len(), 3);
}
