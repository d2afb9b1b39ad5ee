//! A layout is an immutable, numbered assignment of partitions to members. Each layout refers to its parent by hash; the first has version
//! 1.
//!
//! Invariant: every partition's preference list has N distinct homes, followed by all other members as fallbacks. Fallbacks are ordered by
//! rendezvous hash, with those in zones that have no home first. Every node computes the same bytes from the same members, N and Q, and the
//! same next versions from the same staged changes. A removed node appears in no later version, unless that version reverts to one from
//! before the removal.
//!
//! The first version chooses homes by the paper's clockwise walk around the ring, with a bound on each member's share (`placement`). Later
//! versions apply the [`staged`] changes with as few moves as possible ([`plan`](mod@plan)).
//!
//! A layout does not know which members are up: an outage never changes membership (the paper, 4.8.1).

use crate::codec::{BadBytes, Reader, Writer, seal, unseal};
pub use crate::id::LayoutHash;
use crate::id::{NodeId, PartitionId, RegionId};
use crate::limits::{LAYOUT_BYTES_MAX, MEMBERS_MAX, N_MAX, PARTITIONS_MAX, REMOVED_MAX};
use crate::region::{Regions, read_regions, write_regions};
use crate::strict::StrictBuckets;
use alloc::collections::BTreeSet;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;
use md5::{Digest, Md5};

mod assign;
mod flow;
mod placement;
pub mod plan;
mod resize;
mod shards;
pub mod size;
pub mod staged;
mod steps;

/// One node of the cluster, as the layout knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    /// The member's human-readable name; unique within a cluster.
    pub name: String,
    /// The address for peers: `host:port`.
    pub address: String,
    /// The address for HTTP clients: `host:port`.
    pub http: String,
    /// The member's zone: the members of a zone can fail together.
    pub zone: String,
    /// The member's share of the partitions, relative to the others; at least 1.
    pub weight: u32,
}

/// One version of the assignment of partitions to members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    header: Header,
    /// `n` indices into `members` per partition.
    slots: Vec<u16>,
    /// The ids of the members in `slots`.
    homes: Vec<NodeId>,
    /// For each member, the number of its zone.
    zone_of: Vec<usize>,
    /// For each member, how many slots it fills.
    slot_counts: Vec<usize>,
    hash: LayoutHash,
}

/// Why members cannot form a layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadLayout {
    /// There are fewer members than replicas.
    TooFewMembers {
        members: usize,
        /// The replication factor.
        n: usize,
    },
    /// There are more than [`MEMBERS_MAX`] members; carries how many.
    TooManyMembers(usize),
    /// N is not within 1 to [`N_MAX`].
    Copies(usize),
    /// Q is not a power of two within 1 to [`PARTITIONS_MAX`].
    Partitions(usize),
    /// Two members have the same id, name or address.
    Duplicate {
        /// What the members share: id, name or address.
        field: &'static str,
        /// The id, name or address itself.
        shared: String,
    },
    /// A member has weight 0; carries its name.
    NoWeight(String),
    /// More than [`REMOVED_MAX`] nodes have been removed.
    TooManyRemoved,
    /// The layout takes more than [`LAYOUT_BYTES_MAX`] bytes; carries how many.
    TooLarge(usize),
}

impl fmt::Display for BadLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadLayout::TooFewMembers { members, n } => {
                write!(
                    f,
                    "{n} copies need {n} distinct nodes, and there are only {members}: add members or lower n"
                )
            }
            BadLayout::TooManyMembers(members) => {
                write!(f, "{members} members: at most {MEMBERS_MAX} are allowed")
            }
            BadLayout::Copies(n) => write!(f, "n is {n}: use 1 to {N_MAX}"),
            BadLayout::Partitions(q) => {
                write!(f, "partitions is {q}: use a power of two from 1 to {PARTITIONS_MAX}")
            }
            BadLayout::Duplicate { field: what, shared } => {
                write!(f, "two members would have the {what} {shared}: each needs its own")
            }
            BadLayout::NoWeight(name) => write!(f, "member {name} has weight 0: use 1 or more"),
            BadLayout::TooManyRemoved => {
                write!(
                    f,
                    "{REMOVED_MAX} nodes have been removed, which is the maximum: move to a new cluster"
                )
            }
            BadLayout::TooLarge(bytes) => write!(
                f,
                "the layout would take {bytes} bytes, but at most {LAYOUT_BYTES_MAX} are allowed: use shorter names, addresses and zones"
            ),
        }
    }
}

