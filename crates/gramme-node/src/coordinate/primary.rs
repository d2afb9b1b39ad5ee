//! The reads and writes of a key's primary, for Redis commands ([`crate::transact`]).

use super::fast_path::begin_put;
use super::get::{get, get_as_primary};
use super::put::{self, Origin, PendingPut, Remainder, Results, Writing, check_reachable};
use super::within;
use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::request::{Get, Health};
use crate::shard::state::Unconfirmed;
use crate::store::LimitCheck::{self, Committed, Requested};
use crate::store::{BatchId, StoredRecord};
use gramme_core::bucket::Level;
use gramme_core::{Clock, Context, Dot, Frontier, Key, NodeId, PartitionId, Record};
use gramme_wire::{Done, Failure, Put, Reason};

/// A write that the primary has appended and sent to the other homes. The next primary waits until it has finished.
pub(crate) struct PendingWrite {
    put: PendingPut,
    unconfirmed: Unconfirmed,
}

impl PendingWrite {
    fn spawn(node: &Coordinator, writing: Writing, began: Mono, unconfirmed: Unconfirmed) -> PendingWrite {
        let (client, mut put) = Results::default().add();
        put.replaced_bytes = writing.replaced_bytes();
        put::spawn(node, writing, began, Some(client));
        PendingWrite { put, unconfirmed }
    }

    /// Returns the write's dot and local batch, if this node's copy and that of any other home make a durable quorum.
    pub(crate) fn first_copy(&self) -> Option<(Dot, BatchId)> {
        self.put.first_copy
    }

    /// The size of the previous record, which every home must read.
    pub(crate) fn replaced_bytes(&self) -> usize {
        self.put.replaced_bytes
    }

    /// Waits until W nodes have the write.
    pub(crate) async fn finish(self) -> Result<Done, Failure> {
        let result = self.put.finish().await;
        self.unconfirmed.check_term().and(result)
    }
}

/// Appends a write locally and sends it to the other homes. If this fails, nothing was written. For a client's SET, the key must not be
/// locked.
pub(crate) async fn begin_as_primary(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    origin: Origin,
    deadline: Mono,
) -> Result<PendingWrite, Failure> {
    let unconfirmed = node.locks.count_write(partition);
    if let Some(put) = begin_put(node, partition, put, (origin, true), deadline) {
        return Ok(PendingWrite { put, unconfirmed });
    }
    let began = node.env.now();
    let general = async {
        let mut _lock = None;
        if let Origin::Client(_) = origin {
            _lock = Some(node.lock_for_client(partition, &put.key, origin.ticket()).await);
            node.confirm_time(deadline).await;
        }
        put::begin(node, partition, put, origin, deadline).await
    };
    let writing = Box::pin(general).await?.at_primary();
    Ok(PendingWrite::spawn(node, writing, began, unconfirmed))
}

