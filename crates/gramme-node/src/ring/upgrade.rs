//! Switches the cluster to newer formats. An administrator requests this once every member runs a release that can read them.
//! [`gramme_core::gossip::level`] has the levels, and `docs/upgrade.md` is for administrators.
//!
//! A new cluster upgrades automatically. If all founding members' data directories were created by releases that support a level, no older
//! release has ever been part of the cluster. Linked regions share one level: an upgrade needs all of them, and the others follow it.

use crate::env::Fact;
use crate::request::Health;
use crate::ring::{Membership, cluster_gossip, stage};
use gramme_core::gossip::level::{Feature, LEVEL, Levels, features_of, founded_level_of, level_of};
use gramme_core::gossip::{Entry, Gossip, Name, NodeFact};
use gramme_core::paxos::Decree;
use gramme_core::region::{Description, Region};
use gramme_core::{NodeId, Stamp};
use std::collections::BTreeSet;

/// Raises the level of a cluster that is new, or follows another region. Every node does so, and they all publish the same entry.
pub(crate) fn upgrade_automatically(node: &Membership) {
    let known = node.cluster.known();
    if known.level() >= LEVEL {
        return;
    }
    let regions: Vec<Levels> =
        stage::head(node).1.regions().linked().map(|region| levels_of(&known, region)).collect();
    let level = own_levels(node).automatic(&regions);
    if level > known.level() {
        let entry = Entry { stamp: Stamp::default(), tie: 0, bytes: Default::default() };
        // If the queue is full, this is retried when the next gossip arrives.
        node.cluster.enqueue(Name::Level(level), entry);
    }
}

/// Whether the cluster seems to be new, and some commands fail only because its members have not all met yet.
pub(crate) fn is_first_upgrade_pending(node: &Membership) -> bool {
    node.options.shard == 0
        && !Feature::AllCommands.is_allowed_at(node.cluster.known().level())
        && levels_assuming(node, u64::MAX).founded >= Feature::AllCommands.level()
}

pub(crate) fn own_levels(node: &Membership) -> Levels {
    levels_assuming(node, 0)
}

/// Returns the cluster's levels, if the members that have never been heard from have these features.
fn levels_assuming(node: &Membership, unheard: u64) -> Levels {
    let (known, (decree, head)) = (node.cluster.known(), stage::head(node));
    let features =
        head.members().iter().map(|member| fact_of(&known, member.id).map_or(unheard, |fact| fact.features));
    let common = features.fold(u64::MAX, |common, features| common & features);
    let is_first = decree == Decree { lineage: 0, version: node.options.layout.version() };
    let founded = if is_first { founded_level_of(common) } else { 0 };
    Levels { used: known.level(), readable: level_of(common), founded }
}

fn levels_of(known: &Gossip, region: &Region) -> Levels {
    let description =
        known.get(&Name::Region(region.id)).and_then(|entry| Description::decode(&entry.bytes).ok());
    description.and_then(|description| description.levels).unwrap_or_default()
}

/// Tells all shards the cluster's level, if it has risen.
pub(crate) fn share_level(node: &Membership) {
    let (env, level) = (&node.env, node.cluster.known().level());
    if level > env.level() {
        env.raise_level(level);
        env.notify_shards(Fact::Level(level));
    }
}

/// Switches the cluster to the newest formats of this release.
pub(crate) async fn upgrade(node: &Membership) -> Result<(), String> {
    stage::may_change(node)?;
    if node.cluster.known().level() >= LEVEL {
        return Ok(());
    }
    let obstacles = obstacles(node);
    if !obstacles.is_empty() {
        return Err(format!(
            "{}: every node must be up and run this release before the cluster uses its formats",
            obstacles.join(", ")
        ));
    }
    let entry =
        Entry { stamp: node.stamp_after(Stamp::default()), tie: node.id().0, bytes: Default::default() };
    cluster_gossip::publish(node, vec![(Name::Level(LEVEL), entry)]).await
}

/// Names the nodes and regions that are down or too old.
fn obstacles(node: &Membership) -> Vec<String> {
    let (_, head) = stage::head(node);
    let members = head.members().iter().map(|member| member.id).chain(node.peers());
    let nodes: BTreeSet<NodeId> = members.filter(|&id| id != node.id()).collect();
    let known = node.cluster.known();
    let obstacle = |id: NodeId| {
        let fact = fact_of(&known, id);
        let name = match &fact {
            Some(fact) if !fact.name.is_empty() => fact.name.clone(),
            _ => head.member(id).map_or_else(|| node.name_of(id), |member| member.name.clone()),
        };
        match fact {
            None => Some(format!("{name} has never been heard from")),
            Some(_) if node.health(id) == Health::Down => Some(format!("{name} is down")),
            Some(fact) if features_of(LEVEL) & !fact.features != 0 => {
                Some(format!("{name} runs an older release ({})", fact.release))
            }
            Some(_) => None,
        }
    };
    let region_obstacle = |region: &Region| match node.contact(region.id).is_reachable {
        false => Some(format!("region {} is unreachable", region.name)),
        true if levels_of(&known, region).readable < LEVEL => {
            Some(format!("a node of region {} runs an older release", region.name))
        }
        true => None,
    };
    nodes
        .into_iter()
        .filter_map(obstacle)
        .chain(head.regions().linked().filter_map(region_obstacle))
        .collect()
}

fn fact_of(known: &Gossip, id: NodeId) -> Option<NodeFact> {
    known.get(&Name::Node(id)).and_then(|entry| NodeFact::read(entry).ok())
}
