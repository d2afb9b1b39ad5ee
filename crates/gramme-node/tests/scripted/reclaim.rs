//! Tests that a deleted key is reclaimed once every home has seen the delete, and that nothing resurrects it.

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::limits::{
    CLOCK_RUNS_KEPT, FRONTIER_ENTRIES_MAX, RECLAIM_AGAIN_MS, RECLAIM_MS, RECLAIM_QUIET_ROUNDS,
};
use gramme_core::{Context, Frontier, Outcome, Record};
use gramme_node::probe::Probe;
use gramme_node::request::{Get, Request, Status};
use gramme_storage::EngineError;
use gramme_wire::{Body, PeerReply, PeerRequest, Put, Reason};

/// Writes and deletes a key, with acknowledgements from both other homes. Returns the record after each step.
fn deleted(story: &Story) -> (Record, Record) {
    let value = settled(story, put("k", "v", 1));
    let context = Some(Context::of(&value, None));
    (value, settled(story, Put { context, ..delete("k", 2) }))
}

fn settled(story: &Story, put: Put) -> Record {
    let asked = story.asks(write(put));
    let merges: Vec<Said> = story.heard().into_iter().filter(|said| word(&said.body) == "merge").collect();
    merges.iter().for_each(|merge| story.answers(merge, PeerReply::Merge));
    asked.done();
    record_in(&merges[0])
}

/// Runs some rounds in which the other homes report the same seen clock.
fn everyone_agrees(story: &Story) {
    agree_for(story, 12);
}

/// Runs enough rounds that a home also checks the partitions in which nothing was deleted.
fn everyone_agrees_for_long(story: &Story) {
    agree_for(story, 6 * RECLAIM_QUIET_ROUNDS);
}

fn agree_for(story: &Story, rounds: u32) {
    for _ in 0..rounds {
        story.pass_ms(RECLAIM_MS / 2);
        story.agree();
        story.heard();
    }
}

fn status(story: &Story) -> Status {
    story.node.status()
}

fn merge_of(record: &Record, stamp: Frontier) -> PeerRequest {
    let record = gramme_core::codec::encode_record(record);
    PeerRequest::merge(key("k"), record, None, stamp)
}

fn held(story: &Story) -> (Option<Record>, Frontier) {
    story.peer_says(story.others()[0], 77, 1_000_000, PeerRequest::read(key("k")));
    let reply = story.heard().into_iter().find_map(|said| match said.body {
        Body::Reply(PeerReply::Read { record, frontier, .. }) => Some((record, frontier)),
        _ => None,
    });
    let (record, frontier) = reply.expect("a home answers a read");
    (record.map(|bytes| gramme_core::codec::decode_record(&bytes).expect("a sound record")), frontier)
}

