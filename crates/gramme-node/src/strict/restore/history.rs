//! Finds out which rows of a backup a strict bucket has had: it has written them itself, kept them through a recovery, got them from a
//! restore, or copied them in its conversion.

use super::marker;
use crate::env::Mono;
use crate::request::StrictRestore;
use crate::saved::{dots_of, valid_dot};
use crate::shard::Layer;
use crate::strict::Strict;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use gramme_core::limits::{SURVEY_MAX, SURVEY_MS};
use gramme_core::strict::StrictBucket;
use gramme_core::{Dot, Incarnation, NodeId, PartitionId, Seen};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Returns for each row whether the bucket has had its value.
pub(super) async fn known_rows(
    node: &Strict,
    bucket: &StrictBucket,
    restore: &StrictRestore,
    deadline: Mono,
) -> Result<Vec<bool>, Failure> {
    let (rows, group) = (&restore.rows, bucket.group.incarnation);
    if restore.saved_group == Some(group) {
        return Ok(vec![true; rows.len()]);
    }
    let mut surviving = BTreeMap::from([(group, u64::MAX)]);
    if bucket.recovery.is_some() {
        let saved = rows.iter().flat_map(|(row, _)| dots_of(&row.record)).map(|dot| dot.incarnation);
        let former = saved.chain([bucket.first_incarnation()]).filter(|&former| former != group).collect();
        surviving.extend(marker::surviving_indexes(node, &bucket.name, former, deadline).await?);
    }
    let has_survived = |dot: Dot| surviving.get(&dot.incarnation).is_some_and(|&last| dot.n <= last);
    let ids = rows.iter().filter_map(|(_, id)| *id);
    let restored = marker::restored_rows(node, &bucket.name, ids, deadline).await?;
    let mut known: Vec<bool> = rows
        .iter()
        .map(|(row, id)| dots_of(&row.record).all(has_survived) || id.is_some_and(|id| restored.has(id)))
        .collect();
    // A bucket that was recovered without its first group's rows has lost what the conversion had copied.
    if surviving.contains_key(&bucket.first_incarnation()) {
        add_converted(node, restore, &mut known).await?;
    }
    Ok(known)
}

/// Returns the groups of this region's buckets that were converted back, as far as the ring's history goes. Only an empty bucket can be, so
/// all that they have written was deleted. Only shard 0 knows.
pub(crate) fn closed_groups(node: &Strict) -> BTreeSet<Incarnation> {
    let chain = node.chain.borrow();
    let (mut groups, mut is_closed_by_first) = (BTreeSet::new(), BTreeMap::new());
    for (decree, layout) in chain.line().rev() {
        for bucket in layout.strict_buckets().all() {
            let is_closed = decree != chain.head().0 && bucket.remote.is_none();
            if *is_closed_by_first.entry(bucket.first_incarnation()).or_insert(is_closed) {
                groups.insert(bucket.group.incarnation);
            }
        }
    }
    groups
}

/// Returns the groups from which a bucket was recovered, each with its last entry that has survived. Only shard 0 knows.
pub(crate) async fn former_groups(
    node: &Strict,
    bucket: &StrictBucket,
    deadline: Mono,
) -> Result<Vec<(Incarnation, u64)>, Failure> {
    let mut groups = BTreeSet::from([bucket.first_incarnation()]);
    for (_, layout) in node.chain.borrow().line() {
        groups.extend(layout.strict_buckets().get(&bucket.name).map(|former| former.group.incarnation));
    }
    groups.remove(&bucket.group.incarnation);
    marker::surviving_indexes(node, &bucket.name, groups, deadline).await
}

/// Adds the rows that the bucket has had while it was an ordinary one, under their own dots or those that a restore gives them.
async fn add_converted(node: &Strict, restore: &StrictRestore, known: &mut [bool]) -> Result<(), Failure> {
    let mut by_partition: BTreeMap<PartitionId, Vec<usize>> = BTreeMap::new();
    for (position, (row, _)) in restore.rows.iter().enumerate().filter(|&(position, _)| !known[position]) {
        by_partition.entry(node.partition_of(&row.key)).or_default().push(position);
    }
    let check = async |(partition, positions): (PartitionId, Vec<usize>)| {
        let rows = || positions.iter().map(|&position| &restore.rows[position]);
        let dots = rows().flat_map(|(row, id)| dots_of(&row.record).chain(id.map(|id| id.dot_in(partition))));
        let dots: Vec<Dot> = dots.collect();
        let ask = async move |node: Strict| seen_among(&node, partition, dots).await;
        let seen = node.on_shard(node.shard_of(partition), ask).await??;
        let was_seen = rows().map(|(row, id)| {
            dots_of(&row.record).all(|dot| seen.contains(&dot))
                || id.is_some_and(|id| seen.contains(&id.dot_in(partition)))
        });
        Some(positions.iter().copied().zip(was_seen).collect::<Vec<_>>())
    };
    let checked: Vec<_> =
        stream::iter(by_partition).map(check).buffered(CONCURRENT_PARTITIONS).collect().await;
    for rows in checked {
        for (position, was_seen) in rows.ok_or_else(|| Failure::not_applied(Reason::Unavailable))? {
            known[position] = was_seen;
        }
    }
    Ok(())
}

/// Returns those of the saved dots that some home of the partition has seen; `None` if no home replies.
async fn seen_among(node: &Strict, partition: PartitionId, dots: Vec<Dot>) -> Option<BTreeSet<Dot>> {
    let ended = node.ended.get(&partition)?;
    let valid: Vec<Dot> = dots.iter().map(|&dot| valid_dot(dot, &ended.closed())).collect();
    let incarnations = Vec::from_iter(BTreeSet::from_iter(valid.iter().map(|dot| dot.incarnation)));
    let (homes, mut seen) = (node.live().homes(partition), Seen::new());
    for about in incarnations.chunks(SURVEY_MAX) {
        let replies = join_all(homes.iter().map(|&home| seen_at(node, home, partition, about))).await;
        replies.iter().flatten().next()?;
        replies.iter().flatten().for_each(|reply| seen.join(reply));
    }
    Some(dots.into_iter().zip(valid).filter_map(|(dot, valid)| seen.has(valid).then_some(dot)).collect())
}

async fn seen_at(node: &Strict, home: NodeId, partition: PartitionId, about: &[Incarnation]) -> Option<Seen> {
    if home == node.id() {
        return Some(node.home(partition)?.seen().clone());
    }
    if !node.reaches(home) {
        return None;
    }
    let survey = PeerRequest::Survey { about: about.to_vec(), layout_version: 0 };
    match node.routes.ask(home, partition, survey, Duration::from_millis(SURVEY_MS)).await? {
        PeerReply::Survey { home: Some(_), seen, .. } => Some(seen),
        _ => None,
    }
}

const CONCURRENT_PARTITIONS: usize = 32;
