//! The rows of a strict bucket that is open when a run begins.
//!
//! A real bucket is opened by entries of its log, which every later replica replays or copies. This one has no such entries, so the stage
//! `open` is its initial state, and each of its replicas must begin with it.

use bytes::Bytes;
use gramme_core::Incarnation;
use gramme_core::strict::FIRST_STRICT_PARTITION;
use gramme_node::rows::{self, KIND_RAFT_REPLICA, KIND_STRICT_BUCKET};
use gramme_storage::{Batch, Change};
use gramme_wire::strict::{BucketRow, ReplicaId, ReplicaRow, RowValue, Stage};
use std::collections::BTreeMap;

/// The groups that nodes found have random incarnations.
pub const INCARNATION: Incarnation = Incarnation(1);

pub fn founder_rows(partition: u16, id: ReplicaId) -> BTreeMap<Bytes, Bytes> {
    BTreeMap::from([
        (rows::row(partition, KIND_RAFT_REPLICA, &[]), new_replica(id).encode()),
        initial_state(partition),
    ])
}

/// Adds the initial state to a batch that creates a replica of this bucket.
pub(super) fn complete_new_replica(batch: &mut Batch) {
    let created = batch.changes.iter().find_map(|change| {
        let Change::Set(row, value) = change else { return None };
        let [high, low, KIND_RAFT_REPLICA] = row[..] else { return None };
        let (partition, replica) = (u16::from_be_bytes([high, low]), ReplicaRow::decode(value).ok()?);
        (partition >= FIRST_STRICT_PARTITION && replica == new_replica(replica.id)).then_some(partition)
    });
    batch.changes.extend(created.map(initial_state).map(|(row, state)| Change::Set(row, state)));
}

fn new_replica(id: ReplicaId) -> ReplicaRow {
    ReplicaRow { id, incarnation: INCARNATION, vote: None, purged: None }
}

fn initial_state(partition: u16) -> (Bytes, Bytes) {
    (
        rows::row(partition, KIND_STRICT_BUCKET, &[]),
        BucketRow { stage: Stage::Open, ..BucketRow::default() }.encode(),
    )
}
