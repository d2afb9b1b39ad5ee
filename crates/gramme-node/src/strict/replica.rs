//! The life of a node's replica of a strict bucket: it is created when the node becomes a home, and deleted once the group has removed it.
//!
//! Invariant: a replica that may have lost a vote or an entry is never used again. The node gets a new one, with another id.

use super::disk::{Damaged, Disk};
use super::log::Log;
use super::queue::Queue;
use super::raft::Consensus;
use super::startup::{self, Startup};
use super::state_machine::StateMachine;
use super::{Group, StrictBucket, describe, handover, leader, members, repair};
use crate::probe::Probe;
use crate::shard::Node;
use crate::store::loss;
use crate::store::rows::KIND_RAFT_LOG;
use bytes::Bytes;
use futures_util::future::{Either, join_all, join4, select};
use gramme_wire::strict::{Description, ReplicaId};
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;

pub(super) struct Replica {
    pub(super) bucket: StrictBucket,
    pub(super) parts: Parts,
    pub(super) consensus: Consensus,
    pub(super) queue: Queue,
}

/// What a replica shares with the tasks of the Raft library.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) disk: Rc<Disk>,
    pub(super) log: Rc<Log>,
    pub(super) state_machine: Rc<StateMachine>,
    pub(super) startup: Rc<Startup>,
    /// Every running copy holds a weak reference to this.
    pub(super) outgoing_copies: Rc<()>,
}

impl Replica {
    pub(super) fn id(&self) -> ReplicaId {
        self.parts.log.replica().id
    }

    pub(super) fn other_voters(&self) -> Vec<ReplicaId> {
        let voters = BTreeSet::from_iter(self.consensus.membership().voters.into_iter().flatten());
        voters.into_iter().filter(|voter| voter.node != self.id().node).collect()
    }

    pub(super) fn describe(&self, node: &Node) -> Description {
        let (id, Parts { log, state_machine, .. }) = (self.id(), &self.parts);
        Description {
            id,
            last: log.last(),
            is_voter: self.consensus.membership().is_voter(id),
            is_fit: handover::is_fit(node, self),
            leader: self.consensus.leader(),
            applied: state_machine.applied(),
        }
    }
}

/// Runs this node's replicas of a bucket, one after another, forever.
pub(super) async fn run_loop(node: &Node, group: &Group) {
    let new_disk = || Disk::new(node.0.env.clone(), node.0.store.clone(), group.bucket.partition());
    loop {
        let disk = new_disk();
        if let Ok(Some(parts)) = open(node, &group.bucket, &disk).await {
            serve(node, group, parts).await;
            disk.close();
            node.0.env.probe(Probe::StrictReplicaDeleted);
        }
        // If the group cannot go on without this replica, its rows may be the last ones.
        while disk.has_damaged_log.get() && !has_other_leader(node, &group.bucket).await {
            node.sleep_with_jitter(IDLE_MS).await;
        }
        let disk = new_disk();
        disk.wipe().await;
        group.has_rows.set(false);
        while !group.bucket.homes(node).contains(&node.id()) {
            node.sleep_with_jitter(BUSY_MS).await;
        }
        group.has_rows.set(true);
        let (row, value) = group.bucket.replica_row(ReplicaId { node: node.id(), disk: node.0.env.random() });
        let loss = unhandled_loss(node, &disk).await.map(|(row, value)| (row, Some(value)));
        let batch = disk.writable().await.write(loss.into_iter().chain([(row, Some(value))]));
        disk.durable(batch).await;
    }
}

async fn has_other_leader(node: &Node, bucket: &StrictBucket) -> bool {
    let others = bucket.homes(node).into_iter().filter(|&home| home != node.id());
    let described = join_all(others.map(|home| describe(node, home, bucket.partition()))).await;
    described
        .into_iter()
        .flatten()
        .flatten()
        .any(|other| other.leader.is_some_and(|leader| leader.node != node.id()))
}

