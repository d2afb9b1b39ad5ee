//! Tests how a fallback stands in for homes, and how a coordinator chooses one.

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::{Frontier, NodeId, Outcome, Record};
use gramme_node::request::{Get, Request};
use gramme_node::{DataState, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, Op, PeerReply, PeerRequest, Put, Reason};

const ONE: Option<Level> = Some(Level::One);

fn hint_request(name: &str, record: &Record, home: NodeId) -> PeerRequest {
    PeerRequest::merge(key(name), encode_record(record), Some(home), Frontier::none())
}

fn read_one(name: &str) -> Request {
    Request::Get(Get { r: ONE, ..get(name) })
}

fn values(harness: &Harness, name: &str) -> Vec<String> {
    values_of(&harness.request(read_one(name)).got().record)
}

fn large(name: &str, kib: usize) -> Put {
    Put { op: Op::Set(vec![7; kib << 10].into()), ..put(name, "", 1) }
}

#[test]
fn with_no_home_within_reach_the_first_fallback_coordinates_and_the_next_one_helps() {
    let harness = Harness::at_fallback();
    harness.lose(&harness.list[..3]);
    let put = harness.request(write(put("k", "v", 1)));
    let sent = harness.take_sent();
    assert_eq!(
        sent.iter().map(|s| (s.to, kind_of(&s.body))).collect::<Vec<_>>(),
        [(harness.list[4], "hint")]
    );
    assert!(put.is_pending(), "two copies were asked for");
    harness.reply(&sent[0], PeerReply::Merge);
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (0, 2));
    assert_eq!(done.coordinator, harness.list[3]);
    assert_eq!(harness.node.status().hints.hints, 1, "it is kept for the homes");
    assert!(harness.world.probes.borrow().contains(&Probe::FallbackCoordinated));
}

#[test]
fn the_last_node_within_reach_takes_a_put_with_w_1_and_shows_it_to_a_get_with_r_1() {
    for place in [3, 4] {
        let harness = Harness::open(place, MemoryEngine::new(), DataState::Complete);
        harness.lose(&harness.others());
        let done = harness.request(write(Put { w: ONE, ..put("k", "v", 1) })).done();
        assert_eq!((done.acks.homes, done.acks.fallbacks), (0, 1));
        assert_eq!(values(&harness, "k"), ["v"]);
        let next = Put { w: ONE, context: Some(done.context), ..put("k", "w", 2) };
        harness.request(write(next)).done();
        assert_eq!(values(&harness, "k"), ["w"], "a context replaces what it has seen, here too");
    }
}

#[test]
fn a_put_for_which_too_few_nodes_are_within_reach_is_not_begun() {
    let harness = Harness::at_fallback();
    harness.lose(&harness.others());
    let failure = harness.request(write(put("k", "v", 1))).failure();
    assert_eq!((&failure.reason, failure.outcome), (&Reason::Unavailable, Outcome::NotApplied));
    let strict = harness.request(write(Put { w: ONE, pw: 1, ..put("k2", "v", 2) })).failure();
    assert_eq!(strict.outcome, Outcome::NotApplied, "a fallback is no home");
    assert_eq!(
        harness.node.status().hints.hints,
        0,
        "no twin of what its client writes elsewhere is left here"
    );
}

#[test]
fn another_fallback_hands_the_put_to_the_first_and_takes_it_itself_once_that_one_is_gone() {
    let harness = Harness::open(4, MemoryEngine::new(), DataState::Complete);
    harness.lose(&harness.list[..3]);
    let put = harness.request(write(Put { w: ONE, ..put("k", "v", 9) }));
    assert_eq!(harness.take_kinds(), [(harness.list[3], "forward")]);
    harness.lose(&harness.list[3..4]);
    let done = put.done();
    assert_eq!((done.coordinator, done.acks.fallbacks), (harness.list[4], 1));
}

#[test]
fn a_fallback_coordinates_what_a_peer_hands_on() {
    let harness = Harness::at_fallback();
    harness.lose(&harness.list[..3]);
    let put = Put { w: ONE, ..put("k", "v", 9) };
    harness.receive(harness.list[4], 7, 900_000, PeerRequest::Forward { put: Box::new(put) });
    let sent = harness.take_sent();
    assert!(
        sent.iter().any(|s| matches!(&s.body, Body::Reply(PeerReply::Forward { result: Ok(_) }))),
        "{sent:?}"
    );
}

