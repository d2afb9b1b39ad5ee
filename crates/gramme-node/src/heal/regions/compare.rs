//! Compares partitions with other regions. Every few seconds a home asks one home of each region what that region has seen. The reply has
//! only the reports that have changed, so an idle link carries little.
//!
//! Invariant: a report names only what is durable, and a home relies on it for reclaiming only if its own layout names every region that the
//! reporting region has linked. Otherwise a value could reach a third region, and its delete be forgotten here before that region is linked.

use super::{complete_home, healthy_homes_ahead, pull, reply, third};
use crate::heal::runner::{Step, Task};
use crate::heal::{Healer, closing, reclaim};
use crate::replica::Replica;
use crate::shard::Layer;
use crate::shard::state::{Missed, PartitionLink, Remote};
use crate::store::disk;
use futures_util::future::join_all;
use gramme_core::limits::{REGION_COMPARE_MS, REGION_COMPARE_URGENT_MS};
use gramme_core::{NodeId, PartitionId, RegionId, Seen};
use gramme_wire::{PartitionReport, PeerReply, Reason, RegionReply, RegionRequest};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Compares this shard's partitions with all connected regions, forever. A round begins at once when a region connects.
pub(crate) async fn run_loop(node: Healer) {
    let (mut round, mut compared) = (0, None::<Vec<RegionId>>);
    let wait = async || {
        if let Some(regions) = &compared {
            let usual_ms =
                if reclaim::is_urgent(&node) { REGION_COMPARE_URGENT_MS } else { REGION_COMPARE_MS };
            let pause = Duration::from_millis(usual_ms * 3 / 4 + node.env.random() % (usual_ms / 2));
            let has_new =
                || node.connected_regions().iter().any(|region| !regions.contains(region)).then_some(());
            node.wait_until(node.env.now() + pause, &node.regions.news, has_new).await;
        }
        compared.insert(node.connected_regions()).clone()
    };
    let step = async |regions: Vec<RegionId>| {
        forget_obsolete(&node);
        third::resume_postponed(&node);
        join_all(regions.iter().map(|&region| compare_with(&node, region, round))).await;
        regions.iter().for_each(|&region| want_missed(&node, region));
        pull::start_wanted(&node);
        round += 1;
        Step::DONE
    };
    Task::new("region exchange").run(&node, wait, step).await;
}

fn forget_obsolete(node: &Healer) {
    let current = node.current_regions();
    let mut links = node.regions.links_mut();
    links.retain(|(region, partition), _| current.contains(region) && node.home(*partition).is_some());
}

/// Sends one request to each remote shard that has partitions which are due.
async fn compare_with(node: &Healer, region: RegionId, round: u64) {
    let mut requests: BTreeMap<(Remote, PartitionId), Vec<(PartitionId, u64)>> = BTreeMap::new();
    let since = Some(node.contact(region).since);
    for (partition, replica) in node.homes() {
        let links = node.regions.links();
        let link = links.get(&(region, partition));
        let is_current = link.is_some_and(|link| link.contact_since == since && link.unpushed.is_none());
        // The other homes need a report only for reclaiming, and to notice if the first home does not pull.
        let can_wait = is_current && replica.due().tombstones() == 0 && !round.is_multiple_of(QUIET_ROUNDS);
        if can_wait && !healthy_homes_ahead(node, partition).is_empty() || !node.is_complete(&replica) {
            continue;
        }
        if let Some(remote) = node.remote_home(region, partition) {
            let shard = node.remote_shard(&remote, partition);
            requests
                .entry((remote, shard))
                .or_default()
                .push((partition, link.map_or(0, |link| link.digest)));
        }
    }
    join_all(requests.into_iter().map(|((remote, shard), digests)| ask(node, remote, shard, digests))).await;
}

async fn ask(node: &Healer, remote: Remote, shard: PartitionId, digests: Vec<(PartitionId, u64)>) {
    let request = RegionRequest::Compare { digests: digests.clone() };
    let Ok(PeerReply::Region(answer)) = node.ask_region(&remote, shard, request).await else { return };
    let RegionReply::Compared { linked, unanswered, reports, .. } = *answer else { return };
    let live = node.live();
    let is_known =
        |region: &RegionId| *region == node.region_id() || live.newest().regions().get(*region).is_some();
    let knows_all = linked.iter().all(is_known);
    let mut reports: BTreeMap<_, _> = reports.into_iter().map(|report| (report.partition, report)).collect();
    let since = node.contact(remote.region).since;
    for (partition, _) in digests {
        let Some(replica) = node.home(partition) else { continue };
        let mut links = node.regions.links_mut();
        let link = links.entry((remote.region, partition)).or_default();
        if unanswered.contains(&partition) {
            link.turn += 1;
            continue;
        }
        if let Some(report) = reports.remove(&partition) {
            store_report(link, report, knows_all);
        }
        link.linked.clone_from(&linked);
        let has_reconnected = link.contact_since.replace(since) != Some(since);
        note_differences(link, &replica.seen(), has_reconnected);
        if link.closed != replica.ended().closed().digest() {
            let remote = remote.clone();
            // If this fails, the next round tries again.
            node.spawn("learn ends", async move |node| {
                _ = closing::learn_from_region(&node, &remote, partition).await
            });
        }
    }
}

