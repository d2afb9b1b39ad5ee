//! Tests that an overloaded shard limits its requests in progress, and works for no client that has left.

use crate::refusals::command;
use crate::rounds::{exchange, find};
use crate::world::*;
use gramme_core::Outcome;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_node::request::{Call, ClientState, Departure, Request};
use gramme_node::{LIMIT_AT_REST as SLOTS, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Claim, Run, Transact};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

fn write_keys(harness: &Harness, numbers: Range<usize>) -> Vec<Pending> {
    numbers.map(|n| harness.request(write(put(&format!("k{n}"), "v", n as u128)))).collect()
}

/// Writes a key for a client that may leave, with a timeout that does not matter.
fn write_for(harness: &Harness, departure: &Departure, name: &str) -> Pending {
    let client = ClientState { departure: Some(departure.clone()), ..ClientState::default() };
    harness.call(Call { client, ..Call::new(20_000, write(put(name, "v", 1 << 20))) })
}

/// Returns the keys that were sent to other nodes since the last call.
fn replicated(harness: &Harness) -> BTreeSet<gramme_core::Key> {
    let merged_keys = |sent: Sent| match sent.body {
        Body::Request(PeerRequest::Merge { key, .. }) => vec![key],
        Body::Request(PeerRequest::MergeBatch { records, .. }) => {
            records.into_iter().map(|record| record.key).collect()
        }
        _ => Vec::new(),
    };
    harness.take_sent().into_iter().flat_map(merged_keys).collect()
}

fn keys(numbers: Range<usize>) -> BTreeSet<gramme_core::Key> {
    numbers.map(|n| key(&format!("k{n}"))).collect()
}

/// Returns a shard whose queue has stood for longer than a healthy one's.
fn overloaded() -> (Harness, Vec<Pending>) {
    let harness = Harness::at_home();
    let puts = write_keys(&harness, 0..8 * SLOTS);
    harness.pass_ms(130);
    harness.take_sent();
    (harness, puts)
}

#[test]
fn a_request_waits_for_a_slot_and_no_later_one_overtakes_it() {
    let harness = Harness::at_home();
    let _puts = write_keys(&harness, 0..SLOTS + 1);
    harness.pass_ms(1);
    let sent = harness.take_sent();
    assert_eq!(sent.iter().filter(|sent| sent.to == harness.list[1]).count(), SLOTS);
    harness.reply(&sent[0], PeerReply::Merge);
    let _late = write_keys(&harness, SLOTS + 1..SLOTS + 2);
    harness.pass_ms(1);
    assert_eq!(replicated(&harness), keys(SLOTS..SLOTS + 1));
}

#[test]
fn requests_that_wait_for_silent_peers_give_up_their_slots() {
    let harness = Harness::at_home();
    let _puts = write_keys(&harness, 0..SLOTS + 10);
    harness.pass_ms(105);
    assert_eq!(replicated(&harness), keys(0..SLOTS + 10));
}

/// Regression test: the timeouts counted as the usual latency, so the next requests kept their slots until they failed too.
#[test]
fn requests_give_up_their_slots_as_soon_after_others_have_timed_out() {
    let harness = Harness::at_home();
    let write_briefly =
        |n: u128| harness.call(Call::new(200, write(put(&format!("early{n}"), "v", (1 << 20) + n))));
    let early = Vec::from_iter((0..8).map(write_briefly));
    harness.pass_ms(210);
    assert!(early.iter().all(|put| put.failure().outcome == Outcome::MaybeApplied));
    let _puts = write_keys(&harness, 0..SLOTS + 10);
    harness.pass_ms(105);
    assert!(replicated(&harness).is_superset(&keys(0..SLOTS + 10)));
}

#[test]
fn a_request_that_has_queued_for_half_of_its_timeout_is_refused_and_not_applied() {
    let harness = Harness::at_home();
    let _puts = write_keys(&harness, 0..SLOTS);
    let late = harness.call(Call::new(20, write(put("late", "v", 1 << 20))));
    harness.pass_ms(11);
    let failure = late.failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::Overloaded, Outcome::NotApplied));
    assert!(!replicated(&harness).contains(&key("late")));
}

