//! Tests each way in which storing can refuse a change (`docs/storage.md#refused-writes`). Before the commit it fails the whole transaction,
//! and afterwards it refuses nothing.

use crate::ledgers::reply_of_home;
use crate::rounds::{exchange, find, request_lock, round, wall_ms};
use crate::world::*;
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::codec::encode_record;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_core::limits::{CLOCK_INTERVALS_MAX, COLLECTION_BYTES_MAX, SERVED_MAX};
use gramme_core::locks::Address;
use gramme_core::{
    Clock, Context, Dot, Frontier, Incarnation, Key, NodeId, Outcome, Record, RequestId, Stamp,
};
use gramme_node::request::{AdminRequest, Request, Response};
use gramme_node::{Memory, MemoryLimits, Pressure, Probe};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{
    CacheRoom, Capacity, Change, Command, Commit, Latest, Read, Run, Shortage, Transact, Wanted,
};
use gramme_wire::{Body, Failure, Op, PeerReply, PeerRequest, Put, Reason};
use std::sync::Arc;

/// The cap on a collection, into which nine jobs fit.
const CAP_BYTES: u64 = 48_000;
const JOB: [u8; 5_000] = [b'x'; 5_000];

type Condition = (&'static str, fn(&Harness));

fn set_memory(harness: &Harness, pressure: Pressure, cap_bytes: u64) {
    let limits = MemoryLimits { limit_bytes: 6 * cap_bytes, ceiling_bytes: 8 * cap_bytes };
    harness.world.memory.set(Memory { pressure, limits, ..Memory::UNLIMITED });
}

fn report(harness: &Harness, peers: &[NodeId], collection_bytes_max: u64, shortage: Shortage) {
    for &peer in peers {
        let capacity = Capacity { collection_bytes_max, shortage, caches: CacheRoom::Enough };
        exchange(harness, peer, Transact::Capacity(capacity));
    }
}

fn redis_key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}

fn set_bucket(harness: &Harness, change: fn(&mut BucketSettings)) {
    let mut settings = BucketSettings::default_for("default");
    change(&mut settings);
    harness.request(AdminRequest::SetBucket("default".to_owned(), settings).into()).response();
}

fn receive_record(harness: &Harness, name: &str, record: &Record) {
    let merge = PeerRequest::merge(redis_key(name), encode_record(record), None, Frontier::none());
    harness.receive(harness.list[1], 9, 500_000, merge);
}

fn fill_write_queue(harness: &Harness) {
    harness.world.disk.hold_commits(true);
    let record = foreign(9, 1, "v");
    (0..SERVED_MAX).for_each(|_| receive_record(harness, "other", &record));
}

/// Plays peers that decline to be primaries, and reply to each `Merge` with `to_merge`. Returns the other messages of the node.
pub(crate) fn play_peers(harness: &Harness, mut sent: Vec<Sent>, to_merge: &PeerReply) -> Vec<Sent> {
    let mut others = Vec::new();
    for _ in 0..100 {
        for one in std::mem::take(&mut sent) {
            let Body::Request(request) = &one.body else { continue };
            match request {
                PeerRequest::Merge { .. } | PeerRequest::MergeBatch { .. } => {
                    harness.reply(&one, to_merge.clone())
                }
                PeerRequest::MergeCommitted { .. } => harness.reply(&one, PeerReply::Merge),
                PeerRequest::Read { .. } => harness.reply(&one, read_reply(&Record::new())),
                PeerRequest::Check { keys } => {
                    harness.reply(&one, PeerReply::Checked { latest: vec![Latest::Nothing; keys.len()] })
                }
                PeerRequest::Transact { message, .. } if let Some(reply) = reply_to(message) => {
                    sent.extend(exchange(harness, one.to, reply));
                }
                _ => others.push(one),
            }
        }
        harness.pass_ms(1);
        sent.extend(harness.take_sent());
    }
    others
}

fn reply_to(message: &Transact) -> Option<Transact> {
    match message {
        Transact::Recover(recover) => {
            Some(Transact::Recovered { clock: Stamp(0), terms: vec![(PARTITION, recover.terms[0].1, None)] })
        }
        Transact::Ledger(message) => reply_of_home(message, Default::default()).map(Into::into),
        Transact::Lock(lock) => Some(Transact::Moved {
            owner: lock.owner,
            keys: lock.keys.iter().map(|wanted| wanted.key.clone()).collect(),
            to: None,
        }),
        _ => None,
    }
}

