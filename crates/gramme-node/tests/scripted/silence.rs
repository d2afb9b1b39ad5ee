//! Tests frozen peers: the first request waits for a bounded time, and later ones do not wait at all.

use crate::world::*;
use gramme_core::Frontier;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::limits::{FALLBACK_AFTER_MS_MAX, FALLBACK_AFTER_MS_MIN};
use gramme_node::Probe;
use gramme_node::request::{Get, Health, Request};
use gramme_wire::{Body, Expect, Op, PeerReply, PeerRequest, Put};

/// Makes all peers except `frozen` reply to reads and writes.
fn reply_except(harness: &Harness, frozen: gramme_core::NodeId) {
    let record = foreign(77, 5, "v");
    for _ in 0..4 {
        for sent in harness.take_sent().iter().filter(|sent| sent.to != frozen) {
            match sent.body {
                Body::Request(PeerRequest::Read { .. }) => harness.reply(sent, read_reply(&record)),
                Body::Request(PeerRequest::Merge { .. }) => harness.reply(sent, PeerReply::Merge),
                _ => {}
            }
        }
    }
}

/// Stops the peer from replying to pings.
fn freeze(harness: &Harness, peer: gramme_core::NodeId) {
    harness.world.frozen.borrow_mut().insert(peer);
}

fn health(harness: &Harness, peer: gramme_core::NodeId) -> Health {
    harness.node.status().peers.iter().find(|status| status.node == peer).expect("a member").health
}

fn read_all(name: &str) -> Request {
    Request::Get(Get { r: Some(Level::All), ..get(name) })
}

#[test]
fn a_frozen_home_costs_the_first_readers_one_bounded_wait_and_those_after_them_none() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let frozen = harness.list[1];
    freeze(&harness, frozen);
    let first: Vec<Pending> = (0..300).map(|_| harness.request(read_all("k"))).collect();
    reply_except(&harness, frozen);
    assert!(first.iter().all(Pending::is_pending), "all three homes were asked for, and one says nothing");
    harness.pass_ms(FALLBACK_AFTER_MS_MIN + 1);
    // The shard is busy, so the last of them start in its next turns.
    for _ in 0..5 {
        reply_except(&harness, frozen);
        harness.pass_us(1);
    }
    assert!(!first.iter().any(Pending::is_pending), "nobody in flight waits any longer");
    assert_eq!(health(&harness, frozen), Health::Suspect);
    for _ in 0..100 {
        let next = harness.request(read_all("k"));
        reply_except(&harness, frozen);
        assert!(!next.is_pending(), "another is asked at once");
    }
    assert_eq!(harness.world.probed(Probe::PeerSilent), 1);
}

#[test]
fn puts_do_not_wait_for_a_frozen_home_either() {
    let harness = Harness::at_home();
    let frozen = harness.list[1];
    freeze(&harness, frozen);
    let all = |n: u128| write(Put { w: Some(Level::All), ..put(&format!("k{n}"), "v", n) });
    let first: Vec<Pending> = (0..100).map(|n| harness.request(all(n))).collect();
    reply_except(&harness, frozen);
    harness.pass_ms(FALLBACK_AFTER_MS_MIN + 1);
    reply_except(&harness, frozen);
    assert!(!first.iter().any(Pending::is_pending), "a fallback has it");
    let next = harness.request(all(1_000));
    reply_except(&harness, frozen);
    let done = next.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (2, 1));
}

#[test]
fn where_two_homes_are_enough_nobody_stands_in_for_one_that_has_just_gone_silent() {
    let harness = Harness::at_home();
    let frozen = harness.list[1];
    freeze(&harness, frozen);
    harness.request(read_all("k"));
    reply_except(&harness, frozen);
    harness.pass_ms(FALLBACK_AFTER_MS_MIN + 1);
    harness.take_sent();
    let put = harness.request(write(put("k", "v", 1)));
    let sent = harness.take_sent();
    assert!(sent.iter().all(|s| kind_of(&s.body) == "merge"), "{sent:?}");
    assert!(sent.iter().any(|s| s.to == frozen), "it gets the write all the same");
    sent.iter().filter(|s| s.to != frozen).for_each(|s| harness.reply(s, PeerReply::Merge));
    assert_eq!(put.done().acks.homes, 2);
}

