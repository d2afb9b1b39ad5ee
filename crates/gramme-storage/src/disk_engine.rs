//! What the engines on disk have in common: a locked directory, a thread that commits, one that compacts, and a pool of threads that read.
//! So no call waits for the disk on the caller's thread.

use crate::committer::{Bounds, Committer, Fault, Log};
use crate::directory::{Directory, Kind, OpenError, io_error};
use crate::engine::{Batch, Engine, EngineError, Outliner, Page, Scan, Stats, Values};
use crate::log::LogFiles;
use crate::packed::{Detail, Packer};
use crate::read_pool::{ReadPool, Tables};
use bytes::Bytes;
use std::future::Future;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};

/// A handle to one store on disk, from [`DiskEngine::open_log`] or `open_fjall`. Clones share the store and may be used on any thread. When
/// the last handle is dropped, the store is closed as by [`DiskEngine::close`].
#[derive(Clone)]
pub struct DiskEngine {
    store: Arc<Store>,
}

struct Store {
    committer: Arc<Committer>,
    reads: Arc<ReadPool>,
    /// With the log engine, whose index answers some calls at once.
    log: Option<LogFiles>,
    journal_check: JournalCheck,
    /// `None` once the store is closed.
    running: Mutex<Option<Running>>,
}

/// What [`DiskEngine::close`] must release: first the threads, then the directory lock. After that another process may open the store.
struct Running {
    threads: Vec<JoinHandle<()>>,
    closing: Closing,
    directory: Directory,
}

/// An engine's open files, and the work of its threads.
pub(crate) struct Opened<W, T, C> {
    pub(crate) directory: Directory,
    pub(crate) writer: W,
    pub(crate) tables: Arc<T>,
    pub(crate) log: Option<LogFiles>,
    pub(crate) journal_check: JournalCheck,
    /// The name of the compaction thread, and its loop.
    pub(crate) compaction: (&'static str, C),
    pub(crate) closing: Closing,
}

pub(crate) struct Closing {
    /// Ends the loop of the compaction thread.
    pub(crate) stop: Box<dyn FnOnce() + Send>,
    /// Runs once all threads have ended, and is told whether the store was closed without a fault.
    pub(crate) finish: Box<dyn FnOnce(bool) + Send>,
}

/// What the start has found in the journals of `fjall`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalCheck {
    /// Whether the store had been closed cleanly.
    pub was_clean: bool,
    /// Bytes of a torn last group that were truncated.
    pub truncated_bytes: u64,
}

const BOUNDS: Bounds =
    Bounds { waiting_bytes_max: 64 << 20, waiting_batches_max: 16 << 10, group_bytes_max: 8 << 20 };
const WAITING_READS_MAX: usize = 4 << 10;
/// A longer value would hold up the caller's thread, even if it is in the page cache.
const INLINE_BYTES_MAX: usize = 128 << 10;
/// The default limit on the reads that run at once.
pub const READ_THREADS: usize = 32;

impl DiskEngine {
    pub(crate) fn start(
        opened: Opened<
            impl Log + Send + 'static,
            impl Tables + 'static,
            impl FnOnce() -> Result<(), Fault> + Send + 'static,
        >,
        read_threads: usize,
        outliner: Outliner,
    ) -> Result<DiskEngine, OpenError> {
        let Opened { directory, mut writer, tables, log, journal_check, compaction, closing } = opened;
        let (committer, reads) =
            (Arc::new(Committer::new(BOUNDS)), ReadPool::new(tables, WAITING_READS_MAX, read_threads));
        committer.check_space(&mut writer);
        let running = Mutex::new(Some(Running { threads: Vec::new(), closing, directory }));
        let store = Store { committer: committer.clone(), reads, log, journal_check, running };
        let failed = committer.clone();
        store.spawn("gramme-commit", move || {
            let mut packer = Packer::new(outliner);
            committer.run(&mut writer, |batch| packer.pack_all(batch));
        })?;
        store.spawn(compaction.0, move || (compaction.1)().unwrap_or_else(|fault| failed.poison(&fault)))?;
        Ok(DiskEngine { store: Arc::new(store) })
    }

    pub fn kind(&self) -> Kind {
        if self.store.log.is_some() { Kind::Log } else { Kind::Fjall }
    }

    pub(crate) fn log(&self) -> Option<&LogFiles> {
        self.store.log.as_ref()
    }

    /// The caller should log this if a journal was truncated.
    pub fn journal_check(&self) -> JournalCheck {
        self.store.journal_check
    }

    /// Returns the files and offsets at which startup found that rows were lost along with their keys. [`crate::LOSS_ROW`] reports the loss
    /// to the store's user.
    pub fn losses(&self) -> &[String] {
        self.log().map_or(&[], LogFiles::lost_places)
    }

    /// Returns the durations of the durable syncs since the last call, in nanoseconds, oldest first; at most the latest 4,096.
    pub fn take_sync_nanos(&self) -> Vec<u64> {
        self.store.committer.counts.take_sync_nanos()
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

impl Engine for DiskEngine {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        self.get_within(key, usize::MAX)
    }

    fn get_within(
        &self,
        key: &[u8],
        bytes_max: usize,
    ) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        let cached = self.log().and_then(|log| log.get_cached(key, bytes_max.min(INLINE_BYTES_MAX)));
        let cached =
            cached.filter(|found| !matches!(found, Err(EngineError::TooLarge(len)) if *len <= bytes_max));
        let cached = cached.ok_or_else(|| self.store.reads.get(key, bytes_max));
        async move {
            match cached {
                Ok(value) => value,
                Err(request) => request?.await.unwrap_or(Err(EngineError::Closed)),
            }
        }
    }

    async fn get_many(&self, keys: &[Bytes], bytes_max: usize) -> Result<Values, EngineError> {
        self.store.reads.get_many(keys, bytes_max)?.await.unwrap_or(Err(EngineError::Closed))
    }

    /// Answers only for absent keys, which the log's index knows. Values are left to [`Engine::get`], whose callers cache them.
    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.log()?.lacks(key).then_some(None)
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        self.store.committer.make_durable(batch)
    }

    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        let request = self.store.reads.scan(scan, Detail::Values);
        async move { request?.await.unwrap_or(Err(EngineError::Closed)) }
    }

    async fn scan_outlines(&self, scan: Scan) -> Result<Page, EngineError> {
        self.store.reads.scan(scan, Detail::Outlines)?.await.unwrap_or(Err(EngineError::Closed))
    }

    fn has_read_backlog(&self) -> Option<bool> {
        Some(self.store.reads.has_backlog())
    }

    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        self.log()?.key_at(prefix, position)
    }

    fn is_low_on_space(&self) -> bool {
        self.store.committer.is_low_on_space()
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, _value_bytes: u64) -> u64 {
        self.log().map_or(0, |_| crate::log::index_bytes(rows, key_bytes))
    }

    fn stats(&self) -> Stats {
        self.store.committer.counts.stats()
    }
}

impl Store {
    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> Result<(), OpenError> {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        let Running { threads, directory, .. } = running.as_mut().expect("the store has no handle yet");
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body);
        threads.push(thread.map_err(|e| io_error(&directory.database_path(), &e))?);
        Ok(())
    }

    fn close(&self) {
        let taken = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Some(running) = taken else { return };
        self.committer.close();
        self.reads.close();
        (running.closing.stop)();
        for thread in running.threads {
            // Ignores panics: a thread that panicked has already sent an error to all callers that waited for it.
            let _ = thread.join();
        }
        (running.closing.finish)(self.committer.stop_reason() == EngineError::Closed);
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}
