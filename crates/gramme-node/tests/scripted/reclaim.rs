//! Tests that a deleted key is reclaimed once every home has seen the delete, and that nothing resurrects it.

use crate::eviction::set_used;
use crate::rounds::wall_ms;
use crate::world::*;
use gramme_core::bucket::{BucketFact, BucketSettings, Level};
use gramme_core::limits::{
    CLOCK_INTERVALS_KEPT, FRONTIER_ENTRIES_MAX, RECLAIM_AGAIN_MS, RECLAIM_MS, RECLAIM_QUIET_ROUNDS,
};
use gramme_core::{Context, Frontier, Incarnation, Outcome, Record, Seen, Sibling, Stamp};
use gramme_node::probe::Probe;
use gramme_node::request::{Get, Request, Status};
use gramme_storage::EngineError;
use gramme_wire::{Body, PeerReply, PeerRequest, Put, Reason};

/// Writes and deletes a key, with acknowledgements from both other homes. Returns the record after each step.
fn deleted(harness: &Harness) -> (Record, Record) {
    let value = settled(harness, put("k", "v", 1));
    let context = Some(Context::from_record(&value, None));
    (value, settled(harness, Put { context, ..delete("k", 2) }))
}

fn settled(harness: &Harness, put: Put) -> Record {
    let pending = harness.request(write(put));
    let merges: Vec<Sent> =
        harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "merge").collect();
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    pending.done();
    record_in(&merges[0])
}

/// Runs some rounds in which the other homes report the same seen clock.
fn everyone_agrees(harness: &Harness) {
    agree_for(harness, 12);
}

/// Runs enough rounds that a home also checks the partitions in which nothing was deleted.
fn everyone_agrees_for_long(harness: &Harness) {
    agree_for(harness, 6 * RECLAIM_QUIET_ROUNDS);
}

fn agree_for(harness: &Harness, rounds: u32) {
    for _ in 0..rounds {
        harness.pass_ms(RECLAIM_MS / 2);
        harness.agree();
        harness.take_sent();
    }
}

fn status(harness: &Harness) -> Status {
    harness.node.status()
}

fn merge_of(record: &Record, sender_frontier: Frontier) -> PeerRequest {
    let record = gramme_core::codec::encode_record(record);
    PeerRequest::merge(key("k"), record, None, sender_frontier)
}

fn stored_record(harness: &Harness) -> (Option<Record>, Frontier) {
    harness.receive(harness.others()[0], 77, 1_000_000, PeerRequest::read(key("k")));
    let reply = harness.take_sent().into_iter().find_map(|sent| match sent.body {
        Body::Reply(PeerReply::Read { record, frontier, .. }) => Some((record, frontier)),
        _ => None,
    });
    let (record, frontier) = reply.expect("a home answers a read");
    (record.map(|bytes| gramme_core::codec::decode_record(&bytes).expect("a sound record")), frontier)
}