#[test]
fn an_idle_peer_that_freezes_is_found_by_pings_and_found_again_when_it_is_back() {
    let harness = Harness::at_home();
    let frozen = harness.list[1];
    freeze(&harness, frozen);
    harness.pass_ms(600);
    assert_eq!(health(&harness, frozen), Health::Suspect);
    harness.pass_ms(2_000);
    assert_eq!(health(&harness, frozen), Health::Down);
    harness.world.frozen.borrow_mut().clear();
    harness.pass_ms(300);
    assert_eq!(health(&harness, frozen), Health::Suspect, "it is watched for a while");
    harness.pass_ms(1_500);
    assert_eq!(health(&harness, frozen), Health::Up);
}

#[test]
fn a_home_that_is_only_slow_is_asked_before_any_fallback() {
    let harness = Harness::at_home();
    let slow = harness.list[1];
    // It replies to pings, but not to requests.
    for n in 0..3 {
        harness.request(write(put("k", "v", n)));
        harness.pass_ms(1_100);
    }
    reply_except(&harness, slow);
    harness.take_sent();
    let get = harness.request(read_all("k"));
    let asked: Vec<_> = harness.take_sent().iter().map(|sent| sent.to).collect();
    assert_eq!(health(&harness, slow), Health::Suspect);
    assert!(asked.contains(&slow), "{asked:?}");
    assert!(get.is_pending());
    let pr = harness.request(Request::Get(Get { pr: 3, ..crate::world::get("k") }));
    assert!(pr.is_pending());
    assert!(harness.take_sent().iter().any(|sent| sent.to == slow), "a strict read asks homes");
}

#[test]
fn a_forward_does_not_wait_for_a_frozen_home() {
    let harness = Harness::at_fallback();
    harness.pass_ms(100);
    let put = harness.request(write(put("k", "v", 1)));
    let first = harness.take_sent();
    assert_eq!(first.len(), 1);
    freeze(&harness, first[0].to);
    harness.pass_ms(400);
    let again = harness.take_sent();
    assert!(again.iter().any(|sent| sent.to != first[0].to), "another home is asked: {again:?}");
    assert!(put.is_pending());
    // No request waits longer than this, even if all homes are frozen.
    harness.pass_ms(1_000 + FALLBACK_AFTER_MS_MAX);
    assert!(!put.is_pending());
}

/// Freezes all peers, and returns a put with W=1 and its forwards, once two candidates have gone silent.
fn put_while_cut_off(harness: &Harness) -> (Pending, Vec<Sent>) {
    harness.pass_ms(300);
    harness.take_sent();
    harness.others().into_iter().for_each(|peer| freeze(harness, peer));
    harness.pass_ms(FALLBACK_AFTER_MS_MIN);
    let put = harness.request(write(Put { w: Some(Level::One), ..put("k", "v", 1) }));
    harness.pass_ms(3 * FALLBACK_AFTER_MS_MAX);
    let mut forwards = harness.take_sent();
    forwards.retain(|sent| matches!(sent.body, Body::Request(PeerRequest::Forward { .. })));
    assert_eq!(forwards.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[..2]);
    (put, forwards)
}

/// Regression test: the put failed as soon as the second candidate was silent.
#[test]
fn a_door_whose_candidates_go_silent_coordinates_the_put_itself() {
    let harness = Harness::at_last_fallback();
    let (put, _) = put_while_cut_off(&harness);
    harness.pass_ms(1_000);
    assert_eq!(put.done().acks.total(), 1);
}

/// Regression test: the put failed with most of its deadline left, although the reply was on its way.
#[test]
fn a_door_that_cannot_write_waits_for_its_last_silent_candidate() {
    let harness = Harness::at_last_fallback();
    harness.world.disk.fill(true);
    let hint = PeerRequest::merge(
        key("k"),
        encode_record(&foreign(77, 5, "v")),
        Some(harness.list[0]),
        Frontier::none(),
    );
    harness.receive(harness.list[1], 5, 500_000, hint);
    assert!(harness.node.status().full);
    let done = Harness::at_only_home().request(write(put("k", "v", 1))).done();
    let (put, forwards) = put_while_cut_off(&harness);
    assert!(put.is_pending());
    harness.reply(&forwards[1], PeerReply::Forward { result: Ok(Box::new(done.clone())) });
    assert_eq!(put.done().dot, done.dot);
}

