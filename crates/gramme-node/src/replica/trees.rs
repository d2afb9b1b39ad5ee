//! The Merkle trees of a shard's home partitions. A tree is updated in memory together with each record, and so are the sizes of the
//! partition's buckets. [`crate::heal::trees`] builds, compares and checkpoints them.
//!
//! Invariant: a tree is the sum of the hashes ([`merkle::Item`]) of all records of its partition in their latest state, durable or not.

use crate::by_partition::ByPartition;
use crate::env::Env;
use crate::replica::tree_state::{AuditState, Footprint, TreeState};
use crate::signal::Signal;
use crate::store::rows::{self, KIND_SIZES, KIND_TREE};
use bytes::Bytes;
use gramme_core::limits::TREE_SHARD_BYTES_MAX;
use gramme_core::merkle::{self, Tree};
use gramme_core::size::BucketSizes;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_storage::EngineError;
use std::cell::RefCell;

/// The Merkle trees of one shard.
#[derive(Default)]
pub(crate) struct Trees {
    partitions: RefCell<ByPartition<Box<TreeState>>>,
    /// Notified when a partition is added.
    pub(crate) added: Signal,
    /// Held during a scan that builds a tree.
    pub(crate) scanning: tokio::sync::Mutex<()>,
}

impl Trees {
    /// Starts maintaining the Merkle tree of a home partition, from the stored checkpoint if that is still valid.
    pub(crate) async fn watch(&self, env: &Env, partition: PartitionId) -> Result<(), EngineError> {
        let row = rows::row(partition.0, KIND_TREE, &[]);
        let stored = match env.engine().get(&row).await {
            Err(EngineError::Corrupt(_)) => Bytes::new(),
            stored => stored?.unwrap_or_default(),
        };
        let watched = match rows::decode_tree(&stored) {
            Ok(tree) => TreeState::from_checkpoint(load_sizes(env, partition, &tree).await, tree),
            Err(_) => TreeState::default(),
        };
        self.partitions.borrow_mut().insert(partition, Box::new(watched));
        self.added.notify();
        Ok(())
    }

    /// Drops the tree of a partition of which this node is no longer a home.
    pub(crate) fn unwatch(&self, partition: PartitionId) {
        self.partitions.borrow_mut().remove(partition);
    }

    /// Updates the tree and the sizes for a record that is about to change in the current batch. If that invalidates the stored checkpoint,
    /// returns the checkpoint's row with an empty value, which the caller must add to the same batch.
    pub(crate) fn changed(
        &self,
        partition: PartitionId,
        key: &Key,
        before: Footprint,
        after: Footprint,
    ) -> Option<(Bytes, Bytes)> {
        if before == after {
            return None;
        }
        let mut partitions = self.partitions.borrow_mut();
        let watched = partitions.get_mut(partition)?;
        watched.changed(key, before, after).then(|| (rows::row(partition.0, KIND_TREE, &[]), Bytes::new()))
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

    /// Returns the rows for up to `trees_max` trees whose stored checkpoint is out of date. Skips recently changed partitions, unless
    /// `even_busy` is set. The caller must add the rows to the current batch immediately, because the trees already count them as stored.
    pub(crate) fn checkpoints(&self, even_busy: bool, trees_max: usize) -> Vec<(Bytes, Bytes)> {
        let mut partitions = self.partitions.borrow_mut();
        let due = partitions.iter_mut().filter_map(|(partition, watched)| {
            let (tree, sizes) = watched.take_checkpoint(even_busy)?;
            let row = |kind| rows::row(partition.0, kind, &[]);
            let sizes = sizes.filter(|sizes| tree.keys() > 0 && !sizes.has_overflowed());
            let sizes = sizes.map(|sizes| (row(KIND_SIZES), rows::encode_sizes(tree.root(), sizes)));
            Some(sizes.into_iter().chain([(row(KIND_TREE), rows::encode_tree(tree))]))
        });
        due.take(trees_max).flatten().collect()
    }
}

/// Reads the bucket sizes that belong to a tree. Nothing ever invalidates their row, which older releases do not know. Instead it names the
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
