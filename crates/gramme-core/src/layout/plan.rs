//! Computes the chain of layouts that carries out the staged changes. It is a pure function of a layout and the
//! staged changes, so every node computes the same bytes, and a commit names only a hash.
//!
//! Invariant: in the last layout of a plan, each partition has N distinct homes in min(N, zones) zones, and each member's slot count is
//! less than one away from its fair share. Under these conditions the plan moves as few replicas as possible. Each version changes at most
//! one slot of each partition, or adds or drops one.
//!
//! This module does not know which nodes are up or how large a partition is: it only counts replicas.

use super::assign::{CurrentHomes, assign, spread_moves};
use super::placement::{fair_shares, fixed, portion, zone_numbers};
use super::resize::resize_by_one;
use super::staged::{BadChange, Next, Staged};
use super::steps::{Step, steps};
use super::{BadLayout, Layout, LayoutHash, Member};
use crate::id::{NodeId, PartitionId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::fmt;

/// The layouts that a commit would create, and what they change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    chain: Vec<Layout>,
    shares: Vec<Share>,
    moves: Vec<Move>,
    n_before: usize,
    added: Vec<NodeId>,
    warnings: Vec<Warning>,
    homes_kept: Vec<BTreeSet<Vec<NodeId>>>,
}

/// How many slots a node fills before and after a plan. A non-member fills 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
    pub node: NodeId,
    pub name: String,
    /// Slots in the layout that the plan starts from.
    pub before: usize,
    /// Slots in the last layout of the chain.
    pub after: usize,
}

/// One replica that moves from one member to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The layout version with which the replica moves.
    pub version: u64,
    pub partition: PartitionId,
    /// The slot of that partition, from 0.
    pub slot: usize,
    /// The member that gives the slot up.
    pub from: NodeId,
    /// The member that gets the slot.
    pub to: NodeId,
}

/// What an administrator should know before committing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Warning {
    /// There are fewer zones than replicas.
    FewZones {
        /// The number of zones after the plan.
        zones: usize,
        /// The replication factor.
        n: usize,
    },
    /// One of several zones holds more than half of the replicas of some partitions.
    ZoneMajority { zone: String, partitions: usize },
    /// The members cannot get shares in proportion to their weights, since replicas must be on distinct members and in distinct zones.
    Uneven {
        /// How many members are at least one slot off their weighted share.
        members: usize,
        /// The name of the member that is furthest off.
        name: String,
        /// The slots that this member gets.
        slots: usize,
        /// The slots that its weight alone would earn it, rounded.
        earned: usize,
    },
    /// There are only as many members as replicas, so no fallback can stand in for a member that fails.
    NoFallback,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::FewZones { zones: 1, n } => {
                write!(f, "all members are in one zone: an outage of that zone takes down all {n} copies")
            }
            Warning::FewZones { zones, n } => {
                write!(
                    f,
                    "the members are in {zones} zones, so some of the {n} copies of a partition share a zone"
                )
            }
            Warning::ZoneMajority { zone, partitions } => write!(
                f,
                "zone {zone} holds most copies of {partitions} partitions: without it, these have no majority"
            ),
            Warning::Uneven { members, name, slots, earned } => write!(
                f,
                "shares cannot follow weights, since the copies of a partition are on distinct members and in distinct zones: of {members} members that get more or less, {name} is furthest off, with {slots} slots instead of the {earned} that its weight calls for"
            ),
            Warning::NoFallback => {
                write!(f, "there are as many members as copies: there is no fallback for a member that fails")
            }
        }
    }
}

/// Why there is no plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadPlan {
    /// Nothing is staged, and no replica would move.
    Nothing,
    /// The staged changes cannot be carried out.
    Change(BadChange),
    /// An intermediate layout breaks a limit. Intermediate layouts can have more members than the first and the last,
    /// since they have both the leaving and the new members.
    Intermediate(BadLayout),
}

impl fmt::Display for BadPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadPlan::Nothing => write!(f, "nothing is staged, and the ring is balanced"),
            BadPlan::Change(bad) => write!(f, "{bad}"),
            BadPlan::Intermediate(bad) => {
                write!(
                    f,
                    "an intermediate layout of the plan is invalid: {bad}; try staging fewer changes at once"
                )
            }
        }
    }
}

impl core::error::Error for BadPlan {}

