//! Tests how homes remove a bucket's records without tombstones, and when a coordinator has them do so.

use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::{Frontier, Incarnation, NodeId, Outcome, Record};
use gramme_node::request::{Flushed, Request, Response};
use gramme_node::rows::{self, KIND_DATA};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};

const WRITER: u64 = 7;

fn below(n: u64) -> Frontier {
    Frontier::from_bases([(Incarnation(WRITER), n)])
}

fn store(harness: &Harness, name: &str, record: &Record) {
    harness.receive(harness.list[2], 9, 500_000, merge(name, encode_record(record)));
    harness.take_sent();
}

/// Returns a first home that has the writes 1 to 3, in the keys a, b and c.
fn filled_home() -> Harness {
    let harness = Harness::at_home();
    (1..).zip(["a", "b", "c"]).for_each(|(n, name)| store(&harness, name, &foreign(WRITER, n, "old")));
    harness
}

fn ask_to_flush(harness: &Harness, below: Frontier) {
    harness.receive(
        harness.list[1],
        5,
        500_000,
        PeerRequest::Flush { bucket: "b".into(), below, after: None },
    );
}

fn only_reply(harness: &Harness) -> PeerReply {
    match harness.take_sent().into_iter().find(|sent| sent.correlation == 5).map(|sent| sent.body) {
        Some(Body::Reply(reply)) => reply,
        other => panic!("it should reply: {other:?}"),
    }
}

fn stored_rows(harness: &Harness) -> usize {
    harness.world.disk.rows(&rows::row(PARTITION.0, KIND_DATA, &[])).len()
}

/// Replies to every request of this kind, and returns who was asked.
fn answer(harness: &Harness, kind: &str, reply: impl Fn(NodeId) -> PeerReply) -> Vec<NodeId> {
    let mut sent = harness.take_sent();
    sent.retain(|sent| kind_of(&sent.body) == kind);
    sent.iter().for_each(|sent| harness.reply(sent, reply(sent.to)));
    sent.iter().map(|sent| sent.to).collect()
}

#[test]
fn a_home_removes_what_lies_below_the_frontier_and_replies_once_that_is_durable() {
    let harness = filled_home();
    ask_to_flush(&harness, below(2));
    assert_eq!(only_reply(&harness), PeerReply::Flushed { keys: 2, next: None });
    assert_eq!((stored_rows(&harness), values_of(&harness.peer_read("c").1)), (1, vec!["old".to_owned()]));
}

#[test]
fn a_late_copy_of_a_flushed_value_is_refused_even_after_a_restart() {
    let harness = filled_home();
    ask_to_flush(&harness, below(3));
    let harness = harness.restarted();
    store(&harness, "a", &foreign(WRITER, 1, "old"));
    store(&harness, "b", &foreign(WRITER, 4, "new"));
    assert_eq!((stored_rows(&harness), values_of(&harness.peer_read("b").1)), (1, vec!["new".to_owned()]));
}

#[test]
fn a_write_that_arrives_while_its_page_is_read_stays_without_the_old_sibling() {
    let harness = filled_home();
    harness.world.disk.hold_next_scan();
    ask_to_flush(&harness, below(3));
    store(&harness, "b", &foreign(WRITER + 1, 1, "new"));
    harness.world.disk.release_scan();
    harness.world.run();
    assert_eq!(only_reply(&harness), PeerReply::Flushed { keys: 2, next: None });
    assert_eq!(values_of(&harness.peer_read("b").1), ["new"]);
}

#[test]
fn a_home_refuses_a_frontier_that_it_has_not_seen() {
    let harness = filled_home();
    ask_to_flush(&harness, below(4));
    assert_eq!((only_reply(&harness), stored_rows(&harness)), (refuse(Reason::WrongNode), 3));
}

#[test]
fn the_homes_flush_one_after_another_and_only_what_all_have_seen() {
    let (harness, flushed) = (filled_home(), |_| PeerReply::Flushed { keys: 2, next: None });
    let flush = harness.request(Request::Flush(PARTITION, "b".into()));
    answer(&harness, "seen", |home| PeerReply::Seen {
        writes: below(if home == harness.list[1] { 2 } else { 3 }),
    });
    assert_eq!(stored_rows(&harness), 1);
    assert_eq!(answer(&harness, "flush", flushed), [harness.list[1]]);
    assert_eq!(answer(&harness, "flush", flushed), [harness.list[2]]);
    assert!(matches!(flush.response(), Response::Flushed(Some(Flushed { keys: 2, homes: 3 }))));
}

#[test]
fn nothing_is_removed_unless_every_home_takes_part() {
    let harness = filled_home();
    let flush = harness.request(Request::Flush(PARTITION, "b".into()));
    let seen = |home| {
        if home == harness.list[1] { PeerReply::Seen { writes: below(3) } } else { refuse(Reason::WrongNode) }
    };
    assert_eq!(answer(&harness, "seen", seen).len(), 2);
    assert!(matches!(flush.response(), Response::Flushed(None)));
    assert_eq!(stored_rows(&harness), 3);
}

#[test]
fn a_flush_that_fewer_than_w_homes_finish_may_have_been_applied() {
    let harness = filled_home();
    let flush = harness.request(Request::Flush(PARTITION, "b".into()));
    answer(&harness, "seen", |_| PeerReply::Seen { writes: below(3) });
    (0..2).for_each(|_| _ = answer(&harness, "flush", |_| refuse(Reason::Overloaded)));
    let failure = flush.failure();
    assert_eq!((failure.outcome, failure.acks.homes, failure.needed), (Outcome::MaybeApplied, 1, 2));
}

#[test]
fn a_flush_that_has_waited_through_a_pause_removes_nothing() {
    let harness = filled_home();
    let flush = harness.request(Request::Flush(PARTITION, "b".into()));
    harness.freeze_ms(600);
    answer(&harness, "seen", |_| PeerReply::Seen { writes: below(3) });
    assert_eq!((flush.failure().reason, stored_rows(&harness)), (Reason::Frozen, 3));
}
