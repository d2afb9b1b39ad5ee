//! Starts puts on the fast path.

use super::{Client, forces_slow_path, on_own_durable, other_homes, poll_once, send_to_peers};
use crate::coordinate::put::{Origin, builds_on, check};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::Operation;
use crate::replica::Sent;
use crate::shard::state::{FastOp, FastRequest, Stage, Written};
use crate::shard::{Node, local};
use gramme_core::PartitionId;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_wire::{Done, Failure, PeerRequest, Put};

/// Coordinates a put. Returns `None`, without writing anything, if it must take the general path from the start.
pub(crate) async fn put(
    node: &Node,
    partition: PartitionId,
    put: &mut Put,
    arrival: Arrival,
    deadline: Mono,
) -> Option<Result<Done, Failure>> {
    Some(begin_put(node, partition, put, Origin::Client(arrival), deadline)?.finish().await)
}

/// A put that has been stored locally and sent to the other homes.
pub(crate) struct FastPut<'n>(Client<'n>);

impl FastPut<'_> {
    pub(in crate::coordinate) async fn finish(self) -> Result<Done, Failure> {
        let node = self.0.node;
        let done = self.0.wait(|open, acks| match &mut open.op {
            FastOp::Put(written) => Some((written.done(node.id(), acks), open.began)),
            FastOp::Get(_) => None,
        });
        match done.await {
            Ok(done) => {
                let (done, began) = done.expect("a put has written something");
                node.coordinated(Operation::Put, node.0.env.now().since(began), true);
                Ok(done)
            }
            Err(handover) => crate::coordinate::put::resume(node, *handover).await,
        }
    }
}

/// If the put qualifies for the fast path, stores it locally and sends it to the other homes.
pub(in crate::coordinate) fn begin_put<'n>(
    node: &'n Node,
    partition: PartitionId,
    put: &mut Put,
    origin: Origin,
    deadline: Mono,
) -> Option<FastPut<'n>> {
    let (now, is_from_client) = (node.0.env.now(), origin.decided().is_none());
    let needs_a_read = put.retry || put.reads_first() || (put.context.is_none() && put.op.is_delete());
    if is_from_client && (needs_a_read || put.needs_first_home())
        || put.explain
        || node.0.fast_path.len() >= IN_FLIGHT_MAX
        || forces_slow_path(node)
    {
        return None;
    }
    let live = node.live();
    let homes = live.fast_path_homes(partition)?;
    let settings = node.settings(put.key.bucket());
    let need = check(node, put, &settings).ok()?.max(put.pw.into());
    let replica = node.home(partition)?;
    let asked = other_homes(node, homes, now)?;
    if is_from_client && !node.is_certain_of_time(now) {
        return None;
    }
    if let Some(context) = builds_on(put, settings.mode, true)
        && !poll_once(replica.has_seen(&put.key, context))?
    {
        return None;
    }
    put.key = put.key.detached();
    let minting = replica.put(put, None, &settings, &[], origin.decided(), || origin.in_time(node, deadline));
    let minted = poll_once(minting)?.ok()?;
    let buffered = put.buffered.unwrap_or(settings.buffered);
    let (batch, Sent { record, after, changes }) = (minted.batch, minted.sent.clone());
    let (stamp, fence) = (node.vouched_frontier(&replica), live.fence());
    let open = FastRequest {
        partition,
        live,
        began: now,
        deadline,
        asked,
        missing: need - 1,
        is_local_done: buffered,
        client: None,
        stage: Stage::Waiting,
        op: FastOp::Put(Box::new(Written {
            key: put.key.clone(),
            minted,
            need,
            pw: put.pw.into(),
            buffered,
        })),
    };
    let number = node.0.fast_path.begin(open);
    send_to_peers(node, number, (partition, now, deadline), asked, |_| PeerRequest::Merge {
        key: put.key.clone(),
        record: record.clone(),
        hint_for: None,
        stamp: stamp.clone(),
        buffered,
        fence,
        after,
        changes: changes.clone(),
    });
    if buffered {
        local::buffer(node, partition, &put.key, batch);
    } else {
        let here = node.clone();
        node.0.store.when_durable(batch, move |result| on_own_durable(&here, number, result));
    }
    Some(FastPut(Client { node, number }))
}
