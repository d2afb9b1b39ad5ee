//! Reads rows from the engine within a memory budget (`docs/storage.md#large-values`). A request of a few bytes may need a record of many
//! megabytes, and only the engine knows which.
//!
//! So a read first asks for its row only if that is small. Otherwise it learns the size, and waits until:
//!
//! 1. the requests in progress hold few enough large values, if it starts new work;
//! 2. they hold no more than one round needs, if the process is close to a system limit;
//! 3. few enough bytes are being read;
//! 4. the process has the memory.
//!
//! Steps 2 and 4 can fail.

use super::{PendingRead, Store, StoredRecord};
use crate::env::Mono;
use bytes::Bytes;
use futures_util::future::{Either, select};
use gramme_core::limits::REQUEST_MS;
use gramme_storage::EngineError;
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::{Mutex, Notify, Semaphore};

/// A longer record always counts against the budget.
pub(crate) const SMALL_BYTES_MAX: usize = 128 << 10;

/// Whether a reader keeps the value in memory while it waits for something else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holding {
    /// It replaces the value or sends it on at once. Holders may be waiting for that, so it never waits for them.
    No,
    /// It starts new work, and waits while others hold too much.
    Begins,
    /// It holds values already, and frees them soonest by going on.
    Continues,
}

pub(super) struct ReadBudget {
    /// A read takes its fraction of the budget from these [`PERMITS`].
    reading: Semaphore,
    held: RefCell<Arc<HeldBytes>>,
    /// The holders that no longer count, grouped by when they stopped.
    overdue: RefCell<Vec<Arc<HeldBytes>>>,
    /// The queue of readers that wait for holders.
    turn: Mutex<()>,
}

impl Default for ReadBudget {
    fn default() -> ReadBudget {
        let (held, overdue, turn) = Default::default();
        ReadBudget { reading: Semaphore::new(PERMITS), held, overdue, turn }
    }
}

/// The total size of some values that are in memory.
#[derive(Default)]
pub(crate) struct HeldBytes {
    bytes: AtomicUsize,
    released: Notify,
}

impl HeldBytes {
    pub(crate) fn get(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    pub(crate) fn add(self: &Arc<Self>, bytes: usize) -> Hold {
        self.bytes.fetch_add(bytes, Relaxed);
        Hold(self.clone(), bytes)
    }
}

/// Counts bytes as held until it is dropped, on any thread.
pub(crate) struct Hold(Arc<HeldBytes>, usize);

impl Hold {
    /// Returns a copy of a record that keeps this hold for as long as any slice of its values exists, even in a reply.
    pub(super) fn attach(self, stored: &StoredRecord) -> Rc<StoredRecord> {
        let mut held = StoredRecord::from_valid_bytes(self.attach_bytes(stored.encoded.clone()));
        held.hint_for.clone_from(&stored.hint_for);
        Rc::new(held)
    }

    pub(super) fn attach_bytes(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(HeldValue { bytes, _hold: self })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.bytes.fetch_sub(self.1, Relaxed);
        self.0.released.notify_one();
    }
}

struct HeldValue {
    bytes: Bytes,
    _hold: Hold,
}

impl AsRef<[u8]> for HeldValue {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Store {
    /// Reads a row from the engine.
    pub(super) async fn read(&self, row: &Bytes) -> Result<Option<Bytes>, EngineError> {
        Ok(self.read_for(row, Holding::No).await?.0)
    }

    /// A holder of a large value also gets its hold.
    pub(super) async fn read_for(
        &self,
        row: &Bytes,
        holding: Holding,
    ) -> Result<(Option<Bytes>, Option<Hold>), EngineError> {
        match self.read_within(row, self.share_of_reads().min(SMALL_BYTES_MAX)).await {
            Err(EngineError::TooLarge(bytes)) => Box::pin(self.read_large(row, bytes, holding)).await,
            result => result.map(|value| (value, None)),
        }
    }

    /// How many bytes one more read may return outside the budget. The more reads wait for the engine, the less each gets.
    pub(super) fn share_of_reads(&self) -> usize {
        (SHARED_BYTES / Rc::strong_count(&self.reading)).max(SHARE_BYTES_MIN)
    }

