//! Tests hinted handoff, and when a fallback may delete its hints.

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::limits::PULL_PAGE_RECORDS_MAX;
use gramme_core::{Dot, Frontier, Incarnation, NodeId, Record, Seen};
use gramme_node::rows::{KIND_HINT, KIND_HINT_STORE, KIND_HINTS_SINCE};
use gramme_node::{DataState, Event, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine};
use gramme_wire::{Body, Generation, PeerReply, PeerRequest, PullPage, PullSource, Pulled, Put};
use std::future::Future;

const ONE: Option<Level> = Some(Level::One);

fn hint(harness: &Harness, name: &str, record: &Record, home: NodeId) {
    let record = encode_record(record);
    let body = PeerRequest::merge(key(name), record, Some(home), Frontier::none());
    harness.receive(harness.list[0], 1, 1_000_000, body);
    let mut sent = harness.take_kinds();
    // The forwarded copy is lost.
    sent.retain(|&message| message != (home, "merge"));
    assert_eq!(sent, [(harness.list[0], "merge reply")]);
}

/// Returns the offers sent since the last call, after a short wait for their slices of background work.
fn offers(harness: &Harness) -> Vec<Sent> {
    harness.pass_ms(20);
    harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "offer").collect()
}

fn recipients(sent: &[Sent]) -> Vec<NodeId> {
    sent.iter().map(|sent| sent.to).collect()
}

fn reply_covered(harness: &Harness, sent: &[Sent]) {
    sent.iter().for_each(|offer| harness.reply(offer, PeerReply::Offer { covered: true }));
}

/// A fallback with one hint for its second home, which is down.
fn with_a_hint(memory: MemoryEngine) -> Harness {
    let harness = Harness::open(3, memory, DataState::Complete);
    harness.lose(&harness.list[1..2]);
    hint(&harness, "k", &foreign(77, 5, "v"), harness.list[1]);
    harness
}

fn reconnect(harness: &Harness, home: NodeId) {
    harness.world.unreachable.borrow_mut().remove(&home);
    harness.post(Event::PeerUp(home));
}

fn hint_rows(harness: &Harness) -> usize {
    [KIND_HINT, KIND_HINT_STORE, KIND_HINTS_SINCE]
        .iter()
        .map(|&kind| harness.world.disk.largest_row(&[0, 0, kind]))
        .sum()
}

#[test]
fn hints_are_offered_at_once_when_their_home_is_back_and_destroyed_once_every_home_has_them() {
    let harness = with_a_hint(MemoryEngine::new());
    harness.pass_ms(10_000);
    assert!(offers(&harness).is_empty(), "nobody is asked while the home is away");
    reconnect(&harness, harness.list[1]);
    let first = offers(&harness);
    assert_eq!(recipients(&first), [harness.list[1]], "the home that missed it comes first");
    reply_covered(&harness, &first);
    let others = offers(&harness);
    assert_eq!(recipients(&others), [harness.list[0], harness.list[2]], "then the others");
    reply_covered(&harness, &others[..1]);
    harness.pass_ms(900);
    assert_eq!(harness.node.status().hints.hints, 1, "one home has not said that it has it");
    reply_covered(&harness, &others[1..]);
    harness.pass_ms(50);
    let status = harness.node.status().hints;
    assert_eq!((status.hints, status.bytes, status.stores), (0, 0, 0));
    assert_eq!(hint_rows(&harness), 0, "rows and incarnation are gone");
    assert!(harness.world.probes.borrow().contains(&Probe::HintStoreDestroyed { hints: 1 }));
}

#[test]
fn a_home_that_does_not_answer_or_has_not_got_it_is_asked_again() {
    let harness = with_a_hint(MemoryEngine::new());
    reconnect(&harness, harness.list[1]);
    let first = offers(&harness);
    harness.reply(&first[0], PeerReply::Offer { covered: false });
    harness.pass_ms(1_001);
    let second = offers(&harness);
    assert_eq!(recipients(&second), [harness.list[1]]);
    assert_eq!(harness.node.status().hints.hints, 1);
}

#[test]
fn a_hint_that_comes_while_the_others_are_offered_keeps_the_store() {
    let harness = with_a_hint(MemoryEngine::new());
    reconnect(&harness, harness.list[1]);
    reply_covered(&harness, &offers(&harness));
    let others = offers(&harness);
    hint(&harness, "k2", &foreign(77, 6, "w"), harness.list[1]);
    reply_covered(&harness, &others);
    assert_eq!(harness.node.status().hints.hints, 2, "what they have is not what is here now");
    harness.pass_ms(1_001);
    let again = offers(&harness);
    assert_eq!(recipients(&again), [harness.list[1]]);
    assert!(
        matches!(&again[0].body, Body::Request(PeerRequest::Offer { seen, .. }) if seen.has(Dot::new(Incarnation(77), 6)))
    );
}

#[test]
fn the_next_hint_after_a_destruction_opens_a_store_with_an_incarnation_and_a_clock_of_its_own() {
    let harness = Harness::at_fallback();
    let write_here = |request| {
        harness.lose(&harness.others());
        let dot = harness.request(write(Put { w: ONE, ..put("k", "v", request) })).done().dot;
        harness.others().into_iter().for_each(|peer| reconnect(&harness, peer));
        dot
    };
    let first = write_here(1);
    for _ in 0..4 {
        reply_covered(&harness, &offers(&harness));
    }
    harness.pass_ms(50);
    assert_eq!(harness.node.status().hints.stores, 0);
    let second = write_here(2);
    assert_ne!(first.incarnation, second.incarnation);
    let offered = offers(&harness);
    assert!(
        matches!(&offered[0].body, Body::Request(PeerRequest::Offer { seen, .. }) if !seen.has(first) && seen.has(second))
    );
}