/// Returns the layouts to commit, one after the other, to carry out the staged changes.
pub fn plan(parent: &Layout, staged: &Staged) -> Result<Plan, BadPlan> {
    let Next { members, replacements, lost, n, regions } = staged.next(parent).map_err(BadPlan::Change)?;
    let wanted = wanted(parent, &members, &replacements, n);
    let versions = steps(parent, &members, &replacements, &wanted);
    let count = versions.len() + n.abs_diff(parent.n());
    if count == 0 && members == parent.members() && regions == *parent.regions() {
        return Err(BadPlan::Nothing);
    }
    let q = parent.partitions();
    let mut homes: Vec<Vec<NodeId>> = (0..q).map(|p| parent.homes(PartitionId(p as u16)).to_vec()).collect();
    let (mut chain, mut homes_kept): (Vec<Layout>, _) = (Vec::new(), Vec::new());
    let (mut moves, mut added) = (Vec::new(), Vec::new());
    for at in 0..count.max(1) {
        let last = chain.last().unwrap_or(parent);
        let mut kept = homes.clone();
        for &Step { partition, slot, from, to } in versions.get(at).into_iter().flatten() {
            homes[partition.0 as usize][slot] = to;
            moves.push(Move { version: last.version() + 1, partition, slot, from, to });
        }
        if (versions.len()..count).contains(&at) {
            let resized = resize_by_one(last, &members, &mut homes, &wanted);
            added.extend(resized.into_iter().filter(|_| n > parent.n()));
        }
        kept.iter_mut().zip(&homes).for_each(|(kept, homes)| kept.retain(|home| homes.contains(home)));
        let step_members = members_of(last, &members, &homes);
        let is_member = |node: &&NodeId| last.member(**node).is_some();
        let lost = lost.iter().filter(is_member).copied().collect();
        let next = last.next(step_members, &homes, lost).map_err(BadPlan::Intermediate)?;
        homes_kept.push(kept.into_iter().collect());
        chain.push(next.with_regions(regions.clone()));
    }
    let last = chain.last().expect("a plan has a version");
    let (shares, warnings) = (shares(parent, last), warnings(last));
    Ok(Plan { chain, shares, moves, n_before: parent.n(), added, warnings, homes_kept })
}

impl Plan {
    /// Returns the layouts in order. The first follows the layout that the plan starts from.
    pub fn chain(&self) -> &[Layout] {
        &self.chain
    }

    pub fn last(&self) -> &Layout {
        self.chain.last().expect("a plan has a version")
    }

    /// Returns the hash of the last layout. It identifies the whole plan, since each layout includes the hash of the
    /// one before.
    pub fn hash(&self) -> LayoutHash {
        self.last().hash()
    }

    /// Returns the shares of all nodes that are members before or after the plan, in order of id.
    pub fn shares(&self) -> &[Share] {
        &self.shares
    }

    /// Returns every replica that moves, in order of version, then of partition.
    pub fn moves(&self) -> &[Move] {
        &self.moves
    }

    /// Returns N in the layout that the plan starts from.
    pub fn n_before(&self) -> usize {
        self.n_before
    }

    /// Returns the home of each replica that a greater N adds.
    pub fn added(&self) -> &[NodeId] {
        &self.added
    }

    /// Returns how many replicas move from which member to which.
    pub fn moved(&self) -> BTreeMap<(NodeId, NodeId), usize> {
        let mut moved = BTreeMap::new();
        for step in &self.moves {
            *moved.entry((step.from, step.to)).or_default() += 1;
        }
        moved
    }

    /// Returns what an administrator should know before committing the plan.
    pub fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Returns the minimum number of live homes that a partition keeps from one version to the next, over all partitions and versions.
    /// `is_live` says which nodes are alive.
    pub fn live_homes_kept(&self, is_live: impl Fn(NodeId) -> bool) -> usize {
        let live = |homes: &Vec<NodeId>| homes.iter().filter(|&&home| is_live(home)).count();
        self.homes_kept.iter().flatten().map(live).min().unwrap_or(0)
    }
}

/// Returns the smallest number of zones that the homes of any partition are in.
pub fn min_zones(layout: &Layout) -> usize {
    let zones = |p: usize| {
        let zone = |&home| layout.member(home).map(|member| member.zone.as_str());
        layout.homes(PartitionId(p as u16)).iter().map(zone).collect::<BTreeSet<_>>().len()
    };
    (0..layout.partitions()).map(zones).min().unwrap_or(0)
}