/// Splits a command at its spaces. The word `JOB` stands for a large value.
pub(crate) fn command(line: &str) -> Command {
    let word = |word: &str| Bytes::copy_from_slice(if word == "JOB" { &JOB } else { word.as_bytes() });
    Command::new(0, line.split(' ').map(word).collect())
}

/// Runs a transaction, and returns its last reply.
pub(crate) fn transact(harness: &Harness, lines: &[&str]) -> Result<Reply, Failure> {
    let run = Run::multi(lines.iter().copied().map(command).collect(), Vec::new());
    let pending = harness.request(Request::Run(Box::new(run)));
    play_peers(harness, Vec::new(), &PeerReply::Merge);
    match pending.response() {
        Response::Ran(mut ran) => Ok(ran.replies.pop().unwrap()),
        Response::Failed(failure) => Err(*failure),
        other => panic!("{other:?}"),
    }
}

fn assert_refused_whole(harness: &Harness, lines: &[&str], case: &str) -> Reason {
    let rows = || harness.world.disk.rows(&PARTITION.0.to_be_bytes());
    let before = rows();
    let failure = transact(harness, lines).expect_err(case);
    assert_eq!(failure.outcome, Outcome::NotApplied, "{case}: {failure}");
    assert!(!before.is_empty() && rows() == before, "{case}: a part was stored");
    failure.reason
}

const SHORTAGES: [Condition; 5] = [
    ("memory full", |harness| set_memory(harness, Pressure::Full, CAP_BYTES)),
    ("memory critical", |harness| set_memory(harness, Pressure::Critical, CAP_BYTES)),
    ("disk low", |harness| harness.world.disk.run_short(true)),
    ("memory of the peers", |harness| {
        report(harness, &harness.others(), CAP_BYTES, Shortage::MemoryCritical)
    }),
    ("disks of the peers", |harness| report(harness, &harness.others(), CAP_BYTES, Shortage::DiskFull)),
];

const LIMITS: [Condition; 5] = [
    ("memory exhausted", |harness| set_memory(harness, Pressure::Exhausted, CAP_BYTES)),
    ("cap of the primary", |harness| set_memory(harness, Pressure::Normal, 9_000)),
    ("cap of another home", |harness| report(harness, &harness.list[2..3], 9_000, Shortage::None)),
    ("value size", |harness| set_bucket(harness, |settings| settings.value_bytes_max = 2_000)),
    ("write queue", fill_write_queue),
];

#[test]
fn every_limit_refuses_a_whole_transaction_before_its_commit() {
    let others: [Condition; 4] = [
        ("broken disk", |harness| {
            harness.world.disk.break_commits();
            receive_record(harness, "other", &foreign(9, 1, "v"));
        }),
        ("context required", |harness| set_bucket(harness, |settings| settings.require_context = true)),
        ("too few nodes", |harness| harness.lose(&harness.others())),
        ("clock", |harness| {
            let mut record = foreign(9, 1, "v");
            let dots = (0..CLOCK_INTERVALS_MAX as u64).map(|n| Dot::new(Incarnation(9), 2 * n + 1).into());
            record.clock = Clock::from_intervals(dots);
            receive_record(harness, "state", &record);
        }),
    ];
    for (case, impose) in SHORTAGES.into_iter().chain(LIMITS).chain(others) {
        let harness = Harness::at_home();
        transact(&harness, &["RPUSH todo a b"]).unwrap();
        impose(&harness);
        assert_refused_whole(&harness, &["LPOP todo", "RPUSH done JOB JOB", "SET state done"], case);
    }
}

/// A command that does not read the old value used to be measured against an empty one.
#[test]
fn every_shortage_allows_an_overwrite_that_is_no_larger() {
    let overwrites = [
        "SET k VALUE",
        "SET k VALUE XX",
        "SET k VALUE GET",
        "SET k VALUE KEEPTTL",
        "SETEX k 900 VALUE",
        "PSETEX k 900000 VALUE",
        "MSET k VALUE",
        "GETSET k VALUE",
    ];
    for (case, impose) in SHORTAGES {
        let harness = Harness::at_home();
        transact(&harness, &["SET k 1234"]).unwrap();
        impose(&harness);
        for overwrite in overwrites {
            assert_refused_whole(&harness, &[&overwrite.replace("VALUE", "larger")], case);
            let result = transact(&harness, &[&overwrite.replace("VALUE", "same")]);
            assert!(result.is_ok(), "{case}, {overwrite}: {result:?}");
        }
        assert_eq!(transact(&harness, &["SET k s", "GET k"]), Ok(Reply::Value("s".into())), "{case}");
    }
}

