//! The fjall engine: a crash-safe LSM tree on disk, for data sets larger than memory.
//!
//! There is one database per process, however many shards it runs. Handles are clones, and may move between threads. All writes go through
//! the committer thread and all reads through a small pool, so no call waits for the disk on the caller's thread. All rows are in one
//! keyspace, because a keyspace per partition costs a second at the first start and unbounded memory (measured in `docs/storage.md`).
//!
//! The engine keeps a reserve of free space, because fjall refuses all further writes once a write or a background flush finds the disk
//! full. While only the reserve is left, callers should make only writes that free space ([`Engine::is_low_on_space`]). After a failed sync
//! the engine refuses every write.

mod compaction;
mod damage;
pub(crate) mod journal;
mod manifest;
mod rows;
mod space;
mod stored_options;
mod suspicion;
mod tables;
mod writer;

use crate::committer::{Bounds, Committer};
use crate::directory::{Directory, Kind, sync_directories, sync_directory};
pub use crate::directory::{FORMAT_VERSION, OpenError};
use crate::engine::{Batch, Engine, EngineError, Page, Scan, Stats, Values};
pub use crate::fjall::compaction::COMPACTION_DEFERRED;
use crate::fjall::compaction::{COMPACTION_THREAD, Compaction, Compactor};
pub use crate::fjall::journal::JournalCheck;
use crate::fjall::journal::{check, remove_clean_mark, write_clean_mark};
use crate::fjall::rows::open_rows;
use crate::fjall::space::Space;
use crate::fjall::suspicion::{clear_suspicion, is_suspect, mark_suspect};
use crate::fjall::writer::Writer;
use crate::read_pool::ReadPool;
use bytes::Bytes;
use std::future::Future;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

/// The directory of a store, and how much memory, disk and threads it may use. The defaults suit a small node: it takes
/// about 60 MiB of memory under load, and much less when idle.
#[derive(Clone, Debug)]
pub struct FjallOptions {
    /// The store's directory; created if it does not exist. Nothing else may live in it.
    pub path: PathBuf,
    /// Bytes of table blocks kept in memory.
    pub cache_bytes: u64,
    /// The size at which the memtable is flushed to a table. If flushes are slow, up to six memtables are in memory, each larger by up to
    /// one commit group, and then writes stall. This value is fixed when the store is created.
    pub memtable_bytes: u64,
    /// The maximum number of table files kept open between reads. Must be at least 10.
    pub open_tables_max: usize,
    /// The number of read threads. Each does one disk read at a time.
    pub read_threads: usize,
    /// The free disk space reserved for work that frees space. At least three quarters of it are available to removals and, temporarily, to
    /// compactions.
    pub reserve_bytes: u64,
    /// Bytes of batches that may wait for the committer.
    pub waiting_bytes_max: usize,
    /// Batches that may wait for the committer.
    pub waiting_batches_max: usize,
    /// The maximum size of one commit group, unless a single batch is larger.
    pub group_bytes_max: usize,
    /// Reads that may wait for the read threads.
    pub waiting_reads_max: usize,
}

impl FjallOptions {
    /// Returns the defaults, for a store in this directory.
    pub fn new(path: impl Into<PathBuf>) -> FjallOptions {
        FjallOptions {
            path: path.into(),
            cache_bytes: 16 << 20,
            memtable_bytes: 8 << 20,
            open_tables_max: 900,
            read_threads: 2,
            reserve_bytes: 256 << 20,
            waiting_bytes_max: 64 << 20,
            waiting_batches_max: 16 << 10,
            group_bytes_max: 8 << 20,
            waiting_reads_max: 4 << 10,
        }
    }
}

/// A handle to one store on disk. Clones share the store and may be used on any thread. When the last handle is
/// dropped, the store is closed as by [`FjallEngine::close`].
#[derive(Clone)]
pub struct FjallEngine {
    store: Arc<Store>,
}

struct Store {
    path: PathBuf,
    committer: Arc<Committer>,
    reads: Arc<ReadPool>,
    merging: Arc<Compaction>,
    journal_check: JournalCheck,
    /// `None` once the store is closed.
    running: Mutex<Option<Running>>,
}

/// What [`FjallEngine::close`] must release: first the threads, then the directory lock. After that another process may open the store.
struct Running {
    threads: Vec<JoinHandle<()>>,
    directory: Directory,
}

