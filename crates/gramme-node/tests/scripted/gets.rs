//! Tests gets: their results, hedging and read repair.

use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::{Context, Dot, Frontier, Incarnation};
use gramme_node::request::{Get, Request};
use gramme_node::{DataState, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::{PeerReply, Reason};

/// Puts a value that all three homes have.
fn settle(harness: &Harness, name: &str, value: &'static str) -> gramme_core::Record {
    let put = harness.request(write(put(name, value, 1)));
    let merges = harness.take_sent();
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    put.done();
    record_in(&merges[0])
}

#[test]
fn a_hundred_reads_of_a_settled_key_cause_no_write() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let commits = harness.world.disk.commits();
    for at in 0..100 {
        // A read with `explain` skips the fast path.
        let get = harness.request(Request::Get(Get { explain: at % 2 == 1, ..get("k") }));
        let asked = harness.take_sent();
        assert_eq!(asked.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["read"]);
        harness.reply(&asked[0], read_reply(&record));
        assert_eq!(values_of(&get.got().record), ["v"]);
        harness.pass_ms(1);
    }
    assert!(harness.take_sent().is_empty());
    assert_eq!(harness.world.disk.commits(), commits);
}

#[test]
fn a_stale_home_is_sent_what_it_lacks_after_the_answer() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let get = harness.request(read("k"));
    let asked = harness.take_sent();
    harness.reply(&asked[0], read_reply(&gramme_core::Record::new()));
    assert_eq!(values_of(&get.got().record), ["v"]);
    let repairs = harness.take_sent();
    assert_eq!(repairs.len(), 1);
    assert_eq!(repairs[0].to, asked[0].to);
    assert_eq!(record_in(&repairs[0]), record);
}

/// A fallback's hint may have dots and request ids that the homes have dropped. Such differences alone must not cause a repair.
#[test]
fn what_only_a_clock_knows_is_no_reason_to_repair_unless_a_session_waits_for_it() {
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let mut knowing = record.clone();
    knowing.clock.add_dot(Dot::new(Incarnation(99), 7));
    let all = |min: Option<Context>| Request::Get(Get { r: Some(Level::Count(2)), min, ..get("k") });
    let get = harness.request(all(None));
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, read_reply(&knowing)));
    assert_eq!(values_of(&get.got().record), ["v"]);
    assert_eq!((harness.take_sent().len(), harness.world.probed(Probe::ReadRepair)), (0, 0));
    // With such a dot in a session token, every read would wait for one more replica.
    let get = harness.request(all(Some(Context::from_record(&knowing, None))));
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, read_reply(&knowing)));
    get.got();
    assert_eq!(harness.world.probed(Probe::ReadRepair), 1, "this home is told");
    let get = harness.request(all(Some(Context::from_record(&knowing, None))));
    harness.take_sent().iter().for_each(|sent| harness.reply(sent, read_reply(&knowing)));
    get.got();
    assert_eq!(harness.world.probed(Probe::ReadRepair), 1);
}

#[test]
fn this_home_repairs_itself_from_what_others_hold() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let existing = foreign(77, 5, "v");
    harness.request(read("k"));
    let asked = harness.take_sent();
    harness.reply(&asked[0], read_reply(&existing));
    let get = harness.request(Request::Get(Get { r: Some(Level::One), ..get("k") }));
    assert_eq!(values_of(&get.got().record), ["v"]);
}

#[test]
fn not_found_needs_a_home_with_a_complete_copy() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Unverified);
    harness.world.unreachable.borrow_mut().extend(harness.list[1..3].iter().copied());
    let get = harness.request(read("k"));
    loop {
        let asked = harness.take_sent();
        if asked.is_empty() {
            break;
        }
        asked.iter().for_each(|sent| harness.reply(sent, unproven_nothing()));
    }
    assert_eq!(get.failure().reason, Reason::Unproven(1), "fallbacks and a wiped home prove nothing");
}

