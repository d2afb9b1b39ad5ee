//! Starts gets on the fast path.

use super::{Client, forces_slow_path, on_own_durable, other_homes, send_to_peers};
use crate::env::Mono;
use crate::probe::Operation;
use crate::request::{Get, Got};
use crate::shard::Node;
use crate::shard::state::{AskedPeer, FastOp, FastRequest, Stage};
use crate::store::StoredRecord;
use gramme_core::codec::mark_of;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_core::{Context, NodeId, PartitionId};
use gramme_wire::{Failure, PeerRequest};
use std::rc::Rc;

/// Coordinates a get.
pub(crate) async fn get(
    node: &Node,
    partition: PartitionId,
    get: Get,
    deadline: Mono,
) -> Result<Got, Failure> {
    get_with(node, partition, get, None, deadline).await
}

/// Coordinates a get whose replies must include that of `primary`. Fails with [`gramme_wire::Reason::Locked`] if that node refuses or is
/// silent.
pub(crate) async fn get_with(
    node: &Node,
    partition: PartitionId,
    get: Get,
    primary: Option<NodeId>,
    deadline: Mono,
) -> Result<Got, Failure> {
    let began = node.0.env.now();
    let Some((client, own)) = begin_get(node, partition, &get, primary, began, deadline) else {
        return crate::coordinate::get::get_with(node, partition, get, primary, deadline).await;
    };
    let acks = match client.wait(|_, acks| acks).await {
        Ok(acks) => acks,
        Err(handover) => return crate::coordinate::get::resume(node, get, primary, *handover).await,
    };
    node.0.hedges.set(node.0.hedges.get().saturating_sub(1));
    node.coordinated(Operation::Get, node.0.env.now().since(began), true);
    let mut record = own.record().clone();
    record.collapse_retries();
    node.count_versions(&record);
    Ok(Got {
        context: Context::from_record(&record, Some(node.id())),
        record,
        mode: node.settings(get.key.bucket()).mode,
        now_ms: node.reading_ms(),
        acks,
        explain: Vec::new(),
    })
}

/// If the get qualifies for the fast path, sends it to as many homes as it needs, and returns this node's own record.
fn begin_get<'n>(
    node: &'n Node,
    partition: PartitionId,
    get: &Get,
    primary: Option<NodeId>,
    now: Mono,
    deadline: Mono,
) -> Option<(Client<'n>, Rc<StoredRecord>)> {
    if get.explain || get.min.is_some() || node.0.fast_path.len() >= IN_FLIGHT_MAX || forces_slow_path(node) {
        return None;
    }
    let live = node.live();
    let homes = live.fast_path_homes(partition)?;
    let need = get.r.unwrap_or(node.settings(get.key.bucket()).r).resolve(homes.len()).ok()?;
    let replica = node.home(partition).filter(|home| node.is_complete(home))?;
    let mut asked = other_homes(node, homes, now)?;
    let (own, batch) = node.0.store.cached_for_read(&replica.row(&get.key))?;
    let siblings = own.record().siblings();
    if get.pr as usize > need || siblings.is_empty() || !siblings.iter().all(|sibling| sibling.verifies()) {
        return None;
    }
    if let Some(primary) = primary.filter(|&primary| primary != node.id()) {
        let position = asked.iter().position(|asked| asked.is_some_and(|asked| asked.peer == primary));
        asked.swap(0, position.filter(|_| need > 1)?);
    } else if need == 2 && asked[1].is_some() {
        let detector = node.0.detector.borrow();
        let cost = |asked: &Option<AskedPeer>| asked.map_or(u64::MAX, |asked| detector.cost(asked.peer, now));
        let (one, other) = (cost(&asked[0]), cost(&asked[1]));
        if other < one || (other == one && node.0.env.random() & 1 == 1) {
            asked.swap(0, 1);
        }
    }
    asked.iter_mut().skip(need - 1).for_each(|asked| *asked = None);
    let open = FastRequest {
        partition,
        live,
        began: now,
        deadline,
        asked,
        missing: need - 1,
        is_local_done: batch == 0,
        client: None,
        stage: Stage::Waiting,
        op: FastOp::Get(own.clone()),
    };
    let number = node.0.fast_path.begin(open);
    let have = mark_of(&own.encoded);
    let base = own.large_collections().next().map(|elements| elements.checksum());
    send_to_peers(node, number, (partition, now, deadline), asked, |peer| match Some(peer) == primary {
        true => PeerRequest::ReadPrimary { key: get.key.clone(), have, base },
        false => PeerRequest::Read { key: get.key.clone(), have, base },
    });
    if batch > 0 {
        let here = node.clone();
        node.0.store.when_durable(batch, move |result| on_own_durable(&here, number, result));
    }
    Some((Client { node, number }, own))
}
