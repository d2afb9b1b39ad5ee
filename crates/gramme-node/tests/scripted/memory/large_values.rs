//! Tests that small requests for large values keep only a few of them in memory at once.

use crate::batches::{redis_key, sets, stored_count};
use crate::coalescing::primary;
use crate::rounds::{
    accept_term, exchange, find, granted, granted_in, request_lock, round, two_sets, wall_ms,
};
use crate::strict::{call, command, execute_and_store, rows, started};
use crate::world::*;
use bytes::Bytes;
use gramme_core::codec::encode_record;
use gramme_core::notifications::Flags;
use gramme_core::record::checksum;
use gramme_core::{
    Clock, Content, Context, Frontier, Incarnation, Key, NodeId, Record, RequestId, Sibling, Stamp,
};
use gramme_node::request::{AdminRequest, CopyPage, Get, Request, Response, SnapshotCall};
use gramme_node::rows::KIND_STRICT_BUCKET;
use gramme_node::{Memory, MemoryLimits};
use gramme_storage::memory::MemoryEngine;
use gramme_wire::resp::Reply;
use gramme_wire::strict::{BucketRow, RowValue};
use gramme_wire::transact::{End, Grant, Latest, Read, Receipt, Run, Transact, Wanted};
use gramme_wire::{Body, PeerReply, PeerRequest, Put, Reason};

/// Too large for the cache. The read budget is reached with two, and a step of a commit has eight.
const VALUE_BYTES: usize = 512 << 10;
const KEYS: usize = 24;
const LIMITS: MemoryLimits = MemoryLimits { limit_bytes: 32 << 20, ceiling_bytes: 40 << 20 };

fn names() -> [String; KEYS] {
    std::array::from_fn(|number| format!("k{number:02}"))
}

/// As from an HTTP client, with a content type.
fn large_record(number: usize) -> Record {
    let content = Content::Value(vec![b'x'; VALUE_BYTES].into());
    let small = foreign(9, 1 + number as u64, "").siblings()[0].clone();
    Record::with_only(Sibling {
        checksum: checksum(&content),
        content,
        content_type: "text/plain".into(),
        ..small
    })
}

fn limit_memory(harness: &Harness, used_bytes: u64) {
    harness.world.memory.set(Memory { used_bytes, limits: LIMITS, ..Memory::UNLIMITED });
    harness.world.disk.take_peaks();
}

/// Merges a record for each key at one wake-up. Returns the replies.
fn merge_all(harness: &Harness, record: impl Fn(usize) -> Record) -> Vec<PeerReply> {
    harness.receive_together(names().iter().enumerate().map(|(number, name)| {
        let merge =
            PeerRequest::merge(redis_key(name), encode_record(&record(number)), None, Frontier::none());
        (harness.list[1], 100 + number as u64, merge)
    }));
    harness.pass_ms(1_100);
    let reply = |sent: Sent| if let Body::Reply(reply) = sent.body { Some(reply) } else { None };
    harness.take_sent().into_iter().filter_map(reply).collect()
}

fn filled(harness: Harness) -> Harness {
    assert_eq!(merge_all(&harness, large_record), vec![PeerReply::Merge; KEYS]);
    limit_memory(&harness, 0);
    harness
}

fn overwritten(number: usize) -> Record {
    let old = large_record(number);
    old.put(&Context::from_record(&old, None), foreign(9, 100 + number as u64, "x").siblings()[0].clone())
}

/// Replies to reads with the large record of their key, and returns the other messages.
fn serve_reads(harness: &Harness, mut sent: Vec<Sent>) -> Vec<Sent> {
    let number = |key: &Key| names().iter().position(|name| name.as_bytes() == key.key()).unwrap();
    sent.retain(|one| {
        let Body::Request(PeerRequest::Read { key, .. }) = &one.body else { return true };
        harness.reply(one, read_reply(&large_record(number(key))));
        false
    });
    harness.pass_ms(1);
    sent
}

#[test]
fn a_replica_reads_few_old_values_at_once_and_none_without_memory() {
    let harness = filled(Harness::at_home());
    limit_memory(&harness, LIMITS.ceiling_bytes - 1000);
    let is_refused = |reply: &&PeerReply| match reply {
        PeerReply::Refused { failure } => matches!(failure.reason, Reason::OutOfMemory(_)),
        _ => false,
    };
    for record in [overwritten, large_record] {
        assert_eq!(merge_all(&harness, record).iter().filter(is_refused).count(), KEYS);
    }
    assert_eq!(harness.world.disk.take_peaks().0, 0);

    limit_memory(&harness, LIMITS.limit_bytes);
    assert_eq!(merge_all(&harness, overwritten), vec![PeerReply::Merge; KEYS]);
    assert_eq!(harness.world.disk.take_peaks().0, 1);
}

