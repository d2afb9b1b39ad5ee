//! Creates the first replicas of a group (`docs/strict-design.md#founding`). A node is asked for a replica id before a layout names it as a
//! founder, and stores a row that it uses up when it creates that replica.
//!
//! Invariant: a founder's id is used once. A node that has lost its replica has lost that row too, so it cannot found the group again.

use super::ask;
use super::disk::Disk;
use super::log::Log;
use super::replica::{Replica, unhandled_loss};
use crate::store::loss;
use crate::store::rows::{self, KIND_RAFT_APPLIED, KIND_RAFT_FOUNDER, KIND_RAFT_LOG, KIND_SESSION};
use crate::strict::Strict;
use bytes::Bytes;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{NodeId, RegionId};
use gramme_wire::strict::{
    AppliedRow, FounderRow, LogEntry, LogId, Membership, Payload, ReplicaId, RowValue, StrictReply,
    StrictRequest, Vote,
};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Asks a node for the id under which it will found a group.
pub(crate) async fn prepare_founder(node: &Strict, founder: NodeId, group: GroupId) -> Option<ReplicaId> {
    match ask(node, founder, group, StrictRequest::Prepare, PREPARE_TIMEOUT).await? {
        StrictReply::Prepared(id) if id.node == founder => Some(id),
        _ => None,
    }
}

pub(super) async fn prepare_here(node: &Strict, group: GroupId) -> Option<StrictReply> {
    let id = group.is_valid().then_some(ReplicaId { node: node.id(), disk: node.env.random() })?;
    let value = FounderRow { loss: loss::last(&node.env).await.ok()? }.encode();
    let batch = node.store.append_raw([(founder_row(group, id), value)]).ok()?;
    node.store.wait(batch).await.ok()?;
    Some(StrictReply::Prepared(id))
}

/// Creates this node's replica, if the node is a founder and has not done so before.
pub(super) async fn create_if_founder(node: &Strict, bucket: &StrictBucket) {
    let Some(&id) = bucket.founders.iter().find(|founder| founder.node == node.id()) else { return };
    let (disk, row) = (Disk::at(node, bucket.group), founder_row(bucket.group, id));
    let Ok(Some(FounderRow { loss })) = disk.read(&row).await else { return };
    if disk.retry(async || loss::last(&node.env).await).await != Some(loss) {
        return;
    }
    while awaits_confirmation(node, bucket) {
        node.sleep_with_jitter(CONFIRMATION_POLL_MS).await;
    }
    let rows = match bucket.recovery {
        Some(_) => take_over(&disk, id).await,
        None => {
            disk.wipe().await;
            vec![disk.replica_row(id, None, None)]
        }
    };
    let loss = unhandled_loss(node, &disk).await.map(|(row, value)| (row, Some(value)));
    let batch = disk.writable().await.write(rows.into_iter().chain(loss).chain([(row, None)]));
    disk.durable(batch).await;
}

pub(super) fn awaits_confirmation(node: &Strict, bucket: &StrictBucket) -> bool {
    bucket.recovery.is_some() && unconfirmed_by(node, bucket).is_some()
}

/// Founds the group, if this replica is a founder. One with another id may be empty because it has replaced a lost one. Returns `false` if
/// the replica has voted, but still has no log. It then needs [`append_missing_first_entry`].
pub(super) async fn initialize(node: &Strict, replica: &Replica) -> bool {
    let founders = &replica.bucket.founders;
    let Some(position) = founders.iter().position(|&founder| founder == replica.id()) else { return true };
    // The others step in only if the first has failed, since each of them would begin an election.
    node.env.sleep_until(node.env.now() + FOUNDER_DELAY * position as u32).await;
    replica.consensus.initialize(founders).await;
    !lacks_first_entry(&replica.parts.log)
}

/// The first leader may be lost before it has sent the entry that names the voters, and the Raft library writes that entry only at a replica
/// that has never voted. It is the same at all founders, so any of them may write it. The library must not be running.
pub(super) async fn append_missing_first_entry(disk: &Disk, log: &Rc<Log>, bucket: &StrictBucket) {
    if bucket.founders.contains(&log.replica().id) && lacks_first_entry(log) {
        let voters = Vec::from_iter(BTreeSet::from_iter(bucket.founders.iter().copied()));
        let payload = Payload::Membership(Membership { voters: vec![voters], learners: Vec::new() });
        log.append(vec![LogEntry { id: LogId { term: 0, index: 0 }, payload }], || {}).await;
        disk.sync().await;
    }
}

fn lacks_first_entry(log: &Log) -> bool {
    log.last().is_none() && log.replica().vote.is_some_and(|vote| vote.term > 0)
}

/// Returns a linked region that has yet to adopt a recovery. It may have recovered the bucket too. All regions then adopt the same of the
/// two groups, so the other never runs.
pub(crate) fn unconfirmed_by(node: &Strict, bucket: &StrictBucket) -> Option<RegionId> {
    let has_adopted = |&region: &RegionId| {
        let description = node.contact(region).description;
        description.is_some_and(|theirs| theirs.strict.with_incarnation(bucket.group.incarnation).is_some())
    };
    node.linked_regions().into_iter().find(|region| !has_adopted(region))
}

/// Returns the rows that make the replica of a former group the only voter of the new one. It keeps its log, since even entries that it has
/// not applied may have been acknowledged.
async fn take_over(disk: &Rc<Disk>, id: ReplicaId) -> Vec<(Bytes, Option<Bytes>)> {
    let mut state: AppliedRow = disk.get(KIND_RAFT_APPLIED).await.ok().flatten().unwrap_or_default();
    let applied = state.applied.last.unwrap_or(LogId { term: 0, index: 0 });
    let content_index = applied.index.max(state.copied);
    let log = Log::open(disk, 0).await.ok().flatten();
    let (last, purged, voted_in) = match log
        .and_then(|log| Some((log.last().filter(|last| last.index >= content_index)?, log.replica())))
    {
        Some((last, replica)) => (last, replica.purged, replica.vote.map_or(0, |vote| vote.term)),
        None => {
            // New sessions are named by their entries, which may now reuse old indexes.
            for kind in [KIND_RAFT_LOG, KIND_SESSION] {
                disk.remove_all(disk.row(kind, &[])).await;
            }
            let last = LogId { term: applied.term.max(1), index: content_index.max(1) };
            (last, Some(last), 0)
        }
    };
    state.applied.last = state.applied.last.max(purged);
    let (term, index) = (last.term.max(voted_in) + 1, last.index + 1);
    let payload = Payload::Membership(Membership { voters: vec![vec![id]], learners: Vec::new() });
    vec![
        (
            disk.row(KIND_RAFT_LOG, &index.to_be_bytes()),
            Some(LogEntry { id: LogId { term, index }, payload }.encode()),
        ),
        (disk.row(KIND_RAFT_APPLIED, &[]), Some(state.encode())),
        disk.replica_row(id, Some(Vote { term: term + 1, candidate: id, is_committed: false }), purged),
    ]
}

fn founder_row(group: GroupId, id: ReplicaId) -> Bytes {
    rows::node_row(
        KIND_RAFT_FOUNDER,
        &[&group.partition.0.to_be_bytes()[..], &id.disk.to_be_bytes()].concat(),
    )
}

const FOUNDER_DELAY: Duration = Duration::from_secs(1);
const CONFIRMATION_POLL_MS: u64 = 100;
const PREPARE_TIMEOUT: Duration = Duration::from_secs(2);
