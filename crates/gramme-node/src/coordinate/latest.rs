//! Asks homes for their latest writes of some keys, with one message to each home, and replies to such a `Check`.

use super::batch::{must_split, split_for_peers};
use crate::coordinate::Coordinator;
use crate::replica::Replica;
use crate::request::Health;
use crate::store::Detail;
use futures_util::future::join_all;
use gramme_core::codec::mark_of;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_storage::Scan;
use gramme_wire::transact::Latest;
use gramme_wire::{PeerReply, PeerRequest};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Replies to a primary's `Check`.
pub(crate) async fn latest(node: &Coordinator, primary: NodeId, keys: &[Key]) -> Vec<Latest> {
    let keys: Vec<(PartitionId, &Key)> = keys.iter().map(|key| (node.partition_of(key), key)).collect();
    node.store.prefetch(keys.iter().copied());
    let from_memory = |&(partition, key): &(PartitionId, &Key)| latest_in(node, primary, partition, key);
    let latest: Vec<Latest> = keys.iter().map(from_memory).collect();
    if !latest.contains(&Latest::Unknown) {
        return latest;
    }
    Box::pin(node.store.preload(keys.iter().copied())).await;
    let mut latest: Vec<Latest> = keys.iter().map(from_memory).collect();
    if latest.iter().filter(|&&write| write == Latest::Unknown).count() <= OUTLINES_MAX {
        for (write, &(partition, key)) in
            latest.iter_mut().zip(&keys).filter(|(write, _)| **write == Latest::Unknown)
        {
            *write =
                Box::pin(latest_in_outline(node, primary, partition, key)).await.unwrap_or(Latest::Unknown);
        }
    }
    latest
}

/// For a record that is too large to preload. The primary would otherwise read it from this home, with its value.
async fn latest_in_outline(
    node: &Coordinator,
    primary: NodeId,
    partition: PartitionId,
    key: &Key,
) -> Option<Latest> {
    let may_confirm = |home: &Rc<Replica>| {
        node.is_complete(home) && !home.suspects(primary, key) && node.store.check().is_ok()
    };
    let home = node.home(partition).filter(may_confirm)?;
    // A scan finds only what has reached the engine.
    let row = Some(home.row(key)).filter(|row| node.store.batch_of(row) == 0)?;
    let page = home
        .scan_for(Detail::Outlines, Scan { prefix: row, after: None, rows_max: 1, bytes_max: 1 })
        .await
        .ok()?;
    let (_, outline) =
        page.rows.first().filter(|(found, _)| found == key && page.is_intact && may_confirm(&home))?;
    mark_of(outline).map(|mark| Latest::Write(mark.dot))
}

/// A primary that may have stale values of a cache must read the key, since only this home's frontier reveals them.
pub(crate) fn latest_in(node: &Coordinator, primary: NodeId, partition: PartitionId, key: &Key) -> Latest {
    let home = node.home(partition).filter(|home| node.is_complete(home) && !home.suspects(primary, key));
    match home.and_then(|_| node.store.cached_bytes_for_read(partition, key)) {
        Some((encoded, _)) if encoded.is_empty() => Latest::Nothing,
        Some((encoded, _)) => mark_of(&encoded).map_or(Latest::Unknown, |mark| Latest::Write(mark.dot)),
        None => Latest::Unknown,
    }
}

/// Returns for each key whether all of `homes` say that they have no record of it, not even a tombstone. The keys must belong to one shard.
pub(super) async fn are_absent(
    node: &Coordinator,
    keys: &[(PartitionId, &Key)],
    homes: impl Fn(PartitionId) -> Vec<NodeId>,
) -> Vec<bool> {
    let mut by_home: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (position, &(partition, _)) in keys.iter().enumerate() {
        homes(partition).into_iter().for_each(|home| by_home.entry(home).or_default().push(position));
    }
    let check = async |(home, positions): (NodeId, Vec<usize>)| {
        let asked = positions.iter().map(|&position| keys[position].1.clone()).collect();
        (latest_at(node, home, keys[positions[0]].0, asked).await, positions)
    };
    let mut are_absent = vec![true; keys.len()];
    for (latest, positions) in join_all(by_home.into_iter().map(check)).await {
        for (nth, position) in positions.into_iter().enumerate() {
            are_absent[position] &= latest.get(nth) == Some(&Latest::Nothing);
        }
    }
    are_absent
}

/// Returns a home's latest write of each key, or nothing if it does not reply.
async fn latest_at(node: &Coordinator, home: NodeId, partition: PartitionId, keys: Vec<Key>) -> Vec<Latest> {
    if home == node.id() {
        return latest(node, home, &keys).await;
    }
    if node.health(home) != Health::Up {
        return Vec::new();
    }
    ask_latest(node, home, partition, keys, super::OVERDUE).await
}

/// Sends another home a `Check`, or one to each of its shards that owns some of the keys. The list is empty or `Unknown` after a timeout.
pub(crate) async fn ask_latest(
    node: &Coordinator,
    home: NodeId,
    partition: PartitionId,
    keys: Vec<Key>,
    timeout: Duration,
) -> Vec<Latest> {
    let ask = async |partition, keys| match node
        .routes
        .ask(home, partition, PeerRequest::Check { keys }, timeout)
        .await
    {
        Some(PeerReply::Checked { latest }) => latest,
        _ => Vec::new(),
    };
    if !must_split(node) {
        return ask(partition, keys).await;
    }
    let groups =
        split_for_peers(node, (0..keys.len()).collect(), |&position| node.partition_of(&keys[position]));
    let ask_group = |group: &Vec<usize>| {
        ask(
            node.partition_of(&keys[group[0]]),
            group.iter().map(|&position| keys[position].clone()).collect(),
        )
    };
    let mut latest = vec![Latest::Unknown; keys.len()];
    for (group, reply) in groups.iter().zip(join_all(groups.iter().map(ask_group)).await) {
        group.iter().zip(reply).for_each(|(&position, write)| latest[position] = write);
    }
    latest
}

/// The reply would come too late if a home read more outlines for it.
const OUTLINES_MAX: usize = 64;
