//! Tests how a coordinator handles a write, and which outcome it reports.

use crate::rounds::exchange;
use crate::world::*;
use gramme_core::bucket::Level;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::record::{Content, checksum};
use gramme_core::{Context, NodeId, Outcome, Record, RequestId, Sibling};
use gramme_node::DataState;
use gramme_storage::EngineError;
use gramme_storage::memory::MemoryEngine;
use gramme_wire::transact::Transact;
use gramme_wire::{Body, Op, PeerReply, PeerRequest, Put, Reason};

#[test]
fn a_put_is_answered_once_one_other_home_and_its_own_disk_have_it() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    let put = harness.request(write(put("k", "v", 1)));
    let merges = harness.take_sent();
    assert_eq!(merges.iter().map(|m| m.to).collect::<Vec<_>>(), harness.list[1..3]);
    let authors: Vec<NodeId> = record_in(&merges[0]).siblings().iter().map(|s| s.author).collect();
    assert_eq!(authors, harness.list[..1], "the record names the node that coordinated");
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert!(put.is_pending(), "two other homes have it, this node's disk does not");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (3, 0));
}

#[test]
fn a_put_with_one_home_silent_gets_a_fallback_while_it_waits() {
    let harness = Harness::at_home();
    let put = harness.request(write(Put { w: Some(Level::All), ..put("k", "v", 1) }));
    let merges = harness.take_sent();
    harness.reply(&merges[0], PeerReply::Merge);
    harness.pass_ms(19);
    assert!(harness.take_kinds().is_empty(), "the silent home still has time");
    harness.pass_ms(2);
    let asked = harness.take_sent();
    assert_eq!(asked.len(), 1);
    assert_eq!(asked[0].to, harness.list[3]);
    assert!(
        matches!(asked[0].body, Body::Request(PeerRequest::Merge { hint_for: Some(home), .. }) if home == harness.list[2])
    );
    harness.reply(&asked[0], PeerReply::Merge);
    let done = put.done();
    assert_eq!((done.acks.homes, done.acks.fallbacks), (2, 1));
}

#[test]
fn a_fallback_that_refuses_after_the_answer_is_followed_by_the_next() {
    let harness = Harness::at_home();
    harness.world.unreachable.borrow_mut().insert(harness.list[2]);
    let put = harness.request(write(put("k", "v", 1)));
    let sent = harness.take_sent();
    assert_eq!(sent.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["merge", "hint"]);
    harness.reply(&sent[0], PeerReply::Merge);
    put.done();
    harness.reply(&sent[1], refuse(Reason::Overloaded));
    assert_eq!(
        harness.take_kinds(),
        [(harness.list[4], "hint")],
        "three copies were promised to be tried for"
    );
}

#[test]
fn more_copies_than_the_cluster_keeps_are_refused_by_name() {
    let harness = Harness::at_home();
    let put = harness.request(write(Put { w: Some(Level::Count(4)), ..put("k", "v", 1) }));
    let failure = put.failure();
    assert_eq!(failure.outcome, Outcome::NotApplied);
    assert!(matches!(&failure.reason, Reason::Invalid(message) if message.contains("N=3")), "{failure}");
    assert!(harness.take_sent().is_empty());
}

#[test]
fn a_delete_without_a_context_covers_what_a_read_at_r_sees() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let existing = foreign(77, 5, "unseen here");
    let delete = harness.request(write(delete("k", 1)));
    let asked = harness.take_sent();
    assert_eq!(asked.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["read"]);
    harness.reply(&asked[0], read_reply(&existing));
    let merges: Vec<Sent> = harness.take_sent().into_iter().filter(|s| kind_of(&s.body) == "merge").collect();
    let sent = record_in(&merges[0]);
    assert_eq!(values_of(&sent), ["deleted"]);
    assert!(sent.clock.contains(&existing.clock), "the value that was seen is covered");
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    delete.done();
}

#[test]
fn a_coordinator_that_was_frozen_refuses_what_waited() {
    let harness = Harness::at_home();
    harness.freeze_ms(600);
    let late = harness.request(write(put("k", "v", 1))).failure();
    assert_eq!((late.reason, late.outcome), (Reason::Frozen, Outcome::NotApplied));
    assert!(harness.take_sent().is_empty());
    harness.pass_ms(200);
    let later = harness.request(write(put("k", "v", 3))).failure();
    assert_eq!(later.reason, Reason::Frozen, "its loop has not come round often enough");
    harness.pass_ms(300);
    harness.request(write(put("k", "v", 2)));
    assert_eq!(harness.take_sent().len(), 2, "a moment later writes are taken again");
}

