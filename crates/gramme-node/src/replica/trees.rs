//! The Merkle trees of a shard's home partitions. A tree is updated in memory together with each record, and so are the sizes of the
//! partition's buckets. [`crate::heal::trees`] builds, compares and checkpoints them.
//!
//! Invariant: a tree is the sum of the hashes ([`merkle::Item`]) of all records of its partition in their latest state, durable or not.

use crate::by_partition::ByPartition;
use crate::env::Env;
use crate::replica::tree_journal::{Loaded, write_entry};
use crate::replica::tree_state::{AuditState, CheckpointDue, Footprint, TreeState};
use crate::signal::Signal;
use crate::store::Store;
use crate::store::rows::{self, JournalAnchor, KIND_SIZES, KIND_TREE, KIND_TREE_LINK};
use bytes::Bytes;
use gramme_core::limits::{TREE_JOURNAL_BYTES_MIN, TREE_SHARD_BYTES_MAX};
use gramme_core::merkle::{self, Tree};
use gramme_core::size::BucketSizes;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_storage::EngineError;
use std::cell::{Cell, RefCell};

/// The Merkle trees of one shard.
#[derive(Default)]
pub(crate) struct Trees {
    partitions: RefCell<ByPartition<Box<TreeState>>>,
    journal: RefCell<Loaded>,
    /// How many bytes this process had written to the journal when it last checkpointed all trees.
    truncated_at_bytes: Cell<u64>,
    /// Notified when a partition is added.
    pub(crate) added: Signal,
    /// Held during a scan that builds a tree.
    pub(crate) scanning: tokio::sync::Mutex<()>,
}

impl Trees {
    /// Reads the shard's journal, whose entries [`Trees::watch`] applies until [`Trees::end_loading`].
    pub(crate) async fn load(
        env: &Env,
        store: &Store,
        (shard, shards): (usize, usize),
    ) -> Result<Trees, EngineError> {
        let journal = Loaded::read(env, shard, shards).await?;
        store.continue_journal(shard, journal.rows.end);
        Ok(Trees { journal: journal.into(), ..Trees::default() })
    }

    pub(crate) fn end_loading(&self) {
        self.journal.borrow_mut().changes.clear();
    }

    /// Starts maintaining the Merkle tree of a home partition, from the stored checkpoint if that is still valid.
    pub(crate) async fn watch(&self, env: &Env, partition: PartitionId) -> Result<(), EngineError> {
        let read = async |kind| match env.engine().get(&rows::row(partition.0, kind, &[])).await {
            Err(EngineError::Corrupt(_)) => Ok(Some(Bytes::new())),
            stored => stored,
        };
        let (checkpoint, link) = (read(KIND_TREE).await?.unwrap_or_default(), read(KIND_TREE_LINK).await?);
        let changes = link.as_ref().map(|link| {
            let journal = &mut *self.journal.borrow_mut();
            let is_linked =
                journal.anchor.is_some() && journal.anchor == rows::decode_journal_anchor(link).ok();
            journal.changes.remove(&partition).filter(|_| is_linked)
        });
        let watched = match (rows::decode_tree(&checkpoint), changes) {
            (Ok(tree), None) => TreeState::from_checkpoint(load_sizes(env, partition, &tree).await, tree),
            (Ok(mut tree), Some(Some(changes))) => {
                let mut sizes = load_sizes(env, partition, &tree).await;
                changes.apply(&mut tree, sizes.as_mut());
                TreeState::from_journal(sizes, tree, changes.first_row)
            }
            (_, Some(_)) => TreeState::with_broken_link(),
            (Err(_), None) => TreeState::default(),
        };
        self.partitions.borrow_mut().insert(partition, Box::new(watched));
        self.added.notify();
        Ok(())
    }

    /// Drops the tree of a partition of which this node is no longer a home.
    pub(crate) fn unwatch(&self, partition: PartitionId) {
        self.partitions.borrow_mut().remove(partition);
    }

