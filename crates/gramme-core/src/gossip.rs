//! The state that all nodes of a cluster share, with no node in charge (the paper, 4.8): the layouts so far, the staged changes, each
//! node's facts, and the users. This module also finds out which entries each of two nodes lacks, without sending them all.
//!
//! The state is a set of [`Entry`]s, each under a [`Name`]. Of two entries under one name the greater wins, compared by `stamp`, then
//! `tie`, then `bytes`. So merging is commutative, associative and idempotent, whatever the entries contain. A layout's name includes both
//! its decree (its number in Paxos) *and* its hash. If two layouts were ever certified for one decree, every node would therefore keep both
//! and raise an alarm. The entries of a user are the exception: [`user::join`] merges them, by the same laws.
//!
//! Two nodes compare short summaries first, and stop as soon as nothing differs: [`Gossip::digest`] (eight bytes),
//! [`Gossip::sums`], a [`Gossip::listing`] of the parts whose sums differ, and the entries of the
//! [`Gossip::difference`].
//!
//! This module does not validate what it merges. The caller must first check that a layout's certificate is valid, and that the peer
//! belongs to the cluster.

mod fact;
pub mod user;

pub use fact::NodeFact;

use crate::codec::{BadBytes, Reader, Writer};
use crate::hlc::Stamp;
use crate::id::{NodeId, RegionId};
use crate::layout::LayoutHash;
use crate::limits::{
    CHAIN_MAX, DESCRIPTION_BYTES_MAX, DESCRIPTIONS_MAX, FACT_BYTES_MAX, GOSSIP_BYTES_MAX, LAYOUT_BYTES_MAX,
    MEMBERS_MAX, NOTIFICATIONS_BYTES_MAX, STAGED_BYTES_MAX, STAGED_KEY_BYTES_MAX, STAGED_MAX,
    USER_ENTRY_BYTES_MAX, USER_NAME_BYTES_MAX, USERS_MAX,
};
use crate::paxos::{Decree, read_decree, write_decree};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// The key under which an entry is kept: what the entry is about. Layouts sort first, the oldest before the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// The layout chosen for a decree, with its certificate.
    Layout(Decree, LayoutHash),
    /// A staged change, under a key that the staging code chooses: at most [`STAGED_KEY_BYTES_MAX`] bytes.
    Staged(Bytes),
    /// A node's facts about itself.
    Node(NodeId),
    /// A node's progress through ring changes ([`crate::change`]).
    Progress(NodeId),
    /// A [`user`], by name.
    User(Bytes),
    /// The setting for [`crate::notifications`].
    Notifications,
    /// The [description](crate::region::Description) of another region.
    Region(RegionId),
}

/// The content under one name. Of two entries under one name the greater wins, unless they are about a user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// When the entry was made, in the hybrid time of its node; 0 for layouts, which never change.
    pub stamp: Stamp,
    /// Breaks ties between equal stamps: the author of a staged change or, in a node's entries about itself, the random number that its
    /// process chose at startup.
    pub tie: u64,
    /// The content, which is opaque to this module.
    pub bytes: Bytes,
}

/// One line of a listing, which identifies a version of an entry in 20 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line {
    /// The hash of the entry's name.
    pub name: u64,
    pub stamp: Stamp,
    /// A hash of the whole entry.
    pub check: u32,
}

/// The entries that one node sends to the other, and those that it asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Entries that the other side lacks or has in an older version: about [`GOSSIP_BYTES_MAX`] at most. The
    /// next exchange sends the rest.
    pub send: Vec<(Name, Entry)>,
    /// Hashes of the names of entries that this side lacks or has in an older version.
    pub want: Vec<u64>,
}

/// The state that gossip reconciles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gossip {
    entries: BTreeMap<Name, Hashed>,
    sums: Sums,
    /// The number of entries of each kind, by the kind's tag.
    counts: [usize; REGION as usize + 1],
}

/// An entry with its hashes, which every comparison with a peer needs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hashed {
    entry: Entry,
    name_hash: u64,
    /// The hash of the name and the entry.
    hash: u64,
}

impl Hashed {
    fn new(name: &Name, entry: &Entry) -> Hashed {
        let mut w = Writer::with_capacity(64 + entry.bytes.len());
        write_entry(&mut w, name, entry);
        Hashed { entry: entry.clone(), name_hash: xxh3_64(&name_bytes(name)), hash: xxh3_64(w.as_slice()) }
    }

