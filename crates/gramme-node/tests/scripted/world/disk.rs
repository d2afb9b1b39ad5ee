//! A storage engine with scripted faults.

use bytes::Bytes;
use gramme_node::rows::KIND_DATA;
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine, EngineError, LOSS_ROW, Page, Scan, Stats};
use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as Cx, Poll, Waker};
/// A memory engine that is as slow and as broken as the test wants. Like a real engine, it may show a batch before it is durable.
#[derive(Clone)]
pub struct ScriptEngine {
    pub memory: MemoryEngine,
    faults: Rc<Faults>,
}

#[derive(Default)]
struct Faults {
    commits: Cell<usize>,
    commits_held: Cell<bool>,
    commits_released: Cell<usize>,
    reads_held: Cell<bool>,
    next_scan_held: Cell<bool>,
    scan_held: Cell<bool>,
    strict_scans_held: Cell<bool>,
    commit_error: RefCell<Option<EngineError>>,
    full: Cell<bool>,
    short: Cell<bool>,
    memory_per_row: Cell<u64>,
    pages_damaged: Cell<bool>,
    corrupt_key: Cell<Option<&'static str>>,
    read_error: RefCell<Option<EngineError>>,
    waiting: RefCell<Vec<Waker>>,
    /// While this is `Some`, reads copy large values as a disk does. Each copy has a clone of it.
    copies: RefCell<Option<Arc<()>>>,
    copies_max: Cell<usize>,
    batch_bytes_max: Cell<usize>,
}

