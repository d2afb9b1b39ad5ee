//! Closes the holes that a crash leaves in seen clocks (`docs/protocol/deletes.md#holes-after-a-crash`; [`gramme_core::closed`] has the
//! rules). If a coordinator crashes after sending a write but before syncing it, the write may reach some homes or none. That leaves a
//! *hole*: a gap in the incarnation's sequence numbers. The frontier cannot advance past a hole, so the partition's tombstones cannot be
//! reclaimed.
//!
//! ```text
//! every home   counts and reports the holes that stay open. The first home of the preference list leads. If a hole
//!              persists, the next homes lead too: the first may have reclaimed the tombstone that reveals the hole
//! the leader   1. Survey: asks every node whether it uses the incarnation, and which of its writes it has seen
//!              2. Freeze: if no node uses it, the homes agree and no node has seen more, asks every node to
//!                 refuse all other writes of the incarnation
//!              3. Ends: once all nodes have promised that, closes the incarnation and notifies every node
//! every node   refuses new writes outside a frozen set. It learns that a set is final from the leader, from a home
//!              that knows more final sets, or from a node that refuses its record because of a void write
//! ```
//!
//! The only state is one row per ended incarnation on each node ([`crate::replica::EndedIncarnations`]). If a leader crashes or a node does
//! not reply, the next round resumes from the frozen sets. Concurrent leaders are safe.
//!
//! Invariant: an incarnation is closed at a set of writes only after every node of the cluster has durably frozen it at
//! the same set.
//!
//! The leader never guesses that an incarnation is dead: every node must say that it does not use the incarnation.
//! Since no incarnation is used twice, no node will use it later. While a node is silent the leader waits, and `gramme
//! status` names the node.

mod answer;
pub(super) mod holes;
mod lead;
mod plan;
mod regions;

pub(crate) use answer::{freeze, learn_all, report, send_closed, send_closed_on_void, survey};
pub(crate) use lead::learn_from;
pub(crate) use regions::{ends_for_region, freeze_for_region, learn_from_region, survey_for_region};

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::replica::Replica;
use gramme_core::closed::holds_back;
use gramme_core::limits::{CLOSING_MS, REGION_COMPARE_MS};
use gramme_core::{Incarnation, NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// Finds and closes holes in all partitions of which this node is a home, forever.
pub(crate) async fn run_loop(node: Healer) {
    let step = async || {
        for (partition, replica) in node.homes() {
            let persistent =
                node.holes.update(partition, holes_of(&replica), rounds_before_leading(&node, partition));
            let mut waits_for = BTreeSet::new();
            if !persistent.is_empty() && regions::participants(&node).is_some() {
                waits_for = lead::round(&node, partition, persistent).await;
            }
            node.holes.set_waits_for(partition, waits_for);
        }
        Step::DONE
    };
    Task::new("closing").every(&node, CLOSING_MS, step).await;
}

/// How many rounds a hole must persist before this home leads: one, plus two for each home ahead of it in the preference list. With regions
/// it takes longer, because most holes are then writes that the next pull brings.
fn rounds_before_leading(node: &Healer, partition: PartitionId) -> u32 {
    let before = node.live().homes(partition).into_iter().take_while(|&home| home != node.id()).count();
    1 + 2 * before as u32 + if node.current_regions().is_empty() { 0 } else { REGION_ROUNDS }
}

/// The nodes whose missing replies keep a partition's holes open, as far as this node knows.
pub(crate) fn waits_for(node: &Healer, partition: PartitionId) -> BTreeSet<NodeId> {
    if !node.holes.are_in(partition) {
        return BTreeSet::new();
    }
    let mut silent: BTreeSet<NodeId> = node.peers().filter(|&peer| !node.is_connected(peer)).collect();
    silent.extend(node.holes.waits_for(partition));
    silent
}

/// Returns the incarnations that block this home's frontier, judging by local state, each with its base. An incarnation blocks the frontier
/// if it has a hole in the seen clock, if a tombstone waits for it, or if it is frozen but not yet closed.
fn holes_of(replica: &Replica) -> BTreeMap<Incarnation, u64> {
    let (seen, live) = (replica.seen(), replica.incarnation());
    let closed = replica.ended().closed();
    let base = |incarnation| seen.row(incarnation).map_or(0, |row| row.base());
    let with_holes = seen.rows().filter(|(_, row)| holds_back([*row])).map(|(incarnation, _)| incarnation);
    let frozen = closed.ends().filter(|(_, end)| !end.closed).map(|(incarnation, _)| incarnation);
    let open = |incarnation: &Incarnation| *incarnation != live && !closed.is_closed(*incarnation);
    let all = with_holes.chain(frozen).chain(replica.due().waits_for()).filter(open);
    all.map(|incarnation| (incarnation, base(incarnation))).collect()
}

const REGION_ROUNDS: u32 = (3 * REGION_COMPARE_MS).div_ceil(CLOSING_MS) as u32;