#[test]
fn hints_outlive_a_restart_of_their_keeper_and_are_offered_without_a_read_or_a_write() {
    let memory = MemoryEngine::new();
    let before = with_a_hint(memory.clone());
    let harness = Harness::reopened(&before, memory);
    harness.pass_ms(1_001);
    let offered = offers(&harness);
    assert_eq!(recipients(&offered), [harness.list[1]]);
    assert!(
        matches!(&offered[0].body, Body::Request(PeerRequest::Offer { seen, .. }) if seen.has(Dot::new(Incarnation(77), 5)))
    );
}

#[test]
fn a_store_whose_destruction_was_cut_short_speaks_for_what_is_left_of_it() {
    let memory = MemoryEngine::new();
    let before = with_a_hint(memory.clone());
    hint(&before, "k2", &foreign(77, 6, "w"), before.list[1]);
    let mut batch = Batch::new();
    for kind in [KIND_HINT_STORE, KIND_HINTS_SINCE] {
        batch.remove(vec![0, 0, kind]);
    }
    let gone = gramme_node::rows::key_row(PARTITION, KIND_HINT, &key("k"));
    batch.remove(gone);
    let mut commit = Box::pin(memory.commit(batch));
    let polled = commit.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()));
    assert!(polled.is_ready(), "memory does not wait");
    let harness = Harness::reopened(&before, memory);
    assert_eq!(harness.node.status().hints.hints, 1);
    harness.pass_ms(1_001);
    let offered = offers(&harness);
    let Body::Request(PeerRequest::Offer { seen, .. }) = &offered[0].body else {
        panic!("an offer: {offered:?}")
    };
    assert!(seen.has(Dot::new(Incarnation(77), 6)) && !seen.has(Dot::new(Incarnation(77), 5)));
}

#[test]
fn a_home_pulls_what_it_lacks_of_an_offer_and_then_says_that_it_has_it() {
    let harness = Harness::at_home();
    let keeper = harness.list[3];
    let record = foreign(77, 5, "v");
    let mut seen = Seen::new();
    seen.add(Dot::new(Incarnation(77), 5));
    harness.receive(keeper, 9, 1_000_000, PeerRequest::Offer { seen: seen.clone(), former_home: false });
    harness.pass_ms(50);
    let asked: Vec<Sent> = harness.take_sent().into_iter().filter(|sent| sent.to == keeper).collect();
    assert!(
        matches!(
            &asked[..],
            [Sent {
                body: Body::Request(PeerRequest::Pull { source: PullSource::Hints, full: false, .. }),
                ..
            }]
        ),
        "{asked:?}"
    );
    let page = PeerReply::Pull(PullPage {
        session: 1,
        pulled: vec![Pulled { key: key("k"), record: encode_record(&record) }],
        next: None,
        sender_seen: Some(Box::new(seen.clone())),
        frontier: Frontier::none(),
        generation: Generation { number: 1, complete: false },
        unreadable: 0,
        purge: None,
        is_sender_idle: false,
        has_same_root: false,
    });
    harness.reply(&asked[0], page);
    harness.pass_ms(50);
    let sent: Vec<Sent> = harness.take_sent().into_iter().filter(|sent| sent.to == keeper).collect();
    assert!(
        matches!(&sent[..], [Sent { body: Body::Reply(PeerReply::Offer { covered: true }), .. }]),
        "{sent:?}"
    );
    harness.receive(keeper, 10, 1_000_000, PeerRequest::Offer { seen, former_home: false });
    let sent: Vec<Sent> = harness.take_sent().into_iter().filter(|sent| sent.to == keeper).collect();
    assert!(
        matches!(&sent[..], [Sent { body: Body::Reply(PeerReply::Offer { covered: true }), .. }]),
        "and pulls nothing twice"
    );
}

#[test]
fn a_home_whose_pull_breaks_does_not_say_that_it_has_it() {
    let harness = Harness::at_home();
    let keeper = harness.list[3];
    let mut seen = Seen::new();
    seen.add(Dot::new(Incarnation(77), 5));
    harness.receive(keeper, 9, 1_000_000, PeerRequest::Offer { seen, former_home: false });
    harness.take_sent();
    harness.pass_ms(50);
    harness.post(Event::PeerDown(keeper));
    harness.pass_ms(50);
    let sent = harness.take_sent();
    assert!(sent.iter().all(|sent| kind_of(&sent.body) != "offer reply"), "{sent:?}");
}

#[test]
fn a_store_that_a_home_is_pulling_is_not_destroyed_under_it() {
    let harness = Harness::at_fallback();
    let count = PULL_PAGE_RECORDS_MAX as u64 + 88;
    for n in 1..=count {
        hint(&harness, &format!("k{n:04}"), &foreign(77, n, "v"), harness.list[1]);
    }
    let pull = PeerRequest::Pull {
        generation: Generation { number: 1, complete: true },
        seen: Seen::new(),
        source: PullSource::Hints,
        full: true,
        root: None,
    };
    harness.receive(harness.list[1], 5, 1_000_000, pull);
    let reply =
        harness.take_sent().into_iter().find(|sent| kind_of(&sent.body) == "pull reply").expect("a page");
    let Body::Reply(PeerReply::Pull(PullPage { session, next: Some(after), .. })) = reply.body else {
        panic!("more than one page")
    };
    for _ in 0..3 {
        harness.pass_ms(1_001);
        reply_covered(&harness, &offers(&harness));
    }
    assert_eq!(
        harness.node.status().hints.hints,
        count,
        "the session would take what it is not sent for seen"
    );
    harness.receive(harness.list[1], 6, 1_000_000, PeerRequest::PullMore { session, after });
    harness.pass_ms(1_100);
    assert_eq!(harness.node.status().hints.stores, 0);
}
