//! Keeps a Merkle tree for each replica of this shard, updates it on every write, and compares it with the other homes every few minutes
//! (the paper, 4.7; `docs/protocol/repair.md#anti-entropy`). Seen clocks find writes that a replica never received. Trees find the rest: a
//! record that a disk has silently lost, a sibling that only one home has removed, or a corrupt value.
//!
//! The shard builds a tree by scanning the partition once, page by page ([`scan`]), and then updates it in memory together with each
//! record. To survive a restart, the tree is saved in a row, the *checkpoint*, once the partition has been idle for a while. The
//! partition's next write clears that row in the same batch, so a non-empty checkpoint is valid after any crash. A partition without one is
//! scanned again. A log position could not replace checkpoints, because an engine need not have a log that can be replayed.
//!
//! Invariant: a tree is the XOR of the hashes ([`gramme_core::merkle::Item`]) of all records of its partition in their latest state,
//! durable or not. A wrong tree costs extra work, but cannot hide a difference forever, because the scrub rebuilds every tree and compares
//! it with the old one.
//!
//! A tree only shows which keys differ. The homes then read the records of these keys, and merge and verify them like
//! any other records from a peer.

pub(crate) mod audit;
pub(super) mod queue;
pub(crate) mod repair;
pub(crate) mod roots;
pub(crate) mod scan;

use crate::heal::runner::{Step, Task};
use crate::heal::{Healer, scrub};
use futures_util::future::{FutureExt, join};
use gramme_core::limits::TREE_CHECKPOINT_MS;
use std::time::Duration;

/// Starts the tasks of a shard that build, scrub, checkpoint and compare Merkle trees.
pub(crate) fn begin(node: &Healer) {
    let env = &node.env;
    env.spawn("trees", join(scan::run_loop(node.clone()), scrub::run_loop(node.clone())).map(drop));
    env.spawn("checkpoints", checkpoint_loop(node.clone()));
    env.spawn("audits", audit::run_loop(node.clone()));
}

/// Checkpoints all trees on a clean shutdown, so that the next start need not scan the partitions.
pub(crate) fn checkpoint_all(node: &Healer) {
    let rows = node.trees.checkpoints(true, usize::MAX);
    // If the store refuses, the next start builds the trees again.
    let _ = node.store.append_raw(rows);
}

async fn checkpoint_loop(node: Healer) {
    let wait =
        async || node.env.sleep_until(node.env.now() + Duration::from_millis(TREE_CHECKPOINT_MS)).await;
    let step = async |()| {
        // Stores only a few checkpoints at a time, since they share a batch with writes that clients wait for.
        let rows = node.trees.checkpoints(false, CHECKPOINTS_MAX);
        // If the store refuses, the next start builds the trees again.
        if rows.is_empty() || node.store.append_raw(rows).is_ok() { Step::DONE } else { Step::Postponed }
    };
    Task::new("checkpoints").run(&node, wait, step).await;
}

const CHECKPOINTS_MAX: usize = 64;
