//! Keeps level 0 from growing to the size at which fjall stops all writes until a compaction ends.

use super::{COMPACTION_THREAD, L0_THRESHOLD};
use crate::fjall::rows::Rows;
use ::fjall::LsmError;
use std::thread;
use std::time::Duration;

/// Writes are delayed from this number of level 0 tables on.
const DELAYED_FROM_TABLES: usize = 10;
/// The write rate at that number. It halves with every two further tables.
const DELAYED_BYTES_PER_SECOND: f64 = 32e6;
/// The longest delay of one group, well below the timeouts of requests.
const DELAY_MAX: Duration = Duration::from_millis(400);
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);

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
