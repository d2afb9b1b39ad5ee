//! Ring changes that are staged but not yet committed: joins, leaves, replacements, weights, zones, N and regions. They can be staged at any
//! node, even without a majority, and gossip spreads them.
//!
//! Invariant: for each node and each of its *aspects* (membership, weight, zone), the staged change with the greatest (stamp, author) wins.
//! Merging is commutative, associative and idempotent, so all nodes that received the same changes have the same set. A change stays in the
//! set after a layout has applied it, so that an older change from another node cannot take its place.
//!
//! This module does not decide where replicas go; [`plan`](mod@super::plan) does. Staging changes no layout: only a commit does.

use super::{BadLayout, Layout, Member, check, read_member, write_member};
use crate::codec::{BadBytes, Reader, Writer, seal, unseal};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::limits::{MEMBER_TEXT_BYTES_MAX, N_MAX, STAGED_MAX};
use crate::region::{BadRegion, LinkState, Region, Regions, read_region, write_region};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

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

/// Why a change cannot be staged, or why staged changes cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadChange {
    /// The node is neither a member nor staged to join.
    Unknown(NodeId),
    /// The node was removed, and a removed node never comes back.
    Removed(NodeId),
    /// The node is a member already.
    AlreadyMember {
        node: NodeId,
        name: String,
    },
    /// The node would replace itself.
    ReplacesItself(NodeId),
    /// Fewer than N members would be left.
    TooFew {
        /// How many would be left.
        members: usize,
        /// The replication factor.
        n: usize,
    },
    Region(BadRegion),
    /// N would grow beyond the number of members.
    TooManyCopies {
        members: usize,
        n: usize,
    },
    /// Two staged changes bring in the same new member: a join and a replacement, or two replacements.
    JoinsTwice {
        name: String,
    },
    /// The weight is 0.
    NoWeight(NodeId),
    /// A name or an address is empty, or a text is longer than [`MEMBER_TEXT_BYTES_MAX`].
    Text(&'static str),
    /// The joining member's id differs from that of the node for which the join is staged.
    OtherId(NodeId),
    /// The staging node's system clock is behind: a change with a later stamp is already staged for the same node and aspect.
    Late(NodeId),
    /// [`STAGED_MAX`] changes are already staged.
    Full,
    /// The members cannot form a layout for another reason.
    Layout(BadLayout),
}

impl fmt::Display for BadChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadChange::Unknown(node) => {
                write!(f, "node {node} is not a member of this cluster, and is not staged to join")
            }
            BadChange::Removed(node) => write!(
                f,
                "node {node} was removed from this cluster and cannot come back: give it an empty data directory and a new node.id, and start it with --join again"
            ),
            BadChange::AlreadyMember { node, name } => {
                write!(f, "node {node} is already a member of this cluster, as {name}")
            }
            BadChange::ReplacesItself(node) => {
                write!(f, "node {node} cannot replace itself: name the new node by its own id")
            }
            BadChange::TooFew { members, n } => write!(
                f,
                "this would leave {members} members, but each partition needs {n} copies on distinct members: stage a join first, or replace the node"
            ),
            BadChange::Region(bad) => write!(f, "{bad}"),
            BadChange::TooManyCopies { members, n } => write!(
                f,
                "{n} copies need {n} members, but there would be only {members}: stage more joins first"
            ),
            BadChange::JoinsTwice { name } => write!(
                f,
                "{name} is already staged to join, or to replace another node: clear the staged changes, and stage it again"
            ),
            BadChange::NoWeight(node) => {
                write!(f, "the weight of node {node} cannot be 0: use 1 or more, or stage its leave")
            }
            BadChange::Text(field) => {
                write!(
                    f,
                    "the {field} of the new member is not valid: use 1 to {MEMBER_TEXT_BYTES_MAX} bytes"
                )
            }
            BadChange::OtherId(node) => write!(f, "a join of node {node} must name that node's own id"),
            BadChange::Late(CLUSTER) => write!(
                f,
                "a later change of N is already staged: this node's clock is behind, correct it and try again"
            ),
            BadChange::Late(node) => write!(
                f,
                "a later change of node {node} is already staged: this node's clock is behind, correct it and try again"
            ),
            BadChange::Full => {
                write!(f, "{STAGED_MAX} changes are staged, which is the maximum: commit or clear them first")
            }
            BadChange::Layout(bad) => write!(f, "{bad}"),
        }
    }
}

