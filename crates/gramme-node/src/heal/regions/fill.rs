//! Reads in a new region. Until a partition has arrived, a key that is missing here may exist in another region. So a GET asks there before
//! it answers "not found".

use super::requests::read_from;
use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::request::Health;
use futures_util::future::join_all;
use gramme_core::{Clock, Key, PartitionId, RegionId};
use gramme_wire::{PeerReply, PeerRequest, Reason, RegionCall, RegionRequest};
use std::time::Duration;

/// Whether a replica is still fetching what a linked region had before.
pub(super) fn is_filling_from(
    node: &Healer,
    replica: &Replica,
    region: RegionId,
    is_connected: bool,
) -> bool {
    let links = node.regions.links();
    let lacks_old_writes = match links.get(&(region, replica.partition())) {
        Some(link) if link.contact_since.is_some() => link
            .missed
            .as_ref()
            .is_some_and(|missed| missed.is_overdue && !replica.seen().contains(&missed.seen)),
        _ => is_connected,
    };
    // A frontier shows that the regions have been in sync before.
    lacks_old_writes && replica.frontier().is_none()
}

/// Fetches a key that a read has not found, if its partition is still filling. Returns whether another region had it.
pub(crate) async fn fetch_missing(node: &Healer, partition: PartitionId, key: &Key, deadline: Mono) -> bool {
    if !is_filling(node, partition).await {
        return false;
    }
    // The caller needs time for another read.
    let now = node.env.now();
    let deadline = now + deadline.since(now) * 3 / 4;
    let read = |region| read_from(node, region, (partition, key), Clock::default(), deadline);
    let is_fetched = join_all(node.connected_regions().into_iter().map(read)).await.iter().any(Result::is_ok);
    if is_fetched {
        node.env.probe(Probe::RegionRead);
    }
    is_fetched
}

/// A node that is not a home of the partition asks the homes, and remembers for a while that they are filled.
async fn is_filling(node: &Healer, partition: PartitionId) -> bool {
    if node.home(partition).is_some() {
        return answer(node, partition) == Err(Reason::Stale);
    }
    let now = node.env.now();
    let is_known = node.regions.is_filled(partition, now);
    if is_known || node.connected_regions().is_empty() {
        return false;
    }
    let (own, reply_to) = (node.region_id(), String::new());
    let call = RegionCall { from: own, to: own, reply_to, request: RegionRequest::IsFilled };
    let ask = |home| node.routes.ask(home, partition, PeerRequest::Region(Box::new(call.clone())), TIMEOUT);
    let homes = node.co_homes(partition).into_iter().filter(|&home| node.health(home) != Health::Down);
    let replies = join_all(homes.map(ask)).await;
    let is_filling = replies.iter().any(
        |reply| matches!(reply, Some(PeerReply::Refused { failure }) if failure.reason == Reason::Stale),
    );
    if !is_filling {
        node.regions.mark_filled(partition, now + REMEMBERED);
    }
    is_filling
}

/// Answers whether this home is filled: `Stale` if it is not.
pub(crate) fn answer(node: &Healer, partition: PartitionId) -> Result<PeerReply, Reason> {
    let replica = node.home(partition).ok_or(Reason::WrongNode)?;
    let is_filling = |region| is_filling_from(node, &replica, region, true);
    if node.connected_regions().into_iter().any(is_filling) {
        Err(Reason::Stale)
    } else {
        Ok(PeerReply::Merge)
    }
}

/// How long a node waits for the homes to say whether they are filled.
const TIMEOUT: Duration = Duration::from_millis(100);
/// How long it then relies on the answer. A partition fills again only if the region loses all its copies.
const REMEMBERED: Duration = Duration::from_secs(60);
