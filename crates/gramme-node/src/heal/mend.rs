//! Mends rows whose stored bytes cannot be read. A home refuses to read such a row, and never says "not found", until
//! all other members have said what they hold of the key. Then the home overwrites the row with the join of their
//! answers.
//!
//! Invariant: a home overwrites a damaged row only after all other members have answered, and never with less than they
//! hold together. The other homes that clients read from must have complete copies. A new home that is still being
//! filled need not, since it may be waiting for this very row. Writes that only the damaged row had are lost. But an
//! acknowledged write is durable on W nodes, so after one lost copy the others remain.
//!
//! If all other homes were declared lost, and one of them has come back, this home asks that one.
//!
//! If no other node has a copy, the home does not mend the row: it has nobody to ask, and an empty row would wrongly
//! say that the key does not exist. Readers get an error that says that the row is damaged, and the next write of the
//! key replaces the row.

pub(crate) mod names;

use crate::peers::{Answer, Step};
use crate::probe::Probe;
use crate::shard::{Node, fetch};
use crate::store::rows;
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::limits::{MEND_RETRY_MS, REQUEST_MS};
use gramme_core::reclaim::{Reply, fill};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record};
use gramme_wire::{PeerReply, PeerRequest};
use std::time::Duration;

/// Mends one row after the other for as long as the shard lives. If a row cannot be mended yet, pauses, and tries all
/// other damaged rows before it tries this one again.
pub(crate) async fn for_ever(node: Node) {
    let mut last = Bytes::new();
    let mut told = false;
    loop {
        let row = node.0.store.next_damaged(&last).await;
        if !told && is_only_copy(&node, &row) {
            told = true;
            node.0.env.probe(Probe::OnlyCopyDamaged);
        }
        if !mend(&node, &row).await {
            let env = &node.0.env;
            env.sleep_until(env.now() + Duration::from_millis(MEND_RETRY_MS)).await;
        }
        last = row;
    }
}

/// Whether no other node has a copy from which the row could be mended.
fn is_only_copy(node: &Node, row: &Bytes) -> bool {
    place_of(row).is_some_and(|(partition, _)| node.co_homes(partition).is_empty())
}

/// Mends a row. Returns whether the row can be read again.
async fn mend(node: &Node, row: &Bytes) -> bool {
    let Some((partition, key)) = place_of(row) else { return false };
    // A former home mends its rows too: the homes pull nothing from a partition with a row that cannot be read.
    let former = || {
        let all = node.0.former_homes.borrow();
        all.get(&partition).filter(|former| !former.wiping.get()).map(|former| former.replica().clone())
    };
    let Some(replica) = node.home(partition).or_else(former) else { return false };
    match held_elsewhere(node, partition, &key).await {
        Some(record) => replica.mend(&key, &record).await.is_ok(),
        None => false,
    }
}

/// Joins what all other members hold of a key, as a read does. Returns `None` unless all have answered and the homes
/// that clients read from have complete copies. Fallbacks must answer too: a write that this home acknowledged may be
/// on no other node than a fallback, as a hint. A home that is still being filled is asked like a fallback. The
/// fallbacks are asked before the homes: if a fallback hands a hint over before it is asked, the home that took the
/// hint then has the write in its answer.
async fn held_elsewhere(node: &Node, partition: PartitionId, key: &Key) -> Option<Record> {
    let (homes, fallbacks): (Vec<NodeId>, Vec<NodeId>) =
        node.peers().partition(|&peer| node.layout().is_home(partition, peer));
    let mut held = held_by(node, partition, key, &fallbacks, false).await?;
    if homes.is_empty() {
        held.extend(held_by_lost(node, partition, key).await?);
    } else {
        held.extend(held_by(node, partition, key, &homes, true).await?);
    }
    let replies: Vec<Reply<'_>> = held.iter().map(|(record, frontier)| Reply { record, frontier }).collect();
    Some(fill(&replies, node.past_ms()).record)
}

/// Asks the homes of a key that were declared lost what they hold of it. Returns `None` if none of them answers with a
/// complete copy.
async fn held_by_lost(node: &Node, partition: PartitionId, key: &Key) -> Option<Vec<(Record, Frontier)>> {
    let mut all = None;
    for lost in node.live().lost_homes(partition) {
        if let Some(held) = held_by(node, partition, key, &[lost], true).await {
            all.get_or_insert_with(Vec::new).extend(held);
        }
    }
    all
}

/// Asks these peers what they hold of a key, and returns their records with their frontiers. Returns `None` unless each
/// has answered. If `complete` is set, each must also have a complete copy.
async fn held_by(
    node: &Node,
    partition: PartitionId,
    key: &Key,
    peers: &[NodeId],
    complete: bool,
) -> Option<Vec<(Record, Frontier)>> {
    let deadline = node.0.env.now() + Duration::from_millis(REQUEST_MS);
    let mut gather = node.0.routes.fan_out(peers, partition, PeerRequest::read(key.clone()), deadline);
    let mut all = Vec::with_capacity(peers.len());
    for _ in peers {
        let Step::Answer(from, Answer::Said(answer)) = gather.next(deadline).await else { return None };
        let PeerReply::Read { complete: is_complete, record, frontier } = answer else { return None };
        let mut held = record.as_ref().map(decode_record).transpose().ok()?.unwrap_or_default();
        if complete && !is_complete || held.siblings().iter().any(|sibling| !sibling.verifies()) {
            return None;
        }
        fetch::complete(node, from, partition, key, &mut held, &[], |_| true).await.ok()?;
        all.push((held, frontier));
    }
    Some(all)
}

fn place_of(row: &Bytes) -> Option<(PartitionId, Key)> {
    let partition = PartitionId(u16::from_be_bytes([*row.first()?, *row.get(1)?]));
    Some((partition, Key::from_joined(rows::rest(row)).ok()?))
}
