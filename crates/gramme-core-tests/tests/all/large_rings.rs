//! Tests of rings at the limit of members: their plans, and their gossip entries.

use crate::rings::{assert_laws, member};
use gramme_core::change::{Cause, Chain, Link};
use gramme_core::gossip::Gossip;
use gramme_core::layout::plan::{Plan, plan};
use gramme_core::layout::size::partitions_for;
use gramme_core::layout::staged::{Change, Staged};
use gramme_core::limits::{MEMBERS_MAX, PARTITIONS_MAX};
use gramme_core::paxos::{Ballot, Certificate, Decree};
use gramme_core::{Layout, Member, NodeId, Stamp};
use std::sync::Arc;

const MEMBERS: u64 = MEMBERS_MAX as u64;
/// An unoptimised build would take too long for the most partitions. It still has enough that plans sample their candidates.
const PARTITIONS: usize = if cfg!(debug_assertions) { 2048 } else { PARTITIONS_MAX };

fn in_three_zones(id: u64) -> Member {
    member(id, &format!("zone{}", id % 3), 1)
}

fn ring(members: u64, partitions: usize) -> Layout {
    Layout::first((1..=members).map(in_three_zones).collect(), 3, partitions).expect("within every limit")
}

fn join(id: u64) -> (u64, Change) {
    (id, Change::Join(in_three_zones(id)))
}

/// Plans changes that were each staged at another node. `Staged::stage` would check all earlier ones again for each.
fn planned(layout: &Layout, changes: impl IntoIterator<Item = (u64, Change)>) -> Plan {
    let mut all = Staged::new();
    for (node, change) in changes {
        let mut single = Staged::new();
        single.stage(layout, NodeId(node), change, Stamp(1), NodeId(node)).expect("can be staged");
        all.merge(&single);
    }
    plan(layout, &all).expect("can be planned")
}

#[test]
fn the_most_members_get_the_most_partitions() {
    assert_eq!([1, 8].map(|shards| partitions_for(MEMBERS, shards, 3)), [4096, PARTITIONS_MAX as u64]);
}

#[test]
fn twenty_nodes_join_a_thousand_and_only_they_receive_replicas() {
    let before = ring(MEMBERS - 20, PARTITIONS).spread_over_shards(8);
    let plan = planned(&before, (MEMBERS - 19..=MEMBERS).map(join));
    assert_eq!(plan.last().members().len(), MEMBERS_MAX);
    assert_laws(plan.last());
    assert!(plan.moves().iter().all(|step| before.member(step.to).is_none()));
}

#[test]
fn a_zone_of_the_largest_ring_is_lost_and_only_its_replicas_move() {
    let before = ring(MEMBERS, PARTITIONS);
    let plan = planned(&before, (3..=MEMBERS).step_by(3).map(|id| (id, Change::Lost)));
    assert_laws(plan.last());
    assert_eq!(plan.moves().len(), PARTITIONS, "one replica of each partition");
    assert_eq!(Layout::decode(&plan.last().encode()).as_ref(), Ok(plan.last()));
}

#[test]
fn gossip_carries_a_layout_with_the_votes_of_the_most_members() {
    let first = ring(MEMBERS, 64);
    let layout = planned(&first, [(1, Change::Weight(2))]).chain()[0].clone();
    let decree = Decree { lineage: 0, version: 2 };
    let accepted_by = (1..=MEMBERS).map(NodeId).collect();
    let (parent, hash, ballot) = (first.hash(), layout.hash(), Ballot::default());
    let cause = Cause::Chosen(Certificate { decree, parent, hash, ballot, accepted_by });
    let (name, entry) = Link { decree, layout, cause }.entry();
    assert!(Gossip::new().merge_one(&name, &entry));
    let link = Link::read(&name, &entry).expect("the entry is valid");
    assert_eq!(Chain::new(Arc::new(first)).add(&link), Ok(true));
}
