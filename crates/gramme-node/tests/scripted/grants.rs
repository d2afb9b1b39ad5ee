//! Tests how a primary reads the keys that it grants.

use crate::rounds::{
    accept_term, exclusive_lock, find, granted_in, recover_in, request_lock, round, run, wanted,
};
use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::locks::Owner;
use gramme_core::{Frontier, Key, NodeId, Record, Stamp};
use gramme_node::env::Event;
use gramme_node::request::Request;
use gramme_wire::transact::{DoorCopy, FirstAttempt, Latest, Lock, Read, Transact, Wanted};
use gramme_wire::{Body, PeerReply, PeerRequest};
use std::collections::BTreeSet;
use std::sync::Arc;

fn redis_key() -> Key {
    Key::new("default", b"k").unwrap()
}

fn with_cached_key(harness: Harness) -> Harness {
    harness.receive(
        harness.list[2],
        1,
        500_000,
        PeerRequest::Read { key: redis_key(), have: None, base: None },
    );
    harness.take_sent();
    harness
}

/// Returns a primary that has caught up.
fn primary() -> Harness {
    let harness = with_cached_key(Harness::at_home());
    let owner = round(&harness);
    granted_in(&request_lock(&harness, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0))).unwrap();
    deliver(&harness, owner.executor.node, Transact::Release { owner });
    harness
}

fn deliver(harness: &Harness, from: NodeId, message: Transact) {
    let request = PeerRequest::Transact { shard: 0, message: Box::new(message) };
    harness.receive(from, harness.world.now_ms(), 10_000_000, request);
}

fn shared_lock(owner: Owner, read: Read) -> Lock {
    Lock { exclusive: false, ..exclusive_lock(owner, wanted(read, Latest::Unknown)) }
}

/// Returns the kinds of messages that a primary sends first for a run from the node at `door` in the preference list.
fn first_messages(door: usize, copy: Latest) -> Vec<&'static str> {
    let harness = primary();
    let run = Arc::new(run(&["STRLEN", "k"]));
    let message = Transact::Run {
        id: 1,
        queue: Some(redis_key()),
        run,
        door_copy: DoorCopy(copy),
        first_attempt: FirstAttempt::NONE,
    };
    deliver(&harness, harness.list[door], message);
    harness.pass_ms(1);
    accept_term(&harness, Stamp(0)).iter().map(|sent| kind_of(&sent.body)).collect()
}

#[test]
fn a_door_that_is_a_home_sends_its_latest_write_with_a_run() {
    let harness = with_cached_key(Harness::at_second_home());
    let _reply = harness.request(Request::Run(Box::new(run(&["APPEND", "k", "v"]))));
    let copy = |message| if let Transact::Run { door_copy, .. } = message { Some(door_copy) } else { None };
    assert_eq!(find(&harness.take_sent(), copy), Some((harness.list[0], DoorCopy(Latest::Nothing))));
}

#[test]
fn only_the_copy_of_a_door_that_is_a_home_saves_the_check() {
    assert!(!first_messages(1, Latest::Nothing).contains(&"check"));
    assert_eq!(first_messages(1, Latest::Unknown), ["check"]);
    assert_eq!(first_messages(3, Latest::Nothing), ["check"]);
}

#[test]
fn a_primary_reads_from_a_quorum_if_it_lacks_the_latest_write_of_the_door() {
    let unknown = foreign(7, 1, "v").siblings()[0].dot;
    assert_eq!(first_messages(1, Latest::Write(unknown)), ["read"]);
}

/// Regression test: an APPEND overwrote a write that had come across a one-way cut while the primary waited for a silent home.
#[test]
fn a_grant_has_the_writes_that_have_arrived_during_its_read() {
    let harness = primary();
    let (old, new) = (foreign(7, 1, "old"), foreign(8, 2, "new"));
    let owner = Owner { round: 2, ..round(&harness) };
    deliver(
        &harness,
        owner.executor.node,
        Transact::Lock(exclusive_lock(owner, wanted(Read::Value, Latest::Unknown))),
    );
    let mut arriving = Some(PeerRequest::merge(key("k"), encode_record(&new), None, Frontier::none()));
    let granted = (0..1000).find_map(|_| {
        harness.pass_ms(1);
        let sent = harness.take_sent();
        for read in sent.iter().filter(|one| kind_of(&one.body) == "read") {
            arriving.take().into_iter().for_each(|merge| harness.receive(harness.list[2], 1, 500_000, merge));
            harness.reply(read, read_reply(&old));
        }
        granted_in(&sent)
    });
    assert!(granted.unwrap().grants[0].1.as_ref().unwrap().clock.covers(new.siblings()[0].dot));
}

/// Regression test: after a read error, two homes that had been away made the quorum, and an APPEND undid a dozen writes.
#[test]
fn a_primary_that_cannot_read_its_own_copy_asks_the_fallbacks_too() {
    let harness = primary();
    harness.world.disk.corrupt("uncached");
    let (old, new) = (foreign(7, 1, "old"), foreign(8, 2, "new"));
    let owner = Owner { round: 2, ..round(&harness) };
    let mut keys = wanted(Read::Value, Latest::Unknown);
    keys[0].key = key("uncached");
    deliver(&harness, owner.executor.node, Transact::Lock(exclusive_lock(owner, keys)));
    let granted = (0..1000).find_map(|_| {
        harness.pass_ms(1);
        let sent = harness.take_sent();
        for read in sent.iter().filter(|one| kind_of(&one.body) == "read") {
            harness.reply(read, read_reply(if read.to == harness.list[4] { &new } else { &old }));
        }
        granted_in(&sent)
    });
    assert!(granted.unwrap().grants[0].1.as_ref().unwrap().clock.covers(new.siblings()[0].dot));
}

