//! Ring changes that are staged but not yet committed: joins, leaves, replacements, weights, zones, N and regions. They can be staged at any
//! node, even without a majority, and gossip spreads them.
//!
//! Invariant: for each node and each of its *aspects* (membership, weight, zone), the staged change with the greatest (stamp, author) wins.
//! Merging is commutative, associative and idempotent, so all nodes that received the same changes have the same set. A change stays in the
//! set after a layout has applied it, so that an older change from another node cannot take its place.
//!
//! This module does not decide where replicas go; [`plan`](mod@super::plan) does. Staging changes no layout: only a commit does.

mod codec;
mod refusal;

use super::{BadLayout, Layout, Member, check};
use crate::codec::Writer;
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::limits::{MEMBER_TEXT_BYTES_MAX, N_MAX, STAGED_MAX};
use crate::region::{BadRegion, LinkState, Region, Regions};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use codec::write_change;
pub use refusal::BadChange;

/// A change that an administrator wants for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The node becomes a member. The change must be staged under this member's own id.
    Join(Member),
    /// The node hands over all its data and leaves.
    Leave,
    /// The node is permanently lost and stops being a member. No other node waits for it, and data that only it had is given up.
    Lost,
    /// This new member takes over the node's slots. The node hands over its data and leaves.
    Replace(Member),
    /// This new member takes over the slots of a permanently lost node.
    ReplaceLost(Member),
    /// Sets the node's weight, which must be at least 1.
    Weight(u32),
    /// Sets the node's zone.
    Zone(String),
    /// Sets N, the replication factor. The change must be staged under [`CLUSTER`].
    Copies(usize),
    /// Links, parks or removes another region. The change must be staged under that region's id.
    Region {
        /// The name that this region gets, unless it has one.
        own_name: String,
        region: Region,
    },
}

/// The id under which changes of the whole cluster are staged.
pub const CLUSTER: NodeId = NodeId(0);

/// The property of a node that a change affects. For each aspect only the latest change counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Aspect {
    Membership,
    Weight,
    Zone,
    Copies,
    Region,
}

impl Change {
    fn aspect(&self) -> Aspect {
        match self {
            Change::Join(_) | Change::Leave | Change::Lost | Change::Replace(_) | Change::ReplaceLost(_) => {
                Aspect::Membership
            }
            Change::Weight(_) => Aspect::Weight,
            Change::Zone(_) => Aspect::Zone,
            Change::Copies(_) => Aspect::Copies,
            Change::Region { .. } => Aspect::Region,
        }
    }
}

/// A staged change, or the withdrawal of one, with when and where it was staged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedChange {
    /// The change; `None` if an earlier one was withdrawn.
    pub change: Option<Change>,
    /// The hybrid time at which it was staged.
    pub stamp: Stamp,
    pub author: NodeId,
}

/// All staged changes that a node knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Staged {
    entries: BTreeMap<(NodeId, Aspect), StagedChange>,
}

/// The members of the next layout, and which new member replaces which old one.
#[derive(Debug)]
pub(super) struct Next {
    /// The members in order of id.
    pub(super) members: Vec<Member>,
    pub(super) replacements: BTreeMap<NodeId, NodeId>,
    /// The leaving members that are lost for good. No other node waits for them.
    pub(super) lost: BTreeSet<NodeId>,
    pub(super) n: usize,
    pub(super) regions: Regions,
}

impl Staged {
    pub fn new() -> Staged {
        Staged::default()
    }

    /// Stages a change to a node. On error, nothing has changed.
    ///
    /// The change is refused if it would make a valid set of staged changes impossible to plan. If the set was already impossible to plan,
    /// the change is accepted, and planning reports what is wrong. If a node that was staged to join now replaces another one, its join is
    /// withdrawn. If lost members leave fewer than N, the next layout has a copy on each of the others.
    pub fn stage(
        &mut self,
        layout: &Layout,
        node: NodeId,
        change: Change,
        stamp: Stamp,
        author: NodeId,
    ) -> Result<(), BadChange> {
        check_alone(layout, node, &change)?;
        let mut updated = self.clone();
        if let Change::Replace(new) | Change::ReplaceLost(new) = &change
            && self
                .pending(layout)
                .any(|(node, pending, _)| node == new.id && matches!(pending, Change::Join(_)))
        {
            updated.put(new.id, Aspect::Membership, StagedChange { change: None, stamp, author })?;
        }
        // A change of N that was carried out long ago would be pending again if this loss lowers N.
        let earlier = self.entries.get(&(CLUSTER, Aspect::Copies)).and_then(|entry| entry.change.as_ref());
        if change == Change::Lost && earlier == Some(&Change::Copies(layout.n())) {
            updated.put(CLUSTER, Aspect::Copies, StagedChange { change: None, stamp, author })?;
        }
        updated.put(node, change.aspect(), StagedChange { change: Some(change), stamp, author })?;
        if let (Err(refused), Ok(_)) = (updated.next(layout), self.next(layout)) {
            return Err(refused);
        }
        *self = updated;
        Ok(())
    }

