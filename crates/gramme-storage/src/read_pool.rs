//! The threads that read from the disk, so that a shard's thread never blocks on it.
//!
//! Two threads suffice while reads come from the page cache, and more would only compete for the processor. While reads wait for the disk,
//! the pool grows to its limit. Point reads go first. Scans always have one thread, and at most a quarter of all.
//!
//! The pool refuses reads when its queue is full, and skips reads whose caller has dropped the future. If the database panics on damaged
//! bytes, the caller gets an error.

use crate::engine::{EngineError, Page, Scan, Values, get_each};
use crate::packed::Detail;
use bytes::Bytes;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

pub(crate) trait Tables: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.get_within(key, usize::MAX)
    }

    fn get_within(&self, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, EngineError>;
    fn scan(&self, scan: &Scan, detail: Detail) -> Result<Page, EngineError>;
}

/// The queues to which callers submit reads; all handles of a store share them.
pub(crate) struct ReadPool {
    waiting_max: usize,
    threads_max: usize,
    state: Mutex<State>,
    wakeup: Condvar,
}

#[derive(Default)]
struct State {
    /// `None` once the pool is closed.
    tables: Option<Arc<dyn Tables>>,
    points: VecDeque<Read>,
    scans: VecDeque<Read>,
    threads: Vec<JoinHandle<()>>,
    /// The threads that sleep, and those that have been woken but do not run yet.
    idle: usize,
    woken: usize,
    reading: usize,
    scanning: usize,
    /// Each slow point read adds [`SLOW_WEIGHT`], and each fast one subtracts 1.
    slowness: usize,
}

type ResultSender<T> = oneshot::Sender<Result<T, EngineError>>;

enum Read {
    Get(Bytes, usize, ResultSender<Option<Bytes>>),
    GetMany(Vec<Bytes>, usize, ResultSender<Values>),
    Scan(Scan, Detail, ResultSender<Page>),
}

type Submitted<T> = Result<oneshot::Receiver<Result<T, EngineError>>, EngineError>;

/// How many point reads run at once while they are fast.
const THREADS_MIN: usize = 2;
/// A point read that takes this long has waited for the disk.
const SLOW: Duration = Duration::from_micros(60);
/// So the pool is large if more than a fifth of the reads are slow.
const SLOW_WEIGHT: usize = 4;
const SLOWNESS_MAX: usize = 256;

impl ReadPool {
    pub(crate) fn new(tables: Arc<dyn Tables>, waiting_max: usize, threads_max: usize) -> Arc<ReadPool> {
        let state = Mutex::new(State { tables: Some(tables), ..State::default() });
        Arc::new(ReadPool { waiting_max, threads_max: threads_max.max(1), state, wakeup: Condvar::new() })
    }

    pub(crate) fn get(self: &Arc<Self>, key: &[u8], bytes_max: usize) -> Submitted<Option<Bytes>> {
        self.submit(|sender| Read::Get(Bytes::copy_from_slice(key), bytes_max, sender))
    }

    pub(crate) fn get_many(self: &Arc<Self>, keys: &[Bytes], bytes_max: usize) -> Submitted<Values> {
        self.submit(|sender| Read::GetMany(keys.to_vec(), bytes_max, sender))
    }

    pub(crate) fn scan(self: &Arc<Self>, scan: Scan, detail: Detail) -> Submitted<Page> {
        self.submit(|sender| Read::Scan(scan, detail, sender))
    }

    /// Whether point reads wait because all threads are busy.
    pub(crate) fn has_backlog(&self) -> bool {
        self.state().points.len() > THREADS_MIN
    }

