//! Extends a [verification](super::verify) to third regions. If one of them has missed the same forgotten deletes, it will take over this
//! home's seen clock and verify nothing itself. So the home fetches that region's values first, and verifies them with its own.
//!
//! If the region is parked or unreachable, the home still pulls, and removes its own deleted values. But it postpones counting the writes
//! below the frontier as seen, and tombstones wait until the region has returned or been removed.

use super::pull::pull_records;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::state::Postponed;
use gramme_core::region::LinkState;
use gramme_core::region::rules::third_regions_to_verify;
use gramme_core::{Frontier, PartitionId, RegionId};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Whether this home knows that all homes of a region have seen everything below a frontier.
pub(super) fn has_seen(node: &Healer, region: RegionId, partition: PartitionId, frontier: &Frontier) -> bool {
    let links = node.regions.links();
    let report = links.get(&(region, partition)).and_then(|link| link.homes.as_ref());
    frontier.is_none() || report.is_some_and(|report| report.all.reaches(frontier))
}

/// The regions that may have values whose deletes `source` has forgotten, by its last report.
pub(super) fn to_verify(node: &Healer, source: RegionId, partition: PartitionId) -> BTreeSet<RegionId> {
    let links = node.regions.links();
    let Some(link) = links.get(&(source, partition)) else { return BTreeSet::new() };
    let mut thirds = third_regions_to_verify(
        (node.region_id(), source),
        node.current_regions(),
        &link.linked,
        &link.behind,
    );
    let is_removed = |third| node.live().newest().regions().state(third) == Some(LinkState::Removed);
    thirds.retain(|&third| !is_removed(third) && !has_seen(node, third, partition, &link.frontier));
    thirds
}

/// Fetches the values of all homes in those regions. Fails with the first region that cannot deliver them.
pub(super) async fn gather_values(
    node: &Healer,
    replica: &Rc<Replica>,
    thirds: BTreeSet<RegionId>,
) -> Result<(), RegionId> {
    for third in thirds {
        let homes = node.remote_homes(third, replica.partition());
        if homes.is_empty() || !node.reaches_region(third) {
            return Err(third);
        }
        for home in homes {
            let receiver = pull_records(node, replica, &home, None).await.map_err(|_| third)?;
            if receiver.has_unreadable || receiver.stats.broken > 0 {
                return Err(third);
            }
        }
    }
    Ok(())
}

/// Returns the region for which a verification against this frontier is already waiting.
pub(super) fn postponed_for(
    node: &Healer,
    source: RegionId,
    partition: PartitionId,
    frontier: &Frontier,
) -> Option<RegionId> {
    let links = node.regions.links();
    let postponed = links.get(&(source, partition))?.postponed.as_ref()?;
    postponed.frontier.reaches(frontier).then_some(postponed.third)
}

/// Notes that a pull has ended, and which region's values, if any, it could not verify against `frontier`.
pub(super) fn note_outcome(
    node: &Healer,
    source: RegionId,
    partition: PartitionId,
    frontier: Frontier,
    unverified: Option<RegionId>,
) {
    // A region that is connected and still could not deliver has a home that is down.
    let is_connected = unverified.is_some_and(|third| node.reaches_region(third));
    let retry_at = node.env.now() + if is_connected { RETRY_DELAY } else { Duration::ZERO };
    if unverified.is_some() {
        node.env.probe(Probe::RegionCheckPostponed);
    }
    if let Some(link) = node.regions.links_mut().get_mut(&(source, partition)) {
        let retry_at = link.postponed.as_ref().map_or(retry_at, |earlier| earlier.retry_at);
        link.postponed = unverified.map(|third| Postponed { frontier, third, retry_at });
    }
}

/// Drops each postponement whose region is connected again or no longer matters. The next comparison then finds writes to pull.
pub(super) fn resume_postponed(node: &Healer) {
    let (connected, now) = (node.connected_regions(), node.env.now());
    let mut due = Vec::new();
    for (&(source, partition), link) in node.regions.links().iter() {
        if let Some(Postponed { third, retry_at, .. }) = &link.postponed
            && (connected.contains(third) && now >= *retry_at
                || !to_verify(node, source, partition).contains(third))
        {
            due.push((source, partition));
        }
    }
    for key in due {
        node.regions.links_mut().entry(key).or_default().postponed = None;
    }
}

const RETRY_DELAY: Duration = Duration::from_secs(20);