#[test]
fn a_primary_whose_disk_stalls_during_a_read_sends_the_round_to_the_next_home() {
    let harness = primary();
    harness.world.disk.hold_commits(true);
    let _write = harness.request(write(put("k", "v", 1)));
    let owner = Owner { round: 2, ..round(&harness) };
    deliver(&harness, owner.executor.node, Transact::Lock(shared_lock(owner, Read::Value)));
    (0..500).for_each(|_| harness.pass_ms(1));
    let moved = Transact::Moved { owner, keys: vec![key("k")], to: None };
    assert!(find(&harness.take_sent(), |message| (message == moved).then_some(())).is_some());
}

/// The door may come from the other side of a network partition, with writes that the primary lacks.
#[test]
fn a_primary_grants_nothing_for_a_returned_door_until_it_reaches_the_door_itself() {
    let harness = primary();
    let (door, owner) = (harness.list[2], Owner { round: 2, ..round(&harness) });
    harness.lose(&[door]);
    harness.pass_ms(1000);
    harness.take_sent();
    let is_granted_within = |ms| {
        (0..ms).any(|_| {
            harness.pass_ms(1);
            granted_in(&accept_term(&harness, Stamp(0))).is_some()
        })
    };
    let lock = shared_lock(owner, Read::Nothing);
    deliver(&harness, owner.executor.node, Transact::Lock(Lock { returned_doors: vec![(door, 0)], ..lock }));
    assert!(!is_granted_within(50));
    harness.world.unreachable.borrow_mut().clear();
    harness.post(Event::PeerUp(door));
    assert!(is_granted_within(50));
}

/// Regression test: it resigned every 0.3 s for as long as executors named the door, so a grant on a slow disk kept starting over.
#[test]
fn a_primary_starts_a_new_term_only_if_a_door_has_returned_since_its_last() {
    for (returned_ms_ago, starts_term) in [(2000, false), (500, true)] {
        let harness = primary();
        harness.pass_ms(1000);
        harness.take_sent();
        let owner = Owner { round: 2, ..round(&harness) };
        let returned_doors = vec![(harness.list[2], returned_ms_ago)];
        let lock = Lock { returned_doors, ..shared_lock(owner, Read::Nothing) };
        deliver(&harness, owner.executor.node, Transact::Lock(lock));
        harness.pass_ms(1);
        assert_eq!(recover_in(&harness.take_sent()).is_some(), starts_term);
    }
}

#[test]
fn a_value_that_a_slow_primary_has_not_synced_is_shown_once_another_home_has() {
    let record = foreign(7, 1, "v");
    let has_replied = |at_other_homes: &Record| {
        let harness = primary();
        harness.world.disk.hold_commits(true);
        let merge = PeerRequest::merge(redis_key(), encode_record(&record), None, Frontier::none());
        harness.receive(harness.list[1], 9, 500_000, merge);
        let reply = harness.request(Request::Run(Box::new(run(&["STRLEN", "k"]))));
        for _ in 0..450 {
            harness.pass_ms(1);
            for sent in accept_term(&harness, Stamp(0)) {
                match sent.body {
                    Body::Request(PeerRequest::Check { .. }) => {
                        harness.reply(&sent, PeerReply::Checked { latest: vec![Latest::Nothing] })
                    }
                    Body::Request(PeerRequest::Read { .. }) => {
                        harness.reply(&sent, read_reply(at_other_homes))
                    }
                    _ => {}
                }
            }
        }
        !reply.is_pending()
    };
    assert!(has_replied(&record));
    assert!(!has_replied(&Record::new()));
}

/// Has a primary lock 40 keys whose check times out, and answers its reads with this value. Returns how many keys it reads in each step.
fn read_steps(value: &'static str) -> Vec<usize> {
    let harness = primary();
    let owner = Owner { round: 2, ..round(&harness) };
    let with_key =
        |n| Wanted { key: key(&format!("k{n}")), ..wanted(Read::Value, Latest::Unknown).remove(0) };
    let lock =
        Lock { keys: (0..40).map(with_key).collect(), bytes_max: 2 << 20, ..shared_lock(owner, Read::Value) };
    deliver(&harness, owner.executor.node, Transact::Lock(lock));
    let mut steps = Vec::new();
    for _ in 0..500 {
        harness.pass_ms(1);
        let mut keys = BTreeSet::new();
        for sent in harness.take_sent() {
            if let Body::Request(PeerRequest::Read { key, .. }) = &sent.body {
                keys.insert(key.clone());
                harness.reply(&sent, read_reply(&foreign(7, 1, value)));
            }
        }
        steps.extend((!keys.is_empty()).then_some(keys.len()));
    }
    steps
}

/// The replies to 32 concurrent reads used to exhaust the memory of a full node, which then refused even deletes.
#[test]
fn a_primary_reads_large_values_from_other_homes_a_few_at_a_time_and_stops_at_the_limit() {
    assert_eq!(read_steps("small"), [4, 32, 4]);
    assert_eq!(read_steps("x".repeat(300_000).leak()), [4, 3]);
}

/// A short command can have a commit that takes longer than its deadline allows for. Its locks used to end in the middle of it.
#[test]
fn a_large_commit_keeps_its_locks_for_as_long_as_its_size_needs() {
    let harness = primary();
    let request = |round: u64| {
        let owner = Owner { round, age: Stamp(round << 50), ..crate::rounds::round(&harness) };
        granted_in(&request_lock(&harness, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0))).is_some()
    };
    assert!(request(2));
    deliver(&harness, round(&harness).executor.node, Transact::Busy { ms: 25_000 });
    (0..200).for_each(|_| harness.pass_ms(100));
    harness.take_sent();
    assert!(!request(3), "the lock has outlasted the deadline of 10 s, and the 5 s for a commit");
}
