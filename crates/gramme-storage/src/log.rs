//! The log engine: rows in append-only files, with an in-memory index of all keys.
//!
//! A write costs one append and its share of a sync. A read costs one index lookup and one file read. In return, the keys must fit into
//! memory (otherwise use [`crate::fjall`]). This is the design of Riak's Bitcask, with two changes: the keys are ordered, and one log holds
//! all partitions.
//!
//! | module | purpose |
//! |---|---|
//! | `segments`, `format` | the log's segment files and spare files, and their byte format |
//! | `index`, `key` | the location of each key's latest value |
//! | `writer` | appends the clients' writes, and the records that compaction moves |
//! | `compact`, `moves` | compaction, which frees the space of overwritten rows, and its queue to the writer |
//! | `read` | reads rows and pages |
//! | `find`, `recover` | find the log's files and rebuild the index at startup |
//! | `manifest` | explains the gaps between segments |
//! | `hint` | hint files: keys without values, for a fast start |
//! | `group_reader` | iterates over a segment's commit groups |
//! | `salvage`, `sectors`, `loss` | recover from damaged groups and sectors, and report lost rows |
//! | `disk`, `brittle` | the file system interface, and an in-memory disk for simulators |
//!
//! Invariant: a key's last record in the log is its current state. So a record is moved only if the index still points to it, and a removal
//! record stays in the log as long as any older segment does.

#[cfg(any(test, feature = "brittle"))]
mod brittle;
mod compact;
#[cfg(test)]
mod damaged;
mod disk;
mod find;
mod format;
mod group_reader;
mod hint;
mod index;
mod loss;
mod manifest;
mod moves;
mod read;
mod recover;
mod salvage;
mod sectors;
mod segments;
mod writer;

use crate::committer::Fault;
pub use crate::directory::OpenError;
use crate::directory::{Directory, Kind, io_error, sync_directory};
use crate::disk_engine::{Closing, DiskEngine, Opened};
use crate::engine::EngineError;
#[cfg(any(test, feature = "brittle"))]
pub use brittle::BrittleLog;
use bytes::Bytes;
use disk::Disk;
use index::Index;
use loss::Losses;
use moves::Moves;
use recover::Refusal;
use segments::{Segments, Sizes};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

/// The directory of a store, and how much disk and how many threads it may use.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The store's directory; created if it does not exist. Nothing else may live in it.
    pub path: PathBuf,
    /// The most reads that run at once.
    pub read_threads: usize,
    /// The free disk space reserved for work that frees space.
    pub reserve_bytes: u64,
    /// Makes the outlines of large rows. By default they have none.
    pub outliner: crate::Outliner,
    /// How many bytes of overwritten and removed rows the log tolerates before it compacts, however small the store. Without this minimum,
    /// compaction would constantly move the rows of a small store.
    pub dead_bytes_min: u64,
}

impl LogOptions {
    /// Returns the defaults, for a store in this directory.
    pub fn new(path: impl Into<PathBuf>) -> LogOptions {
        LogOptions {
            path: path.into(),
            read_threads: crate::READ_THREADS,
            reserve_bytes: 256 << 20,
            outliner: |_, _| None,
            dead_bytes_min: 128 << 20,
        }
    }
}

/// The state that a log's writer, compaction thread and readers share.
struct Shared<D: Disk> {
    index: Index,
    segments: Segments<D>,
    moves: Moves,
    reserve_bytes: u64,
    /// The number of the group after the last one that the index may point to. That one need not be durable yet.
    appended: AtomicU64,
    /// Damage found at startup that destroyed rows along with their keys.
    losses: OnceLock<Losses>,
    /// Whether the store is closed, which stops the compaction thread.
    is_closed: Mutex<bool>,
    wakeup: Condvar,
}

/// How often the compaction thread polls for work.
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it checks whether the writer has synced.
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The number of polls after which the last segment's hint file is rewritten. If a key is damaged before it is in a hint file, the next
/// start may lose the row.
const POLLS_PER_LAST_HINT: u32 = 60;

impl<D: Disk> Shared<D> {
    fn free_bytes(&self) -> Option<u64> {
        self.segments.disk.free_bytes()
    }