#[test]
fn each_life_of_a_hint_store_mints_under_an_incarnation_of_its_own() {
    let memory = MemoryEngine::new();
    let one = |harness: &Harness, request| {
        harness.lose(&harness.others());
        harness.request(write(Put { w: ONE, ..put("k", "v", request) })).done().dot
    };
    let first = Harness::open(3, memory.clone(), DataState::Complete);
    let (a, b) = (one(&first, 1), one(&first, 2));
    assert_eq!((a.incarnation, a.n + 1), (b.incarnation, b.n));
    let second = Harness::reopened(&first, memory);
    assert_ne!(one(&second, 3).incarnation, a.incarnation);
    assert_eq!(values(&second, "k"), ["v", "v", "v"], "and nothing overwrites what it has not seen");
}

#[test]
fn a_silent_fallback_is_followed_by_the_next_after_its_patience() {
    let harness = Harness::at_home();
    let put = harness.request(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
    let merges = harness.take_sent();
    harness.reply(&merges[0], PeerReply::Merge);
    harness.pass_ms(21);
    assert_eq!(harness.take_kinds(), [(harness.list[3], "hint")]);
    harness.pass_ms(18);
    assert!(harness.take_kinds().is_empty(), "it still has time");
    harness.pass_ms(3);
    let next = harness.take_sent();
    assert_eq!(
        next.iter().map(|s| (s.to, kind_of(&s.body))).collect::<Vec<_>>(),
        [(harness.list[4], "hint")]
    );
    harness.reply(&next[0], PeerReply::Merge);
    assert_eq!(put.done().acks.fallbacks, 1);
}

#[test]
fn a_home_that_is_down_is_replaced_at_once() {
    let harness = Harness::at_home();
    harness.lose(&harness.list[2..3]);
    harness.request(write(put("k", "v", 1)));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge"), (harness.list[3], "hint")]);
}

#[test]
fn a_home_that_is_overloaded_gets_no_hint_once_enough_have_the_put() {
    let harness = Harness::at_home();
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    harness.reply(&merges[1], refuse(Reason::Overloaded));
    assert!(harness.take_sent().is_empty(), "the other home may yet be enough");
    harness.reply(&merges[0], PeerReply::Merge);
    put.done();
    harness.pass_ms(3_000);
    assert!(harness.take_sent().is_empty(), "a hint would only add to its load");
}

#[test]
fn below_w_an_overloaded_home_is_replaced_like_a_dead_one() {
    let harness = Harness::at_home();
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    harness.reply(&merges[0], refuse(Reason::Overloaded));
    harness.reply(&merges[1], refuse(Reason::Overloaded));
    let hints = harness.take_sent();
    assert_eq!(hints.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["hint", "hint"]);
    harness.reply(&hints[0], PeerReply::Merge);
    assert_eq!(put.done().acks.fallbacks, 1);
}

#[test]
fn a_home_that_acknowledges_late_gets_no_hint() {
    let harness = Harness::at_home();
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    harness.reply(&merges[0], PeerReply::Merge);
    put.done();
    harness.pass_ms(900);
    harness.reply(&merges[1], PeerReply::Merge);
    harness.pass_ms(3_000);
    assert!(harness.take_sent().is_empty());
}

#[test]
fn a_home_that_stays_silent_gets_a_fallback_at_the_deadline_and_a_silent_one_is_followed_by_the_next() {
    let harness = Harness::at_home();
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    harness.reply(&merges[0], PeerReply::Merge);
    put.done();
    harness.pass_ms(990);
    assert!(harness.take_sent().is_empty(), "a slow home is given the time that the client had");
    harness.pass_ms(15);
    assert_eq!(harness.take_kinds(), [(harness.list[3], "hint")]);
    harness.pass_ms(30);
    let next = harness.take_sent();
    assert_eq!(
        next.iter().map(|s| (s.to, kind_of(&s.body))).collect::<Vec<_>>(),
        [(harness.list[4], "hint")]
    );
    harness.reply(&next[0], PeerReply::Merge);
    harness.pass_ms(3_000);
    // The home only asks the fallbacks whether they still have their hints.
    let later = harness.take_sent();
    assert!(
        later.iter().all(|sent| matches!(sent.body, Body::Request(PeerRequest::Survey { .. }))),
        "{later:?}"
    );
}

#[test]
fn a_second_hint_for_a_key_joins_the_first() {
    let harness = Harness::at_fallback();
    for (n, value) in [(5, "one"), (6, "two")] {
        let hint = hint_request("k", &foreign(70 + n, n, value), harness.list[n as usize - 4]);
        harness.receive(harness.list[0], n, 1_000_000, hint);
    }
    assert_eq!(harness.node.status().hints.hints, 1, "one key is one hint");
    harness.lose(&harness.others());
    assert_eq!(values(&harness, "k"), ["one", "two"]);
}

#[test]
fn what_hints_take_is_counted_exactly_and_counted_again_at_a_restart() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(3, memory.clone(), DataState::Complete);
    for n in 0..50 {
        let hint = hint_request(
            &format!("k{}", n % 20),
            &foreign(70, n + 1, "a value"),
            harness.list[n as usize % 3],
        );
        harness.receive(harness.list[0], n, 1_000_000, hint);
    }
    harness.lose(&harness.others());
    harness.request(write(Put { w: ONE, ..put("k1", "own", 77) })).done();
    let before = harness.node.status().hints;
    assert_eq!((before.hints, before.stores), (20, 1));
    let again = Harness::reopened(&harness, memory).node.status().hints;
    assert_eq!((again.hints, again.bytes, again.stores), (before.hints, before.bytes, before.stores));
    harness.pass_ms(5_000);
    assert_eq!(harness.node.status().hints.oldest_ms - before.oldest_ms, 5_000);
}

