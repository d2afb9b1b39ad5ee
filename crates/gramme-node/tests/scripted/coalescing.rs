//! Tests that commands on different keys share a round, but not each other's troubles.

use crate::batches::redis_key;
use crate::rounds::{accept_term, exchange, find, request_lock, round};
use crate::world::*;
use gramme_core::locks::Owner;
use gramme_core::{Dot, Incarnation, NodeId, Outcome, Record, Stamp};
use gramme_node::request::{Call, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, DoorCopy, FirstAttempt, Latest, Read, Run, Transact, Wanted};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A node that is the primary, and has caught up.
pub(crate) fn primary() -> Harness {
    let harness = Harness::at_home();
    let owner = round(&harness);
    request_lock(&harness, owner, vec![wanted("other")], Stamp(0));
    exchange(&harness, owner.executor.node, Transact::Release { owner });
    accept_term(&harness, Stamp(0));
    harness
}

fn wanted(name: &str) -> Wanted {
    Wanted {
        partition: PARTITION,
        key: redis_key(name),
        read: Read::Nothing,
        base: None,
        latest: Latest::Unknown,
    }
}

fn append(name: &str) -> Run {
    Run::pipeline(vec![Command::new(0, vec!["APPEND".into(), name.to_owned().into(), "v".into()])])
}

/// An APPEND from another door.
fn append_from(door: NodeId, id: u64, name: &str, door_copy: Latest) -> (NodeId, u64, PeerRequest) {
    let (queue, run) = (Some(redis_key(name)), Arc::new(append(name)));
    let message = Box::new(Transact::Run {
        id,
        queue,
        run,
        door_copy: DoorCopy(door_copy),
        first_attempt: FirstAttempt::NONE,
    });
    (door, 1000 + id, PeerRequest::Transact { shard: 0, message })
}

/// Returns the keys of each `Check`.
fn checked(sent: &[Sent]) -> Vec<Vec<gramme_core::Key>> {
    let keys = |one: &Sent| {
        if let Body::Request(PeerRequest::Check { keys }) = &one.body { Some(keys.clone()) } else { None }
    };
    sent.iter().filter_map(keys).collect()
}

/// Replies to each `Check` that the home has no record. Returns what the node sends next.
pub(crate) fn confirm_absence(harness: &Harness, sent: &[Sent]) -> Vec<Sent> {
    for one in sent {
        if let Body::Request(PeerRequest::Check { keys }) = &one.body {
            harness.reply(one, PeerReply::Checked { latest: vec![Latest::Nothing; keys.len()] });
        }
    }
    harness.take_sent()
}

/// Sends two APPENDs of this node's own clients. Also returns what the node has sent.
fn coalesce(harness: &Harness, names: [&str; 2]) -> ([Pending; 2], Vec<Sent>) {
    (harness.request_together(names.map(|name| Request::Run(Box::new(append(name))))), harness.take_sent())
}

fn has_appended(pending: &Pending) -> bool {
    !pending.is_pending()
        && matches!(pending.response(), Response::Ran(ran) if ran.replies == [Reply::Integer(1)])
}

#[test]
fn commands_that_arrive_together_share_a_check_and_a_batch() {
    let harness = primary();
    let (pending, sent) = coalesce(&harness, ["b", "a"]);
    assert_eq!(checked(&sent), [[redis_key("a"), redis_key("b")]]);
    let sent = confirm_absence(&harness, &sent);
    assert_eq!(sent.iter().map(|one| kind_of(&one.body)).collect::<Vec<_>>(), ["merge batch"; 2]);
    harness.reply(&sent[0], PeerReply::Merge);
    assert!(pending.iter().all(has_appended));
}

