//! Tests how puts and the changes of a round are replicated in batches, and what a command in a pipeline costs.

use crate::rounds::{exchange, find, request_lock, round, wall_ms};
use crate::world::*;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::codec::encode_record;
use gramme_core::locks::Address;
use gramme_core::{Frontier, Key, RequestId, Stamp};
use gramme_node::request::{Call, Request, Response};
use gramme_wire::transact::{Change, Command, Commit, Latest, Read, Run, TakeoverPolicy, Transact, Wanted};
use gramme_wire::{Body, PeerReply, PeerRequest, Put, Reason, Replicated};
use std::sync::Arc;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Locks the keys at this primary, and commits a blind SET of each. Returns what the node has sent.
fn commit_sets(harness: &Harness, names: &[&str]) -> Vec<Sent> {
    let wanted = |name: &&str| Wanted {
        partition: PARTITION,
        key: redis_key(name),
        read: Read::Nothing,
        base: None,
        latest: Latest::Unknown,
    };
    request_lock(harness, round(harness), names.iter().map(wanted).collect(), Stamp(0));
    exchange(harness, harness.list[3], Transact::Commit(sets(harness, names)))
}

pub(crate) fn sets(harness: &Harness, names: &[&str]) -> Commit {
    let change = |name: &&str| {
        let put = Put { key: redis_key(name), request: RequestId::for_blind_set(1), ..put(name, "v", 0) };
        Arc::new(Change {
            partition: PARTITION,
            put,
            primary: Address { node: harness.list[0], shard: 0 },
            needs_majority: false,
            id: None,
        })
    };
    let (owner, now_ms, changes) = (round(harness), wall_ms(harness), names.iter().map(change).collect());
    Commit { owner, stamp: Stamp::from_ms(now_ms), now_ms, changes, again: None, is_last: true, batch: 0 }
}

fn of_kind<'s>(sent: &'s [Sent], kind: &str) -> Vec<&'s Sent> {
    sent.iter().filter(|one| kind_of(&one.body) == kind).collect()
}

/// Returns how many changes the primary has reported as stored, if it has replied.
pub(crate) fn stored_count(sent: &[Sent]) -> Option<usize> {
    let count = |message| match message {
        Transact::Committed { results, .. } => {
            Some(results.iter().filter(|(_, result)| result.is_ok()).count())
        }
        _ => None,
    };
    find(sent, count).map(|(_, count)| count)
}

#[test]
fn a_commit_takes_one_message_to_each_home_and_one_reply() {
    let harness = Harness::at_home();
    let sent = commit_sets(&harness, &NAMES);
    let batches = of_kind(&sent, "merge batch");
    assert_eq!((batches.len(), of_kind(&sent, "merge").len(), stored_count(&sent)), (2, 0, None));
    harness.reply(batches[0], PeerReply::Merge);
    assert_eq!(stored_count(&harness.take_sent()), Some(3));
    harness.reply(batches[1], PeerReply::Merge);
    harness.pass_ms(1_000);
    assert!(of_kind(&harness.take_sent(), "merge").is_empty());
}

#[test]
fn a_batch_is_not_acknowledged_before_the_primary_has_synced_it() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    let sent = commit_sets(&harness, &NAMES);
    of_kind(&sent, "merge batch").into_iter().for_each(|batch| harness.reply(batch, PeerReply::Merge));
    assert_eq!(stored_count(&harness.take_sent()), None);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(stored_count(&harness.take_sent()), Some(3));
}

#[test]
fn the_writes_of_a_refused_batch_are_resent_one_by_one() {
    let harness = Harness::at_home();
    let sent = commit_sets(&harness, &NAMES);
    harness.reply(of_kind(&sent, "merge batch")[0], refuse(Reason::StaleLayout));
    let resent = harness.take_sent();
    assert_eq!((of_kind(&resent, "merge").len(), stored_count(&resent)), (6, None));
    let merges = of_kind(&resent, "merge").into_iter().filter(|merge| merge.to == harness.list[2]);
    merges.for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_eq!(stored_count(&harness.take_sent()), Some(3));
}