    async fn read_large(
        &self,
        row: &Bytes,
        mut bytes: usize,
        holding: Holding,
    ) -> Result<(Option<Bytes>, Option<Hold>), EngineError> {
        // A fast path gives up at its first wait, so it has not started a read in vain.
        self.env.yield_now().await;
        // A round that has pinned the row is reading it for the second time.
        if holding == Holding::Begins && self.pinned.borrow().latest(row).is_none() {
            self.wait_for_holders().await;
        }
        let budget = &self.read_budget;
        let hold = (holding != Holding::No).then(|| budget.held.borrow().add(bytes));
        let give_up_at = self.env.now() + Duration::from_millis(REQUEST_MS);
        loop {
            // Holders wait without permits, which those need that replace their values.
            if hold.is_some() {
                self.retry_until(give_up_at, || self.check_holders(bytes)).await?;
            }
            let permits = bytes.div_ceil(self.budget_bytes() / PERMITS).min(PERMITS);
            let _reading = budget.reading.acquire_many(permits as u32).await;
            self.retry_until(give_up_at, || self.check_memory(bytes)).await?;
            match self.read_within(row, bytes).await {
                Err(EngineError::TooLarge(grown)) => bytes = grown,
                result => return result.map(|value| (value, hold)),
            }
        }
    }

    async fn retry_until(
        &self,
        end: Mono,
        check: impl Fn() -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        while check().is_err() && self.env.now() < end {
            self.env.sleep_until(self.env.now() + MEMORY_PAUSE).await;
        }
        check()
    }

    /// Close to a system limit, all holders together may have what one round needs, even those that are overdue or have begun. The heap's
    /// ceiling is no guard there, since threads and fragmentation can take the process to that limit first.
    fn check_holders(&self, own_bytes: usize) -> Result<(), EngineError> {
        let (budget, memory) = (&self.read_budget, self.env.memory());
        let overdue: usize = budget.overdue.borrow().iter().map(|overdue| overdue.get()).sum();
        let others = (overdue + budget.held.borrow().get()).saturating_sub(own_bytes);
        let round_bytes = memory.limits.round_bytes();
        match memory.headroom_bytes / 2 >= round_bytes as u64 || others <= round_bytes {
            true => Ok(()),
            false => Err(EngineError::OutOfMemory(NO_MEMORY.to_owned())),
        }
    }

    fn budget_bytes(&self) -> usize {
        self.env.memory().limits.read_bytes(self.shards)
    }

    /// Holders that keep their values for too long stop counting. They may be slow clients, or be waiting for this very reader. The
    /// more of them there are, the longer the next ones count, or a slow node would start work faster than it finishes it.
    async fn wait_for_holders(&self) {
        let budget = &self.read_budget;
        let _turn = budget.turn.lock().await;
        budget.overdue.borrow_mut().retain(|overdue| overdue.get() > 0);
        let patience = HOLDERS_WAIT * (1 + budget.overdue.borrow().len() as u32);
        let (held, give_up_at) = (budget.held.borrow().clone(), self.env.now() + patience);
        while held.get() >= self.budget_bytes() {
            if let Either::Right(_) =
                select(pin!(held.released.notified()), self.env.sleep_until(give_up_at)).await
            {
                return budget.overdue.borrow_mut().push(budget.held.take());
            }
        }
    }

    /// Whether new work waits because the requests in progress hold too many large values.
    pub(crate) fn waits_for_holders(&self) -> bool {
        self.read_budget.turn.try_lock().is_err()
    }

    /// Returns an error if the process cannot take a large record of this size into memory, even without its cached collections.
    pub(crate) fn check_memory(&self, bytes: usize) -> Result<(), EngineError> {
        match bytes <= SMALL_BYTES_MAX || self.make_room(bytes as u64) {
            true => Ok(()),
            false => Err(EngineError::OutOfMemory(NO_MEMORY.to_owned())),
        }
    }

    async fn read_within(&self, row: &Bytes, bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        let _reading = (self.reading.clone(), PendingRead::begin(self));
        let value = match self.env.engine().get_within(row, bytes_max).await {
            Ok(value) => value,
            Err(EngineError::Corrupt(place)) => return Err(self.damaged(row, place)),
            Err(cause) => return Err(cause),
        };
        let state = self.state.borrow();
        match &state.broken {
            Some(cause) if state.in_doubt.contains(row) => Err(cause.clone()),
            _ => Ok(value),
        }
    }
}

/// What the reads that wait for the engine share, and the least that one of them gets.
const SHARED_BYTES: usize = 8 << 20;
const SHARE_BYTES_MIN: usize = 4 << 10;
const PERMITS: usize = 1 << 16;
const HOLDERS_WAIT: Duration = Duration::from_millis(REQUEST_MS / 4);
const MEMORY_PAUSE: Duration = Duration::from_millis(5);
const NO_MEMORY: &str =
    "a node has too little free memory for a large value: try again, or give the node more memory";