#[test]
fn a_session_waits_for_a_replica_that_has_seen_what_it_has_seen() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let existing = foreign(77, 5, "mine");
    let min = Some(Context::from_record(&existing, None));
    let get = harness.request(Request::Get(Get { min, ..get("k") }));
    let asked = harness.take_sent();
    harness.reply(&asked[0], read_reply(&gramme_core::Record::new()));
    assert!(get.is_pending(), "two homes answered, neither has it");
    let further = harness.take_sent();
    assert_eq!(further.len(), 1);
    harness.reply(&further[0], read_reply(&existing));
    assert_eq!(values_of(&get.got().record), ["mine"]);
}

#[test]
fn a_read_error_here_is_no_empty_key() {
    let harness = Harness::at_home();
    let cause = gramme_storage::EngineError::Io("input/output error".to_string());
    harness.world.disk.break_reads(Some(cause));
    let get = harness.request(Request::Get(Get { r: Some(Level::One), ..get("k") }));
    assert!(get.is_pending());
    let asked = harness.take_sent();
    assert_eq!(asked.len(), 1, "another replica is asked instead");
    harness.reply(&asked[0], read_reply(&foreign(77, 5, "v")));
    assert_eq!(values_of(&get.got().record), ["v"]);
}

/// Regression test: a hedged read ended with two old hints, a millisecond before the only intact home replied.
#[test]
fn fallbacks_complete_a_read_only_once_no_home_is_likely_to_reply() {
    use_eventual_buckets();
    let values_if_home_takes = |ms| {
        let harness = Harness::at_home();
        harness.world.disk.corrupt("k");
        harness.lose(&harness.list[2..3]);
        let (get, mut to_home) = (harness.request(read("k")), Vec::new());
        let hint = PeerReply::Read {
            complete: false,
            record: Some(encode_record(&foreign(77, 4, "old"))),
            frontier: Frontier::none(),
        };
        for _ in 0..ms {
            harness.pass_ms(1);
            for sent in harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "read") {
                if sent.to == harness.list[1] {
                    to_home.push(sent)
                } else {
                    harness.reply(&sent, hint.clone())
                }
            }
        }
        to_home.iter().for_each(|sent| harness.reply(sent, read_reply(&foreign(78, 5, "new"))));
        values_of(&get.got().record)
    };
    assert_eq!(values_if_home_takes(15), ["new", "old"]);
    assert_eq!(values_if_home_takes(200), ["old"]);
}

#[test]
fn a_reader_of_a_key_that_is_written_all_the_time_is_answered() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    harness.request(write(put("k", "v", 1)));
    let get = harness.request(Request::Get(Get { r: Some(Level::One), ..get("k") }));
    assert!(get.is_pending(), "what a crash could take back is not shown");
    // The next write joins the next batch before the first is durable.
    harness.request(write(put("k", "w", 2)));
    harness.world.disk.release_one_commit();
    harness.world.run();
    assert!(!get.is_pending(), "the batch that the reader met is durable");
    assert_eq!(values_of(&get.got().record), ["v"]);
}

#[test]
fn a_disk_that_hangs_here_does_not_hold_up_a_read() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let get = harness.request(read("k"));
    let asked = harness.take_sent();
    assert_eq!(asked.len(), 1, "the other home is asked at once");
    harness.reply(&asked[0], read_reply(&foreign(77, 5, "v")));
    harness.pass_ms(5);
    let more = harness.take_sent();
    assert!(!more.is_empty(), "and one more when this disk is slow");
    harness.reply(&more[0], read_reply(&foreign(77, 5, "v")));
    assert_eq!(values_of(&get.got().record), ["v"]);
    let alone = harness.request(Request::Get(Get { r: Some(Level::One), ..crate::world::get("k2") }));
    harness.pass_ms(1_001);
    assert_eq!(alone.failure().reason, Reason::Unavailable, "and every client has its answer in time");
}