    /// Withdraws all pending changes. Fails without withdrawing any if one of them was staged later than `stamp`.
    pub fn clear(&mut self, layout: &Layout, stamp: Stamp, author: NodeId) -> Result<(), BadChange> {
        let late = self.pending(layout).find(|(_, _, entry)| (entry.stamp, entry.author) >= (stamp, author));
        if let Some((node, ..)) = late {
            return Err(BadChange::Late(node));
        }
        for ((node, _), entry) in &mut self.entries {
            if entry.change.as_ref().is_some_and(|change| !is_done(layout, *node, change)) {
                *entry = StagedChange { change: None, stamp, author };
            }
        }
        Ok(())
    }

    /// Merges another node's staged changes, and returns whether any was new. A set of [`STAGED_MAX`] changes accepts no more;
    /// [`Staged::forget`] keeps the set smaller than that.
    pub fn merge(&mut self, other: &Staged) -> bool {
        let mut changed = false;
        for (&(node, aspect), entry) in &other.entries {
            changed |= self.put(node, aspect, entry.clone()).is_ok();
        }
        changed
    }

    /// Splits the set into gossip entries: one single-change set each, under a key made of its node and aspect.
    pub fn singles(&self) -> impl Iterator<Item = (Vec<u8>, Staged)> {
        self.entries.iter().map(|(&(node, aspect), entry)| {
            let mut w = Writer::new();
            w.u64(node.0);
            w.u8(aspect as u8);
            (w.into_vec(), Staged { entries: BTreeMap::from([((node, aspect), entry.clone())]) })
        })
    }

    /// Returns the stamp and author of the set's change, if it has exactly one.
    pub fn single(&self) -> Option<(Stamp, NodeId)> {
        match self.entries.len() {
            1 => self.entries.values().next().map(|entry| (entry.stamp, entry.author)),
            _ => None,
        }
    }

    /// Drops the changes to removed nodes, which no layout can carry out any more.
    pub fn forget(&mut self, layout: &Layout) {
        self.entries
            .retain(|(node, aspect), _| *aspect == Aspect::Copies || !layout.removed().contains(node));
    }

    /// Returns the staged changes that the layout has not yet carried out, in order of node.
    pub fn pending<'a>(
        &'a self,
        layout: &'a Layout,
    ) -> impl Iterator<Item = (NodeId, &'a Change, &'a StagedChange)> {
        self.entries.iter().filter_map(|((node, _), entry)| {
            let change = entry.change.as_ref()?;
            (!is_done(layout, *node, change)).then_some((*node, change, entry))
        })
    }

    /// Returns the greatest stamp in the set. The next change must be staged with a later one.
    pub fn latest(&self) -> Stamp {
        self.entries.values().map(|entry| entry.stamp).max().unwrap_or_default()
    }

    /// Returns the members of the next layout after all staged changes.
    pub(super) fn next(&self, layout: &Layout) -> Result<Next, BadChange> {
        let mut members: BTreeMap<NodeId, Member> =
            layout.members().iter().map(|member| (member.id, member.clone())).collect();
        let (mut replacements, mut lost) = (BTreeMap::new(), BTreeSet::new());
        let (mut duplicate, mut n, mut changed_regions) = (None, layout.n(), Vec::new());
        for (node, change, _) in self.pending(layout) {
            match change {
                Change::Join(new) => {
                    check_join(layout, new)?;
                    duplicate = duplicate.or(members.insert(node, new.clone()));
                }
                Change::Replace(new) | Change::ReplaceLost(new) => {
                    check_join(layout, new)?;
                    members.remove(&node).ok_or(BadChange::Unknown(node))?;
                    duplicate = duplicate.or(members.insert(new.id, new.clone()));
                    replacements.insert(node, new.id);
                }
                Change::Leave | Change::Lost => {
                    members.remove(&node).ok_or(BadChange::Unknown(node))?;
                }
                Change::Copies(copies) => n = *copies,
                Change::Region { own_name, region } => changed_regions.push((own_name, region)),
                Change::Weight(_) | Change::Zone(_) => {}
            }
            if matches!(change, Change::Lost | Change::ReplaceLost(_)) {
                lost.insert(node);
            }
        }
        if let Some(member) = duplicate {
            return Err(BadChange::JoinsTwice { name: member.name });
        }
        for (node, change, _) in self.pending(layout) {
            let is_leaving = layout.member(node).is_some();
            match (change, members.get_mut(&node)) {
                (Change::Weight(weight), Some(member)) => member.weight = *weight,
                (Change::Zone(zone), Some(member)) => member.zone = zone.clone(),
                (Change::Weight(_) | Change::Zone(_), None) if !is_leaving => {
                    return Err(BadChange::Unknown(node));
                }
                _ => {}
            }
        }
        let members: Vec<Member> = members.into_values().collect();
        let unreplaced = lost.iter().filter(|node| !replacements.contains_key(node)).count();
        if n == layout.n() && (n.saturating_sub(unreplaced).max(1)..n).contains(&members.len()) {
            n = members.len();
        }
        check_together(layout, &members, n)?;
        // Removals come first, so that a new region can take the name of the one that it replaces.
        changed_regions.sort_by_key(|(_, region)| region.state != LinkState::Removed);
        let regions =
            changed_regions.into_iter().try_fold(layout.regions().clone(), |regions, (name, region)| {
                regions.with(name, region.clone()).map_err(BadChange::Region)
            })?;
        Ok(Next { members, replacements, lost, n, regions })
    }

    /// Adds a change if it is later than the known one for the same node and aspect.
    fn put(&mut self, node: NodeId, aspect: Aspect, entry: StagedChange) -> Result<(), BadChange> {
        match self.entries.get(&(node, aspect)) {
            Some(current) if rank(current) >= rank(&entry) => return Err(BadChange::Late(node)),
            None if self.entries.len() >= STAGED_MAX => return Err(BadChange::Full),
            _ => {}
        }
        self.entries.insert((node, aspect), entry);
        Ok(())
    }
}

