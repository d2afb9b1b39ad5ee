//! The Merkle tree of one partition, which every write updates, and a second tree that a scan builds from the stored rows.
//!
//! The scan reads the rows from the engine page by page, while writes continue. A write to a key that the scan has passed updates the new
//! tree immediately. A write to a key ahead of the scan marks it as *touched*: its new hash is recorded, and overrides the one in the page.
//! So the new tree reflects all writes, however long the scan takes.
//!
//! The sizes of the partition's buckets are updated and scanned in the same way, together with the tree.

use crate::env::Mono;
use bytes::Bytes;
use gramme_core::codec::RecordPeek;
use gramme_core::merkle::{self, DEPTH_MAX, Item, Tree};
use gramme_core::size::{BucketSizes, Size};
use gramme_core::{Key, NodeId, Record};
use std::collections::BTreeMap;

/// The Merkle tree of one partition, with the state of its scans and audits.
#[derive(Default)]
pub(crate) struct TreeState {
    tree: Option<Tree>,
    /// `None` until a scan has read all rows, unless the checkpoint had the sizes.
    sizes: Option<BucketSizes>,
    scan: Option<Scanning>,
    /// Whether the stored checkpoint equals `tree` and `sizes`.
    checkpointed: bool,
    /// Whether a checkpoint is stored, equal or not. A change must clear it, or be added to the journal.
    pub(super) has_checkpoint: bool,
    /// Whether the row that links the checkpoint to a journal may be stored.
    pub(super) has_link: bool,
    /// The first row of the journal that the checkpoint needs, if it needs any.
    pub(super) journaled_from: Option<u64>,
    /// Whether a scan has replaced the tree or the sizes since the checkpoint.
    is_rebuilt: bool,
    dirty: bool,
    /// Whether the tree is older than this process or the last refill, so that it may count rows that the disk has lost.
    may_count_lost_rows: bool,
    /// The result of the audits with each other home.
    pub(crate) audits: BTreeMap<NodeId, AuditState>,
    /// When the last scan of the whole partition ended.
    pub(crate) scanned_at: Option<Mono>,
    /// Whether a full scan has been requested.
    pub(crate) scan_wanted: bool,
    /// The number of rows in the last scan that could not be read or whose values fail their checksums.
    pub(crate) corrupt: u64,
    /// How many scans built a tree, or sizes, that differed from the incrementally updated ones.
    pub(crate) mismatches: u64,
}

/// How this home's copy of a partition compares with another home's.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AuditState {
    /// When the two copies were last found equal, or made equal.
    pub(crate) verified_at: Option<Mono>,
    /// The time since which audits have left some differences unrepaired. `None` if no differences remain.
    pub(crate) differs_since: Option<Mono>,
}

/// Which of the trees that differ from their checkpoint get a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckpointDue {
    /// Those that have none, or one that may be wrong.
    Missing,
    /// Those that have not changed since this was last asked.
    Idle,
    All,
}

/// What one record adds to its partition's tree and to its bucket's size. The default is that of no record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    pub(super) item: Item,
    pub(super) size: Size,
}

impl Footprint {
    /// `encoded` is `record` as it is stored.
    pub(crate) fn from_record(key: &Key, record: &Record, encoded: &[u8]) -> Footprint {
        Footprint { item: merkle::item(key, record), size: Size::from_record(key, record, encoded) }
    }

    /// `record` must not be a summary.
    #[inline]
    pub(super) fn from_peek(key: &Key, record: &RecordPeek<'_>) -> Footprint {
        Footprint { item: merkle::item_of_one(key, record), size: Size::from_peek(key, record) }
    }
}

struct Scanning {
    tree: Tree,
    sizes: BucketSizes,
    /// The last key that the scan has added to the new tree.
    cursor: Option<Bytes>,
    touched: BTreeMap<Bytes, Footprint>,
}

impl Scanning {
    fn change(&mut self, key: &[u8], before: Footprint, after: Footprint) {
        self.tree.change(key, before.item, after.item);
        self.sizes.change(key, before.size, after.size);
    }
}