/// Regression test: on an overloaded machine, a node refused new writes for seconds because its event loop ran slowly.
#[test]
fn a_coordinator_that_was_frozen_takes_at_once_what_was_sent_since() {
    let harness = Harness::at_home();
    harness.freeze_ms(600);
    assert_eq!(
        harness.request_fresh(write(put("k", "v", 1))).failure().reason,
        Reason::Frozen,
        "it may be on its way"
    );
    harness.pass_ms(150);
    assert_eq!(
        harness.request(write(put("k", "v", 2))).failure().reason,
        Reason::Frozen,
        "it may have waited"
    );
    assert!(harness.take_sent().is_empty());
    harness.request_fresh(write(put("k", "v", 3)));
    assert_eq!(harness.take_sent().len(), 2, "it goes on to the other homes");
}

/// The same for forwarded writes: a message that follows a peer's reply must have been sent after the request.
#[test]
fn a_coordinator_that_was_frozen_takes_at_once_what_a_peer_has_sent_since() {
    let harness = Harness::at_home();
    let forward = |request| PeerRequest::Forward { put: Box::new(put("k", "v", request)) };
    harness.freeze_ms(600);
    harness.receive(harness.list[1], 501, 500_000, forward(1));
    let words = || -> Vec<&'static str> { harness.take_kinds().iter().map(|sent| sent.1).collect() };
    assert!(!words().contains(&"merge"), "it may have waited");
    harness.pass_ms(150);
    harness.receive(harness.list[1], 502, 500_000, forward(2));
    assert!(words().contains(&"merge"), "the peer has answered a question that was asked since");
}

#[test]
fn a_put_that_waited_for_the_disk_through_a_freeze_is_not_minted() {
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let put = harness.request(write(put("k", "v", 1)));
    assert!(put.is_pending());
    harness.freeze_ms(700);
    harness.world.disk.hold_reads(false);
    harness.world.run();
    let late = put.failure();
    assert_eq!((late.reason, late.outcome), (Reason::Frozen, Outcome::NotApplied));
    assert!(harness.take_sent().is_empty(), "nobody hears of a late ghost");
}

/// Regression test: a delete waited in a paused node's socket. The node started it, and only then learned from a peer that it had been
/// paused. A slow disk delayed its read until the node accepted writes again, and the delete replaced newer values.
#[test]
fn a_put_that_came_before_a_pause_was_noticed_is_refused_however_long_its_disk_read_takes() {
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let put = harness.request(write(put("k", "late", 1)));
    harness.world.peers_ahead_ms.set(4_000);
    harness.receive(harness.list[1], 5, 500_000, PeerRequest::Ping);
    harness.pass_ms(800);
    assert!(put.is_pending());
    harness.take_sent();
    harness.world.disk.hold_reads(false);
    harness.world.run();
    let late = put.failure();
    assert_eq!((late.reason, late.outcome), (Reason::Frozen, Outcome::NotApplied));
    assert!(
        harness.take_sent().iter().all(|sent| kind_of(&sent.body) != "merge"),
        "nobody hears of a late ghost"
    );
}

/// Regression test: the check whether this node has what the client has read had no deadline.
#[test]
fn a_put_that_builds_on_a_read_is_refused_in_time_if_the_disk_hangs() {
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let context = Some(Context { clock: foreign(7, 1, "v").clock, ..Context::default() });
    let delete = Op::Delete { collection: Some(Kind::List) };
    let put = harness.request(write(Put { op: delete, context, ..put("k", "", 1) }));
    harness.pass_ms(1_001);
    let late = put.failure();
    assert_eq!((late.reason, late.outcome), (Reason::TooLate, Outcome::NotApplied));
}

