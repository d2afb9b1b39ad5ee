//! Compacts the tables of the database's keyspace, and removes the files of obsolete tables.
//!
//! This module uses hidden parts of fjall's API, so Cargo.toml pins fjall's version.

use crate::fjall::compaction::{L0_THRESHOLD, TABLE_BYTES};
use crate::fjall::rows::Rows;
use ::fjall::{AbstractTree, LsmError};
use lsm_tree::compaction::{CompactionStrategy, Leveled, MoveDown, PullDown};
use std::collections::HashSet;
use std::fs;
use std::io::ErrorKind;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

impl Rows {
    /// Returns the id of the current list of tables. It changes whenever a table is added or removed.
    pub(crate) fn table_list(&self) -> u64 {
        self.keyspace.tree.current_version().id()
    }

    pub(crate) fn next_table(&self) -> u64 {
        self.keyspace.tree.next_table_id()
    }

    /// Compacts the tables that the database's own strategy chooses, if any. After an error all tables are unchanged, but unused files of
    /// new tables may remain.
    pub(crate) fn compact_once(&self) -> Result<(), LsmError> {
        self.compact_by(
            Leveled::default().with_l0_threshold(L0_THRESHOLD).with_table_target_size(TABLE_BYTES),
        )
    }

    /// Like [`Rows::compact_once`], but pushes nearly all rows down to the last level, where each is stored only once.
    pub(crate) fn compact_down_once(&self) -> Result<(), LsmError> {
        let levels = Leveled::default().with_l0_threshold(1).with_level_ratio_policy(vec![1.0]);
        self.compact_by(levels.with_table_target_size(TABLE_BYTES / 4))
    }

    /// Runs a major compaction, unless each row is already stored only once. It needs as much free space as all rows take.
    pub(crate) fn compact_all(&self) -> Result<(), LsmError> {
        if self.keyspace.tree.current_version().iter_levels().filter(|level| !level.is_empty()).count() < 2 {
            return Ok(());
        }
        let compact = || self.keyspace.tree.major_compact(TABLE_BYTES, self.gc_watermark());
        catch_unwind(AssertUnwindSafe(compact)).unwrap_or(Err(LsmError::Unrecoverable))
    }

    /// Merges all tables of a level below level 0 into the next level that has any. In the last level, tombstones and the rows below them
    /// vanish.
    pub(crate) fn pull_down(&self, level: u8) -> Result<(), LsmError> {
        let last = self.last_level();
        self.compact_by(PullDown(level, self.first_level_with_tables(level + 1..last).unwrap_or(last)))
    }

    /// Merges level 0 into a level above `busy`, so that the levels from there on can be compacted meanwhile.
    pub(crate) fn drain_level_0(&self, busy: u8) -> Result<(), LsmError> {
        match self.first_level_with_tables(1..busy).unwrap_or(busy - 1) {
            0 => Ok(()),
            level => self.compact_by(PullDown(0, level)),
        }
    }

    /// If only one level between the first and the last has tables, moves them to the lowest of these levels. Otherwise leveled compaction
    /// would fill all levels in between.
    pub(crate) fn close_level_gap(&self) -> Result<(), LsmError> {
        let lowest = self.last_level() - 1;
        match self.first_level_with_tables(1..lowest) {
            Some(level) if self.first_level_with_tables(level + 1..lowest + 1).is_none() => {
                self.compact_by(MoveDown(level, lowest))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn first_level_with_tables(&self, mut levels: Range<u8>) -> Option<u8> {
        let version = self.keyspace.tree.current_version();
        levels.find(|&level| version.level(level.into()).is_some_and(|level| !level.is_empty()))
    }

    pub(crate) fn last_level(&self) -> u8 {
        self.keyspace.tree.current_version().level_count() as u8 - 1
    }

    /// Estimates the bytes that tombstones hide in the tables, as if all rows had the same size.
    pub(crate) fn deleted_bytes(&self, unflushed_removals: u64) -> u64 {
        let version = self.keyspace.tree.current_version();
        let above_last = version.iter_levels().take(self.last_level().into());
        let tables = above_last.flat_map(|level| level.iter()).flat_map(|run| run.iter());
        let tombstones = unflushed_removals + tables.map(|table| table.tombstone_count()).sum::<u64>();
        let rows = version.iter_tables().map(|table| table.metadata.item_count - table.tombstone_count());
        let rows = rows.sum::<u64>().max(1);
        self.keyspace.disk_space() / rows * tombstones.min(rows)
    }

    fn compact_by(&self, strategy: impl CompactionStrategy + 'static) -> Result<(), LsmError> {
        let compact = || self.keyspace.tree.compact(Arc::new(strategy), self.gc_watermark());
        catch_unwind(AssertUnwindSafe(compact)).unwrap_or(Err(LsmError::Unrecoverable))
    }

    /// The sequence number below which no snapshot needs older rows.
    fn gc_watermark(&self) -> u64 {
        self.database.supervisor.snapshot_tracker.get_seqno_safe_to_gc()
    }

    /// Removes the files of compacted tables. fjall keeps old lists of tables, and their files, for snapshots that may still be open. It
    /// garbage-collects them on only two occasions: when a memtable is full, which never happens on an idle node, and after every
    /// [`SNAPSHOTS_PER_GC`] closed snapshots. So this function opens and closes that many snapshots.
    pub(crate) fn remove_obsolete_tables(&self) {
        let tree = &self.keyspace.tree;
        if tree.version_free_list_len() == 0 {
            return;
        }
        for _ in 0..SNAPSHOTS_PER_GC {
            drop(self.database.snapshot());
        }
        // If a file cannot be removed, the next call tries again a second later.
        let _ = tree.get_version_history_lock().maintenance(self.keyspace.path(), self.gc_watermark());
    }

    /// Removes the unused files that an aborted compaction left in this range of table numbers, and returns whether all are gone. It
    /// removes none while the database itself is compacting.
    pub(crate) fn remove_leftovers(&self, numbers: &Range<u64>) -> bool {
        let tree = &self.keyspace.tree;
        // The lock prevents a flush, whose new file would look unused.
        let _no_flush = tree.get_flush_lock();
        if self.database.active_compactions() > 0 {
            return false;
        }
        let in_use: HashSet<u64> = tree.current_version().iter_tables().map(|table| table.id()).collect();
        let directory = self.keyspace.path().join("tables");
        let mut is_done = true;
        for number in numbers.clone().filter(|number| !in_use.contains(number)) {
            if let Err(e) = fs::remove_file(directory.join(number.to_string())) {
                is_done &= e.kind() == ErrorKind::NotFound;
            }
        }
        is_done
    }
}

/// After this many closed snapshots, fjall checks which old lists of tables it still needs: see `close_raw` in its
/// `snapshot_tracker.rs`.
const SNAPSHOTS_PER_GC: usize = 10_000;
