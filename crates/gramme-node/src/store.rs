//! One shard's rows, between its requests and the storage engine. The *overlay* holds the rows that are not yet durable, and the *cache*
//! holds recently used durable rows. Group commit makes the overlay's rows durable.
//!
//! All rows that are appended while a batch is being committed form the next batch, so one sync serves all waiting requests. A later write
//! of a row starts from its state in the overlay. A reader of a row in the overlay waits for the row's batch, so that no reader sees a
//! state that a crash could undo.
//!
//! Invariant: a row in the overlay is newer than what the engine shows for it, and a row in the cache is
//! exactly what the engine would show.
//!
//! While the disk or memory is nearly full, the store accepts only changes that need no more space (`capacity.rs`). A full disk refuses an
//! entire batch, which the store keeps and retries until there is space. Meanwhile appends are refused before they have any effect,
//! requests that wait for the batch get an error, and readers get its rows as they are on disk. So no dot or seen clock in memory is ever
//! ahead of what the disk will hold.
//!
//! After a batch has failed, the store refuses every append, and every read of a row in a failed batch. Until the process restarts with new
//! incarnations, it is unknown whether the disk has the row's old or new state.

mod cache;
mod cached;
mod capacity;
mod changed_rows;
mod commit;
mod conflicts;
mod damage;
mod disk_pulse;
mod due_entries;
mod journal;
pub(crate) mod large;
pub(crate) mod loss;
mod outline;
mod overwritten;
mod pages;
mod pinned;
mod read_budget;
mod recent;
pub mod rows;
mod stored_record;
mod view;
mod watched;

use cache::{ByRow, Cache};
pub(crate) use capacity::{LimitCheck, shortage_reason};
use changed_rows::ChangedRows;
pub(crate) use conflicts::Conflicts;
use disk_pulse::{DiskPulse, PendingRead};
pub(crate) use due_entries::DueEntry;
use large::{BulkRows, Large};
pub use outline::outline;
pub(crate) use outline::{Detail, open_outline};
pub(crate) use overwritten::Overwritten;
pub(crate) use pages::{Pages, page_cost};
use pinned::PinnedRows;
pub(crate) use pinned::RowPin;
use read_budget::ReadBudget;
pub(crate) use read_budget::{HeldBytes, Hold, Holding, SMALL_BYTES_MAX};
pub(crate) use recent::Recent;
pub(crate) use stored_record::{RowLock, StoredRecord, element_bytes, is_hint};
pub(crate) use view::View;
use watched::Watched;

use crate::admission::Admission;
use crate::env::{Env, Mono};
use crate::signal::Signal;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::codec::{BadBytes, check_record, decode_record};
use gramme_core::limits::{COLLECTION_STATES_BYTES_MIN, READ_ATTEMPTS_MAX};
use gramme_core::{PartitionId, Record};
use gramme_storage::{Batch, EngineError};
use gramme_wire::Reason;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The number of a batch. Batches become durable in the order of their numbers.
pub(crate) type BatchId = u64;

/// The rows of one shard.
pub(crate) struct Store {
    env: Env,
    admission: Rc<Admission>,
    shards: usize,
    state: RefCell<State>,
    work: Signal,
    settled: Signal,
    damage: Signal,
    waiting: RefCell<Vec<(BatchId, CommitCallback)>>,
    disk: RefCell<DiskPulse>,
    recent: RefCell<Recent>,
    pub(crate) overwritten: RefCell<Overwritten>,
    conflicts: RefCell<Conflicts>,
    watched: RefCell<Watched>,
    pinned: RefCell<PinnedRows>,
    views: RefCell<Vec<Rc<View>>>,
    has_closed_views: Cell<bool>,
    changed_rows: RefCell<ChangedRows>,
    /// Held while the elements of a large collection are read from the engine.
    loading: tokio::sync::Mutex<()>,
    /// Each read that waits for the engine holds a clone.
    reading: Rc<()>,
    read_budget: ReadBudget,
}

const READS_AT_ONCE: usize = 4;

/// A function that is called once a batch is durable, or with the error that keeps the batch from becoming durable.
type CommitCallback = Box<dyn FnOnce(Result<(), EngineError>)>;

/// A record that is not yet durable.
#[derive(Clone)]
struct Unsynced {
    batch: BatchId,
    stored: Rc<StoredRecord>,
    /// Whether everything in the record, apart from its latest write, is durable or was acknowledged from memory.
    may_show: bool,
    /// Whether readers see the record before it is durable.
    is_visible: bool,
}

