//! The two requests for which a client waits for another region: a write that must survive the loss of this region, and a read by a client
//! that has just come from another one. While this region fills, a read of a missing key waits too ([`fill`]).

use super::{fill, push};
use crate::coordinate;
use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Sent;
use crate::request::{Get, Got};
use crate::store::StoredRecord;
use crate::store::rows::{self, KIND_DATA};
use bytes::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use gramme_core::bucket::Level;
use gramme_core::{Clock, Context, Dot, Frontier, Key, PartitionId, Record, RegionId};
use gramme_wire::{Failure, PeerReply, Pulled, Reason, RegionRequest};
use std::time::Duration;

/// Reads a key, with the help of the other regions if this one is behind.
pub(crate) async fn get(
    node: &Healer,
    partition: PartitionId,
    get: Get,
    deadline: Mono,
) -> Result<Got, Failure> {
    let got = match get.min {
        Some(_) => get_at_least(node, partition, get.clone(), deadline).await?,
        None => coordinate::get(node, partition, get.clone(), deadline).await?,
    };
    if got.record.is_empty() && fill::fetch_missing(node, partition, &get.key, deadline).await {
        return coordinate::get(node, partition, get, deadline).await;
    }
    Ok(got)
}

/// Reads a key. If this region lacks something that the client has already seen, fetches the key from the other regions first.
async fn get_at_least(
    node: &Healer,
    partition: PartitionId,
    get: Get,
    deadline: Mono,
) -> Result<Got, Failure> {
    let mut result = coordinate::get(node, partition, get.clone(), deadline).await;
    let min = get.min.as_ref().map(|min| &min.clock);
    let read =
        |region| read_from(node, region, (partition, &get.key), min.cloned().unwrap_or_default(), deadline);
    let mut reads: FuturesUnordered<_> = node.connected_regions().into_iter().map(read).collect();
    while result.as_ref().is_err_and(|failure| failure.reason == Reason::Stale)
        && let Some(fetched) = reads.next().await
    {
        if fetched.is_ok() {
            node.env.probe(Probe::RegionRead);
            result = coordinate::get(node, partition, get.clone(), deadline).await;
        }
    }
    result
}

/// Has another region read a key, and stores the result in this one.
pub(super) async fn read_from(
    node: &Healer,
    region: RegionId,
    (partition, key): (PartitionId, &Key),
    min: Clock,
    deadline: Mono,
) -> Result<(), Reason> {
    let remote = node.remote_home(region, partition).ok_or(Reason::Unavailable)?;
    let request = RegionRequest::Read { key: key.clone(), min, needs_all_homes: false };
    match node.call_region(&remote, partition, request, deadline).await.map_err(|failure| failure.reason)? {
        PeerReply::Read { record: Some(record), .. } => {
            push::store(
                node,
                &remote,
                Pulled { key: key.clone(), record },
                (&Frontier::none(), Bytes::new()),
                deadline,
            )
            .await
        }
        _ => Err(Reason::Stale),
    }
}

/// Reads a key for another region. The client may have written in both regions, so a record that has only part of `min` helps too.
pub(crate) async fn answer_read(
    node: &Healer,
    key: Key,
    min: Clock,
    needs_all_homes: bool,
    deadline: Mono,
) -> Result<PeerReply, Reason> {
    let partition = node.partition_of(&key);
    let get = Get { r: needs_all_homes.then_some(Level::All), ..Get::new(key.clone()) };
    let with_min = Get { min: Some(Context { clock: min, ..Context::blind() }), ..get.clone() };
    let got = match coordinate::get(node, partition, with_min, deadline).await {
        Err(failure) if failure.reason == Reason::Stale => {
            coordinate::get(node, partition, get, deadline).await
        }
        result => result,
    };
    let record = encode(node, partition, &key, &got.map_err(|failure| failure.reason)?.record);
    Ok(PeerReply::Read { complete: true, record, frontier: Frontier::none() })
}

/// Waits until enough other regions have a write that has succeeded: `requested` of them, or else as many as its bucket requires. Returns
/// how many have confirmed it.
pub(crate) async fn replicate(
    node: &Healer,
    key: Key,
    dot: Dot,
    requested: Option<u8>,
    deadline: Mono,
) -> Result<u8, Failure> {
    let (_in_flight, needed) = (node.track_in_flight(), node.regions_needed(&key, requested));
    let (env, mut pause) = (&node.env, FIRST_RETRY_PAUSE);
    let mut confirmed = send_to_regions(node, key.clone(), dot, needed, deadline).await;
    // A region that is connected refuses only briefly, for example because it has just started or is overloaded.
    while confirmed.len() < needed && node.connected_regions().len() >= needed && env.now() + pause < deadline
    {
        env.sleep_until(env.now() + pause).await;
        pause *= 2;
        confirmed = send_to_regions(node, key.clone(), dot, needed, deadline).await;
    }
    if confirmed.len() >= needed {
        return Ok(confirmed.len() as u8);
    }
    let silent = node.linked_regions().into_iter().filter(|region| !confirmed.contains(region));
    let names = silent.map(|region| node.region_name(region)).collect::<Vec<_>>().join(" or ");
    Err(Failure::maybe_applied(Reason::Region(format!(
        "the write is stored, but region {names} has not confirmed it in time: it is sent there as soon as possible"
    ))))
}