#[test]
fn a_home_reports_its_latest_write_of_a_value_that_is_too_large_to_preload() {
    let harness = Harness::at_home();
    let content = Content::Value(vec![b'x'; 3 * VALUE_BYTES].into());
    let value = Sibling { checksum: checksum(&content), content, ..large_record(0).siblings()[0].clone() };
    let expected = PeerReply::Checked { latest: vec![Latest::Write(value.dot)] };
    harness.receive(harness.list[1], 8, 500_000, merge("k", encode_record(&Record::with_only(value))));
    limit_memory(&harness, 0);
    harness.receive(harness.list[1], 9, 500_000, PeerRequest::Check { keys: vec![key("k")] });
    assert_eq!(harness.take_sent().pop().unwrap().body, Body::Reply(expected));
}

#[test]
fn a_primary_keeps_no_old_values_and_replaces_them_in_steps() {
    let (harness, names) = (filled(primary()), names());
    let wanted = |name: &String| Wanted {
        partition: PARTITION,
        key: redis_key(name),
        read: Read::Nothing,
        base: None,
        latest: Latest::Unknown,
    };
    let mut sent = request_lock(&harness, round(&harness), names.iter().map(wanted).collect(), Stamp(0));
    for _ in 0..KEYS {
        sent = serve_reads(&harness, sent);
        sent.extend(harness.take_sent());
    }
    assert_eq!(granted_in(&sent).unwrap().grants.len(), KEYS);

    let commit = Transact::Commit(sets(&harness, &names.each_ref().map(String::as_str)));
    sent = exchange(&harness, harness.list[3], commit);
    for _ in 0..3 {
        sent.retain(|one| one.to == harness.list[1] && kind_of(&one.body) == "merge");
        assert_eq!(sent.len(), 8);
        sent.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
        harness.pass_ms(1);
        sent = harness.take_sent();
        assert_eq!(stored_count(&sent), Some(8));
    }
    assert!(harness.world.disk.take_peaks().0 <= 4);
}

/// Regression test: the other homes sent all their values at once, and the node ran out of memory.
#[test]
fn a_primary_reads_few_values_at_once_when_many_expire_together() {
    let harness = primary();
    let _setting = harness.request(AdminRequest::SetNotifications(Flags::parse(b"Ex").unwrap()).into());
    let expires_ms = wall_ms(&harness) + 2_000;
    merge_all(&harness, |number| {
        let value = large_record(number).siblings()[0].clone();
        Record::with_only(Sibling { ttl_ms: expires_ms - value.stamp.ms(), ..value })
    });
    let mut most_reads = 0;
    for _ in 0..300 {
        harness.pass_ms(10);
        let sent = accept_term(&harness, Stamp(0));
        let of_kind = |kind| sent.iter().filter(move |one| kind_of(&one.body) == kind);
        let reads_at = |&home: &NodeId| of_kind("read").filter(|read| read.to == home).count();
        most_reads = harness.others().iter().map(reads_at).fold(most_reads, usize::max);
        of_kind("read").for_each(|read| harness.reply(read, read_reply(&Record::new())));
        of_kind("merge").for_each(|merge| harness.reply(merge, PeerReply::Merge));
    }
    assert_eq!(harness.world.messages.take().len(), KEYS, "each key has sent its event");
    assert!((1..=8).contains(&most_reads), "{most_reads} values were requested from one home at once");
}

#[test]
fn an_executor_waits_for_a_primary_that_reports_progress() {
    let harness = Harness::at_second_home();
    let (primary, reply) = (harness.list[0], harness.request(Request::Run(Box::new(two_sets()))));
    let lock = |message| if let Transact::Lock(lock) = message { Some(lock) } else { None };
    let (owner, keys) = (find(&harness.take_sent(), lock).unwrap().1.owner, ["a", "b"].map(redis_key));
    let (changes, clock) = (Bytes::new(), Clock::new());
    let grant = Grant {
        read: Read::Nothing,
        value: None,
        changes,
        tag: None,
        clock,
        refusal: None,
        id: None,
        lacks_majority: false,
    };
    let granted = granted(&harness, owner, keys.clone(), &grant);
    exchange(&harness, primary, Transact::Granted(granted));
    for key in keys {
        harness.pass_ms(900);
        let receipt = Receipt {
            partition: PARTITION,
            incarnation: Incarnation(9),
            first: 1,
            last: 1,
            copies: 2,
            durable: 2,
        };
        let sent =
            exchange(&harness, primary, Transact::Committed { owner, results: vec![(key, Ok(receipt))] });
        assert!(find(&sent, |message| matches!(message, Transact::Commit(_)).then_some(())).is_none());
    }
    assert!(matches!(reply.response(), Response::Ran(_)));
}

