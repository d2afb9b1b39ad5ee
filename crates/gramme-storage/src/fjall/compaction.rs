//! Compacts fjall's tables on a thread of our own.
//!
//! fjall's built-in compaction has two drawbacks. If it runs out of disk space, fjall refuses all further work. And while one of fjall's
//! threads compacts, another spins. So Gramme gives fjall a single thread, for flushes, and lets it compact only when far too many tables
//! are waiting ([`DATABASE_L0_THRESHOLD`]). This module runs the compactions instead, one at a time, with fjall's own strategy. A
//! compaction that runs out of space is aborted, and retried once more space is free.
//!
//! A deleted row's value takes up space until a compaction merges it with its tombstone. So after many deletes, and while the disk is low on
//! space, this module also flushes the memtable early and compacts more than usual.
//!
//! Invariant: a compaction stops before free space falls below `floor_bytes` of [`Space`].

mod backlog;
mod guard;

use crate::committer::Fault;
use crate::fjall::compaction::backlog::pull_down_while_draining;
pub(crate) use crate::fjall::compaction::backlog::write_delay;
pub(crate) use crate::fjall::compaction::guard::Guard;
use crate::fjall::rows::Rows;
use crate::fjall::space::Space;
use ::fjall::{AbstractTree, LsmError};
use rustix::io::Errno;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The state that the compaction thread shares with the committer and the database.
pub(crate) struct Compaction {
    pub(crate) space: Space,
    /// The writer rotates the memtable when it is larger than this.
    pub(crate) memtable_bytes: u64,
    /// Whether tables may have been written since the compaction thread last checked.
    is_notified: Mutex<bool>,
    wakeup: Condvar,
    waits_for_space: AtomicBool,
    /// How many rows were written since the store was opened.
    pub(crate) written: AtomicU64,
    /// What the writer has appended to the value log since its garbage collector last looked.
    pub(crate) written_body_bytes: AtomicU64,
    /// The tombstones in the memtable.
    pub(crate) unflushed_removals: AtomicU64,
    /// Whether the database was opened without its flushing thread, for lack of space.
    pub(crate) is_read_only: AtomicBool,
    is_closed: AtomicBool,
}

impl Compaction {
    pub(crate) fn new(space: Space, memtable_bytes: u64) -> Compaction {
        Compaction {
            space,
            memtable_bytes,
            is_notified: Mutex::default(),
            wakeup: Condvar::new(),
            waits_for_space: AtomicBool::new(false),
            written: AtomicU64::new(0),
            written_body_bytes: AtomicU64::new(0),
            unflushed_removals: AtomicU64::new(0),
            is_read_only: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Notifies the compaction thread that a table was, or will soon be, written.
    pub(crate) fn notify(&self) {
        *self.is_notified.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.wakeup.notify_one();
    }

    /// Whether the last compaction ran out of space.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.waits_for_space.load(Relaxed)
    }

    /// Returns how many bytes may be written now.
    pub(crate) fn writable_bytes(&self, rows: &Rows) -> u64 {
        let is_backlogged = self.waits_for_space() && rows.keyspace.l0_table_count() >= L0_TABLES_MAX;
        // Any write has an oversized memtable flushed.
        let is_oversized = rows.keyspace.tree.active_memtable().size() > self.memtable_bytes;
        if is_backlogged || self.is_read_only.load(Relaxed) || is_oversized && !rows.can_flush(&self.space) {
            return 0;
        }
        self.space.available_bytes()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    /// Stops the compaction thread, aborting any compaction in progress.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.notify();
    }

    /// Waits up to a second for [`Compaction::notify`]. Returns whether the store is still open.
    fn wait(&self) -> bool {
        let is_notified = self.is_notified.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.wakeup.wait_timeout_while(is_notified, POLL_INTERVAL, |is_notified| !*is_notified);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
        !self.is_closed()
    }

    /// Returns why a compaction must stop, or `None` if it may continue.
    fn stop_reason(&self) -> Option<ErrorKind> {
        if self.is_closed() {
            return Some(ErrorKind::Interrupted);
        }
        let free_bytes = self.space.free_bytes()?;
        (free_bytes < self.space.floor_bytes).then_some(ErrorKind::StorageFull)
    }
}

/// The compaction thread: compacts tables when there are enough, and removes obsolete files.
pub(crate) struct Compactor {
    compaction: Arc<Compaction>,
    rows: Rows,
    deferred: Option<Deferred>,
    /// The range of table numbers in which an aborted compaction has left unused files.
    leftovers: Option<Range<u64>>,
    recovery: SpaceRecovery,
    purge: Purge,
}

/// The state of the compactions that follow many deletes.
enum Purge {
    PausedUntil(Instant),
    Flushing,
}

/// The state of the attempts to free space on a nearly full disk.
enum SpaceRecovery {
    /// Paused until this time, or until the count of written rows reaches this number.
    Paused(Instant, u64),
    /// Waiting for the memtable to be flushed. Carries the count of written rows before the flush.
    Flushing(u64),
}

/// A compaction that was aborted for lack of disk space or another resource, such as file descriptors.
struct Deferred {
    cause: ErrorKind,
    since: Instant,
    /// The free bytes before the compaction started, if it ran out of space.
    free_bytes: Option<u64>,
}

impl Compactor {
    pub(crate) fn new(compaction: Arc<Compaction>, rows: Rows) -> Compactor {
        let recovery = SpaceRecovery::Paused(Instant::now(), u64::MAX);
        Compactor {
            compaction,
            rows,
            deferred: None,
            leftovers: None,
            recovery,
            purge: Purge::PausedUntil(Instant::now()),
        }
    }

