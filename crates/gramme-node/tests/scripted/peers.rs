//! Tests how a node serves its peers' requests, and how it protects itself from bad ones.

use crate::world::*;
use gramme_core::bucket::{BucketFact, BucketSettings, Level};
use gramme_core::codec::encode_record;
use gramme_core::{Clock, Frontier, Incarnation, NodeId, PartitionId, Record, Stamp};
use gramme_node::Event;
use gramme_node::request::{AdminRequest, Get, Request, Response};
use gramme_wire::{Body, Message, PeerReply, PeerRequest, Reason};

fn merge_of(name: &str, record: &Record, hint_for: Option<NodeId>) -> PeerRequest {
    PeerRequest::merge(key(name), encode_record(record), hint_for, Frontier::none())
}

fn refusal(harness: &Harness) -> Reason {
    match &harness.take_sent()[..] {
        [Sent { body: Body::Reply(PeerReply::Refused { failure }), .. }] => failure.reason.clone(),
        other => panic!("one refusal was expected: {other:?}"),
    }
}

#[test]
fn a_late_forward_is_refused_and_a_late_merge_is_taken() {
    let harness = Harness::at_home();
    let forward = PeerRequest::Forward { put: Box::new(put("k", "v", 1)) };
    harness.receive(harness.list[3], 8, 0, forward);
    assert_eq!(refusal(&harness), Reason::TooLate);
    harness.receive(harness.list[1], 9, 0, merge_of("k", &foreign(77, 5, "v"), None));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge reply")]);
}

#[test]
fn a_replica_acknowledges_a_merge_once_it_is_durable() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    harness.receive(harness.list[1], 9, 1_000_000, merge_of("k", &foreign(77, 5, "v"), None));
    harness.receive(harness.list[1], 10, 1_000_000, merge_of("k", &foreign(77, 5, "v"), None));
    assert!(harness.take_sent().is_empty(), "nor does its twin, which changes nothing");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(harness.take_kinds().len(), 2);
}

#[test]
fn a_node_that_is_shutting_down_coordinates_for_no_peer() {
    let harness = Harness::at_home();
    let node = harness.node.clone();
    harness.world.spawn_task(async move { node.drain().await });
    harness.world.run();
    harness.receive(harness.list[3], 8, 900_000, PeerRequest::Forward { put: Box::new(put("k", "v", 1)) });
    assert_eq!(refusal(&harness), Reason::WrongNode);
}

#[test]
fn a_doubled_forward_is_taken_once_even_if_its_twin_was_refused() {
    let harness = Harness::at_home();
    harness.freeze_ms(600);
    let forward = PeerRequest::Forward { put: Box::new(put("k", "v", 1)) };
    harness.receive(harness.list[3], 8, 900_000, forward.clone());
    let refused = harness.take_sent();
    assert!(
        matches!(&refused[0].body, Body::Reply(PeerReply::Forward { result: Err(f) }) if f.reason == Reason::Frozen)
    );
    harness.pass_ms(200);
    harness.receive(harness.list[3], 8, 700_000, forward);
    assert!(harness.take_sent().is_empty(), "the client has been told that nothing was applied");
}

#[test]
fn a_drain_waits_for_the_puts_of_peers() {
    let harness = Harness::at_home();
    harness.receive(harness.list[3], 8, 900_000, PeerRequest::Forward { put: Box::new(put("k", "v", 1)) });
    let drained = std::rc::Rc::new(std::cell::Cell::new(false));
    let (node, flag) = (harness.node.clone(), drained.clone());
    harness.world.spawn_task(async move {
        node.drain().await;
        flag.set(true);
    });
    harness.world.run();
    assert!(!drained.get());
    harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert!(drained.get());
}

#[test]
fn what_lies_in_no_partition_of_this_ring_is_refused() {
    let harness = Harness::at_home();
    for partition in [1, 9_999, u16::MAX] {
        for hint_for in [None, Some(harness.list[1])] {
            let body = merge_of("k", &foreign(77, 5, "v"), hint_for);
            let partition = PartitionId(partition);
            let message =
                Message { correlation: 4, partition, remaining_us: 1_000_000, sent_ns: 1, body: body.into() };
            harness.post(Event::Message { from: harness.list[1], connection: 1, message });
            assert_eq!(refusal(&harness), Reason::WrongNode);
        }
    }
}

#[test]
fn a_hint_for_a_node_that_is_no_home_is_refused() {
    let harness = Harness::at_fallback();
    let body = merge_of("k", &foreign(77, 5, "v"), Some(harness.list[4]));
    harness.receive(harness.list[0], 4, 1_000_000, body);
    assert_eq!(refusal(&harness), Reason::WrongNode);
    let body = merge_of("k", &foreign(77, 5, "v"), Some(harness.list[1]));
    harness.receive(harness.list[0], 5, 1_000_000, body);
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge"), (harness.list[0], "merge reply")]);
}

#[test]
fn records_that_together_have_no_form_are_refused_and_break_nothing() {
    let harness = Harness::at_home();
    let huge = |from: u64| {
        let mut clock = Clock::new();
        (from..from + 40_000).for_each(|i| clock.add(Incarnation(i), 0, 1));
        Record::from_parts(clock, Vec::new(), Vec::new()).unwrap()
    };
    harness.receive(harness.list[1], 1, 1_000_000, merge_of("k", &huge(1), None));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "merge reply")]);
    harness.receive(harness.list[1], 2, 1_000_000, merge_of("k", &huge(100_000), None));
    assert!(matches!(refusal(&harness), Reason::Invalid(_)));
}

