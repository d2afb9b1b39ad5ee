//! Tests rules of rounds whose violation the simulator's clients rarely or never see, because a second rule usually masks it.

use crate::ledgers::play_ledger;
use crate::world::*;
use bytes::Bytes;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Clock, Key, NodeId, Sibling, Stamp};
use gramme_node::Event;
use gramme_node::request::Request;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{
    Change, Command, Commit, DoorCopy, FirstAttempt, Grant, Granted, Latest, Lock, Read, Recover, Run,
    TakeoverPolicy, Transact, Wanted,
};
use gramme_wire::{Body, PeerRequest};
use std::sync::Arc;

/// Delivers a peer's message, and lets a millisecond pass. Returns everything that the node has sent since the last check.
pub(crate) fn exchange(harness: &Harness, from: NodeId, message: Transact) -> Vec<Sent> {
    let request = PeerRequest::Transact { shard: 0, message: Box::new(message) };
    harness.receive(from, harness.world.now_ms(), 500_000, request);
    harness.pass_ms(1);
    harness.take_sent()
}

/// Returns the first message about rounds that `pick` accepts, with its receiver.
pub(crate) fn find<T>(sent: &[Sent], pick: impl Fn(Transact) -> Option<T>) -> Option<(NodeId, T)> {
    sent.iter().find_map(|one| match &one.body {
        Body::Request(PeerRequest::Transact { message, .. }) => Some((one.to, pick((**message).clone())?)),
        _ => None,
    })
}

fn lock_in(sent: &[Sent]) -> Lock {
    find(sent, |message| if let Transact::Lock(lock) = message { Some(lock) } else { None }).unwrap().1
}

pub(crate) fn recover_in(sent: &[Sent]) -> Option<(NodeId, Recover)> {
    find(sent, |message| if let Transact::Recover(recover) = message { Some(recover) } else { None })
}

pub(crate) fn wall_ms(harness: &Harness) -> u64 {
    WALL_MS + harness.world.now_ms()
}

/// A round whose executor is not a home.
pub(crate) fn round(harness: &Harness) -> Owner {
    Owner {
        age: Stamp::from_ms(WALL_MS),
        executor: Address { node: harness.list[3], shard: 0 },
        round: 1,
        attempt: 0,
    }
}

/// Returns a primary's message that grants all these keys alike.
pub(crate) fn granted(
    harness: &Harness,
    owner: Owner,
    keys: impl IntoIterator<Item = Key>,
    grant: &Grant,
) -> Granted {
    let (now_ms, grants) = (wall_ms(harness), keys.into_iter().map(|key| (key, Ok(grant.clone()))).collect());
    Granted { owner, clock: Stamp(0), now_ms, batch: 0, is_too_large: false, number: None, grants }
}

/// Makes that round lock `k`, for which the node must become the primary. The members accept its term with `clock`.
fn lock_at_new_primary(harness: &Harness, clock: Stamp) -> Granted {
    granted_in(&request_lock(harness, round(harness), wanted(Read::Nothing, Latest::Unknown), clock)).unwrap()
}

pub(crate) fn wanted(read: Read, latest: Latest) -> Vec<Wanted> {
    vec![Wanted { partition: PARTITION, key: key("k"), read, base: None, latest }]
}

pub(crate) fn exclusive_lock(owner: Owner, keys: Vec<Wanted>) -> Lock {
    Lock {
        owner,
        exclusive: true,
        is_slow: false,
        insist: TakeoverPolicy::No,
        r: None,
        w: None,
        bytes_max: 1 << 20,
        returned_doors: Vec::new(),
        keys,
    }
}

/// Returns what the node has sent once it is the primary.
pub(crate) fn request_lock(harness: &Harness, owner: Owner, keys: Vec<Wanted>, clock: Stamp) -> Vec<Sent> {
    let lock = exclusive_lock(owner, keys);
    let request = PeerRequest::Transact { shard: 0, message: Box::new(Transact::Lock(lock)) };
    harness.receive(owner.executor.node, harness.world.now_ms(), 10_000_000, request);
    harness.pass_ms(1);
    accept_term(harness, clock)
}

/// If the node has started a term, the members accept it with `clock`. Returns what the node has sent since.
pub(crate) fn accept_term(harness: &Harness, clock: Stamp) -> Vec<Sent> {
    let sent = harness.take_sent();
    play_ledger(harness, accept_only_term(harness, sent, clock))
}