/// Such a write used to run seconds later, and overwrite what its client had written through another node.
#[test]
fn an_overloaded_shard_drops_the_write_of_a_client_that_has_left_and_the_rest_of_its_pipeline() {
    let ((harness, _puts), departure) = (overloaded(), Departure::default());
    let abandoned = write_for(&harness, &departure, "old");
    departure.report();
    harness.pass_ms(1);
    assert_eq!(abandoned.failure().outcome, Outcome::NotApplied);
    harness.pass_ms(5_000);
    assert_eq!(write_for(&harness, &departure, "next").failure().outcome, Outcome::NotApplied);
    assert!(replicated(&harness).is_disjoint(&[key("old"), key("next")].into()));
    assert_eq!(harness.world.probed(Probe::Abandoned), 2);
}

/// Regression test: such an HSET overwrote the one that its client had sent through another node.
#[test]
fn a_run_that_has_started_before_an_overload_gets_no_claim_once_its_client_has_left() {
    let is_granted = |has_left| {
        let (harness, departure) = (Harness::at_second_home(), Departure::default());
        let client = ClientState { departure: Some(departure.clone()), ..ClientState::default() };
        let run = Request::Run(Box::new(Run::pipeline(vec![command("APPEND k v")])));
        let _reply = harness.call(Call { client, ..Call::new(1_000, run) });
        let run_id = |message| if let Transact::Run { id, .. } = message { Some(id) } else { None };
        let (executor, id) = find(&harness.take_sent(), run_id).unwrap();
        let _puts = write_keys(&harness, 0..8 * SLOTS);
        (0..130).for_each(|_| harness.pass_ms(1));
        if has_left {
            departure.report();
        }
        let claim = Transact::Claim { round: 1, claims: vec![Claim { id, ticket: 1, taken: None }] };
        let answer =
            |message| if let Transact::Claimed { tickets, .. } = message { Some(tickets[0].1) } else { None };
        find(&exchange(&harness, executor, claim), answer).unwrap().1
    };
    assert_eq!((is_granted(false), is_granted(true)), (true, false));
}

#[test]
fn a_client_that_has_closed_its_sending_half_is_served_after_a_short_wait() {
    let (harness, departure) = (Harness::at_home(), Departure::default());
    let _puts = write_keys(&harness, 0..SLOTS);
    departure.report();
    let _piped = write_for(&harness, &departure, "piped");
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, PeerReply::Merge));
    harness.pass_ms(1);
    assert_eq!(replicated(&harness), [key("piped")].into());
}

/// They used to skip the intake, so all beyond the limit of operations in flight were refused.
#[test]
fn thousands_of_blocking_commands_wait_for_their_turn() {
    let (harness, served) = (Harness::only_member(MemoryEngine::new()), Rc::new(Cell::new(0)));
    harness.pass_ms(1_000);
    for number in 0..2 * IN_FLIGHT_MAX {
        let run = Run::pipeline(vec![command(&format!("BLPOP queue:{number} 0"))]);
        let (popped, served) = (harness.node.submit_blocking(run, ClientState::default()), served.clone());
        harness.world.spawn_task(async move {
            assert_eq!(popped.await.map(|(ran, _)| ran.replies), Ok(vec![Reply::NoArray]));
            served.update(|served| served + 1);
        });
    }
    harness.pass_ms(1_000);
    assert_eq!(served.get(), 2 * IN_FLIGHT_MAX);
}

#[test]
fn a_listing_waits_for_its_turn_too() {
    let harness = Harness::at_home();
    let _puts = write_keys(&harness, 0..SLOTS);
    let sent = harness.take_sent();
    let _listing = harness.request(Request::List(page()));
    let has_begun = || harness.take_kinds().iter().any(|(_, kind)| *kind == "list");
    assert!(!has_begun());
    harness.reply(&sent[0], PeerReply::Merge);
    harness.pass_ms(1);
    assert!(has_begun());
}
