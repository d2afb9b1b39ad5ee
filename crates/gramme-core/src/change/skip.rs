//! Lets a ring change skip absent members (`docs/protocol/membership.md#absent-members`). A member is *involved* in a change if it joins,
//! leaves, or is a home of a partition that moves. Any other member has no data to fetch or give, so it can be skipped. But it may be cut
//! off and still running, or return later, and must then not use the old layout.
//!
//! Its writes are harmless: all homes of the moving partitions have adopted the new layout, and refuse them. Its reads need two more steps,
//! which follow `reads` if the only members that still read from the old layout are absent and not involved:
//!
//! ```text
//! fenced    this node is involved, and refuses reads from every member that has not reported reading from the new layout
//! retired   all involved nodes have fenced. Any node may report this, and it holds for the whole cluster
//! ```
//! From then on, all nodes treat the skipped members as if they read from the new layout, and stop writing to the old one.
//!
//! Only a change from a layout to its direct successor skips members. After a jump, such as an abort, an absent member may be reading from
//! any layout in between. And a member that may have been skipped must not jump blindly, because others may be reading from a layout that it
//! would never write to: see `missed`.
//!
//! Invariant: if a member reads from a layout that another node no longer writes to, then for each partition, either that node writes to a
//! layout with the same homes, or all the old homes refuse the member's reads.

use super::{Chain, Progress};
use crate::id::{NodeId, PartitionId};
use crate::layout::Layout;
use crate::limits::CHAIN_MAX;
use crate::paxos::Decree;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Returns the members that are involved in the changes from the oldest of these layouts to the newest. Returns `None` if no member may be
/// skipped: N, the regions or the strict buckets change, or a forced commit lies between the layouts, after which a member may have followed another lineage.
pub fn involved(chain: &Chain, decrees: &BTreeSet<Decree>) -> Option<BTreeSet<NodeId>> {
    let (&oldest, &newest) = (decrees.first()?, decrees.last()?);
    let between = chain.line().filter(|(decree, _)| (oldest..=newest).contains(decree));
    let (numbers, layouts): (BTreeSet<Decree>, Vec<&Layout>) =
        between.map(|(decree, layout)| (decree, &**layout)).unzip();
    if !numbers.is_superset(decrees) || oldest.lineage != newest.lineage {
        return None;
    }
    let mut involved = BTreeSet::new();
    for (before, after) in layouts.iter().zip(&layouts[1..]) {
        if before.n() != after.n()
            || before.regions() != after.regions()
            || before.strict_buckets() != after.strict_buckets()
        {
            return None;
        }
        for (one, other) in [(before, after), (after, before)] {
            let members = one.members().iter().map(|member| member.id);
            involved.extend(members.filter(|&node| other.member(node).is_none()));
        }
        for partition in (0..before.partitions()).map(|number| PartitionId(number as u16)) {
            if before.homes(partition) != after.homes(partition) {
                involved.extend(before.homes(partition).iter().chain(after.homes(partition)));
            }
        }
    }
    Some(involved)
}

/// Returns the members that a change with these live layouts must wait for, or `None` if that is all of them.
pub(super) fn required(chain: &Chain, live: &BTreeSet<Decree>) -> Option<BTreeSet<NodeId>> {
    (live.first()?.version + 1 == live.last()?.version).then(|| involved(chain, live)).flatten()
}

/// The layouts between a member's last filled layout and its target, in which other nodes may have skipped it.
#[derive(Default)]
pub(super) struct Missed {
    /// The layouts that other nodes may be reading from. They must stay live.
    pub(super) live: Vec<Decree>,
    /// If this is not empty, the member must not jump until one of these nodes has reported whether it filled the next layout.
    pub(super) awaited: BTreeSet<NodeId>,
}

