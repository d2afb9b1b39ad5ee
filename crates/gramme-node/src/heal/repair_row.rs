//! Repairs rows whose stored bytes are unreadable. If the record is still in memory, it is written again. Otherwise a home fails reads of
//! the row, and never reports "not found", until all other members have sent their records of the key. Then it overwrites the row with the
//! join of those records. A fallback repairs a hint in the same way.
//!
//! Invariant: the new row includes everything that all other members hold, or else everything that the damaged row held ([`one_home`]).
//! One of the other homes that clients read from must have a complete replica. The rest may be filling, and so waiting for this very row.
//! Writes that only the damaged row had are lost, but an acknowledged write is durable on W nodes, so its other copies remain.
//!
//! A write from another region may have reached only this home so far, which counts it as seen. So each linked region must reply too.
//!
//! If all other homes were declared lost and one of them has come back, the row is repaired from that one.
//!
//! If no other node has a replica, the row is not repaired, because an empty row would wrongly imply that the key does not exist. Reads
//! fail with an error that reports the damage, and the next write of the key replaces the row.

pub(crate) mod locate;
mod one_home;

use crate::heal::Healer;
use crate::heal::runner::{self, Task};
use crate::peers::{PeerOutcome, Step};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::fetch;
use crate::shard::state::Source;
use crate::store::{LimitCheck, is_hint, rows};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::limits::ROW_REPAIR_RETRY_MS;
use gramme_core::reclaim::{Reply, fill};
use gramme_core::{Clock, Frontier, Key, NodeId, PartitionId, Record, RegionId};
use gramme_wire::{PeerReply, PeerRequest, RegionRequest};
use std::rc::Rc;
use std::time::Duration;

/// Repairs damaged rows one at a time, forever. If a row cannot be repaired yet, pauses, and tries all other damaged rows before retrying
/// it.
pub(crate) async fn run_loop(node: Healer) {
    let (mut last, mut reported) = (Bytes::new(), false);
    let wait = async || {
        last = node.store.next_damaged(&last).await;
        last.clone()
    };
    let step = async |row: Bytes| {
        if !reported && is_only_copy(&node, &row) {
            reported = true;
            node.env.probe(Probe::OnlyCopyDamaged);
        }
        repair_row(&node, &row).await.map_or(runner::Step::Postponed, |()| runner::Step::DONE)
    };
    Task::new("row repair").pausing(Duration::from_millis(ROW_REPAIR_RETRY_MS)).run(&node, wait, step).await;
}

/// Whether no other node has a copy from which the row could be repaired.
fn is_only_copy(node: &Healer, row: &Bytes) -> bool {
    parse_row(row).is_some_and(|(partition, _)| node.co_homes(partition).is_empty())
}

/// Repairs a row. Returns `None` if it stays damaged.
async fn repair_row(node: &Healer, row: &Bytes) -> Option<()> {
    let (partition, key) = parse_row(row)?;
    if is_hint(row) {
        return repair_hint(node, partition, &key).await;
    }
    let Some(replica) = own_replica(node, partition) else {
        // The row is removed with the rest of its partition.
        node.store.repaired(row);
        return Some(());
    };
    if replica.rewrite(&key).await.ok()? {
        return Some(());
    }
    let records = match read_from_others(node, partition, &key).await {
        Some(records) => records,
        None => vec![one_home::read(node, &replica, &key).await?],
    };
    replica.repair_row(&key, &join(node, &records), Vec::new()).await.ok()
}

/// A hint cannot simply be dropped: the homes that pull from its store would count its writes as seen.
async fn repair_hint(node: &Healer, partition: PartitionId, key: &Key) -> Option<()> {
    let hints = node.hints.reserve(partition, 0, LimitCheck::Committed).await.ok()?;
    if hints.replica().rewrite(key).await.ok()? {
        return Some(());
    }
    let mut records = read_from_others(node, partition, key).await?;
    if let Some(replica) = own_replica(node, partition) {
        records.push((replica.read(key).await.ok()?.record().clone(), Frontier::none()));
    }
    let homes = node.live().homes(partition);
    hints.replica().repair_row(key, &join(node, &records), homes).await.ok()
}

/// A former home repairs its rows too, because the current homes cannot finish pulling a partition that has an unreadable row.
fn own_replica(node: &Healer, partition: PartitionId) -> Option<Rc<Replica>> {
    node.home(partition).or_else(|| {
        let all = node.former_homes.borrow();
        all.get(&partition).filter(|former| !former.wiping.get()).map(|former| former.replica().clone())
    })
}

