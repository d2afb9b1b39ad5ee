//! Wraps the storage engines in one type, so that the node's code is compiled only once for all of them.

use crate::config::settings::{EngineKind, Settings};
use crate::os::files;
use bytes::Bytes;
use futures_util::future::Either;
use gramme_storage::directory::Kind;
use gramme_storage::fjall::{FjallOptions, OpenError};
use gramme_storage::log::LogOptions;
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, DiskEngine, Engine, EngineError, Page, Scan, Stats, Values};
use std::future::Future;

/// A handle to this process's store. Clones share the store, on any thread.
#[derive(Clone)]
pub(crate) enum Store {
    Disk(DiskEngine),
    Memory(MemoryEngine),
}

impl Store {
    /// Opens the store in the data directory, or an empty in-memory one. An existing store is opened with the engine that wrote it,
    /// regardless of the settings. `files_max` is the process's open file limit, and `cache_bytes` the memory for all caches. Blocks. Logs
    /// any journal truncation caused by a crash.
    pub(crate) fn open(
        settings: &Settings,
        files_max: usize,
        cache_bytes: usize,
    ) -> Result<Store, OpenError> {
        let wanted = match settings.engine {
            EngineKind::Memory => return Ok(Store::Memory(MemoryEngine::new())),
            EngineKind::Fjall => Kind::Fjall,
            EngineKind::Log => Kind::Log,
        };
        let directory = settings.data_dir.display();
        let kind = Kind::detect(&settings.data_dir).unwrap_or(wanted);
        if kind != wanted {
            tracing::warn!(%directory, "the store in this directory was written by the {kind} engine, which stays in use; storage.engine applies only to new directories");
        }
        // An earlier release may have left its files open to all. The data directory itself may be a mount point of another account.
        if let Ok(database) = std::fs::File::open(settings.data_dir.join(kind.database())) {
            gramme_files::restrict(&database);
        }
        let (reserve_bytes, read_threads) =
            (u64::from(settings.reserve_mb) << 20, settings.read_threads as usize);
        if kind == Kind::Log {
            let engine = DiskEngine::open_log(LogOptions {
                reserve_bytes,
                read_threads,
                outliner: gramme_node::outline,
                ..LogOptions::new(&settings.data_dir)
            })?;
            let losses = engine.losses();
            if !losses.is_empty() {
                tracing::error!(%directory, places = losses.join("; "), "disk corruption has destroyed records whose keys are unknown: this node is refilling from the other homes, and until that is done its \"not found\" replies do not count toward read quorums");
            }
            tracing::info!(%directory, "the store is open");
            return Ok(Store::Disk(engine));
        }
        let mut options =
            FjallOptions { outliner: gramme_node::outline, ..FjallOptions::new(&settings.data_dir) };
        options.cache_bytes = cache_bytes as u64 / 2;
        (options.reserve_bytes, options.read_threads) = (reserve_bytes, read_threads);
        options.open_tables_max = files::for_tables(files_max).min(options.open_tables_max);
        let engine = DiskEngine::open_fjall(options)?;
        tracing::info!(%directory, journal = ?engine.journal_check(), "the store is open");
        Ok(Store::Disk(engine))
    }

    /// Finishes pending work, marks the directory as cleanly closed, and releases it. Blocks.
    pub(crate) fn close(&self) {
        match self {
            Store::Disk(engine) => engine.close(),
            Store::Memory(_) => {}
        }
    }

    /// Resolves once a write has failed. After that, this process must not use the store any more.
    pub(crate) async fn failure(&self) -> String {
        match self {
            Store::Disk(engine) => engine.failure().await,
            Store::Memory(_) => std::future::pending().await,
        }
    }

    /// Returns the durations of the durable syncs since the last call, in nanoseconds.
    pub(crate) fn take_sync_nanos(&self) -> Vec<u64> {
        match self {
            Store::Disk(engine) => engine.take_sync_nanos(),
            Store::Memory(_) => Vec::new(),
        }
    }

    /// Returns the share of `cache_bytes` that goes to the record cache. The engine uses the rest.
    pub(crate) fn record_cache_bytes(&self, cache_bytes: usize) -> usize {
        match self {
            Store::Disk(engine) if engine.kind() == Kind::Fjall => cache_bytes / 2,
            Store::Disk(_) => cache_bytes,
            // All data is already in memory.
            Store::Memory(_) => 0,
        }
    }

    /// Returns the name of the engine.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Store::Disk(engine) => engine.kind().database(),
            Store::Memory(_) => "memory",
        }
    }
}

impl Engine for Store {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        match self {
            Store::Disk(engine) => Either::Left(engine.get(key)),
            Store::Memory(engine) => Either::Right(engine.get(key)),
        }
    }

    fn get_within(
        &self,
        key: &[u8],
        bytes_max: usize,
    ) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        match self {
            Store::Disk(engine) => Either::Left(engine.get_within(key, bytes_max)),
            Store::Memory(engine) => Either::Right(engine.get(key)),
        }
    }

    async fn get_many(&self, keys: &[Bytes], bytes_max: usize) -> Result<Values, EngineError> {
        match self {
            Store::Disk(engine) => engine.get_many(keys, bytes_max).await,
            Store::Memory(engine) => engine.get_many(keys, bytes_max).await,
        }
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        if let Store::Memory(engine) = self {
            engine.prefetch(keys);
        }
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        match self {
            Store::Disk(engine) => engine.get_cached(key),
            Store::Memory(engine) => engine.get_cached(key),
        }
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        match self {
            Store::Disk(engine) => Either::Left(engine.commit(batch)),
            Store::Memory(engine) => Either::Right(engine.commit(batch)),
        }
    }

    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        match self {
            Store::Disk(engine) => Either::Left(engine.scan(scan)),
            Store::Memory(engine) => Either::Right(engine.scan(scan)),
        }
    }

    async fn scan_outlines(&self, scan: Scan) -> Result<Page, EngineError> {
        match self {
            Store::Disk(engine) => engine.scan_outlines(scan).await,
            Store::Memory(engine) => engine.scan(scan).await,
        }
    }

    fn is_volatile(&self) -> bool {
        matches!(self, Store::Memory(_))
    }

    fn has_read_backlog(&self) -> Option<bool> {
        match self {
            Store::Disk(engine) => engine.has_read_backlog(),
            Store::Memory(_) => None,
        }
    }

    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        match self {
            Store::Disk(engine) => engine.key_at(prefix, position),
            Store::Memory(engine) => engine.key_at(prefix, position),
        }
    }

    fn is_low_on_space(&self) -> bool {
        match self {
            Store::Disk(engine) => engine.is_low_on_space(),
            Store::Memory(engine) => engine.is_low_on_space(),
        }
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, value_bytes: u64) -> u64 {
        match self {
            Store::Disk(engine) => engine.memory_bytes(rows, key_bytes, value_bytes),
            Store::Memory(engine) => engine.memory_bytes(rows, key_bytes, value_bytes),
        }
    }

    fn stats(&self) -> Stats {
        match self {
            Store::Disk(engine) => engine.stats(),
            Store::Memory(engine) => engine.stats(),
        }
    }
}
