//! Changes N one replica at a time: each version adds one home to every partition, or drops one from it.
//!
//! Invariant: the homes that stay keep their order, and a new home comes last. So a partition keeps its primary unless that is dropped.

use super::{Layout, Member};
use crate::id::NodeId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Adds one home to each partition, or drops one, and returns that home for each partition. `wanted` has the final homes, of which `homes`
/// must be a proper subset or superset. `members` are the final members.
///
/// A home in a zone that the partition lacks is added first. A leaving member is dropped first, and then a home that shares its zone with
/// another. After that, the member that is furthest from its final share goes first.
pub(super) fn resize_by_one(
    last: &Layout,
    members: &[Member],
    homes: &mut [Vec<NodeId>],
    wanted: &[Vec<NodeId>],
) -> Vec<NodeId> {
    let staying = |node: NodeId| members.binary_search_by_key(&node, |member| member.id).ok();
    let zone = |node| staying(node).map(|at| &members[at]).or(last.member(node)).map(|member| &member.zone);
    let mut remaining: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (homes, wanted) in homes.iter().zip(wanted) {
        difference(homes, wanted).for_each(|node| *remaining.entry(node).or_default() += 1);
    }
    let resize = |(homes, wanted): (&mut Vec<NodeId>, &Vec<NodeId>)| {
        let grows = homes.len() < wanted.len();
        let urgency = |&node: &NodeId| {
            let shares_zone = homes.iter().any(|&home| home != node && zone(home) == zone(node));
            (staying(node).is_none(), shares_zone != grows, remaining[&node])
        };
        let chosen = difference(homes, wanted).max_by_key(urgency).expect("N has yet to change");
        *remaining.entry(chosen).or_default() -= 1;
        if grows {
            homes.push(chosen);
        } else {
            homes.retain(|&home| home != chosen);
        }
        chosen
    };
    homes.iter_mut().zip(wanted).map(resize).collect()
}

/// Returns the nodes that are only in the longer of two lists.
fn difference<'a>(one: &'a [NodeId], other: &'a [NodeId]) -> impl Iterator<Item = NodeId> + 'a {
    let (longer, shorter) = if one.len() > other.len() { (one, other) } else { (other, one) };
    longer.iter().copied().filter(|node| !shorter.contains(node))
}
