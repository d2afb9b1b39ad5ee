//! Carries out the steps of a snapshot at each shard. An error is the rest of a sentence that begins with the node's name.

use super::Snapshots;
use super::bases::Membership;
use crate::env::Mono;
use crate::shard::{Layer, within};
use crate::store::View;
use crate::strict;
use futures_util::future::join_all;
use gramme_core::cache::CacheFrontiers;
use gramme_core::{Frontier, PartitionId};
use gramme_wire::snapshot::{Cluster, Follow, Plan, Report, Role, Step};
use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Held {
    id: u64,
    cluster: Arc<Cluster>,
    partitions: Vec<(PartitionId, Role)>,
}

/// This shard's part of a snapshot.
pub(super) struct Frozen {
    pub(super) id: u64,
    pub(super) view: Rc<View>,
    /// The state of its complete homes when the view was opened.
    pub(super) homes: BTreeMap<PartitionId, HomeState>,
    /// The store's intervals of changed rows from the follower's previous snapshot to this one.
    pub(super) intervals: Option<Range<u64>>,
    pub(super) plan: OnceCell<Arc<Plan>>,
    pub(super) renewed_at: Cell<Mono>,
}

#[derive(Clone, Default)]
pub(super) struct HomeState {
    /// A later frontier would cover writes that the view lacks, and readers would drop those as late copies.
    pub(super) frontier: Frontier,
    pub(super) caches: CacheFrontiers,
    pub(super) seen: u64,
}

pub(super) async fn at_all_shards(node: &Snapshots, id: u64, step: Step) -> Result<Report, String> {
    let at_shard = |shard| {
        let step = step.clone();
        node.on_shard(shard, async move |node| carry_out(&node, id, step).await)
    };
    let mut all = Report { has_changes: true, ..Report::default() };
    for report in join_all((0..node.options.shards).map(at_shard)).await {
        let report = report.ok_or("is stopping")??;
        all.partitions.extend(report.partitions);
        all.groups.extend(report.groups);
        all.has_changes &= report.has_changes;
    }
    Ok(all)
}

async fn carry_out(node: &Snapshots, id: u64, step: Step) -> Result<Report, String> {
    match step {
        Step::Prepare(cluster) => {
            check(node, &cluster)?;
            return Ok(Report { partitions: partitions(node), ..Report::default() });
        }
        Step::Hold(cluster) => hold(node, id, cluster).await?,
        Step::Freeze(follow) => return freeze(node, id, follow).await,
        Step::Release => node.barrier.release(id).then_some(()).ok_or(HOLD_ENDED)?,
        Step::Open(plan) => _ = node.find(id).ok_or(UNKNOWN)?.plan.set(plan),
        Step::Renew => node.find(id).ok_or(UNKNOWN)?.renewed_at.set(node.env.now()),
        Step::Close => {
            node.barrier.release(id);
            close(node, id, "has closed it");
        }
    }
    Ok(Report::default())
}

/// Checks that every write which can reach this shard has passed a barrier of this snapshot.
fn check(node: &Snapshots, cluster: &Cluster) -> Result<(), String> {
    // For this long, nodes may complete the transactions of a lost one.
    let (span, now) = (node.timeouts().resend_horizon(), node.env.now());
    let mut absent = node.peers().filter(|peer| cluster.nodes.binary_search(peer).is_err());
    if let Some(peer) = absent.find(|&peer| node.detector.borrow().was_heard_within(peer, span, now)) {
        return Err(format!("has just heard from {}, which does not take part", node.name_of(peer)));
    }
    if node.barrier.had_failover_within(span) {
        return Err("is completing the transactions of a failed node".to_owned());
    }
    let buckets = node.strict_buckets();
    if !buckets.all().iter().map(|bucket| &bucket.group.incarnation).eq(&cluster.groups) {
        return Err("does not agree on which buckets are strict".to_owned());
    }
    node.store.check().map_err(|_| "cannot write to its disk".to_owned())
}

async fn hold(node: &Snapshots, id: u64, cluster: Arc<Cluster>) -> Result<(), String> {
    check(node, &cluster)?;
    if !node.barrier.hold(id, node.env.now() + node.timeouts().hold()) {
        return Err("is taking another snapshot".to_owned());
    }
    node.held.replace(Some(Held { id, cluster, partitions: partitions(node) }));
    node.barrier.drain(id).await;
    node.barrier.held_until(id).map(drop).ok_or_else(|| "has writes that take too long".to_owned())
}

