//! Merges tables on a thread that Gramme runs beside the database's own.
//!
//! The database can merge by itself, with two drawbacks: if one of its merges finds no room on the disk, the database
//! refuses all further work, and while one of its threads merges, another uses a processor for nothing. So Gramme sets
//! it to merge only when far too many tables wait ([`DATABASE_MERGES_FROM`]), and gives it one thread, which writes
//! tables out. This module does the same merges by the database's own strategy, one after the other. If a merge finds
//! no room, this module drops the merge and tries again once there is more room.
//!
//! While the disk is short of room, this module also writes out rows before the memtable is full, and merges more than
//! usual. A deleted row takes the room of its value until both meet in a merge.
//!
//! Invariant: a merge stops before it leaves less free space than `floor_bytes` of [`Space`].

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

/// What the merging thread shares with the committer and with the database.
pub(crate) struct Merging {
    pub(crate) space: Space,
    /// Whether tables may have been written since the merging thread last looked for some to merge.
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

    /// Tells the merging thread that a table was or will soon be written.
    pub(crate) fn call(&self) {
        *self.is_called.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.call_came.notify_one();
    }

    /// Whether the last merge found no room.
    pub(crate) fn waits_for_room(&self) -> bool {
        self.waits_for_room.load(Relaxed)
    }

    /// Tells the merging thread to end. It drops a merge that is under way.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Relaxed);
        self.call();
    }

    /// Waits until [`Merging::call`] is called, but at most a second. Returns whether the store is still open.
    fn wait(&self) -> bool {
        let is_called = self.is_called.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = self.call_came.wait_timeout_while(is_called, LOOK_EVERY, |is_called| !*is_called);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
        !self.is_closed.load(Relaxed)
    }

    /// Returns why a merge must stop, or `None` if it may continue.
    fn hindrance(&self) -> Option<ErrorKind> {
        if self.is_closed.load(Relaxed) {
            return Some(ErrorKind::Interrupted);
        }
        let free_bytes = self.space.free_bytes()?;
        (free_bytes < self.space.floor_bytes).then_some(ErrorKind::StorageFull)
    }
}

/// The merging thread: merges tables when there are enough, and removes the files of merged ones.
pub(crate) struct Merger {
    merging: Arc<Merging>,
    rows: Rows,
    put_off: Option<PutOff>,
    /// The range of table numbers in which a dropped merge has left unused files.
    leftovers: Option<Range<u64>>,
    thrift: Thrift,
}

/// What the merging thread does to make room on a disk that is short of it.
enum Thrift {
    /// It begins again at this time, or once this many rows were written.
    Rests(Instant, u64),
    /// It waits until the rows in memory are written out. So many rows were written before.
    WritesOut(u64),
}

/// A merge that was dropped because it lacked room or another resource, such as open files.
struct PutOff {
    lack: ErrorKind,
    since: Instant,
    /// The free bytes before it began, if it lacked room.
    free_bytes: Option<u64>,
}

impl Merger {
    pub(crate) fn new(merging: Arc<Merging>, rows: Rows) -> Merger {
        let thrift = Thrift::Rests(Instant::now(), u64::MAX);
        Merger { merging, rows, put_off: None, leftovers: None, thrift }
    }

    /// Works until the store is closed or a merge fails for good.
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

    /// Whether to try a dropped merge again: there is more free space than last time, or, if it lacked another
    /// resource, enough time has passed.
    fn may_merge(&self) -> bool {
        let Some(put_off) = &self.put_off else { return true };
        match (put_off.free_bytes, self.merging.space.free_bytes()) {
            (Some(before), Some(now)) => now >= before.saturating_add(MORE_ROOM_BYTES),
            _ => put_off.since.elapsed() >= TRY_AGAIN_AFTER,
        }
    }

    /// Merges until there is nothing more to merge, or until a merge lacks a resource.
    fn merge(&mut self) -> Result<(), Fault> {
        self.put_off = self.merge_with(Rows::merge_once)?;
        let waits = self.put_off.as_ref().is_some_and(|put_off| put_off.lack != ErrorKind::Interrupted);
        self.merging.waits_for_room.store(waits, Relaxed);
        Ok(())
    }

    /// Merges in this way until it changes nothing more, or until a merge is dropped.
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

    /// Takes a step towards more room: has the rows in memory written out, or merges all that there is room for.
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

/// Returns the kind of resource that a merge lacked, if a later try may succeed; `None` for any other error, which may
/// mean damage.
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

/// Watches the free space during merges: the database passes each row to this filter before it writes the row.
pub(crate) struct Guard(pub(crate) Arc<Merging>);

impl Factory for Guard {
    fn name(&self) -> &'static str {
        "room"
    }

    fn make_filter(&self, _: &Context) -> Box<dyn CompactionFilter> {
        // Only merges on our thread are watched. If one of the database's own merges got an error from the filter, the
        // database would refuse all further work.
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

/// The database logs this text when a merge was only put off, so that the log can distinguish it from a failure.
pub const MERGE_PUT_OFF: &str = "merging is put off";
pub(crate) const MERGING_THREAD: &str = "gramme-merge";
/// The merging thread merges new tables when there are at least this many.
pub(crate) const MERGES_FROM: u8 = 4;
/// The database merges new tables by itself when there are at least this many. At this number it slows writes down
/// anyway.
pub(crate) const DATABASE_MERGES_FROM: u8 = 30;
/// While merging waits for room, the engine refuses writes if there are at least this many new tables.
pub(crate) const NEW_TABLES_MAX: usize = 20;
/// The size of merged tables. The first level holds four of them, so that a merge of new tables needs about as much
/// room as the new tables take.
pub(crate) const TABLE_BYTES: u64 = 16 << 20;
/// The longest time after which the thread looks for tables to merge or files to remove, even without a call.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How many bytes a merge writes before it checks the free space again.
const LOOK_BYTES: usize = 4 << 20;
/// A merge that found no room is tried again when there is this much more free space.
const MORE_ROOM_BYTES: u64 = 16 << 20;
/// Making room has helped if the tables are this much smaller.
const HELP_BYTES: u64 = 1 << 20;
/// After it has helped, the thread rests for so many times as long as it took, so that most of the disk's time is left to
/// clients.
const REST_TIMES: u32 = 4;
/// How long the thread rests after it has not helped, unless this many rows are written meanwhile: a node always writes a few
/// about itself.
const REST_IN_VAIN: Duration = Duration::from_secs(60);
const ROWS_MIN: u64 = 100;
/// How long the thread waits before it tries a merge again that lacked another resource than room.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests;
