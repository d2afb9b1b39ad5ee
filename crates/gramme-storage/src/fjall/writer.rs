//! Writes the committer's batches to the database.

use crate::committer::{Fault, Log, NotAppended};
use crate::directory::is_out_of_space;
use crate::engine::{Batch, Change};
use crate::fjall::bodies::files::Appender;
use crate::fjall::bodies::{Locator, split};
use crate::fjall::compaction::{Compaction, is_out_of_files, write_delay};
use crate::fjall::rows::Rows;
use ::fjall::{AbstractTree, LsmError, OwnedWriteBatch, PersistMode, Slice};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The committer's write handle to the database.
pub(crate) struct Writer {
    rows: Rows,
    compaction: Arc<Compaction>,
    /// The size of the memtable after the last append.
    written_bytes: u64,
}

impl Writer {
    pub(crate) fn new(rows: Rows, compaction: Arc<Compaction>) -> Writer {
        Writer { rows, compaction, written_bytes: 0 }
    }

    /// Slows down while compaction is behind. If that waits for space instead, it needs the deletes.
    fn wait_for_compaction(&self, changes: &[&Change]) {
        let table_bytes = |change: &&Change| match change {
            Change::Set(key, value) => key.len() + split(change).map_or(value.len(), |(head, _)| head.len()),
            Change::Remove(key) => key.len(),
        };
        let tables = self.rows.keyspace.l0_table_count();
        if !self.compaction.waits_for_space() {
            std::thread::sleep(write_delay(tables, changes.iter().map(table_bytes).sum()));
        }
    }

    /// Makes the large bodies among these changes durable, and returns their locators in order. If there is no file descriptor for a new
    /// file, it returns none, and the bodies stay with their heads.
    fn write_bodies(&self, file: &mut Appender, changes: &[&Change]) -> Result<Vec<Locator>, NotAppended> {
        let bodies: Vec<&[u8]> = changes.iter().filter_map(|change| Some(split(change)?.1)).collect();
        if bodies.is_empty() {
            return Ok(Vec::new());
        }
        self.compaction
            .written_body_bytes
            .fetch_add(bodies.iter().map(|body| body.len() as u64).sum(), Relaxed);
        match file.append(&self.rows.value_log, &bodies) {
            Err(e) if is_out_of_space(&e) => Err(NotAppended::NoSpace),
            Err(e) if is_out_of_files(&e) => Ok(Vec::new()),
            locators => locators
                .and_then(|locators| file.sync().map(|()| locators))
                .map_err(|e| NotAppended::Fault(Fault(e.to_string()))),
        }
    }

    /// Adds the rows to a batch that give a key another body in the value log, or none.
    fn replace_body(&self, batch: &mut OwnedWriteBatch, key: &[u8], new: Option<Locator>) {
        let old = self.rows.locator(key);
        if new.is_some() || old != Ok(None) {
            // Damage must not stop the write that repairs it.
            let old = old.ok().flatten();
            old.into_iter().for_each(|old| self.rows.value_log.release(old));
            self.rows.replace_locator(batch, key, old, new);
        }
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
        if before > self.compaction.memtable_bytes && self.written_bytes > before {
            self.rows.keyspace.rotate_memtable()?;
        }
        Ok(())
    }
}

impl Log for Writer {
    fn available_bytes(&mut self, bytes: usize) -> usize {
        usize::try_from(self.compaction.writable_bytes(&self.rows))
            .map_or(bytes, |writable| writable.min(bytes))
    }

    fn is_low_on_space(&mut self) -> bool {
        self.compaction.space.is_low()
    }

    fn space_bytes(&mut self) -> Option<u64> {
        self.compaction.space.total_bytes(self.rows.disk_bytes())
    }

    /// Appends the changes as one fjall batch.
    fn append(&mut self, batches: &[&Batch]) -> Result<(), NotAppended> {
        let changes = last_changes(batches);
        self.compaction.written.fetch_add(changes.len() as u64, Relaxed);
        self.wait_for_compaction(&changes);
        let value_log = self.rows.value_log.clone();
        let mut file = value_log.lock_for_write();
        let mut locators = self.write_bodies(&mut file, &changes)?.into_iter();
        let may_have_bodies = !value_log.is_empty();
        let mut rows = OwnedWriteBatch::with_capacity(self.rows.database.clone(), changes.len());
        for change in changes {
            let (head, locator) = split(change).and_then(|(head, _)| Some((head, locators.next()?))).unzip();
            if may_have_bodies {
                self.replace_body(&mut rows, change.key(), locator);
            }
            match change {
                Change::Set(key, value) => {
                    let value = head.map_or_else(|| Slice::from(value.clone()), Slice::from);
                    rows.insert(&self.rows.keyspace, Slice::from(key.clone()), value);
                }
                Change::Remove(key) => {
                    self.compaction.unflushed_removals.fetch_add(1, Relaxed);
                    rows.remove(&self.rows.keyspace, Slice::from(key.clone()));
                }
            }
        }
        // After a write that ran out of space, the database accepts no more: half a group may be in its journal.
        let appended = self.rows.commit(rows).and_then(|()| self.bound_memtable());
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
        self.rows.disk_bytes() + self.written_bytes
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

pub(super) fn write_fault(error: &::fjall::Error) -> Fault {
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