    fn line(&self) -> Line {
        Line { name: self.name_hash, stamp: self.entry.stamp, check: self.hash as u32 }
    }

    fn part(&self) -> usize {
        self.name_hash as usize % PARTS
    }

    fn is_in(&self, parts: u16) -> bool {
        parts & 1 << self.part() != 0
    }
}

/// The number of parts into which the entries are divided, by the hash of their names. Nodes list only the parts that
/// differ.
pub const PARTS: usize = 16;
/// The sum of the hashes of the entries, for each part.
pub type Sums = [u64; PARTS];

impl Gossip {
    /// Returns a state without entries.
    pub fn new() -> Gossip {
        Gossip::default()
    }

    /// Returns all entries in order of name.
    pub fn entries(&self) -> impl Iterator<Item = (&Name, &Entry)> {
        self.entries.iter().map(|(name, hashed)| (name, &hashed.entry))
    }

    pub fn get(&self, name: &Name) -> Option<&Entry> {
        self.entries.get(name).map(|hashed| &hashed.entry)
    }

    fn oldest_layout(&self) -> Option<&Name> {
        self.entries.keys().next().filter(|name| matches!(name, Name::Layout(..)))
    }

    /// Returns a stamp for a new entry under this name: `now`, or a later one if the known entry is not older than
    /// `now`. So other nodes accept the new entry even if this node has lost its disk or its clock has gone back.
    pub fn next_stamp(&self, name: &Name, now: Stamp) -> Stamp {
        self.get(name).map_or(now, |entry| now.max(Stamp(entry.stamp.0.saturating_add(1))))
    }

    /// Whether merging an entry would change the known entry under its name, and it is within the limits.
    pub fn is_newer(&self, name: &Name, entry: &Entry) -> bool {
        is_within_limits(name, entry)
            && match self.get(name) {
                Some(_) => !self.includes(name, entry),
                None => self.has_capacity(name),
            }
    }

    /// Whether this entry has been merged, or has lost to one that has.
    pub fn includes(&self, name: &Name, entry: &Entry) -> bool {
        self.get(name).is_some_and(|mine| match name {
            Name::User(_) => user::join(mine, entry) == *mine,
            _ => mine >= entry,
        })
    }

    /// Merges an entry if it is newer, and returns whether it was.
    pub fn merge_one(&mut self, name: &Name, entry: &Entry) -> bool {
        if !self.is_newer(name, entry) {
            return false;
        }
        let hashed = match (name, self.get(name)) {
            (Name::User(_), Some(mine)) => Hashed::new(name, &user::join(mine, entry)),
            _ => Hashed::new(name, entry),
        };
        self.remove(name);
        let part = &mut self.sums[hashed.part()];
        *part = part.wrapping_add(hashed.hash);
        self.counts[name.tag() as usize] += 1;
        self.entries.insert(name.clone(), hashed);
        self.forget_old_layouts();
        self.entries.contains_key(name)
    }

    /// Adds every newer entry of `other`, and returns whether there was any.
    pub fn merge(&mut self, other: &Gossip) -> bool {
        other.entries().fold(false, |changed, (name, entry)| self.merge_one(name, entry) | changed)
    }

    /// Drops an entry that is out of date, or that this node must recreate.
    pub fn forget(&mut self, name: &Name) {
        self.remove(name);
    }

    fn remove(&mut self, name: &Name) {
        if let Some(hashed) = self.entries.remove(name) {
            let part = &mut self.sums[hashed.part()];
            *part = part.wrapping_sub(hashed.hash);
            self.counts[name.tag() as usize] -= 1;
        }
    }

    fn has_capacity(&self, name: &Name) -> bool {
        let max = match name {
            // A node keeps only the latest layouts. At the limit, it rejects a layout that is older than all of them, since it would drop
            // that layout again at once.
            Name::Layout(..) if self.oldest_layout() < Some(name) => return true,
            Name::Layout(..) => CHAIN_MAX,
            Name::Staged(_) => STAGED_MAX,
            // Twice the member limit, since nodes that ask to join and nodes that have left have entries too.
            Name::Node(_) | Name::Progress(_) => 2 * MEMBERS_MAX,
            // Twice the limit that each node enforces, since several nodes may create users concurrently.
            Name::User(_) => 2 * USERS_MAX,
            Name::Notifications => 1,
            Name::Region(_) => DESCRIPTIONS_MAX,
        };
        self.counts[name.tag() as usize] < max
    }

