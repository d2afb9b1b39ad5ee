//! Tests a strict bucket that has one home. The simulator tests those with several.

use crate::world::Harness;
use bytes::Bytes;
use gramme_core::Content;
use gramme_core::codec::decode_record;
use gramme_node::request::{Request, Response};
use gramme_node::rows::{KIND_DATA, KIND_DUE, KIND_RAFT_LOG};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use gramme_wire::{Failure, Reason};

fn started(memory: MemoryEngine) -> Harness {
    let harness = Harness::with_strict_bucket("redis-db-1", memory);
    harness.agree();
    harness.pass_ms(1_000);
    harness
}

fn command(database: u8, line: &str) -> Command {
    Command::new(database, line.split(' ').map(|word| Bytes::from(word.to_owned())).collect())
}

fn send(harness: &Harness, run: Run) -> Result<Reply, Failure> {
    let pending = harness.request(Request::Run(Box::new(run)));
    while pending.is_pending() {
        harness.pass_ms(1);
    }
    match pending.response() {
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
fn execute_and_store(harness: &Harness, line: &str) -> Reply {
    let reply = execute(harness, line).unwrap();
    execute(harness, "DEL nothing").unwrap();
    reply
}

fn rows(harness: &Harness, kind: u8) -> Vec<(Bytes, Bytes)> {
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
    before.world.disk.set_row(rows(&before, KIND_DATA)[0].0.clone(), "garbage".into());
    let harness = started(before.world.disk.memory.clone());
    assert!(matches!(execute(&harness, "INCR bad"), Err(Failure { reason: Reason::Disk(_), .. })));
    assert_eq!(execute(&harness, "INCR good"), Ok(Reply::Integer(3)));
}

#[test]
fn the_last_replica_keeps_its_rows_if_its_log_is_damaged() {
    let before = started(MemoryEngine::new());
    execute_and_store(&before, "SET a 1");
    before.world.disk.set_row(rows(&before, KIND_RAFT_LOG)[1].0.clone(), "garbage".into());
    let harness = started(before.world.disk.memory.clone());
    assert_eq!(execute(&harness, "GET a"), Err(Failure::not_applied(Reason::Unavailable)));
    assert_eq!(rows(&harness, KIND_DATA).len(), 1);
}