#[test]
fn a_fallback_keeps_its_hint_apart_and_shows_it_to_readers() {
    let harness = Harness::at_fallback();
    harness.receive(
        harness.list[0],
        4,
        1_000_000,
        merge_of("k", &foreign(77, 5, "v"), Some(harness.list[1])),
    );
    harness.take_sent();
    assert_eq!(harness.node.status().hints.hints, 1);
    harness.receive(harness.list[0], 5, 1_000_000, PeerRequest::read(key("k")));
    let sent = harness.take_sent();
    assert_eq!(sent[0].body, Body::Reply(unproven(&foreign(77, 5, "v"))));
}

fn unproven(record: &Record) -> PeerReply {
    PeerReply::Read { complete: false, record: Some(encode_record(record)), frontier: Frontier::none() }
}

#[test]
fn settings_that_were_acknowledged_are_in_force_however_far_ahead_the_old_ones_were_stamped() {
    let harness = Harness::at_home();
    let with_ttl = |ttl_ms| BucketSettings { ttl_ms, ..BucketSettings::default_for("b") };
    // Stamped by a node whose clock is a year ahead.
    let stamp = Stamp::from_ms(1_000_000 + 365 * 24 * 3_600_000);
    let fact = BucketFact::new(with_ttl(1), stamp, harness.list[1]);
    let facts = vec![("b".to_string(), fact)];
    let message = Message {
        correlation: 0,
        partition: Message::NO_PARTITION,
        remaining_us: 1_000_000,
        sent_ns: 1,
        body: Body::Request(PeerRequest::Buckets { facts, reply: false }),
    };
    harness.post(Event::Message { from: harness.list[1], connection: 1, message });
    assert_eq!(harness.node.settings("b"), with_ttl(1));
    let set = harness.request(AdminRequest::SetBucket("b".to_string(), with_ttl(2)).into());
    assert!(matches!(set.response(), Response::Bucket(settings) if settings == with_ttl(2)));
    assert_eq!(harness.node.settings("b"), with_ttl(2));
}

#[test]
fn a_clock_that_drifts_makes_no_peer_late() {
    let harness = Harness::at_home();
    // The peers' clocks run 20 ppm slow, for two days on one connection.
    harness.world.peers_slow_ppm.set(20);
    for minute in 0..2 * 24 * 60u64 {
        let now = minute * 60_000;
        harness.world.set_now_ms(1_000 + now);
        harness.world.run();
        let message = Message {
            correlation: minute + 1,
            partition: PARTITION,
            remaining_us: 300_000,
            sent_ns: harness.world.peers_now(),
            body: Body::Request(PeerRequest::read(key("k"))),
        };
        harness.post(Event::Message { from: harness.list[1], connection: 1, message });
        let sent = harness.take_sent();
        assert!(sent.iter().all(|s| kind_of(&s.body) != "refused"), "after {minute} minutes");
    }
}

#[test]
fn a_hung_disk_holds_no_more_tasks_of_peers_than_there_may_be() {
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let before = harness.world.tasks_alive();
    for n in 0..20_000 {
        harness.receive(harness.list[1], n, 1_000_000, PeerRequest::read(key(&format!("k{n}"))));
    }
    let waiting = harness.world.tasks_alive() - before;
    assert!(waiting <= gramme_core::limits::SERVED_MAX, "{waiting} tasks wait for the disk");
    harness.world.disk.hold_reads(false);
    harness.world.run();
    assert_eq!(harness.world.tasks_alive(), before);
    assert_eq!(harness.take_sent().len(), 20_000, "everyone has an answer, if only a refusal");
}

#[test]
fn merges_that_change_nothing_do_not_pile_up_behind_a_hung_disk() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    for n in 0..20_000 {
        harness.receive(harness.list[1], n, 1_000_000, merge_of("k", &foreign(77, 5, "v"), None));
    }
    let refused = harness.take_sent().len();
    assert!(refused >= 20_000 - gramme_core::limits::SERVED_MAX, "{refused} were refused");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let acknowledged = harness.take_kinds();
    assert!(acknowledged.iter().all(|sent| sent.1 == "merge reply"));
    assert_eq!(refused + acknowledged.len(), 20_000);
}

#[test]
fn a_replica_that_misses_every_other_write_keeps_a_small_seen_clock() {
    let harness = Harness::at_home();
    for n in (2..20_000).step_by(2) {
        harness.receive(
            harness.list[1],
            n,
            1_000_000,
            merge_of(&format!("k{n}"), &foreign(77, n, "v"), None),
        );
        harness.world.probes.borrow_mut().clear();
    }
    let largest = harness.world.disk.largest_row(&[0, 0, 0x13]);
    assert!(largest <= 16 << 10, "a seen row of {largest} bytes is written with every merge");
}

#[test]
fn a_get_counts_a_peer_that_answers_twice_once() {
    use_eventual_buckets();
    let harness = Harness::at_fallback();
    let get = harness.request(Request::Get(Get { r: Some(Level::Quorum), ..get("k") }));
    let asked = harness.take_sent();
    harness.reply(&asked[0], read_reply(&foreign(77, 5, "v")));
    harness.reply(&asked[0], read_reply(&foreign(77, 5, "v")));
    assert!(get.is_pending());
    harness.reply(&asked[1], read_reply(&foreign(77, 5, "v")));
    assert_eq!(get.got().acks.homes, 2);
}
