//! Has the homes of a partition remove a bucket's records without tombstones (`docs/protocol/deletes.md#flushes`).
//!
//! That covers only what all homes have seen, and only while all of them reply. The caller deletes the remaining keys one by one.

use crate::coordinate::{Coordinator, within};
use crate::peers::Arrival;
use crate::replica::Flush;
use crate::request::{Flushed, Health};
use crate::store::disk;
use futures_util::future::join_all;
use gramme_core::id::check_bucket;
use gramme_core::limits::FLUSH_PAGE_KEYS_MAX;
use gramme_core::reclaim::stable;
use gramme_core::{Frontier, Key, NodeId, PartitionId};
use gramme_wire::{Acks, Failure, PeerReply, PeerRequest, Reason};

/// Flushes a partition at one home after another. Returns `None`, without removing anything, unless all homes take part.
pub(crate) async fn flush(
    node: &Coordinator,
    partition: PartitionId,
    bucket: &str,
    arrival: Arrival,
) -> Result<Option<Flushed>, Failure> {
    check_bucket(bucket).map_err(Failure::invalid)?;
    let Some(bound) = flush_bound(node, partition).await else { return Ok(None) };
    // The client may have given up, and written through another node since. The bound would cover those writes.
    if node.may_have_waited(arrival) {
        return Err(Failure::not_applied(Reason::Frozen));
    }
    flush_below(node, partition, bucket, bound).await.map(Some)
}

/// The homes of a partition, and the writes that all of them have seen.
pub(crate) struct Bound {
    homes: Vec<NodeId>,
    below: Frontier,
}

impl Bound {
    /// Leaves out the writes beyond `limit`.
    pub(crate) fn within(self, limit: &Frontier) -> Option<Bound> {
        Some(Bound { below: self.below.meet(limit), ..self }).filter(|bound| !bound.below.is_none())
    }
}

/// Returns `None` unless all homes take part.
pub(crate) async fn flush_bound(node: &Coordinator, partition: PartitionId) -> Option<Bound> {
    let homes = homes_in_order(node, partition)?;
    Some(Bound { below: seen_by_all(node, partition, &homes).await?, homes })
}

/// Removes the bucket's values that the bound covers.
pub(crate) async fn flush_below(
    node: &Coordinator,
    partition: PartitionId,
    bucket: &str,
    Bound { homes, below }: Bound,
) -> Result<Flushed, Failure> {
    let (mut flushed, mut reason) = (Flushed { keys: 0, homes: 0 }, Reason::Unavailable);
    for &home in &homes {
        match flush_at(node, home, partition, bucket, &below).await {
            Ok(keys) => flushed = Flushed { keys: flushed.keys.max(keys), homes: flushed.homes + 1 },
            Err(cause) => reason = cause,
        }
    }
    let needed = node.settings(bucket).w.count(homes.len()) as u8;
    if flushed.homes < needed {
        let acks = Acks { homes: flushed.homes, fallbacks: 0 };
        return Err(Failure { acks, needed, ..Failure::maybe_applied(reason) });
    }
    Ok(flushed)
}

/// Has the primary replace a strict bucket's former values `below` a frontier with tombstones. Unlike a flush, this works across holes.
/// Returns how many keys it had.
pub(crate) async fn delete_below(
    node: &Coordinator,
    partition: PartitionId,
    bucket: &str,
    below: &Frontier,
) -> Option<u64> {
    let primary = *homes_in_order(node, partition)?.first()?;
    flush_at(node, primary, partition, bucket, below).await.ok()
}

/// Returns the homes of a partition, if they hold its only copies and all are up. The primary comes first: every Redis command reads its
/// copy, so a key that a client has seen vanish stays away.
fn homes_in_order(node: &Coordinator, partition: PartitionId) -> Option<Vec<NodeId>> {
    let live = node.live();
    let is_possible =
        usize::from(partition.0) < live.partitions() && live.is_stable() && node.current_regions().is_empty();
    let mut homes = is_possible.then(|| live.homes(partition))?;
    let primary = node.first_reachable(partition, &[]);
    homes.sort_by_key(|&home| Some(home) != primary);
    homes.iter().all(|&home| node.health(home) != Health::Down && node.reaches(home)).then_some(homes)
}

/// Returns the writes that all these homes have seen, or `None` if one of them does not say.
async fn seen_by_all(node: &Coordinator, partition: PartitionId, homes: &[NodeId]) -> Option<Frontier> {
    let replies = join_all(homes.iter().map(|&home| ask(node, home, partition, PeerRequest::Seen))).await;
    let reports = replies.iter().map(|reply| match reply {
        Ok(PeerReply::Seen { writes }) => Some(writes),
        _ => None,
    });
    Some(stable(reports)).filter(|below| !below.is_none())
}

/// Flushes a partition at one home, page by page. Returns how many keys it had.
async fn flush_at(
    node: &Coordinator,
    home: NodeId,
    partition: PartitionId,
    bucket: &str,
    below: &Frontier,
) -> Result<u64, Reason> {
    let (mut after, mut all_keys) = (None::<Key>, 0);
    loop {
        let request =
            PeerRequest::Flush { bucket: bucket.to_owned(), below: below.clone(), after: after.clone() };
        let PeerReply::Flushed { keys, next } = ask(node, home, partition, request).await? else {
            return Err(Reason::Unavailable);
        };
        all_keys += u64::from(keys);
        match next {
            None => return Ok(all_keys),
            Some(_) if next <= after || node.is_leaving() => return Err(Reason::Unavailable),
            Some(_) => after = next,
        }
    }
}

async fn ask(
    node: &Coordinator,
    home: NodeId,
    partition: PartitionId,
    request: PeerRequest,
) -> Result<PeerReply, Reason> {
    let timeout = node.timeouts().request() * TIMEOUT_IN_REQUESTS;
    let reply = match home == node.id() {
        true => {
            within(node, node.env.now() + timeout, flush_here(node, partition, request)).await.transpose()?
        }
        false => node.routes.ask(home, partition, request, timeout).await,
    };
    match reply {
        Some(PeerReply::Refused { failure }) => Err(failure.reason),
        reply => reply.ok_or(Reason::Unavailable),
    }
}

/// Serves a [`PeerRequest::Seen`] or a [`PeerRequest::Flush`].
pub(crate) async fn flush_here(
    node: &Coordinator,
    partition: PartitionId,
    request: PeerRequest,
) -> Result<PeerReply, Reason> {
    let home = node.home(partition).filter(|home| node.is_complete(home)).ok_or(Reason::WrongNode)?;
    // A new home may have copied the partition already, and would keep its values.
    if !node.live().is_stable() {
        return Err(Reason::StaleLayout);
    }
    let PeerRequest::Flush { bucket, below, after } = request else {
        // A home that could not take part must not let the others begin.
        node.store.check().map_err(disk)?;
        let writes = home.bases_of(&home.seen());
        return if writes.is_crowded() { Err(Reason::WrongNode) } else { Ok(PeerReply::Seen { writes }) };
    };
    check_bucket(&bucket).map_err(|error| Reason::Invalid(error.to_string()))?;
    let rows_max = FLUSH_PAGE_KEYS_MAX.min(node.options.upkeep.page_records_max);
    let is_converted = node.strict_buckets().get(&bucket).is_some();
    let page = home
        .flush_page(Flush { bucket: &bucket, below: &below, is_converted }, after.as_ref(), rows_max)
        .await?;
    Ok(PeerReply::Flushed { keys: page.keys, next: page.next })
}

/// A page takes two syncs and a scan, behind those of other partitions.
const TIMEOUT_IN_REQUESTS: u32 = 3;