impl TreeState {
    /// Starts from a checkpoint. If that has no sizes, requests a scan.
    pub(crate) fn from_checkpoint(sizes: Option<BucketSizes>, tree: Tree) -> TreeState {
        let (may_count_lost_rows, tree, scan_wanted) = (tree.keys() > 0, Some(tree), sizes.is_none());
        TreeState {
            may_count_lost_rows,
            tree,
            sizes,
            checkpointed: true,
            has_checkpoint: true,
            scan_wanted,
            ..TreeState::default()
        }
    }

    /// Starts from a checkpoint to which the journal has been applied from this row on.
    pub(super) fn from_journal(sizes: Option<BucketSizes>, tree: Tree, first_row: u64) -> TreeState {
        let state = TreeState::from_checkpoint(sizes, tree);
        TreeState { checkpointed: false, has_link: true, journaled_from: Some(first_row), ..state }
    }

    /// Starts without a tree, beside a checkpoint whose journal is lost.
    pub(super) fn with_broken_link() -> TreeState {
        TreeState { has_checkpoint: true, has_link: true, ..TreeState::default() }
    }

    /// The sizes of the partition's buckets, if they have been counted.
    pub(crate) fn sizes(&self) -> Option<&BucketSizes> {
        self.sizes.as_ref()
    }

    /// The tree, if it has been built.
    pub(crate) fn tree(&self) -> Option<&Tree> {
        self.tree.as_ref()
    }

    /// The root, if it proves that this home has the same values as another home with that root.
    pub(crate) fn proven_root(&self) -> Option<Item> {
        self.tree.as_ref().filter(|_| !self.may_count_lost_rows && self.corrupt == 0).map(Tree::root)
    }

    /// Notes that the disk may have lost rows.
    pub(crate) fn suspect_loss(&mut self) {
        self.may_count_lost_rows |=
            self.keys_scanned() > 0 || self.tree.as_ref().is_some_and(|tree| tree.keys() > 0);
    }

    /// Updates the trees and sizes for a key that has changed.
    pub(crate) fn changed(&mut self, key: &Key, before: Footprint, after: Footprint) {
        if let Some(tree) = &mut self.tree {
            tree.change(key.as_bytes(), before.item, after.item);
            self.dirty = true;
        }
        if let Some(sizes) = &mut self.sizes {
            sizes.change(key.as_bytes(), before.size, after.size);
        }
        if let Some(scan) = &mut self.scan {
            if scan.cursor.as_ref().is_some_and(|cursor| key.as_bytes() <= &cursor[..]) {
                scan.change(key.as_bytes(), before, after);
            } else {
                scan.touched.insert(Bytes::copy_from_slice(key.as_bytes()), after);
            }
        }
        self.checkpointed = false;
    }

    /// Drops a tree that may be wrong. The next scan builds it again.
    pub(crate) fn forget(&mut self) {
        (self.tree, self.sizes, self.scan) = (None, None, None);
        (self.checkpointed, self.has_checkpoint, self.journaled_from) = (false, false, None);
    }

    /// Drops sizes that may be wrong, and requests a scan that counts them again.
    pub(crate) fn recount(&mut self) {
        (self.sizes, self.scan, self.scan_wanted) = (None, None, true);
    }

    /// Returns the tree and the sizes if they should be checkpointed, and then counts them as stored.
    pub(crate) fn take_checkpoint(&mut self, due: CheckpointDue) -> Option<(&Tree, Option<&BucketSizes>)> {
        let is_due = match due {
            CheckpointDue::Missing => {
                !self.has_checkpoint || self.is_rebuilt || self.has_link && self.journaled_from.is_none()
            }
            CheckpointDue::Idle => !std::mem::take(&mut self.dirty),
            CheckpointDue::All => true,
        };
        let tree = self.tree.as_ref().filter(|_| !self.checkpointed && is_due)?;
        (self.checkpointed, self.has_checkpoint, self.is_rebuilt, self.journaled_from) =
            (true, true, false, None);
        Some((tree, self.sizes.as_ref()))
    }

