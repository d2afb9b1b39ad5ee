//! Tests the sizes of buckets: how writes change them, and what a home knows of them after a restart or with a damaged disk.

use crate::world::*;
use bytes::Bytes;
use gramme_core::codec::encode_record;
use gramme_core::{Content, Record};
use gramme_node::request::{AdminRequest, PartitionSizes};
use gramme_node::rows::{self, KIND_SIZES};
use gramme_node::{DataState, Probe, Request, Response};
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine};

/// Returns the keys and bytes that the node reports for the tests' only bucket, or `None` if it does not know them.
fn reported(harness: &Harness) -> Option<(u64, u64)> {
    match harness.request(Request::Sizes(PARTITION)).response() {
        Response::Sizes(PartitionSizes::Counted { buckets, .. }) => {
            Some(buckets.first().map_or((0, 0), |bucket| (bucket.keys, bucket.bytes)))
        }
        Response::Sizes(PartitionSizes::Unknown) => None,
        other => panic!("sizes were expected: {other:?}"),
    }
}

fn replicate(harness: &Harness, name: &str, record: &Record) {
    harness.receive(harness.list[1], 7, 1_000_000, merge(name, encode_record(record)));
    harness.take_sent();
}

/// Returns a later version of `record` with this content, as the `n`th write of another home.
fn overwritten(record: &Record, n: u64, content: Content) -> Record {
    let mut sibling = foreign(77, n, "").siblings()[0].clone();
    (sibling.checksum, sibling.content) = (gramme_core::record::checksum(&content), content);
    record.put(&gramme_core::Context::from_record(record, None), sibling)
}

fn stop_cleanly(harness: &Harness) {
    let node = harness.node.clone();
    harness.world.spawn_task(async move { node.drain().await });
    harness.world.run();
}

/// Opens a home that has counted its one key `a`, which has the value `pen`.
fn home_with_one_key(memory: &MemoryEngine) -> Harness {
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    replicate(&harness, "a", &foreign(77, 1, "pen"));
    harness.pass_ms(2000);
    assert_eq!(reported(&harness), Some((1, 4)));
    harness
}

#[test]
fn sizes_follow_overwrites_siblings_and_deletes() {
    let harness = home_with_one_key(&MemoryEngine::new());
    let longer = overwritten(&foreign(77, 1, "pen"), 2, Content::Value(Bytes::from_static(b"paper")));
    replicate(&harness, "a", &longer);
    assert_eq!(reported(&harness), Some((1, 6)));
    let concurrent = foreign(78, 1, "ink");
    replicate(&harness, "a", &concurrent);
    replicate(&harness, "bb", &foreign(78, 2, "x"));
    assert_eq!(reported(&harness), Some((2, 12)));
    replicate(&harness, "a", &overwritten(&longer.join(&concurrent), 3, Content::Tombstone));
    assert_eq!(reported(&harness), Some((1, 3)));
}

#[test]
fn sizes_survive_a_clean_restart_and_a_crash() {
    let memory = MemoryEngine::new();
    let harness = home_with_one_key(&memory);
    stop_cleanly(&harness);
    let again = Harness::reopened(&harness, memory.clone());
    assert_eq!((reported(&again), again.world.probed(Probe::PartitionScanned)), (Some((1, 4)), 0));
    replicate(&again, "b", &foreign(77, 2, "ink"));
    let crashed = Harness::reopened(&again, memory);
    crashed.pass_ms(2000);
    assert_eq!((reported(&crashed), crashed.world.probed(Probe::PartitionScanned)), (Some((2, 8)), 0));
}

/// Release 0.1.0c wrote records and checkpoints of the tree, but left the row of the sizes as it was.
#[test]
fn stored_sizes_are_not_trusted_after_an_older_release_has_written() {
    let memory = MemoryEngine::new();
    let harness = home_with_one_key(&memory);
    stop_cleanly(&harness);
    let (row, stale) = harness.world.disk.rows(&rows::row(PARTITION.0, KIND_SIZES, &[])).remove(0);
    let older = Harness::reopened(&harness, memory.clone());
    replicate(&older, "b", &foreign(77, 2, "ink"));
    stop_cleanly(&older);
    let mut batch = Batch::new();
    batch.set(row, stale);
    let commit = memory.commit(batch);
    older.world.spawn_task(async move { commit.await.unwrap() });
    older.world.run();

    let upgraded = Harness::reopened(&older, memory.clone());
    upgraded.pass_ms(2000);
    assert_eq!(reported(&upgraded), Some((2, 8)));
    stop_cleanly(&upgraded);
    let again = Harness::reopened(&upgraded, memory);
    assert_eq!((reported(&again), again.world.probed(Probe::PartitionScanned)), (Some((2, 8)), 0));
}

#[test]
fn a_scan_counts_the_writes_that_its_page_has_missed() {
    let harness = home_with_one_key(&MemoryEngine::new());
    harness.request(AdminRequest::Verify(None).into());
    harness.pass_ms(3000);
    let scans = harness.world.probed(Probe::PartitionScanned);
    harness.world.disk.hold_next_scan();
    harness.request(AdminRequest::Verify(None).into());
    harness.pass_ms(1100);
    replicate(&harness, "a", &overwritten(&foreign(77, 1, "pen"), 2, Content::Tombstone));
    replicate(&harness, "b", &foreign(77, 3, "paper"));
    assert_eq!(harness.world.probed(Probe::PartitionScanned), scans);
    harness.world.disk.release_scan();
    harness.pass_ms(100);
    assert_eq!(
        (reported(&harness), harness.world.probed(Probe::PartitionScanned)),
        (Some((1, 6)), scans + 1)
    );
}

#[test]
fn a_home_that_is_being_refilled_reports_no_sizes() {
    let harness = Harness::open(0, MemoryEngine::new(), DataState::Refilling);
    harness.pass_ms(2000);
    assert_eq!(reported(&harness), None);
}
