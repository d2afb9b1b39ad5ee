//! Pulls a partition from another region, with the same session as between the homes of a cluster.
//!
//! Invariant: a home adds the sender's seen clock to its own only if the session has brought every write in it, or the effect of that write.
//! For writes below the sender's frontier, whose tombstones may be gone, the home must have seen them already or have [verified](verify) its
//! values against that frontier, and those of [third regions](third) too.

use super::{complete_home, third, verify};
use crate::heal::exchange::{self, PullReceiver, waits_for_memory};
use crate::heal::{Healer, closing};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::Layer;
use crate::shard::state::{Remote, Source};
use crate::store::{disk, element_bytes};
use gramme_core::limits::{PULL_LEASE_MS, PULL_PAGE_BYTES_MAX, REGION_PULLS_MAX};
use gramme_core::{Frontier, PartitionId, RegionId};
use gramme_wire::{PeerReply, PullSource, Pulled, Reason, RegionRequest};
use std::num::NonZeroU64;
use std::rc::Rc;
use std::time::Duration;

/// Starts as many of the queued pulls as the limit allows.
pub(super) fn start_wanted(node: &Healer) {
    let has_memory = |partition| !waits_for_memory(node, partition);
    while !node.store.is_full()
        && let Some((partition, region)) = node.regions.pulls.start_next(pulls_max(node), has_memory)
    {
        node.spawn("pull from a region", async move |node| {
            let is_whole = pull(&node, region, partition).await.is_ok();
            node.env.probe(Probe::RegionPulled { whole: is_whole });
            node.regions.end_pull(region, partition, is_whole);
            start_wanted(&node);
        });
    }
}

/// Under a bandwidth limit, a shard runs so few sessions that each gets a page every second or two. The sender ends an idle session.
fn pulls_max(node: &Healer) -> usize {
    let pages_per_s = |bytes_per_s: NonZeroU64| bytes_per_s.get() as usize / PULL_PAGE_BYTES_MAX;
    bytes_per_s(node).map_or(REGION_PULLS_MAX, |limit| pages_per_s(limit).clamp(1, REGION_PULLS_MAX))
}

/// This shard's share of the node's bandwidth limit.
fn bytes_per_s(node: &Healer) -> Option<NonZeroU64> {
    NonZeroU64::new(node.options.upkeep.region_bytes_per_s / node.options.shards as u64)
}

/// Waits as long as these bytes take at the bandwidth limit, but not until the sender ends the session.
async fn limit_bandwidth(node: &Healer, bytes: usize) {
    let Some(bytes_per_s) = bytes_per_s(node) else { return };
    let (takes, now) = (Duration::from_micros(bytes as u64 * 1_000_000 / bytes_per_s), node.env.now());
    let next = node.regions.pulls.charge_page(takes, now);
    node.env.sleep_until(next.min(now + Duration::from_millis(PULL_LEASE_MS / 2))).await;
}

async fn pull(node: &Healer, region: RegionId, partition: PartitionId) -> Result<(), Reason> {
    let replica =
        complete_home(node, partition).filter(|_| node.is_linked(region)).ok_or(Reason::WrongNode)?;
    let homes = node.remote_homes(region, partition);
    let remote = homes.first().ok_or(Reason::Unavailable)?;
    let generation = node.generation_of(&replica).number;
    let reported =
        node.regions.links().get(&(region, partition)).map(|link| (link.frontier.clone(), link.closed));
    let ((frontier, closed), thirds) =
        (reported.unwrap_or_default(), third::to_verify(node, region, partition));
    if closed != replica.ended().closed().digest() {
        closing::learn_from_region(node, remote, partition).await?;
    }
    let (mut deleted, mut unverified) = (Vec::new(), None);
    if !replica.bases_of(&replica.seen()).reaches(&frontier) {
        unverified = third::postponed_for(node, region, partition, &frontier);
        if unverified.is_none() {
            gather_from_co_homes(node, &replica).await?;
            unverified = third::gather_values(node, &replica, thirds).await.err();
            node.store.wait_all().await.map_err(disk)?;
            deleted = verify::find_deleted(node, &replica, &homes, &frontier).await?;
        }
    }
    let mut receiver = pull_records(node, &replica, remote, Some(&frontier)).await?;
    if receiver.has_unreadable || receiver.stats.broken > 0 && !deleted.is_empty() {
        return Err(Reason::Unavailable);
    }
    verify::remove_deleted(node, &replica, deleted).await?;
    receiver.end_purge(generation)?;
    let sender_seen =
        if unverified.is_some() { receiver.sender_seen.above(&frontier) } else { receiver.sender_seen };
    if !replica.join_seen(&sender_seen, generation).await.map_err(disk)? {
        return Err(Reason::WrongNode);
    }
    third::note_outcome(node, region, partition, frontier, unverified);
    Ok(())
}

/// Fetches the values that only the other homes here have. They will take over this home's seen clock, so it must verify their values too.
/// A new region has no old values, and does not wait for nodes that are down.
async fn gather_from_co_homes(node: &Healer, replica: &Replica) -> Result<(), Reason> {
    let (partition, is_new) = (replica.partition(), replica.frontier().is_none());
    for home in node.co_homes(partition) {
        let pulled = exchange::pull(node, partition, home, PullSource::Home).await;
        if !is_new || node.is_connected(home) {
            pulled?;
        }
    }
    Ok(())
}

/// Runs a pull session, and merges its records durably. `verified` is a frontier of the other region whose forgotten deletes this home
/// knows, or `None` if the caller will not count the session's writes as seen.
pub(super) async fn pull_records<'a>(
    node: &'a Healer,
    replica: &'a Rc<Replica>,
    remote: &Remote,
    verified: Option<&Frontier>,
) -> Result<PullReceiver<'a>, Reason> {
    let (_, seen) = replica.durably_seen(node.directory.get()).await.map_err(disk)?;
    let known = verified.map(|verified| replica.bases_of(&seen).join(verified));
    let mut receiver = PullReceiver::new(node, replica, Source::Region(remote.clone()));
    let mut request = RegionRequest::Pull { seen };
    loop {
        receiver.pace().await;
        let began = node.env.now();
        let PeerReply::Pull(mut page) = node.ask_region(remote, replica.partition(), request).await? else {
            return Err(Reason::Unavailable);
        };
        let mut transfer = node.transfer(remote.region, 1, began);
        // The region has forgotten more since its last report. The next report has the new frontier.
        if known.as_ref().is_some_and(|known| !known.reaches(&page.frontier)) && !page.frontier.is_full() {
            return Err(Reason::Stale);
        }
        if let Some(sender_seen) = page.sender_seen.take() {
            receiver.sender_seen = *sender_seen;
        }
        receiver.has_unreadable |= page.unreadable > 0;
        let records = receiver.merge_page(&page, &Frontier::none()).await?;
        let element_bytes: usize = records.values().flatten().map(element_bytes).sum();
        if element_bytes > 0 {
            // The merge has fetched the elements of large collections, with a round trip for each at least.
            transfer.ended = node.env.now().0;
            transfer.round_trip *= 1 + records.len() as u64;
        }
        node.regions.pulls.note_page(transfer);
        start_wanted(node);
        limit_bandwidth(node, Pulled::bytes_of_all(&page.pulled) + element_bytes).await;
        node.store.wait_all().await.map_err(disk)?;
        let Some(after) = page.next else { return Ok(receiver) };
        request = RegionRequest::PullMore { session: page.session, after };
    }
}
