//! The garbage collector of the value log: copies the live bodies out of a file, and removes it.
//!
//! It runs on a thread of its own, and holds up the store's writer only while it replaces a few locators.
//!
//! Invariant: a file is removed only after the batches that replaced all its locators are durable, and all reads from before have ended.

use super::Locator;
use super::files::{Appender, Usage};
use crate::committer::Fault;
use crate::fjall::compaction::Compaction;
use crate::fjall::rows::Rows;
use crate::fjall::writer::write_fault;
use ::fjall::{OwnedWriteBatch, PersistMode};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) const COLLECTOR_THREAD: &str = "gramme-collect";
/// How much of a file is collected between syncs. One large sync would stall the writes of clients.
const STEP_BYTES: u32 = 2 << 20;
/// Less garbage is no reason to close a file early.
const OPEN_GARBAGE_BYTES_MIN: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a file is left alone after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    Count(u64),
    Collect(u64),
}

/// Why a task has ended early.
#[derive(Debug)]
pub(super) enum Failure {
    /// The store is unharmed, and a later attempt may succeed: damage may be repaired, or space freed.
    Postponed,
    Fatal(Fault),
}

/// Chooses the file with the largest share of garbage. It is worth collecting if half of it is garbage, or a third of the whole log, or an
/// eighth of it while the disk is low on space. `copy_bytes_max` limits its live bytes.
pub(super) fn choose(
    files: &BTreeMap<u64, Usage>,
    is_low_on_space: bool,
    copy_bytes_max: u64,
    now: Instant,
) -> Option<Task> {
    let due = || files.iter().filter(|(_, usage)| usage.retry_at.is_none_or(|at| at <= now));
    if let Some((&file, _)) = due().find(|(_, usage)| !usage.is_counted) {
        return Some(Task::Count(file));
    }
    let total = |part: fn(&Usage) -> u64| files.values().map(part).sum::<u64>();
    let divisor = match is_low_on_space {
        true => 8,
        false if total(|usage| usage.garbage_bytes) * 3 >= total(|usage| usage.bytes) => 3,
        false => 2,
    };
    due()
        .filter(|(_, usage)| !usage.is_open || usage.garbage_bytes >= OPEN_GARBAGE_BYTES_MIN)
        .filter(|(_, usage)| {
            usage.garbage_bytes * divisor >= usage.bytes && usage.live_bytes() <= copy_bytes_max
        })
        .min_by_key(|(_, usage)| (usage.live_bytes() << 20) / usage.bytes.max(1))
        .map(|(&file, _)| Task::Collect(file))
}

pub(crate) struct Collector {
    compaction: Arc<Compaction>,
    rows: Rows,
    /// Copies have files of their own, since they tend to outlive new bodies.
    copies: Appender,
}

impl Collector {
    pub(crate) fn new(compaction: Arc<Compaction>, rows: Rows) -> Collector {
        Collector { compaction, rows, copies: Appender::default() }
    }

    /// Runs until the store is closed and this thread is unparked, or a write fails.
    pub(crate) fn run(mut self) -> Result<(), Fault> {
        while !self.compaction.is_closed() {
            if !self.step()? {
                std::thread::park_timeout(POLL_INTERVAL);
            }
        }
        Ok(())
    }

    /// Counts or collects one file. Returns whether there was one.
    pub(super) fn step(&mut self) -> Result<bool, Fault> {
        let (is_low, copy_bytes_max) =
            (self.compaction.space.is_low(), self.compaction.writable_bytes(&self.rows));
        let task = choose(&self.rows.value_log.files().usage, is_low, copy_bytes_max, Instant::now());
        let (file, result) = match task {
            None => return Ok(false),
            Some(Task::Count(file)) => (file, self.count(file).map(drop)),
            Some(Task::Collect(file)) => (file, self.collect(file)),
        };
        match result {
            Ok(()) => {}
            Err(Failure::Postponed) => {
                self.rows.value_log.update(file, |usage| usage.retry_at = Some(Instant::now() + RETRY_DELAY));
            }
            Err(Failure::Fatal(fault)) => return Err(fault),
        }
        Ok(true)
    }

