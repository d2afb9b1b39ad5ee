//! Tests a strict bucket that has one home. The simulator tests those with several.

use crate::world::{Harness, foreign};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::{Content, Dot, Incarnation, Key, PartitionId, Record};
use gramme_node::request::{AdminRequest, Request, Response, Restore};
use gramme_node::rows::{KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_RAFT_LOG, KIND_STRICT_BUCKET, key_row};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::strict::{BucketRow, RowValue, Stage};
use gramme_wire::transact::{Command, Run};
use gramme_wire::{Failure, Reason};

pub(crate) fn started(memory: MemoryEngine) -> Harness {
    let harness = Harness::only_member(memory);
    harness.pass_ms(1_000);
    let response = call(&harness, AdminRequest::MakeStrict("redis-db-1".to_owned()).into());
    assert!(matches!(response, Response::Published), "{response:?}");
    harness.pass_ms(2_000);
    harness
}

pub(crate) fn call(harness: &Harness, request: Request) -> Response {
    let pending = harness.request_fresh(request);
    while pending.is_pending() {
        harness.pass_ms(1);
    }
    pending.response()
}

pub(crate) fn command(database: u8, line: &str) -> Command {
    Command::new(database, line.split(' ').map(|word| Bytes::from(word.to_owned())).collect())
}

fn send(harness: &Harness, run: Run) -> Result<Reply, Failure> {
    match call(harness, Request::Run(Box::new(run))) {
        Response::Ran(mut ran) => match ran.replies.pop().unwrap() {
            Reply::Failed(failure) => Err(*failure),
            reply => Ok(reply),
        },
        Response::Failed(failure) => Err(*failure),
        other => panic!("{other:?}"),
    }
}

fn execute(harness: &Harness, line: &str) -> Result<Reply, Failure> {
    send(harness, Run::pipeline(vec![command(1, line)]))
}

/// The rows of a round reach the disk with the next entry.
pub(crate) fn execute_and_store(harness: &Harness, line: &str) -> Reply {
    let reply = execute(harness, line).unwrap();
    execute(harness, "DEL nothing").unwrap();
    reply
}

pub(crate) fn rows(harness: &Harness, kind: u8) -> Vec<(Bytes, Bytes)> {
    harness.world.disk.rows(&[0x80, 0, kind])
}

#[test]
fn a_read_deletes_an_expired_value_so_that_no_slower_clock_can_show_it_again() {
    let harness = started(MemoryEngine::new());
    let is_deleted = || {
        decode_record(&rows(&harness, KIND_DATA)[0].1).unwrap().siblings()[0].content == Content::Tombstone
    };
    execute_and_store(&harness, "SET lock mine PX 20");
    harness.pass_ms(30);
    assert!(!is_deleted());
    assert_eq!(execute_and_store(&harness, "EXISTS lock"), Reply::Integer(0));
    assert!(is_deleted());
}

#[test]
fn deleted_and_expired_keys_leave_no_rows_after_a_minute() {
    let harness = started(MemoryEngine::new());
    for line in ["SET unread 1 PX 20", "SADD deleted a", "DEL deleted"] {
        execute(&harness, line).unwrap();
    }
    harness.pass_ms(50_000);
    assert_eq!(rows(&harness, KIND_DATA).len(), 2);
    harness.pass_ms(20_000);
    assert_eq!([rows(&harness, KIND_DATA), rows(&harness, KIND_DUE)], [[], []]);
}

#[test]
fn a_transaction_with_another_database_is_refused_as_a_whole() {
    let harness = started(MemoryEngine::new());
    let run = Run { is_multi: true, ..Run::pipeline(vec![command(1, "SET a 1"), command(2, "SET b 1")]) };
    let failure = send(&harness, run).unwrap_err();
    assert!(failure.to_string().contains("send them separately"), "{failure}");
    assert_eq!(execute(&harness, "EXISTS a"), Ok(Reply::Integer(0)));
}

#[test]
fn a_damaged_record_without_another_copy_fails_only_its_key() {
    let before = started(MemoryEngine::new());
    execute_and_store(&before, "MSET bad 1 good 2");
    let (row, _) = rows(&before, KIND_DATA).into_iter().find(|(row, _)| row.ends_with(b"bad")).unwrap();
    before.world.disk.set_row(row, "garbage".into());
    let harness = started(before.world.disk.memory.clone());
    let replies = ["INCR bad", "INCR good"].map(|line| execute(&harness, line));
    assert!(
        matches!(replies, [Err(Failure { reason: Reason::Disk(_), .. }), Ok(Reply::Integer(3))]),
        "{replies:?}"
    );
}