#[test]
fn a_put_whose_disk_read_takes_too_long_is_answered_in_time_and_leaves_nothing() {
    let harness = Harness::at_home();
    harness.world.disk.hold_reads(true);
    let first = harness.request(write(put("k", "first", 1)));
    let second = harness.request(write(put("k", "second", 2)));
    harness.pass_ms(1_001);
    for put in [first, second] {
        let late = put.failure();
        assert_eq!((late.reason, late.outcome), (Reason::TooLate, Outcome::NotApplied));
    }
    harness.world.disk.hold_reads(false);
    harness.world.run();
    assert!(harness.take_sent().is_empty());
    let third = harness.request(write(put("k", "third", 3)));
    let merges = harness.take_sent();
    assert_eq!(values_of(&record_in(&merges[0])), ["third"], "the row is free and holds no ghost");
    harness.reply(&merges[0], PeerReply::Merge);
    third.done();
}

#[test]
fn a_failed_sync_makes_the_put_maybe_applied_and_the_next_one_goes_to_another_home() {
    let harness = Harness::at_home();
    harness.world.disk.break_commits();
    let broken = harness.request(write(put("k", "v", 1))).failure();
    assert_eq!(broken.outcome, Outcome::MaybeApplied);
    assert!(matches!(broken.reason, Reason::Disk(_)));
    harness.take_sent();
    let put = harness.request(write(put("k2", "v", 2)));
    let forwarded = harness.take_sent();
    assert_eq!(forwarded.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["forward"]);
    assert!(harness.list[1..3].contains(&forwarded[0].to));
    assert!(put.is_pending());
}

#[test]
fn a_read_error_of_the_disk_is_no_empty_key_and_surely_wrote_nothing() {
    let harness = Harness::at_home();
    harness.world.disk.break_reads(Some(EngineError::Io("input/output error".to_string())));
    harness.world.unreachable.borrow_mut().extend(harness.others());
    let failure = harness.request(write(put("k", "v", 1))).failure();
    assert_eq!(failure.outcome, Outcome::NotApplied);
    assert!(harness.take_sent().is_empty());

    harness.world.unreachable.borrow_mut().clear();
    harness.request(write(put("k", "v", 1)));
    let words: Vec<&str> = harness.take_kinds().iter().map(|(_, word)| *word).collect();
    assert_eq!(words, ["forward"], "another home can read the key");
}

#[test]
fn a_retry_adopts_what_its_first_attempt_left_at_another_home() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let first = foreign(77, 5, "v");
    let retry = Put { retry: true, ..put("k", "v", first.siblings()[0].request.0) };
    let put = harness.request(write(retry));
    let asked = harness.take_sent();
    harness.reply(&asked[0], read_reply(&first));
    let merges: Vec<Sent> = harness.take_sent().into_iter().filter(|s| kind_of(&s.body) == "merge").collect();
    assert!(merges.iter().all(|merge| record_in(merge) == first), "no second sibling");
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_eq!(put.done().dot, first.siblings()[0].dot);
}

/// A delete without a context was also tried at another coordinator, and a later write followed it. This attempt reads that write, but must
/// not delete it.
#[test]
fn a_delete_whose_other_attempt_was_overwritten_meanwhile_does_not_overwrite_what_came_after_it() {
    use_eventual_buckets();
    for retry in [false, true] {
        let harness = Harness::at_home();
        let delete = harness.request(write(Put { retry, ..delete("k", 1) }));
        let asked = harness.take_sent();
        assert_eq!(asked.iter().map(|s| kind_of(&s.body)).collect::<Vec<_>>(), ["read"]);
        let other = Record::new().put(&Context::blind(), as_tombstone(foreign(77, 5, ""), 1));
        let after =
            other.put(&Context::from_record(&other, None), foreign(77, 6, "after").siblings()[0].clone());
        harness.reply(&asked[0], read_reply(&after));
        let merges: Vec<Sent> =
            harness.take_sent().into_iter().filter(|s| kind_of(&s.body) == "merge").collect();
        assert!(merges.iter().all(|merge| record_in(merge) == after), "retry: {retry}");
        merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
        assert_eq!(delete.done().dot.n, 0, "it had its effect, and there is nothing left of it");
        assert_eq!(values_of(&harness.peer_read("k").1), ["after"], "retry: {retry}");
    }
}

