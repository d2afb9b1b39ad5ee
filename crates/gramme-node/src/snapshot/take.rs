//! Takes a snapshot: leads all reachable nodes through its steps, and works out which of their views it consists of. Errors are sentences
//! for the operator.

use super::{Snapshots, ask};
use crate::env::Mono;
use crate::probe::Probe;
use crate::request::Snapshot;
use crate::strict;
use futures_util::future::{join_all, try_join_all};
use gramme_core::paxos::majority;
use gramme_core::strict::{StrictBucket, StrictBuckets};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::PeerReply;
use gramme_wire::snapshot::{
    Cluster, Follow, Plan, Report, Role, SnapshotReply, SnapshotRequest, Step, StrictSource,
};
use std::sync::Arc;
use std::time::Duration;

/// Makes attempts with growing pauses, until one succeeds or the deadline is near.
pub(super) async fn take(
    node: &Snapshots,
    follow: Option<Follow>,
    deadline: Mono,
) -> Result<Snapshot, String> {
    let mut pause_ms = PAUSE_MS_MIN;
    loop {
        let id = node.env.random();
        let reason = match attempt(node, id, follow).await {
            Ok(snapshot) => return Ok(snapshot),
            Err(reason) => reason,
        };
        node.env.probe(Probe::SnapshotRetried);
        if node.is_leaving()
            || node.env.now() + Duration::from_millis(pause_ms) + node.timeouts().request() > deadline
        {
            return Err(reason);
        }
        node.sleep_with_jitter(pause_ms).await;
        pause_ms = PAUSE_MS_MAX.min(2 * pause_ms);
    }
}

/// Tells all nodes to drop their views. Those that miss this do so later by themselves.
pub(super) async fn close(node: &Snapshots, id: u64) {
    _ = at_all_nodes(node, &reachable(node), id, Step::Close).await;
}

async fn attempt(node: &Snapshots, id: u64, follow: Option<Follow>) -> Result<Snapshot, String> {
    let (nodes, buckets) = (reachable(node), node.strict_buckets());
    let groups = buckets.all().iter().map(|bucket| bucket.group.incarnation).collect();
    let cluster = Arc::new(Cluster { nodes: nodes.clone(), groups });
    let step = |step| at_all_nodes(node, &nodes, id, step);
    // What would make the attempt fail should show before any client waits.
    plan_partitions(node, &nodes, &step(Step::Prepare(cluster.clone())).await?)?;
    let indexes = try_join_all(buckets.all().iter().map(|bucket| last_index(node, bucket))).await?;
    let taking = async {
        let began = node.env.now();
        step(Step::Hold(cluster)).await?;
        let time_ms = node.reading_ms();
        let reports = step(Step::Freeze(follow)).await?;
        step(Step::Release).await?;
        let hold = node.env.now().since(began);
        let has_changes = reports.iter().all(|report| report.has_changes);
        let sources = plan_partitions(node, &nodes, &reports)?;
        let strict = plan_strict(&buckets, &indexes, &nodes, &reports)?;
        step(Step::Open(Arc::new(Plan { nodes: nodes.clone(), time_ms, has_changes, sources, strict })))
            .await?;
        node.env.probe(Probe::SnapshotTaken);
        Ok(Snapshot { id, time_ms, hold, has_changes })
    };
    let result = taking.await;
    if result.is_err() {
        _ = step(Step::Close).await;
    }
    result
}

pub(super) fn reachable(node: &Snapshots) -> Vec<NodeId> {
    let peers = node.peers().filter(|&peer| node.reaches(peer) && node.is_reachable(peer));
    let mut nodes = Vec::from_iter(peers.chain([node.id()]));
    nodes.sort_unstable();
    nodes
}

/// Has each node carry out a step, and returns their reports in the same order.
pub(super) async fn at_all_nodes(
    node: &Snapshots,
    nodes: &[NodeId],
    id: u64,
    step: Step,
) -> Result<Vec<Report>, String> {
    let deadline = node.env.now() + node.timeouts().silence();
    let at_one = async |&peer: &NodeId| {
        let reply = ask(node, peer, PartitionId(0), SnapshotRequest::Step(id, step.clone()), deadline).await;
        let problem = match reply {
            Some(PeerReply::Snapshot(reply)) => match *reply {
                SnapshotReply::Done(report) => return Ok(report),
                SnapshotReply::Declined(reason) => reason,
                SnapshotReply::Keys(..) | SnapshotReply::History(_) => {
                    "has sent an unexpected reply".to_owned()
                }
            },
            _ => "has not replied in time".to_owned(),
        };
        Err(format!("{} {problem}", node.name_of(peer)))
    };
    join_all(nodes.iter().map(at_one)).await.into_iter().collect()
}

/// Returns the index of a strict bucket's last entry, by its leader.
async fn last_index(node: &Snapshots, bucket: &StrictBucket) -> Result<u64, String> {
    let name = &bucket.name;
    match strict::inspect(node, name, node.env.now() + node.timeouts().request()).await {
        Ok((state, index)) if state.stage.is_open() => Ok(index),
        Ok(_) => Err(format!("the bucket {name} is being converted")),
        Err(_) => Err(no_leader(name)),
    }
}

/// Returns who has rows of each partition. A majority of its homes must have all that they have acknowledged.
fn plan_partitions(
    node: &Snapshots,
    nodes: &[NodeId],
    reports: &[Report],
) -> Result<Vec<Vec<(NodeId, Role)>>, String> {
    let layout = node.layout();
    let mut sources = vec![Vec::new(); layout.partitions()];
    for (&peer, report) in nodes.iter().zip(reports) {
        for &(partition, role) in &report.partitions {
            sources
                .get_mut(usize::from(partition.0))
                .into_iter()
                .for_each(|sources| sources.push((peer, role)));
        }
    }
    for (partition, sources) in (0..).map(PartitionId).zip(&sources) {
        let homes = layout.homes(partition);
        let complete = homes.iter().filter(|&&home| sources.contains(&(home, Role::CompleteHome))).count();
        if complete < majority(homes.len()) {
            return Err(format!(
                "only {complete} of the {} homes of partition {} are reachable and have all its data",
                homes.len(),
                partition.0
            ));
        }
    }
    Ok(sources)
}

/// Chooses for each strict bucket the replica that has applied most. It must have reached the bucket's entry in `indexes`.
fn plan_strict(
    buckets: &StrictBuckets,
    indexes: &[u64],
    nodes: &[NodeId],
    reports: &[Report],
) -> Result<Vec<StrictSource>, String> {
    let choose = |(StrictBucket { name, group, .. }, &index_min): (&StrictBucket, &u64)| {
        let replicas = nodes.iter().zip(reports).filter_map(|(&peer, report)| {
            report.groups.iter().find(|(id, _)| *id == group.incarnation).map(|&(_, index)| (index, peer))
        });
        let (index, node) =
            replicas.max().filter(|&(index, _)| index >= index_min).ok_or_else(|| no_leader(name))?;
        Ok(StrictSource {
            bucket: name.clone(),
            partition: group.partition,
            incarnation: group.incarnation,
            node,
            index,
        })
    };
    buckets.all().iter().zip(indexes).map(choose).collect()
}

pub(super) fn no_leader(bucket: &str) -> String {
    format!("no current replica of the strict bucket {bucket} can be reached")
}

const PAUSE_MS_MIN: u64 = 50;
const PAUSE_MS_MAX: u64 = 1_000;