impl core::error::Error for BadLayout {}

impl Layout {
    /// Returns layout version 1 for a fixed list of members, with `n` replicas of each of `partitions` partitions.
    pub fn first(mut members: Vec<Member>, n: usize, partitions: usize) -> Result<Layout, BadLayout> {
        check(&members, n, partitions)?;
        members.sort_by_key(|member| member.id);
        let slots = placement::place(&members, n, partitions);
        Ok(Layout::assemble(Header { version: 1, n, members, ..Header::default() }, slots))
    }

    /// Returns the same layout with other regions.
    pub fn with_regions(self, regions: Regions) -> Layout {
        if regions == self.header.regions {
            self
        } else {
            Layout::assemble(Header { regions, ..self.header }, self.slots)
        }
    }

    /// Returns the same layout with other strict buckets.
    pub fn with_strict_buckets(self, strict: StrictBuckets) -> Layout {
        Layout::assemble(Header { strict, ..self.header }, self.slots)
    }

    /// Returns a next version whose only change is to have these strict buckets.
    pub fn next_with_strict_buckets(&self, strict: StrictBuckets) -> Result<Layout, BadLayout> {
        self.with_lost(BTreeSet::new())?.with_strict_buckets(strict).within_size()
    }

    fn within_size(self) -> Result<Layout, BadLayout> {
        let bytes = self.encode().len();
        if bytes > LAYOUT_BYTES_MAX { Err(BadLayout::TooLarge(bytes)) } else { Ok(self) }
    }

    /// Returns the version after this one. For each partition, `homes` lists the same number of `members` in slot order. Members of this
    /// version that are not in `members` are removed permanently. While the cluster moves to the new version, no node waits for the `lost`
    /// members.
    fn next(
        &self,
        mut members: Vec<Member>,
        homes: &[Vec<NodeId>],
        lost: BTreeSet<NodeId>,
    ) -> Result<Layout, BadLayout> {
        let n = homes[0].len();
        assert!(homes.iter().all(|homes| homes.len() == n), "all partitions have N homes");
        check(&members, n, homes.len())?;
        members.sort_by_key(|member| member.id);
        let at = |id: &NodeId| members.binary_search_by_key(id, |member| member.id);
        let gone = self.header.members.iter().map(|member| member.id).filter(|id| at(id).is_err());
        let removed: BTreeSet<NodeId> = self.header.removed.iter().copied().chain(gone).collect();
        if removed.len() > REMOVED_MAX {
            return Err(BadLayout::TooManyRemoved);
        }
        let slots = homes.iter().flatten().map(|id| at(id).expect("homes are members") as u16).collect();
        let (version, parent) = (self.header.version + 1, self.hash);
        let (regions, strict) = (self.header.regions.clone(), self.header.strict.clone());
        let header = Header { version, parent, n, members, removed, lost, back_to: 0, regions, strict };
        Layout::assemble(header, slots).within_size()
    }

    /// Returns the version after this one that undoes everything since `base`: it has the members and the slots of
    /// `base`. Nodes that joined after `base` are no longer members, and may join again. Nodes that left after `base`
    /// are members again. The strict buckets stay as they are.
    pub fn revert_to(&self, base: &Layout) -> Layout {
        let (version, parent, back_to) = (self.version() + 1, self.hash, base.version());
        let (regions, strict) = (self.regions().reverted_to(base.regions()), self.header.strict.clone());
        Layout::assemble(
            Header { version, parent, back_to, regions, strict, ..base.header.clone() },
            base.slots.clone(),
        )
    }

