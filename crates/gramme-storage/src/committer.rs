//! Group commit: one thread per database appends all waiting batches, syncs once, and completes them together.
//!
//! Invariant: batches are appended in submission order, and a batch completes only after a sync that started after its append has
//! succeeded. After the first failed append or sync, nothing more is written: the operating system may have dropped the failed pages, so a
//! later successful sync proves nothing.
//!
//! If a batch would exceed the [`Bounds`], the committer refuses it before it writes anything. It works with any
//! database that implements [`Log`].

use crate::engine::{Batch, Change, EngineError, Stats};
use std::collections::VecDeque;
use std::future::Future;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

static SYNC_DELAY_MS: AtomicU64 = AtomicU64::new(0);

/// Makes every group commit of this process take `ms` longer. `gramme chaos` simulates a slow disk with it, which needs no privileges.
pub fn delay_syncs(ms: u64) {
    SYNC_DELAY_MS.store(ms, Relaxed);
}

/// Returns how long the batches that have queued during a sync wait for further ones. A shard submits its next batch only once its last is
/// durable. So without a delay, two busy shards would take turns at the disk, and each commit would last two syncs.
pub fn commit_delay(sync: Duration) -> Option<Duration> {
    (sync >= 10 * COMMIT_DELAY).then_some(COMMIT_DELAY)
}

/// What the committer writes to: a database's journal and tables.
pub(crate) trait Log {
    /// Returns how many of `bytes` fit on the disk, including the space that is kept in reserve.
    fn available_bytes(&mut self, bytes: usize) -> usize;

    /// Whether the only free disk space is the reserve.
    fn is_low_on_space(&mut self) -> bool;

    /// Returns what the store's files take, plus what is free beyond the reserve, if that is known.
    fn space_bytes(&mut self) -> Option<u64> {
        None
    }

    /// Appends the changes of these batches in order, as one unit that is atomic in a crash.
    fn append(&mut self, batches: &[&Batch]) -> Result<(), NotAppended>;

    /// Makes everything appended so far durable.
    fn sync(&mut self) -> Result<(), Fault>;

    /// Does periodic maintenance. The committer calls this about once a second, even without writes. `is_idle` says whether the queue is
    /// empty, and long work must stop as soon as it returns `false`. Returns an error if the database has failed in the background.
    fn maintain(&mut self, is_idle: impl Fn() -> bool) -> Result<(), Fault>;

    /// Returns the bytes of the rows on disk. The committer calls this about once a second.
    fn stored_bytes(&mut self) -> u64;
}

/// Why a group was not appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotAppended {
    /// The disk turned out to be full. The log is unchanged.
    NoSpace,
    Fault(Fault),
}

/// A fatal failure, after which the store must not be written to. Carries a human-readable message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fault(pub(crate) String);

/// How many batches and bytes may wait, and how many bytes one sync may cover.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) waiting_bytes_max: usize,
    pub(crate) waiting_batches_max: usize,
    pub(crate) group_bytes_max: usize,
}

/// The queue to which callers submit batches; all handles of a store share it.
pub(crate) struct Committer {
    bounds: Bounds,
    queue: Mutex<Queue>,
    work_available: Condvar,
    failed: watch::Sender<Option<String>>,
    is_low_on_space: AtomicBool,
    pub(crate) counts: Counts,
}

/// What the committer has done since the store was opened.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) batches: AtomicU64,
    pub(crate) syncs: AtomicU64,
    pub(crate) sync_nanos: AtomicU64,
    pub(crate) sync_nanos_max: AtomicU64,
    pub(crate) stored_bytes: AtomicU64,
    usable_bytes: Mutex<Option<u64>>,
    /// The durations of the latest syncs since the last call of `take_sync_nanos`, oldest first.
    recent: Mutex<VecDeque<u64>>,
}

