//! Tests system clocks that are wrong, slewed or paused.

use crate::world::*;
use gramme_core::Outcome;
use gramme_node::Probe;
use gramme_node::request::Response;
use gramme_wire::{Body, Message, PeerRequest, Reason, Relay, Relayed};

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Regression test: a node whose clock was a day ahead stamped its writes so that they hid newer ones from other nodes.
#[test]
fn a_node_whose_clock_is_a_day_ahead_stamps_by_what_the_others_say_also_once_it_is_set_right() {
    let harness = Harness::at_home();
    for (name, ahead_ms) in [("while ahead", DAY_MS), ("set right", 0)] {
        harness.world.wall_ahead_ms.set(ahead_ms);
        harness.pass_ms(1_500);
        harness.take_sent();
        harness.request(write(put(name, "v", 1)));
        let merge = harness
            .take_sent()
            .into_iter()
            .find(|message| matches!(message.body, Body::Request(PeerRequest::Merge { .. })));
        let stamp = record_in(&merge.expect("the other homes are told")).siblings()[0].stamp;
        let now_ms = WALL_MS + harness.world.peers_now() / 1_000_000;
        assert!(stamp.ms().abs_diff(now_ms) < 1_000, "{name}: stamped {stamp:?} at {now_ms}");
    }
}

/// Regression test: a paused virtual machine sees no gap in its own clocks, and let old writes replace newer ones.
#[test]
fn a_node_that_hears_from_a_peer_that_its_clocks_stood_still_refuses_what_waited() {
    let harness = Harness::at_home();
    harness.pass_ms(1_500);
    harness.world.peers_ahead_ms.set(4_000);
    harness.receive(harness.list[1], 5, 500_000, PeerRequest::Ping);
    let late = harness.request(write(put("price", "110", 1)));
    let Response::Failed(failure) = late.response() else { panic!("it must not be taken") };
    assert_eq!((failure.reason, failure.outcome), (Reason::Frozen, Outcome::NotApplied));
    harness.pass_ms(1_000);
    assert!(harness.request(write(put("price", "130", 2))).is_pending(), "it goes on to the other homes");
}

/// Regression test: such a message looked like a pause, which moved cluster time ahead by the uptime of that process.
#[test]
fn a_relayed_message_from_an_earlier_process_of_a_peer_is_no_pause() {
    let harness = Harness::at_home();
    harness.pass_ms(1_500);
    let sent_ns = harness.world.peers_now() + DAY_MS * 1_000_000;
    let message = Message {
        correlation: 5,
        partition: PARTITION,
        remaining_us: 500_000,
        sent_ns,
        body: PeerRequest::Ping.into(),
    };
    let relay =
        Relay { from: harness.list[1], shard: 0, to: harness.list[0], content: Relayed::Message(message) };
    harness.receive(harness.list[2], 0, 0, PeerRequest::Relay(Box::new(relay)));
    assert_eq!(harness.world.probed(Probe::Thawed), 0);
    assert!(harness.request(write(put("price", "110", 1))).is_pending(), "it goes on to the other homes");
}

/// Regression test: when a time service slewed the clock by a twelfth, the node refused its peers' reads for an hour.
#[test]
fn a_clock_that_is_corrected_slowly_makes_no_request_late() {
    let harness = Harness::at_home();
    harness.world.peers_slow_ppm.set(83_333);
    for second in 0..60 {
        harness.pass_ms(1_000);
        harness.take_sent();
        harness.receive(harness.list[1], second, 300_000, PeerRequest::read(key("k")));
        assert!(
            harness.take_sent().iter().all(|message| kind_of(&message.body) != "refused"),
            "after {second} s"
        );
    }
}