impl core::error::Error for BadChange {}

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
    /// withdrawn.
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

    /// Returns the encoding that is used on disk and in gossip; byte table: `docs/format/staged.md`.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.u8(STAGED_FORMAT);
        w.varint(self.entries.len() as u64);
        for ((node, aspect), entry) in &self.entries {
            w.u64(node.0);
            w.u64(entry.stamp.0);
            w.u64(entry.author.0);
            match &entry.change {
                Some(change) => write_change(&mut w, change),
                None => w.u8(match aspect {
                    Aspect::Membership => NO_MEMBERSHIP,
                    Aspect::Weight => NO_WEIGHT,
                    Aspect::Zone => NO_ZONE,
                    Aspect::Copies => NO_COPIES,
                    Aspect::Region => NO_REGION,
                }),
            }
        }
        seal(&mut w, 0);
        w.into_vec()
    }

    /// Decodes the output of [`Staged::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Staged, BadBytes> {
        let mut r = unseal(bytes, STAGED_FORMAT)?;
        let count = r.count(STAGED_MAX)?;
        let mut staged = Staged::new();
        for _ in 0..count {
            let node = NodeId(r.u64()?);
            let (stamp, author) = (Stamp(r.u64()?), NodeId(r.u64()?));
            let (aspect, change) = read_change(&mut r)?;
            let has_wrong_id = match &change {
                Some(Change::Join(new)) => new.id != node,
                Some(Change::Replace(new) | Change::ReplaceLost(new)) => new.id == node,
                Some(Change::Copies(_)) => node != CLUSTER,
                Some(Change::Region { region, .. }) => region.id.0 != node.0,
                _ => false,
            };
            if has_wrong_id
                || staged.entries.last_key_value().is_some_and(|(last, _)| *last >= (node, aspect))
            {
                return Err(BadBytes::Malformed);
            }
            staged.entries.insert((node, aspect), StagedChange { change, stamp, author });
        }
        r.end()?;
        Ok(staged)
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

fn write_change(w: &mut Writer, change: &Change) {
    let mut with = |tag: u8, member: &Member| {
        w.u8(tag);
        write_member(w, member);
    };
    match change {
        Change::Join(member) => with(JOIN, member),
        Change::Replace(member) => with(REPLACE, member),
        Change::ReplaceLost(member) => with(REPLACE_LOST, member),
        Change::Leave => w.u8(LEAVE),
        Change::Lost => w.u8(LOST),
        Change::Weight(weight) => {
            w.u8(WEIGHT);
            w.varint(u64::from(*weight));
        }
        Change::Zone(zone) => {
            w.u8(ZONE);
            w.slice(zone.as_bytes());
        }
        Change::Copies(n) => {
            w.u8(COPIES);
            w.varint(*n as u64);
        }
        Change::Region { own_name, region } => {
            w.u8(REGION);
            w.slice(own_name.as_bytes());
            write_region(w, region);
        }
    }
}

fn read_change(r: &mut Reader<'_>) -> Result<(Aspect, Option<Change>), BadBytes> {
    let change = match r.u8()? {
        JOIN => Change::Join(read_member(r)?),
        LEAVE => Change::Leave,
        LOST => Change::Lost,
        REPLACE => Change::Replace(read_member(r)?),
        REPLACE_LOST => Change::ReplaceLost(read_member(r)?),
        WEIGHT => Change::Weight(r.count(u32::MAX as usize)? as u32),
        ZONE => Change::Zone(r.text()?.to_string()),
        COPIES => Change::Copies(r.count(N_MAX)?),
        REGION => Change::Region { own_name: r.text()?.to_string(), region: read_region(r)? },
        NO_REGION => return Ok((Aspect::Region, None)),
        NO_COPIES => return Ok((Aspect::Copies, None)),
        NO_MEMBERSHIP => return Ok((Aspect::Membership, None)),
        NO_WEIGHT => return Ok((Aspect::Weight, None)),
        NO_ZONE => return Ok((Aspect::Zone, None)),
        _ => return Err(BadBytes::Malformed),
    };
    Ok((change.aspect(), Some(change)))
}

const STAGED_FORMAT: u8 = 1;
const JOIN: u8 = 1;
const LEAVE: u8 = 2;
const REPLACE: u8 = 3;
const WEIGHT: u8 = 4;
const ZONE: u8 = 5;
const LOST: u8 = 6;
const REPLACE_LOST: u8 = 7;
const COPIES: u8 = 8;
const REGION: u8 = 9;
const NO_MEMBERSHIP: u8 = 0x11;
const NO_WEIGHT: u8 = 0x14;
const NO_ZONE: u8 = 0x15;
const NO_COPIES: u8 = 0x18;
const NO_REGION: u8 = 0x19;