#[test]
fn a_delete_that_everyone_has_seen_goes_and_a_late_message_brings_nothing_back() {
    let harness = Harness::at_home();
    let (value, tombstone) = deleted(&harness);
    assert!(stored_record(&harness).0.is_some(), "it stays until everyone is known to have it");
    everyone_agrees(&harness);
    let (record, frontier) = stored_record(&harness);
    assert_eq!(record, None);
    assert!(frontier.covers_clock(&tombstone.clock), "and the answer says why there is nothing");
    assert_eq!((harness.world.probed(Probe::Reclaimed), status(&harness).tombstones), (1, 0));

    // A message that has been in flight since before the delete, or a hint that is as old.
    harness.receive(harness.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(stored_record(&harness).0, None);
    assert_eq!(harness.world.probed(Probe::StaleIgnored), 1);
    // A new write is accepted from any node.
    harness.receive(harness.others()[0], 79, 1_000_000, merge_of(&foreign(99, 1, "new"), Frontier::none()));
    assert_eq!(stored_record(&harness).0.map(|record| values_of(&record)), Some(vec!["new".to_string()]));
}

fn home_with_feed(used_percent: u64) -> Harness {
    let harness = Harness::at_home();
    let settings = BucketSettings { feed_s: 50, ..BucketSettings::default_for("b") };
    let fact = BucketFact::new(settings, Stamp::from_ms(wall_ms(&harness)), harness.list[3]);
    harness.receive(
        harness.list[3],
        0,
        500_000,
        PeerRequest::Buckets { facts: vec![("b".into(), fact)], reply: false },
    );
    set_used(&harness, used_percent);
    everyone_agrees(&harness);
    harness
}

/// Regression test: the early removal of expired values took these too, so consumers that were behind had to start over.
#[test]
fn a_feed_keeps_its_tombstones_until_the_node_needs_their_memory() {
    let harness = home_with_feed(55);
    deleted(&harness);
    everyone_agrees(&harness);
    assert!(stored_record(&harness).0.is_some());
    set_used(&harness, 75);
    everyone_agrees(&harness);
    assert_eq!(stored_record(&harness).0, None);
}

/// Regression test: it could go within a second, although the change that it had replaced could be resent for three.
#[test]
fn a_node_that_is_short_of_memory_keeps_a_tombstone_while_changes_can_be_resent() {
    // The tombstones of feeds are released every fourth round.
    for rounds in 0..4 {
        let harness = home_with_feed(75);
        agree_quickly_for(&harness, rounds * RECLAIM_MS);
        deleted(&harness);
        agree_quickly_for(&harness, 2_900);
        assert!(stored_record(&harness).0.is_some());
        agree_quickly_for(&harness, 2_000);
        assert_eq!(stored_record(&harness).0, None);
    }
}

fn agree_quickly_for(harness: &Harness, ms: u64) {
    for _ in 0..ms / 100 {
        harness.pass_ms(100);
        harness.agree();
        harness.take_sent();
    }
}

#[test]
fn what_has_gone_stays_gone_over_a_restart() {
    let harness = Harness::at_home();
    let (value, _) = deleted(&harness);
    everyone_agrees(&harness);
    let harness = harness.restarted();
    harness.receive(harness.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(stored_record(&harness).0, None, "the frontier is as durable as the removal");
    assert_eq!(harness.world.probed(Probe::StaleIgnored), 1);
}

/// Regression test: the home never retried such a row, so its tombstone stayed on the disk forever.
#[test]
fn a_delete_whose_row_could_not_be_read_for_a_while_goes_later() {
    let harness = Harness::at_home();
    deleted(&harness);
    let harness = harness.restarted();
    harness.world.disk.break_reads(Some(EngineError::Corrupt("a bad block".to_string())));
    everyone_agrees(&harness);
    assert!(harness.world.probed(Probe::Corrupt) > 0, "the home has looked at the row");
    harness.world.disk.break_reads(None);
    agree_for(&harness, 2 * (RECLAIM_AGAIN_MS / RECLAIM_MS) as u32 + 12);
    assert_eq!((harness.world.probed(Probe::Reclaimed), status(&harness).tombstones), (1, 0));
}

#[test]
fn while_a_home_says_nothing_the_tombstone_waits_and_the_status_names_it() {
    let harness = Harness::at_home();
    deleted(&harness);
    let silent = harness.list[1];
    harness.post(gramme_node::env::Event::PeerDown(silent));
    harness.pass_ms(10 * RECLAIM_MS);
    assert!(stored_record(&harness).0.is_some());
    assert_eq!(harness.world.probed(Probe::Reclaimed), 0);
    assert_eq!(status(&harness).tombstones, 1);
    assert!(status(&harness).reclaim_blocked_by.contains(&silent));
}

/// Lets the other homes agree for a while. A fallback that is asked replies whether it has hints.
fn agree_while_fallbacks(harness: &Harness, have_hints: bool) {
    for _ in 0..24 {
        harness.pass_ms(RECLAIM_MS / 4);
        harness.agree();
        for sent in harness.take_sent() {
            if let Body::Request(PeerRequest::Survey { .. }) = sent.body {
                let (live, seen) = (have_hints.then_some(Incarnation(99)), Seen::new());
                harness.reply(&sent, PeerReply::Survey { home: None, live, seen, ends: Default::default() });
            }
        }
    }
}

/// Regression test: the fallback was cut off, changed a hash of which it had a hint, and brought the deleted fields back.
#[test]
fn a_tombstone_waits_for_the_fallback_that_was_given_a_hint_even_after_a_restart() {
    let harness = Harness::at_home();
    let (home, fallback) = (harness.list[2], harness.list[3]);
    harness.lose(&[home]);
    deleted(&harness);
    let harness = harness.restarted();
    harness.lose(&[fallback]);
    agree_while_fallbacks(&harness, false);
    assert_eq!(status(&harness).tombstones, 1);
    assert!(status(&harness).reclaim_blocked_by.contains(&fallback));
    assert!(harness.compared().awaits_handoff, "the other homes must wait too");

    harness.world.unreachable.borrow_mut().clear();
    harness.post(gramme_node::env::Event::PeerUp(fallback));
    agree_while_fallbacks(&harness, true);
    assert_eq!(status(&harness).tombstones, 1);
    agree_while_fallbacks(&harness, false);
    assert_eq!((status(&harness).tombstones, harness.compared().awaits_handoff), (0, false));
}

#[test]
fn after_a_write_that_a_fallback_has_coordinated_a_tombstone_waits_for_all_fallbacks() {
    let harness = Harness::at_home();
    let written = Sibling { author: harness.list[3], ..foreign(99, 1, "v").siblings()[0].clone() };
    let written = Record::with_only(written);
    harness.receive(harness.list[1], 78, 1_000_000, merge_of(&written, Frontier::none()));
    harness.take_sent();
    settled(&harness, Put { context: Some(Context::from_record(&written, None)), ..delete("k", 2) });
    harness.lose(&harness.list[4..]);
    agree_while_fallbacks(&harness, false);
    // Whether the homes are listed too depends on whether the closing of the write's incarnation has begun.
    let mut fallbacks = status(&harness).reclaim_blocked_by;
    fallbacks.retain(|node| harness.list[3..].contains(node));
    assert_eq!((status(&harness).tombstones, fallbacks), (1, vec![harness.list[4]]));
}

#[test]
fn a_read_does_not_show_what_one_home_has_reclaimed_and_another_replica_still_has() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let (value, _) = deleted(&harness);
    everyone_agrees(&harness);
    let get = harness.request(read("k"));
    let asked: Vec<Sent> =
        harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "read").collect();
    harness.reply(&asked[0], read_reply(&value));
    assert!(get.got().record.is_empty(), "a home that was refilled from a hint, say");
    assert!(
        !harness.take_sent().iter().any(|sent| kind_of(&sent.body) == "merge"),
        "nothing is repaired with it"
    );
}

