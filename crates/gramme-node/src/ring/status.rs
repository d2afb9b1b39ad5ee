//! Reports the state of the ring, as this node knows it, to administrators.

mod notes;

use super::{stage, steps};
use crate::request::{HistoryItem, NodeKnown, RingStatus, StagedItem};
use crate::ring::Membership;
use crate::shard::load::all_progress;
use gramme_core::change::{Chain, Step, change_state};
use gramme_core::layout::staged::Change;
use gramme_core::region::LinkState;
use gramme_core::{Layout, NodeId, PartitionId};
use std::collections::BTreeSet;

pub(crate) fn status(node: &Membership) -> RingStatus {
    let change = &node.ring_change;
    let chain = node.chain.borrow();
    let (head_decree, head) = chain.head();
    let (mine, reported) = {
        let known = node.cluster.known();
        (steps::own_progress(node, &known), all_progress(&known, node.id()))
    };
    let stand = change_state(&chain, node.id(), mine, &reported, &steps::absent(node));
    let hash = |decree| chain.layout(decree).map_or_else(Default::default, |layout| layout.hash());
    let counts = |id: &NodeId| node.live().members().contains(id) || head.member(*id).is_some();
    let mut progress: Vec<_> = reported.into_iter().filter(|(id, _)| counts(id)).collect();
    progress.push((node.id(), mine));
    progress.sort_unstable_by_key(|(id, _)| *id);
    let decommissioned = change.decommissioned.borrow();
    let voices = node.live().participants().clone();
    RingStatus {
        reads: (mine.reads, hash(mine.reads)),
        target: (stand.target, hash(stand.target)),
        head: (head_decree, head.hash()),
        waiting: chain.line().filter(|(decree, _)| *decree > stand.target).count(),
        step: if stand.target == mine.reads { Step::Idle } else { stand.step },
        awaited: stand.awaited,
        progress,
        staged: staged_items(node, head),
        joining: joining(node, head),
        leaving: voices.into_iter().filter(|id| head.removed().contains(id)).collect(),
        is_member: head.member(node.id()).is_some(),
        is_decommissioned: decommissioned.contains(&node.id()) || node.cluster.rejected.get(),
        contradiction: chain.contradiction(),
        history: history(&chain),
    }
}

/// The nodes waiting to join: they have published entries about themselves, but have never been members.
pub(crate) fn joining(node: &Membership, head: &Layout) -> Vec<NodeKnown> {
    let mut known = node.nodes_known();
    let is_out = |id: NodeId| head.removed().contains(&id) || id == node.id() && node.cluster.rejected.get();
    known.retain(|known| head.member(known.node).is_none() && !is_out(known.node));
    known
}

fn staged_items(node: &Membership, head: &Layout) -> Vec<StagedItem> {
    let staged = stage::staged(node, head);
    let item = |(id, change, wish): (NodeId, &Change, &gramme_core::layout::staged::StagedChange)| {
        let (name, description) = match change {
            Change::Join(new) => {
                (new.name.clone(), format!("joins, weight {}, zone {}", new.weight, new.zone))
            }
            Change::Leave => (node.name_of(id), "leaves".to_string()),
            Change::Lost => (node.name_of(id), "is permanently lost, and leaves".to_string()),
            Change::Replace(new) => (node.name_of(id), format!("is replaced by {}", new.name)),
            Change::ReplaceLost(new) => {
                (node.name_of(id), format!("is permanently lost, and replaced by {}", new.name))
            }
            Change::Weight(weight) => (node.name_of(id), format!("weight {weight}")),
            Change::Zone(zone) => (node.name_of(id), format!("zone {zone}")),
            Change::Region { region, .. } => {
                let verb = match region.state {
                    LinkState::Linked => "linked",
                    LinkState::Parked => "parked",
                    LinkState::Removed => "removed",
                };
                (format!("(region {})", region.name), format!("is {verb}"))
            }
            Change::Copies(n) => ("(cluster)".to_string(), format!("N changes from {} to {n}", head.n())),
        };
        StagedItem { node: id, name, description, at_ms: wish.stamp.ms(), by: node.name_of(wish.author) }
    };
    staged.pending(head).map(item).collect()
}

fn history(chain: &Chain) -> Vec<HistoryItem> {
    let mut items = Vec::new();
    let mut before: Option<&Layout> = None;
    for (decree, layout) in chain.line() {
        let names = |source: &Layout, except: Option<&Layout>| -> Vec<String> {
            let is_new = |id| except.is_none_or(|except| except.member(id).is_none());
            source
                .members()
                .iter()
                .filter(|member| is_new(member.id))
                .map(|member| member.name.clone())
                .collect()
        };
        items.push(HistoryItem {
            decree,
            hash: layout.hash(),
            members: layout.members().len(),
            added: names(layout, before),
            removed: before.map_or(Vec::new(), |before| names(before, Some(layout))),
            moved: before.map_or(0, |before| moved(before, layout)),
            new_n: before.is_some_and(|before| before.n() != layout.n()).then(|| layout.n()),
            back_to: layout.back_to(),
            notes: before.map_or(Vec::new(), |before| notes::between(before, layout)),
        });
        before = Some(layout);
    }
    items
}

/// The number of slots whose home has changed.
fn moved(before: &Layout, after: &Layout) -> usize {
    let new_homes = |p: usize| {
        let partition = PartitionId(p as u16);
        let old: BTreeSet<&NodeId> = before.homes(partition).iter().collect();
        after.homes(partition).iter().filter(|home| !old.contains(home)).count()
    };
    (0..after.partitions()).map(new_homes).sum()
}