#[test]
fn a_delete_that_everyone_has_seen_goes_and_a_late_message_brings_nothing_back() {
    let story = Story::at_home();
    let (value, tombstone) = deleted(&story);
    assert!(held(&story).0.is_some(), "it stays until everyone is known to have it");
    everyone_agrees(&story);
    let (record, frontier) = held(&story);
    assert_eq!(record, None);
    assert!(frontier.covers_clock(&tombstone.clock), "and the answer says why there is nothing");
    assert_eq!((story.world.probed(Probe::Reclaimed), status(&story).tombstones), (1, 0));

    // A message that has been in flight since before the delete, or a hint that is as old.
    story.peer_says(story.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(held(&story).0, None);
    assert_eq!(story.world.probed(Probe::StaleIgnored), 1);
    // A new write is accepted from any node.
    story.peer_says(story.others()[0], 79, 1_000_000, merge_of(&foreign(99, 1, "new"), Frontier::none()));
    assert_eq!(held(&story).0.map(|record| values_of(&record)), Some(vec!["new".to_string()]));
}

#[test]
fn what_has_gone_stays_gone_over_a_restart() {
    let story = Story::at_home();
    let (value, _) = deleted(&story);
    everyone_agrees(&story);
    let story = story.with_a_cold_cache();
    story.peer_says(story.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(held(&story).0, None, "the frontier is as durable as the removal");
    assert_eq!(story.world.probed(Probe::StaleIgnored), 1);
}

/// Regression test: the home never retried such a row, so its tombstone stayed on the disk forever.
#[test]
fn a_delete_whose_row_could_not_be_read_for_a_while_goes_later() {
    let story = Story::at_home();
    deleted(&story);
    let story = story.with_a_cold_cache();
    story.world.disk.break_reads(Some(EngineError::Corrupt("a bad block".to_string())));
    everyone_agrees(&story);
    assert!(story.world.probed(Probe::Corrupt) > 0, "the home has looked at the row");
    story.world.disk.break_reads(None);
    agree_for(&story, 2 * (RECLAIM_AGAIN_MS / RECLAIM_MS) as u32 + 12);
    assert_eq!((story.world.probed(Probe::Reclaimed), status(&story).tombstones), (1, 0));
}

#[test]
fn while_a_home_says_nothing_the_tombstone_waits_and_the_status_names_it() {
    let story = Story::at_home();
    deleted(&story);
    let silent = story.list[1];
    story.happens(gramme_node::env::Event::PeerDown(silent));
    story.pass_ms(10 * RECLAIM_MS);
    assert!(held(&story).0.is_some());
    assert_eq!(story.world.probed(Probe::Reclaimed), 0);
    assert_eq!(status(&story).tombstones, 1);
    assert!(status(&story).reclaim_blocked_by.contains(&silent));
}

#[test]
fn a_read_does_not_show_what_one_home_has_reclaimed_and_another_replica_still_has() {
    let story = Story::at_home();
    let (value, _) = deleted(&story);
    everyone_agrees(&story);
    let get = story.asks(read("k"));
    let asked: Vec<Said> = story.heard().into_iter().filter(|said| word(&said.body) == "read").collect();
    story.answers(&asked[0], holds(&value));
    assert!(get.got().record.is_empty(), "a home that was refilled from a hint, say");
    assert!(!story.heard().iter().any(|said| word(&said.body) == "merge"), "nothing is repaired with it");
}

/// A value was deleted and its tombstone reclaimed, while an unreachable fallback still has the value as a hint. A client that reads there
/// with a token must not get the value, even if the token is from a read that found nothing.
#[test]
fn a_read_with_a_token_is_not_answered_by_fallbacks_that_may_keep_what_was_reclaimed() {
    let (value, tombstone) = deleted(&Story::at_home());
    let reclaimed =
        Frontier::from_bases(tombstone.clock.intervals().iter().map(|run| (run.incarnation, run.hi)));
    let nothing = PeerReply::Read { complete: true, record: None, frontier: reclaimed };
    for min in [None, Some(Context::blind()), Some(Context::of(&tombstone, None))] {
        let story = Story::at_fallback();
        let homes = story.list[..3].to_vec();
        homes.iter().for_each(|&home| {
            story.world.unreachable.borrow_mut().insert(home);
        });
        let plain = min.is_none();
        let get = story.asks(Request::Get(Get { r: Some(Level::One), min: min.clone(), ..get("k") }));
        story.heard().iter().for_each(|said| story.answers(said, holds(&value)));
        if plain {
            assert_eq!(values_of(&get.got().record), ["v"], "as stale as any read may be");
            continue;
        }
        let refused = get.failure();
        assert_eq!((refused.reason, refused.outcome), (Reason::Stale, Outcome::NotApplied));
        // Nor does it show when a home replies too, since that home's frontier proves that the value was reclaimed.
        story.world.unreachable.borrow_mut().remove(&homes[0]);
        let get = story.asks(Request::Get(Get { min, ..crate::world::get("k") }));
        for said in story.heard() {
            let is_home = homes.contains(&said.to);
            story.answers(&said, if is_home { nothing.clone() } else { holds(&value) });
        }
        assert!(get.got().record.is_empty());
    }
}

/// The put's context covers the value that the fallback returned. Where the key has been reclaimed, the put is simply a new write, and a
/// value written meanwhile stays as its sibling.
#[test]
fn a_put_with_the_context_of_a_stale_read_neither_loses_nor_brings_back_anything() {
    let story = Story::at_home();
    let (value, _) = deleted(&story);
    everyone_agrees(&story);
    assert_eq!(held(&story).0, None);
    let stale = Context::of(&value, None);
    let beside = settled(&story, put("k", "meanwhile", 3));
    let written = settled(&story, Put { context: Some(stale), ..put("k", "after", 4) });
    assert_eq!(values_of(&written), ["after", "meanwhile"]);
    assert!(written.clock.contains(&beside.clock));
    story.peer_says(story.others()[0], 80, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(held(&story).0.map(|record| values_of(&record)), Some(values_of(&written)));
}

#[test]
fn a_long_clock_that_everyone_has_seen_shrinks_with_the_next_write_and_reads_repair_nothing() {
    let story = Story::at_home();
    let mut record = Record::new();
    for life in 0..2 * CLOCK_RUNS_KEPT as u64 {
        let next = foreign(1_000 + life, 1, "old").siblings()[0].clone();
        record = record.put(&Context::of(&record, None), next);
        story.peer_says(story.others()[0], 78 + life, 1_000_000, merge_of(&record, Frontier::none()));
        story.heard();
    }
    everyone_agrees_for_long(&story);
    let long = held(&story).0.expect("the value stays");
    assert_eq!(long.clock, record.clock, "nothing is written for the clock alone");
    let new = settled(&story, Put { context: Some(Context::of(&long, None)), ..put("k", "new", 2) });
    assert_eq!(new.clock.intervals().len(), 2, "the new write, and the one that it replaced");
    let commits = story.world.disk.commits();
    for _ in 0..100 {
        let get = story.asks(read("k"));
        let asked: Vec<Said> = story.heard().into_iter().filter(|said| word(&said.body) == "read").collect();
        // The other home has kept its long clock.
        let theirs =
            Record::from_parts(long.join(&new).clock, new.siblings().to_vec(), vec![]).expect("sound parts");
        story.answers(&asked[0], holds(&theirs));
        assert_eq!(values_of(&get.got().record), ["new"]);
    }
    assert_eq!(story.world.disk.commits(), commits);
}

/// The frontier has an entry for every incarnation that wrote to the partition. Exceeding its limit breaks nothing: an alarm is raised at
/// half the limit, writes and reads continue, and reclaimed keys stay reclaimed after a restart.
#[test]
fn more_lives_than_a_frontier_names_refuse_nothing_and_ring_an_alarm() {
    let story = Story::at_home();
    let (value, _) = deleted(&story);
    everyone_agrees(&story);
    let lives = |range: std::ops::Range<usize>| {
        for life in range {
            let name = format!("k{}", life % 16);
            let record = gramme_core::codec::encode_record(&foreign(1_000 + life as u64, 1, "v"));
            story.peer_says(story.others()[0], 81, 1_000_000, merge(&name, record));
        }
        story.heard();
        everyone_agrees_for_long(&story);
    };
    lives(0..FRONTIER_ENTRIES_MAX / 4);
    assert_eq!(story.world.probed(Probe::FrontierCrowded), 0);
    lives(FRONTIER_ENTRIES_MAX / 4..FRONTIER_ENTRIES_MAX / 2 + 1);
    assert!(story.world.probed(Probe::FrontierCrowded) > 0);
    lives(FRONTIER_ENTRIES_MAX / 2 + 1..FRONTIER_ENTRIES_MAX + 100);
    assert_eq!(held(&story).1.bases().len(), FRONTIER_ENTRIES_MAX);
    settled(&story, put("fresh", "v", 9));
    let story = story.with_a_cold_cache();
    assert_eq!(held(&story).1.bases().len(), FRONTIER_ENTRIES_MAX);
    assert_eq!(story.world.probed(Probe::Mistrusted), 0);
    story.peer_says(story.others()[0], 78, 1_000_000, merge_of(&value, Frontier::none()));
    assert_eq!(held(&story).0, None, "what it had said, it says still");
}