struct CopiedValue(Bytes, #[allow(dead_code, reason = "counts the copy")] Arc<()>);

impl AsRef<[u8]> for CopiedValue {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Faults {
    fn holds_commit(&self) -> bool {
        let released = self.commits_released.replace(0) > 0;
        self.commits_held.get() && !released
    }

    fn is_corrupt(&self, row: &[u8]) -> bool {
        self.corrupt_key.get().is_some_and(|key| row.ends_with(key.as_bytes()))
    }
}

impl ScriptEngine {
    /// A healthy disk with these contents.
    pub fn new(memory: MemoryEngine) -> ScriptEngine {
        ScriptEngine { memory, faults: Rc::default() }
    }

    pub fn commits(&self) -> usize {
        self.faults.commits.get()
    }

    /// Returns the most large values that reads have had in memory at once, and the size of the largest batch, since the last call.
    pub fn take_peaks(&self) -> (usize, usize) {
        self.faults.copies.replace(Some(Arc::default()));
        (self.faults.copies_max.take(), self.faults.batch_bytes_max.take())
    }

    pub fn hold_commits(&self, hold: bool) {
        self.faults.commits_held.set(hold);
        self.faults.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// Lets one blocked commit finish.
    pub fn release_one_commit(&self) {
        self.faults.commits_released.set(1);
        self.faults.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// The size in bytes of the largest value among the rows with this prefix.
    pub fn largest_row(&self, prefix: &[u8]) -> usize {
        self.rows(prefix).iter().map(|row| row.1.len()).max().unwrap_or(0)
    }

    /// Returns up to 10,000 rows with this prefix.
    pub fn rows(&self, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
        let prefix = Bytes::copy_from_slice(prefix);
        let scan = Scan { prefix, after: None, rows_max: 10_000, bytes_max: usize::MAX };
        let mut page = Box::pin(self.memory.scan(scan));
        match page.as_mut().poll(&mut Cx::from_waker(Waker::noop())) {
            Poll::Ready(Ok(page)) => page.rows,
            other => panic!("memory does not wait: {other:?}"),
        }
    }

    /// Makes the engine report that it has lost rows whose keys it does not know.
    pub fn lose_rows(&self, loss: &'static str) {
        self.set_row(Bytes::from_static(&LOSS_ROW), loss.into());
    }

    /// Changes a row behind the node's back.
    pub fn set_row(&self, row: Bytes, value: Bytes) {
        let mut batch = Batch::new();
        batch.set(row, value);
        let mut commit = Box::pin(self.memory.commit(batch));
        assert!(commit.as_mut().poll(&mut Cx::from_waker(Waker::noop())).is_ready(), "memory does not wait");
    }

    pub fn hold_reads(&self, hold: bool) {
        self.faults.reads_held.set(hold);
        self.faults.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// The next scan reads its page, and returns it only when it is released.
    pub fn hold_next_scan(&self) {
        self.faults.next_scan_held.set(true);
        self.faults.scan_held.set(true);
    }

    pub fn release_scan(&self) {
        self.faults.scan_held.set(false);
        self.faults.waiting.take().into_iter().for_each(Waker::wake);
    }

    /// Blocks or releases all scans of the first strict bucket.
    pub fn hold_strict_scans(&self, hold: bool) {
        self.faults.strict_scans_held.set(hold);
        self.faults.waiting.take().into_iter().for_each(Waker::wake);
    }

    pub fn break_commits(&self) {
        let cause = EngineError::Poisoned("injected by the test".to_string());
        *self.faults.commit_error.borrow_mut() = Some(cause);
    }

    /// Sets whether the disk is full.
    pub fn fill(&self, full: bool) {
        self.faults.full.set(full);
    }

    /// Sets whether the disk is low on space.
    pub fn run_short(&self, short: bool) {
        self.faults.short.set(short);
    }

    pub fn set_memory_per_row(&self, bytes: u64) {
        self.faults.memory_per_row.set(bytes);
    }

    pub fn break_reads(&self, cause: Option<EngineError>) {
        *self.faults.read_error.borrow_mut() = cause;
    }

    /// Sets whether every scan of home data reports damage.
    pub fn damage_pages(&self, damaged: bool) {
        self.faults.pages_damaged.set(damaged);
    }

    /// Makes this key's rows unreadable. Scans skip them.
    pub fn corrupt(&self, key: &'static str) {
        self.faults.corrupt_key.set(Some(key));
    }

    fn wait_while(faults: Rc<Faults>, is_blocked: fn(&Faults) -> bool) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            if is_blocked(&faults) {
                faults.waiting.borrow_mut().push(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(())
        })
    }
}

impl Engine for ScriptEngine {
    async fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        ScriptEngine::wait_while(self.faults.clone(), |faults| faults.reads_held.get()).await;
        if let Some(cause) = self.faults.read_error.borrow().clone() {
            return Err(cause);
        }
        if self.faults.is_corrupt(key) {
            return Err(EngineError::Corrupt("a bad block".to_string()));
        }
        let (value, copies) =
            (self.memory.get(key).await?, self.faults.copies.borrow().as_ref().map(Arc::downgrade));
        let Some(copies) = copies.filter(|_| value.as_ref().is_some_and(|value| value.len() > 100_000))
        else {
            return Ok(value);
        };
        self.faults.copies_max.update(|most| most.max(copies.strong_count()));
        let copy =
            value.zip(copies.upgrade()).map(|(value, count)| Bytes::from_owner(CopiedValue(value, count)));
        // Other reads start before the caller gets this one.
        let mut has_waited = false;
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        Ok(copy)
    }

    async fn get_within(&self, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        let len = self.memory.get(key).await?.map_or(0, |value| value.len());
        if len > bytes_max && self.faults.copies.borrow().is_some() {
            return Err(EngineError::TooLarge(len));
        }
        self.get(key).await
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        let faults = self.faults.clone();
        faults.commits.set(faults.commits.get() + 1);
        faults.batch_bytes_max.update(|most| most.max(batch.size_bytes()));
        let full = faults.full.get();
        let applied = self.memory.commit(if full { Batch::new() } else { batch });
        async move {
            if full {
                return Err(EngineError::Full);
            }
            ScriptEngine::wait_while(faults.clone(), Faults::holds_commit).await;
            if let Some(cause) = faults.commit_error.borrow().clone() {
                return Err(cause);
            }
            applied.await
        }
    }

    async fn scan(&self, scan: Scan) -> Result<Page, EngineError> {
        if scan.prefix.starts_with(&[0x80, 0]) {
            ScriptEngine::wait_while(self.faults.clone(), |faults| faults.strict_scans_held.get()).await;
        }
        let damaged = self.faults.pages_damaged.get() && scan.prefix.get(2) == Some(&KIND_DATA);
        let page = self.memory.scan(scan).await?;
        if self.faults.next_scan_held.take() {
            ScriptEngine::wait_while(self.faults.clone(), |faults| faults.scan_held.get()).await;
        }
        let (kept, lost): (Vec<_>, Vec<_>) =
            page.rows.into_iter().partition(|(row, _)| !self.faults.is_corrupt(row));
        Ok(Page { damaged: damaged || !lost.is_empty(), rows: kept, ..page })
    }

    fn is_low_on_space(&self) -> bool {
        self.faults.short.get()
    }

    fn memory_bytes(&self, rows: u64, _key_bytes: u64, _value_bytes: u64) -> u64 {
        rows * self.faults.memory_per_row.get()
    }

    fn stats(&self) -> Stats {
        self.memory.stats()
    }
}
