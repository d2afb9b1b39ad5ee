//! A Merkle tree over one partition's records. Two replicas use it to find where their records differ without listing them all (the paper,
//! 4.7).
//!
//! A key's *item* is a hash of the key, the dots of its siblings in order, and their checksums. A leaf is the XOR of the items of its keys,
//! and an inner node is the XOR of its sixteen children. So changing a record costs two XORs, and the order of changes does not matter.
//! Only the leaves are stored. A tree can be folded to a smaller depth: replicas whose trees differ in depth compare them at the smaller
//! one.
//!
//! An item does not include the record's clock: replicas strip clocks at different times, and readers see only siblings. So the tree also
//! reveals differences that clocks do not, for example when one replica has removed the duplicate of a retried write, or a disk has
//! silently lost a sibling.
//!
//! The tree shows in which leaves two replicas differ, but not *what* differs.

use crate::codec::{BadBytes, Reader, RecordPeek, Writer};
use crate::id::{Dot, Key};
use crate::record::{Content, Record};
use alloc::vec;
use alloc::vec::Vec;
use core::iter;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

/// Children of a node.
pub const FAN_OUT: usize = 16;
/// The greatest depth: 65,536 leaves, 1 MiB.
pub const DEPTH_MAX: u8 = 4;
/// The least depth: 256 leaves, 4 KiB. A tree without keys takes no memory for leaves.
pub const DEPTH_MIN: u8 = 2;
/// The most keys per leaf. A tree with more should be one level deeper.
pub const KEYS_PER_LEAF: u64 = 64;

/// The hash that a key contributes to its leaf; 0 stands for no key.
pub type Item = u128;

/// Returns the item of a key's record. A record without a value counts as no record, because replicas remove tombstones
/// at different moments.
pub fn item(key: &Key, record: &Record) -> Item {
    let siblings = record.siblings();
    if siblings.iter().all(|sibling| sibling.content == Content::Tombstone) {
        return 0;
    }
    item_of(key, siblings.iter().map(|sibling| (sibling.dot, sibling.checksum)))
}

/// Returns the item of a key whose record has one sibling.
pub fn item_of_one(key: &Key, record: &RecordPeek<'_>) -> Item {
    if record.value.is_none() { 0 } else { item_of(key, iter::once((record.dot, record.checksum))) }
}