/// Like [`accept_term`], but no home has promised the term yet.
pub(crate) fn accept_only_term(harness: &Harness, sent: Vec<Sent>, clock: Stamp) -> Vec<Sent> {
    let Some((_, recover)) = recover_in(&sent) else { return sent };
    let terms = recover.terms.into_iter().map(|(partition, term)| (partition, term, None)).collect();
    let accepted = Transact::Recovered { clock, terms };
    harness.others().into_iter().flat_map(|member| exchange(harness, member, accepted.clone())).collect()
}

pub(crate) fn granted_in(sent: &[Sent]) -> Option<Granted> {
    find(sent, |message| if let Transact::Granted(granted) = message { Some(granted) } else { None })
        .map(|(_, granted)| granted)
}

/// That round's commit, which sets `k` at this primary.
pub(crate) fn commit(harness: &Harness, primary: NodeId, stamp: Stamp) -> Transact {
    let change = Change {
        partition: PARTITION,
        put: put("k", "v", 1),
        primary: Address { node: primary, shard: 0 },
        needs_majority: true,
        id: None,
    };
    let (owner, changes) = (round(harness), vec![Arc::new(change)]);
    Transact::Commit(Commit {
        owner,
        stamp,
        now_ms: stamp.ms(),
        changes,
        again: None,
        is_last: true,
        batch: 0,
    })
}

