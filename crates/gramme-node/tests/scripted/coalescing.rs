//! Tests that commands on different keys share a round, but not each other's troubles.

use crate::batches::redis_key;
use crate::failover::with_failover;
use crate::rounds::{accept_term, exchange, find, request_lock, round, run};
use crate::world::*;
use gramme_core::locks::Owner;
use gramme_core::{Dot, Incarnation, NodeId, Outcome, Stamp};
use gramme_node::request::{Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{DoorCopy, Latest, Read, Transact, Wanted};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};
use std::sync::Arc;

/// A node that is the primary, and has caught up.
fn primary() -> Harness {
    let harness = with_failover(Harness::at_home());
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

/// Lets a door send an APPEND to this key.
fn append_from(harness: &Harness, door: NodeId, id: u64, name: &'static str, door_copy: Latest) {
    let (queue, run) = (Some(redis_key(name)), Arc::new(run(&["APPEND", name, "v"])));
    let message = Box::new(Transact::Run { id, queue, run, door_copy: DoorCopy(door_copy) });
    harness.receive(door, 1000 + id, 5_000_000, PeerRequest::Transact { shard: 0, message });
}

fn append_here(harness: &Harness, name: &'static str) -> Pending {
    harness.request(Request::Run(Box::new(run(&["APPEND", name, "v"]))))
}

/// Returns the keys of each `Check`.
fn checked(sent: &[Sent]) -> Vec<Vec<gramme_core::Key>> {
    let keys = |one: &Sent| {
        if let Body::Request(PeerRequest::Check { keys }) = &one.body { Some(keys.clone()) } else { None }
    };
    sent.iter().filter_map(keys).collect()
}

/// Replies to each `Check` that the home has no record. Returns what the node sends next.
fn confirm_absence(harness: &Harness, sent: &[Sent]) -> Vec<Sent> {
    for one in sent {
        if let Body::Request(PeerRequest::Check { keys }) = &one.body {
            harness.reply(one, PeerReply::Checked { latest: vec![Latest::Nothing; keys.len()] });
        }
    }
    harness.take_sent()
}

/// Has two local commands wait for a first one, so that they share a round. Returns them, and the `Check` of that round.
fn coalesce(harness: &Harness, names: [&'static str; 2]) -> ([Pending; 2], Vec<Sent>) {
    let _first = append_here(harness, "first");
    let first_check = harness.take_sent();
    let pending = names.map(|name| append_here(harness, name));
    assert!(checked(&harness.take_sent()).is_empty());
    let (merges, rest): (Vec<Sent>, Vec<Sent>) =
        confirm_absence(harness, &first_check).into_iter().partition(|one| kind_of(&one.body) == "merge");
    merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
    (pending, rest)
}

fn has_appended(pending: &Pending) -> bool {
    !pending.is_pending()
        && matches!(pending.response(), Response::Ran(ran) if ran.replies == [Reply::Integer(1)])
}

#[test]
fn commands_that_wait_together_share_a_check_and_a_batch() {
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

#[test]
fn a_silent_door_does_not_hold_up_the_next_round() {
    let harness = primary();
    let is_proposed_to = |door| {
        let receiver = |one: &Sent| {
            find(std::slice::from_ref(one), |message| {
                matches!(message, Transact::Propose { .. }).then_some(())
            })
        };
        harness.take_sent().iter().filter_map(receiver).any(|(to, ())| to == door)
    };
    append_from(&harness, harness.list[1], 1, "a", Latest::Nothing);
    assert!(is_proposed_to(harness.list[1]));
    append_from(&harness, harness.list[2], 2, "b", Latest::Nothing);
    harness.pass_ms(20);
    assert!(is_proposed_to(harness.list[2]));
}

#[test]
fn each_key_is_compared_with_the_copy_of_its_own_door() {
    let harness = primary();
    append_from(&harness, harness.list[1], 1, "first", Latest::Nothing);
    append_from(&harness, harness.list[1], 2, "a", Latest::Nothing);
    append_from(&harness, harness.list[2], 3, "b", Latest::Write(Dot::new(Incarnation(7), 1)));
    harness.take_sent();
    harness.pass_ms(20);
    let read = |one: &Sent| {
        if let Body::Request(PeerRequest::Read { key, .. }) = &one.body { Some(key.clone()) } else { None }
    };
    let sent = harness.take_sent();
    assert!(checked(&sent).is_empty());
    assert_eq!(
        sent.iter().filter_map(read).collect::<std::collections::BTreeSet<_>>(),
        [redis_key("b")].into()
    );
}