#[test]
fn the_last_replica_keeps_its_rows_if_its_log_is_damaged_and_a_recovery_serves_them() {
    let before = started(MemoryEngine::new());
    execute_and_store(&before, "SET a 1");
    before.world.disk.set_row(rows(&before, KIND_RAFT_LOG)[1].0.clone(), "garbage".into());
    let harness = started(before.world.disk.memory.clone());
    assert!(execute(&harness, "GET a").unwrap_err().to_string().contains("needs a majority of its homes"));
    assert!(matches!(
        call(&harness, AdminRequest::Recover("redis-db-1".to_owned()).into()),
        Response::Recovered(_)
    ));
    assert_eq!(execute(&harness, "INCR a"), Ok(Reply::Integer(2)));
}

#[test]
fn a_large_collection_is_deleted_by_a_small_entry() {
    let harness = started(MemoryEngine::new());
    let members: Vec<String> = (0..3000).map(|member| member.to_string()).collect();
    execute_and_store(&harness, &format!("SADD large {}", members.join(" ")));
    assert_ne!(rows(&harness, KIND_ELEMENT), []);
    let entries = rows(&harness, KIND_RAFT_LOG).len();
    execute_and_store(&harness, "DEL large");
    assert_eq!(rows(&harness, KIND_ELEMENT), []);
    assert!(rows(&harness, KIND_RAFT_LOG)[entries..].iter().all(|(_, entry)| entry.len() < 1000));
}

#[test]
fn only_an_empty_bucket_becomes_ordinary_again_and_then_leaves_no_rows() {
    let harness = started(MemoryEngine::new());
    let convert_back = || call(&harness, AdminRequest::MakeOrdinary("redis-db-1".to_owned()).into());
    execute(&harness, "SET a 1").unwrap();
    assert!(matches!(convert_back(), Response::Declined(why) if why.contains("redis-db-1 has 1 keys")));
    execute(&harness, "DEL a").unwrap();
    assert!(matches!(convert_back(), Response::Published));
    harness.pass_ms(1_000);
    assert_eq!(harness.world.disk.rows(&[0x80, 0]), []);
    assert_eq!(execute(&harness, "INCR a"), Ok(Reply::Integer(1)));
}

#[test]
fn a_conversion_keeps_every_type_and_its_ttl_and_removes_the_ordinary_records() {
    let harness = Harness::only_member(MemoryEngine::new());
    harness.pass_ms(1_000);
    let long_names: Vec<String> = (0..6000).map(|member| format!("{member:0400}")).collect();
    let large = format!("SADD large {}", long_names.join(" "));
    let writes = [
        "SET text a EX 1000",
        "INCRBY count 7",
        "PFADD seen a b",
        "ZINCRBY scores 2 a",
        "XADD log 1-1 f v",
        "XGROUP CREATE log g 0",
    ];
    for line in writes.into_iter().chain([&*large, "EXPIRE large 2000", "SET gone 1", "DEL gone"]) {
        execute(&harness, line).unwrap();
    }
    let reads = [
        "GET text",
        "PEXPIRETIME text",
        "GET count",
        "PFCOUNT seen",
        "ZSCORE scores a",
        "XINFO GROUPS log",
        "SCARD large",
        "PEXPIRETIME large",
        "EXISTS gone",
    ];
    let before = reads.map(|line| execute(&harness, line).unwrap());
    assert!(matches!(
        call(&harness, AdminRequest::MakeStrict("redis-db-1".to_owned()).into()),
        Response::Published
    ));
    assert_eq!(reads.map(|line| execute(&harness, line).unwrap()), before);
    assert_eq!(execute(&harness, "INCR count"), Ok(Reply::Integer(8)));
    harness.pass_ms(5_000);
    let Response::Inspected(state) = call(&harness, AdminRequest::Inspect("redis-db-1".to_owned()).into())
    else {
        panic!()
    };
    assert_eq!((state.stage, state.keys), (Stage::Open, 6));
    assert!((0..4).all(|partition| harness.world.disk.rows(&[0, partition, KIND_DATA]).is_empty()));
}

/// Converts a bucket with a feed right after it has had this record restored, and checks that only a tombstone is left of that.
fn convert_restored(record: Record) {
    let (harness, name) = (Harness::only_member(MemoryEngine::new()), || "redis-db-1".to_owned());
    harness.pass_ms(1_000);
    let settings = BucketSettings { mode: Mode::Lww, feed_s: 3600, ..BucketSettings::default_for(&name()) };
    assert!(matches!(call(&harness, AdminRequest::SetBucket(name(), settings).into()), Response::Bucket(_)));
    let restore = Restore { key: Key::new(&name(), b"k").unwrap(), record };
    assert!(matches!(call(&harness, Request::Restore(Box::new(restore))), Response::Restored(_)));
    assert!(matches!(call(&harness, AdminRequest::MakeStrict(name()).into()), Response::Published));
    harness.pass_ms(5_000);
    let Response::Inspected(state) = call(&harness, AdminRequest::Inspect(name()).into()) else { panic!() };
    assert_eq!((state.stage, state.keys), (Stage::Open, 1));
    let is_dead = |(_, encoded): &(Bytes, Bytes)| decode_record(encoded).unwrap().values(0).next().is_none();
    let rows =
        Vec::from_iter((0..4).flat_map(|partition| harness.world.disk.rows(&[0, partition, KIND_DATA])));
    assert!(rows.len() == 1 && rows.iter().all(is_dead), "{rows:?}");
}