#[derive(Default)]
struct State {
    filling: BatchId,
    durable: BatchId,
    /// The rows of the current batch, with their new values. `None` removes a row.
    pending: BTreeMap<Bytes, Option<Bytes>>,
    pending_bytes: usize,
    /// Full batches that wait for the previous commit. The last one has the number `filling - 1`.
    sealed: VecDeque<Batch>,
    /// The element rows that belong to some sealed batches.
    bulk: BTreeMap<BatchId, BulkRows>,
    journal: journal::Journal,
    unsynced_bytes: usize,
    overlay: ByRow<Unsynced>,
    /// The latest batch that a caller waits for.
    wanted: BatchId,
    /// When the current batch got its first row.
    filling_since: Mono,
    cache: Cache,
    large: Large,
    locks: ByRow<VecDeque<oneshot::Sender<RowLock>>>,
    broken: Option<EngineError>,
    /// Whether the disk has refused a batch. If so, the batch with the number `durable + 1` and all later ones wait.
    full: bool,
    /// Whether the disk was full at the last check.
    was_full: bool,
    /// Rows of homes and hints whose stored bytes could not be read, until they are repaired.
    damaged: BTreeSet<Bytes>,
    /// Home partitions with a damaged page, whose missing keys are unknown. A partition leaves this set once all its rows can be read.
    damaged_partitions: BTreeSet<PartitionId>,
    /// Rows of batches that failed. The engine may return them, although a crash may still undo them.
    in_doubt: BTreeSet<Bytes>,
}

impl Store {
    /// Creates a store over the environment's engine, with a cache of at most `cache_bytes`, for one of `shards` shards.
    pub(crate) fn new(env: Env, cache_bytes: usize, shards: usize, admission: Rc<Admission>) -> Rc<Store> {
        let seed = env.random();
        let overwritten = RefCell::new(Overwritten::new(env.now()));
        let recent = Recent::new(env.memory().limits.recent_rows_bytes(shards));
        let collection_bytes = COLLECTION_STATES_BYTES_MIN.max(cache_bytes as u64);
        let collection_bytes = collection_bytes.min(env.memory().limits.collection_cache_bytes(shards));
        let state = State {
            filling: 1,
            overlay: ByRow::with_hasher(FixedState::with_seed(seed)),
            cache: Cache::new(cache_bytes, seed),
            large: Large::new(seed, collection_bytes),
            locks: ByRow::with_hasher(FixedState::with_seed(seed)),
            ..State::default()
        };
        Rc::new(Store {
            env,
            admission,
            shards,
            state: RefCell::new(state),
            work: Signal::default(),
            settled: Signal::default(),
            damage: Signal::default(),
            waiting: RefCell::default(),
            disk: RefCell::default(),
            recent: RefCell::new(recent),
            overwritten,
            conflicts: RefCell::default(),
            watched: RefCell::default(),
            pinned: RefCell::new(PinnedRows::new(seed)),
            views: RefCell::default(),
            has_closed_views: Cell::new(false),
            changed_rows: RefCell::default(),
            loading: tokio::sync::Mutex::default(),
            reading: Rc::default(),
            read_budget: ReadBudget::default(),
        })
    }

    /// The error that broke the store, if any.
    pub(crate) fn broken(&self) -> Option<EngineError> {
        self.state.borrow().broken.clone()
    }

