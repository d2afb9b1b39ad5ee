//! Writes the committer's batches to the database.

use crate::committer::{Fault, Log, NotAppended};
use crate::engine::{Batch, Change};
use crate::fjall::FjallOptions;
use crate::fjall::compaction::{Compaction, L0_TABLES_MAX};
use crate::fjall::rows::Rows;
use ::fjall::{AbstractTree, LsmError, OwnedWriteBatch, PersistMode, Slice};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The committer's write handle to the database.
pub(crate) struct Writer {
    rows: Rows,
    compaction: Arc<Compaction>,
    /// The writer rotates the memtable when it is larger than this.
    memtable_bytes: u64,
    /// The size of the memtable after the last append.
    written_bytes: u64,
    /// Until a body is stored apart, no change needs to look for one.
    may_have_bodies: bool,
}

impl Writer {
    pub(crate) fn new(rows: Rows, compaction: Arc<Compaction>, options: &FjallOptions) -> Writer {
        let may_have_bodies = catch_unwind(AssertUnwindSafe(|| rows.may_have_bodies())).unwrap_or(true);
        Writer { rows, compaction, memtable_bytes: options.memtable_bytes, written_bytes: 0, may_have_bodies }
    }

    /// Rotates the memtable if it is too large. fjall leaves rotation to its one worker thread, and sends that thread another request after
    /// every batch until the rotation is done. So while the thread is busy with a flush, the memtable and the request queue would both grow
    /// without limit.
    fn bound_memtable(&mut self) -> Result<(), ::fjall::Error> {
        let before =
            std::mem::replace(&mut self.written_bytes, self.rows.keyspace.tree.active_memtable().size());
        if self.written_bytes < before {
            self.compaction.unflushed_removals.store(0, Relaxed);
            self.compaction.notify();
        }
        if before > self.memtable_bytes && self.written_bytes > before {
            self.rows.keyspace.rotate_memtable()?;
        }
        Ok(())
    }
}

impl Log for Writer {
    fn available_bytes(&mut self, bytes: usize) -> usize {
        let is_backlogged =
            self.compaction.waits_for_space() && self.rows.keyspace.l0_table_count() >= L0_TABLES_MAX;
        // Any write has an oversized memtable flushed.
        let is_oversized = self.rows.keyspace.tree.active_memtable().size() > self.memtable_bytes;
        if is_backlogged
            || self.compaction.is_read_only.load(Relaxed)
            || is_oversized && !self.rows.can_flush(&self.compaction.space)
        {
            return 0;
        }
        usize::try_from(self.compaction.space.available_bytes())
            .map_or(bytes, |available| available.min(bytes))
    }

    fn is_low_on_space(&mut self) -> bool {
        self.compaction.space.is_low()
    }

    fn space_bytes(&mut self) -> Option<u64> {
        self.compaction.space.total_bytes(self.rows.keyspace.disk_space())
    }

    /// Appends the changes as one fjall batch.
    fn append(&mut self, batches: &[&Batch]) -> Result<(), NotAppended> {
        let changes = last_changes(batches);
        self.compaction.written.fetch_add(changes.len() as u64, Relaxed);
        let mut rows = OwnedWriteBatch::with_capacity(self.rows.database.clone(), changes.len());
        for change in changes {
            if self.rows.insert_apart(&mut rows, change) {
                self.may_have_bodies = true;
                continue;
            }
            if self.may_have_bodies {
                self.compaction
                    .removed_body_bytes
                    .fetch_add(self.rows.remove_body(&mut rows, change.key()), Relaxed);
            }
            match change {
                Change::Set(key, value) => {
                    rows.insert(&self.rows.keyspace, Slice::from(key.clone()), Slice::from(value.clone()));
                }
                Change::Remove(key) => {
                    self.compaction.unflushed_removals.fetch_add(1, Relaxed);
                    rows.remove(&self.rows.keyspace, Slice::from(key.clone()));
                }
            }
        }
        // After a write that ran out of space, the database accepts no more: half a group may be in its journal.
        let appended = rows.commit().and_then(|()| self.bound_memtable());
        appended.map_err(|e| NotAppended::Fault(write_fault(&e)))
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.rows.database.persist(PersistMode::SyncData).map_err(|e| write_fault(&e))
    }

    /// Checks whether the database has failed in the background, which it reports only on a write. Also publishes a new sequence number,
    /// because fjall removes compacted tables only after the sequence number has moved past theirs.
    fn maintain(&mut self, _: impl Fn() -> bool) -> Result<(), Fault> {
        self.rows.database.persist(PersistMode::Buffer).map_err(|e| write_fault(&e))?;
        let supervisor = &self.rows.database.supervisor;
        supervisor.snapshot_tracker.publish(supervisor.seqno.next());
        Ok(())
    }

    /// Excludes the journals, which duplicate the rows and are preallocated.
    fn stored_bytes(&mut self) -> u64 {
        self.rows.keyspace.disk_space() + self.written_bytes
    }
}

/// Returns the last change of each key. All rows of one fjall batch share a sequence number, so fjall leaves the result undefined if a
/// batch changes a key twice.
fn last_changes<'a>(batches: &[&'a Batch]) -> Vec<&'a Change> {
    let mut changes: Vec<&Change> = batches.iter().flat_map(|batch| &batch.changes).collect();
    // Reverse before the stable sort, so that each key's latest change comes first and is kept.
    changes.reverse();
    changes.sort_by(|a, b| a.key().cmp(b.key()));
    changes.dedup_by(|later, first| later.key() == first.key());
    changes
}

fn write_fault(error: &::fjall::Error) -> Fault {
    Fault(match error {
        ::fjall::Error::Poisoned => {
            "a table could not be written in the background: the log says why".to_owned()
        }
        ::fjall::Error::Io(e) | ::fjall::Error::Storage(LsmError::Io(e)) => e.to_string(),
        other => format!("{other:?}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_changes_of_one_key_only_the_last_is_handed_over() {
        let mut first = Batch::new();
        first.set(&b"\0\x01b"[..], &b"1"[..]);
        first.set(&b"\0\x01a"[..], &b"1"[..]);
        first.remove(&b"\0\x01b"[..]);
        let mut second = Batch::new();
        second.set(&b"\0\x01a"[..], &b"2"[..]);
        second.set(&b"\0\x01c"[..], &b"2"[..]);
        let mut expected = Batch::new();
        expected.set(&b"\0\x01a"[..], &b"2"[..]);
        expected.remove(&b"\0\x01b"[..]);
        expected.set(&b"\0\x01c"[..], &b"2"[..]);
        let last: Vec<Change> = last_changes(&[&first, &second]).into_iter().cloned().collect();
        assert_eq!(last, expected.changes);
    }
}