/// A value was deleted and its tombstone reclaimed, while an unreachable fallback still has the value as a hint. A client that reads there
/// with a token must not get the value, even if the token is from a read that found nothing.
#[test]
fn a_read_with_a_token_is_not_answered_by_fallbacks_that_may_keep_what_was_reclaimed() {
    let (value, tombstone) = deleted(&Harness::at_home());
    let reclaimed =
        Frontier::from_bases(tombstone.clock.intervals().iter().map(|run| (run.incarnation, run.hi)));
    let nothing = PeerReply::Read { complete: true, record: None, frontier: reclaimed };
    for min in [None, Some(Context::blind()), Some(Context::from_record(&tombstone, None))] {
        let harness = Harness::at_fallback();
        let homes = harness.list[..3].to_vec();
        homes.iter().for_each(|&home| {
            harness.world.unreachable.borrow_mut().insert(home);
        });
        let has_no_token = min.is_none();
        let get = harness.request(Request::Get(Get { r: Some(Level::One), min: min.clone(), ..get("k") }));
        harness.take_sent().iter().for_each(|sent| harness.reply(sent, read_reply(&value)));
        if has_no_token {
            assert_eq!(values_of(&get.got().record), ["v"], "as stale as any read may be");
            continue;
        }
        let refused = get.failure();
        assert_eq!((refused.reason, refused.outcome), (Reason::Stale, Outcome::NotApplied));
        // Nor does it show when a home replies too, since that home's frontier proves that the value was reclaimed.
        harness.world.unreachable.borrow_mut().remove(&homes[0]);
        let get = harness.request(Request::Get(Get { min, ..crate::world::get("k") }));
        for sent in harness.take_sent() {
            let is_home = homes.contains(&sent.to);
            harness.reply(&sent, if is_home { nothing.clone() } else { read_reply(&value) });
        }
        assert!(get.got().record.is_empty());
    }
}

