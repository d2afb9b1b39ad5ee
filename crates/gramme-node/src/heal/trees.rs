//! Keeps a hash tree over every home partition of this shard, updates it with each write and compares it with the other
//! homes every few minutes (the paper, 4.7; `docs/protocol.md#anti-entropy`). Seen clocks find what a replica never
//! received. Trees find what clocks cannot show: a record that a disk lost without an error, a sibling that was removed
//! at one home only, a value whose stored bytes have changed.
//!
//! When a record changes, its partition's tree is updated in memory in the same step. The shard first builds the tree
//! by reading the partition once, a page at a time ([`scan`]). To have the tree after a restart, the shard stores the
//! tree in a row, the *checkpoint*, when the partition has had no writes for a while. The partition's next write
//! empties that row in its own batch. So after any crash, a checkpoint that is not empty is valid. A partition without
//! a valid checkpoint is read again. A position in the engine's log could not replace checkpoints: the engine promises
//! no log that can be read from a position.
//!
//! Invariant: a tree is the sum of the hashes ([`gramme_core::merkle::Item`]) of all records of its partition, in their
//! latest state, also if that is not yet durable. If a tree is ever wrong, that costs extra work but hides no
//! difference: the slow scrub builds every tree anew and compares.
//!
//! A tree only shows which keys differ. The homes then read the records of these keys, and merge and verify them like
//! any other records from a peer.

pub(crate) mod audit;
pub(crate) mod repair;
pub(crate) mod roots;
pub(crate) mod scan;

use crate::shard::Node;
use gramme_core::limits::TREE_CHECKPOINT_MS;
use std::time::Duration;

/// Starts the tasks of a shard that build, store and compare hash trees.
pub(crate) fn begin(node: &Node) {
    let env = &node.0.env;
    env.spawn("trees", scan::for_ever(node.clone()));
    env.spawn("checkpoints", checkpoint_for_ever(node.clone()));
    env.spawn("audits", audit::for_ever(node.clone()));
}

/// Stores all trees as checkpoints when the node is shut down normally, so that its next start need not read the
/// partitions.
pub(crate) fn checkpoint_all(node: &Node) {
    let rows = node.0.trees.checkpoints(true, usize::MAX);
    // If the store refuses, the next start builds the trees again.
    let _ = node.0.store.append_plain(rows);
}

async fn checkpoint_for_ever(node: Node) {
    let env = node.0.env.clone();
    while node.0.store.broken().is_none() {
        env.sleep_until(env.now() + Duration::from_millis(TREE_CHECKPOINT_MS)).await;
        // Stores only a few checkpoints at a time, since they share a batch with writes that clients wait for.
        let rows = node.0.trees.checkpoints(false, CHECKPOINTS_MAX);
        if !rows.is_empty() {
            // If the store refuses, the next start builds the trees again.
            let _ = node.0.store.append_plain(rows);
        }
    }
}

const CHECKPOINTS_MAX: usize = 64;