    /// Updates the tree and the sizes for the record that the caller appends or removes next. May return a row that the caller must add to
    /// the same batch: it links the checkpoint to the journal, or else clears it.
    pub(crate) fn changed(
        &self,
        store: &Store,
        (partition, key): (PartitionId, &Key),
        before: Footprint,
        after: Footprint,
    ) -> Option<(Bytes, Bytes)> {
        if before == after {
            return None;
        }
        let mut partitions = self.partitions.borrow_mut();
        let watched = partitions.get_mut(partition)?;
        watched.changed(key, before, after);
        let is_first = watched.journaled_from.is_none();
        let is_valid = watched.has_checkpoint && !(is_first && watched.has_link);
        let Some(anchor) = self.journal.borrow().anchor.filter(|_| is_valid) else {
            return std::mem::take(&mut watched.has_checkpoint)
                .then(|| (rows::row(partition.0, KIND_TREE, &[]), Bytes::new()));
        };
        let row =
            store.add_to_journal(|w| write_entry(w, (partition, key.as_bytes()), (before, after), is_first));
        is_first.then(|| {
            (watched.journaled_from, watched.has_link) = (Some(row), true);
            (rows::row(partition.0, KIND_TREE_LINK, &[]), rows::encode_journal_anchor(anchor))
        })
    }

    /// Drops a partition's tree, so that a scan rebuilds it. This is needed when an unreadable row is overwritten, because its old hash is
    /// unknown. Returns the checkpoint's row with an empty value, which the caller must add to the same batch.
    pub(crate) fn forget(&self, partition: PartitionId) -> (Bytes, Bytes) {
        self.with(partition, TreeState::forget);
        (rows::row(partition.0, KIND_TREE, &[]), Bytes::new())
    }

    /// Calls `f` with the state of a partition's tree. `None` if the shard keeps no tree for the partition.
    pub(crate) fn with<T>(&self, partition: PartitionId, f: impl FnOnce(&mut TreeState) -> T) -> Option<T> {
        self.partitions.borrow_mut().get_mut(partition).map(|state| f(state))
    }

    /// The result of the audits between this home's copy of a partition and a peer's.
    pub(crate) fn audited(&self, partition: PartitionId, peer: NodeId) -> AuditState {
        self.with(partition, |watched| watched.audits.get(&peer).copied()).flatten().unwrap_or_default()
    }

    /// Calls `f` with the tree of a partition, if it has been built.
    pub(crate) fn tree<T>(&self, partition: PartitionId, f: impl FnOnce(&Tree) -> T) -> Option<T> {
        self.with(partition, |watched| watched.tree().map(f)).flatten()
    }

    /// All partitions whose trees the shard keeps, in order.
    pub(crate) fn partitions(&self) -> Vec<PartitionId> {
        self.partitions.borrow().partitions().collect()
    }

    /// Returns the depth for a tree of `keys` keys. Limits the depth, so that all trees of the shard together take at
    /// most [`TREE_SHARD_BYTES_MAX`].
    pub(crate) fn depth_for(&self, keys: u64) -> u8 {
        let partitions = self.partitions.borrow();
        let bytes_max = TREE_SHARD_BYTES_MAX / partitions.values().count().max(1);
        let wanted = merkle::depth_for(keys);
        let fits = |depth: &u8| (16usize << (4 * u32::from(*depth))) <= bytes_max;
        (merkle::DEPTH_MIN..=wanted).rev().find(fits).unwrap_or(merkle::DEPTH_MIN)
    }