/// Finds out which layouts this node may have missed. No node reads from a layout that an involved node has jumped over without filling it,
/// so the search ends at such a layout, or at one that involves this node.
pub(super) fn missed(
    chain: &Chain,
    me: NodeId,
    mine: Progress,
    target: Decree,
    reports: &BTreeMap<NodeId, Progress>,
) -> Missed {
    let (mut missed, mut previous) = (Missed::default(), mine.filled);
    for (decree, layout) in chain.line().filter(|(decree, _)| mine.filled < *decree && *decree < target) {
        let Some(mut involved) = required(chain, &BTreeSet::from([previous, decree])) else { break };
        if involved.contains(&me) || layout.member(me).is_none() {
            break;
        }
        previous = decree;
        let mut known = involved.iter().filter_map(|node| reports.get(node));
        if known.clone().any(|progress| progress.adopted > decree && progress.filled < decree) {
            break;
        } else if known.any(|progress| progress.filled >= decree) {
            missed.live.push(decree);
        } else if !involved.is_empty() {
            let lost = chain.lost_nodes();
            involved.retain(|node| !lost.contains(node));
            return Missed { awaited: involved, ..missed };
        }
    }
    missed
}

/// Whether a node is a member that the changes between two layouts do not involve.
pub fn is_bystander(chain: &Chain, node: NodeId, from: Decree, to: Decree) -> bool {
    chain.layout(to).is_some_and(|layout| layout.member(node).is_some())
        && involved(chain, &BTreeSet::from([from, to])).is_some_and(|involved| !involved.contains(&node))
}

/// Returns the members whose reads this node refuses, if it has fenced this layout.
pub fn fenced_out(
    chain: &Chain,
    me: NodeId,
    fenced: Decree,
    reports: &BTreeMap<NodeId, Progress>,
) -> BTreeSet<NodeId> {
    let members = chain.layout(fenced).into_iter().flat_map(|layout| layout.members());
    let is_behind = |node: &NodeId| reports.get(node).is_none_or(|progress| progress.reads < fenced);
    members.map(|member| member.id).filter(|&node| node != me).filter(is_behind).collect()
}

/// Returns the progress that this node assumes of the others: what they have reported, but at least the latest `retired` layout. A founding
/// member that has reported nothing reads from the first layout.
pub(super) fn assumed_progress(
    chain: &Chain,
    me: NodeId,
    mine: Progress,
    reports: &BTreeMap<NodeId, Progress>,
) -> BTreeMap<NodeId, Progress> {
    let retired = latest(chain, reports.values().chain([&mine]).map(|progress| progress.retired));
    let mut assumed = reports.clone();
    // Reports of removed nodes are forgotten after a while, so a missing report counts only for a current member.
    let is_current = |node| chain.layout(mine.reads).is_some_and(|layout| layout.member(node).is_some());
    for decree in [chain.first, retired] {
        let members = chain.layout(decree).into_iter().flat_map(|layout| layout.members());
        for node in members.map(|member| member.id).filter(|&node| node != me && is_current(node)) {
            let progress = assumed.entry(node).or_default();
            *progress = progress.join(Progress::at(decree));
        }
    }
    assumed
}

/// Returns the latest of these layouts that is an ancestor of the head. A forced commit abandons the others.
pub(super) fn latest(chain: &Chain, decrees: impl Iterator<Item = Decree>) -> Decree {
    let decrees: BTreeSet<Decree> = decrees.collect();
    chain.line().map(|(decree, _)| decree).rfind(|decree| decrees.contains(decree)).unwrap_or_default()
}

/// Whether a member with this report is near enough to be skipped. It can verify a layout only through its parent, and nodes remember only
/// [`CHAIN_MAX`] layouts.
pub(super) fn can_catch_up(chain: &Chain, report: Option<&Progress>, target: Decree) -> bool {
    let reads = report.map_or(chain.first, |progress| progress.reads);
    target.version <= reads.version + SKIPPED_LAYOUTS_MAX
}

const SKIPPED_LAYOUTS_MAX: u64 = CHAIN_MAX as u64 / 2;
