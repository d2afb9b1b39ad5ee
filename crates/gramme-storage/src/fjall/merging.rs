//! Compacts fjall's tables on a thread of our own.
//!
//! The database's built-in compaction has two drawbacks: if it runs out of disk space, the database refuses all further work, and while one
//! of its threads compacts, another spins. So Gramme lets it compact only when far too many tables are waiting ([`DATABASE_L0_THRESHOLD`]),
//! and gives it one thread, for flushes. This module runs the same compactions with the database's own strategy, one at a time. If one runs
//! out of space, it is aborted, and retried once more space is free.
//!
//! While the disk is low on space, this module also flushes the memtable early and compacts more than usual, because a deleted row's value
//! takes up space until a compaction merges it with its tombstone.
//!
//! Invariant: a compaction stops before free space falls below `floor_bytes` of [`Space`].

use crate::committer::Fault;
use crate::fjall::rows::Rows;
use crate::fjall::space::Space;
use ::fjall::compaction::filter::{
    CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
};
use ::fjall::{AbstractTree, LsmError};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The state that the compaction thread shares with the committer and the database.
pub(crate) struct Merging {
    pub(crate) space: Space,
    /// Whether tables may have been written since the compaction thread last checked.
    is_called: Mutex<bool>,
    call_came: Condvar,
    waits_for_room: AtomicBool,
    /// How many rows were written since the store was opened.
    pub(crate) written: AtomicU64,
    is_closed: AtomicBool,
}

impl Merging {
    pub(crate) fn new(space: Space) -> Merging {
        Merging {
            space,
            is_called: Mutex::default(),
            call_came: Condvar::new(),
            waits_for_room: AtomicBool::new(false),
            written: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Notifies the compaction thread that a table was, or will soon be, written.
    pub(crate) fn call(&self) {
        *self.is_called.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.call_came.notify_one();
    }

    /// Whether the last compaction ran out of space.
    pub(crate) fn waits_for_room(&self) -> bool {
        self.waits_for_room.load(Relaxed)
    }

    /// Stops the compaction thread, aborting any compaction in progress.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.call();
    }

    /// Waits up to a second for [`Compaction::notify`]. Returns whether the store is still open.
    fn wait(&self) -> bool {
        let is_called = self.is_called.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.call_came.wait_timeout_while(is_called, LOOK_EVERY, |is_called| !*is_called);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
        !self.is_closed.load(Relaxed)
    }

    /// Returns why a compaction must stop, or `None` if it may continue.
    fn hindrance(&self) -> Option<ErrorKind> {
        if self.is_closed.load(Relaxed) {
            return Some(ErrorKind::Interrupted);
        }
        let free_bytes = self.space.free_bytes()?;
        (free_bytes < self.space.floor_bytes).then_some(ErrorKind::StorageFull)
    }
}

/// The compaction thread: compacts tables when there are enough, and removes obsolete files.
pub(crate) struct Merger {
    merging: Arc<Merging>,
    rows: Rows,
    put_off: Option<PutOff>,
    /// The range of table numbers in which an aborted compaction has left unused files.
    leftovers: Option<Range<u64>>,
    thrift: Thrift,
}

/// The state of the attempts to free space on a nearly full disk.
enum Thrift {
    /// Paused until this time, or until the count of written rows reaches this number.
    Rests(Instant, u64),
    /// Waiting for the memtable to be flushed. Carries the count of written rows before the flush.
    WritesOut(u64),
}

/// A compaction that was aborted for lack of disk space or another resource, such as file descriptors.
struct PutOff {
    lack: ErrorKind,
    since: Instant,
    /// The free bytes before it started, if it ran out of space.
    free_bytes: Option<u64>,
}

impl Merger {
    pub(crate) fn new(merging: Arc<Merging>, rows: Rows) -> Merger {
        let thrift = Thrift::Rests(Instant::now(), u64::MAX);
        Merger { merging, rows, put_off: None, leftovers: None, thrift }
    }

    /// Runs until the store is closed or a compaction fails permanently.
    pub(crate) fn run(mut self) -> Result<(), Fault> {
        while self.merging.wait() {
            self.leftovers = self.leftovers.take().filter(|tables| !self.rows.remove_leftovers(tables));
            if self.may_merge() {
                self.merge()?;
            }
            if self.merging.space.is_short() {
                self.make_room()?;
            }
            self.rows.let_go_of_merged_tables();
        }
        Ok(())
    }

    /// Whether a compaction may start. After an aborted one there must be more free space than last time or, if it lacked another resource,
    /// enough time must have passed.
    fn may_merge(&self) -> bool {
        let Some(put_off) = &self.put_off else { return true };
        match (put_off.free_bytes, self.merging.space.free_bytes()) {
            (Some(before), Some(now)) => now >= before.saturating_add(MORE_ROOM_BYTES),
            _ => put_off.since.elapsed() >= TRY_AGAIN_AFTER,
        }
    }

    /// Compacts until there is nothing left to do, or a resource runs out.
    fn merge(&mut self) -> Result<(), Fault> {
        self.put_off = self.merge_with(Rows::merge_once)?;
        let waits = self.put_off.as_ref().is_some_and(|put_off| put_off.lack != ErrorKind::Interrupted);
        self.merging.waits_for_room.store(waits, Relaxed);
        Ok(())
    }