/// The clock of a restored value names writes that no home has seen, so a flush leaves a tombstone. The conversion used to wait for that
/// until the feed had released it.
#[test]
fn a_conversion_does_not_wait_for_tombstones() {
    convert_restored(foreign(77, 1, "saved").with_event(Dot::new(Incarnation(78), 5)));
}

/// A region that asks to be linked keeps holes open, and cannot be linked during a conversion. So each used to wait for the other.
#[test]
fn a_conversion_does_not_wait_for_holes() {
    convert_restored(foreign(77, 5, "saved"));
}

#[test]
fn a_verification_reads_the_rows_of_a_strict_bucket() {
    let harness = started(MemoryEngine::new());
    execute_and_store(&harness, "MSET a 1 b 2");
    let verify = || {
        call(&harness, AdminRequest::Verify(Some("redis-db-1".to_owned())).into());
        harness.pass_ms(1_000);
        let Response::Repair(status) = call(&harness, AdminRequest::Repair.into()) else {
            panic!("a status was expected")
        };
        status.verify.map(|verify| (verify.keys, verify.corrupt, verify.failed))
    };
    assert_eq!(verify(), Some((2, 0, 0)));
    harness.world.disk.set_row(rows(&harness, KIND_DATA).remove(0).0, "garbage".into());
    assert_eq!(verify(), Some((0, 1, 1)), "there is no other replica to repair it from");
}

#[test]
fn a_conversion_removes_only_the_ordinary_values_that_it_has_copied() {
    let before = Harness::only_member(MemoryEngine::new());
    before.pass_ms(1_000);
    execute(&before, "SET copied 1").unwrap();
    let ordinary = |harness: &Harness| {
        let rows = (0..4).flat_map(|partition| harness.world.disk.rows(&[0, partition, KIND_DATA]));
        Vec::from_iter(rows.map(|(row, _)| row))
    };
    let copied = ordinary(&before).pop().unwrap();
    let is_cleaning = || {
        let state =
            rows(&before, KIND_STRICT_BUCKET).pop().map(|(_, state)| BucketRow::decode(&state).unwrap());
        state.is_some_and(|state| matches!(state.stage, Stage::Cleaning(_)))
    };
    before.world.disk.hold_commits(true);
    let _conversion = before.request_fresh(AdminRequest::MakeStrict("redis-db-1".to_owned()).into());
    while !is_cleaning() {
        before.world.disk.release_one_commit();
        before.pass_ms(1);
    }
    // As if a node that knows nothing of the conversion had written it.
    let key = Key::new("redis-db-1", b"hidden").unwrap();
    let hidden = key_row(PartitionId(u16::from_be_bytes([copied[0], copied[1]])), KIND_DATA, &key);
    before.world.disk.set_row(hidden.clone(), encode_record(&foreign(7, 1, "acknowledged")));

    let harness = started(before.world.disk.memory.clone());
    harness.pass_ms(70_000);
    assert_eq!(execute(&harness, "INCR copied"), Ok(Reply::Integer(2)));
    assert_eq!(ordinary(&harness), [hidden]);
    assert_eq!(rows(&harness, KIND_DATA).len(), 1, "the markers are gone");
}

/// Returns a node whose replica of a new strict bucket is stuck before it runs.
fn opening() -> Harness {
    let harness = Harness::only_member(MemoryEngine::new());
    harness.pass_ms(1_000);
    harness.world.disk.hold_strict_scans(true);
    let response = call(&harness, AdminRequest::MakeStrict("redis-db-1".to_owned()).into());
    assert!(matches!(response, Response::Published), "{response:?}");
    harness
}

/// Regression test: they took all slots of the intake, so the node refused the writes of other buckets as overloaded.
#[test]
fn thousands_of_clients_that_wait_for_a_strict_bucket_delay_no_other_bucket() {
    let harness = opening();
    let submit = |database| {
        harness.request_fresh(Request::Run(Box::new(Run::pipeline(vec![command(database, "INCR n")]))))
    };
    let waiting = Vec::from_iter((0..3_000).map(|_| submit(1)));
    let ordinary = submit(0);
    harness.pass_ms(5);
    assert!(matches!(ordinary.response(), Response::Ran(ran) if ran.replies == [Reply::Integer(1)]));
    assert!(waiting.iter().all(|run| run.is_pending()));

    harness.world.disk.hold_strict_scans(false);
    harness.pass_ms(3_000);
    assert_eq!(execute(&harness, "INCR n"), Ok(Reply::Integer(3_001)));
}

/// Regression test: it counted as damaged, so any replica that was running already replaced it.
#[test]
fn a_recovery_is_refused_while_a_replica_is_still_being_opened() {
    let response = call(&opening(), AdminRequest::Recover("redis-db-1".to_owned()).into());
    assert!(format!("{response:?}").contains("may have the best replica"), "{response:?}");
}