/// Whether the layout has carried out the change, or never can because the node was removed.
fn is_done(layout: &Layout, node: NodeId, change: &Change) -> bool {
    let member = layout.member(node);
    match change {
        Change::Join(_) => member.is_some(),
        Change::Copies(n) => layout.n() == *n,
        Change::Region { region, .. } => layout
            .regions()
            .state(region.id)
            .is_some_and(|state| state == region.state || state == LinkState::Removed),
        _ if layout.removed().contains(&node) => true,
        Change::Weight(weight) => member.is_some_and(|member| member.weight == *weight),
        Change::Zone(zone) => member.is_some_and(|member| member.zone == *zone),
        Change::Leave | Change::Lost | Change::Replace(_) | Change::ReplaceLost(_) => false,
    }
}

/// Checks a change by itself, whatever else is staged.
fn check_alone(layout: &Layout, node: NodeId, change: &Change) -> Result<(), BadChange> {
    match change {
        Change::Join(new) if new.id != node => Err(BadChange::OtherId(node)),
        Change::Replace(new) | Change::ReplaceLost(new) if new.id == node => {
            Err(BadChange::ReplacesItself(node))
        }
        Change::Join(new) => check_join(layout, new),
        Change::Copies(_) if node != CLUSTER => Err(BadChange::Unknown(node)),
        Change::Copies(n) if !(1..=N_MAX).contains(n) => Err(BadChange::Layout(BadLayout::Copies(*n))),
        Change::Copies(_) => Ok(()),
        Change::Region { region, .. } if region.id.0 != node.0 => Err(BadChange::Unknown(node)),
        Change::Region { region, .. } if layout.regions().state(region.id) == Some(LinkState::Removed) => {
            Err(BadChange::Region(BadRegion::Removed(region.name.clone())))
        }
        Change::Region { .. } => Ok(()),
        _ if layout.removed().contains(&node) => Err(BadChange::Removed(node)),
        Change::Replace(new) | Change::ReplaceLost(new) => check_join(layout, new),
        Change::Weight(0) => Err(BadChange::NoWeight(node)),
        Change::Zone(zone) if zone.len() > MEMBER_TEXT_BYTES_MAX => Err(BadChange::Text("zone")),
        Change::Leave | Change::Lost | Change::Weight(_) | Change::Zone(_) => Ok(()),
    }
}

fn check_join(layout: &Layout, new: &Member) -> Result<(), BadChange> {
    if layout.removed().contains(&new.id) {
        return Err(BadChange::Removed(new.id));
    }
    if let Some(member) = layout.member(new.id) {
        return Err(BadChange::AlreadyMember { node: member.id, name: member.name.clone() });
    }
    let fits = |text: &str, least| (least..=MEMBER_TEXT_BYTES_MAX).contains(&text.len());
    for (field, is_valid) in [
        ("name", fits(&new.name, 1)),
        ("address", fits(&new.address, 1)),
        ("HTTP address", fits(&new.http, 0)),
        ("zone", fits(&new.zone, 0)),
    ] {
        if !is_valid {
            return Err(BadChange::Text(field));
        }
    }
    if new.weight == 0 { Err(BadChange::NoWeight(new.id)) } else { Ok(()) }
}

/// Checks the members that result from all staged changes together.
fn check_together(layout: &Layout, members: &[Member], n: usize) -> Result<(), BadChange> {
    if members.len() < n && n > layout.n() {
        return Err(BadChange::TooManyCopies { members: members.len(), n });
    }
    if members.len() < n {
        return Err(BadChange::TooFew { members: members.len(), n });
    }
    check(members, n, layout.partitions()).map_err(BadChange::Layout)
}

/// Returns the sort key for two changes to the same node and aspect: the greater wins. It includes the change itself, so that all nodes
/// choose the same one even if the stamps and authors are equal.
fn rank(entry: &StagedChange) -> (Stamp, NodeId, Vec<u8>) {
    let mut w = Writer::new();
    if let Some(change) = &entry.change {
        write_change(&mut w, change);
    }
    (entry.stamp, entry.author, w.into_vec())
}