    /// Runs until the store is closed or a compaction fails permanently.
    pub(crate) fn run(mut self) -> Result<(), Fault> {
        while self.compaction.wait() {
            if self.compaction.is_read_only.load(Relaxed) {
                if self.rows.can_flush(&self.compaction.space) {
                    return Err(Fault(
                        "it was opened on a full disk, and needs a restart to use the space that is free now"
                            .to_owned(),
                    ));
                }
                continue;
            }
            self.leftovers = self.leftovers.take().filter(|tables| !self.rows.remove_leftovers(tables));
            if self.may_compact() {
                self.compact()?;
            }
            if self.compaction.space.is_low() {
                self.free_up_space()?;
            } else {
                self.purge_deleted()?;
            }
            self.rows.remove_obsolete_tables();
        }
        Ok(())
    }

    /// Whether a compaction may start. If the last one ran out of space, more space must be free now. If it lacked another resource, the
    /// retry delay must have passed.
    fn may_compact(&self) -> bool {
        let Some(deferred) = &self.deferred else { return true };
        match (deferred.free_bytes, self.compaction.space.free_bytes()) {
            (Some(before), Some(now)) => now >= before.saturating_add(RETRY_FREE_BYTES),
            _ => deferred.since.elapsed() >= RETRY_DELAY,
        }
    }

    /// Compacts until there is nothing left to do, or a resource runs out.
    fn compact(&mut self) -> Result<(), Fault> {
        self.deferred = self.compact_with(Rows::compact_once)?;
        let waits = self.deferred.as_ref().is_some_and(|deferred| deferred.cause != ErrorKind::Interrupted);
        self.compaction.waits_for_space.store(waits, Relaxed);
        Ok(())
    }

    /// Repeats `step` until it changes nothing, or is aborted.
    fn compact_with(
        &mut self,
        step: impl Fn(&Rows) -> Result<(), LsmError>,
    ) -> Result<Option<Deferred>, Fault> {
        loop {
            let list = self.rows.table_list();
            let deferred = self.run_step(&step)?;
            if deferred.is_some() || self.rows.table_list() == list {
                return Ok(deferred);
            }
        }
    }

    /// Runs one compaction. Returns why it was aborted, if it was.
    fn run_step(
        &mut self,
        step: impl FnOnce(&Rows) -> Result<(), LsmError>,
    ) -> Result<Option<Deferred>, Fault> {
        let (free_bytes, first_table) = (self.compaction.space.free_bytes(), self.rows.next_table());
        let Err(error) = step(&self.rows) else {
            self.rows.remove_obsolete_tables();
            return Ok(None);
        };
        let first_table = self.leftovers.take().map_or(first_table, |tables| tables.start);
        self.leftovers = Some(first_table..self.rows.next_table());
        if let Some(cause) = missing_resource(&error) {
            let free_bytes = free_bytes.filter(|_| cause == ErrorKind::StorageFull);
            return Ok(Some(Deferred { cause, since: Instant::now(), free_bytes }));
        }
        let cause = if let LsmError::Io(e) = &error { e.to_string() } else { format!("{error:?}") };
        Err(Fault(format!("compaction failed: {cause}")))
    }

    fn begin_flush(&self) -> Result<(), Fault> {
        self.rows
            .keyspace
            .rotate_memtable()
            .map(drop)
            .map_err(|e| Fault(format!("rows could not be flushed: {e:?}")))
    }

    /// Once a quarter of the tables seems deleted, flushes the memtable, and then merges all tombstones down to the last level.
    fn purge_deleted(&mut self) -> Result<(), Fault> {
        let (began, before) = (Instant::now(), self.rows.keyspace.disk_space());
        match self.purge {
            Purge::PausedUntil(until) if began < until => {}
            Purge::PausedUntil(_) => {
                let deleted = self.rows.deleted_bytes(self.compaction.unflushed_removals.load(Relaxed));
                let deleted = deleted.min(before);
                if deleted >= (before / 4).max(DELETED_BYTES_MIN)
                    && before - deleted <= self.compaction.space.available_bytes()
                {
                    self.begin_flush()?;
                    self.purge = Purge::Flushing;
                }
            }
            Purge::Flushing if self.rows.keyspace.tree.sealed_memtable_count() > 0 => {}
            Purge::Flushing => {
                self.merge_all_down()?;
                let has_paid = self.rows.keyspace.disk_space() <= before / 8 * 7;
                let factor = if has_paid { PAUSE_FACTOR } else { WASTED_PAUSE_FACTOR };
                self.purge = Purge::PausedUntil(Instant::now() + factor * began.elapsed());
            }
        }
        Ok(())
    }