async fn freeze(node: &Snapshots, id: u64, follow: Option<Follow>) -> Result<Report, String> {
    let until = node.barrier.held_until(id).ok_or(HOLD_ENDED)?;
    let replicas = within(node, until, strict::confirm_replicas(node)).await.ok_or(HOLD_ENDED)?;
    node.barrier.held_until(id).ok_or(HOLD_ENDED)?;
    let before = node.held.borrow_mut().take_if(|before| before.id == id).ok_or(HOLD_ENDED)?;
    check(node, &before.cluster)?;
    // Rows that are gone here may have reached another node only after its view was opened.
    let partitions = partitions(node);
    let kind = |&(partition, role): &(PartitionId, Role)| (partition, role == Role::Fallback);
    if !before.partitions.iter().all(|old| partitions.binary_search_by_key(&kind(old), kind).is_ok()) {
        return Err("is handing data over".to_owned());
    }
    let groups = Vec::from_iter(replicas.iter().filter_map(|replica| replica.applied()));
    let covered = partitions
        .iter()
        .map(|&(partition, _)| partition)
        .chain(groups.iter().map(|(group, _)| group.partition));
    make_room(node);
    let (shard, upkeep) = (node.options.shard, node.options.upkeep);
    let memory_bytes_max =
        upkeep.view_bytes_max.min(node.env.memory().limits.view_bytes(node.options.shards));
    let delay_max = node.timeouts().view_delay();
    let view = node.store.open_view((shard, id), covered.collect(), memory_bytes_max, delay_max);
    let live = node.live();
    let membership =
        Membership { cluster: before.cluster, layouts: [live.reads_decree(), live.newest_decree()] };
    let intervals =
        follow.and_then(|follow| node.bases.borrow_mut().add(node, id, follow, membership, &view));
    let has_changes = intervals.is_some();
    let (homes, renewed_at) = (home_states(node), Cell::new(node.env.now()));
    node.frozen.borrow_mut().push(Rc::new(Frozen {
        id,
        view,
        homes,
        intervals,
        plan: OnceCell::new(),
        renewed_at,
    }));
    let groups = groups.into_iter().map(|(group, index)| (group.incarnation, index)).collect();
    Ok(Report { partitions, groups, has_changes })
}

/// Returns the partitions of the ring of which this shard has rows, in order. It leaves out rows that are being removed, since all homes
/// have those.
fn partitions(node: &Snapshots) -> Vec<(PartitionId, Role)> {
    let role = |is_complete| if is_complete { Role::CompleteHome } else { Role::PartialHome };
    let mut all = Vec::from_iter(
        node.homes().iter().map(|(partition, home)| (*partition, role(node.is_complete(home)))),
    );
    let former = node.former_homes.borrow();
    let former =
        former.iter().filter(|(partition, former)| !former.wiping.get() && node.home(**partition).is_none());
    all.extend(former.map(|(&partition, _)| (partition, Role::PartialHome)));
    let hints = node.hints.all().into_iter().filter(|(_, store)| !store.is_doomed());
    all.extend(hints.map(|(partition, _)| (partition, Role::Fallback)));
    all.sort_unstable();
    all
}

fn home_states(node: &Snapshots) -> BTreeMap<PartitionId, HomeState> {
    let complete = node.homes().into_iter().filter(|(_, home)| node.is_complete(home));
    let states = complete.map(|(partition, home)| {
        let (caches, seen) = (home.cache_frontiers().clone(), home.seen_digest());
        (partition, HomeState { frontier: home.frontier(), caches, seen })
    });
    states.collect()
}

/// Closes the snapshot that has not been read for longest, if there are too many. A backup that is killed leaves its own open.
fn make_room(node: &Snapshots) {
    let idlest =
        node.frozen.borrow().iter().min_by_key(|frozen| frozen.renewed_at.get()).map(|frozen| frozen.id);
    if let Some(id) = idlest.filter(|_| node.frozen.borrow().len() >= VIEWS_MAX) {
        close(node, id, "has dropped it for a newer one");
    }
}

fn close(node: &Snapshots, id: u64, reason: &'static str) {
    let Some(frozen) = node.find(id) else { return };
    node.frozen.borrow_mut().retain(|other| other.id != id);
    node.store.close_view(&frozen.view, reason);
}

/// Frees what no snapshot and no follower needs any more. Called ten times a second.
pub(crate) fn expire(node: &Snapshots) {
    let now = node.env.now();
    let is_idle = |frozen: &&Rc<Frozen>| now.since(frozen.renewed_at.get()) >= IDLE_MAX;
    let idle = node.frozen.borrow().iter().find(is_idle).map(|frozen| frozen.id);
    idle.into_iter().for_each(|id| close(node, id, "has dropped it, since nobody has read it lately"));
    node.bases.borrow_mut().expire(node);
    if node.store.has_closed_views() && !node.is_collecting.replace(true) {
        node.spawn("remove views", async |node| {
            node.store.remove_preserved(node.options.shard).await;
            node.is_collecting.set(false);
        });
    }
}

const VIEWS_MAX: usize = 4;
pub(super) const IDLE_MAX: Duration = Duration::from_secs(120);
pub(super) const UNKNOWN: &str = "does not have it";
const HOLD_ENDED: &str = "could not delay its writes for long enough";