impl Counts {
    /// Returns the store's statistics.
    pub(crate) fn stats(&self) -> Stats {
        Stats {
            stored_bytes: self.stored_bytes.load(Relaxed),
            usable_bytes: *self.usable_bytes.lock().unwrap_or_else(PoisonError::into_inner),
            batches: self.batches.load(Relaxed),
            syncs: self.syncs.load(Relaxed),
            sync_nanos: self.sync_nanos.load(Relaxed),
            sync_nanos_max: self.sync_nanos_max.load(Relaxed),
        }
    }
}

/// Resolves once a batch is durable or has failed.
pub(crate) type Completion = oneshot::Receiver<Result<(), EngineError>>;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// Whether the committer's thread sleeps. Callers wake it only then, which saves a system call per batch while it
    /// works.
    is_idle: bool,
    /// The error to return for new batches. It is set once the committer stops accepting them.
    stop_reason: Option<EngineError>,
}

struct Waiting {
    batch: Batch,
    bytes: usize,
    done: oneshot::Sender<Result<(), EngineError>>,
}

impl Committer {
    pub(crate) fn new(bounds: Bounds) -> Committer {
        Committer {
            bounds,
            queue: Mutex::default(),
            work_available: Condvar::new(),
            failed: watch::Sender::new(None),
            is_low_on_space: AtomicBool::new(false),
            counts: Counts::default(),
        }
    }

    /// Queues a batch. Batches are written in the order of these calls. Never blocks on the disk. An empty batch is a
    /// barrier: it completes when all batches before it have completed.
    pub(crate) fn commit(&self, batch: Batch) -> Result<Completion, EngineError> {
        check_rows(&batch)?;
        let bytes = batch.size_bytes() + ROW_OVERHEAD_BYTES * batch.changes.len();
        let mut queue = self.queue();
        if let Some(stop_reason) = &queue.stop_reason {
            return Err(stop_reason.clone());
        }
        let is_over = queue.waiting.len() >= self.bounds.waiting_batches_max
            || queue.waiting_bytes + bytes > self.bounds.waiting_bytes_max;
        // If nothing else waits, a batch may exceed the bound; otherwise a large batch could never be written.
        if is_over && !queue.waiting.is_empty() {
            return Err(EngineError::Busy);
        }
        let (done, completion) = oneshot::channel();
        queue.waiting_bytes += bytes;
        queue.waiting.push_back(Waiting { batch, bytes, done });
        let must_wake = std::mem::take(&mut queue.is_idle);
        drop(queue);
        if must_wake {
            self.work_available.notify_one();
        }
        Ok(completion)
    }

    /// Queues a batch at once, like [`Committer::commit`]. The future resolves once the batch is durable or has failed.
    pub(crate) fn make_durable(
        self: &Arc<Self>,
        batch: Batch,
    ) -> impl Future<Output = Result<(), EngineError>> + use<> {
        let (submitted, committer) = (self.commit(batch), self.clone());
        async move { submitted?.await.unwrap_or_else(|_| Err(committer.stop_reason())) }
    }