    /// Returns a next version whose only change is to declare these removed nodes permanently lost. No node waits for them any more.
    pub fn with_lost(&self, lost: BTreeSet<NodeId>) -> Result<Layout, BadLayout> {
        let homes = |p: usize| self.homes(PartitionId(p as u16)).to_vec();
        let homes: Vec<Vec<NodeId>> = (0..self.partitions()).map(homes).collect();
        self.next(self.header.members.clone(), &homes, lost)
    }

    /// Returns the layout's number; the first has 1.
    pub fn version(&self) -> u64 {
        self.header.version
    }

    /// Returns the hash of the layout before this one; zero for the first.
    pub fn parent(&self) -> LayoutHash {
        self.header.parent
    }

    pub fn hash(&self) -> LayoutHash {
        self.hash
    }

    /// Returns N, the replication factor.
    pub fn n(&self) -> usize {
        self.header.n
    }

    /// Returns Q, the number of partitions: a power of two.
    pub fn partitions(&self) -> usize {
        self.slots.len() / self.header.n
    }

    /// Returns all members in order of id.
    pub fn members(&self) -> &[Member] {
        &self.header.members
    }

    pub fn member(&self, id: NodeId) -> Option<&Member> {
        self.header
            .members
            .binary_search_by_key(&id, |member| member.id)
            .ok()
            .map(|at| &self.header.members[at])
    }

    /// Returns the nodes that were members of earlier versions and may never be members again, since other nodes have
    /// taken over their data and changed it.
    pub fn removed(&self) -> &BTreeSet<NodeId> {
        &self.header.removed
    }

    /// Returns the nodes that this version declares lost for good. While the cluster moves to this version, no node
    /// waits for their reports, or for data that only they had.
    pub fn lost(&self) -> &BTreeSet<NodeId> {
        &self.header.lost
    }

    /// Returns the earlier version that this one reverts to, or 0 if it reverts nothing.
    pub fn back_to(&self) -> u64 {
        self.header.back_to
    }

    /// Returns this region's name, and the other regions.
    pub fn regions(&self) -> &Regions {
        &self.header.regions
    }

    pub fn strict_buckets(&self) -> &StrictBuckets {
        &self.header.strict
    }

    /// Returns the id by which other regions know the cluster that has this first layout.
    pub fn region_id(&self) -> RegionId {
        RegionId(self.header.members[0].id.0)
    }

    /// Returns the N homes of a partition, in order.
    pub fn homes(&self, partition: PartitionId) -> &[NodeId] {
        &self.homes[self.slot_range(partition)]
    }

    fn slot_range(&self, partition: PartitionId) -> Range<usize> {
        let first = partition.0 as usize * self.header.n;
        first..first + self.header.n
    }

    /// Returns the members that are not homes of a partition, in the order in which they stand in for its homes. Each call sorts all
    /// members, because storing the order for every partition would take up to 64 MiB per layout.
    pub fn fallbacks(&self, partition: PartitionId) -> Vec<NodeId> {
        let homes = &self.slots[self.slot_range(partition)];
        let shares_zone =
            |at: usize| homes.iter().any(|&home| self.zone_of[home as usize] == self.zone_of[at]);
        let mut others: Vec<(bool, u64, NodeId)> = (self.header.members.iter().enumerate())
            .filter(|(at, _)| !homes.contains(&(*at as u16)))
            .map(|(at, member)| (shares_zone(at), rendezvous(member.id, partition.0.into()), member.id))
            .collect();
        others.sort_unstable();
        others.into_iter().map(|(_, _, id)| id).collect()
    }

    /// Returns all members in order of preference: homes, then fallbacks.
    pub fn preference_list(&self, partition: PartitionId) -> Vec<NodeId> {
        [self.homes(partition), &self.fallbacks(partition)].concat()
    }

    pub fn is_home(&self, partition: PartitionId, node: NodeId) -> bool {
        self.homes(partition).contains(&node)
    }

    /// Returns how many slots a member fills.
    pub fn slots_of(&self, node: NodeId) -> usize {
        match self.header.members.binary_search_by_key(&node, |member| member.id) {
            Ok(at) => self.slot_counts[at],
            Err(_) => 0,
        }
    }