#[test]
fn a_full_hint_store_refuses_by_name_says_so_before_and_forgets_nothing() {
    let harness = Harness::at_fallback();
    let hint = |n: u64| {
        let value: &'static str = Box::leak("x".repeat(64 << 10).into_boxed_str());
        harness.receive(
            harness.list[0],
            n,
            1_000_000,
            hint_request(&format!("k{n}"), &foreign(70, n, value), harness.list[1]),
        );
        harness.take_sent().pop().expect("an answer").body
    };
    let mut kept = 0;
    while hint(kept + 1) == Body::Reply(PeerReply::Merge) {
        kept += 1;
        let alarms =
            harness.world.probes.borrow().iter().filter(|p| matches!(p, Probe::HintsAlarm(_))).count();
        assert_eq!(alarms > 0, harness.node.status().hints.alarm);
    }
    let status = harness.node.status().hints;
    assert!(
        kept == 15 && status.hints == 15 && status.alarm && status.bytes <= status.bytes_max,
        "{status:?}"
    );
    assert!(
        matches!(hint(99), Body::Reply(PeerReply::Refused { failure }) if failure.reason == Reason::HintsFull)
    );
    let percents: Vec<u64> = harness
        .world
        .probes
        .borrow()
        .iter()
        .filter_map(|p| if let Probe::HintsAlarm(percent) = p { Some(*percent) } else { None })
        .collect();
    assert_eq!(percents.len(), 2, "once before it is full, once when it is: {percents:?}");
    harness.lose(&harness.others());
    assert_eq!(values(&harness, "k1").len(), 1);
}

#[test]
fn a_coordinator_asks_the_next_fallback_when_one_is_full() {
    let harness = Harness::at_home();
    harness.lose(&harness.list[2..3]);
    harness.request(write(put("k", "v", 1)));
    let sent = harness.take_sent();
    harness.reply(&sent[1], refuse(Reason::HintsFull));
    assert_eq!(harness.take_kinds(), [(harness.list[4], "hint")]);
}

#[test]
fn a_fallback_whose_hint_store_is_full_hands_the_put_on_and_says_why_if_nobody_is_left() {
    let harness = Harness::at_fallback();
    harness.lose(&harness.list[..3]);
    harness.request(write(Put { w: ONE, ..large("k", 900) })).done();
    harness.take_sent();
    let put = harness.request(write(Put { w: ONE, ..large("k2", 900) }));
    assert_eq!(harness.take_kinds(), [(harness.list[4], "forward")]);
    harness.lose(&harness.list[4..]);
    assert_eq!(put.failure().outcome, Outcome::MaybeApplied, "the other may have taken it");
    let alone = harness.request(write(Put { w: ONE, ..large("k3", 900) })).failure();
    assert_eq!((alone.reason, alone.outcome), (Reason::HintsFull, Outcome::NotApplied));
}