#[test]
fn a_fallback_gets_the_writes_of_a_batch_that_a_home_never_acknowledges() {
    let harness = Harness::at_home();
    let sent = commit_sets(&harness, &NAMES);
    let batches = of_kind(&sent, "merge batch");
    harness.reply(batches[0], PeerReply::Merge);
    harness.lose(&[batches[1].to]);
    harness.pass_ms(1);
    let is_hint = |one: &&Sent| matches!(one.body, Body::Request(PeerRequest::Merge { hint_for, .. }) if hint_for == Some(batches[1].to));
    assert_eq!(harness.take_sent().iter().filter(is_hint).count(), 3);
}

#[test]
fn the_puts_of_one_wake_up_share_their_messages_and_each_waits_for_its_own_quorum() {
    let harness = Harness::at_home();
    let at = |w, name| write(Put { w: Some(w), ..put(name, "v", 1) });
    let [one, quorum, all] =
        harness.request_together([at(Level::Count(1), "a"), at(Level::Quorum, "b"), at(Level::All, "c")]);
    let batches = harness.take_sent();
    assert_eq!((of_kind(&batches, "merge batch").len(), batches.len(), one.done().acks.homes), (2, 2, 1));
    harness.reply(&batches[0], PeerReply::Merge);
    assert!(quorum.done().acks.homes == 2 && all.is_pending());
    harness.reply(&batches[1], PeerReply::Merge);
    assert_eq!(all.done().acks.homes, 3);
}

#[test]
fn a_put_that_times_out_does_not_fail_the_others_of_its_batch() {
    let harness = Harness::at_home();
    let [hasty, patient] = harness
        .call_together([Call::new(5, write(put("a", "v", 1))), Call::new(1000, write(put("b", "v", 2)))]);
    assert_eq!(of_kind(&harness.take_sent(), "merge batch").len(), 2);
    harness.pass_ms(6);
    assert!(hasty.failure().outcome == gramme_core::Outcome::MaybeApplied && patient.is_pending());
    let to_homes = harness.take_sent().into_iter().filter(|sent| harness.list[1..3].contains(&sent.to));
    of_kind(&Vec::from_iter(to_homes), "merge")
        .into_iter()
        .for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_eq!(patient.done().acks.fallbacks, 0);
}

#[test]
fn an_overloaded_home_does_not_get_the_records_of_its_batch_again() {
    let harness = Harness::at_home();
    let batches = commit_sets(&harness, &NAMES);
    let overloaded = of_kind(&batches, "merge batch")[0];
    harness.reply(overloaded, refuse(Reason::Overloaded));
    let resent = harness.take_sent();
    assert!(!resent.is_empty() && resent.iter().all(|merge| merge.to != overloaded.to));
    of_kind(&resent, "merge").into_iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert_eq!(stored_count(&harness.take_sent()), Some(3));
}

fn replicated(name: &str, incarnation: u64, n: u64, value: &'static str) -> Replicated {
    let record = encode_record(&foreign(incarnation, n, value));
    Replicated {
        partition: PARTITION,
        key: key(name),
        record,
        sender_frontier: Frontier::none(),
        buffered: false,
        after: None,
    }
}

#[test]
fn a_home_replies_to_a_batch_once_it_has_synced_all_records_also_those_that_it_had_to_join() {
    let harness = Harness::at_second_home();
    let batch = |records| PeerRequest::MergeBatch { layout_version: 0, records };
    harness.receive(harness.list[0], 1, 500_000, batch(vec![replicated("a", 7, 1, "first")]));
    harness.take_sent();
    harness.world.disk.hold_commits(true);
    let records = vec![replicated("a", 8, 1, "concurrent"), replicated("b", 8, 2, "new")];
    harness.receive(harness.list[0], 2, 500_000, batch(records));
    assert_eq!(harness.take_kinds(), []);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(harness.take_kinds(), [(harness.list[0], "merge reply")]);
    assert_eq!(values_of(&harness.peer_read("a").1), ["concurrent", "first"]);
    assert_eq!(values_of(&harness.peer_read("b").1), ["new"]);
}

