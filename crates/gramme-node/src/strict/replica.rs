//! The life of a node's replica of a strict bucket: it is created when the node becomes a home, and deleted once the group has removed it.
//!
//! Invariant: a replica that may have lost a vote or an entry is never used again. The node gets a new one, with another id.

use super::disk::{Damaged, Disk};
use super::learners::{self, RemoteLearners};
use super::log::Log;
use super::queue::Queue;
use super::raft::{Consensus, Contacts};
use super::remote::{ask_remote, describe_region};
use super::startup::{self, Startup};
use super::state_machine::StateMachine;
use super::{Group, ask, compare, convert, describe, found, leader, members, rebalance, repair};
use crate::env::Mono;
use crate::probe::Probe;
use crate::store::loss;
use crate::store::rows::{KIND_RAFT_LOG, KIND_STRICT_BUCKET};
use crate::strict::Strict;
use bytes::Bytes;
use futures_util::future::{Either, join, join_all, join3, join5, select};
use gramme_core::PartitionId;
use gramme_core::quota::Usage;
use gramme_core::strict::StrictBucket;
use gramme_wire::strict::{Description, ReplicaId, StrictReply, StrictRequest};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Replica {
    pub(super) bucket: StrictBucket,
    /// The partition of the ring whose homes should be the voters.
    pub(super) placement: PartitionId,
    pub(super) parts: Parts,
    pub(super) consensus: Consensus,
    pub(super) queue: Queue,
    /// When the replica next rereads all its rows.
    pub(super) reread_at: Cell<Mono>,
    /// The voter to which this leader should hand over before its next round.
    pub(super) successor: Cell<Option<ReplicaId>>,
    /// While the replica leads: the bucket's size after the last round.
    pub(super) usage: Cell<Option<Usage>>,
}

/// What a replica shares with the tasks of the Raft library.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) disk: Rc<Disk>,
    pub(super) log: Rc<Log>,
    pub(super) state_machine: Rc<StateMachine>,
    pub(super) startup: Rc<Startup>,
    pub(super) remote_learners: Rc<RemoteLearners>,
    /// Every running copy holds a weak reference to this.
    pub(super) outgoing_copies: Rc<()>,
    pub(super) contacts: Rc<Contacts>,
}

impl Parts {
    /// Asks another replica of the group, in any region.
    pub(super) async fn ask(
        &self,
        node: &Strict,
        to: ReplicaId,
        request: StrictRequest,
        timeout: Duration,
    ) -> Option<StrictReply> {
        match self.remote_learners.address(to) {
            Some(remote) => ask_remote(node, &remote, self.disk.group, request, timeout).await,
            None => ask(node, to.node, self.disk.group, request, timeout).await,
        }
    }
}

impl Replica {
    pub(super) fn id(&self) -> ReplicaId {
        self.parts.log.replica().id
    }

    pub(super) fn other_voters(&self) -> Vec<ReplicaId> {
        let voters = BTreeSet::from_iter(self.consensus.membership().voters.into_iter().flatten());
        voters.into_iter().filter(|voter| voter.node != self.id().node).collect()
    }

    pub(super) async fn describe(&self, node: &Strict) -> Description {
        let (id, Parts { disk, log, state_machine, .. }) = (self.id(), &self.parts);
        let bucket = disk.get(KIND_STRICT_BUCKET).await.ok().map(Option::unwrap_or_default);
        Description {
            id,
            last: log.last(),
            is_voter: self.consensus.membership().is_voter(id),
            is_fit: node.is_fit(),
            has_damaged_rows: disk.has_damaged_rows.get(),
            leader: self.consensus.leader(),
            applied: state_machine.applied(),
            bucket,
        }
    }
}

/// Runs this node's replicas of a bucket, one after another, until the group is retired.
pub(super) async fn run_loop(node: &Strict, group: &Group) -> Option<()> {
    let bucket = &group.bucket;
    // The group before a recovery may have left writes that the engine does not show yet.
    Disk::at(node, bucket.group).sync().await;
    group.unless_retired(found::create_if_founder(node, bucket)).await?;
    loop {
        let disk = Disk::at(node, bucket.group);
        if let Ok(Some(parts)) = group.unless_retired(open(node, bucket, &disk)).await? {
            let end = serve(node, group, parts).await;
            disk.close();
            if end == End::Reopen {
                group.unless_retired(disk.sync()).await?;
                continue;
            }
        }
        group.unless_retired(replace(node, group, disk.has_damaged_log.get())).await?;
    }
}

