//! Reads rows and pages from the database's single keyspace, skipping damaged blocks.

use crate::directory::OpenError;
use crate::engine::{EngineError, Page, Scan, first_key_after};
use crate::fjall::bodies::files::ValueLog;
use crate::fjall::compaction::{Compaction, DATABASE_L0_THRESHOLD, Guard};
use crate::fjall::damage::first_readable;
use crate::fjall::journal::journals_of;
use crate::fjall::space::Space;
use crate::fjall::stored_options::set_l0_threshold;
use crate::fjall::{FjallOptions, bodies};
use crate::packed::{Detail, Head, check_len, unpack};
use crate::read_pool::Tables;
use ::fjall::compaction::Leveled;
use ::fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, LsmError, Readable};
use bytes::Bytes;
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The keyspace, its database, and the bodies of its large values.
#[derive(Clone)]
pub(crate) struct Rows {
    pub(crate) database: Database,
    pub(crate) keyspace: Keyspace,
    pub(crate) value_log: Arc<ValueLog>,
}

/// Opens the database, or creates it. If it has an older journal, fjall flushes that at once, and shuts down if the disk is too full. So
/// such a database is opened without its flushing thread, for reads only.
pub(crate) fn open_rows(
    options: &FjallOptions,
    database_path: &Path,
    compaction: &Arc<Compaction>,
) -> Result<Rows, OpenError> {
    if compaction.space.is_low() && journals_of(database_path)?.len() > 1 {
        let rows = open_with_workers(0, options, database_path, compaction)?;
        if rows.keyspace.tree.sealed_memtable_count() > 0 && !rows.can_flush(&compaction.space) {
            compaction.is_read_only.store(true, Relaxed);
            return Ok(rows);
        }
    }
    open_with_workers(1, options, database_path, compaction)
}

fn open_with_workers(
    workers: usize,
    options: &FjallOptions,
    database_path: &Path,
    compaction: &Arc<Compaction>,
) -> Result<Rows, OpenError> {
    let value_log = Arc::new(ValueLog::open(database_path)?);
    let open = || {
        set_l0_threshold(database_path, DATABASE_L0_THRESHOLD)?;
        let guard = Arc::new(Guard(compaction.clone()));
        let database = Database::builder(database_path)
            .manual_journal_persist(true)
            .cache_size(options.cache_bytes)
            .max_cached_files(Some(options.open_tables_max))
            .worker_threads_unchecked(workers)
            // `Rows::commit` halts writes instead.
            .disable_write_stalls(true)
            .max_journaling_size(JOURNAL_BYTES)
            .with_compaction_filter_factories(Arc::new(move |_| Some(guard.clone())))
            .open()?;
        let create = || {
            KeyspaceCreateOptions::default()
                .manual_journal_persist(true)
                .max_memtable_size(options.memtable_bytes)
                .compaction_strategy(Arc::new(Leveled::default().with_l0_threshold(DATABASE_L0_THRESHOLD)))
        };
        let keyspace = database.keyspace("rows", create)?;
        Ok(Rows { database, keyspace, value_log })
    };
    let path = options.path.clone();
    match catch_unwind(AssertUnwindSafe(open)) {
        Ok(Ok(rows)) => Ok(rows),
        Ok(Err(::fjall::Error::Locked)) => Err(OpenError::InUse { path }),
        Ok(Err(::fjall::Error::Io(e) | ::fjall::Error::Storage(LsmError::Io(e)))) => {
            Err(OpenError::Io { path, cause: e.to_string() })
        }
        Ok(Err(e)) => Err(OpenError::Corrupt { path, cause: format!("{e:?}") }),
        Err(_) => Err(OpenError::Corrupt { path, cause: "the database panicked during a read".to_owned() }),
    }
}

impl Tables for Rows {
    fn get_within(&self, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        let Some(stored) = self.keyspace.get(key).map_err(|e| read_error(&e))? else { return Ok(None) };
        check_len(key, &stored, stored.len(), bytes_max)?;
        if Head::parse(key, &stored).is_none_or(|head| head.len < stored.len()) {
            return unpack(key, stored.into()).map(Some);
        }
        // The head and the locator of its body must come from the same moment.
        let _pin = self.value_log.pin();
        let snapshot = self.database.snapshot();
        let stored = snapshot.get(&self.keyspace, key).map_err(|e| read_error(&e))?;
        stored.map(|stored| self.unpack(&snapshot, key, stored.into(), Detail::Values)).transpose()
    }