    /// Forgets all layouts but the latest [`CHAIN_MAX`]. Nodes that received the same layouts keep the same ones, in
    /// whatever order they received them.
    fn forget_old_layouts(&mut self) {
        while self.counts[LAYOUT as usize] > CHAIN_MAX
            && let Some(oldest) = self.oldest_layout().cloned()
        {
            self.remove(&oldest);
        }
    }

    /// Returns a hash of the whole state. Two nodes that know different entries almost never have the same hash.
    pub fn digest(&self) -> u64 {
        let mut w = Writer::with_capacity(8 * PARTS);
        self.sums.iter().for_each(|&sum| w.u64(sum));
        xxh3_64(w.as_slice())
    }

    /// Whether there is a description of another region.
    pub fn has_regions(&self) -> bool {
        self.counts[REGION as usize] > 0
    }

    /// Returns a hash of the users alone, which linked regions share.
    pub fn users_digest(&self) -> u64 {
        let users = self.entries.iter().filter(|(name, _)| matches!(name, Name::User(_)));
        users.fold(0, |sum, (_, hashed)| sum.wrapping_add(hashed.hash))
    }

    /// Returns the sums of all parts.
    pub fn sums(&self) -> Sums {
        self.sums
    }

    /// Returns the parts whose sums differ from `theirs`, one bit each.
    pub fn differing(&self, theirs: &Sums) -> u16 {
        (0..PARTS).filter(|&at| self.sums[at] != theirs[at]).fold(0, |parts, at| parts | 1 << at)
    }

    pub fn listing(&self, parts: u16) -> Vec<Line> {
        self.entries.values().filter(|hashed| hashed.is_in(parts)).map(Hashed::line).collect()
    }

    /// Compares these parts with the other node's listing, and returns which entries to send to it and which to ask
    /// for.
    pub fn difference(&self, parts: u16, theirs: &[Line]) -> Difference {
        let mut theirs: BTreeMap<u64, Line> = theirs.iter().map(|line| (line.name, *line)).collect();
        let (mut send, mut want) = (Vec::new(), Vec::new());
        for (name, hashed) in self.entries.iter().filter(|(_, hashed)| hashed.is_in(parts)) {
            let mine = hashed.line();
            match theirs.remove(&mine.name) {
                Some(line) if line == mine => {}
                Some(line) => {
                    // If the stamps are equal, both sides need both entries to find the greater one. So they do for a user, since
                    // an earlier removal beats a later edit.
                    let is_user = matches!(name, Name::User(_));
                    if is_user || line.stamp <= mine.stamp {
                        send.push(name);
                    }
                    if is_user || line.stamp >= mine.stamp {
                        want.push(mine.name);
                    }
                }
                None => send.push(name),
            }
        }
        want.extend(theirs.into_keys());
        Difference { send: self.within_bytes(send.into_iter()), want }
    }

    /// Whether this node has some version of each entry in another node's listing, and no older version of a user.
    pub fn has_all_names(&self, theirs: &[Line]) -> bool {
        let latest =
            |name: &Name, entry: &Entry| if matches!(name, Name::User(_)) { entry.stamp.0 } else { u64::MAX };
        let known = BTreeMap::from_iter(
            self.entries.iter().map(|(name, mine)| (mine.name_hash, latest(name, &mine.entry))),
        );
        theirs.iter().all(|line| known.get(&line.name) >= Some(&line.stamp.0))
    }

    /// Returns the entries whose names have these hashes, as many as fit into one message.
    pub fn wanted(&self, names: &[u64]) -> Vec<(Name, Entry)> {
        let names: BTreeSet<u64> = names.iter().copied().collect();
        let wanted = self.entries.iter().filter(|(_, hashed)| names.contains(&hashed.name_hash));
        self.within_bytes(wanted.map(|(name, _)| name))
    }

