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
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

pub(crate) const COLLECTOR_THREAD: &str = "gramme-collect";
/// How much of a file is collected between syncs. One large sync would stall the writes of clients.
const STEP_BYTES: u32 = 2 << 20;
/// Less garbage is no reason to close a file early.
const OPEN_GARBAGE_BYTES_MIN: u64 = 1 << 20;
const BUSY_FROM_BYTES_PER_SECOND: u64 = 512 << 10;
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

/// How much the space is needed, beside the disk's time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Urgency {
    /// Many bodies are written, so a file that waits has less to copy.
    Busy,
    Quiet,
    LowOnSpace,
}

/// Chooses the file with the largest share of garbage, if that is a half, a quarter or an eighth, by urgency. `copy_bytes_max` limits its
/// live bytes.
pub(super) fn choose(
    files: &BTreeMap<u64, Usage>,
    urgency: Urgency,
    copy_bytes_max: u64,
    now: Instant,
) -> Option<Task> {
    let due = || files.iter().filter(|(_, usage)| usage.retry_at.is_none_or(|at| at <= now));
    if let Some((&file, _)) = due().find(|(_, usage)| !usage.is_counted) {
        return Some(Task::Count(file));
    }
    let divisor = match urgency {
        Urgency::Busy => 2,
        Urgency::Quiet => 4,
        Urgency::LowOnSpace => 8,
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
    /// Whether the writer was busy in the second before `sampled_at`.
    is_busy: bool,
    sampled_at: Instant,
}

impl Collector {
    pub(crate) fn new(compaction: Arc<Compaction>, rows: Rows) -> Collector {
        Collector { compaction, rows, copies: Appender::default(), is_busy: true, sampled_at: Instant::now() }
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
        let (urgency, copy_bytes_max) = (self.urgency(), self.compaction.writable_bytes(&self.rows));
        let task = choose(&self.rows.value_log.files().usage, urgency, copy_bytes_max, Instant::now());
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

    fn urgency(&mut self) -> Urgency {
        let elapsed = self.sampled_at.elapsed();
        if elapsed >= POLL_INTERVAL {
            let written_bytes = self.compaction.written_body_bytes.swap(0, Relaxed);
            self.is_busy = written_bytes / elapsed.as_secs() >= BUSY_FROM_BYTES_PER_SECOND;
            self.sampled_at = Instant::now();
        }
        match (self.compaction.space.is_low(), self.is_busy) {
            (true, _) => Urgency::LowOnSpace,
            (false, true) => Urgency::Busy,
            (false, false) => Urgency::Quiet,
        }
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

    /// Makes durable copies of neighbouring bodies. A corrupt body is copied as it is, and keeps the checksum that it fails.
    pub(super) fn copy(&mut self, bodies: &[(Bytes, Locator)]) -> Result<Vec<Locator>, Failure> {
        let log = &self.rows.value_log;
        let first = bodies[0].1;
        let len = bodies.iter().map(|(_, body)| body.offset - first.offset + body.len).fold(0, u32::max);
        let span = Locator { len, ..first };
        let read = log.read(span).map_err(|_| Failure::Postponed)?;
        let slice = |body: &Locator| &read[(body.offset - first.offset) as usize..][..body.len as usize];
        let slices: Vec<&[u8]> = bodies.iter().map(|(_, body)| slice(body)).collect();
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
        rows.commit(batch).map_err(|e| Failure::Fatal(write_fault(&e)))?;
        self.sync_journal()?;
        if is_complete { Ok(()) } else { Err(Failure::Postponed) }
    }

    fn sync_journal(&self) -> Result<(), Failure> {
        self.rows.database.persist(PersistMode::SyncData).map_err(|e| Failure::Fatal(write_fault(&e)))
    }
}
