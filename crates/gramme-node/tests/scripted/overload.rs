//! Tests that an overloaded shard starts new requests a few at a time, and does not begin what it cannot finish.

use crate::world::*;
use gramme_core::Outcome;
use gramme_core::limits::{IN_FLIGHT_BUSY, INTAKE_PER_TURN};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};
use std::ops::Range;

fn write_keys(harness: &Harness, numbers: Range<usize>) -> Vec<Pending> {
    numbers.map(|n| harness.request(write(put(&format!("k{n}"), "v", n as u128)))).collect()
}

/// Returns the keys that were sent to the second home since the last call, in order.
fn replicated(harness: &Harness) -> Vec<gramme_core::Key> {
    let merged_key = |sent: Sent| match sent.body {
        Body::Request(PeerRequest::Merge { key, .. }) if sent.to == harness.list[1] => Some(key),
        _ => None,
    };
    harness.take_sent().into_iter().filter_map(merged_key).collect()
}

fn keys(numbers: Range<usize>) -> Vec<gramme_core::Key> {
    numbers.map(|n| key(&format!("k{n}"))).collect()
}

#[test]
fn a_busy_shard_starts_requests_in_order_and_a_few_at_a_time() {
    let harness = Harness::at_home();
    let (first_turn, end) = (IN_FLIGHT_BUSY + INTAKE_PER_TURN, IN_FLIGHT_BUSY + INTAKE_PER_TURN + 10);
    let _puts = write_keys(&harness, 0..end);
    assert_eq!(replicated(&harness), keys(0..IN_FLIGHT_BUSY));
    harness.pass_us(1);
    assert_eq!(replicated(&harness), keys(IN_FLIGHT_BUSY..first_turn));
    harness.pass_us(1);
    assert_eq!(replicated(&harness), keys(first_turn..end));
}

#[test]
fn a_saturated_shard_waits_for_room_but_not_for_long() {
    let harness = Harness::at_home();
    let saturated = 2 * IN_FLIGHT_BUSY;
    let _puts = write_keys(&harness, 0..saturated + 3 * INTAKE_PER_TURN);
    harness.pass_ms(1);
    let sent = harness.take_sent();
    harness.pass_ms(40);
    assert_eq!(replicated(&harness), []);
    harness.reply(&sent[0], PeerReply::Merge);
    assert_eq!(replicated(&harness), keys(saturated..saturated + INTAKE_PER_TURN));
    harness.pass_ms(51);
    let next = keys(saturated + INTAKE_PER_TURN..saturated + 2 * INTAKE_PER_TURN);
    assert_eq!(replicated(&harness), next, "although the peers are silent");
}

#[test]
fn a_new_request_does_not_overtake_the_queue_when_the_shard_becomes_idle() {
    let harness = Harness::at_home();
    let puts = write_keys(&harness, 0..IN_FLIGHT_BUSY + 1);
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, PeerReply::Merge));
    assert_eq!(puts.iter().filter(|put| put.is_pending()).count(), 1);
    let _late = write_keys(&harness, IN_FLIGHT_BUSY + 1..IN_FLIGHT_BUSY + 2);
    harness.pass_us(1);
    assert_eq!(replicated(&harness), keys(IN_FLIGHT_BUSY..IN_FLIGHT_BUSY + 2));
}

#[test]
fn a_request_that_has_queued_for_half_of_its_timeout_is_refused_and_not_applied() {
    let harness = Harness::at_home();
    let _puts = write_keys(&harness, 0..IN_FLIGHT_BUSY);
    harness.take_sent();
    let late = harness.call(gramme_node::request::Call::new(20, write(put("late", "v", 1 << 20))));
    harness.freeze_ms(11);
    harness.pass_us(1);
    let failure = late.failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::Overloaded, Outcome::NotApplied));
    assert_eq!(replicated(&harness), []);
}