/// The same when the first attempt has not been overwritten: a concurrent write stays.
#[test]
fn a_delete_whose_other_attempt_is_there_adopts_it_and_covers_nothing_more() {
    use_eventual_buckets();
    let harness = Harness::at_home();
    let delete = harness.request(write(delete("k", 1)));
    let asked = harness.take_sent();
    let other = Record::new().put(&Context::blind(), as_tombstone(foreign(77, 5, ""), 1));
    let both = other.put(&Context::blind(), foreign(77, 6, "beside").siblings()[0].clone());
    harness.reply(&asked[0], read_reply(&both));
    let merges: Vec<Sent> = harness.take_sent().into_iter().filter(|s| kind_of(&s.body) == "merge").collect();
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_eq!(delete.done().dot, other.siblings()[0].dot);
    assert_eq!(values_of(&harness.peer_read("k").1), ["beside", "deleted"]);
}

fn as_tombstone(record: Record, request: u128) -> Sibling {
    let content = Content::Tombstone;
    let checksum = checksum(&content);
    Sibling { content, checksum, request: RequestId(request), ..record.siblings()[0].clone() }
}

#[test]
fn a_put_answers_with_the_given_context_and_its_own_dot_and_no_more() {
    let harness = Harness::at_home();
    let first = harness.request(write(put("k", "one", 1)));
    harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    let first = first.done();
    let second = harness.request(write(put("k", "two", 2)));
    harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    let second = second.done();
    assert_eq!(second.siblings, 2);
    assert!(!second.context.clock.covers(first.dot), "its writer has not seen the first");
    assert!(second.context.clock.covers(second.dot));
}

#[test]
fn metadata_beyond_its_limit_is_refused_and_breaks_nothing() {
    let harness = Harness::at_home();
    let meta = vec![(bytes::Bytes::from_static(b"n"), bytes::Bytes::from_static(b"v")); 65];
    let failure = harness.request(write(Put { meta, ..put("k", "v", 1) })).failure();
    assert!(matches!(failure.reason, Reason::Invalid(_)));
    assert_eq!(failure.outcome, Outcome::NotApplied);
}

/// The home that replied fastest to a read will most likely be the fastest for the write too (the paper, 5).
#[test]
fn a_put_at_a_node_that_is_no_home_goes_to_the_home_that_answered_the_read() {
    for place in 0..3 {
        let harness = Harness::at_fallback();
        let context = Context { preferred: Some(harness.list[place]), ..Context::default() };
        let put = harness.request(write(Put { context: Some(context), ..put("k", "v", 1) }));
        assert_eq!(harness.take_kinds(), [(harness.list[place], "forward")]);
        assert!(put.is_pending());
    }
}

/// Regression test: a node that replicates little to a home never noticed its slow disk, and kept forwarding puts to it.
#[test]
fn a_put_is_not_forwarded_to_a_home_that_reads_quickly_but_syncs_slowly() {
    let harness = Harness::at_fallback();
    exchange(&harness, harness.list[0], Transact::SlowDisk { sync_ms: 30 });
    let context = Context { preferred: Some(harness.list[0]), ..Context::default() };
    let _put = harness.request(write(Put { context: Some(context), ..put("k", "v", 1) }));
    assert_eq!(harness.take_kinds(), [(harness.list[1], "forward")]);
}

#[test]
fn a_forward_that_stays_unanswered_goes_to_one_further_home_with_the_same_request() {
    let harness = Harness::at_fallback();
    let put = harness.request(write(put("k", "v", 9)));
    let first = harness.take_sent();
    assert_eq!(first.len(), 1);
    harness.pass_ms(301);
    let second = harness.take_sent();
    assert_eq!(second.len(), 1);
    assert_ne!(first[0].to, second[0].to);
    let (Body::Request(PeerRequest::Forward { put: one }), Body::Request(PeerRequest::Forward { put: two })) =
        (&first[0].body, &second[0].body)
    else {
        panic!("two forwards");
    };
    assert_eq!(one.request, two.request);
    assert!(!one.retry && two.retry, "the second is told to look for what the first may have done");
    harness.pass_ms(800);
    assert!(harness.take_sent().is_empty(), "and to no third");
    assert_eq!(put.failure().outcome, Outcome::MaybeApplied);
}

