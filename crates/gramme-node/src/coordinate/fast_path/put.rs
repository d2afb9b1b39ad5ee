//! Starts puts on the fast path.

use super::{Client, forces_slow_path, other_homes, start};
use crate::coordinate::Coordinator;
use crate::coordinate::fast_path::state::{AskedPeer, FastOp, FastRequest, PEERS_MAX, Stage, Written};
use crate::coordinate::put::{Origin, Writing, builds_on, check, spawn};
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::Arrival;
use crate::probe::Operation;
use crate::replica::{Replica, Sent, StoredWrite};
use crate::shard::local;
use crate::store::BatchId;
use futures_util::FutureExt;
use gramme_core::bucket::BucketSettings;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_core::{Dot, Frontier, NodeId, PartitionId};
use gramme_wire::{Done, Failure, PeerRequest, Put};
use std::rc::Rc;

/// Coordinates a put. Returns `None`, without writing anything, if it must take the general path from the start.
pub(crate) async fn put(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> Option<Result<Done, Failure>> {
    Some(begin_put(node, partition, put, Origin::Client(arrival), deadline)?.finish(false).await)
}

/// A put that has been stored locally and sent to the other homes.
pub(crate) struct FastPut<'n>(Client<'n>);

impl FastPut<'_> {
    /// Waits until W nodes have the write. It finishes even if the client disconnects.
    pub(in crate::coordinate) async fn finish(self, is_primary: bool) -> Result<Done, Failure> {
        let node = self.0.node;
        let done = self.0.wait(|request, acks| match &mut request.op {
            FastOp::Put(written) => Some((written.done(node.id(), acks), request.began)),
            FastOp::Get(_) => None,
        });
        match done.await {
            Ok(done) => {
                let (done, began) = done.expect("a put has written something");
                node.coordinated(Operation::Put, node.env.now().since(began), true);
                Ok(done)
            }
            Err(handover) => {
                let began = handover.request.began;
                let writing = Writing::resume(node, *handover);
                spawn(node, if is_primary { writing.at_primary() } else { writing }, began).await
            }
        }
    }

    /// Returns the write's dot and local batch, if this node's copy and that of `peer` together make a durable quorum.
    pub(in crate::coordinate) fn completed_by(&self, peer: NodeId) -> Option<(Dot, BatchId)> {
        let local_write = |request: &mut FastRequest| match (&request.stage, &request.op) {
            (Stage::Waiting, FastOp::Put(written))
                if written.need == 2 && !written.buffered && request.awaited().any(|home| home == peer) =>
            {
                Some((written.minted.dot, written.minted.batch))
            }
            _ => None,
        };
        self.0.node.fast_path.with(self.0.number, local_write)?
    }
}

/// If the put qualifies for the fast path, stores it locally and sends it to the other homes.
pub(in crate::coordinate) fn begin_put<'n>(
    node: &'n Coordinator,
    partition: PartitionId,
    put: &Put,
    origin: Origin,
    deadline: Mono,
) -> Option<FastPut<'n>> {
    Some(LocalPut::store(node, partition, put, origin, deadline, |_| true)?.replicate(node, deadline))
}

/// A put that this node has stored, with the other homes that must get it.
pub(super) struct LocalPut {
    pub(super) partition: PartitionId,
    pub(super) live: Rc<LiveLayouts>,
    pub(super) asked: [Option<AskedPeer>; PEERS_MAX],
    /// This home's reclaim frontier, which travels with the record.
    pub(super) sender_frontier: Frontier,
    pub(super) written: Written,
}

impl LocalPut {
    /// Stores the put if it qualifies for the fast path. Unless it is a simple overwrite, `may_decode` must agree too.
    pub(super) fn store(
        node: &Coordinator,
        partition: PartitionId,
        put: &Put,
        origin: Origin,
        deadline: Mono,
        may_decode: impl FnOnce(&Replica) -> bool,
    ) -> Option<LocalPut> {
        let (now, is_from_client) = (node.env.now(), origin.decided().is_none());
        let needs_a_read = put.retry || put.reads_first() || (put.context.is_none() && put.op.is_delete());
        if matches!(origin, Origin::Client(_)) && (needs_a_read || put.needs_first_home())
            || put.explain
            || node.fast_path.len() >= IN_FLIGHT_MAX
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
        if is_from_client && !node.is_certain_of_time(now) {
            return None;
        }
        let minted = match replica
            .put_blind_set(put, &settings, origin.decided(), || origin.in_time(node, deadline))
        {
            Some(minted) => minted,
            None if may_decode(&replica) => mint(node, &replica, put, &settings, origin, deadline)?,
            None => return None,
        };
        let buffered = put.buffered.unwrap_or(settings.buffered);
        if buffered {
            local::buffer(node, partition, &put.key, minted.batch);
        }
        let (w, sender_frontier) = (put.w.unwrap_or(settings.w), node.frontier_for(&replica, &minted));
        let written = Written { key: put.key.clone(), minted, w, need, pw: put.pw.into(), buffered };
        Some(LocalPut { partition, live, asked, sender_frontier, written })
    }

    /// How many other homes have acknowledged the put.
    pub(super) fn acknowledged(&self) -> usize {
        self.asked.iter().flatten().filter(|asked| asked.has_record).count()
    }

    /// Sends the record to the other homes.
    fn replicate(self, node: &Coordinator, deadline: Mono) -> FastPut<'_> {
        let (now, missing) = (node.env.now(), self.written.need - 1);
        let LocalPut { partition, live, asked, sender_frontier, written } = self;
        let (key, buffered, batch) = (written.key.clone(), written.buffered, written.minted.batch);
        let (layout_version, Sent { record, after, changes }) =
            (live.layout_version(), written.minted.sent.clone());
        let request = FastRequest {
            partition,
            live,
            began: now,
            deadline,
            asked,
            missing,
            is_local_done: buffered,
            client: None,
            stage: Stage::Waiting,
            op: FastOp::Put(Box::new(written)),
        };
        FastPut(start(node, request, batch, |_| PeerRequest::Merge {
            key: key.clone(),
            record: record.clone(),
            hint_for: None,
            sender_frontier: sender_frontier.clone(),
            buffered,
            layout_version,
            after,
            changes: changes.clone(),
        }))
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
