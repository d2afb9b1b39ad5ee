//! Stores the puts of many new keys in batches, for restores and imports. The keys' first home checks with one message to each other home
//! that none has a record of them, and replicates the writes with one more.
//!
//! A batch handles only the case where all homes are up, and have no record of the key, not even a tombstone. The caller sends the other
//! puts one by one, as [conditional writes](super::condition) with the same request ids.

use crate::coordinate::batch::split_for_peers;
use crate::coordinate::fast_path::begin_put;
use crate::coordinate::latest::are_absent;
use crate::coordinate::{Coordinator, Origin};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::request::Health;
use futures_util::future::join_all;
use gramme_core::limits::CREATE_PUTS_MAX;
use gramme_core::{NodeId, Outcome, PartitionId};
use gramme_wire::{Expect, PeerReply, PeerRequest, Put};
use std::collections::BTreeMap;

/// Sends each put to its key's first home. Returns the outcome of each.
pub(crate) async fn create(
    node: &Coordinator,
    puts: Vec<Put>,
    arrival: Arrival,
    deadline: Mono,
) -> Vec<Outcome> {
    let mut outcomes = vec![Outcome::NotApplied; puts.len()];
    node.confirm_time(deadline).await;
    if node.may_have_waited(arrival) {
        return outcomes;
    }
    let mut by_home: BTreeMap<NodeId, Vec<(usize, Put)>> = BTreeMap::new();
    for (position, put) in puts.into_iter().enumerate() {
        let first = first_home(node, node.partition_of(&put.key));
        if let Some(home) = first.filter(|&home| node.health(home) == Health::Up) {
            by_home.entry(home).or_default().push((position, put));
        }
    }
    let groups = by_home.into_iter().flat_map(|(home, puts)| {
        split_for_peers(node, puts, |(_, put)| node.partition_of(&put.key))
            .into_iter()
            .map(move |group| (home, group))
    });
    let send = async |(home, group): (NodeId, Vec<(usize, Put)>)| {
        let (positions, puts): (Vec<usize>, _) = group.into_iter().unzip();
        (positions, create_at(node, home, puts, arrival, deadline).await)
    };
    for (positions, results) in join_all(groups.map(send)).await {
        positions.into_iter().zip(results).for_each(|(position, outcome)| outcomes[position] = outcome);
    }
    outcomes
}

async fn create_at(
    node: &Coordinator,
    home: NodeId,
    puts: Vec<Put>,
    arrival: Arrival,
    deadline: Mono,
) -> Vec<Outcome> {
    if home == node.id() {
        return create_here(node, &puts, arrival, deadline).await;
    }
    let (count, partition, timeout) =
        (puts.len(), node.partition_of(&puts[0].key), deadline.since(node.env.now()));
    match node.routes.ask(home, partition, PeerRequest::Create { puts }, timeout).await {
        Some(PeerReply::Created { outcomes }) if outcomes.len() == count => outcomes,
        Some(PeerReply::Refused { failure }) if failure.outcome == Outcome::NotApplied => {
            vec![Outcome::NotApplied; count]
        }
        _ => vec![Outcome::MaybeApplied; count],
    }
}

/// Coordinates the puts of keys whose first home is this shard. Returns the outcome of each.
pub(crate) async fn create_here(
    node: &Coordinator,
    puts: &[Put],
    arrival: Arrival,
    deadline: Mono,
) -> Vec<Outcome> {
    // A ring change waits for the requests that read from the old layout.
    let (_in_flight, live) = (node.track_in_flight(), node.live());
    let all = puts.iter().take(CREATE_PUTS_MAX).enumerate();
    let all = all.map(|(position, put)| Candidate { position, partition: node.partition_of(&put.key), put });
    let mut candidates: Vec<Candidate<'_>> = all.collect();
    node.store.preload(candidates.iter().map(|candidate| (candidate.partition, &candidate.put.key))).await;
    candidates.retain(|candidate| candidate.is_new_here(node));
    let candidates = absent_at_other_homes(node, candidates).await;
    let mut outcomes = vec![Outcome::NotApplied; puts.len()];
    if node.live().layout_version() != live.layout_version() {
        return outcomes;
    }
    let pending = candidates.iter().filter(|candidate| candidate.is_new_here(node)).filter_map(|candidate| {
        let origin = (Origin::NewKey(arrival), true);
        Some((candidate.position, begin_put(node, candidate.partition, candidate.put, origin, deadline)?))
    });
    for (position, put) in Vec::from_iter(pending) {
        outcomes[position] =
            if put.finish().await.is_ok() { Outcome::Applied } else { Outcome::MaybeApplied };
    }
    outcomes
}

/// A put that may go into a batch.
struct Candidate<'p> {
    position: usize,
    partition: PartitionId,
    put: &'p Put,
}

impl Candidate<'_> {
    /// Whether this shard is the key's first home, has no record of it, and has nothing to wait for before or after the write.
    fn is_new_here(&self, node: &Coordinator) -> bool {
        let (key, partition) = (&self.put.key, self.partition);
        let home = node.home(partition).filter(|home| node.is_complete(home));
        self.put.expect == Some(Expect::Absent)
            && home
                .and_then(|home| node.store.cached_for_write(&home.row(key)))
                .is_some_and(|own| own.is_empty())
            && first_home(node, partition) == Some(node.id())
            && !node.locks.table.borrow().is_locked(partition, key)
            && node.regions_needed(key, None) == 0
            && !node.must_wait_for_eviction(node.is_cache(key.bucket()), Some(key))
    }
}

fn first_home(node: &Coordinator, partition: PartitionId) -> Option<NodeId> {
    node.live.borrow().fast_path_homes(partition)?.first().copied()
}

/// Returns the candidates of whose keys all other homes say that they have no record.
async fn absent_at_other_homes<'p>(node: &Coordinator, candidates: Vec<Candidate<'p>>) -> Vec<Candidate<'p>> {
    let keys: Vec<_> = candidates.iter().map(|candidate| (candidate.partition, &candidate.put.key)).collect();
    let are_absent = are_absent(node, &keys, |partition| node.co_homes(partition)).await;
    candidates
        .into_iter()
        .zip(are_absent)
        .filter_map(|(candidate, is_absent)| is_absent.then_some(candidate))
        .collect()
}