    /// Merges all tables into the last level, except those that are flushed meanwhile.
    fn merge_all_down(&mut self) -> Result<(), Fault> {
        let last = self.rows.last_level();
        if self.rows.keyspace.l0_table_count() > 0
            && self.run_step(|rows| rows.drain_level_0(last))?.is_some()
        {
            return Ok(());
        }
        let mut from = 1;
        while let Some(level) = self.rows.first_level_with_tables(from..last) {
            if self.run_step(|rows| pull_down_while_draining(rows, level))?.is_some() {
                return Ok(());
            }
            from = level + 1;
        }
        self.run_step(Rows::close_level_gap).map(drop)
    }

    /// Takes one step towards freeing space: flushes the memtable, or compacts as much as the free space allows.
    fn free_up_space(&mut self) -> Result<(), Fault> {
        let written = self.compaction.written.load(Relaxed);
        match self.recovery {
            SpaceRecovery::Paused(until, rows) if Instant::now() < until && written < rows => {}
            SpaceRecovery::Paused(..) if !self.rows.can_flush(&self.compaction.space) => {}
            SpaceRecovery::Paused(..) => {
                self.begin_flush()?;
                self.recovery = SpaceRecovery::Flushing(written);
            }
            SpaceRecovery::Flushing(_) if self.rows.keyspace.tree.sealed_memtable_count() > 0 => {}
            SpaceRecovery::Flushing(rows) => {
                let (began, before) = (Instant::now(), self.rows.keyspace.disk_space());
                self.compact_with(Rows::compact_down_once)?;
                if self.rows.keyspace.disk_space() <= self.compaction.space.available_bytes() {
                    self.compact_with(Rows::compact_all)?;
                }
                self.recovery = if self.rows.keyspace.disk_space() + FREED_BYTES_MIN <= before {
                    SpaceRecovery::Paused(Instant::now() + PAUSE_FACTOR * began.elapsed(), u64::MAX)
                } else {
                    SpaceRecovery::Paused(Instant::now() + PAUSE_AFTER_FAILURE, rows + ROWS_MIN)
                };
            }
        }
        Ok(())
    }
}

/// Returns which resource a compaction lacked, if a retry may succeed. Returns `None` for any other error, which may mean damage.
fn missing_resource(error: &LsmError) -> Option<ErrorKind> {
    let LsmError::Io(error) = error else { return None };
    match error.kind() {
        ErrorKind::StorageFull
        | ErrorKind::Interrupted
        | ErrorKind::QuotaExceeded
        | ErrorKind::OutOfMemory => Some(error.kind()),
        _ => is_out_of_files(error).then_some(ErrorKind::Other),
    }
}

pub(crate) fn is_out_of_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// The error text of a deferred compaction. fjall logs it, and our logger uses it to tell a deferral from a failure.
pub const COMPACTION_DEFERRED: &str = "compaction is postponed";
pub(crate) const COMPACTION_THREAD: &str = "gramme-merge";
/// The number of level 0 tables at which our thread compacts them.
pub(crate) const L0_THRESHOLD: u8 = 4;
/// The number of level 0 tables at which the database compacts them itself. At this number writes halt anyway.
pub(crate) const DATABASE_L0_THRESHOLD: u8 = 30;
/// While compaction waits for space, the engine refuses writes at this number of level 0 tables.
const L0_TABLES_MAX: usize = 20;
/// The size of compacted tables. Level 1 holds four of them, so that compacting level 0 needs about as much space as level 0 takes.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;
/// How often the thread checks for tables to compact or files to remove, even without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A compaction that ran out of space is retried once this much more is free.
const RETRY_FREE_BYTES: u64 = 16 << 20;
/// An attempt to free space succeeds if it shrinks the tables by this much.
const FREED_BYTES_MIN: u64 = 1 << 20;
/// After a successful attempt, the thread pauses for this multiple of the time it took, to leave most of the disk's time to clients.
const PAUSE_FACTOR: u32 = 4;
/// If deletes have hidden less than it seemed, the next purge waits for this multiple of the time that this one took.
const WASTED_PAUSE_FACTOR: u32 = 50;
/// Fewer deleted bytes are not worth a purge.
const DELETED_BYTES_MIN: u64 = 8 << 20;
/// The pause after an unsuccessful attempt. It ends early once `ROWS_MIN` rows have been written. A lower threshold would not work,
/// because even an idle node writes a few rows.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);
const ROWS_MIN: u64 = 100;
/// The delay before retrying a compaction that lacked a resource other than disk space.
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