    /// Adds a partition's new checkpoint to the current batch, if one is due. Returns its size in bytes.
    pub(crate) fn checkpoint(
        &self,
        store: &Store,
        partition: PartitionId,
        due: CheckpointDue,
    ) -> Result<usize, EngineError> {
        // The tree counts a checkpoint as stored once it has made it.
        store.check()?;
        let row = |kind| rows::row(partition.0, kind, &[]);
        let new_rows = self.with(partition, |watched| {
            let (tree, sizes) = watched.take_checkpoint(due)?;
            let sizes = sizes.filter(|sizes| tree.keys() > 0 && !sizes.has_overflowed());
            let sizes = sizes.map(|sizes| (row(KIND_SIZES), Some(rows::encode_sizes(tree.root(), sizes))));
            let tree = (row(KIND_TREE), Some(rows::encode_tree(tree)));
            let link = std::mem::take(&mut watched.has_link).then(|| (row(KIND_TREE_LINK), None));
            Some(Vec::from_iter(sizes.into_iter().chain([tree]).chain(link)))
        });
        let Some(new_rows) = new_rows.flatten() else { return Ok(0) };
        let bytes = new_rows.iter().filter_map(|(_, value)| Some(value.as_ref()?.len())).sum();
        store.change_raw(new_rows).expect("the store was just checked");
        Ok(bytes)
    }

    pub(crate) fn has_journal(&self) -> bool {
        self.journal.borrow().anchor.is_some()
    }

    /// Begins a journal, unless there is one.
    pub(crate) fn open_journal(
        &self,
        env: &Env,
        store: &Store,
        (shard, shards): (usize, usize),
    ) -> Result<(), EngineError> {
        if !self.has_journal() {
            let anchor = JournalAnchor { id: env.random(), shards: shards as u64 };
            store.append_raw([(rows::journal_anchor_row(shard), rows::encode_journal_anchor(anchor))])?;
            self.journal.borrow_mut().anchor = Some(anchor);
        }
        Ok(())
    }

    /// Whether the journal has grown by as much as new checkpoints would take, or by `bytes_max`.
    pub(crate) fn is_journal_full(&self, store: &Store, bytes_max: Option<u64>) -> bool {
        let tree_bytes = || {
            self.partitions
                .borrow()
                .values()
                .filter_map(|watched| watched.tree())
                .map(Tree::bytes)
                .sum::<usize>()
        };
        let bytes = self.journal.borrow().bytes + store.journal_end().1 - self.truncated_at_bytes.get();
        bytes >= bytes_max.unwrap_or_else(|| TREE_JOURNAL_BYTES_MIN.max(tree_bytes() as u64))
    }

    /// Counts the journal as empty, because all trees are about to be checkpointed.
    pub(crate) fn restart_count(&self, store: &Store) {
        self.journal.borrow_mut().bytes = 0;
        self.truncated_at_bytes.set(store.journal_end().1);
    }

    /// Removes some of the journal's rows that no checkpoint needs. Returns whether there were any.
    pub(crate) fn truncate_journal(&self, store: &Store, shard: usize) -> Result<bool, EngineError> {
        let ((next, _), journal) = (store.journal_end(), &mut *self.journal.borrow_mut());
        let needed = self.partitions.borrow().values().filter_map(|watched| watched.journaled_from).min();
        let removed =
            journal.rows.start..needed.unwrap_or(next).min(journal.rows.start + ROWS_REMOVED_AT_ONCE);
        if removed.is_empty() {
            return Ok(false);
        }
        store.change_raw(removed.clone().map(|number| (rows::journal_row(shard, number), None)))?;
        journal.rows.start = removed.end;
        Ok(true)
    }
}

const ROWS_REMOVED_AT_ONCE: u64 = 1024;

/// Reads the bucket sizes that belong to a tree. Nothing ever invalidates their row. Instead it names the
/// root of its tree, and the same root means the same sizes ([`gramme_core::size`]).
async fn load_sizes(env: &Env, partition: PartitionId, tree: &Tree) -> Option<BucketSizes> {
    if tree.keys() == 0 {
        return Some(BucketSizes::default());
    }
    // If the row cannot be read, a scan counts again.
    let stored = env.engine().get(&rows::row(partition.0, KIND_SIZES, &[])).await.ok()??;
    let (root, sizes) = rows::decode_sizes(&stored).ok()?;
    (root == tree.root()).then_some(sizes)
}
