//! Splits a ring change into a chain of layouts that each change at most one slot per partition. Consecutive layouts share at least N-1
//! homes of every partition, so their quorums overlap and the change does not reduce availability.
//!
//! Invariant: a home that stays keeps its slot. In each version a partition has N distinct homes. They span at least as many zones as
//! before the change or as after it, whichever is fewer.
//!
//! Within that constraint, leaving members lose their slots first. Then the members that are furthest above their share give slots to those
//! that are furthest below.
//!
//! If N changes too, these steps come first, and leave each partition with a subset or a superset of its final homes ([`super::resize`]).

use super::{Layout, Member};
use crate::id::{NodeId, PartitionId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// One change: a slot of one partition gets another member as its home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) partition: PartitionId,
    pub(super) slot: usize,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

/// Returns the changes that each version of the chain makes. `wanted` has the homes of each partition after the last
/// version, in any order.
pub(super) fn steps(
    parent: &Layout,
    members: &[Member],
    replacements: &BTreeMap<NodeId, NodeId>,
    wanted: &[Vec<NodeId>],
) -> Vec<Vec<Step>> {
    let zone = |node: NodeId| {
        let new = members.binary_search_by_key(&node, |member| member.id).ok().map(|at| &members[at]);
        new.or_else(|| parent.member(node)).map(|member| member.zone.as_str())
    };
    let mut homes: Vec<Vec<NodeId>> =
        (0..wanted.len()).map(|p| parent.homes(PartitionId(p as u16)).to_vec()).collect();
    let mut remaining: Vec<Vec<Step>> = wanted
        .iter()
        .enumerate()
        .map(|(p, wanted)| assign_slots(parent, PartitionId(p as u16), wanted, replacements, &zone))
        .collect();
    let mut owed: BTreeMap<NodeId, i64> = BTreeMap::new();
    for step in remaining.iter().flatten() {
        *owed.entry(step.from).or_default() -= 1;
        *owed.entry(step.to).or_default() += 1;
    }
    let is_leaving = |node: NodeId| members.binary_search_by_key(&node, |member| member.id).is_err();
    let mut versions = Vec::new();
    while remaining.iter().any(|steps| !steps.is_empty()) {
        let mut version = Vec::new();
        for (homes, steps) in homes.iter_mut().zip(&mut remaining).filter(|(_, steps)| !steps.is_empty()) {
            let has_home_in_zone = |zone_of: NodeId, except: NodeId| {
                homes.iter().any(|&home| home != except && zone(home) == zone(zone_of))
            };
            let spreads_worse =
                |step: &Step| !has_home_in_zone(step.from, step.from) && has_home_in_zone(step.to, step.from);
            let urgency = |step: &Step| {
                (!spreads_worse(step), is_leaving(step.from), owed[&step.to] - owed[&step.from])
            };
            let most = steps.iter().map(urgency).max();
            let next = steps.iter().position(|step| Some(urgency(step)) == most).unwrap_or(0);
            let step = steps.remove(next);
            homes[step.slot] = step.to;
            *owed.entry(step.from).or_default() += 1;
            *owed.entry(step.to).or_default() -= 1;
            version.push(step);
        }
        versions.push(version);
    }
    versions
}

/// Chooses the slot that each new home takes. The first preference is the slot of an old home in the same zone, so that intermediate
/// versions do not span fewer zones. The second is the slot of the home that the new member was staged to replace.
fn assign_slots<'a>(
    parent: &Layout,
    partition: PartitionId,
    wanted: &[NodeId],
    replacements: &BTreeMap<NodeId, NodeId>,
    zone: &impl Fn(NodeId) -> Option<&'a str>,
) -> Vec<Step> {
    let homes = parent.homes(partition);
    let mut new: Vec<NodeId> = wanted.iter().copied().filter(|node| !homes.contains(node)).collect();
    let mut free: Vec<(usize, NodeId)> =
        homes.iter().copied().enumerate().filter(|(_, home)| !wanted.contains(home)).collect();
    let mut steps = Vec::new();
    let preferences: [&dyn Fn(NodeId, NodeId) -> bool; 4] = [
        &|from, to| zone(from) == zone(to) && replacements.get(&from) == Some(&to),
        &|from, to| zone(from) == zone(to),
        &|from, to| replacements.get(&from) == Some(&to),
        &|_, _| true,
    ];
    for suits in preferences {
        free.retain(|&(slot, from)| {
            let Some(at) = new.iter().position(|&to| suits(from, to)) else { return true };
            steps.push(Step { partition, slot, from, to: new.remove(at) });
            false
        });
    }
    steps
}