#[test]
fn an_addition_that_stays_unanswered_goes_to_no_further_home() {
    let harness = Harness::at_fallback();
    let put = harness.request(write(Put { op: Op::add(1), ..put("k", "", 9) }));
    assert_eq!(harness.take_kinds(), [(harness.list[0], "forward")], "the first home adds");
    harness.pass_ms(1_100);
    assert!(harness.take_kinds().iter().all(|sent| sent.1 != "forward"), "another one might add it again");
    assert_eq!(put.failure().outcome, Outcome::MaybeApplied);
}

#[test]
fn an_addition_to_a_field_that_stays_unanswered_goes_to_no_further_home() {
    let harness = Harness::at_fallback();
    let add = Edit { name: "count".into(), to: EditOp::Sum(1) };
    let op = Op::edit(Edits { kind: Kind::Hash, clears: false, list: vec![add] });
    let put = harness.request(write(Put { op, ..put("k", "", 9) }));
    assert_eq!(harness.take_kinds(), [(harness.list[0], "forward")], "the first home adds");
    harness.pass_ms(1_100);
    assert!(harness.take_kinds().iter().all(|sent| sent.1 != "forward"), "another one would add it again");
    assert_eq!(put.failure().outcome, Outcome::MaybeApplied);
}

#[test]
fn a_forwarder_that_was_frozen_between_two_candidates_asks_no_second() {
    let harness = Harness::at_fallback();
    let put = harness.request(write(put("k", "v", 9)));
    assert_eq!(harness.take_sent().len(), 1);
    harness.freeze_ms(700);
    harness.pass_ms(1);
    assert!(harness.take_kinds().iter().all(|sent| sent.1 != "forward"));
    assert_eq!(put.failure().outcome, Outcome::MaybeApplied);
}

#[test]
fn answers_to_questions_of_an_earlier_life_count_for_nothing() {
    let memory = MemoryEngine::new();
    let first = Harness::open(0, memory.clone(), DataState::Complete);
    first.request(write(put("k", "v", 1)));
    let ids_before: Vec<u64> = first.take_sent().iter().map(|merge| merge.correlation).collect();
    let second = Harness::reopened(&first, memory);
    second.request(write(put("k2", "v", 2)));
    let ids_after: Vec<u64> = second.take_sent().iter().map(|merge| merge.correlation).collect();
    assert_ne!(ids_before[0], ids_after[0], "a slow answer to the first would acknowledge the second");
}

#[test]
fn nothing_that_two_lives_mint_bears_one_dot() {
    let memory = MemoryEngine::new();
    let mut dots = Vec::new();
    let mut last: Option<Harness> = None;
    for life in 0..3 {
        let harness = match &last {
            None => Harness::open(0, memory.clone(), DataState::Complete),
            Some(before) => Harness::reopened(before, memory.clone()),
        };
        let put = harness.request(write(put("k", "v", life)));
        harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
        let dot = put.done().dot;
        assert!(!dots.contains(&dot));
        dots.push(dot);
        last = Some(harness);
    }
}

#[test]
fn a_home_that_lost_what_it_minted_takes_a_new_incarnation() {
    let harness = Harness::at_home();
    let put_one = harness.request(write(put("k", "v", 1)));
    harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    let dot = put_one.done().dot;
    let ghost = foreign(dot.incarnation.0, dot.n + 7, "minted and forgotten");
    let record = gramme_core::codec::encode_record(&ghost);
    harness.receive(harness.list[1], 5, 1_000_000, merge("k2", record));
    harness.take_sent();
    let put_two = harness.request(write(put("k", "w", 2)));
    harness.take_sent().iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_ne!(put_two.done().dot.incarnation, dot.incarnation);
}

#[test]
fn silent_homes_keep_no_more_late_tasks_than_there_may_be() {
    let harness = Harness::at_home();
    let before = harness.world.tasks_alive();
    for n in 0..4_400 {
        let put = harness.request(write(put(&format!("k{n}"), "v", n)));
        let merges: Vec<Sent> =
            harness.take_sent().into_iter().filter(|s| kind_of(&s.body) == "merge").collect();
        // The first other home answers, the second is silent.
        harness.reply(merges.iter().find(|m| m.to == harness.list[1]).unwrap(), PeerReply::Merge);
        assert!(!put.is_pending());
    }
    let late = harness.world.tasks_alive() - before;
    assert!(late <= gramme_core::limits::IN_FLIGHT_MAX, "{late} tasks wait for a silent home");
}