    /// Reads from a snapshot, so that a page never shows half a batch.
    fn scan(&self, scan: &Scan, detail: Detail) -> Result<Page, EngineError> {
        let from = match &scan.after {
            Some(after) if *after >= scan.prefix => Bound::Excluded(after.to_vec()),
            _ => Bound::Included(scan.prefix.to_vec()),
        };
        let to = first_key_after(&scan.prefix).map_or(Bound::Unbounded, Bound::Excluded);
        let mut page = Page::default();
        if is_empty_range(&from, &to) || scan.prefix.starts_with(&bodies::PARTITION) {
            return Ok(page);
        }
        let mut from = from;
        for _ in 0..DAMAGES_PER_PAGE_MAX {
            let filled = catch_unwind(AssertUnwindSafe(|| self.fill(&mut page, (scan, detail), &from, &to)));
            match filled.unwrap_or_else(|_| Err(EngineError::Corrupt("the database panicked".to_owned()))) {
                Ok(()) => return Ok(page),
                Err(EngineError::Corrupt(_)) => page.damaged = true,
                Err(other) => return Err(other),
            }
            let last = page.rows.last().map(|(key, _)| key.to_vec());
            let bad = last.unwrap_or_else(|| scan.after.as_ref().unwrap_or(&scan.prefix).to_vec());
            let end = first_key_after(&scan.prefix).unwrap_or_else(|| vec![u8::MAX; bad.len() + 1]);
            match first_readable(&bad, &end, |key| self.reads_from(key, &to)) {
                Some(key) => from = Bound::Included(key),
                None => return Ok(page),
            }
        }
        Err(EngineError::Corrupt("a page has more damage than can be skipped".to_owned()))
    }
}

impl Rows {
    /// The size of the tables and of the value log.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.keyspace.disk_space() + self.value_log.bytes()
    }

    /// Whether the disk has space for all memtables. After a start, one may hold a whole journal.
    pub(crate) fn can_flush(&self, space: &Space) -> bool {
        space.free_bytes().is_none_or(|free| free > self.database.write_buffer_size() + FLUSH_SLACK_BYTES)
    }

    /// Adds rows to a page until it is full or there are no more.
    fn fill(
        &self,
        page: &mut Page,
        (scan, detail): (&Scan, Detail),
        from: &Bound<Vec<u8>>,
        to: &Bound<Vec<u8>>,
    ) -> Result<(), EngineError> {
        let mut page_bytes: usize = page.rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        let _pin = self.value_log.pin();
        let snapshot = self.database.snapshot();
        for row in snapshot.range(&self.keyspace, (from.clone(), to.clone())) {
            let is_full = page.rows.len() >= scan.rows_max || page_bytes >= scan.bytes_max;
            if is_full && !page.rows.is_empty() {
                page.more = true;
                break;
            }
            let (key, value) = row.into_inner().map_err(|e| read_error(&e))?;
            match self.unpack(&snapshot, &key, value.into(), detail) {
                Ok(value) => {
                    page_bytes += key.len() + value.len();
                    page.rows.push((key.into(), value));
                }
                Err(EngineError::Corrupt(_)) => {
                    page.damaged = true;
                    page.damaged_keys.push(key.into());
                }
                Err(other) => return Err(other),
            }
        }
        Ok(())
    }

    /// Reads every row. Returns the error if a row cannot be read.
    pub(crate) fn read_everything(&self) -> Result<(), String> {
        let read = || {
            let mut rows = self.database.snapshot().iter(&self.keyspace);
            rows.try_for_each(|row| row.into_inner().map(drop))
        };
        match catch_unwind(AssertUnwindSafe(read)) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(format!("compaction failed, and rereading the tables shows why: {e:?}")),
            Err(_) => {
                Err("compaction failed, and the database panicked while rereading the tables".to_owned())
            }
        }
    }

    /// Whether a scan from this key succeeds: it reads its first row, or finds that there are no more rows.
    fn reads_from(&self, key: &[u8], to: &Bound<Vec<u8>>) -> bool {
        let from = Bound::Included(key.to_vec());
        let first = || {
            let mut rows = self.database.snapshot().range(&self.keyspace, (from.clone(), to.clone()));
            rows.next().is_none_or(|row| row.into_inner().is_ok())
        };
        is_empty_range(&from, to) || catch_unwind(AssertUnwindSafe(first)).unwrap_or(false)
    }
}

/// Whether the range is empty because `after` is past all keys with the prefix. The database rejects such a range.
fn is_empty_range(from: &Bound<Vec<u8>>, to: &Bound<Vec<u8>>) -> bool {
    match (from, to) {
        (Bound::Excluded(from) | Bound::Included(from), Bound::Excluded(to)) => from >= to,
        _ => false,
    }
}

pub(super) fn read_error(error: &::fjall::Error) -> EngineError {
    match error {
        ::fjall::Error::Io(e) | ::fjall::Error::Storage(LsmError::Io(e)) if !is_truncation(e) => {
            EngineError::Io(e.to_string())
        }
        damaged => EngineError::Corrupt(format!("{damaged:?}")),
    }
}

/// Whether the error means that a file is shorter than its own index says. This counts as damage rather than as an I/O error.
fn is_truncation(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData)
}

/// The total journal size at which the database flushes tables, so that it can remove old journals. This is fjall's minimum, so that a
/// start replays as little as possible.
const JOURNAL_BYTES: u64 = 64 << 20;
/// What a flush writes besides its rows.
const FLUSH_SLACK_BYTES: u64 = 1 << 20;
/// How many damaged blocks a scan skips for one page. If there are more, the scan fails.
const DAMAGES_PER_PAGE_MAX: usize = 64;