    /// Returns the layout's bytes, which are the same on every node; byte table: `docs/format/layout.md`.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        self.write_body(&mut w);
        seal(&mut w, 0);
        w.into_vec()
    }

    /// Decodes the output of [`Layout::encode`], and checks that it is a valid layout.
    pub fn decode(bytes: &[u8]) -> Result<Layout, BadBytes> {
        let format = match unseal(bytes, FORMAT_FIRST) {
            Err(BadBytes::Version(later @ (FORMAT_LATER..=FORMAT_WITH_STRICT))) => later,
            opened => opened.map(|_| FORMAT_FIRST)?,
        };
        let mut r = unseal(bytes, format)?;
        let version = r.varint()?;
        let parent = LayoutHash(r.u128()?);
        let is_first = version == 1;
        let has_parent = parent != LayoutHash::default();
        let has_wrong_format = format < FORMAT_WITH_REGIONS && is_first != (format == FORMAT_FIRST);
        if version == 0 || has_wrong_format || is_first == has_parent {
            return Err(BadBytes::Malformed);
        }
        let n = r.count(N_MAX)?;
        let partitions = r.count(PARTITIONS_MAX)?;
        let count = r.count(MEMBERS_MAX)?;
        let members = r.list(count, read_member)?;
        check(&members, n, partitions).map_err(|_| BadBytes::Malformed)?;
        if !members.windows(2).all(|pair| pair[0].id < pair[1].id) {
            return Err(BadBytes::Malformed);
        }
        let removed = if is_first { BTreeSet::new() } else { read_ids(&mut r, REMOVED_MAX)? };
        let (lost, back_to) = match format {
            FORMAT_WITH_LOST.. => (read_ids(&mut r, MEMBERS_MAX)?, r.varint()?),
            _ => (BTreeSet::new(), 0),
        };
        let has_regions = format == FORMAT_WITH_REGIONS || format == FORMAT_WITH_STRICT && r.flag()?;
        let regions = if has_regions { read_regions(&mut r)? } else { Regions::default() };
        let strict =
            if format == FORMAT_WITH_STRICT { StrictBuckets::read(&mut r)? } else { Default::default() };
        if has_regions == regions.is_empty()
            || back_to >= version
            || members.iter().any(|member| removed.contains(&member.id))
        {
            return Err(BadBytes::Malformed);
        }
        let slots = r.list(n * partitions, |r| Ok(r.count(count - 1)? as u16))?;
        r.end()?;
        let distinct = slots.chunks(n).all(|homes| homes.iter().collect::<BTreeSet<_>>().len() == n);
        if !distinct {
            return Err(BadBytes::Malformed);
        }
        Ok(Layout::assemble(
            Header { version, parent, n, members, removed, lost, back_to, regions, strict },
            slots,
        ))
    }

    fn assemble(header: Header, slots: Vec<u16>) -> Layout {
        let homes = slots.iter().map(|&slot| header.members[slot as usize].id).collect();
        let zone_of = placement::zone_numbers(&header.members);
        let mut slot_counts = alloc::vec![0; header.members.len()];
        slots.iter().for_each(|&slot| slot_counts[slot as usize] += 1);
        let mut layout = Layout { header, slots, homes, zone_of, slot_counts, hash: LayoutHash::default() };
        let mut w = Writer::new();
        layout.write_body(&mut w);
        let digest: [u8; 16] = Md5::digest(w.as_slice()).into();
        layout.hash = LayoutHash(u128::from_be_bytes(digest));
        layout
    }

    fn write_body(&self, w: &mut Writer) {
        let format = match self.header.version {
            _ if self.header.strict.next_number() > 0 => FORMAT_WITH_STRICT,
            _ if !self.header.regions.is_empty() => FORMAT_WITH_REGIONS,
            1 => FORMAT_FIRST,
            _ if self.header.lost.is_empty() && self.header.back_to == 0 => FORMAT_LATER,
            _ => FORMAT_WITH_LOST,
        };
        w.u8(format);
        w.varint(self.header.version);
        w.u128(self.header.parent.0);
        w.varint(self.header.n as u64);
        w.varint(self.partitions() as u64);
        w.varint(self.header.members.len() as u64);
        for member in &self.header.members {
            write_member(w, member);
        }
        if self.header.version > 1 {
            w.varint(self.header.removed.len() as u64);
            self.header.removed.iter().for_each(|id| w.u64(id.0));
        }
        if format >= FORMAT_WITH_LOST {
            w.varint(self.header.lost.len() as u64);
            self.header.lost.iter().for_each(|id| w.u64(id.0));
            w.varint(self.header.back_to);
        }
        if format == FORMAT_WITH_STRICT {
            w.u8((!self.header.regions.is_empty()).into());
        }
        if !self.header.regions.is_empty() {
            write_regions(w, &self.header.regions);
        }
        if format == FORMAT_WITH_STRICT {
            self.header.strict.write(w);
        }
        for &slot in &self.slots {
            w.varint(u64::from(slot));
        }
    }
}

