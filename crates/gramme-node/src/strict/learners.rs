//! Finds a group's replicas in other regions, which get its log as learners (`docs/strict-design.md#regions`).

use super::remote::describe_region;
use super::replica::Replica;
use crate::coordinate::within;
use crate::env::Mono;
use crate::shard::state::Remote;
use crate::strict::Strict;
use futures_util::future::join_all;
use gramme_wire::strict::ReplicaId;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The replicas at the bucket's homes in other regions, each with the time of its last reply.
#[derive(Default)]
pub(super) struct RemoteLearners(RefCell<BTreeMap<Remote, (ReplicaId, Mono)>>);

impl RemoteLearners {
    pub(super) fn ids(&self) -> Vec<ReplicaId> {
        self.0.borrow().values().map(|&(id, _)| id).collect()
    }

    pub(super) fn address(&self, id: ReplicaId) -> Option<Remote> {
        self.0.borrow().iter().find(|(_, (other, _))| *other == id).map(|(remote, _)| remote.clone())
    }
}

/// Keeps the learners up to date, forever. Followers do so too, so that a new leader can go on at once.
pub(super) async fn find_loop(node: &Strict, replica: &Replica) {
    while replica.bucket.remote.is_none() {
        let (regions, learners) = (node.connected_regions(), &replica.parts.remote_learners.0);
        if regions.is_empty() && learners.borrow().is_empty() {
            node.regions.news.wait_for(|| (!node.connected_regions().is_empty()).then_some(())).await;
            continue;
        }
        let replies =
            join_all(regions.iter().map(|&region| describe_region(node, &replica.bucket, region))).await;
        let homes =
            Vec::from_iter(regions.iter().flat_map(|&region| node.remote_homes(region, replica.placement)));
        let now = node.env.now();
        {
            let mut learners = learners.borrow_mut();
            for (home, description) in replies.into_iter().flatten() {
                match description {
                    Some(description) => learners.insert(home, (description.id, now)),
                    None => learners.remove(&home),
                };
            }
            learners.retain(|home, (_, replied_at)| homes.contains(home) && now.since(*replied_at) < SILENCE);
        }
        node.env.sleep_until(now + INTERVAL).await;
    }
}

/// At the leader, waits until `wanted` other regions have a committed entry, but not beyond `until`. Returns how many have it.
pub(super) async fn await_regions(
    node: &Strict,
    replica: &Replica,
    index: u64,
    wanted: u64,
    until: Mono,
) -> u64 {
    let Replica { consensus, parts, .. } = replica;
    let count = || {
        let learners = parts.remote_learners.0.borrow();
        let having = learners.iter().filter(|(_, (id, _))| consensus.matched_index(*id) >= Some(index));
        let regions = BTreeSet::from_iter(having.map(|(remote, _)| remote.region));
        // A deposed leader may have sent another entry with this index.
        if parts.state_machine.applied_index() >= index { regions.len() as u64 } else { 0 }
    };
    within(node, until, consensus.wait_for_progress(|| count() >= wanted)).await;
    count()
}

const INTERVAL: Duration = Duration::from_secs(1);
/// A learner that is silent for this long leaves the group. It keeps its log, and continues from there when it is back.
const SILENCE: Duration = Duration::from_secs(10);
