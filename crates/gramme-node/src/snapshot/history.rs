//! Finds out which writes the cluster has had, so that a backup can tell whether any were lost since an earlier one
//! (`docs/snapshots.md#losses`). Errors are sentences for the operator.

use super::take::{no_leader, reachable};
use super::{Snapshots, ask};
use crate::env::Mono;
use crate::request::History;
use crate::shard::Layer;
use crate::strict;
use futures_util::future::{join_all, try_join_all};
use gramme_core::PartitionId;
use gramme_core::history::WriteHistory;
use gramme_wire::PeerReply;
use gramme_wire::snapshot::{SnapshotReply, SnapshotRequest};

/// Asks all reachable nodes, and the leaders of this region's strict buckets.
pub(super) async fn of_cluster(node: &Snapshots, deadline: Mono) -> Result<History, String> {
    let of_node = async |peer| {
        if let Some(PeerReply::Snapshot(reply)) =
            ask(node, peer, PartitionId(0), SnapshotRequest::History, deadline).await
            && let SnapshotReply::History(history) = *reply
        {
            return Ok(history);
        }
        Err(format!("{} has not replied in time", node.name_of(peer)))
    };
    let (mut held, mut former) = <(WriteHistory, WriteHistory)>::default();
    try_join_all(reachable(node).into_iter().map(of_node))
        .await?
        .iter()
        .for_each(|history| held.join(history));
    for bucket in node.strict_buckets().all().iter().filter(|bucket| bucket.remote.is_none()) {
        let no_leader = |_| no_leader(&bucket.name);
        let (state, index) = strict::inspect(node, &bucket.name, deadline).await.map_err(no_leader)?;
        // Until then, its conversion may be given up.
        if state.stage.is_open() {
            held.add_log(bucket.group.incarnation, index);
        }
        for (group, index) in strict::former_groups(node, bucket, deadline).await.map_err(no_leader)? {
            former.add_log(group, index);
        }
    }
    strict::closed_groups(node).into_iter().for_each(|group| former.add_log(group, u64::MAX));
    Ok(History { held, former })
}

/// Returns what this node has seen as a home, as a former one, and as a fallback. `None` if it is stopping.
pub(super) async fn of_node(node: &Snapshots) -> Option<WriteHistory> {
    let of_shard = |shard| node.on_shard(shard, async move |node| of_shard(&node));
    let mut all = WriteHistory::default();
    for history in join_all((0..node.options.shards).map(of_shard)).await {
        all.join(&history?);
    }
    Some(all)
}

fn of_shard(node: &Snapshots) -> WriteHistory {
    let mut history = WriteHistory::default();
    for (partition, home) in node.homes() {
        history.add_seen(partition, &home.seen());
    }
    for (&partition, former) in node.former_homes.borrow().iter() {
        history.add_seen(partition, &former.replica().seen());
    }
    for (partition, hints) in node.hints.all() {
        history.add_seen(partition, &hints.replica().seen());
    }
    history
}