    /// Refuses further reads, and waits until the threads have finished the queued ones.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        let (_tables, threads) = (state.tables.take(), std::mem::take(&mut state.threads));
        drop(state);
        self.wakeup.notify_all();
        threads.into_iter().for_each(|thread| _ = thread.join());
    }

    fn submit<T>(self: &Arc<Self>, read: impl FnOnce(ResultSender<T>) -> Read) -> Submitted<T> {
        let (sender, receiver) = oneshot::channel();
        let (read, mut state) = (read(sender), self.state());
        if state.tables.is_none() {
            return Err(EngineError::Closed);
        }
        let queue = if matches!(read, Read::Scan(..)) { &mut state.scans } else { &mut state.points };
        if queue.len() >= self.waiting_max {
            return Err(EngineError::Busy);
        }
        queue.push_back(read);
        self.add_thread(state);
        Ok(receiver)
    }

    /// Wakes or starts a thread, if there is a read for it.
    fn add_thread(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let awake = state.threads.len().saturating_sub(state.idle);
        let Some(tables) = state.tables.as_ref().filter(|_| awake < self.threads_wanted(&state)) else {
            return;
        };
        if state.idle > 0 {
            (state.idle, state.woken) = (state.idle - 1, state.woken + 1);
            drop(state);
            return self.wakeup.notify_one();
        }
        let (pool, tables) = (self.clone(), tables.clone());
        match thread::Builder::new().name("gramme-read".to_owned()).spawn(move || pool.run(&*tables)) {
            Ok(thread) => state.threads.push(thread),
            // Without any thread, the callers get an error.
            Err(_) if state.threads.is_empty() => (state.points, state.scans) = Default::default(),
            Err(_) => {}
        }
    }

    fn threads_wanted(&self, state: &State) -> usize {
        let points = (state.reading + state.points.len()).min(self.points_max(state));
        let scans = (state.scanning + state.scans.len()).min(self.scans_max(state));
        (points + scans).min(self.threads_max)
    }

    fn points_max(&self, state: &State) -> usize {
        if state.slowness >= SLOWNESS_MAX / 8 { self.threads_max } else { THREADS_MIN }
    }

    fn scans_max(&self, state: &State) -> usize {
        (self.points_max(state) / 4).max(THREADS_MIN).min(self.threads_max.div_ceil(2))
    }

    fn run(self: Arc<Self>, tables: &dyn Tables) {
        let mut state = self.state();
        loop {
            let Some(read) = self.take_next(&mut state) else {
                if state.tables.is_none() {
                    return;
                }
                state.idle += 1;
                let waited =
                    self.wakeup.wait_while(state, |state| state.woken == 0 && state.tables.is_some());
                state = waited.unwrap_or_else(PoisonError::into_inner);
                state.woken = state.woken.saturating_sub(1);
                continue;
            };
            let is_scan = matches!(read, Read::Scan(..));
            self.add_thread(state);
            let is_slow = read.run(tables);
            state = self.state();
            *if is_scan { &mut state.scanning } else { &mut state.reading } -= 1;
            state.slowness = match is_slow {
                Some(true) => SLOWNESS_MAX.min(state.slowness + SLOW_WEIGHT),
                Some(false) => state.slowness.saturating_sub(1),
                None => state.slowness,
            };
        }
    }

    fn take_next(&self, state: &mut State) -> Option<Read> {
        let may_scan = !state.scans.is_empty() && state.scanning < self.scans_max(state);
        let may_read = !state.points.is_empty() && state.reading < self.points_max(state);
        if may_scan && (!may_read || state.scanning == 0 && self.threads_max > 1) {
            state.scanning += 1;
            return state.scans.pop_front();
        }
        state.reading += usize::from(may_read);
        state.points.pop_front_if(|_| may_read)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No code panics while holding the lock, and even then the queues would be consistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Read {
    /// Sends the result, unless the caller has dropped its future. For a point read, returns whether it was slow.
    fn run(self, tables: &dyn Tables) -> Option<bool> {
        let began = Instant::now();
        match self {
            Read::Get(key, bytes_max, sender) => {
                respond(sender, || tables.get_within(&key, bytes_max)).map(|ended| ended - began >= SLOW)
            }
            Read::GetMany(keys, bytes_max, sender) => {
                let ended =
                    respond(sender, || get_each(&keys, bytes_max, |key| tables.get_within(key, bytes_max)))?;
                Some(ended - began >= SLOW * keys.len() as u32)
            }
            Read::Scan(scan, detail, sender) => respond(sender, || tables.scan(&scan, detail)).and(None),
        }
    }
}

/// Returns when the read ended, if it has run.
fn respond<T>(sender: ResultSender<T>, read: impl FnOnce() -> Result<T, EngineError>) -> Option<Instant> {
    if sender.is_closed() {
        return None;
    }
    let panicked = |_| Err(EngineError::Corrupt("the database panicked during a read".to_owned()));
    let (result, ended) = (catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(panicked), Instant::now());
    _ = sender.send(result);
    Some(ended)
}

#[cfg(test)]
mod tests;