    /// Whether only the reserve was free when the committer last checked.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.is_low_on_space.load(Relaxed)
    }

    /// Checks whether the only free disk space is the reserve.
    pub(crate) fn check_space(&self, log: &mut impl Log) {
        self.is_low_on_space.store(log.is_low_on_space(), Relaxed);
    }

    /// Returns the error for callers whose batch was never completed because the committer's thread has stopped.
    pub(crate) fn stop_reason(&self) -> EngineError {
        self.queue().stop_reason.clone().unwrap_or(EngineError::Closed)
    }

    /// Resolves with the fault once the store has failed.
    pub(crate) fn failure(&self) -> impl Future<Output = String> + Send + 'static {
        let mut failed = self.failed.subscribe();
        async move {
            let fault = failed.wait_for(Option::is_some).await.map(|fault| fault.clone());
            match fault {
                Ok(Some(fault)) => fault,
                // The store was closed without a fault.
                _ => std::future::pending().await,
            }
        }
    }

    /// Makes the committer refuse further batches. [`Committer::run`] finishes those that wait, then returns.
    pub(crate) fn close(&self) {
        self.queue().stop_reason.get_or_insert(EngineError::Closed);
        self.work_available.notify_one();
    }

    /// Commits batches until the committer is closed. Each database runs this on one dedicated thread. `pack` may rewrite a
    /// batch's values.
    pub(crate) fn run(&self, log: &mut impl Log, mut pack: impl FnMut(&mut Batch)) {
        // If the log panics, waiting callers get `Poisoned` instead of waiting forever.
        let _poison_on_panic = PoisonOnPanic(self);
        let mut last_maintenance: Option<Instant> = None;
        while let Some(mut group) = self.next_group() {
            group.iter_mut().for_each(|waiting| pack(&mut waiting.batch));
            let result = self.commit_group(log, group);
            self.check_space(log);
            if result.is_ok() && last_maintenance.is_none_or(|at| at.elapsed() >= MAINTENANCE_INTERVAL) {
                last_maintenance = Some(Instant::now());
                self.counts.stored_bytes.store(log.stored_bytes(), Relaxed);
                let usable_bytes =
                    log.space_bytes().map(|space| space - WORKING_BYTES_MAX.min(space / 5 * 3));
                *self.counts.usable_bytes.lock().unwrap_or_else(PoisonError::into_inner) = usable_bytes;
                if let Err(fault) = log.maintain(|| self.queue().waiting.is_empty()) {
                    self.poison(&fault);
                }
            }
        }
    }

    /// Appends all batches of a group, syncs once, and completes them all.
    fn commit_group(&self, log: &mut impl Log, group: Vec<Waiting>) -> Result<(), Fault> {
        let (group, refused) = self.admit(log, group);
        complete_all(refused, &Err(EngineError::Full));
        let batches: Vec<&Batch> =
            group.iter().map(|waiting| &waiting.batch).filter(|batch| !batch.changes.is_empty()).collect();
        let mut delay = None;
        // A group with only barriers needs no sync: the last sync covered everything before them.
        if !batches.is_empty() {
            let result = match log.append(&batches) {
                Ok(()) => self.timed_sync(log).map(|took| delay = commit_delay(took)),
                Err(NotAppended::Fault(fault)) => Err(fault),
                Err(NotAppended::NoSpace) => {
                    complete_all(group, &Err(EngineError::Full));
                    return Ok(());
                }
            };
            if let Err(fault) = result {
                self.poison(&fault);
                fail_all(group, &fault);
                return Err(fault);
            }
            self.counts.batches.fetch_add(batches.len() as u64, Relaxed);
        }
        let delay = delay.filter(|_| !self.queue().waiting.is_empty());
        complete_all(group, &Ok(()));
        delay.into_iter().for_each(std::thread::sleep);
        Ok(())
    }

    /// Separates the batches that fit on the disk from those that must be refused.
    fn admit(&self, log: &mut impl Log, group: Vec<Waiting>) -> (Vec<Waiting>, Vec<Waiting>) {
        let bytes: usize = group.iter().map(|waiting| waiting.bytes).sum();
        let mut available = if bytes == 0 { 0 } else { log.available_bytes(bytes) };
        group.into_iter().partition(|waiting| {
            let fits = waiting.bytes <= available;
            available -= if fits { waiting.bytes } else { 0 };
            fits
        })
    }

    fn timed_sync(&self, log: &mut impl Log) -> Result<Duration, Fault> {
        let started = Instant::now();
        if let ms @ 1.. = SYNC_DELAY_MS.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(ms));
        }
        log.sync()?;
        let took = started.elapsed();
        self.counts.add_sync(u64::try_from(took.as_nanos()).unwrap_or(u64::MAX));
        Ok(took)
    }

    /// Waits up to a second for batches. Returns the next group, which may be empty, or `None` once the committer is closed and the queue
    /// is empty.
    fn next_group(&self) -> Option<Vec<Waiting>> {
        let mut queue = self.queue();
        while queue.waiting.is_empty() {
            if queue.stop_reason.is_some() {
                return None;
            }
            queue.is_idle = true;
            let waited = self.work_available.wait_timeout(queue, MAINTENANCE_INTERVAL);
            let (woken, timeout) = waited.unwrap_or_else(PoisonError::into_inner);
            queue = woken;
            queue.is_idle = false;
            if timeout.timed_out() {
                break;
            }
        }
        let mut group = Vec::with_capacity(queue.waiting.len());
        let mut group_bytes = 0;
        while let Some(waiting) = queue.waiting.pop_front() {
            if !group.is_empty() && group_bytes + waiting.bytes > self.bounds.group_bytes_max {
                queue.waiting.push_front(waiting);
                break;
            }
            group_bytes += waiting.bytes;
            group.push(waiting);
        }
        queue.waiting_bytes -= group_bytes;
        Some(group)
    }

    /// Stops the store with this fault: all waiting batches fail, and later ones are refused.
    pub(crate) fn poison(&self, fault: &Fault) {
        let mut queue = self.queue();
        queue.stop_reason = Some(EngineError::Poisoned(fault.0.clone()));
        queue.waiting_bytes = 0;
        let waiting = std::mem::take(&mut queue.waiting);
        drop(queue);
        fail_all(waiting, fault);
        self.failed.send_replace(Some(fault.0.clone()));
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        // Ignore poisoning: no code panics while holding the lock, and the queue would be consistent even if some did.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counts {
    /// Returns the durations of the syncs since the last call, in nanoseconds, oldest first. If there were more than
    /// [`RECENT_SYNCS_MAX`], it returns the latest.
    pub(crate) fn take_sync_nanos(&self) -> Vec<u64> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner).drain(..).collect()
    }

    fn add_sync(&self, nanos: u64) {
        self.syncs.fetch_add(1, Relaxed);
        self.sync_nanos.fetch_add(nanos, Relaxed);
        self.sync_nanos_max.fetch_max(nanos, Relaxed);
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if recent.len() == RECENT_SYNCS_MAX {
            recent.pop_front();
        }
        recent.push_back(nanos);
    }
}

