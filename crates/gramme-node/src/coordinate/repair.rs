//! Read repair: the coordinator sends what a read found to the homes that were stale (section 5 of the paper).
//!
//! A shard runs one repair per key at a time, so a hundred readers of a stale key cause only one. It also limits its repairs overall, so
//! that they cannot crowd out client requests. If it skips a repair, the next read or anti-entropy repairs the home.

pub(super) mod budget;

use crate::coordinate::Coordinator;
use crate::peers::Step;
use crate::probe::Probe;
use crate::shard::{Layer, fetch, local};
use crate::store::StoredRecord;
use crate::store::rows::{self, KIND_DATA};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record};
use gramme_wire::PeerRequest;
use std::rc::Rc;

/// Sends `merged` to the homes in `stale`, unless the key is already being repaired.
///
/// Each home gets the record with the frontier from its own reply, so that it does not drop the record as late. That is safe, since the
/// read has omitted every value that a replying home has reclaimed. If the read finished without the elements of a large collection, the
/// repair first fetches them from the nodes whose `replies` had that collection.
pub(crate) fn repair(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    mut merged: Record,
    replies: Vec<(NodeId, Rc<Record>)>,
    stale: Vec<(NodeId, Frontier)>,
) {
    let bytes = (merged.content_bytes() + RECORD_BYTES) * stale.len();
    if !node.repairs.borrow_mut().begin(key, bytes) {
        return node.env.probe(Probe::RepairSpared);
    }
    let key = key.clone();
    node.spawn("read repair", async move |node| {
        let replies = replies.iter().map(|(from, record)| (*from, &**record));
        // If a repair does not arrive, the next read that finds the home stale sends it again.
        if fetch::complete_joined(&node, partition, &key, &mut merged, replies).await.is_ok() {
            send(&node, partition, &key, &merged, stale).await;
        }
        node.repairs.borrow_mut().end(&key, bytes);
    });
}

async fn send(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    merged: &Record,
    stale: Vec<(NodeId, Frontier)>,
) {
    for elements in merged.large_collections() {
        node.store.keep_state(&rows::key_row(partition, KIND_DATA, key), elements);
    }
    let record = StoredRecord::new(merged).encoded;
    let deadline = node.env.now() + node.timeouts().request();
    let mut gather = node.routes.open(partition, deadline);
    for (home, stamp) in stale {
        let body = PeerRequest::merge(key.clone(), record.clone(), None, stamp);
        node.env.probe(Probe::ReadRepair);
        if home == node.id() {
            local::merge_here(node, home, partition, body, gather.ask_here(home));
        } else {
            gather.ask(home, body);
        }
    }
    while let Step::Outcome(..) = gather.next(deadline).await {}
}

/// A record's approximate overhead beyond its contents.
const RECORD_BYTES: usize = 256;
