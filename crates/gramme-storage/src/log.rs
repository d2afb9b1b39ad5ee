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
//! | `hint` | hint files: keys without values, for a fast start |
//! | `group_reader` | iterates over a segment's commit groups |
//! | `salvage`, `sectors`, `loss` | recover from damaged groups and sectors, and report lost rows |
//! | `disk`, `brittle` | the file system interface, and an in-memory disk for simulators |
//!
//! Invariant: a key's last record in the log is its current state. So a record is moved only if the index still points to it, and a segment
//! is removed only after all older ones.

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
mod moves;
mod read;
mod recover;
mod salvage;
mod sectors;
mod segments;
mod writer;

use crate::committer::{Bounds, Committer, Fault};
pub use crate::directory::OpenError;
use crate::directory::{Directory, Kind, io_error, sync_directory};
use crate::engine::{Batch, Engine, EngineError, Page, Scan, Stats, Values};
use crate::read_pool::ReadPool;
#[cfg(any(test, feature = "brittle"))]
pub use brittle::BrittleLog;
use bytes::Bytes;
use disk::Disk;
use index::Index;
use loss::Losses;
use moves::Moves;
use recover::Refusal;
use segments::{Segments, Sizes};
use std::future::Future;
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The directory of a store, and how much disk and how many threads it may use.
#[derive(Clone, Debug)]
pub struct LogOptions {
    /// The store's directory; created if it does not exist. Nothing else may live in it.
    pub path: PathBuf,
    /// The number of threads for reads that miss the page cache.
    pub read_threads: usize,
    /// The free disk space reserved for work that frees space.
    pub reserve_bytes: u64,
    /// Bytes of batches that may wait for the committer.
    pub waiting_bytes_max: usize,
    /// Batches that may wait for the committer.
    pub waiting_batches_max: usize,
    /// The maximum size of one commit group, unless a single batch is larger.
    pub group_bytes_max: usize,
    /// Reads that may wait for the read threads.
    pub waiting_reads_max: usize,
    /// How many bytes of overwritten and removed rows the log tolerates before it compacts, however small the store. Without this minimum,
    /// compaction would constantly move the rows of a small store.
    pub dead_bytes_min: u64,
}