    /// Returns an error if the store currently refuses appends. Call this before changing in-memory state that an append must make durable.
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        self.state.borrow().check()
    }

    /// The map from recent dots to their rows.
    pub(crate) fn recent(&self) -> RefMut<'_, Recent> {
        self.recent.borrow_mut()
    }

    /// See [`Cache::unfilled_bytes`]. A cache that is larger than the default, an eighth of the memory limit, may never fill.
    pub(crate) fn unfilled_cache_bytes(&self) -> u64 {
        let expected_bytes = self.env.memory().limits.limit_bytes / 8 / self.shards as u64;
        self.state.borrow().cache.unfilled_bytes(expected_bytes as usize) as u64
    }

    /// The keys that are known to have siblings.
    pub(crate) fn conflicts(&self) -> RefMut<'_, Conflicts> {
        self.conflicts.borrow_mut()
    }

    /// Records the sibling count of a scanned record, or of the row's later state if that is cached.
    pub(crate) fn scanned(&self, row: &Bytes, record: &Record) {
        let latest = self.cached(row);
        self.conflicts().note(row, latest.as_ref().map_or(record, |latest| latest.record()));
    }

    /// How long this node's own disk has stalled; zero if it has not stalled lately.
    pub(crate) fn stalls_for(&self) -> Duration {
        self.disk.borrow().stalls_for(self.env.now())
    }

    /// See [`DiskPulse::latency`].
    pub(crate) fn sync_latency(&self) -> Duration {
        self.disk.borrow().latency(self.env.now())
    }

    /// See [`DiskPulse::time_since`].
    pub(crate) fn time_at_disk(&self, began: Mono, writes: bool) -> Duration {
        self.disk.borrow().time_since(began, writes)
    }

    /// Whether more reads wait for the engine than it serves at once, or some wait for memory.
    pub(crate) fn has_read_backlog(&self) -> bool {
        Rc::strong_count(&self.reading) - 1 > READS_AT_ONCE
            && self.env.engine().has_read_backlog() != Some(false)
            || self.waits_for_holders()
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.disk.borrow().is_stalled(self.env.now())
    }

    /// Returns the latest state of a row, durable or not, for a caller that will change it. The caller must hold the
    /// row's lock, from [`Store::lock`].
    pub(crate) fn latest(&self, row: &Bytes) -> impl Future<Output = Result<Rc<StoredRecord>, EngineError>> {
        self.latest_for(row, Holding::No)
    }

    async fn latest_for(&self, row: &Bytes, holding: Holding) -> Result<Rc<StoredRecord>, EngineError> {
        if let Some(stored) = self.cached(row).or_else(|| self.pinned.borrow().latest(row)) {
            return Ok(stored);
        }
        let fetched = self.fetch(row, holding).await?;
        // If the row was appended while the engine was reading, the appended state is newer.
        Ok(self.cached(row).unwrap_or(fetched))
    }

    /// Returns the state of a row for a reader. If the latest state is not yet durable, waits for its batch, unless the state comes from a
    /// buffered write.
    pub(crate) fn durable(&self, row: &Bytes) -> impl Future<Output = Result<Rc<StoredRecord>, EngineError>> {
        self.durable_for(row, Holding::No)
    }

    async fn durable_for(&self, row: &Bytes, holding: Holding) -> Result<Rc<StoredRecord>, EngineError> {
        if let Some(stored) = self.read_from_memory(row).await? {
            return Ok(stored);
        }
        let fetched = self.fetch(row, holding).await?;
        // `fetched` may come from a batch that the engine already shows but that is not yet durable.
        Ok(self.once_durable(row).await?.unwrap_or(fetched))
    }

    /// Like [`Store::durable`], but returns only the encoded record of a home's row. Does not decode a record that the
    /// cache would not keep.
    pub(crate) async fn durable_bytes(&self, row: &Bytes, holding: Holding) -> Result<Bytes, EngineError> {
        if self.state.borrow().cache.is_enabled() {
            return Ok(self.durable_for(row, holding).await?.encoded.clone());
        }
        if let Some(stored) = self.read_from_memory(row).await? {
            return Ok(stored.encoded.clone());
        }
        let bytes = match self.read_for(row, holding).await? {
            (Some(bytes), Some(hold)) => hold.attach_bytes(bytes),
            (bytes, _) => bytes.unwrap_or_default(),
        };
        if !bytes.is_empty() {
            check_record(&bytes).map_err(|error| self.undecodable(row, &bytes, error))?;
        }
        Ok(self.once_durable(row).await?.map_or(bytes, |stored| stored.encoded.clone()))
    }

    /// Returns the state of a row for a reader if it is in memory, and `None` if it must be read from the engine.
    async fn read_from_memory(&self, row: &Bytes) -> Result<Option<Rc<StoredRecord>>, EngineError> {
        let buffered = self.state.borrow().overlay.get(row).filter(|unsynced| unsynced.is_visible).cloned();
        if let Some(unsynced) = buffered {
            return Ok(Some(unsynced.stored));
        }
        if let Some(stored) = self.once_durable(row).await? {
            return Ok(Some(stored));
        }
        let state = &mut *self.state.borrow_mut();
        Ok(state.cache.get(row).or_else(|| state.large.latest(row)))
    }

    /// If the row's latest state is not yet durable, waits until it is, and returns it. Otherwise returns `None`. Does not wait for states
    /// that are appended meanwhile, or readers of a constantly written row would starve.
    pub(crate) async fn once_durable(&self, row: &Bytes) -> Result<Option<Rc<StoredRecord>>, EngineError> {
        let unsynced = {
            let state = self.state.borrow();
            if state.in_doubt.contains(row) {
                state.check()?;
            }
            // While the disk is full, readers do not wait for the overlay's state. They get the row as it is on the
            // disk.
            state.overlay.get(row).filter(|_| !state.full).cloned()
        };
        let Some(Unsynced { batch, stored, .. }) = unsynced else { return Ok(None) };
        match self.wait(batch).await {
            Ok(()) => Ok(Some(stored)),
            Err(EngineError::Full) => Ok(None),
            Err(cause) => Err(cause),
        }
    }

    /// Adds a record's row, and the rows in `others`, to the current batch. The record itself is kept in the overlay.
    pub(crate) fn append(
        &self,
        row: Bytes,
        stored: Rc<StoredRecord>,
        others: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) -> Result<BatchId, EngineError> {
        let value = stored.row_value(&row);
        self.change(row, Some(value), stored, others)
    }

    /// Adds the removal of a record's row, and the rows in `others`, to the current batch.
    pub(crate) fn remove(
        &self,
        row: Bytes,
        others: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) -> Result<BatchId, EngineError> {
        self.change(row, None, Rc::default(), others)
    }

    fn change(
        &self,
        row: Bytes,
        value: Option<Bytes>,
        stored: Rc<StoredRecord>,
        others: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) -> Result<BatchId, EngineError> {
        self.state.borrow_mut().journal.attach_entries();
        let batch = self.change_raw(others.into_iter().chain([(row.clone(), value)]))?;
        self.watched.borrow_mut().changed(&row);
        self.pinned.borrow_mut().set(&row, Some(&stored));
        let mut state = self.state.borrow_mut();
        state.large.note_change(&row, &stored, || self.env.now());
        state.cache.remove(&row);
        let may_show = state.overlay.get(&row).is_none_or(|before| before.is_visible);
        state.overlay.insert(row, Unsynced { batch, stored, may_show, is_visible: false });
        drop(state);
        self.limit_garbage();
        Ok(batch)
    }

    /// Lets readers see a buffered write before it is durable, if `batch` still has the row's latest state.
    pub(crate) fn make_visible(&self, row: &Bytes, batch: BatchId) {
        if let Some(unsynced) = self.state.borrow_mut().overlay.get_mut(row) {
            unsynced.is_visible |= unsynced.batch == batch && unsynced.may_show;
        }
    }

    /// Adds rows that are not records to the current batch.
    pub(crate) fn append_raw(
        &self,
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<BatchId, EngineError> {
        self.change_raw(rows.into_iter().map(|(row, value)| (row, Some(value))))
    }

    /// Adds rows that are not records to the current batch. A row without a value is removed.
    pub(crate) fn change_raw(
        &self,
        rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) -> Result<BatchId, EngineError> {
        let mut state = self.state.borrow_mut();
        state.check()?;
        if state.pending.is_empty() {
            state.filling_since = self.env.now();
        }
        let is_tracked = self.env.is_tracked();
        for (row, value) in rows {
            if is_tracked {
                self.env.report_change(&row, value.as_ref());
            }
            state.put(row, value);
        }
        let batch = state.filling;
        state.seal_if_full();
        self.work.notify();
        Ok(batch)
    }

    /// Returns the number of the batch that has a row's latest state, or 0 if that state is durable.
    pub(crate) fn batch_of(&self, row: &Bytes) -> BatchId {
        self.state.borrow().overlay.get(row).map_or(0, |unsynced| unsynced.batch)
    }

    /// Resolves once a batch is durable.
    pub(crate) async fn wait(&self, batch: BatchId) -> Result<(), EngineError> {
        self.want(batch);
        self.settled.wait_for(|| self.batch_result(batch)).await
    }

    /// Calls `then` once a batch is durable, or with the error that keeps the batch from becoming durable. So an
    /// acknowledgement can wait without a task of its own.
    pub(crate) fn when_durable(&self, batch: BatchId, then: impl FnOnce(Result<(), EngineError>) + 'static) {
        self.want(batch);
        self.once_settled(batch, then);
    }

    /// Like [`Store::when_durable`], but does not request an immediate commit, so the batch can keep growing.
    pub(crate) fn once_settled(&self, batch: BatchId, then: impl FnOnce(Result<(), EngineError>) + 'static) {
        match self.batch_result(batch) {
            Some(result) => then(result),
            None => self.waiting.borrow_mut().push((batch, Box::new(then))),
        }
    }

    /// Requests that a batch be committed as soon as those before it are.
    fn want(&self, batch: BatchId) {
        let mut state = self.state.borrow_mut();
        if batch > state.wanted {
            state.wanted = batch;
            self.work.notify();
        }
    }

    fn batch_result(&self, batch: BatchId) -> Option<Result<(), EngineError>> {
        let state = self.state.borrow();
        if state.durable >= batch { Some(Ok(())) } else { state.check().err().map(Err) }
    }

    /// Resolves once everything appended so far is durable.
    pub(crate) async fn wait_all(&self) -> Result<(), EngineError> {
        let last = {
            let state = self.state.borrow();
            if state.pending.is_empty() { state.filling - 1 } else { state.filling }
        };
        self.wait(last).await
    }

    /// Locks one row, so that only the caller changes it. Waiters get the lock in FIFO order.
    pub(crate) async fn lock(self: &Rc<Self>, row: &Bytes) -> RowLock {
        let waiter = {
            let mut state = self.state.borrow_mut();
            match state.locks.get_mut(row) {
                Some(queue) => {
                    let (sender, receiver) = oneshot::channel();
                    queue.push_back(sender);
                    Some(receiver)
                }
                None => {
                    state.locks.insert(row.clone(), VecDeque::new());
                    None
                }
            }
        };
        match waiter {
            Some(receiver) => receiver.await.expect("a row's lock is passed to the next waiter on release"),
            None => RowLock { store: self.clone(), row: row.clone() },
        }
    }

    /// Returns the latest state of a row if it is in memory.
    pub(crate) fn cached(&self, row: &Bytes) -> Option<Rc<StoredRecord>> {
        let mut state = self.state.borrow_mut();
        match state.overlay.get(row) {
            Some(unsynced) => Some(unsynced.stored.clone()),
            None => state.cache.get(row).or_else(|| state.large.latest(row)),
        }
    }

    async fn fetch(&self, row: &Bytes, holding: Holding) -> Result<Rc<StoredRecord>, EngineError> {
        for _ in 0..READS_MAX {
            let started_at = self.state.borrow().durable;
            let (bytes, hold) = self.read_for(row, holding).await?;
            let stored = match bytes {
                None => StoredRecord::default(),
                Some(bytes) => {
                    let bytes = self.state.borrow().cache.unpinned(bytes);
                    self.decode(row, bytes)?
                }
            };
            if let Some(len) = stored.record().summaries().map(|(_, summary)| summary.len()).max() {
                match self.load(row, len).await? {
                    Some(loaded) => return Ok(loaded),
                    None => _ = self.once_durable(row).await?,
                }
                continue;
            }
            let stored = Rc::new(stored);
            let mut state = self.state.borrow_mut();
            // Caches the row only if no batch became durable while the engine was reading: otherwise the value may be out
            // of date.
            if state.durable == started_at && !state.overlay.contains_key(row) {
                state.cache.insert(row, stored.clone());
            }
            return Ok(hold.map(|hold| hold.attach(&stored)).unwrap_or(stored));
        }
        Err(EngineError::Busy)
    }

    fn decode(&self, row: &Bytes, bytes: Bytes) -> Result<StoredRecord, EngineError> {
        let decoded = if is_hint(row) {
            rows::decode_hint(&bytes)
                .map(|(hint_for, record, encoded)| StoredRecord::decoded(record, encoded, hint_for))
        } else {
            decode_record(&bytes).map(|record| StoredRecord::decoded(record, bytes.clone(), Vec::new()))
        };
        let stored = decoded.map_err(|error| self.undecodable(row, &bytes, error))?;
        // The siblings may date from before this process started.
        self.conflicts().note_divided(row, stored.record());
        Ok(stored)
    }

    fn undecodable(&self, row: &Bytes, bytes: &Bytes, error: BadBytes) -> EngineError {
        self.damaged(row, format!("a record of {} bytes: {error}", bytes.len()))
    }
}

/// The maximum number of attempts to read a record and its elements while they keep changing.
const READS_MAX: usize = 4 * READ_ATTEMPTS_MAX;

/// Returns the reason for refusing a request that failed with this engine error.
pub(crate) fn disk(cause: EngineError) -> Reason {
    match cause {
        EngineError::Busy => Reason::Overloaded,
        EngineError::OutOfMemory(message) => Reason::OutOfMemory(message),
        cause => Reason::Disk(cause.to_string()),
    }
}