/// Joins the records of several nodes, as a read does.
fn join(node: &Healer, records: &[(Record, Frontier)]) -> Record {
    let replies: Vec<Reply<'_>> =
        records.iter().map(|(record, frontier)| Reply { record, frontier }).collect();
    fill(&replies, node.past_ms()).record
}

/// Returns the records that all other members hold for a key, with their frontiers. Returns `None` unless all have replied, and a home that
/// clients read from has a complete replica.
///
/// Fallbacks must reply too, because the only other copy of an acknowledged write may be a hint. They are asked before the homes, so that
/// a hint that is handed off in the meantime shows up in the home's reply.
async fn read_from_others(
    node: &Healer,
    partition: PartitionId,
    key: &Key,
) -> Option<Vec<(Record, Frontier)>> {
    let (homes, fallbacks): (Vec<NodeId>, Vec<NodeId>) =
        node.peers().partition(|&peer| node.layout().is_home(partition, peer));
    let mut records = read_from(node, partition, key, &fallbacks, false).await?;
    if homes.is_empty() {
        records.extend(read_from_lost(node, partition, key).await?);
    } else {
        records.extend(read_from(node, partition, key, &homes, true).await?);
    }
    for region in node.awaited_regions() {
        records.push((read_from_region(node, region, partition, key).await?, Frontier::none()));
    }
    Some(records)
}

/// Reads a key from all its homes in another region.
async fn read_from_region(
    node: &Healer,
    region: RegionId,
    partition: PartitionId,
    key: &Key,
) -> Option<Record> {
    let remote = node.remote_home(region, partition)?;
    let request = RegionRequest::Read { key: key.clone(), min: Clock::default(), needs_all_homes: true };
    let PeerReply::Read { record, .. } = node.ask_region(&remote, partition, request).await.ok()? else {
        return None;
    };
    decode(node, Source::Region(remote), partition, key, record).await
}

/// Reads a key from its homes that were declared lost. Returns `None` if none of them replies from a complete replica.
async fn read_from_lost(node: &Healer, partition: PartitionId, key: &Key) -> Option<Vec<(Record, Frontier)>> {
    let mut all = None;
    for lost in node.live().lost_homes(partition) {
        if let Some(records) = read_from(node, partition, key, &[lost], true).await {
            all.get_or_insert_with(Vec::new).extend(records);
        }
    }
    all
}

/// Reads a key from these peers, and returns their records and frontiers. Returns `None` unless all reply and, if `needs_complete` is
/// set, one of them has a complete replica.
async fn read_from(
    node: &Healer,
    partition: PartitionId,
    key: &Key,
    peers: &[NodeId],
    mut needs_complete: bool,
) -> Option<Vec<(Record, Frontier)>> {
    let deadline = node.env.now() + node.timeouts().request();
    let mut gather = node.routes.fan_out(peers, partition, PeerRequest::read(key.clone()), deadline);
    let mut all = Vec::with_capacity(peers.len());
    for _ in peers {
        let Step::Outcome(from, PeerOutcome::Replied(reply)) = gather.next(deadline).await else {
            return None;
        };
        let PeerReply::Read { complete, record, frontier } = reply else { return None };
        needs_complete &= !complete;
        all.push((decode(node, from.into(), partition, key, record).await?, frontier));
    }
    (!needs_complete).then_some(all)
}

/// Decodes the record in a reply, and fetches its large collections. Returns `None` if it is damaged too.
async fn decode(
    node: &Healer,
    from: Source,
    partition: PartitionId,
    key: &Key,
    encoded: Option<Bytes>,
) -> Option<Record> {
    let mut record = encoded.as_ref().map(decode_record).transpose().ok()?.unwrap_or_default();
    if record.siblings().iter().any(|sibling| !sibling.verifies()) {
        return None;
    }
    fetch::complete(node, from, partition, key, &mut record, &[], |_| true).await.ok()?;
    Some(record)
}

fn parse_row(row: &Bytes) -> Option<(PartitionId, Key)> {
    let partition = PartitionId(u16::from_be_bytes([*row.first()?, *row.get(1)?]));
    Some((partition, Key::from_joined(rows::rest(row)).ok()?))
}