#[test]
fn a_home_reads_the_records_of_a_batch_together_and_keeps_a_write_that_lands_meanwhile() {
    let harness = Harness::at_home();
    let batch = |records| PeerRequest::MergeBatch { layout_version: 0, records };
    harness.receive(harness.list[1], 1, 500_000, merge("a", encode_record(&foreign(7, 1, "first"))));
    let harness = harness.restarted();
    harness.world.disk.hold_reads(true);
    harness.receive(harness.list[2], 2, 500_000, merge("a", encode_record(&foreign(9, 1, "meanwhile"))));
    let records = vec![replicated("b", 8, 1, "new"), replicated("a", 8, 2, "batched")];
    harness.receive(harness.list[1], 3, 500_000, batch(records));
    assert_eq!(harness.take_kinds(), []);
    harness.world.disk.hold_reads(false);
    harness.world.run();
    assert_eq!(harness.take_kinds().iter().filter(|(_, kind)| *kind == "merge reply").count(), 2);
    assert_eq!(values_of(&harness.peer_read("a").1), ["batched", "first", "meanwhile"]);
    assert_eq!(values_of(&harness.peer_read("b").1), ["new"]);
}

#[test]
fn a_node_that_is_no_home_refuses_a_batch() {
    let harness = Harness::at_fallback();
    let records = vec![replicated("a", 7, 1, "v"), replicated("b", 7, 2, "v")];
    harness.receive(harness.list[0], 1, 500_000, PeerRequest::MergeBatch { layout_version: 0, records });
    assert_eq!(harness.take_kinds(), [(harness.list[0], "refused")]);
}

/// Records do not remember overwritten blind SETs, so the fence cannot find the first attempt by its request id.
#[test]
fn a_resent_set_that_a_later_set_has_overwritten_succeeds_without_coming_back() {
    let harness = Harness::at_only_home();
    let first = Commit { again: Some(TakeoverPolicy::IfFit), ..sets(&harness, &["a"]) };
    harness.pass_ms(5);
    run_pipeline(&harness, [set("a", "later")]);
    let sent = exchange(&harness, harness.list[3], Transact::Commit(first));
    assert_eq!(stored_count(&sent), Some(1));
    let replies = run_pipeline(&harness, [vec!["GET".into(), "a".into()]]);
    assert_eq!(replies, [gramme_wire::resp::Reply::Value("later".into())]);
}

fn set(name: &str, value: &str) -> Vec<Bytes> {
    ["SET", name, value].map(|word| Bytes::copy_from_slice(word.as_bytes())).to_vec()
}

fn pipeline(commands: impl IntoIterator<Item = Vec<Bytes>>) -> Request {
    Request::Run(Box::new(Run::pipeline(commands.into_iter().map(|words| Command::new(0, words)).collect())))
}

/// Runs commands at the only home, and accepts its term if it starts one.
fn run_pipeline(
    harness: &Harness,
    commands: impl IntoIterator<Item = Vec<Bytes>>,
) -> Vec<gramme_wire::resp::Reply> {
    let pending = harness.request(pipeline(commands));
    crate::rounds::accept_term(harness, Stamp(0));
    let Response::Ran(ran) = pending.response() else { panic!("the pipeline has failed") };
    ran.replies
}

#[test]
fn a_command_in_a_pipeline_takes_few_allocations() {
    let harness = Harness::at_only_home();
    let names: Vec<String> = (0..128).map(|n| format!("user:{n}")).collect();
    let gets = || names.iter().map(|name| vec!["GET".into(), name.clone().into()]);
    let sets = || names.iter().map(|name| set(name, &"x".repeat(100)));
    run_pipeline(&harness, sets());
    let allocations_per_command = |request: Request| {
        let measured = allocation_counter::measure(|| {
            assert!(matches!(harness.request(request).response(), Response::Ran(_)))
        });
        measured.count_total as f64 / names.len() as f64
    };
    let (per_set, per_get) =
        (allocations_per_command(pipeline(sets())), allocations_per_command(pipeline(gets())));
    assert!(per_get < 3.0 && per_set < 12.0, "{per_get} for each GET, {per_set} for each SET");
}

pub(crate) fn redis_key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}