impl LogOptions {
    /// Returns the defaults, for a store in this directory.
    pub fn new(path: impl Into<PathBuf>) -> LogOptions {
        LogOptions {
            path: path.into(),
            read_threads: 2,
            reserve_bytes: 256 << 20,
            waiting_bytes_max: 64 << 20,
            waiting_batches_max: 16 << 10,
            group_bytes_max: 8 << 20,
            waiting_reads_max: 4 << 10,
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
    /// Damage found at startup that destroyed rows along with their keys.
    losses: OnceLock<Losses>,
    /// Whether the store is closed, which stops the compaction thread.
    is_closed: Mutex<bool>,
    wakeup: Condvar,
}

/// How often the compaction thread polls for work.
const COMPACTION_POLL_INTERVAL: Duration = Duration::from_secs(1);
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
                let mut is_spare = false;
                while !is_spare {
                    if !self.moves.wait_for_all() {
                        return Ok(());
                    }
                    is_spare = self.retire(&segment).map_err(fault)?;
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

/// A handle to one store on disk. Clones share the store and may be used on any thread. When the last handle is dropped,
/// the store is closed as by [`LogEngine::close`].
#[derive(Clone)]
pub struct LogEngine {
    store: Arc<Store>,
}

struct Store {
    committer: Arc<Committer>,
    reads: Arc<ReadPool>,
    shared: Arc<Shared<disk::Directory>>,
    /// `None` once the store is closed.
    running: Mutex<Option<Running>>,
}

struct Running {
    threads: Vec<JoinHandle<()>>,
    _directory: Directory,
}

impl LogEngine {
    /// Opens or creates the store. Blocks while it rebuilds the index from the hint files and the log.
    pub fn open(options: LogOptions) -> Result<LogEngine, OpenError> {
        let directory = Directory::open(&options.path, Kind::Log)?;
        let files = directory.database_path();
        std::fs::create_dir_all(&files).map_err(|e| io_error(&files, &e))?;
        sync_directory(&options.path)?;
        let sizes = Sizes { dead_min: options.dead_bytes_min, ..Sizes::default() };
        let opened = recover::open(disk::Directory(files.clone()), options.reserve_bytes, sizes);
        let (shared, mut writer) = opened.map_err(|refusal| match refusal {
            Refusal::Io(e) => io_error(&files, &e),
            Refusal::Damaged(cause) => OpenError::Corrupt { path: options.path.clone(), cause },
        })?;
        let bounds = Bounds {
            waiting_bytes_max: options.waiting_bytes_max,
            waiting_batches_max: options.waiting_batches_max,
            group_bytes_max: options.group_bytes_max,
        };
        let committer = Arc::new(Committer::new(bounds));
        committer.check_space(&mut writer);
        let reads = Arc::new(ReadPool::new(options.waiting_reads_max));
        let store = Store {
            committer: committer.clone(),
            reads: reads.clone(),
            shared: shared.clone(),
            running: Mutex::new(Some(Running { threads: Vec::new(), _directory: directory })),
        };
        let (failed, compactor) = (committer.clone(), shared.clone());
        let start = |name: &str, body: Box<dyn FnOnce() + Send>| {
            let thread =
                thread::Builder::new().name(name.to_owned()).spawn(body).map_err(|e| io_error(&files, &e))?;
            if let Some(running) = &mut *store.running.lock().unwrap_or_else(PoisonError::into_inner) {
                running.threads.push(thread);
            }
            Ok::<_, OpenError>(())
        };
        start("gramme-commit", Box::new(move || committer.run(&mut writer)))?;
        start(
            "gramme-clean",
            Box::new(move || {
                if let Err(fault) = compactor.compaction_loop() {
                    failed.poison(&fault);
                }
            }),
        )?;
        for _ in 0..options.read_threads.max(1) {
            let (reads, shared) = (reads.clone(), shared.clone());
            start("gramme-read", Box::new(move || reads.run(&*shared)))?;
        }
        Ok(LogEngine { store: Arc::new(store) })
    }

    /// Returns the files and offsets at which startup found that rows were lost along with their keys. [`crate::LOSS_ROW`] reports the loss
    /// to the store's user.
    pub fn losses(&self) -> &[String] {
        self.store.shared.losses.get().map_or(&[], |losses| &losses.places)
    }

    /// Returns the durations of the durable syncs since the last call, in nanoseconds, oldest first; at most the latest
    /// 4,096.
    pub fn take_sync_nanos(&self) -> Vec<u64> {
        self.store.committer.counts.take_sync_nanos()
    }

    /// Returns the keys of all rows with this prefix, including damaged rows. The prefix must include the two bytes of a partition.
    #[cfg(feature = "fjall")]
    pub(crate) fn keys(&self, prefix: &[u8]) -> Vec<Bytes> {
        let keys = self.store.shared.index.lock(prefix);
        let from = keys.range(Bound::Included(prefix), Bound::Unbounded).map(|(key, _)| key);
        from.take_while(|key| key.starts_with(prefix)).map(Bytes::copy_from_slice).collect()
    }

    /// Resolves with the cause once a write or a sync has failed. The store accepts no further writes, and the process should exit. Never
    /// resolves if the store is closed without a fault.
    pub fn failure(&self) -> impl Future<Output = String> + Send + 'static {
        self.store.committer.failure()
    }

    /// Refuses new work, finishes the queued work, and unlocks the directory. Blocks until that is done. A second call does nothing.
    pub fn close(&self) {
        self.store.close();
    }
}

impl Engine for LogEngine {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        let cached = self.store.shared.get_cached(key);
        let request = if cached.is_none() { Some(self.store.reads.get(key)) } else { None };
        async move {
            match (cached, request) {
                (Some(cached), _) => cached,
                (None, Some(request)) => request?.await.unwrap_or(Err(EngineError::Closed)),
                (None, None) => Err(EngineError::Closed),
            }
        }
    }

    fn get_many(
        &self,
        keys: &[Bytes],
        bytes_max: usize,
    ) -> impl Future<Output = Result<Values, EngineError>> {
        self.store.reads.get_many(keys, bytes_max)
    }

    /// Answers only for absent keys, which the index knows. Values are left to [`Engine::get`], whose callers cache them.
    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        (key != crate::LOSS_ROW && self.store.shared.index.get(key).is_none()).then_some(None)
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        self.store.committer.make_durable(batch)
    }

    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        let request = self.store.reads.scan(scan);
        async move { request?.await.unwrap_or(Err(EngineError::Closed)) }
    }

    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        let keys = self.store.shared.index.lock(prefix);
        let (key, _) = keys.range(Bound::Included(prefix), Bound::Unbounded).nth(position)?;
        key.starts_with(prefix).then(|| Bytes::copy_from_slice(key))
    }

    fn is_low_on_space(&self) -> bool {
        self.store.committer.is_low_on_space()
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, _value_bytes: u64) -> u64 {
        rows * index::BYTES_PER_KEY + crate::key::heap_bytes(rows, key_bytes)
    }

    fn stats(&self) -> Stats {
        self.store.committer.counts.stats()
    }
}

impl Store {
    fn close(&self) {
        let taken = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(running) = taken else { return };
        self.committer.close();
        self.reads.close();
        self.shared.close();
        for thread in running.threads {
            // Ignores panics: a thread that panicked has already sent an error to all callers that waited for it.
            let _ = thread.join();
        }
        self.shared.write_hints(true);
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}

#[cfg(test)]
mod tests;