    /// Begins a scan with an empty new tree.
    pub(crate) fn begin_scan(&mut self) {
        let (tree, sizes) = (Tree::new(DEPTH_MAX), BucketSizes::default());
        self.scan = Some(Scanning { tree, sizes, cursor: None, touched: BTreeMap::new() });
    }

    /// Prepares for the next page by forgetting the touched keys. The caller must then wait until all earlier writes
    /// are durable, so that the page shows them.
    pub(crate) fn begin_page(&mut self) {
        if let Some(scan) = &mut self.scan {
            scan.touched.clear();
        }
    }

    /// Adds a page to the new tree. `items` has the footprints of all keys after the previous page, up to and including
    /// `last`, in key order. `last` is `None` for the last page.
    pub(crate) fn add_page(&mut self, items: &[(Bytes, Footprint)], last: Option<Bytes>) {
        let Some(scan) = &mut self.scan else { return };
        let within = |key: &Bytes| last.as_ref().is_none_or(|last| key <= last);
        let touched = std::mem::take(&mut scan.touched);
        for (key, scanned) in items {
            scan.change(key, Footprint::default(), touched.get(key).copied().unwrap_or(*scanned));
        }
        let is_in_page = |key: &Bytes| items.binary_search_by(|item| item.0.cmp(key)).is_ok();
        for (key, item) in &touched {
            if within(key) && !is_in_page(key) {
                scan.change(key, Footprint::default(), *item);
            }
        }
        // Touched keys after `last` need no work here, since a later page shows them.
        scan.cursor = last;
    }

    /// Ends a scan after its last page. The new tree, folded to `depth`, replaces the old one, unless some rows were unreadable
    /// (`is_intact` is `false`) and an old tree exists. The new sizes are used only if all rows were readable. Returns whether the two
    /// trees differed.
    pub(crate) fn end_scan(&mut self, depth: u8, now: Mono, is_intact: bool) -> bool {
        let Some(scan) = self.scan.take() else { return false };
        (self.scanned_at, self.scan_wanted) = (Some(now), false);
        if !is_intact && self.tree.is_some() {
            return false;
        }
        let built = scan.tree.folded(depth);
        let differed = self.tree.as_ref().is_some_and(|old| {
            let depth = old.depth().min(built.depth());
            old.folded(depth) != built.folded(depth)
        });
        if differed || self.tree.as_ref().is_none_or(|old| old.depth() != built.depth()) {
            (self.tree, self.checkpointed, self.is_rebuilt) = (Some(built), false, true);
        }
        let mut sizes_differed = false;
        if is_intact && self.sizes.as_ref() != Some(&scan.sizes) {
            sizes_differed = self.sizes.as_ref().is_some_and(|old| !old.has_overflowed());
            (self.sizes, self.checkpointed, self.is_rebuilt) = (Some(scan.sizes), false, true);
        }
        self.mismatches += u64::from(differed || sizes_differed);
        differed
    }

    /// The number of keys in the new tree so far.
    pub(crate) fn keys_scanned(&self) -> u64 {
        self.scan.as_ref().map_or(0, |scan| scan.tree.keys())
    }

    /// Drops the new tree of a scan that failed.
    pub(crate) fn scan_failed(&mut self) {
        self.scan = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a crash would bring back a tree that lacks the next write.
    #[test]
    fn the_checkpoint_of_a_tree_that_a_scan_has_replaced_is_not_forgotten() {
        let mut state = TreeState::from_checkpoint(Some(BucketSizes::default()), Tree::new(3));
        state.begin_scan();
        state.add_page(&[], None);
        state.end_scan(2, Mono(0), true);
        let written = Footprint { item: 7, size: Size { keys: 1, deleted_last: 0, bytes: 2 } };
        state.changed(&Key::new("b", b"k").expect("a valid key"), Footprint::default(), written);
        assert!(state.has_checkpoint && state.take_checkpoint(CheckpointDue::All).is_some());
    }
}