struct PoisonOnPanic<'a>(&'a Committer);

impl Drop for PoisonOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.poison(&Fault("the engine panicked during a write".to_owned()));
        }
    }
}

/// Refuses rows that a disk engine could not represent, before the batch is queued.
fn check_rows(batch: &Batch) -> Result<(), EngineError> {
    for change in &batch.changes {
        let key = change.key();
        let value_bytes = if let Change::Set(_, value) = change { value.len() } else { 0 };
        if key.len() < 2 || key.len() > KEY_BYTES_MAX {
            return Err(EngineError::Refused(format!(
                "its key has {} bytes, not 2 to {KEY_BYTES_MAX}",
                key.len()
            )));
        }
        if value_bytes > VALUE_BYTES_MAX {
            return Err(EngineError::Refused(format!(
                "its value has {value_bytes} bytes, more than {VALUE_BYTES_MAX}"
            )));
        }
    }
    Ok(())
}

fn fail_all(group: impl IntoIterator<Item = Waiting>, fault: &Fault) {
    complete_all(group, &Err(EngineError::Poisoned(fault.0.clone())));
}

fn complete_all(group: impl IntoIterator<Item = Waiting>, result: &Result<(), EngineError>) {
    for waiting in group {
        // Sending fails if the caller has dropped its future, which does not cancel the batch.
        let _ = waiting.done.send(result.clone());
    }
}

/// Added to the size of each queued change, so that the byte limit also bounds the memory of many tiny rows.
const ROW_OVERHEAD_BYTES: usize = 64;
/// The longest key: engines write its length in 16 bits.
const KEY_BYTES_MAX: usize = u16::MAX as usize;
/// The largest value: far above what clients may write, far below what an engine's 32-bit length holds.
const VALUE_BYTES_MAX: usize = 1 << 30;
/// How many sync durations are kept for a histogram that is read every few seconds.
const RECENT_SYNCS_MAX: usize = 4096;
/// What an engine needs beside its rows on a disk that is not small: journals, spare files and the output of a running compaction.
const WORKING_BYTES_MAX: u64 = 512 << 20;
/// Long enough for a shard to submit its next batch.
const COMMIT_DELAY: Duration = Duration::from_millis(1);
/// How often the committer calls [`Log::maintain`].
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