/// Regression test: two nodes sent their clients' conditional writes to different homes, and both popped the same list item.
#[test]
fn nodes_agree_who_decides_a_condition_while_a_home_is_silent_for_a_moment() {
    use_eventual_buckets();
    let harness = Harness::at_fallback();
    harness.pass_ms(300);
    harness.take_sent();
    freeze(&harness, harness.list[0]);
    harness.pass_ms(700);
    assert_eq!(health(&harness, harness.list[0]), Health::Suspect);
    let put = harness.request(write(Put { expect: Some(Expect::Absent), ..put("k", "v", 1) }));
    let asked = || harness.take_sent().iter().map(|sent| sent.to).collect::<Vec<_>>();
    assert_eq!(asked(), harness.list[..1]);
    harness.pass_ms(2 * FALLBACK_AFTER_MS_MAX - 1);
    assert_eq!(asked(), [], "it may be back at any moment");
    harness.pass_ms(2);
    assert_eq!(asked(), harness.list[1..2]);
    assert!(put.is_pending());
}

#[test]
fn homes_that_freeze_together_cost_a_forward_one_patience_together() {
    let harness = Harness::at_fallback();
    // All homes have been responsive so far. Now the first two freeze together.
    harness.pass_ms(300);
    harness.take_sent();
    (0..2).for_each(|home| freeze(&harness, harness.list[home]));
    harness.pass_ms(FALLBACK_AFTER_MS_MIN);
    let put = harness.request(write(put("k", "v", 1)));
    let first = harness.take_sent();
    assert_eq!(first.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[..1]);
    harness.pass_ms(FALLBACK_AFTER_MS_MAX);
    let again = harness.take_sent();
    assert_eq!(
        again.iter().map(|sent| sent.to).collect::<Vec<_>>(),
        harness.list[2..3],
        "and not the second"
    );
    let (Body::Request(PeerRequest::Forward { put: one }), Body::Request(PeerRequest::Forward { put: two })) =
        (&first[0].body, &again[0].body)
    else {
        panic!("two forwards");
    };
    assert_eq!((one.request, one.retry, two.retry), (two.request, false, true));
    assert!(put.is_pending());
    // If that one freezes too, this node coordinates the write itself, after checking for the earlier attempts.
    freeze(&harness, harness.list[2]);
    harness.pass_ms(4 * FALLBACK_AFTER_MS_MAX);
    let words: Vec<&str> = harness.take_kinds().iter().map(|sent| sent.1).collect();
    assert!(words.contains(&"merge"), "{words:?}");
}

#[test]
fn a_put_finds_two_fallbacks_in_one_patience_when_two_homes_freeze_together() {
    let harness = Harness::at_home();
    let frozen = [harness.list[1], harness.list[2]];
    frozen.iter().for_each(|&home| freeze(&harness, home));
    let put = harness.request(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
    assert_eq!(harness.take_sent().iter().map(|sent| sent.to).collect::<Vec<_>>(), frozen);
    harness.pass_ms(FALLBACK_AFTER_MS_MIN + 1);
    let hints = harness.take_sent();
    assert_eq!(hints.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[3..]);
    hints.iter().for_each(|sent| harness.reply(sent, PeerReply::Merge));
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (1, 2));
}

#[test]
fn a_node_whose_own_disk_hangs_says_so() {
    let harness = Harness::at_home();
    for n in 0..20 {
        harness.request(write(put("k", "v", n)));
        harness.pass_ms(10);
    }
    assert!(!harness.node.status().disk_stalls);
    harness.world.disk.hold_commits(true);
    harness.request(write(put("k", "v", 99)));
    harness.pass_ms(400);
    assert!(harness.node.status().disk_stalls);
    assert_eq!(harness.world.probed(Probe::DiskStalled), 1);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    harness.pass_ms(3_000);
    assert!(!harness.node.status().disk_stalls);
}

/// Regression test: it waited for its whole timeout, although the other nodes could have served its client.
#[test]
fn an_increment_at_a_home_that_hears_no_other_is_refused_in_time_for_a_retry() {
    let harness = Harness::at_home();
    harness.others().into_iter().for_each(|peer| freeze(&harness, peer));
    let op = Op::Add { by: 1, named: false, sets_ttl: false, expected_sum: None };
    let increment = harness.request(write(Put { op, ..put("k", "", 1) }));
    harness.pass_ms(510);
    assert_eq!(increment.failure().outcome, gramme_core::Outcome::NotApplied);
}