#[test]
fn reads_find_another_replica_even_when_the_budget_for_hedges_is_spent() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let gets: Vec<Pending> = (0..50).map(|_| harness.request(read("k"))).collect();
    let first = harness.take_sent();
    assert_eq!(first.len(), 50);
    harness.pass_ms(151);
    let second = harness.take_sent();
    let hedged: Vec<&Sent> = second.iter().filter(|s| kind_of(&s.body) == "read").collect();
    assert!(hedged.len() >= 50, "{} of 50 were given a second chance", hedged.len());
    hedged.iter().for_each(|sent| harness.reply(sent, read_reply(&record)));
    gets.iter().for_each(|get| assert_eq!(values_of(&get.got().record), ["v"]));
}

#[test]
fn hedges_that_need_not_be_stay_within_their_budget() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let mut hedges = 0;
    for _ in 0..1_000 {
        let get = harness.request(read("k"));
        let first = harness.take_sent();
        harness.pass_ms(3);
        let more = harness.take_sent();
        hedges += more.len();
        first.iter().chain(&more).for_each(|sent| harness.reply(sent, read_reply(&record)));
        get.got();
    }
    assert!((10..=60).contains(&hedges), "{hedges} hedges per thousand reads");
}

#[test]
fn late_answers_of_gets_are_not_waited_for_without_bound() {
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let before = harness.world.tasks_alive();
    for _ in 0..4_400 {
        let get = harness.request(Request::Get(Get { r: Some(Level::All), ..get("k") }));
        let asked = harness.take_sent();
        asked.iter().for_each(|sent| harness.reply(sent, read_reply(&record)));
        get.got();
    }
    assert!(harness.world.tasks_alive() <= before + gramme_core::limits::IN_FLIGHT_MAX);
}

#[test]
fn what_two_homes_have_lost_and_the_third_holds_comes_back_with_the_read_that_did_not_find_it() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    harness.pass_ms(1);
    let full = foreign(77, 5, "v");
    let get = harness.request(read("k"));
    let asked = harness.take_sent();
    assert_eq!(asked.len(), 1);
    harness.reply(&asked[0], read_reply(&gramme_core::Record::new()));
    assert!(get.got().record.is_empty(), "two homes hold nothing, and that is the answer");
    let aside = harness.take_sent();
    assert_eq!(
        aside.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(),
        ["read"],
        "the third is asked behind it"
    );
    harness.reply(&aside[0], read_reply(&full));
    let repairs = harness.take_sent();
    assert_eq!(
        repairs.iter().map(|s| (s.to, kind_of(&s.body))).collect::<Vec<_>>(),
        [(asked[0].to, "merge")]
    );
    assert_eq!(record_in(&repairs[0]), full);
    let here = harness.request(Request::Get(Get { r: Some(Level::One), ..crate::world::get("k") }));
    assert_eq!(values_of(&here.got().record), ["v"], "and this home has repaired itself");
}

#[test]
fn a_hundred_readers_of_a_stale_key_cause_one_repair() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let record = settle(&harness, "k", "v");
    let gets: Vec<Pending> = (0..100).map(|_| harness.request(read("k"))).collect();
    let stale = harness.list[1];
    for asked in harness.take_sent() {
        let stored = if asked.to == stale { gramme_core::Record::new() } else { record.clone() };
        harness.reply(&asked, read_reply(&stored));
    }
    gets.iter().for_each(|get| assert_eq!(values_of(&get.got().record), ["v"]));
    let repairs = harness.take_sent();
    assert_eq!(repairs.len(), 1, "one repair is on its way");
    harness.reply(&repairs[0], PeerReply::Merge);
    // If the repair had been lost, the next read would trigger another.
    let again = loop {
        let get = harness.request(read("k"));
        let asked = harness.take_sent();
        let stored = if asked[0].to == stale { gramme_core::Record::new() } else { record.clone() };
        harness.reply(&asked[0], read_reply(&stored));
        get.got();
        let sent = harness.take_sent();
        if !sent.is_empty() {
            break sent;
        }
        harness.pass_ms(10);
    };
    assert_eq!(again.iter().map(|s| (s.to, kind_of(&s.body))).collect::<Vec<_>>(), [(stale, "merge")]);
}