/// Deletes the node's replica, if it has one. Creates an empty one once the node is a home.
async fn replace(node: &Strict, group: &Group, is_unusable: bool) {
    let disk = Disk::at(node, group.bucket.group);
    group.is_opening.set(false);
    if disk.has_rows().await {
        // If the group cannot go on without this replica, its rows may be the last ones.
        while is_unusable && !has_other_leader(node, &group.bucket).await {
            node.sleep_with_jitter(IDLE_MS).await;
        }
        node.env.probe(Probe::StrictReplicaDeleted);
    }
    disk.wipe().await;
    group.has_rows.set(false);
    while !super::is_home(node, group) {
        node.sleep_with_jitter(BUSY_MS).await;
    }
    group.has_rows.set(true);
    let replica = disk.replica_row(ReplicaId { node: node.id(), disk: node.env.random() }, None, None);
    let loss = unhandled_loss(node, &disk).await.map(|(row, value)| (row, Some(value)));
    let batch = disk.writable().await.write(loss.into_iter().chain([replica]));
    disk.durable(batch).await;
}

async fn has_other_leader(node: &Strict, bucket: &StrictBucket) -> bool {
    if let Some(region) = bucket.region() {
        let described = describe_region(node, bucket, region).await;
        return described.into_iter().filter_map(|(_, other)| other).any(|other| other.leader.is_some());
    }
    let mut others = BTreeSet::from_iter(bucket.founders.iter().map(|founder| founder.node));
    others.extend(node.strict_homes(&bucket.name));
    others.remove(&node.id());
    let described = join_all(others.into_iter().map(|other| describe(node, other, bucket.group))).await;
    described
        .into_iter()
        .flatten()
        .flatten()
        .any(|other| other.leader.is_some_and(|leader| leader.node != node.id()))
}

/// Returns `None` if the node has no replica. One from before a recovery counts as damaged.
async fn open(node: &Strict, bucket: &StrictBucket, disk: &Rc<Disk>) -> Result<Option<Parts>, Damaged> {
    if unhandled_loss(node, disk).await.is_some() {
        return Err(disk.damaged(KIND_RAFT_LOG));
    }
    let log = Log::open(disk, node.options.upkeep.strict_log_bytes / LOG_SHARE_IN_MEMORY).await?;
    let Some(log) = log.filter(|log| log.replica().id.node == node.id()) else { return Ok(None) };
    if log.replica().incarnation != bucket.group.incarnation {
        disk.has_damaged_log.set(true);
        return Err(Damaged);
    }
    let log = Rc::new(log);
    found::append_missing_first_entry(disk, &log, bucket).await;
    let state_machine = StateMachine::open(disk).await?;
    let voters = state_machine.applied().membership.voters.into_iter().flatten().map(|voter| voter.node);
    let startup =
        Startup::new(voters.chain(node.strict_homes(&bucket.name)).filter(|&peer| peer != node.id()));
    let (state_machine, startup) = (Rc::new(state_machine), Rc::new(startup));
    let (remote_learners, outgoing_copies, contacts) = Default::default();
    Ok(Some(Parts {
        disk: disk.clone(),
        log,
        state_machine,
        startup,
        remote_learners,
        outgoing_copies,
        contacts,
    }))
}

pub(super) async fn unhandled_loss(node: &Strict, disk: &Disk) -> Option<(Bytes, Bytes)> {
    loop {
        match loss::unhandled(&node.env, disk.group.partition.0).await {
            Ok(marker) => return marker,
            Err(_) => disk.pause().await,
        }
    }
}

/// What becomes of a replica that has stopped.
#[derive(PartialEq)]
enum End {
    /// The group has removed it or is retired, or its log is damaged.
    Replace,
    /// It is a founder that lacks the first entry.
    Reopen,
}