pub(crate) fn run(words: &[&'static str]) -> Run {
    Run::pipeline(vec![Command::new(0, words.iter().map(|word| Bytes::from(*word)).collect())])
}

/// A pipeline on two keys, which is no transaction.
pub(crate) fn two_sets() -> Run {
    Run::pipeline(
        [["SET", "a", "1"], ["SET", "b", "2"]].iter().flat_map(|words| run(words).commands).collect(),
    )
}

#[test]
fn a_new_primary_stamps_later_than_the_members_that_accept_its_term() {
    let harness = Harness::at_home();
    let ahead = Stamp::from_ms(wall_ms(&harness) + 300);
    assert!(lock_at_new_primary(&harness, ahead).clock >= ahead);
}

#[test]
fn a_primary_accepts_the_next_term_only_once_its_locks_have_ended() {
    let harness = Harness::at_home();
    let (owner, candidate) = (lock_at_new_primary(&harness, Stamp(0)).owner, harness.list[1]);
    let terms = vec![(PARTITION, Term { number: 9, node: candidate, layout: 0 })];
    let recover = Transact::Recover(Recover { terms, lost: Vec::new(), waits_for_lost: false });
    let accepts = |sent: &[Sent]| {
        find(sent, |message| matches!(message, Transact::Recovered { .. }).then_some(())).is_some()
    };
    let sent = exchange(&harness, candidate, recover.clone());
    assert!(!accepts(&sent));
    assert!(find(&sent, |message| (message == Transact::Wound { owner }).then_some(())).is_some());
    exchange(&harness, owner.executor.node, Transact::Release { owner });
    assert!(accepts(&exchange(&harness, candidate, recover)));
}

#[test]
fn a_member_that_returns_hears_of_the_terms_that_were_served_without_it() {
    let harness = Harness::at_home();
    lock_at_new_primary(&harness, Stamp(0));
    let member = harness.list[1];
    harness.post(Event::PeerDown(member));
    harness.post(Event::PeerUp(member));
    let (to, recover) = recover_in(&harness.take_sent()).unwrap();
    assert_eq!((to, recover.lost), (member, vec![member]));
}

#[test]
fn a_change_has_the_stamp_of_its_round_however_late_it_is_stored() {
    let harness = Harness::at_home();
    let granted = lock_at_new_primary(&harness, Stamp(0));
    let stamp = Stamp::from_ms(wall_ms(&harness));
    harness.pass_ms(15);
    let sent = exchange(&harness, granted.owner.executor.node, commit(&harness, harness.list[0], stamp));
    let merge = sent.iter().find(|one| matches!(one.body, Body::Request(PeerRequest::Merge { .. })));
    assert_eq!(record_in(merge.unwrap()).siblings()[0].stamp, stamp);
}

#[test]
fn a_wounded_round_begins_again_with_its_old_age() {
    let harness = Harness::at_second_home();
    let _reply = harness.request(Request::Run(Box::new(run(&["MSET", "a", "1", "b", "2"]))));
    let first = lock_in(&harness.take_sent()).owner;
    let second = lock_in(&exchange(&harness, harness.list[0], Transact::Wound { owner: first })).owner;
    assert_eq!(second, Owner { attempt: 1, ..first });
}

#[test]
fn a_script_runs_again_if_a_value_expires_while_it_waits_for_another_lock() {
    let harness = Harness::at_second_home();
    let (primary, door) = (harness.list[0], harness.list[3]);
    let grant = |lock: Lock, value: Option<Sibling>| {
        let tag = value.as_ref().map(|_| 1);
        let grant = Grant {
            read: Read::Value,
            value,
            changes: Bytes::new(),
            tag,
            clock: Clock::default(),
            refusal: None,
            id: None,
            lacks_majority: false,
        };
        let granted = granted(&harness, lock.owner, [lock.keys[0].key.clone()], &grant);
        exchange(&harness, primary, Transact::Granted(granted))
    };
    let script = "return redis.call('EXISTS', KEYS[1]) + redis.call('EXISTS', 'undeclared')";
    let run = Arc::new(run(&["EVAL_RO", script, "1", "lease"]));
    let lease_lock = lock_in(&exchange(
        &harness,
        door,
        Transact::Run {
            id: 1,
            queue: None,
            run,
            door_copy: DoorCopy::UNKNOWN,
            first_attempt: FirstAttempt::NONE,
        },
    ));
    let lease = Sibling {
        stamp: Stamp::from_ms(wall_ms(&harness)),
        ttl_ms: 10,
        ..foreign(7, 1, "held").siblings()[0].clone()
    };
    let other_lock = lock_in(&grant(lease_lock, Some(lease)));
    harness.pass_ms(15);
    let replies = |message| {
        if let Transact::Ran { result, .. } = message { Some(result.unwrap().replies) } else { None }
    };
    assert_eq!(find(&grant(other_lock, None), replies), Some((door, vec![Reply::Integer(0)])));
}

#[test]
fn a_primary_keeps_reading_while_overloaded_homes_answer_only_pings() {
    let harness = Harness::at_home();
    request_lock(&harness, round(&harness), wanted(Read::Value, Latest::Unknown), Stamp(0));
    harness.pass_ms(1_400);
    let sent = harness.take_sent();
    assert!(granted_in(&sent).is_none(), "a failed grant would fail all commands of the round");
    let is_heartbeat = |message| matches!(message, Transact::Blocked { .. }).then_some(());
    assert!(find(&sent, is_heartbeat).is_some(), "the executor need not repeat its request");
    let record = foreign(7, 1, "value");
    for read in sent.iter().filter(|one| kind_of(&one.body) == "read" && harness.list[1..3].contains(&one.to))
    {
        harness.reply(read, read_reply(&record));
    }
    harness.pass_ms(1);
    let (_, grant) = granted_in(&harness.take_sent()).unwrap().grants.remove(0);
    assert_eq!(grant.unwrap().value.unwrap().dot, record.siblings()[0].dot);
}

#[test]
fn an_executor_that_is_a_home_spares_the_primary_its_check() {
    let sent_for = |executor: usize, latest| {
        let harness = Harness::at_home();
        let owner = Owner { executor: Address { node: harness.list[executor], shard: 0 }, ..round(&harness) };
        let sent = request_lock(&harness, owner, wanted(Read::Value, latest), Stamp(0));
        let has_sent = |kind| sent.iter().any(|one| kind_of(&one.body) == kind);
        (has_sent("check"), has_sent("read"), granted_in(&sent).is_some())
    };
    let unseen = Latest::Write(foreign(7, 1, "put over HTTP").siblings()[0].dot);
    assert_eq!(sent_for(1, Latest::Nothing), (false, false, true));
    assert_eq!(sent_for(1, unseen), (false, true, false), "the primary fetches what it lacks");
    assert_eq!(sent_for(3, Latest::Nothing), (true, false, false), "that node is no home");
}

#[test]
fn a_commit_that_was_lost_on_its_way_goes_to_the_same_primary_again() {
    let harness = Harness::at_fallback();
    let _reply = harness.request(Request::Run(Box::new(two_sets())));
    let lock = lock_in(&harness.take_sent());
    let (value, changes, tag, clock, refusal, id) = Default::default();
    let grant = Grant { read: Read::Nothing, value, changes, tag, clock, refusal, id, lacks_majority: false };
    let granted = granted(&harness, lock.owner, lock.keys.iter().map(|wanted| wanted.key.clone()), &grant);
    exchange(&harness, harness.list[0], Transact::Granted(granted));
    harness.pass_ms(1_400);
    let is_resent =
        |message| matches!(message, Transact::Commit(Commit { again: Some(_), .. })).then_some(());
    assert_eq!(find(&harness.take_sent(), is_resent), Some((harness.list[0], ())));
}
