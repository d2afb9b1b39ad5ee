//! Slows writes down while flushes or compactions are behind, and halts them if that is not enough.

use super::{COMPACTION_THREAD, DATABASE_L0_THRESHOLD, L0_THRESHOLD};
use crate::fjall::rows::Rows;
use ::fjall::{AbstractTree, LsmError, OwnedWriteBatch, PersistMode};
use std::thread;
use std::time::Duration;

/// Writes are delayed from this number of level 0 tables on.
const DELAYED_FROM_TABLES: usize = 10;
/// The write rate at that number. It halves with every two further tables.
const DELAYED_BYTES_PER_SECOND: f64 = 32e6;
/// The longest delay of one group, well below the timeouts of requests.
const DELAY_MAX: Duration = Duration::from_millis(400);
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);
/// Writes halt at this number of level 0 runs, or of memtables that wait for their flush.
const HALTED_FROM_RUNS: usize = DATABASE_L0_THRESHOLD as usize;
const HALTED_FROM_MEMTABLES: usize = 4;

impl Rows {
    /// Commits a batch, and waits while writes are halted. fjall's own halt would never end once its flushing thread has failed.
    pub(crate) fn commit(&self, batch: OwnedWriteBatch) -> Result<(), ::fjall::Error> {
        batch.commit()?;
        let tree = &self.keyspace.tree;
        while tree.l0_run_count() >= HALTED_FROM_RUNS || tree.sealed_memtable_count() >= HALTED_FROM_MEMTABLES
        {
            thread::sleep(DRAIN_INTERVAL);
            // This fails after a failure in the background.
            self.database.persist(PersistMode::Buffer)?;
        }
        Ok(())
    }
}

/// Returns how long a group of this size should wait, so that writes slow down to the pace of compaction.
pub(crate) fn write_delay(l0_tables: usize, bytes: usize) -> Duration {
    let Some(excess) = l0_tables.checked_sub(DELAYED_FROM_TABLES) else { return Duration::ZERO };
    let seconds = bytes as f64 / DELAYED_BYTES_PER_SECOND * (excess.min(64) as f64 / 2.0).exp2();
    Duration::from_secs_f64(seconds.min(DELAY_MAX.as_secs_f64()))
}

/// Merges a level into the next, which may take minutes, on a second thread. This thread compacts level 0 meanwhile.
pub(super) fn pull_down_while_draining(rows: &Rows, level: u8) -> Result<(), LsmError> {
    thread::scope(|scope| {
        let merge = thread::Builder::new().name(COMPACTION_THREAD.to_owned());
        let Ok(merge) = merge.spawn_scoped(scope, || rows.pull_down(level)) else {
            return rows.pull_down(level);
        };
        while !merge.is_finished() {
            thread::sleep(DRAIN_INTERVAL);
            if rows.keyspace.l0_table_count() >= L0_THRESHOLD.into() {
                rows.drain_level_0(level)?;
                rows.remove_obsolete_tables();
            }
        }
        merge.join().unwrap_or(Err(LsmError::Unrecoverable))
    })
}