    fn wake_compactor(&self) {
        self.wakeup.notify_one();
    }

    fn close(&self) {
        *self.is_closed.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.moves.close();
        self.wakeup.notify_all();
    }

    /// The compaction thread: creates spare files, writes hint files and compacts, until the store is closed.
    fn compaction_loop(&self) -> Result<(), Fault> {
        let fault = |e: std::io::Error| Fault(format!("the log could not be compacted: {e}"));
        let mut polls = 0;
        loop {
            self.create_spares();
            self.write_hints(polls % POLLS_PER_LAST_HINT == 0);
            if let Some(segment) = self.next_to_compact() {
                if !self.queue_live_records(&segment).map_err(fault)? {
                    return Ok(());
                }
                loop {
                    if !self.moves.wait_for_all() {
                        return Ok(());
                    }
                    if self.retire(&segment).map_err(fault)? {
                        break;
                    }
                    std::thread::sleep(SYNC_POLL_INTERVAL);
                }
                continue;
            }
            polls += 1;
            let is_closed = self.is_closed.lock().unwrap_or_else(PoisonError::into_inner);
            if *is_closed {
                return Ok(());
            }
            let waited = self.wakeup.wait_timeout(is_closed, COMPACTION_POLL_INTERVAL);
            if *waited.unwrap_or_else(PoisonError::into_inner).0 {
                return Ok(());
            }
        }
    }
}

/// The shared state of a log on a real disk.
#[derive(Clone)]
pub(crate) struct LogFiles(Arc<Shared<disk::Directory>>);

impl DiskEngine {
    /// Opens or creates a store of the log engine. Blocks while it rebuilds the index from the hint files and the log.
    pub fn open_log(options: LogOptions) -> Result<DiskEngine, OpenError> {
        let directory = Directory::open(&options.path, Kind::Log)?;
        let files = directory.database_path();
        std::fs::create_dir_all(&files).map_err(|e| io_error(&files, &e))?;
        sync_directory(&options.path)?;
        let sizes = Sizes { dead_min: options.dead_bytes_min, ..Sizes::default() };
        let opened = recover::open(disk::Directory(files.clone()), options.reserve_bytes, sizes);
        let (shared, writer) = opened.map_err(|refusal| match refusal {
            Refusal::Io(e) => io_error(&files, &e),
            Refusal::Damaged(cause) => OpenError::Corrupt { path: options.path.clone(), cause },
        })?;
        let [compactor, stopped, finished, tables] = [(); 4].map(|()| shared.clone());
        let closing = Closing {
            stop: Box::new(move || stopped.close()),
            finish: Box::new(move |_| finished.write_hints(true)),
        };
        let compaction = ("gramme-clean", move || compactor.compaction_loop());
        let (log, journal_check) = (Some(LogFiles(shared)), Default::default());
        let opened = Opened { directory, writer, tables, log, journal_check, compaction, closing };
        DiskEngine::start(opened, options.read_threads, options.outliner)
    }
}

impl LogFiles {
    /// Reads a row from the page cache, or returns `None` if that would wait for the disk.
    pub(crate) fn get_cached(
        &self,
        key: &[u8],
        bytes_max: usize,
    ) -> Option<Result<Option<Bytes>, EngineError>> {
        self.0.look_up(key, bytes_max, true)
    }

    pub(crate) fn lacks(&self, key: &[u8]) -> bool {
        key != crate::LOSS_ROW && self.0.index.get(key).is_none()
    }

    pub(crate) fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        let keys = self.0.index.lock(prefix);
        let (key, _) = keys.range(Bound::Included(prefix), Bound::Unbounded).nth(position)?;
        key.starts_with(prefix).then(|| Bytes::copy_from_slice(key))
    }

    pub(crate) fn lost_places(&self) -> &[String] {
        self.0.losses.get().map_or(&[], |losses| &losses.places)
    }
}

/// Estimates the memory that the index needs for a number of rows whose keys have this total size.
pub(crate) fn index_bytes(rows: u64, key_bytes: u64) -> u64 {
    rows * index::BYTES_PER_KEY + crate::key::heap_bytes(rows, key_bytes)
}

#[cfg(test)]
mod tests;