    /// Repeats `step` until it changes nothing, or is aborted.
    fn merge_with(&mut self, merge: fn(&Rows) -> Result<(), LsmError>) -> Result<Option<PutOff>, Fault> {
        loop {
            let free_bytes = self.merging.space.free_bytes();
            let (list, first_table) = (self.rows.table_list(), self.rows.next_table());
            let Err(error) = merge(&self.rows) else {
                if self.rows.table_list() == list {
                    return Ok(None);
                }
                self.rows.let_go_of_merged_tables();
                continue;
            };
            let first_table = self.leftovers.take().map_or(first_table, |tables| tables.start);
            self.leftovers = Some(first_table..self.rows.next_table());
            if let Some(lack) = lack(&error) {
                let free_bytes = free_bytes.filter(|_| lack == ErrorKind::StorageFull);
                return Ok(Some(PutOff { lack, since: Instant::now(), free_bytes }));
            }
            let cause = if let LsmError::Io(e) = &error { e.to_string() } else { format!("{error:?}") };
            return Err(Fault(format!("tables could not be merged: {cause}")));
        }
    }

    /// Takes one step towards freeing space: flushes the memtable, or compacts as much as the free space allows.
    fn make_room(&mut self) -> Result<(), Fault> {
        let written = self.merging.written.load(Relaxed);
        match self.thrift {
            Thrift::Rests(until, rows) if Instant::now() < until && written < rows => {}
            Thrift::Rests(..) => {
                let begun = self.rows.keyspace.rotate_memtable();
                begun.map_err(|e| Fault(format!("rows could not be written out: {e:?}")))?;
                self.thrift = Thrift::WritesOut(written);
            }
            Thrift::WritesOut(_) if self.rows.keyspace.tree.sealed_memtable_count() > 0 => {}
            Thrift::WritesOut(rows) => {
                let (began, before) = (Instant::now(), self.rows.keyspace.disk_space());
                self.merge_with(Rows::merge_down_once)?;
                if self.rows.keyspace.disk_space() <= self.merging.space.room() {
                    self.merge_with(Rows::merge_all)?;
                }
                self.thrift = if self.rows.keyspace.disk_space() + HELP_BYTES <= before {
                    Thrift::Rests(Instant::now() + REST_TIMES * began.elapsed(), u64::MAX)
                } else {
                    Thrift::Rests(Instant::now() + REST_IN_VAIN, rows + ROWS_MIN)
                };
            }
        }
        Ok(())
    }
}

/// Returns which resource a compaction lacked, if a retry may succeed. Returns `None` for any other error, which may mean damage.
fn lack(error: &LsmError) -> Option<ErrorKind> {
    let LsmError::Io(error) = error else { return None };
    let is_out_of_files = [rustix::io::Errno::MFILE, rustix::io::Errno::NFILE]
        .iter()
        .any(|errno| error.raw_os_error() == Some(errno.raw_os_error()));
    match error.kind() {
        ErrorKind::StorageFull
        | ErrorKind::Interrupted
        | ErrorKind::QuotaExceeded
        | ErrorKind::OutOfMemory => Some(error.kind()),
        _ => is_out_of_files.then_some(ErrorKind::Other),
    }
}

/// Watches the free space during compactions: the database passes each row to this filter before writing it.
pub(crate) struct Guard(pub(crate) Arc<Merging>);

impl Factory for Guard {
    fn name(&self) -> &'static str {
        "room"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        // Watch only compactions on our own thread. If one of the database's compactions got an error from the filter, the database would
        // refuse all further work.
        let is_ours = thread::current().name() == Some(MERGING_THREAD);
        Box::new(Watch { merging: is_ours.then(|| self.0.clone()), bytes: LOOK_BYTES })
    }
}

struct Watch {
    merging: Option<Arc<Merging>>,
    /// Bytes written since the free space was last checked.
    bytes: usize,
}

impl CompactionFilter for Watch {
    fn filter_item(&mut self, row: ItemAccessor<'_>, _: &Context) -> CompactionFilterResult {
        let Some(merging) = &self.merging else { return Ok(Verdict::Keep) };
        self.bytes += row.key().len() + row.value()?.len();
        if self.bytes >= LOOK_BYTES {
            self.bytes = 0;
            if let Some(kind) = merging.hindrance() {
                return Err(io::Error::new(kind, MERGE_PUT_OFF).into());
            }
        }
        Ok(Verdict::Keep)
    }
}

/// The database logs this text when a compaction was only deferred, so that our log can distinguish it from a failure.
pub const MERGE_PUT_OFF: &str = "merging is put off";
pub(crate) const MERGING_THREAD: &str = "gramme-merge";
/// The number of level 0 tables at which our thread compacts them.
pub(crate) const MERGES_FROM: u8 = 4;
/// The number of level 0 tables at which the database compacts them itself. At this number it throttles writes anyway.
pub(crate) const DATABASE_MERGES_FROM: u8 = 30;
/// While compaction waits for space, the engine refuses writes at this number of level 0 tables.
pub(crate) const NEW_TABLES_MAX: usize = 20;
/// The size of compacted tables. Level 1 holds four of them, so that compacting level 0 needs about as much space as level 0 takes.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;
/// How often the thread checks for tables to compact or files to remove, even without a notification.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many bytes a compaction writes between checks of the free space.
const LOOK_BYTES: usize = 4 << 20;
/// A compaction that ran out of space is retried once this much more is free.
const MORE_ROOM_BYTES: u64 = 16 << 20;
/// An attempt to free space succeeds if it shrinks the tables by this much.
const HELP_BYTES: u64 = 1 << 20;
/// After a successful attempt, the thread pauses for this multiple of the time it took, to leave most of the disk's time to clients.
const REST_TIMES: u32 = 4;
/// The pause after an unsuccessful attempt. It ends early after `ROWS_MIN` written rows (a node always writes a few of its own).
const REST_IN_VAIN: Duration = Duration::from_secs(60);
const ROWS_MIN: u64 = 100;
/// The delay before retrying a compaction that lacked a resource other than disk space.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
