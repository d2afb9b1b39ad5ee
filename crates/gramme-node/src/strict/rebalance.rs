//! Spreads the leaders of the strict buckets over the nodes again, after restarts have gathered them on a few
//! (`docs/strict-design.md#handover`). Each bucket has a *preferred* leader, which follows from the layout.

use super::describe;
use super::replica::Replica;
use crate::strict::Strict;
use gramme_core::NodeId;
use gramme_wire::strict::ReplicaId;
use std::collections::BTreeMap;

/// Whenever this replica leads in place of the preferred one, waits until that has been ready for a while, and then hands over.
pub(super) async fn run_loop(node: &Strict, replica: &Replica) {
    let (pause_ms, mut ready_checks) = (node.options.upkeep.strict_rebalance_ms / READY_CHECKS, 0);
    loop {
        replica.consensus.wait_until_leading().await;
        let successor = ready_successor(node, replica).await;
        ready_checks = if successor.is_some() { ready_checks + 1 } else { 0 };
        replica.successor.set(successor.filter(|_| ready_checks >= READY_CHECKS));
        node.sleep_with_jitter(pause_ms).await;
        if replica.consensus.leading_term().is_none() {
            ready_checks = 0;
            replica.successor.take();
        }
    }
}

async fn ready_successor(node: &Strict, replica: &Replica) -> Option<ReplicaId> {
    let mut buckets = node.strict_buckets().all().to_vec();
    buckets.retain(|bucket| bucket.remote.is_none());
    // A new leader begins with an empty cache, which a lone bucket gains nothing from. The simulator has only one.
    if buckets.len() < 2 && !node.options.mixes_paths || node.is_overloaded() {
        return None;
    }
    buckets.sort_by_key(|bucket| bucket.group.number());
    let position = buckets.iter().position(|bucket| bucket.name == replica.bucket.name)?;
    let homes = buckets[..=position].iter().map(|bucket| node.strict_homes(&bucket.name));
    let is_candidate =
        |&peer: &NodeId| peer != node.id() && node.reaches(peer) && !node.detector.borrow().is_degraded(peer);
    let preferred = preferred_leaders(homes).pop().filter(is_candidate)?;
    let applied = replica.parts.state_machine.applied_index();
    let other = describe(node, preferred, replica.bucket.group).await??;
    let is_current = other.applied.last.is_some_and(|last| last.index + LAG_ENTRIES_MAX >= applied)
        && replica.parts.log.continues(other.last);
    let is_ready =
        other.is_fit && !other.has_damaged_rows && is_current && other.leader == Some(replica.id());
    (is_ready
        && replica.consensus.membership().voters == [replica.consensus.voters()]
        && replica.other_voters().contains(&other.id))
    .then_some(other.id)
}

/// Gives each bucket in turn the first of its homes that leads the fewest so far.
fn preferred_leaders(homes_by_bucket: impl Iterator<Item = Vec<NodeId>>) -> Vec<NodeId> {
    let mut counts = BTreeMap::<NodeId, usize>::new();
    let choose = |homes: Vec<NodeId>| {
        let leader = homes.into_iter().min_by_key(|home| counts.get(home).copied())?;
        *counts.entry(leader).or_default() += 1;
        Some(leader)
    };
    homes_by_bucket.filter_map(choose).collect()
}

const READY_CHECKS: u64 = 5;
const LAG_ENTRIES_MAX: u64 = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_with_the_same_homes_get_different_leaders() {
        let leaders = preferred_leaders(std::iter::repeat_n([2, 1, 3].map(NodeId).to_vec(), 5));
        assert_eq!(leaders, [2, 1, 3, 2, 1].map(NodeId));
    }
}