#[test]
fn gets_wait_for_those_that_hold_large_values_but_not_forever() {
    use_eventual_buckets();
    let harness = filled(Harness::at_home());
    let get_all = || harness.request_together(names().map(|name| Request::Get(Get::new(redis_key(&name)))));
    let mut waiting = Vec::from(get_all());
    harness.pass_ms(1);
    for _ in 0..2 * KEYS {
        serve_reads(&harness, harness.take_sent());
        waiting.retain(|get| get.is_pending() || get.got().record.content_bytes() != VALUE_BYTES);
    }
    assert!(waiting.is_empty() && harness.world.disk.take_peaks().0 <= 3);

    harness.pass_ms(2_000);
    let _unanswered = get_all();
    harness.pass_ms(300);
    assert_eq!(harness.world.disk.take_peaks().0, 4);
}

#[test]
fn close_to_a_system_limit_overdue_holders_keep_counting() {
    let harness = filled(Harness::at_home());
    harness.world.memory.update(|memory| Memory { headroom_bytes: 1 << 20, ..memory });
    let get = |name: String| Request::Get(Get::new(redis_key(&name)));
    // A client that does not take its replies.
    let mut unread = Vec::new();
    for name in names() {
        let reply = harness.request(get(name));
        for _ in 0..60 {
            harness.pass_ms(50);
            serve_reads(&harness, harness.take_sent());
        }
        unread.push(reply.response());
    }
    assert!(harness.world.disk.take_peaks().0 <= 9, "one round may have eight");
}

#[test]
fn a_strict_bucket_deletes_many_large_values_and_splits_a_pipeline_that_reads_them() {
    let (harness, names) = (started(MemoryEngine::new()), names());
    for name in &names {
        execute_and_store(&harness, &format!("SETRANGE {name} {} x", VALUE_BYTES - 1));
    }
    limit_memory(&harness, 0);
    let lengths = Run::pipeline(names.iter().map(|name| command(1, &format!("STRLEN {name}"))).collect());
    let Response::Ran(ran) = call(&harness, Request::Run(Box::new(lengths))) else { panic!("it should run") };
    assert_eq!((ran.replies, ran.end), (vec![Reply::Integer(VALUE_BYTES as i64); 6], End::Paused));
    assert!(harness.world.disk.take_peaks().0 <= 9);

    assert_eq!(execute_and_store(&harness, &format!("DEL {}", names.join(" "))), Reply::Integer(KEYS as i64));
    assert!(harness.world.disk.take_peaks().0 <= 2);
    let state = BucketRow::decode(&rows(&harness, KIND_STRICT_BUCKET)[0].1).unwrap();
    assert_eq!((state.keys, state.bytes), (0, 0));
}

#[test]
fn a_snapshot_preserves_the_old_values_of_one_batch_in_steps() {
    let harness = Harness::only_member(MemoryEngine::new());
    let write_all = |content: Content, request: u128| {
        let put = |name: String| write(Put::new(key(&name), content.clone(), RequestId(request)));
        let writes = harness.request_together(names().map(put));
        harness.pass_ms(10);
        writes
    };
    write_all(large_record(0).siblings()[0].content.clone(), 1).iter().for_each(|put| _ = put.done());
    limit_memory(&harness, 0);
    let Response::Snapshot(snapshot) = call(&harness, SnapshotCall::Take(None).into()) else {
        panic!("it should be taken")
    };
    harness.world.disk.hold_commits(true);
    let deletes = write_all(Content::Tombstone, 2);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    deletes.iter().for_each(|delete| _ = delete.done());
    assert!(harness.world.disk.take_peaks().1 < 9 * VALUE_BYTES);

    let page = CopyPage { partition: PARTITION, after: None, keys_max: 1 };
    let Response::Copied(copied) = call(&harness, SnapshotCall::Copy(snapshot.id, page).into()) else {
        panic!("it should be kept")
    };
    assert_eq!(copied.entries[0].1.content_bytes(), VALUE_BYTES);
}
