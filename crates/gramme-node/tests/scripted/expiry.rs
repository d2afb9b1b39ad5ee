//! Tests values with a TTL: what reads return, and which home replaces them with a tombstone.

use crate::world::*;
use gramme_core::limits::{EXPIRY_HELD_BACK_MS, RECLAIM_MS};
use gramme_core::notifications::Flags;
use gramme_core::record::Content;
use gramme_core::{Key, Record, RequestId, Sibling, Stamp, View};
use gramme_node::request::{AdminRequest, Response};
use gramme_node::{DataState, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{Body, Op, PeerReply, PeerRequest, Put};

fn short_lived(name: &str, ttl_ms: u64) -> Put {
    Put { ttl_ms: Some(ttl_ms), w: Some(gramme_core::bucket::Level::One), ..put(name, "v", 1) }
}

/// Acknowledges every merge for `ms`, and returns the records that were sent.
fn merges_within(harness: &Harness, ms: u64) -> Vec<Record> {
    let mut records = Vec::new();
    for _ in 0..ms / 500 {
        harness.pass_ms(500);
        for sent in harness.take_sent() {
            if matches!(sent.body, Body::Request(PeerRequest::Merge { .. })) {
                records.push(record_in(&sent));
                harness.reply(&sent, PeerReply::Merge);
            }
        }
    }
    records
}

#[test]
fn an_expired_value_that_every_home_has_seen_goes_without_another_write() {
    let harness = Harness::at_home();
    harness.request(write(short_lived("k", 5_000)));
    merges_within(&harness, 2_000);
    let agree = |ms: u64| {
        for _ in 0..ms / RECLAIM_MS {
            harness.pass_ms(RECLAIM_MS);
            harness.agree();
            assert!(
                !harness
                    .take_sent()
                    .iter()
                    .any(|sent| matches!(sent.body, Body::Request(PeerRequest::Merge { .. })))
            );
        }
    };
    agree(60_000);
    assert_eq!(harness.world.probed(Probe::Reclaimed), 0, "nodes may differ a little in the time");
    agree(20_000);
    assert_eq!(
        (harness.world.probed(Probe::Reclaimed), harness.world.probed(Probe::ExpiredTombstoned)),
        (1, 0)
    );
}

/// It used to stay for a minute, while the node evicted live keys or refused writes.
#[test]
fn an_expired_value_goes_within_seconds_at_a_node_that_is_filling_up() {
    let harness = Harness::at_home();
    crate::eviction::set_used(&harness, 60);
    harness.request(write(short_lived("k", 5_000)));
    merges_within(&harness, 2_000);
    let removed_after = |ms: u64| {
        for _ in 0..ms / 500 {
            harness.pass_ms(500);
            harness.agree();
        }
        harness.world.probed(Probe::Reclaimed)
    };
    assert_eq!([removed_after(4_000), removed_after(14_000)], [0, 1]);
}

#[test]
fn an_expired_value_that_a_silent_home_holds_up_is_replaced_by_a_tombstone() {
    let harness = Harness::at_home();
    harness.request(write(short_lived("k", 5_000)));
    let written = merges_within(&harness, 2_000).remove(0);
    assert!(merges_within(&harness, 60_000).is_empty(), "nothing happens at the instant");
    let sent = merges_within(&harness, EXPIRY_HELD_BACK_MS + 360_000);
    let buried = sent.last().expect("it was buried");
    let [tombstone] = buried.siblings() else { panic!("one tombstone: {buried:?}") };
    assert_eq!(tombstone.content, Content::Tombstone);
    assert_eq!(tombstone.stamp, written.siblings()[0].stamp, "it stands where the value stood");
    assert!(buried.clock.contains(&written.clock));
    assert_eq!(merges_within(&harness, 500_000).len(), 0, "and that is all");
    let again = written.join(buried);
    assert_eq!(again.siblings(), buried.siblings(), "the value does not come back");
}

/// An EXPIRE that is concurrent with a SET at a second node, or with the value's expiry at a third.
#[test]
fn a_value_that_is_to_live_longer_hides_no_newer_one_and_no_burial_hides_it() {
    let harness = Harness::at_home();
    harness.request(write(short_lived("k", 5_000)));
    let old = merges_within(&harness, 1_000).remove(0);
    harness.request(write(put("k", "newer", 2)));
    merges_within(&harness, 1_000);
    let context = Some(gramme_core::Context::from_record(&old, None));
    let op = Op::SetTtl { stamp: old.siblings()[0].stamp, value: "v".into() };
    harness.request(write(Put { context, op, ttl_ms: Some(60_000), ..put("k", "v", 3) }));
    let both = merges_within(&harness, 1_000).remove(0);
    let extended = both.siblings().iter().find(|sibling| sibling.request.0 == 3).expect("it is there");
    assert_eq!(extended.stamp, old.siblings()[0].stamp, "it keeps its place in time");
    assert_eq!(both.siblings().len(), 2, "the old value is replaced, and the newer one is not");
    assert_eq!(both.last_written().map(|sibling| sibling.request.0), Some(2), "the newer one shows");
    // Another home has replaced the old value with a tombstone, whose dot is greater.
    let (expired, stamp) = old.expired(u64::MAX).expect("it expires some day");
    let dot = gramme_core::Dot::new(gramme_core::Incarnation(u64::MAX), 1);
    let tombstone = Sibling { dot, stamp, content: Content::Tombstone, ..extended.clone() };
    let only = both.without(&[both.last_written().expect("the newer one").dot]);
    let joined = only.join(&old.put(&expired, tombstone));
    assert_eq!(joined.siblings().len(), 2);
    assert_eq!(
        joined.last_written().map(|sibling| sibling.request.0),
        Some(3),
        "no home takes the extended value away"
    );
}

#[test]
fn another_home_gives_the_first_one_a_minute_although_that_may_not_know_of_it() {
    let harness = Harness::open(1, MemoryEngine::new(), DataState::Complete);
    harness.request(write(short_lived("k", 1_000)));
    merges_within(&harness, 2_000);
    assert!(merges_within(&harness, EXPIRY_HELD_BACK_MS + 120_000).is_empty());
    assert!(!harness.world.probes.borrow().contains(&Probe::ExpiredTombstoned));
    merges_within(&harness, 360_000);
    assert!(harness.world.probes.borrow().contains(&Probe::ExpiredTombstoned));
}

#[test]
fn a_value_that_expired_while_a_full_disk_held_it_back_is_buried_once_there_is_room() {
    let harness = Harness::at_home();
    harness.world.disk.fill(true);
    harness.request(write(short_lived("k", 1_000)));
    merges_within(&harness, EXPIRY_HELD_BACK_MS + 500_000);
    assert!(
        !harness.world.probes.borrow().contains(&Probe::ExpiredTombstoned),
        "there is nothing on the disk yet"
    );
    harness.world.disk.fill(false);
    merges_within(&harness, 400_000);
    assert!(harness.world.probes.borrow().contains(&Probe::ExpiredTombstoned));
}

#[test]
fn a_key_that_was_written_again_meanwhile_keeps_what_was_written() {
    let harness = Harness::at_home();
    let first = harness.request(write(short_lived("k", 5_000)));
    merges_within(&harness, 1_000);
    let context = first.done().context;
    harness.request(write(Put {
        context: Some(context),
        w: Some(gramme_core::bucket::Level::One),
        ..put("k", "new", 2)
    }));
    let sent = merges_within(&harness, EXPIRY_HELD_BACK_MS + 500_000);
    assert!(sent.iter().all(|record| values_of(record) == ["new"]), "{sent:?}");
    assert!(!harness.world.probes.borrow().contains(&Probe::ExpiredTombstoned));
}

#[test]
fn a_value_expires_by_the_hybrid_clock_even_if_the_wall_lags_behind_its_writer() {
    let record = |ttl_ms| {
        let mut siblings = foreign(77, 1, "v").siblings().to_vec();
        siblings[0].ttl_ms = ttl_ms;
        Record::from_parts(foreign(77, 1, "v").clock, siblings, vec![]).unwrap()
    };
    let mut hlc = gramme_core::Hlc::default();
    let wall_ms = 1_000_000;
    assert!(hlc.observe(Stamp::from_ms(wall_ms + 400), wall_ms));
    assert_eq!(hlc.reading(wall_ms), wall_ms + 400);
    let dead = record(300);
    assert_eq!(dead.view(gramme_core::bucket::Mode::Siblings, hlc.reading(wall_ms)), View::Deleted);
    assert!(matches!(dead.view(gramme_core::bucket::Mode::Siblings, wall_ms), View::One(_)));
}

#[test]
fn a_tombstone_over_one_expired_sibling_hides_no_other_whatever_the_mode() {
    let mut lives = foreign(78, 1, "lives").siblings()[0].clone();
    let mut dies = foreign(77, 1, "dies").siblings()[0].clone();
    (dies.ttl_ms, dies.stamp, lives.stamp) = (10, Stamp::from_ms(100), Stamp::from_ms(105));
    let both = foreign(77, 1, "dies").join(&foreign(78, 1, "lives"));
    let both = Record::from_parts(both.clock, vec![dies.clone(), lives], vec![]).unwrap();
    let (context, stamp) = both.expired(200).expect("one of them has expired");
    let mut tombstone = foreign(79, 1, "").siblings()[0].clone();
    (tombstone.content, tombstone.checksum, tombstone.stamp) = (Content::Tombstone, 0, stamp);
    let buried = both.put(&context, tombstone);
    assert!(buried.sibling(dies.dot).is_none());
    for mode in [gramme_core::bucket::Mode::Siblings, gramme_core::bucket::Mode::Lww] {
        assert!(matches!(buried.view(mode, 200), View::One(s) if s.dot.incarnation.0 == 78), "{mode:?}");
        assert_eq!(buried.view(mode, 200), both.view(mode, 200));
    }
}

#[test]
fn expired_values_are_left_out_by_reads_before_they_are_buried() {
    let harness = Harness::at_home();
    harness.request(write(short_lived("k", 1_000)));
    merges_within(&harness, 3_000);
    let read = harness.request(gramme_node::request::Request::Get(gramme_node::request::Get {
        r: Some(gramme_core::bucket::Level::One),
        ..get("k")
    }));
    match read.response() {
        Response::Got(got) => assert_eq!(got.record.view(got.mode, got.now_ms), View::Deleted),
        other => panic!("an answer was expected: {other:?}"),
    }
}

/// Regression test: a key that expired in the same millisecond was already gone, and still caused an event.
#[test]
fn switching_notifications_on_finds_the_keys_that_expire_later_and_not_those_that_have_expired() {
    let harness = Harness::only_member(MemoryEngine::new());
    harness.pass_ms(1_000);
    for (name, ttl_ms) in [("old", 10), ("new", 3_000)] {
        let key = Key::new("default", name.as_bytes()).unwrap();
        let request = RequestId(ttl_ms.into());
        harness.request_fresh(write(Put { key, request, ..short_lived(name, ttl_ms) })).done();
    }
    harness.pass_ms(10);
    let setting = harness.request_fresh(AdminRequest::SetNotifications(Flags::parse(b"Ex").unwrap()).into());
    harness.pass_ms(5_000);
    assert!(matches!(setting.response(), Response::Published));
    assert_eq!(harness.world.messages.take(), [("__keyevent@0__:expired".into(), "new".into())]);
}