#[test]
fn a_locked_key_holds_up_the_other_commands_only_briefly() {
    let harness = primary();
    let older = Owner { round: 2, ..round(&harness) };
    request_lock(&harness, older, vec![wanted("a")], Stamp(0));
    let ([a, b], _) = coalesce(&harness, ["a", "b"]);
    harness.pass_ms(35);
    let sent = harness.take_sent();
    assert_eq!(checked(&sent), [[redis_key("b")]]);
    confirm_absence(&harness, &sent).iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    assert!(has_appended(&b) && a.is_pending());
}

/// Regression test: a pipeline that deleted 450 MiB from a busy node missed its deadline, at every retry.
#[test]
fn a_pipeline_whose_keys_take_too_long_to_read_runs_in_parts() {
    let harness = primary();
    let commands = (0..16).flat_map(|number| append(&format!("k{number:02}")).commands).collect();
    let pipeline = harness.call(Call::new(10_000, Request::Run(Box::new(Run::pipeline(commands)))));
    assert_eq!(checked(&harness.take_sent())[0].len(), 16);
    harness.pass_ms(2600);
    while pipeline.is_pending() {
        for one in harness.take_sent() {
            match kind_of(&one.body) {
                "read" => harness.reply(&one, read_reply(&Record::new())),
                _ => harness.reply(&one, PeerReply::Merge),
            }
        }
        harness.pass_ms(1);
    }
    assert!(
        matches!(pipeline.response(), Response::Ran(ran) if ran.replies == [Reply::Integer(1), Reply::Integer(1)])
    );
}

#[test]
fn a_change_without_a_quorum_fails_only_its_own_command() {
    let harness = primary();
    let ([a, b], sent) = coalesce(&harness, ["a", "b"]);
    harness.reply(&confirm_absence(&harness, &sent)[0], refuse(Reason::Overloaded));
    for _ in 0..100 {
        for one in harness.take_sent() {
            match &one.body {
                Body::Request(PeerRequest::Merge { key, .. }) if *key == redis_key("a") => {
                    harness.reply(&one, PeerReply::Merge)
                }
                Body::Request(PeerRequest::Merge { .. }) => {
                    harness.reply(&one, refuse(Reason::Invalid("no".into())))
                }
                _ => {}
            }
        }
        harness.pass_ms(50);
    }
    assert!(has_appended(&a));
    assert_eq!(b.failure().outcome, Outcome::MaybeApplied);
}

/// Returns after how many milliseconds a run is proposed, while a silent door has this many runs in a round.
fn delay_behind_silent_door(runs: u64) -> Option<u64> {
    let harness = primary();
    harness.receive_together(
        (0..runs).map(|id| append_from(harness.list[1], id, &id.to_string(), Latest::Nothing)),
    );
    harness.take_sent();
    harness.receive_together([append_from(harness.list[2], 1, "k", Latest::Nothing)]);
    (0..50).find(|_| {
        let is_proposed =
            find(&harness.take_sent(), |message| matches!(message, Transact::Propose { .. }).then_some(()));
        harness.pass_ms(1);
        is_proposed.is_some()
    })
}

#[test]
fn a_round_waits_for_the_previous_one_only_in_a_busy_shard_and_only_briefly() {
    assert_eq!(delay_behind_silent_door(2), Some(0));
    let delay_ms = delay_behind_silent_door(20);
    assert!(matches!(delay_ms, Some(5..=15)), "{delay_ms:?}");
}

#[test]
fn each_key_is_compared_with_the_copy_of_its_own_door() {
    let harness = primary();
    let unknown_write = Latest::Write(Dot::new(Incarnation(7), 1));
    harness.receive_together([
        append_from(harness.list[1], 1, "a", Latest::Nothing),
        append_from(harness.list[2], 2, "b", unknown_write),
    ]);
    let read = |one: &Sent| {
        if let Body::Request(PeerRequest::Read { key, .. }) = &one.body { Some(key.clone()) } else { None }
    };
    let sent = harness.take_sent();
    assert!(checked(&sent).is_empty());
    assert_eq!(sent.iter().filter_map(read).collect::<BTreeSet<_>>(), [redis_key("b")].into());
}
