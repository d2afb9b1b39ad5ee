//! Extends the closing of holes to other regions. Their nodes may have writes of the same incarnation, or may be using it, so all of them
//! must reply too. The leader asks one node of each region, which asks all nodes of its own.
//!
//! Invariant: an incarnation is closed only while all regions that may ever be linked are linked, and know of the same regions. So holes stay
//! open while a region is unreachable, is parked, or asks to be linked.

use super::answer::learn_all;
use super::lead;
use super::plan::Report;
use crate::heal::Healer;
use crate::heal::regions::reply;
use crate::shard::state::Remote;
use gramme_core::closed::Closed;
use gramme_core::seen::SeenRow;
use gramme_core::{Incarnation, PartitionId, RegionId};
use gramme_wire::{PeerReply, Reason, RegionReply, RegionRequest};

/// Returns the ids of this region and of all others in order, if all of them can take part in closing.
pub(super) fn participants(node: &Healer) -> Option<Vec<RegionId>> {
    let (mut regions, connected, live) = (node.current_regions(), node.connected_regions(), node.live());
    let is_asking = |region: &RegionId| live.newest().regions().get(*region).is_none();
    if regions.iter().any(|region| !connected.contains(region))
        || node.regions.contacts().keys().any(is_asking)
    {
        return None;
    }
    regions.insert(node.region_id());
    Some(regions.into_iter().collect())
}

/// Asks one node of each other region, and returns the replies; `None` unless all have replied.
async fn ask_regions(
    node: &Healer,
    partition: PartitionId,
    request: impl Fn(Vec<RegionId>) -> RegionRequest,
) -> Option<Vec<PeerReply>> {
    let (regions, mut replies) = (participants(node)?, Vec::new());
    for &region in regions.iter().filter(|&&region| region != node.region_id()) {
        let remote = node.remote_home(region, partition)?;
        replies.push(node.ask_region(&remote, partition, request(regions.clone())).await.ok()?);
    }
    Some(replies)
}

/// Returns the reports of the nodes of all other regions; `None` unless all have reported.
pub(super) async fn survey(
    node: &Healer,
    partition: PartitionId,
    about: &[Incarnation],
) -> Option<Vec<Report>> {
    let mut all = Vec::new();
    for answer in
        ask_regions(node, partition, |regions| RegionRequest::Survey { about: about.to_vec(), regions })
            .await?
    {
        let PeerReply::Region(answer) = answer else { return None };
        let RegionReply::Surveyed { reports } = *answer else { return None };
        all.extend(reports);
    }
    Some(all)
}

/// Has all nodes of all other regions freeze an incarnation. Returns whether they have, and the writes that they have seen outside the set.
pub(super) async fn freeze(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: &SeenRow,
) -> (bool, Option<SeenRow>) {
    let request = |regions| RegionRequest::Freeze { incarnation, set: set.clone(), regions };
    let Some(replies) = ask_regions(node, partition, request).await else { return (false, None) };
    let mut more: Option<SeenRow> = None;
    for answer in &replies {
        if let PeerReply::Freeze { frozen: false, seen } = answer {
            more.get_or_insert_default().join(seen);
        }
    }
    (replies.iter().all(|answer| matches!(answer, PeerReply::Freeze { frozen: true, .. })), more)
}

/// Surveys this region's nodes for the leader in another.
pub(crate) async fn survey_for_region(
    node: &Healer,
    partition: PartitionId,
    about: Vec<Incarnation>,
    regions: Vec<RegionId>,
) -> Result<PeerReply, Reason> {
    check_participants(node, regions)?;
    let mut reports = lead::survey(node, partition, &about).await.map_err(|_| Reason::Unavailable)?;
    for report in &mut reports {
        let mut ends = Closed::new();
        about
            .iter()
            .filter_map(|&one| Some((one, report.ends.end(one)?)))
            .for_each(|(one, end)| ends.set(one, end.clone()));
        report.ends = ends;
    }
    let is_live = |report: &Report| report.live.is_some_and(|live| about.contains(&live));
    reports.retain(|report| {
        report.home.is_some() || is_live(report) || !report.seen.is_empty() || !report.ends.is_empty()
    });
    Ok(reply(RegionReply::Surveyed { reports }))
}

/// Has this region's nodes freeze an incarnation for the leader in another.
pub(crate) async fn freeze_for_region(
    node: &Healer,
    partition: PartitionId,
    (incarnation, set): (Incarnation, SeenRow),
    regions: Vec<RegionId>,
) -> Result<PeerReply, Reason> {
    check_participants(node, regions)?;
    match lead::freeze(node, partition, incarnation, &set).await {
        (_, Some(seen)) => Ok(PeerReply::Freeze { frozen: false, seen }),
        (silent, None) if silent.is_empty() => Ok(PeerReply::Freeze { frozen: true, seen: set }),
        _ => Err(Reason::Unavailable),
    }
}

fn check_participants(node: &Healer, regions: Vec<RegionId>) -> Result<(), Reason> {
    if participants(node) == Some(regions) { Ok(()) } else { Err(Reason::StaleLayout) }
}

/// Asks another region which incarnations are closed, and records them locally.
pub(crate) async fn learn_from_region(
    node: &Healer,
    remote: &Remote,
    partition: PartitionId,
) -> Result<(), Reason> {
    let PeerReply::Region(answer) = node.ask_region(remote, partition, RegionRequest::Ends).await? else {
        return Err(Reason::Unavailable);
    };
    let RegionReply::Ends { ends } = *answer else { return Err(Reason::Unavailable) };
    learn_all(node, partition, &ends);
    Ok(())
}

/// Tells another region which incarnations are closed.
pub(crate) fn ends_for_region(node: &Healer, partition: PartitionId) -> Result<PeerReply, Reason> {
    let ended = node.ended.get(&partition).ok_or(Reason::WrongNode)?;
    Ok(reply(RegionReply::Ends { ends: ended.closed().finals() }))
}