/// Returns `None` if the node has no replica.
async fn open(node: &Node, bucket: &StrictBucket, disk: &Rc<Disk>) -> Result<Option<Parts>, Damaged> {
    if unhandled_loss(node, disk).await.is_some() {
        return Err(disk.damaged(KIND_RAFT_LOG));
    }
    let log = Log::open(disk, node.0.options.upkeep.strict_log_bytes / LOG_SHARE_IN_MEMORY).await?;
    let Some(log) = log.filter(|log| log.replica().id.node == node.id()) else { return Ok(None) };
    let state_machine = StateMachine::open(disk).await?;
    let voters = state_machine.applied().membership.voters.into_iter().flatten().map(|voter| voter.node);
    let startup = Startup::new(voters.chain(bucket.homes(node)).filter(|&peer| peer != node.id()));
    let (log, state_machine, startup) = (Rc::new(log), Rc::new(state_machine), Rc::new(startup));
    Ok(Some(Parts { disk: disk.clone(), log, state_machine, startup, outgoing_copies: Rc::default() }))
}

async fn unhandled_loss(node: &Node, disk: &Disk) -> Option<(Bytes, Bytes)> {
    loop {
        match loss::unhandled(&node.0.env, disk.partition.0).await {
            Ok(marker) => return marker,
            Err(_) => disk.pause().await,
        }
    }
}

/// Runs a replica until the group has removed it, or its log turns out to be damaged.
async fn serve(node: &Node, group: &Group, parts: Parts) {
    let Some(consensus) = Consensus::start(node, &parts).await else {
        return assert!(parts.disk.has_damaged_log.get(), "Raft starts on an intact log");
    };
    let replica =
        Rc::new(Replica { bucket: group.bucket.clone(), parts, consensus, queue: Queue::default() });
    // Replicas with other ids may be empty because they have replaced a lost one, and must not found the group again.
    if group.bucket.founders.first() == Some(&replica.id()) {
        replica.consensus.initialize(&group.bucket.founders).await;
    }
    group.replica.replace(Some(replica.clone()));
    {
        let work = join4(
            startup::check(node, &replica.parts),
            leader::run_loop(node, &replica),
            follow_ring_loop(node, &replica),
            repair_loop(node, &replica),
        );
        let end = async {
            if let Either::Left((failure, _)) =
                select(pin!(replica.consensus.failure()), pin!(maintain(node, &replica))).await
            {
                assert!(
                    replica.parts.disk.has_damaged_log.get(),
                    "Raft stops only for a damaged log: {failure}"
                );
            }
        };
        select(pin!(work), pin!(end)).await;
    }
    group.replica.take();
    replica.queue.clear();
    replica.consensus.stop().await;
}

async fn follow_ring_loop(node: &Node, replica: &Replica) {
    loop {
        let is_changing =
            replica.consensus.leading_term().is_none() || members::follow_ring(node, replica).await;
        node.sleep_with_jitter(if is_changing { BUSY_MS } else { IDLE_MS }).await;
    }
}

async fn repair_loop(node: &Node, replica: &Replica) {
    let (has_damaged_rows, mut pause_ms) = (&replica.parts.disk.has_damaged_rows, IDLE_MS);
    loop {
        node.sleep_with_jitter(pause_ms).await;
        let has_failed = has_damaged_rows.get() && repair::scrub(node, replica).await.is_none();
        has_damaged_rows.set(has_failed);
        pause_ms = if has_failed { (2 * pause_ms).min(SCRUB_RETRY_MS_MAX) } else { IDLE_MS };
    }
}

/// Purges the log. Resolves once the replica must be deleted.
async fn maintain(node: &Node, replica: &Replica) {
    let Parts { disk, log, outgoing_copies, .. } = &replica.parts;
    while !disk.has_damaged_log.get() && !members::is_removed(node, replica).await {
        // The receiver of a copy needs all entries since its beginning.
        let factor = if Rc::weak_count(outgoing_copies) > 0 { LOG_FACTOR_DURING_COPIES } else { 1 };
        if let Some(last) = log.purgeable(node.0.options.upkeep.strict_log_bytes * factor) {
            replica.consensus.purge_log(last).await;
        }
        node.sleep_with_jitter(BUSY_MS).await;
    }
}

/// The time between two checks of the ring and the log, and between two checks of a leader whose voters are settled.
const BUSY_MS: u64 = 200;
const IDLE_MS: u64 = 1000;
const SCRUB_RETRY_MS_MAX: u64 = 600_000;
const LOG_FACTOR_DURING_COPIES: u64 = 16;
/// One part in this many of the log stays in memory.
const LOG_SHARE_IN_MEMORY: u64 = 64;