/// Returns the homes of each partition after the plan.
fn wanted(
    parent: &Layout,
    members: &[Member],
    replacements: &BTreeMap<NodeId, NodeId>,
    n: usize,
) -> Vec<Vec<NodeId>> {
    let index =
        |node: NodeId| members.binary_search_by_key(&node, |member| member.id).ok().map(|at| at as u16);
    let before: Vec<CurrentHomes> = (0..parent.partitions())
        .map(|p| {
            let homes = parent.homes(PartitionId(p as u16));
            CurrentHomes {
                stay: homes.iter().filter_map(|&home| index(home)).collect(),
                replacements: homes.iter().filter_map(|home| index(*replacements.get(home)?)).collect(),
            }
        })
        .collect();
    let mut wanted = assign(members, n, &before);
    spread_moves(members, n, &before, &mut wanted);
    let id = |at: &u16| members[*at as usize].id;
    wanted.iter().map(|homes| homes.iter().map(id).collect()).collect()
}

/// Returns the members of one version: those after the plan, and the leaving members that are still homes.
fn members_of(last: &Layout, members: &[Member], homes: &[Vec<NodeId>]) -> Vec<Member> {
    let used: BTreeSet<NodeId> = homes.iter().flatten().copied().collect();
    let is_leaving = |member: &&Member| members.binary_search_by_key(&member.id, |m| m.id).is_err();
    let leaving = last.members().iter().filter(is_leaving).filter(|member| used.contains(&member.id));
    members.iter().cloned().chain(leaving.map(|member| giving_way(member, members))).collect()
}

/// Returns a leaving member, with its id in place of a name or an address that one of `members` has taken over.
fn giving_way(leaving: &Member, members: &[Member]) -> Member {
    let own = |text: fn(&Member) -> &String| match members.iter().any(|other| text(other) == text(leaving)) {
        true => leaving.id.to_string(),
        false => text(leaving).clone(),
    };
    Member { name: own(|member| &member.name), address: own(|member| &member.address), ..leaving.clone() }
}

fn shares(parent: &Layout, last: &Layout) -> Vec<Share> {
    let all: BTreeMap<NodeId, &Member> =
        last.members().iter().chain(parent.members()).rev().map(|member| (member.id, member)).collect();
    let share = |(node, member): (NodeId, &Member)| Share {
        node,
        name: member.name.clone(),
        before: parent.slots_of(node),
        after: last.slots_of(node),
    };
    all.into_iter().map(share).collect()
}

fn warnings(layout: &Layout) -> Vec<Warning> {
    let (n, q, members) = (layout.n(), layout.partitions(), layout.members());
    let zones: BTreeSet<&str> = members.iter().map(|member| member.zone.as_str()).collect();
    let mut warnings = Vec::new();
    if n > 1 && members.len() == n {
        warnings.push(Warning::NoFallback);
    }
    if zones.len() < n {
        warnings.push(Warning::FewZones { zones: zones.len(), n });
    }
    for &zone in zones.iter().filter(|_| n > 1 && zones.len() > 1) {
        let replicas_in_zone = |p: &usize| {
            let homes = layout.homes(PartitionId(*p as u16)).iter();
            homes.filter(|&&home| layout.member(home).is_some_and(|member| member.zone == zone)).count()
        };
        let partitions = (0..q).filter(|p| replicas_in_zone(p) * 2 > n).count();
        if partitions > 0 {
            warnings.push(Warning::ZoneMajority { zone: zone.into(), partitions });
        }
    }
    warnings.extend(uneven(layout));
    warnings
}

fn uneven(layout: &Layout) -> Option<Warning> {
    let (n, q, members) = (layout.n(), layout.partitions(), layout.members());
    let total: u64 = members.iter().map(|member| u64::from(member.weight)).sum();
    let fair = fair_shares(members, &zone_numbers(members), n, q);
    let off: Vec<(u64, &Member, u64)> = members
        .iter()
        .zip(fair)
        .map(|(member, fair)| (member, fair, portion(fixed(n * q), u64::from(member.weight), total)))
        .map(|(member, fair, earned)| (earned.abs_diff(fair), member, earned))
        .filter(|(off, ..)| *off >= fixed(1))
        .collect();
    let &(_, member, earned) = off.iter().max_by_key(|(off, member, _)| (*off, Reverse(member.id)))?;
    let earned = ((earned + fixed(1) / 2) / fixed(1)) as usize;
    let slots = layout.slots_of(member.id);
    Some(Warning::Uneven { members: off.len(), name: member.name.clone(), slots, earned })
}