#[test]
fn the_fixed_limit_of_a_collection_refuses_a_whole_transaction() {
    let harness = Harness::at_home();
    transact(&harness, &["RPUSH todo a b"]).unwrap();
    let too_many = " JOB".repeat(COLLECTION_BYTES_MAX as usize / JOB.len() + 1);
    let reason = assert_refused_whole(&harness, &["LPOP todo", &format!("RPUSH done{too_many}")], "64 MiB");
    assert!(matches!(&reason, Reason::Invalid(message) if message.contains("at most")), "{reason:?}");
}

#[test]
fn a_key_that_cannot_be_read_refuses_a_whole_transaction() {
    let unreadable: [Condition; 2] = [
        ("damaged row", |harness| harness.world.disk.corrupt("done")),
        ("no memory to load it", |harness| {
            let limits = MemoryLimits { limit_bytes: 100 * CAP_BYTES, ceiling_bytes: 100 * CAP_BYTES };
            harness.world.memory.set(Memory { used_bytes: 99 * CAP_BYTES, limits, ..Memory::UNLIMITED });
        }),
    ];
    for (case, impose) in unreadable {
        let harness = Harness::at_only_home();
        transact(&harness, &["RPUSH todo a b", &format!("RPUSH done{}", " JOB".repeat(20))]).unwrap();
        let harness = harness.restarted();
        impose(&harness);
        let reason = assert_refused_whole(&harness, &["LPOP todo", "RPUSH done a"], case);
        assert!(matches!(reason, Reason::Damaged | Reason::OutOfMemory(_)), "{case}: {reason:?}");
    }
}

#[test]
fn a_move_into_a_list_at_its_cap_keeps_the_job() {
    let harness = Harness::at_home();
    set_memory(&harness, Pressure::Normal, CAP_BYTES);
    transact(&harness, &["RPUSH todo JOB", &format!("RPUSH done{}", " JOB".repeat(9))]).unwrap();
    for line in ["LMOVE todo done LEFT RIGHT", "EVAL return(redis.call('RPOPLPUSH','todo','done')) 0"] {
        assert!(matches!(assert_refused_whole(&harness, &[line], line), Reason::OutOfMemory(_)));
    }
}

#[test]
fn a_fallback_refuses_a_whole_transaction_that_it_cannot_keep() {
    use_eventual_buckets();
    let harness = Harness::at_fallback();
    harness.lose(&harness.list[..3]);
    harness.pass_ms(400);
    transact(&harness, &["SET a 1", "SET count 1"]).unwrap();
    set_memory(&harness, Pressure::Full, CAP_BYTES);
    assert_refused_whole(&harness, &["DEL a", "INCR count"], "an increment that needs no space");
    set_memory(&harness, Pressure::Normal, CAP_BYTES);
    let half_the_limit = "x".repeat(600_000);
    transact(&harness, &[&format!("MSET b {half_the_limit} c {half_the_limit}")]).unwrap();
    assert_eq!(assert_refused_whole(&harness, &["SET a 2", "SET b 2"], "hints"), Reason::HintsFull);
}

/// Lets a remote round lock a list, and commit two jobs to it after `meanwhile`. Returns the primary's result.
fn commit_after(
    harness: &Harness,
    meanwhile: fn(&Harness),
    to_merge: &PeerReply,
) -> Result<(), Box<Failure>> {
    let (owner, key) = (round(harness), redis_key("done"));
    let wanted = Wanted {
        partition: PARTITION,
        key: key.clone(),
        read: Read::Nothing,
        base: None,
        latest: Latest::Unknown,
    };
    request_lock(harness, owner, vec![wanted], Stamp(0));
    meanwhile(harness);
    let list =
        ["1", "2"].map(|name| Edit { name: name.into(), to: EditOp::Value(Bytes::from_static(&JOB)) }).into();
    let op = Op::edit(Edits { kind: Kind::List, clears: false, list });
    let put = Put { context: Some(Context::blind()), ..Put::with_op(key, op, RequestId(77)) };
    let primary = Address { node: harness.list[0], shard: 0 };
    let changes =
        vec![Arc::new(Change { partition: PARTITION, put, primary, needs_majority: true, id: None })];
    let (stamp, now_ms) = (Stamp::from_ms(wall_ms(harness)), wall_ms(harness));
    let commit = Commit { owner, stamp, now_ms, changes, again: None, is_last: true, batch: 0 };
    let sent = exchange(harness, owner.executor.node, Transact::Commit(commit));
    harness.world.disk.hold_commits(false);
    let result =
        |message| if let Transact::Committed { mut results, .. } = message { results.pop() } else { None };
    let (_, (_, result)) = find(&play_peers(harness, sent, to_merge), result).unwrap();
    result.map(drop)
}