async fn serve(node: &Strict, group: &Group, parts: Parts) -> End {
    let Some(consensus) = Consensus::start(node, &parts).await else {
        assert!(parts.disk.has_damaged_log.get(), "Raft starts on an intact log");
        return End::Replace;
    };
    // A node that restarts often must reread its rows too.
    let first_reread = Duration::from_millis(node.env.random() % node.options.upkeep.scrub_ms.max(1));
    let (bucket, reread_at) = (group.bucket.clone(), Cell::new(node.env.now() + first_reread));
    let replica = Rc::new(Replica {
        placement: node.strict_placement(&bucket.name),
        bucket,
        parts,
        consensus,
        queue: Queue::default(),
        reread_at,
        successor: Cell::default(),
        usage: Cell::default(),
    });
    group.replica.replace(Some(replica.clone()));
    group.is_opening.set(false);
    let end = {
        let refused = async {
            if found::initialize(node, &replica).await {
                std::future::pending().await
            }
        };
        let work = join5(
            startup::check(node, &replica.parts),
            join3(
                leader::run_loop(node, &replica),
                replica.consensus.keep_heartbeats_on_time(node),
                rebalance::run_loop(node, &replica),
            ),
            convert::run_loop(node, &replica),
            join(follow_ring_loop(node, &replica), learners::find_loop(node, &replica)),
            join(repair_loop(node, &replica), compare::follow_loop(node, &replica)),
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
        match group.unless_retired(select(pin!(refused), select(pin!(work), pin!(end)))).await {
            Some(Either::Left(_)) => End::Reopen,
            _ => End::Replace,
        }
    };
    group.replica.take();
    replica.queue.clear();
    replica.consensus.stop().await;
    end
}

async fn follow_ring_loop(node: &Strict, replica: &Replica) {
    loop {
        replica.consensus.wait_until_leading().await;
        let is_changing = members::follow_ring(node, replica).await;
        node.sleep_with_jitter(if is_changing { BUSY_MS } else { IDLE_MS }).await;
    }
}

async fn repair_loop(node: &Strict, replica: &Replica) {
    let (has_damaged_rows, mut pause_ms) = (&replica.parts.disk.has_damaged_rows, IDLE_MS);
    loop {
        node.sleep_with_jitter(pause_ms).await;
        let (now, interval) = (node.env.now(), Duration::from_millis(node.options.upkeep.scrub_ms));
        if !has_damaged_rows.get() && now < replica.reread_at.get() {
            continue;
        }
        replica.reread_at.set(now + interval);
        let has_failed = repair::scrub(node, replica, &mut Default::default()).await.is_none();
        has_damaged_rows.set(has_failed);
        pause_ms = if has_failed { (2 * pause_ms).min(SCRUB_RETRY_MS_MAX) } else { IDLE_MS };
    }
}

/// Purges the log. Resolves once the replica must be deleted.
async fn maintain(node: &Strict, replica: &Replica) {
    let Parts { disk, log, outgoing_copies, .. } = &replica.parts;
    let mut last_entry = None;
    while !disk.has_damaged_log.get() && !members::is_removed(node, replica).await {
        // The receiver of a copy needs all entries since its beginning.
        let factor = if Rc::weak_count(outgoing_copies) > 0 { LOG_FACTOR_DURING_COPIES } else { 1 };
        if let Some(last) = log.purgeable(node.options.upkeep.strict_log_bytes * factor) {
            replica.consensus.purge_log(last).await;
        }
        let is_idle = std::mem::replace(&mut last_entry, log.last()) == log.last();
        node.sleep_with_jitter(if is_idle { IDLE_MS } else { BUSY_MS }).await;
    }
}

/// The time between two checks of the ring and the log, and that time while nothing changes.
const BUSY_MS: u64 = 200;
const IDLE_MS: u64 = 1000;
const SCRUB_RETRY_MS_MAX: u64 = 600_000;
const LOG_FACTOR_DURING_COPIES: u64 = 16;
/// One part in this many of the log stays in memory.
const LOG_SHARE_IN_MEMORY: u64 = 64;
