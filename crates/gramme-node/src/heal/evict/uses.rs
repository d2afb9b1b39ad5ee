//! Finds out when the candidates for eviction were last used.
//!
//! A read reaches only some of a key's homes, and only in its own region, so no home knows all uses. Before it evicts a key, a home
//! therefore asks the others. Reads cost no extra message that way, and a node that has restarted does not evict the hottest keys.

use crate::heal::Healer;
use crate::peers::{PeerOutcome, Step};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::request::Health;
use futures_util::future::{join, join_all};
use gramme_core::limits::EVICTED_TOGETHER_MAX;
use gramme_core::{Key, PartitionId, RegionId};
use gramme_wire::{PeerReply, PeerRequest, Reason, RegionRequest};
use std::time::Duration;

/// Records in the index when the other homes and regions last saw these keys used. Returns the keys that no other home here has indexed.
pub(super) async fn learn<'k>(node: &Healer, home: &Replica, keys: &'k [Key]) -> Vec<&'k Key> {
    let regions =
        join_all(node.connected_regions().into_iter().map(|region| ask_region(node, region, home, keys)));
    join(ask_homes(node, home, keys), regions).await.0
}

async fn ask_homes<'k>(node: &Healer, home: &Replica, keys: &'k [Key]) -> Vec<&'k Key> {
    let mut peers = node.co_homes(home.partition());
    peers.retain(|&peer| node.reaches(peer) && node.health(peer) != Health::Down);
    let (request, deadline) = (PeerRequest::LastUsed { keys: keys.to_vec() }, node.env.now() + WAIT);
    let mut gather = node.routes.fan_out(&peers, home.partition(), request, deadline);
    let mut unknown: Option<Vec<&Key>> = None;
    while let Step::Outcome(_, outcome) = gather.next(deadline).await {
        if let PeerOutcome::Replied(PeerReply::LastUsed { times_ms }) = outcome {
            record_uses(node, home, keys, &times_ms);
            let lacking = keys.iter().zip(times_ms).filter(|(_, used_ms)| *used_ms == 0).map(|(key, _)| key);
            unknown = Some(
                lacking.filter(|key| unknown.as_ref().is_none_or(|so_far| so_far.contains(key))).collect(),
            );
        }
    }
    unknown.unwrap_or_default()
}

async fn ask_region(node: &Healer, region: RegionId, home: &Replica, keys: &[Key]) {
    let Some(remote) = node.remote_home(region, home.partition()) else { return };
    // A slow region must not stop eviction here.
    let deadline = node.env.now() + node.contact(region).round_trip.min(ROUND_TRIP_MAX) + 2 * WAIT;
    let request = RegionRequest::LastUsed { keys: keys.to_vec() };
    if let Ok(PeerReply::LastUsed { times_ms }) =
        node.call_region(&remote, home.partition(), request, deadline).await
        && record_uses(node, home, keys, &times_ms)
    {
        node.env.probe(Probe::UsedInOtherRegion);
    }
}

/// Returns whether any of the uses was news.
fn record_uses(node: &Healer, home: &Replica, keys: &[Key], times_ms: &[u64]) -> bool {
    let (now_ms, mut has_news) = (node.env.time_ms(), false);
    home.with_lru(|lru| {
        for (key, &used_ms) in keys.iter().zip(times_ms) {
            let before_ms = lru.last_used_ms(key);
            lru.touch(key, used_ms.min(now_ms));
            has_news |= lru.last_used_ms(key) > before_ms;
        }
    });
    has_news
}

/// Replies to another home's `LastUsed`.
pub(crate) fn last_used(node: &Healer, partition: PartitionId, keys: &[Key]) -> Vec<u64> {
    // Otherwise a large node would keep the tombstones for an absent home, and flood it with them.
    node.note_shortage();
    let home = node.home(partition);
    keys.iter()
        .map(|key| home.as_ref().and_then(|home| home.with_lru(|lru| lru.last_used_ms(key))?).unwrap_or(0))
        .collect()
}

/// Replies to another region's `LastUsed`, for all homes here.
pub(crate) async fn last_used_in_region(
    node: &Healer,
    partition: PartitionId,
    keys: &[Key],
) -> Result<PeerReply, Reason> {
    let home =
        node.home(partition).filter(|_| keys.len() <= EVICTED_TOGETHER_MAX).ok_or(Reason::WrongNode)?;
    ask_homes(node, &home, keys).await;
    Ok(PeerReply::LastUsed { times_ms: last_used(node, partition, keys) })
}

const WAIT: Duration = Duration::from_millis(150);
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