/// The put's context covers the value that the fallback returned. Where the key has been reclaimed, the put is simply a new write, and a
/// value written meanwhile stays as its sibling.
#[test]
fn a_put_with_the_context_of_a_stale_read_neither_loses_nor_brings_back_anything() {
    let harness = Harness::at_home();
    let (value, _) = deleted(&harness);
    everyone_agrees(&harness);
    assert_eq!(stored_record(&harness).0, None);
    let stale = Context::from_record(&value, None);
    let beside = settled(&harness, put("k", "meanwhile", 3));
    let written = settled(&harness, Put { context: Some(stale), ..put("k", "after", 4) });
    assert_eq!(values_of(&written), ["after", "meanwhile"]);
    assert!(written.clock.contains(&beside.clock));
    harness.receive(harness.others()[0], 80, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(stored_record(&harness).0.map(|record| values_of(&record)), Some(values_of(&written)));
}

#[test]
fn a_long_clock_that_everyone_has_seen_shrinks_with_the_next_write_and_reads_repair_nothing() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let mut record = Record::new();
    for life in 0..2 * CLOCK_INTERVALS_KEPT as u64 {
        let next = foreign(1_000 + life, 1, "old").siblings()[0].clone();
        record = record.put(&Context::from_record(&record, None), next);
        harness.receive(harness.others()[0], 78 + life, 1_000_000, merge_of(&record, Frontier::none()));
        harness.take_sent();
    }
    everyone_agrees_for_long(&harness);
    let long = stored_record(&harness).0.expect("the value stays");
    assert_eq!(long.clock, record.clock, "nothing is written for the clock alone");
    let new =
        settled(&harness, Put { context: Some(Context::from_record(&long, None)), ..put("k", "new", 2) });
    assert_eq!(new.clock.intervals().len(), 2, "the new write, and the one that it replaced");
    let commits = harness.world.disk.commits();
    for _ in 0..100 {
        let get = harness.request(read("k"));
        let asked: Vec<Sent> =
            harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "read").collect();
        // The other home has kept its long clock.
        let theirs =
            Record::from_parts(long.join(&new).clock, new.siblings().to_vec(), vec![]).expect("sound parts");
        harness.reply(&asked[0], read_reply(&theirs));
        assert_eq!(values_of(&get.got().record), ["new"]);
    }
    assert_eq!(harness.world.disk.commits(), commits);
}

#[test]
fn a_write_carries_the_frontier_only_if_its_record_has_a_sibling_below_it() {
    let harness = Harness::at_home();
    let mut record = Record::new();
    for life in 0..450 {
        record = Record::new()
            .put(&Context::from_record(&record, None), foreign(1_000 + life, 1, "old").siblings()[0].clone());
        harness.receive(harness.others()[0], 78 + life, 1_000_000, merge_of(&record, Frontier::none()));
        harness.take_sent();
    }
    everyone_agrees_for_long(&harness);
    let incarnations_sent = |put: Put| {
        let _pending = harness.request(write(put));
        let stamps = harness.take_sent().into_iter().filter_map(|sent| match sent.body {
            Body::Request(PeerRequest::Merge { sender_frontier, .. }) => Some(sender_frontier.bases().len()),
            _ => None,
        });
        stamps.collect::<Vec<_>>()
    };
    assert_eq!(incarnations_sent(put("k", "beside the old value", 1)), [450, 450]);
    let context = Some(Context::from_record(&record, None));
    assert_eq!(incarnations_sent(Put { context, ..put("k", "in its place", 2) }), [0, 0]);
}

/// The frontier has an entry for every incarnation that wrote to the partition. Exceeding its limit breaks nothing: an alarm is raised at
/// half the limit, writes and reads continue, and reclaimed keys stay reclaimed after a restart.
#[test]
fn more_lives_than_a_frontier_names_refuse_nothing_and_ring_an_alarm() {
    let harness = Harness::at_home();
    let (value, _) = deleted(&harness);
    everyone_agrees(&harness);
    let add_incarnations = |range: std::ops::Range<usize>| {
        for life in range {
            let name = format!("k{}", life % 16);
            let record = gramme_core::codec::encode_record(&foreign(1_000 + life as u64, 1, "v"));
            harness.receive(harness.others()[0], 81, 1_000_000, merge(&name, record));
        }
        harness.take_sent();
        everyone_agrees_for_long(&harness);
    };
    add_incarnations(0..FRONTIER_ENTRIES_MAX / 4);
    assert_eq!(harness.world.probed(Probe::FrontierCrowded), 0);
    add_incarnations(FRONTIER_ENTRIES_MAX / 4..FRONTIER_ENTRIES_MAX / 2 + 1);
    assert!(harness.world.probed(Probe::FrontierCrowded) > 0);
    add_incarnations(FRONTIER_ENTRIES_MAX / 2 + 1..FRONTIER_ENTRIES_MAX + 100);
    assert_eq!(stored_record(&harness).1.bases().len(), FRONTIER_ENTRIES_MAX);
    settled(&harness, put("fresh", "v", 9));
    let harness = harness.restarted();
    assert_eq!(stored_record(&harness).1.bases().len(), FRONTIER_ENTRIES_MAX);
    assert_eq!(harness.world.probed(Probe::Mistrusted), 0);
    harness.receive(harness.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(stored_record(&harness).0, None, "what it had said, it says still");
}