/// Coordinates a conditional put or an addition in this node's term. The next primary waits until it has finished. Also returns the work
/// that remains after the reply.
pub(crate) async fn put_in_term(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> (Result<Done, Failure>, Remainder) {
    let unconfirmed = node.locks.count_write(partition);
    let origin = Origin::Term { arrival, resignations: node.locks.resignations.get() };
    let (result, remainder) = put::coordinate(node, partition, put, origin, deadline).await;
    let result = result.and_then(|done| match unconfirmed.check_term() {
        Ok(()) => Ok(done),
        Err(_) if put.expect.is_some() => Err(Failure::maybe_applied(Reason::Unavailable)),
        // The addition counts, but the next primary may have returned the same sum.
        Err(_) => Ok(done.without_majority()),
    });
    (result, remainder)
}

/// Appends a tombstone in place of the expired values of a locked key, and sends it to the other homes. Returns `None` if no value has
/// expired.
pub(crate) async fn tombstone_expired_as_primary(
    node: &Coordinator,
    key: &Key,
    now_ms: u64,
    deadline: Mono,
) -> Result<Option<PendingWrite>, Failure> {
    let (began, unconfirmed) = (node.env.now(), node.locks.count_write(node.partition_of(key)));
    let writing = put::begin_burial(node, key, now_ms, deadline).await?;
    Ok(writing.map(|writing| PendingWrite::spawn(node, writing, began, unconfirmed)))
}

/// Refuses a write if fewer than W nodes are reachable.
pub(crate) fn can_reach_w(node: &Coordinator, partition: PartitionId, w: Level) -> Result<(), Reason> {
    let need = w.resolve(node.live.borrow().reads().n()).map_err(|e| Reason::Invalid(format!("w: {e}")))?;
    let is_up = |home: &&NodeId| node.reaches(**home) && node.health(**home) != Health::Down;
    let homes = node.live.borrow().reads().homes(partition).iter().filter(is_up).count();
    if homes >= need {
        return Ok(());
    }
    // A member that is lost has not accepted this node's term, so its acknowledgement would prove nothing.
    if 1 + node.peers().filter(|&peer| node.reaches(peer)).count() < need {
        return Err(Reason::Unavailable);
    }
    check_reachable(node, partition, need, 0)
}

/// Counts the homes of a partition that are reachable and respond to pings.
pub(crate) fn responsive_homes(node: &Coordinator, partition: PartitionId) -> usize {
    let is_responsive = |home: &&NodeId| node.reaches(**home) && !node.is_silent(**home);
    node.live().reads().homes(partition).iter().filter(is_responsive).count()
}

/// Reads a key from `need` nodes, including this one and at least `homes_min` homes, and from the members that are ahead of it. Merges the
/// result into the local replica, and also returns the batch that has the merged record.
pub(crate) async fn read_into_own_copy(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    (need, homes_min): (usize, usize),
    deadline: Mono,
) -> Result<(Record, BatchId), Failure> {
    // Hold the layouts, so that a ring change cannot advance during this read.
    let _live = node.live();
    let homes = need.min(responsive_homes(node, partition)).max(homes_min);
    // N may have shrunk since the caller computed `need`.
    let within_n = |count: usize| count.min(node.layout().n()) as u8;
    let read =
        |pr: usize| Get { r: Some(Level::Count(within_n(need))), pr: within_n(pr), ..Get::new(key.clone()) };
    let mut got = get_as_primary(node, partition, read(homes), deadline).await;
    // An incomplete home is responsive, but its reply does not count towards `pr`. So retry with fewer.
    if got.as_ref().is_err_and(|failure| matches!(failure.reason, Reason::Unproven(_))) {
        got = get_as_primary(node, partition, read(homes_min), deadline).await;
    }
    let record = got?.record;
    // Even if this node cannot store the record, it can return it, because another node has it on disk.
    let batch = merge_into_own_copy(node, (partition, key), &record, Requested, deadline).await;
    Ok((record, batch.unwrap_or(0)))
}

/// Has this home fetch the writes of a key that `clock` covers, from any node that has them.
pub(crate) async fn fetch_into_own_copy(
    node: &Coordinator,
    partition: PartitionId,
    (key, clock): &(Key, Clock),
    deadline: Mono,
) -> Result<(), Reason> {
    let context = Context { clock: clock.clone(), ..Context::blind() };
    let home = node.home(partition).ok_or(Reason::WrongNode)?;
    if within(node, deadline, home.has_seen(key, &context)).await.ok_or(Reason::TooLate)? {
        return Ok(());
    }
    let read = Get { r: Some(Level::One), min: Some(context), ..Get::new(key.clone()) };
    let got = get(node, partition, read, None, deadline).await.map_err(|failure| failure.reason)?;
    merge_into_own_copy(node, (partition, key), &got.record, Committed, deadline).await.map(drop)
}

/// Returns the batch that has the merged record, or 0 if there was nothing to merge.
async fn merge_into_own_copy(
    node: &Coordinator,
    (partition, key): (PartitionId, &Key),
    record: &Record,
    standing: LimitCheck,
    deadline: Mono,
) -> Result<BatchId, Reason> {
    let Some(home) = node.home(partition).filter(|home| !record.is_empty() && !home.has(key, record)) else {
        return Ok(0);
    };
    let no_frontier = Frontier::none();
    let merging = home.merge(standing, key, StoredRecord::new(record), &no_frontier, &[], || Ok(()));
    Ok(within(node, deadline, merging).await.ok_or(Reason::TooLate)??.batch)
}
