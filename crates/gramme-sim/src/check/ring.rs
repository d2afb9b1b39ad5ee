//! Checks that every node has finished every committed ring change by the end. All nodes know the same final layout, and report that they
//! read from it. Nodes that were removed gracefully have handed over all their data. No node keeps data of a partition for which it is not
//! a home. No two layouts ever had the same number.
//!
//! The *convergence* rule compares the homes' data, using the final layout.

use crate::check::evidence::{Dump, Evidence, Violation};
use crate::check::exemption::Exemption;
use gramme_core::change::Chain;
use gramme_core::{Layout, NodeId, PartitionId};
use std::collections::BTreeSet;
use std::sync::Arc;

pub const RULE: &str = "ring";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut found = differences(&evidence.ring.first, &evidence.dumps);
    found.retain(|_| !evidence.excuse(Exemption::UnknownDamagedKey, evidence.claims.has_unknown_damaged_key));
    for (decree, hashes) in evidence.ring.by_decree.iter().filter(|(_, hashes)| hashes.len() > 1) {
        found.push(format!("{} different layouts were chosen for {decree}", hashes.len()));
    }
    found.into_iter().map(|text| Violation::new(RULE, text)).collect()
}

/// Returns the newest layout that any node knows, with the layouts before it.
pub fn newest(first: &Arc<Layout>, dumps: &[Dump]) -> Chain {
    let chains = dumps.iter().map(|dump| dump.chain(first));
    chains.max_by_key(|chain| chain.head().0).cloned().unwrap_or_else(|| Chain::new(first.clone()))
}

/// Returns the nodes that were declared lost and are not members.
pub fn lost(chain: &Chain) -> BTreeSet<NodeId> {
    let lost = chain.line().flat_map(|(_, layout)| layout.lost().iter().copied());
    lost.filter(|node| chain.head().1.member(*node).is_none()).collect()
}

/// Whether a node was removed, handed over all its data, and then lost its disk (`was_lost`). With the disk it has forgotten its removal,
/// so it believes that it is a home again. All other nodes refuse such a node, and the checkers ignore it.
pub fn is_stranger(chain: &Chain, first: &Arc<Layout>, dump: &Dump, dumps: &[Dump], was_lost: bool) -> bool {
    let Some(at) = chain.removed_at(dump.node) else { return false };
    let knows_emptied = |by: &Dump| by.progress(dump.node, first).emptied >= at;
    (was_lost || !knows_emptied(dump)) && dumps.iter().any(|by| by.node != dump.node && knows_emptied(by))
}

/// Describes which steps of ring changes are unfinished, and at which node; empty when every change is finished.
/// `dumps` has the disks of all nodes except for those that never return.
pub fn differences(first: &Arc<Layout>, dumps: &[Dump]) -> Vec<String> {
    let chain = newest(first, dumps);
    let (head, layout) = chain.head();
    let mut found = Vec::new();
    for dump in dumps {
        let (own, name) = (dump.chain(first), node_name(layout, first, dump.node));
        if let Some(decree) = own.contradiction() {
            found.push(format!("{name} has two conflicting layouts for {decree}"));
        }
        if layout.member(dump.node).is_some() && own.head().0 != head {
            found.push(format!("{name} has {} as its latest layout, expected {head}", own.head().0));
        }
        let progress = dump.progress(dump.node, first);
        let is_finished =
            [progress.adopted, progress.filled, progress.reads].iter().all(|step| *step == head);
        if layout.member(dump.node).is_some() && !is_finished {
            found.push(format!("{name} has not reached {head}: {progress:?}"));
        }
        let removed_at = chain.removed_at(dump.node);
        if let Some(at) = removed_at.filter(|at| progress.emptied < *at) {
            found.push(format!(
                "{name} was removed at {at} and has not handed off all its data: {progress:?}"
            ));
        }
        let is_home = |partition: &&PartitionId| layout.is_home(**partition, dump.node);
        for partition in dump.kept.iter().filter(|partition| !is_home(partition)) {
            found
                .push(format!("{name} is not a home of partition {partition}, but still stores data for it"));
        }
    }
    found
}

fn node_name(layout: &Layout, first: &Layout, node: NodeId) -> String {
    let member = layout.member(node).or(first.member(node));
    member.map_or_else(|| node.to_string(), |member| member.name.clone())
}