fn store_report(link: &mut PartitionLink, report: PartitionReport, may_reclaim_by_it: bool) {
    if link.unpushed.is_some_and(|(_, last)| report.homes.any.covers(last)) {
        link.unpushed = None;
    }
    // Without a digest, the same report comes again, and may count then.
    link.digest = if may_reclaim_by_it { report.digest } else { 0 };
    if may_reclaim_by_it {
        link.homes = Some(report.homes);
    }
    (link.seen, link.frontier) = (report.seen, report.frontier);
    (link.behind, link.closed) = (report.behind, report.closed);
}

/// Notes what each side lacks. Under load, some writes are always in flight. So a write is overdue only if it was lacking in the last round
/// too, or if the link has been down.
fn note_differences(link: &mut PartitionLink, own: &Seen, has_reconnected: bool) {
    if has_reconnected {
        (link.backlog, link.missed) = (Some(own.clone()), None);
    }
    link.backlog.take_if(|backlog| link.seen.contains(backlog));
    link.missed.take_if(|missed| own.contains(&missed.seen));
    let above_postponed =
        link.postponed.as_ref().map(|postponed| link.seen.clone().above(&postponed.frontier));
    let seen = above_postponed.as_ref().unwrap_or(&link.seen);
    let count = own.count_lacking(seen);
    match &mut link.missed {
        Some(missed) => missed.is_overdue = true,
        None if count == 0 => {}
        None => {
            link.missed =
                Some(Missed { seen: seen.clone(), is_overdue: has_reconnected, count, stalled_rounds: 0 })
        }
    }
}

/// Queues the pulls that are up to this home. It also pulls in place of a home that is up but seems to pull nothing, for example because it
/// cannot reach the region.
fn want_missed(node: &Healer, region: RegionId) {
    let mut links = node.regions.links_mut();
    let mut overdue = Vec::new();
    let mut progressing: BTreeSet<Option<NodeId>> = BTreeSet::new();
    for (&(_, partition), link) in links.iter_mut().filter(|((other, _), _)| *other == region) {
        let (Some(missed), Some(replica)) = (&mut link.missed, node.home(partition)) else { continue };
        let (ahead, count) =
            (healthy_homes_ahead(node, partition), replica.seen().count_lacking(&missed.seen));
        if std::mem::replace(&mut missed.count, count) > count {
            progressing.insert(ahead.first().copied());
        }
        if missed.is_overdue && count > 0 {
            overdue.push((partition, ahead, missed));
        }
    }
    let is_link_slow = node.regions.pulls.may_be_queued(node.env.now());
    let stalled_rounds_max = if is_link_slow { STALLED_ROUNDS_ON_SLOW_LINK } else { STALLED_ROUNDS };
    for (partition, ahead, missed) in overdue {
        let is_progressing = progressing.contains(&ahead.first().copied());
        missed.stalled_rounds = if is_progressing { 0 } else { missed.stalled_rounds + 1 };
        if missed.stalled_rounds >= ahead.len() * stalled_rounds_max {
            node.regions.pulls.enqueue(partition, region);
        } else {
            // A home ahead may have started since. On a slow link the queue is long, and both would fetch the same records.
            node.regions.pulls.dequeue(partition, region);
        }
    }
}

/// Answers another region's comparison.
pub(crate) async fn answer(node: &Healer, digests: Vec<(PartitionId, u64)>) -> Result<PeerReply, Reason> {
    let (mut unanswered, mut reports) = (Vec::new(), Vec::new());
    for (partition, known) in digests {
        match complete_home(node, partition) {
            Some(replica) => {
                reports.extend(Some(report(node, &replica)).filter(|report| report.digest != known))
            }
            None => unanswered.push(partition),
        }
    }
    let (shards, linked) = (node.options.shards as u8, node.awaited_regions().into_iter().collect());
    node.store.wait_all().await.map_err(disk)?;
    Ok(reply(RegionReply::Compared { shards, linked, unanswered, reports }))
}

fn report(node: &Healer, replica: &Replica) -> PartitionReport {
    let seen = replica.seen().clone();
    let homes = reclaim::report_of_homes(node, replica, &seen);
    let (frontier, closed) = (replica.frontier(), replica.ended().closed().digest());
    let partition = replica.partition();
    let is_behind = |&region: &RegionId| !third::has_seen(node, region, partition, &frontier);
    let behind: Vec<RegionId> = node.current_regions().into_iter().filter(is_behind).collect();
    let digest = (homes.digest(&frontier, &behind) ^ seen.digest() ^ closed).max(1);
    PartitionReport { partition, digest, homes, seen, frontier, behind, closed }
}

/// A home that has no use for a report yet asks only in every so many rounds.
const QUIET_ROUNDS: u64 = 4;
/// How many rounds each home has to make progress before the next one pulls too.
const STALLED_ROUNDS: usize = 4;
/// A home whose page waits in the link's queue makes no progress either. Another pull would only lengthen that queue.
const STALLED_ROUNDS_ON_SLOW_LINK: usize = 12;
