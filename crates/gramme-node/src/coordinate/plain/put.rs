//! Begins puts on the plain way.

use super::{Client, ask, at_once, has_a_whim, others, own_is};
use crate::coordinate::put::{builds_on, check, in_time};
use crate::env::Mono;
use crate::peers::Came;
use crate::probe::Operation;
use crate::replica::Sent;
use crate::shard::state::{Open, Stage, What, Written};
use crate::shard::{Node, local};
use gramme_core::PartitionId;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_wire::{Done, Failure, PeerRequest, Put};

/// Coordinates a put. `None` if it must take the general way from its start; then nothing was written.
pub(crate) async fn put(
    node: &Node,
    partition: PartitionId,
    put: &mut Put,
    came: Came,
    deadline: Mono,
) -> Option<Result<Done, Failure>> {
    let began = node.0.env.now();
    let client = begin_put(node, partition, put, came, began, deadline)?;
    let me = node.id();
    let done = client.end(|open, acks| match &mut open.what {
        What::Put(written) => Some(written.done(me, acks)),
        What::Get(_) => None,
    });
    Some(match done.await {
        Ok(done) => {
            node.coordinated(Operation::Put, node.0.env.now().since(began), true);
            Ok(done.expect("a put has written something"))
        }
        Err(left) => crate::coordinate::put::go_on(node, *left).await,
    })
}

/// Stores the put here and sends it to the other homes, if it is plain.
fn begin_put<'n>(
    node: &'n Node,
    partition: PartitionId,
    put: &mut Put,
    came: Came,
    now: Mono,
    deadline: Mono,
) -> Option<Client<'n>> {
    let needs_a_read = put.retry || put.reads_first() || (put.context.is_none() && put.op.is_delete());
    if needs_a_read
        || put.needs_first_home()
        || put.explain
        || node.0.plain.len() >= IN_FLIGHT_MAX
        || has_a_whim(node)
    {
        return None;
    }
    let live = node.live();
    let homes = live.plain_homes(partition)?;
    let settings = node.settings(put.key.bucket());
    let need = check(node, put, &settings).ok()?.max(put.pw.into());
    let replica = node.home(partition)?;
    let asked = others(node, homes, now)?;
    if !node.is_certain_of_time(now) {
        return None;
    }
    if let Some(context) = builds_on(put, settings.mode, true)
        && !at_once(replica.has_seen(&put.key, context))?
    {
        return None;
    }
    put.key = put.key.detached();
    let minting = replica.put(put, None, &settings, &[], || in_time(node, came, deadline));
    let minted = at_once(minting)?.ok()?;
    let buffered = put.buffered.unwrap_or(settings.buffered);
    let (batch, Sent { record, after, changes }) = (minted.batch, minted.sent.clone());
    let (stamp, fence) = (node.vouched(&replica), live.fence());
    let open = Open {
        partition,
        live,
        began: now,
        deadline,
        asked,
        missing: need - 1,
        is_own_sure: buffered,
        client: None,
        stage: Stage::Waits,
        what: What::Put(Box::new(Written {
            key: put.key.clone(),
            minted,
            need,
            pw: put.pw.into(),
            buffered,
        })),
    };
    let number = node.0.plain.begin(open);
    ask(node, number, (partition, now, deadline), asked, || PeerRequest::Merge {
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
        node.0.store.when_durable(batch, move |fate| own_is(&here, number, fate));
    }
    Some(Client { node, number })
}