impl FjallEngine {
    /// Opens or creates the store. Blocks while it replays the journal, which can be up to about 64 MiB.
    pub fn open(options: FjallOptions) -> Result<FjallEngine, OpenError> {
        let directory = Directory::open(&options.path, Kind::Fjall)?;
        let journal_check = check(&options.path, &directory.database_path())?;
        crate::fjall::manifest::check(&options.path, &directory.database_path())?;
        let merging = Arc::new(Compaction::new(Space::new(&options.path, options.reserve_bytes)));
        let rows = open_rows(&options, &directory.database_path(), &merging)?;
        if is_suspect(&options.path) {
            rows.read_everything()
                .map_err(|cause| OpenError::Corrupt { path: options.path.clone(), cause })?;
            clear_suspicion(&options.path)?;
        }
        remove_clean_mark(&options.path)?;
        // The database syncs the files that it writes, but not every directory that it makes.
        sync_directories(&directory.database_path())?;
        sync_directory(&options.path)?;

        let bounds = Bounds {
            waiting_bytes_max: options.waiting_bytes_max,
            waiting_batches_max: options.waiting_batches_max,
            group_bytes_max: options.group_bytes_max,
        };
        let committer = Arc::new(Committer::new(bounds));
        let reads = Arc::new(ReadPool::new(options.waiting_reads_max));
        let store = Store {
            path: options.path.clone(),
            committer: committer.clone(),
            reads: reads.clone(),
            merging: merging.clone(),
            journal_check,
            running: Mutex::new(Some(Running { threads: Vec::new(), directory })),
        };
        let mut writer = Writer::new(rows.clone(), merging.clone(), &options);
        committer.check_space(&mut writer);
        let merger = Compactor::new(merging, rows.clone());
        let (path, failed) = (options.path.clone(), committer.clone());
        store.start("gramme-commit", move || committer.run(&mut writer))?;
        store.start(COMPACTION_THREAD, move || {
            if let Err(fault) = merger.run() {
                // A damaged table may be the cause, so the next start verifies all rows before it trusts the store.
                mark_suspect(&path);
                failed.poison(&fault);
            }
        })?;
        for _ in 0..options.read_threads.max(1) {
            let (reads, rows) = (reads.clone(), rows.clone());
            store.start("gramme-read", move || reads.run(&rows))?;
        }
        Ok(FjallEngine { store: Arc::new(store) })
    }

    /// Returns the result of the journal check. The caller should log it if a journal was truncated.
    pub fn journal_check(&self) -> JournalCheck {
        self.store.journal_check
    }

    /// Returns the durations of the durable syncs since the last call, in nanoseconds, oldest first; at most the
    /// latest 4,096.
    pub fn take_sync_nanos(&self) -> Vec<u64> {
        self.store.committer.counts.take_sync_nanos()
    }

    /// Resolves with the cause once a write or a sync has failed. The store accepts no further writes, and the process should exit. Never
    /// resolves if the store is closed without a fault.
    pub fn failure(&self) -> impl Future<Output = String> + Send + 'static {
        self.store.committer.failure()
    }

    /// Refuses new work, finishes the queued work, closes the database and unlocks the directory. Blocks until that is done. A second call
    /// does nothing.
    pub fn close(&self) {
        self.store.close();
    }
}

impl Engine for FjallEngine {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        let request = self.store.reads.get(key);
        async move { request?.await.unwrap_or(Err(EngineError::Closed)) }
    }

    fn get_many(
        &self,
        keys: &[Bytes],
        bytes_max: usize,
    ) -> impl Future<Output = Result<Values, EngineError>> {
        self.store.reads.get_many(keys, bytes_max)
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        self.store.committer.make_durable(batch)
    }

    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        let request = self.store.reads.scan(scan);
        async move { request?.await.unwrap_or(Err(EngineError::Closed)) }
    }

    fn is_low_on_space(&self) -> bool {
        self.store.committer.is_low_on_space()
    }

    fn stats(&self) -> Stats {
        self.store.committer.counts.stats()
    }
}

impl Store {
    fn start(&self, name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), OpenError> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body);
        let thread = thread.map_err(|e| OpenError::Io { path: self.path.clone(), cause: e.to_string() })?;
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(running) = running.as_mut() {
            running.threads.push(thread);
        }
        Ok(())
    }
}

impl Store {
    fn close(&self) {
        let taken = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(running) = taken else { return };
        self.committer.close();
        self.reads.close();
        self.merging.close();
        for thread in running.threads {
            // Ignores panics: a thread that panicked has already sent an error to all callers that waited for it.
            let _ = thread.join();
        }
        if self.committer.stop_reason() == EngineError::Closed {
            // If the `CLEAN` file cannot be written, the next start just checks the journals as it would after a crash.
            let _ = write_clean_mark(&self.path, &running.directory.database_path());
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}
