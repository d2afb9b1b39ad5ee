//! Saves the Merkle trees of a shard, so that a restart need not rebuild them, and truncates their journal.

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::replica::CheckpointDue;
use gramme_core::limits::TREE_CHECKPOINT_MS;
use gramme_storage::EngineError;
use std::time::Duration;

/// Checkpoints all trees on a clean shutdown, so that the next start reads no journal.
pub(crate) fn checkpoint_all(node: &Healer) {
    for partition in node.trees.partitions() {
        // If the store refuses, the next start has the older checkpoint, and its journal.
        let _ = node.trees.checkpoint(&node.store, partition, CheckpointDue::All);
    }
}

pub(super) async fn run_loop(node: Healer) {
    let mut idle_checked_at = node.env.now();
    let step = async || {
        let checks_idle = node.env.now().since(idle_checked_at) >= Duration::from_millis(TREE_CHECKPOINT_MS);
        idle_checked_at = if checks_idle { node.env.now() } else { idle_checked_at };
        if checkpoint(&node, checks_idle).await.is_ok() { Step::DONE } else { Step::Postponed }
    };
    Task::new("checkpoints").every(&node, POLL_INTERVAL_MS, step).await;
}

async fn checkpoint(node: &Healer, checks_idle: bool) -> Result<(), EngineError> {
    let (trees, store) = (&node.trees, &node.store);
    if node.keeps_journals() {
        trees.open_journal(&node.env, store, (node.options.shard, node.options.shards))?;
    }
    let due = match trees.has_journal() {
        true if trees.is_journal_full(store, node.options.upkeep.tree_journal_bytes_max) => {
            CheckpointDue::All
        }
        _ if checks_idle => CheckpointDue::Idle,
        true => CheckpointDue::Missing,
        false => return Ok(()),
    };
    if due == CheckpointDue::All {
        store.check()?;
        trees.restart_count(store);
    }
    let mut unsynced_bytes = 0;
    for partition in trees.partitions() {
        unsynced_bytes += trees.checkpoint(store, partition, due)?;
        if unsynced_bytes >= BATCH_BYTES {
            unsynced_bytes = 0;
            store.wait_all().await?;
        }
    }
    while due != CheckpointDue::Missing && trees.truncate_journal(store, node.options.shard)? {
        store.wait_all().await?;
    }
    Ok(())
}

const POLL_INTERVAL_MS: u64 = 1000;
/// Checkpoints share their batches with writes that clients wait for.
const BATCH_BYTES: usize = 256 << 10;