fn item_of(key: &Key, siblings: impl ExactSizeIterator<Item = (Dot, u64)>) -> Item {
    let key = key.as_bytes();
    let len = 4 + key.len() + 24 * siblings.len();
    // Each write computes two items, so short keys avoid an allocation.
    let (mut short, mut long) = ([0; 256], Vec::new());
    let bytes = if len <= short.len() {
        &mut short[..len]
    } else {
        long.resize(len, 0);
        &mut long[..]
    };
    let mut at = 0;
    let mut add = |part: &[u8]| {
        bytes[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    };
    add(&(key.len() as u32).to_le_bytes());
    add(key);
    for (dot, checksum) in siblings {
        add(&dot.incarnation.0.to_le_bytes());
        add(&dot.n.to_le_bytes());
        add(&checksum.to_le_bytes());
    }
    // 0 stands for no key, so the item of a key that is there must not be 0.
    xxh3_128(bytes).max(1)
}

/// Returns the leaf of a key in a tree of this depth. Leaves use another hash than the ring, since the keys of one
/// partition share the top bits of their positions on the ring.
pub fn leaf_of(key: &[u8], depth: u8) -> u32 {
    (xxh3_64_with_seed(key, LEAF_SEED) >> (64 - 4 * u32::from(depth))) as u32
}

/// Returns the least depth at which a tree with this many keys has at most [`KEYS_PER_LEAF`] per leaf on average, or [`DEPTH_MAX`].
pub fn depth_for(keys: u64) -> u8 {
    let enough = |depth: &u8| keys <= KEYS_PER_LEAF << (4 * u32::from(*depth));
    (DEPTH_MIN..DEPTH_MAX).find(enough).unwrap_or(DEPTH_MAX)
}

/// The Merkle tree of one partition.
#[derive(Clone, Debug)]
pub struct Tree {
    depth: u8,
    keys: u64,
    /// Empty until the tree gets its first key.
    leaves: Vec<Item>,
}

impl Tree {
    /// Returns an empty tree. The depth is clamped to [`DEPTH_MIN`]`..=`[`DEPTH_MAX`].
    pub const fn new(depth: u8) -> Tree {
        let depth = if depth < DEPTH_MIN { DEPTH_MIN } else { depth };
        let depth = if depth > DEPTH_MAX { DEPTH_MAX } else { depth };
        Tree { depth, keys: 0, leaves: Vec::new() }
    }

    /// Returns the number of levels below the root.
    pub fn depth(&self) -> u8 {
        self.depth
    }

    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Replaces a key's item `before` by `after`, since the key's record has changed.
    pub fn change(&mut self, key: &[u8], before: Item, after: Item) {
        if before != after {
            self.change_leaf(
                leaf_of(key, DEPTH_MAX) as u16,
                before ^ after,
                i64::from(before == 0) - i64::from(after == 0),
            );
        }
    }

    /// XORs `difference` into a leaf, which is numbered as in a tree of [`DEPTH_MAX`], and adds to the number of keys.
    pub fn change_leaf(&mut self, leaf: u16, difference: Item, keys: i64) {
        if self.leaves.is_empty() {
            self.leaves = vec![0; leaves_at(self.depth)];
        }
        self.leaves[usize::from(leaf) >> (4 * (DEPTH_MAX - self.depth))] ^= difference;
        self.keys = self.keys.saturating_add_signed(keys);
    }

    /// Returns the memory that the leaves take.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.leaves[..])
    }

    /// Returns a tree of the same keys that is no deeper than `depth`.
    pub fn folded(&self, depth: u8) -> Tree {
        let mut tree = Tree { keys: self.keys, ..Tree::new(depth.min(self.depth)) };
        if !self.leaves.is_empty() {
            let width = leaves_at(self.depth - tree.depth);
            tree.leaves = self.leaves.chunks(width).map(xor).collect();
        }
        tree
    }

    /// Returns the XOR of all items.
    pub fn root(&self) -> Item {
        xor(&self.leaves)
    }

    /// Returns the sixteen children of a node, or `None` if it has none. The root is at level 0.
    pub fn children(&self, level: u8, node: u32) -> Option<[Item; FAN_OUT]> {
        if level >= self.depth || node as usize >= leaves_at(level) {
            return None;
        }
        let mut children = [0; FAN_OUT];
        if !self.leaves.is_empty() {
            let width = leaves_at(self.depth - level - 1);
            let first = node as usize * FAN_OUT * width;
            for (child, leaves) in children.iter_mut().zip(self.leaves[first..].chunks(width)) {
                *child = xor(leaves);
            }
        }
        Some(children)
    }

    /// Returns which children of these nodes differ from `theirs`, as nodes of the next level, in order. `theirs` are
    /// the peer's children of the same nodes, one after the other. Returns `None` if `theirs` does not fit these
    /// nodes.
    pub fn differing(&self, level: u8, nodes: &[u32], theirs: &[Item]) -> Option<Vec<u32>> {
        if theirs.len() != nodes.len() * FAN_OUT {
            return None;
        }
        let mut differing = Vec::new();
        for (&node, theirs) in nodes.iter().zip(theirs.chunks(FAN_OUT)) {
            let mine = self.children(level, node)?;
            let differs = (0u32..).zip(mine.iter().zip(theirs)).filter(|(_, (mine, theirs))| mine != theirs);
            differing.extend(differs.map(|(at, _)| node * FAN_OUT as u32 + at));
        }
        Some(differing)
    }

    /// Whether a key's leaf is the same in both trees, which must have the same depth.
    pub fn agrees_on(&self, other: &Tree, key: &[u8]) -> bool {
        assert!(self.depth == other.depth, "trees are folded to the same depth before they are compared");
        let leaf = |tree: &Tree| tree.leaves.get(leaf_of(key, self.depth) as usize).copied().unwrap_or(0);
        leaf(self) == leaf(other)
    }

    /// Returns the leaves, or none if all of them are empty.
    fn nonempty_leaves(&self) -> &[Item] {
        if self.leaves.iter().all(|leaf| *leaf == 0) { &[] } else { &self.leaves }
    }
}

/// A tree that was emptied equals a new one.
impl PartialEq for Tree {
    fn eq(&self, other: &Tree) -> bool {
        (self.depth, self.keys, self.nonempty_leaves()) == (other.depth, other.keys, other.nonempty_leaves())
    }
}

impl Eq for Tree {}

/// Appends a tree. An empty leaf takes only one bit.
pub fn write_tree(w: &mut Writer, tree: &Tree) {
    w.u8(tree.depth);
    w.varint(tree.keys);
    w.u8(u8::from(!tree.nonempty_leaves().is_empty()));
    for leaves in tree.nonempty_leaves().chunks(8) {
        let bitmap = leaves.iter().enumerate().fold(0, |bits, (at, leaf)| bits | u8::from(*leaf != 0) << at);
        w.u8(bitmap);
        leaves.iter().filter(|leaf| **leaf != 0).for_each(|leaf| w.u128(*leaf));
    }
}

/// Decodes what [`write_tree`] wrote.
pub fn read_tree(r: &mut Reader<'_>) -> Result<Tree, BadBytes> {
    let depth = r.u8()?;
    if !(DEPTH_MIN..=DEPTH_MAX).contains(&depth) {
        return Err(BadBytes::Malformed);
    }
    let mut tree = Tree { keys: r.varint()?, ..Tree::new(depth) };
    if !r.flag()? {
        return Ok(tree);
    }
    // Every leaf takes at least a bit, so a shorter input is refused before it makes the reader allocate memory.
    if r.remaining() < leaves_at(depth) / 8 {
        return Err(BadBytes::Malformed);
    }
    tree.leaves = Vec::with_capacity(leaves_at(depth));
    for _ in 0..leaves_at(depth) / 8 {
        let bitmap = r.u8()?;
        for at in 0..8 {
            tree.leaves.push(if bitmap >> at & 1 == 1 { r.u128()? } else { 0 });
        }
    }
    Ok(tree)
}

fn leaves_at(depth: u8) -> usize {
    1 << (4 * u32::from(depth))
}

fn xor(items: &[Item]) -> Item {
    items.iter().fold(0, |all, item| all ^ item)
}

/// An arbitrary number. All nodes must use the same one, or their trees would differ.
const LEAF_SEED: u64 = 0x6772_616d_6d65_0001;