    /// Closes a file, lists its live bodies, and corrects the estimate of its garbage.
    pub(super) fn count(&mut self, file: u64) -> Result<Vec<(Bytes, Locator)>, Failure> {
        let log = &self.rows.value_log;
        let snapshot = {
            let mut active = log.lock_for_write();
            for appender in [&mut *active, &mut self.copies].into_iter().filter(|open| open.appends_to(file))
            {
                appender.close(log);
            }
            log.update(file, |usage| (usage.garbage_bytes, usage.is_counted) = (0, false));
            self.rows.database.snapshot()
        };
        let bodies = self.rows.bodies_in(&snapshot, file).map_err(|_| Failure::Postponed)?;
        let live_bytes: u64 = bodies.iter().map(|(_, locator)| u64::from(locator.len)).sum();
        log.update(file, |usage| {
            usage.garbage_bytes += usage.bytes.saturating_sub(live_bytes);
            usage.is_counted = true;
        });
        Ok(bodies)
    }

    fn collect(&mut self, file: u64) -> Result<(), Failure> {
        let bodies = self.count(file)?;
        let step_number = |(_, locator): &(Bytes, Locator)| locator.offset / STEP_BYTES;
        for bodies in bodies.chunk_by(|a, b| step_number(a) == step_number(b)) {
            if self.compaction.is_closed() || self.compaction.writable_bytes(&self.rows) == 0 {
                return Err(Failure::Postponed);
            }
            let copies = self.copy(bodies)?;
            self.relocate(bodies, &copies)?;
        }
        // The writer may not yet have synced the batch that has made the last body garbage.
        self.sync_journal()?;
        self.rows.value_log.remove(file).map_err(|_| Failure::Postponed)
    }

    /// Makes durable copies. A corrupt body is copied as it is, and keeps the checksum that it fails.
    pub(super) fn copy(&mut self, bodies: &[(Bytes, Locator)]) -> Result<Vec<Locator>, Failure> {
        let log = &self.rows.value_log;
        let read: Result<Vec<_>, _> = bodies.iter().map(|(_, locator)| log.read(*locator)).collect();
        let read = read.map_err(|_| Failure::Postponed)?;
        let slices: Vec<&[u8]> = read.iter().map(Vec::as_slice).collect();
        let copies = self.copies.append(log, &slices).map_err(|_| Failure::Postponed)?;
        self.copies
            .sync()
            .map_err(|e| Failure::Fatal(Fault(format!("large values could not be moved: {e}"))))?;
        Ok(copies
            .into_iter()
            .zip(bodies)
            .map(|(copy, (_, old))| Locator { checksum: old.checksum, ..copy })
            .collect())
    }

    /// Points the keys at their copies, unless they were written meanwhile.
    pub(super) fn relocate(&self, bodies: &[(Bytes, Locator)], copies: &[Locator]) -> Result<(), Failure> {
        let (rows, log) = (&self.rows, &self.rows.value_log);
        // Have the locators cached before the writer is held up.
        bodies.iter().for_each(|(key, _)| _ = rows.locator(key));
        let _no_write = log.lock_for_write();
        let mut batch = OwnedWriteBatch::with_capacity(rows.database.clone(), 3 * bodies.len());
        let mut is_complete = true;
        for ((key, old), copy) in bodies.iter().zip(copies) {
            match rows.locator(key) {
                Ok(latest) if latest == Some(*old) => {
                    rows.replace_locator(&mut batch, key, latest, Some(*copy));
                    log.release(*old);
                    continue;
                }
                // This row is left over if the writer could not read the locator that it replaced.
                Ok(_) => batch.remove(&rows.keyspace, super::file_row(old.file, key)),
                Err(_) => is_complete = false,
            }
            log.release(*copy);
        }
        // The check of the journal relies on each batch being synced before the next is written.
        self.sync_journal()?;
        batch.commit().map_err(|e| Failure::Fatal(write_fault(&e)))?;
        self.sync_journal()?;
        if is_complete { Ok(()) } else { Err(Failure::Postponed) }
    }

    fn sync_journal(&self) -> Result<(), Failure> {
        self.rows.database.persist(PersistMode::SyncData).map_err(|e| Failure::Fatal(write_fault(&e)))
    }
}
