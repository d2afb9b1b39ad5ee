//! Starts gets on the fast path.

use super::{Client, forces_slow_path, other_homes, start};
use crate::coordinate::Coordinator;
use crate::coordinate::fast_path::state::{AskedPeer, FastRequest};
use crate::coordinate::get::{self as general};
use crate::env::Mono;
use crate::probe::{Operation, Probe};
use crate::request::{Get, Got};
use crate::store::StoredRecord;
use gramme_commands::{Current, get_reply};
use gramme_core::codec::mark_of;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_core::{Context, NodeId, PartitionId};
use gramme_wire::resp::Reply;
use gramme_wire::{Acks, Failure, PeerRequest};
use std::rc::Rc;

/// Coordinates a get.
pub(crate) async fn get(
    node: &Coordinator,
    partition: PartitionId,
    get: Get,
    deadline: Mono,
) -> Result<Got, Failure> {
    match read(node, partition, get, None, deadline).await? {
        ReadResult::Confirmed(get, own, acks) => Ok(to_got(node, &get, &own, acks)),
        ReadResult::General(got) => Ok(got),
    }
}

/// Coordinates a Redis GET, whose replies must include that of `primary`. Fails with [`gramme_wire::Reason::Locked`] if that node refuses
/// or is silent. It does not decode the record of a simple string.
pub(crate) async fn get_string(
    node: &Coordinator,
    partition: PartitionId,
    get: Get,
    primary: Option<NodeId>,
    deadline: Mono,
) -> Result<Reply, Failure> {
    let mut got = match read(node, partition, get, primary, deadline).await? {
        ReadResult::Confirmed(_, ref own, _) if let Some(string) = own.as_bare_string() => {
            node.env.probe(Probe::Found { versions: 1 });
            let value = string.value.filter(|_| string.expires_ms().is_none_or(|at| at > node.reading_ms()));
            return Ok(value.map_or(Reply::Null, |value| Reply::Value(own.encoded.slice_ref(value))));
        }
        ReadResult::Confirmed(_, own, _) if own.encoded.is_empty() => return Ok(Reply::Null),
        ReadResult::Confirmed(get, own, acks) => to_got(node, &get, &own, acks),
        ReadResult::General(got) => got,
    };
    got.record.resolve(got.now_ms);
    Ok(get_reply(Current::from_record(&got.record, got.mode, got.now_ms)))
}

enum ReadResult {
    /// Enough homes have the same record as this node.
    Confirmed(Get, Rc<StoredRecord>, Acks),
    General(Got),
}

/// The general path's futures are boxed, since they are far larger than the fast path's.
async fn read(
    node: &Coordinator,
    partition: PartitionId,
    get: Get,
    primary: Option<NodeId>,
    deadline: Mono,
) -> Result<ReadResult, Failure> {
    let began = node.env.now();
    node.touch(partition, &get.key);
    let Some((client, own)) = begin_get(node, partition, &get, primary, began, deadline) else {
        return Box::pin(general::get(node, partition, get, primary, deadline))
            .await
            .map(ReadResult::General);
    };
    let acks = match client.wait().await {
        Ok(acks) => acks,
        Err(request) => {
            return Box::pin(general::resume(node, get, primary, *request)).await.map(ReadResult::General);
        }
    };
    count_confirmed(node, began);
    Ok(ReadResult::Confirmed(get, own, acks))
}

/// Returns this node's record, if a quorum with `primary` in it confirms that on the fast path.
pub(crate) async fn confirmed_record(
    node: &Coordinator,
    partition: PartitionId,
    get: &Get,
    primary: NodeId,
    deadline: Mono,
) -> Option<Rc<StoredRecord>> {
    let began = node.env.now();
    node.touch(partition, &get.key);
    let (client, own) = begin_get(node, partition, get, Some(primary), began, deadline)?;
    client.wait().await.ok()?;
    count_confirmed(node, began);
    Some(own)
}

fn count_confirmed(node: &Coordinator, began: Mono) {
    node.hedges.set(node.hedges.get().saturating_sub(1));
    node.coordinated(Operation::Get, node.env.now().since(began), true);
}

fn to_got(node: &Coordinator, get: &Get, own: &StoredRecord, acks: Acks) -> Got {
    let mut record = own.record().clone();
    record.collapse_retries();
    node.count_versions(&record);
    Got {
        context: Context::from_record(&record, Some(node.id())),
        record,
        mode: node.settings(get.key.bucket()).mode,
        now_ms: node.reading_ms(),
        acks,
        explain: Vec::new(),
    }
}

/// If the get qualifies for the fast path, sends it to as many homes as it needs, and returns this node's own record.
fn begin_get<'n>(
    node: &'n Coordinator,
    partition: PartitionId,
    get: &Get,
    primary: Option<NodeId>,
    now: Mono,
    deadline: Mono,
) -> Option<(Client<'n>, Rc<StoredRecord>)> {
    if get.explain || get.min.is_some() || node.fast_path.len() >= IN_FLIGHT_MAX || forces_slow_path(node) {
        return None;
    }
    if primary.is_none() && !node.awaited_holders(partition, get).is_empty() {
        return None;
    }
    let live = node.live();
    let homes = live.fast_path_homes(partition)?;
    let need = get.r.unwrap_or(node.settings(get.key.bucket()).r).resolve(homes.len()).ok()?;
    let replica = node.home(partition).filter(|home| node.is_complete(home))?;
    let mut asked = other_homes(node, homes, now)?;
    let (own, batch) = node.store.cached_for_read(&replica.row(&get.key))?;
    let is_intact = match own.as_bare_string() {
        Some(string) => string.has_intact_value(),
        None => {
            let siblings = own.record().siblings();
            own.encoded.is_empty()
                || !siblings.is_empty() && siblings.iter().all(|sibling| sibling.verifies())
        }
    };
    if get.pr as usize > need || !is_intact {
        return None;
    }
    let mut chosen = 0;
    if let Some(primary) = primary.filter(|&primary| primary != node.id()) {
        let position = asked.iter().position(|asked| asked.is_some_and(|asked| asked.peer == primary));
        asked.swap(0, position.filter(|_| need > 1)?);
        chosen = 1;
    }
    if need < homes.len() {
        (chosen..need - 1).for_each(|slot| move_fastest_first(node, &mut asked[slot..homes.len() - 1], now));
    }
    asked.iter_mut().skip(need - 1).for_each(|asked| *asked = None);
    let request = FastRequest {
        partition,
        live,
        began: now,
        deadline,
        asked,
        missing: need - 1,
        is_local_done: batch == 0,
        client: None,
        gather: None,
        own: own.clone(),
    };
    let have = mark_of(&own.encoded);
    let base = own.large_collections().next().map(|elements| elements.checksum());
    let client = start(node, request, batch, |peer| match Some(peer) == primary {
        true => PeerRequest::ReadPrimary { key: get.key.clone(), have, base },
        false => PeerRequest::Read { key: get.key.clone(), have, base },
    });
    Some((client, own))
}

/// Breaks ties at random.
fn move_fastest_first(node: &Coordinator, peers: &mut [Option<AskedPeer>], now: Mono) {
    let detector = node.detector.borrow();
    let cost = |asked: &Option<AskedPeer>| asked.map_or(u64::MAX, |asked| detector.cost(asked.peer, now));
    for position in 1..peers.len() {
        let (first, other) = (cost(&peers[0]), cost(&peers[position]));
        if other < first || (other == first && node.env.random() & 1 == 1) {
            peers.swap(0, position);
        }
    }
}
