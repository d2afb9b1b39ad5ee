//! The fjall engine: a crash-safe LSM tree on disk, for data sets larger than memory.
//!
//! There is one database per process, however many shards it runs. All rows are in one keyspace, because a keyspace per partition costs a
//! second at the first start and unbounded memory (measured in `docs/storage.md`).
//!
//! The engine keeps a reserve of free space, because fjall refuses all further writes once a write or a background flush finds the disk
//! full. While only the reserve is left, callers should make only writes that free space ([`crate::Engine::is_low_on_space`]). After a failed sync
//! the engine refuses every write.

mod bodies;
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

use crate::committer::Fault;
use crate::directory::{Directory, Kind, sync_directories, sync_directory};
pub use crate::directory::{FORMAT_VERSION, OpenError};
use crate::disk_engine::{Closing, DiskEngine, Opened};
use crate::fjall::bodies::collector::{COLLECTOR_THREAD, Collector};
pub use crate::fjall::compaction::COMPACTION_DEFERRED;
use crate::fjall::compaction::{COMPACTION_THREAD, Compaction, Compactor};
use crate::fjall::journal::{check, remove_clean_mark, write_clean_mark};
use crate::fjall::rows::open_rows;
use crate::fjall::space::Space;
use crate::fjall::suspicion::{clear_suspicion, is_suspect, mark_suspect};
use crate::fjall::writer::Writer;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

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
    /// The most reads that run at once.
    pub read_threads: usize,
    /// The free disk space reserved for work that frees space. At least three quarters of it are available to removals and, temporarily, to
    /// compactions.
    pub reserve_bytes: u64,
    /// Makes the outlines of large rows. By default they have none.
    pub outliner: crate::Outliner,
}

impl FjallOptions {
    /// Returns the defaults, for a store in this directory.
    pub fn new(path: impl Into<PathBuf>) -> FjallOptions {
        FjallOptions {
            path: path.into(),
            cache_bytes: 16 << 20,
            memtable_bytes: 8 << 20,
            open_tables_max: 900,
            read_threads: crate::READ_THREADS,
            reserve_bytes: 256 << 20,
            outliner: |_, _| None,
        }
    }
}

impl DiskEngine {
    /// Opens or creates a store of the fjall engine. Blocks while it replays the journal, which can be up to about 64 MiB.
    pub fn open_fjall(options: FjallOptions) -> Result<DiskEngine, OpenError> {
        let directory = Directory::open(&options.path, Kind::Fjall)?;
        let (path, database) = (options.path.clone(), directory.database_path());
        let journal_check = check(&path, &database)?;
        crate::fjall::manifest::check(&path, &database)?;
        let space = Space::new(&path, options.reserve_bytes);
        let compaction = Arc::new(Compaction::new(space, options.memtable_bytes));
        let rows = open_rows(&options, &database, &compaction)?;
        if is_suspect(&path) {
            rows.read_everything().map_err(|cause| OpenError::Corrupt { path: path.clone(), cause })?;
            clear_suspicion(&path)?;
        }
        remove_clean_mark(&path)?;
        // The database syncs the files that it writes, but not every directory that it makes.
        sync_directories(&database)?;
        sync_directory(&path)?;

        let writer = Writer::new(rows.clone(), compaction.clone());
        let compacts = !compaction.is_read_only.load(std::sync::atomic::Ordering::Relaxed);
        let compactor = Compactor::new(compaction.clone(), rows.clone());
        let collector = Collector::new(compaction.clone(), rows.clone());
        let shared = compaction.clone();
        // If the `CLEAN` file cannot be written, the next start just checks the journals as it would after a crash.
        let finish = Box::new(move |is_clean: bool| _ = is_clean.then(|| write_clean_mark(&path, &database)));
        let closing = Closing { stop: Box::new(move || compaction.close()), finish };
        // A damaged table may be the cause of a fault, so the next start verifies all rows before it trusts the store.
        let compact =
            move || compactor.run().inspect_err(|_| _ = compacts.then(|| mark_suspect(&options.path)));
        let background = move || run_beside_collector(compact, collector, &shared);
        let (tables, compaction) = (Arc::new(rows), (COMPACTION_THREAD, background));
        let opened = Opened { directory, writer, tables, log: None, journal_check, compaction, closing };
        DiskEngine::start(opened, options.read_threads, options.outliner)
    }
}

/// Runs compaction on this thread, and the value log's garbage collector on another. If either ends, so does the other.
fn run_beside_collector(
    compact: impl FnOnce() -> Result<(), Fault>,
    collector: Collector,
    compaction: &Compaction,
) -> Result<(), Fault> {
    thread::scope(|scope| {
        let collect = || {
            let result = catch_unwind(AssertUnwindSafe(|| collector.run()));
            compaction.close();
            result.unwrap_or_else(|_| Err(Fault("the garbage collector panicked".to_owned())))
        };
        let collecting =
            thread::Builder::new().name(COLLECTOR_THREAD.to_owned()).spawn_scoped(scope, collect);
        let collecting = collecting.map_err(|e| Fault(format!("no thread could be started: {e}")))?;
        // The scope waits for the collector, also after a panic.
        let result = catch_unwind(AssertUnwindSafe(compact));
        compaction.close();
        collecting.thread().unpark();
        let collected = collecting.join().expect("panics are caught");
        result.unwrap_or_else(|panic| resume_unwind(panic)).and(collected)
    })
}