/// Sends a record that has this write, or has replaced it, to all connected regions. Returns those in which W nodes have it, as soon as
/// there are `needed` of them, or else at the deadline.
async fn send_to_regions(node: &Healer, key: Key, dot: Dot, needed: usize, deadline: Mono) -> Vec<RegionId> {
    let (partition, mut written) = (node.partition_of(&key), Context::blind());
    // A write whose dot is unknown was stored by an earlier attempt, and only a read from all homes is sure to find it.
    let r = (dot.n == 0).then_some(Level::All);
    if dot.n > 0 {
        written.clock.add_dot(dot);
    }
    let read =
        get_at_least(node, partition, Get { min: Some(written), r, ..Get::new(key.clone()) }, deadline).await;
    let Ok(got) = read else { return Vec::new() };
    if got.record.is_empty() {
        return regions_with_reclaimed(node, partition, &key, dot);
    }
    let Sent { record, changes, .. } =
        push::with_delta(node, &rows::key_row(partition, KIND_DATA, &key), &StoredRecord::new(&got.record));
    let request = RegionRequest::Push {
        deltas: Vec::from_iter((!changes.is_empty()).then(|| (key.clone(), changes))),
        records: vec![Pulled { key, record }],
        sender_frontier: Frontier::none(),
        overwritten: Vec::new(),
    };
    let send = |region| send_to(node, region, partition, &request, deadline);
    let mut sending: FuturesUnordered<_> = node.connected_regions().into_iter().map(send).collect();
    let mut confirmed = Vec::new();
    while confirmed.len() < needed
        && let Some(region) = sending.next().await
    {
        confirmed.extend(region);
    }
    confirmed
}

/// Returns the regions that must have seen a write which the homes here have seen, and no longer have. Its key has been deleted or has
/// expired, and homes reclaim the tombstone only once all linked regions have it. Caches do not wait for that.
fn regions_with_reclaimed(node: &Healer, partition: PartitionId, key: &Key, dot: Dot) -> Vec<RegionId> {
    let is_void = node.ended.get(&partition).is_some_and(|ended| ended.closed().is_void(dot));
    if dot.n == 0 || is_void || node.is_cache(key.bucket()) {
        return Vec::new();
    }
    node.linked_regions().into_iter().filter(|&region| node.is_linked(region)).collect()
}

/// Pushes a record to a region's homes, one more whenever there is no confirmation in time. Returns the region if one confirms.
async fn send_to(
    node: &Healer,
    region: RegionId,
    partition: PartitionId,
    request: &RegionRequest,
    deadline: Mono,
) -> Option<RegionId> {
    let hedge_delay = 2 * node.contact(region).round_trip + HEDGE_DELAY_EXTRA;
    let send = async |(position, remote)| {
        if position > 0 {
            node.env.sleep_until(deadline.min(node.env.now() + hedge_delay * position)).await;
        }
        node.env.now() < deadline
            && push::is_confirmed(
                node.call_region(&remote, partition, request.clone(), deadline)
                    .await
                    .map_err(|failure| failure.reason),
            )
    };
    // The home that gets this node's other pushes has the state on which a delta builds.
    let (mut homes, usual) = (node.remote_homes(region, partition), node.push_target(region, partition));
    homes.sort_by_key(|home| Some(home) != usual.as_ref());
    let attempts: FuturesUnordered<_> = (0u32..).zip(homes).map(send).collect();
    attempts.any(std::future::ready).await.then_some(region)
}

/// Encodes a record that a read has found, and keeps its large collections for the fetches that follow. `None` if the record is empty.
fn encode(node: &Healer, partition: PartitionId, key: &Key, record: &Record) -> Option<Bytes> {
    let row = rows::key_row(partition, KIND_DATA, key);
    record.large_collections().for_each(|elements| node.store.keep_state(&row, elements));
    (!record.is_empty()).then(|| StoredRecord::new(record).encoded.clone())
}

const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a remote home has to store a record, beyond two round trips, before the next one gets it too.
const HEDGE_DELAY_EXTRA: Duration = Duration::from_millis(50);