/// Everything in a layout except its slots and what is computed from them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Header {
    version: u64,
    parent: LayoutHash,
    n: usize,
    members: Vec<Member>,
    removed: BTreeSet<NodeId>,
    lost: BTreeSet<NodeId>,
    back_to: u64,
    regions: Regions,
    strict: StrictBuckets,
}

fn check(members: &[Member], n: usize, partitions: usize) -> Result<(), BadLayout> {
    if n == 0 || n > N_MAX {
        return Err(BadLayout::Copies(n));
    }
    if members.len() < n {
        return Err(BadLayout::TooFewMembers { members: members.len(), n });
    }
    if members.len() > MEMBERS_MAX {
        return Err(BadLayout::TooManyMembers(members.len()));
    }
    if !partitions.is_power_of_two() || partitions > PARTITIONS_MAX {
        return Err(BadLayout::Partitions(partitions));
    }
    if let Some(member) = members.iter().find(|member| member.weight == 0) {
        return Err(BadLayout::NoWeight(member.name.clone()));
    }
    let distinct = |field: &'static str, text: fn(&Member) -> String| {
        let mut known = BTreeSet::new();
        match members.iter().map(text).find(|text| !known.insert(text.clone())) {
            Some(shared) => Err(BadLayout::Duplicate { field, shared }),
            None => Ok(()),
        }
    };
    distinct("id", |m| m.id.to_string())?;
    distinct("name", |m| m.name.clone())?;
    distinct("address", |m| m.address.clone())
}

fn rendezvous(node: NodeId, partition: usize) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&node.0.to_be_bytes(), partition as u64)
}

fn write_member(w: &mut Writer, m: &Member) {
    w.u64(m.id.0);
    for text in [&m.name, &m.address, &m.http, &m.zone] {
        w.slice(text.as_bytes());
    }
    w.varint(u64::from(m.weight));
}

fn read_member(r: &mut Reader<'_>) -> Result<Member, BadBytes> {
    Ok(Member {
        id: NodeId(r.u64()?),
        name: r.text()?.to_string(),
        address: r.text()?.to_string(),
        http: r.text()?.to_string(),
        zone: r.text()?.to_string(),
        weight: r.count(u32::MAX as usize)? as u32,
    })
}

fn read_ids(r: &mut Reader<'_>, max: usize) -> Result<BTreeSet<NodeId>, BadBytes> {
    let count = r.count(max)?;
    let ids = r.list(count, |r| r.u64().map(NodeId))?;
    let is_sorted = ids.windows(2).all(|pair| pair[0] < pair[1]);
    if is_sorted { Ok(ids.into_iter().collect()) } else { Err(BadBytes::Malformed) }
}

/// The format of layout 1, which has no layout before it.
const FORMAT_FIRST: u8 = 1;
/// The format of later layouts, which also list the removed nodes.
const FORMAT_LATER: u8 = 2;
/// The format of layouts that also name lost nodes, or return to an earlier version.
const FORMAT_WITH_LOST: u8 = 3;
/// The format of layouts that also name other regions.
const FORMAT_WITH_REGIONS: u8 = 4;
/// The format of layouts in a cluster that has, or has had, strict buckets.
const FORMAT_WITH_STRICT: u8 = 5;