#[test]
fn no_limit_refuses_a_change_whose_lock_was_granted_before() {
    let others: [Condition; 2] = [
        ("bucket mode", |harness| set_bucket(harness, |settings| settings.mode = Mode::Siblings)),
        ("an unlocked put of a string", |harness| receive_record(harness, "done", &foreign(9, 1, "text"))),
    ];
    for (case, impose) in SHORTAGES.into_iter().chain(LIMITS).chain(others) {
        assert_eq!(commit_after(&Harness::at_home(), impose, &PeerReply::Merge), Ok(()), "{case}");
    }
}

#[test]
fn only_as_many_full_homes_use_their_reserve_as_the_quorum_needs() {
    for reason in [Reason::OutOfMemory("full".to_owned()), Reason::Disk("full".to_owned())] {
        let harness = Harness::at_home();
        assert_eq!(commit_after(&harness, |_| {}, &refuse(reason)), Ok(()));
        assert_eq!(harness.world.probed(Probe::ReserveAsked), 1);
    }
}

#[test]
fn a_full_home_stores_a_committed_change() {
    for (case, impose) in &SHORTAGES[..3] {
        let harness = Harness::at_second_home();
        impose(&harness);
        let (record, sender_frontier, changes) =
            (encode_record(&foreign(9, 1, "v")), Frontier::none(), Bytes::new());
        let merge = PeerRequest::MergeCommitted {
            key: key("k"),
            record,
            hint_for: None,
            sender_frontier,
            layout_version: 0,
            changes,
        };
        harness.receive(harness.list[0], 9, 500_000, merge);
        assert_eq!(values_of(&harness.peer_read("k").1), ["v"], "{case}");
    }
}

#[test]
fn a_full_stream_is_drained_under_every_shortage() {
    let caps: [Condition; 2] = [
        ("the cap alone", |_| {}),
        ("a lowered cap", |harness| set_memory(harness, Pressure::Normal, CAP_BYTES / 3)),
    ];
    for (case, impose) in SHORTAGES.into_iter().chain(caps) {
        let harness = Harness::at_home();
        set_memory(&harness, Pressure::Normal, CAP_BYTES);
        transact(&harness, &["XADD jobs 1-* job JOB"; 9]).unwrap();
        impose(&harness);
        assert_refused_whole(&harness, &["XADD jobs 1-* job JOB"], case);
        transact(&harness, &["XGROUP CREATE jobs group 0"]).expect(case);
        let finish_one = "EVAL local\tid=redis.call('XAUTOCLAIM','jobs','group','successor',0,0,'COUNT',1,'JUSTID')[2][1];\
            return(redis.call('XACK','jobs','group',id)+redis.call('XDEL','jobs',id)) 1 jobs";
        let mut unread = 9;
        while unread > 0 {
            let read = transact(
                &harness,
                &["XREADGROUP GROUP group worker STREAMS jobs >", "XPENDING jobs group - + 9"],
            );
            let Ok(Reply::Array(pending)) = read else { panic!("{case}: {read:?}") };
            assert!(!pending.is_empty(), "{case}");
            assert_eq!(transact(&harness, &vec![finish_one; pending.len()]), Ok(Reply::Integer(2)), "{case}");
            unread -= pending.len();
        }
    }
}

#[test]
fn a_full_node_moves_jobs_and_an_exhausted_one_still_pops_them() {
    let harness = Harness::at_home();
    transact(&harness, &["RPUSH todo a b", "SET state 1"]).unwrap();
    set_memory(&harness, Pressure::Full, CAP_BYTES);
    assert_eq!(transact(&harness, &["LMOVE todo active LEFT RIGHT"]), Ok(Reply::Value("a".into())));
    set_memory(&harness, Pressure::Critical, CAP_BYTES);
    assert_refused_whole(&harness, &["LMOVE todo active LEFT RIGHT"], "a move");
    set_memory(&harness, Pressure::Exhausted, CAP_BYTES);
    assert_refused_whole(&harness, &["LPOP todo", "DEL state"], "a delete");
    assert_eq!(transact(&harness, &["LPOP todo"]), Ok(Reply::Value("b".into())));
}