    fn within_bytes<'a>(&'a self, names: impl Iterator<Item = &'a Name>) -> Vec<(Name, Entry)> {
        let mut remaining = GOSSIP_BYTES_MAX;
        let mut entries = Vec::new();
        for (name, entry) in names.filter_map(|name| Some((name, self.get(name)?))) {
            // The first entry is sent whatever its size. Otherwise an entry larger than the limit would never be sent.
            let bytes = entry_bytes(name, entry);
            if bytes > remaining && !entries.is_empty() {
                break;
            }
            remaining = remaining.saturating_sub(bytes);
            entries.push((name.clone(), entry.clone()));
        }
        entries
    }
}

impl Name {
    /// Returns the byte that names this kind of entry, on the wire and on disk.
    fn tag(&self) -> u8 {
        match self {
            Name::Layout(..) => LAYOUT,
            Name::Staged(_) => STAGED,
            Name::Node(_) => NODE,
            Name::Progress(_) => PROGRESS,
            Name::User(_) => USER,
            Name::Notifications => NOTIFICATIONS,
            Name::Region(_) => REGION,
        }
    }
}

/// Returns how many bytes an entry takes on the wire or on disk.
pub fn entry_bytes(name: &Name, entry: &Entry) -> usize {
    let mut w = Writer::with_capacity(64 + entry.bytes.len());
    write_entry(&mut w, name, entry);
    w.len()
}

/// Returns the bytes of a name, under which its entry is stored.
pub fn name_bytes(name: &Name) -> Bytes {
    let mut w = Writer::new();
    write_name(&mut w, name);
    w.into_bytes()
}

pub fn write_entry(w: &mut Writer, name: &Name, entry: &Entry) {
    write_name(w, name);
    w.u64(entry.stamp.0);
    w.u64(entry.tie);
    w.slice(&entry.bytes);
}

/// Decodes what [`write_entry`] wrote. Copies the bytes, since the entry outlives the buffer that they came in.
pub fn read_entry(r: &mut Reader<'_>) -> Result<(Name, Entry), BadBytes> {
    let name = match r.u8()? {
        LAYOUT => Name::Layout(read_decree(r)?, LayoutHash(r.u128()?)),
        STAGED => Name::Staged(Bytes::copy_from_slice(r.slice()?)),
        NODE => Name::Node(NodeId(r.u64()?)),
        PROGRESS => Name::Progress(NodeId(r.u64()?)),
        USER => Name::User(Bytes::copy_from_slice(r.slice()?)),
        NOTIFICATIONS => Name::Notifications,
        REGION => Name::Region(RegionId(r.u64()?)),
        _ => return Err(BadBytes::Malformed),
    };
    let entry = Entry { stamp: Stamp(r.u64()?), tie: r.u64()?, bytes: Bytes::copy_from_slice(r.slice()?) };
    if is_within_limits(&name, &entry) { Ok((name, entry)) } else { Err(BadBytes::Malformed) }
}

fn write_name(w: &mut Writer, name: &Name) {
    w.u8(name.tag());
    match name {
        Name::Layout(decree, hash) => {
            write_decree(w, *decree);
            w.u128(hash.0);
        }
        Name::Staged(bytes) | Name::User(bytes) => w.slice(bytes),
        Name::Node(node) | Name::Progress(node) => w.u64(node.0),
        Name::Notifications => {}
        Name::Region(region) => w.u64(region.0),
    }
}

fn is_within_limits(name: &Name, entry: &Entry) -> bool {
    match name {
        // A layout's entry also holds its certificate, which names members by 8 bytes each.
        Name::Layout(..) => entry.bytes.len() <= LAYOUT_BYTES_MAX + 16 * MEMBERS_MAX,
        Name::Staged(key) => key.len() <= STAGED_KEY_BYTES_MAX && entry.bytes.len() <= STAGED_BYTES_MAX,
        Name::Node(_) | Name::Progress(_) => entry.bytes.len() <= FACT_BYTES_MAX,
        Name::User(user) => user.len() <= USER_NAME_BYTES_MAX && entry.bytes.len() <= USER_ENTRY_BYTES_MAX,
        Name::Notifications => entry.bytes.len() <= NOTIFICATIONS_BYTES_MAX,
        Name::Region(_) => entry.bytes.len() <= DESCRIPTION_BYTES_MAX,
    }
}

const LAYOUT: u8 = 1;
const STAGED: u8 = 2;
const NODE: u8 = 3;
const PROGRESS: u8 = 4;
const USER: u8 = 6;
const NOTIFICATIONS: u8 = 7;
const REGION: u8 = 8;
