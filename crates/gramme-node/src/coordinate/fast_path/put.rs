//! Stores puts on the fast path, and hands them to a [batch](super::write_batch).

use super::state::{AskedPeer, PEERS_MAX};
use super::write_batch::replicate;
use super::{forces_slow_path, other_homes};
use crate::coordinate::Coordinator;
use crate::coordinate::put::{Origin, PendingPut, builds_on, check};
use crate::coordinate::quorums::Majority;
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::replica::{Replica, StoredWrite};
use crate::shard::local;
use futures_util::FutureExt;
use gramme_core::bucket::{BucketSettings, Level};
use gramme_core::{Frontier, Key, NodeId, PartitionId};
use gramme_wire::{Acks, Done, PeerRequest, Put, Replicated};
use std::rc::Rc;

/// Stores a put locally, and has it sent to the other homes. Returns `None`, without writing anything, if it must take the general path.
pub(in crate::coordinate) fn begin_put(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    (origin, is_primary): (Origin, bool),
    deadline: Mono,
) -> Option<PendingPut> {
    let stored = node.env.with_one_clock_reading(|| store(node, partition, put, origin, deadline))?;
    let first_copy =
        (stored.need == 2 && !stored.buffered).then_some((stored.minted.dot, stored.minted.batch));
    let replaced_bytes = stored.minted.replaced_bytes;
    let mut pending = replicate(node, LocalPut { is_primary, ..stored });
    (pending.first_copy, pending.replaced_bytes) = (first_copy, replaced_bytes);
    Some(pending)
}

/// A put that this node has stored, with the other homes that must get it.
pub(in crate::coordinate) struct LocalPut {
    pub partition: PartitionId,
    pub key: Key,
    pub minted: StoredWrite,
    /// A ring change cannot proceed while a request holds its layouts.
    pub live: Rc<LiveLayouts>,
    pub asked: [Option<AskedPeer>; PEERS_MAX],
    /// This home's reclaim frontier, which travels with the record.
    pub sender_frontier: Frontier,
    pub w: Level,
    /// How many nodes must have the write.
    pub need: usize,
    /// How many of them must be homes.
    pub pw: usize,
    pub majority: Majority,
    pub buffered: bool,
    pub deadline: Mono,
    pub is_primary: bool,
    /// Whether it involves a large collection, which is replicated as a delta, and keeps a home busy for longer.
    pub is_large: bool,
}

fn store(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    origin: Origin,
    deadline: Mono,
) -> Option<LocalPut> {
    let (now, is_from_client) = (node.env.now(), origin.decided().is_none());
    let needs_a_read = put.retry || put.reads_first() || (put.context.is_none() && put.op.is_delete());
    if matches!(origin, Origin::Client(_)) && (needs_a_read || put.needs_first_home())
        || put.explain
        || forces_slow_path(node)
    {
        return None;
    }
    let live = node.live();
    let homes = live.fast_path_homes(partition)?;
    let settings = origin.settings(node, put);
    let need = check(node, put, &settings).ok()?.max(put.pw.into());
    let replica = node.home(partition)?;
    let asked = other_homes(node, homes, now)?;
    if is_from_client && (!node.is_certain_of_time(now) || node.barrier.is_holding()) {
        return None;
    }
    let (minted, is_large) =
        match replica.put_blind_set(put, &settings, origin.decided(), || origin.in_time(node, deadline)) {
            Some(minted) => (minted, false),
            None => {
                let was_large = put.work_ms() > 0 || replica.involves_large(&put.key, None);
                let minted = mint(node, &replica, put, &settings, origin, deadline)?;
                let is_large = was_large || !minted.sent.changes.is_empty();
                (minted, is_large)
            }
        };
    let buffered = put.buffered.unwrap_or(settings.buffered);
    if buffered {
        local::buffer(node, partition, &put.key, minted.batch);
    }
    Some(LocalPut {
        partition,
        key: put.key.clone(),
        sender_frontier: node.frontier_for(&replica, &minted),
        minted,
        live,
        asked,
        w: put.w.unwrap_or(settings.w),
        need,
        pw: put.pw.into(),
        majority: origin.majority(node, put, &settings),
        buffered,
        deadline,
        is_primary: false,
        is_large,
    })
}

impl LocalPut {
    /// The other homes that have not acknowledged the put.
    pub(in crate::coordinate) fn awaited(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.asked.iter().flatten().filter(|asked| !asked.has_record).map(|asked| asked.peer)
    }

    /// How many other homes have acknowledged the put.
    pub(super) fn acknowledged(&self) -> usize {
        self.asked.iter().flatten().filter(|asked| asked.has_record).count()
    }

    pub(super) fn replicated(&self) -> Replicated {
        Replicated {
            partition: self.partition,
            key: self.key.clone(),
            record: self.minted.sent.record.clone(),
            sender_frontier: self.sender_frontier.clone(),
            buffered: self.buffered,
            after: self.minted.sent.after,
        }
    }

    /// The message for a put that travels alone.
    pub(super) fn merge_request(&self) -> PeerRequest {
        let (key, frontier) = (self.key.clone(), self.sender_frontier.clone());
        self.minted.sent.clone().into_merge(key, None, frontier, self.buffered, self.live.layout_version())
    }

    /// Builds the client's reply. Call this only once.
    pub(super) fn done(&mut self, coordinator: NodeId) -> Done {
        let homes = 1 + self.acknowledged();
        assert!(homes >= self.need, "a write succeeds only once W distinct homes have it");
        self.minted.done(Acks { homes: homes as u8, fallbacks: 0 }, self.buffered, coordinator)
    }
}

/// Applies a put to the decoded record. Returns `None` if that would have to wait, or fails.
fn mint(
    node: &Coordinator,
    replica: &Replica,
    put: &Put,
    settings: &BucketSettings,
    origin: Origin,
    deadline: Mono,
) -> Option<StoredWrite> {
    if let Some(context) = builds_on(put, settings.mode, true)
        && !replica.has_seen(&put.key, context).now_or_never()?
    {
        return None;
    }
    let in_time = || origin.in_time(node, deadline);
    replica.put(put, None, settings, &[], origin.decided(), in_time).now_or_never()?.ok()
}
