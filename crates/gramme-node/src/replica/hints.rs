//! The hints that a node keeps for homes that missed a write. All hints of a partition are in one *hint store*, which
//! is separate from home data and has its own incarnation (the paper, 4.6; `docs/protocol/repair.md#hints`).
//!
//! The hint rows are the only durable state. When a shard opens, it rebuilds the counts, the sizes and the seen clock
//! from them. So if the node crashes while it removes a store, the rebuilt seen clock covers only the rows that remain.
//!
//! Invariant: a hint store is destroyed as a unit, with its rows, seen clock and incarnation, and only when every home has durably seen
//! everything in it. If individual hints were removed, the seen clock would still cover writes that the store no longer has.
//!
//! A full store refuses new hints, so that the coordinator tries the next fallback. It never evicts a hint.

use crate::probe::Probe;
use crate::replica::{HintGuard, HintStore, Replica, Shared};
use crate::request::HintsStatus;
use crate::signal::Signal;
use crate::store::rows::{self, KIND_HINT, KIND_HINTS_SINCE};
use crate::store::{LimitCheck, Pages, disk};
use gramme_core::limits::{HINT_RANGES_MAX, HINT_STORE_BYTES_MAX, HINTS_ALARM_PERCENT};
use gramme_core::{NodeId, PartitionId};
use gramme_storage::EngineError;
use gramme_wire::Reason;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) struct HintStores {
    pub(crate) shared: Shared,
    /// The size limit for all stores together.
    bytes_max: u64,
    stores: RefCell<BTreeMap<PartitionId, Rc<HintStore>>>,
    /// The current alarm level, as a percentage of the limit; 0 if there is no alarm.
    alarm: Cell<u64>,
    /// Notified when a store has been removed, and when its removal has failed.
    changed: Signal,
    offers: Cell<usize>,
    /// Whether an offer could not begin because too many were running.
    offers_wait: Cell<bool>,
    /// Whether the next round of handoff is due immediately.
    pub(crate) hurry: Cell<bool>,
    pub(crate) hurried: Signal,
}

impl HintStores {
    /// Creates an empty set of stores, which together may take `bytes_max` bytes.
    pub(crate) fn new(shared: Shared, bytes_max: u64) -> HintStores {
        HintStores {
            shared,
            bytes_max,
            stores: RefCell::default(),
            alarm: Cell::new(0),
            changed: Signal::default(),
            offers: Cell::new(0),
            offers_wait: Cell::new(false),
            hurry: Cell::new(false),
            hurried: Signal::default(),
        }
    }

    /// Opens a partition's hint store from the rows on the disk, if there are any, and gives the store a new
    /// incarnation.
    pub(crate) async fn load(&self, partition: PartitionId) -> Result<(), EngineError> {
        let since = match self.shared.env.engine().get(&rows::row(partition.0, KIND_HINTS_SINCE, &[])).await {
            Err(EngineError::Corrupt(_)) => None,
            since => since?,
        };
        let mut opened: Option<Rc<HintStore>> = None;
        let mut pages = Pages::new(rows::row(partition.0, KIND_HINT, &[]), 1024, 4 << 20);
        while let Some(page) = pages.next(|scan| self.shared.store.scan(scan)).await? {
            for (row, value) in &page.rows {
                let store = match &opened {
                    Some(store) => store,
                    None => opened.insert(self.create(partition, since.as_deref())?),
                };
                store.load_hint(row, value);
            }
        }
        self.update_alarm();
        Ok(())
    }

    /// Reserves about `bytes` bytes for a hint in a partition's hint store. Creates the store if there is none. Waits
    /// while an earlier store of the partition is being removed.
    pub(crate) async fn reserve(
        &self,
        partition: PartitionId,
        bytes: usize,
        standing: LimitCheck,
    ) -> Result<HintGuard, Reason> {
        let store = self.changed.wait_for(|| self.open(partition).transpose()).await?;
        if standing == LimitCheck::Requested {
            self.check_capacity(&store, bytes as u64)?;
        }
        let guard = HintGuard::new(store, bytes as u64);
        self.update_alarm();
        Ok(guard)
    }

    /// Returns an error if not even a small hint of this partition fits.
    pub(crate) fn check_room(&self, partition: PartitionId) -> Result<(), Reason> {
        let bytes = gramme_core::limits::HINT_OVERHEAD_BYTES as u64;
        match self.get(partition) {
            Some(store) => self.check_capacity(&store, bytes),
            None if self.bytes() + bytes <= self.bytes_max => Ok(()),
            None => Err(Reason::HintsFull),
        }
    }

    /// Keeps a partition's hint store from being removed while a reader needs it. `None` if there is no store, or if it
    /// is being removed already.
    pub(crate) fn read(&self, partition: PartitionId) -> Option<HintGuard> {
        self.get(partition).filter(|store| !store.is_doomed()).map(|store| HintGuard::new(store, 0))
    }

    /// Every store, in order of partition.
    pub(crate) fn all(&self) -> Vec<(PartitionId, Rc<HintStore>)> {
        self.stores.borrow().iter().map(|(&partition, store)| (partition, store.clone())).collect()
    }

    /// Starts the next round of handoff at once.
    pub(crate) fn hurry(&self) {
        self.hurry.set(true);
        self.hurried.notify();
    }

    /// Whether there are no hints.
    pub(crate) fn is_empty(&self) -> bool {
        self.stores.borrow().is_empty()
    }

    /// Notes that an offer of a store to a home begins. Returns `false` if the offer must not begin: `max` offers are
    /// running already, or the store is being offered to this home already.
    pub(crate) fn begin_offer(&self, store: &HintStore, home: NodeId, max: usize) -> bool {
        if self.offers.get() >= max {
            self.offers_wait.set(true);
            return false;
        }
        let begun = store.offering.borrow_mut().insert(home);
        self.offers.set(self.offers.get() + usize::from(begun));
        begun
    }

    /// Records that an offer has ended. If another was blocked by the concurrency limit, starts the next round of handoff immediately.
    pub(crate) fn end_offer(&self, store: &HintStore, home: NodeId) {
        store.offering.borrow_mut().remove(&home);
        self.offers.set(self.offers.get() - 1);
        if self.offers_wait.take() {
            self.hurry();
        }
    }

    /// Notes that the rows of a store were removed, or that the removal failed with this error.
    pub(crate) fn end_removal(&self, partition: PartitionId, store: &HintStore, error: Option<EngineError>) {
        match error {
            None => {
                self.stores.borrow_mut().remove(&partition);
            }
            Some(cause) => store.set_removal_error(cause),
        }
        self.update_alarm();
        self.changed.notify();
    }

    /// The hint store of a partition, if there is one.
    pub(crate) fn get(&self, partition: PartitionId) -> Option<Rc<HintStore>> {
        self.stores.borrow().get(&partition).cloned()
    }

    /// Raises the alarm if the stores are nearly full, and clears it once they are well below the threshold.
    pub(crate) fn update_alarm(&self) {
        self.update_alarm_with(100 * self.bytes() / self.bytes_max.max(1));
    }

    fn update_alarm_with(&self, percent: u64) {
        let current = self.alarm.get();
        let level = if percent >= 100 { 100 } else { HINTS_ALARM_PERCENT };
        if percent >= HINTS_ALARM_PERCENT && level > current {
            self.alarm.set(level);
            self.shared.env.probe(Probe::HintsAlarm(percent));
        } else if percent < HINTS_ALARM_PERCENT - ALARM_OFF_PERCENT {
            self.alarm.set(0);
        }
    }

    /// Returns the statistics of the hint stores, for operators.
    pub(crate) fn status(&self) -> HintsStatus {
        let stores = self.stores.borrow();
        let now_ms = self.shared.env.time_ms();
        let oldest = stores.values().map(|store| store.since_ms).min();
        HintsStatus {
            hints: stores.values().map(|store| store.usage().rows).sum(),
            bytes: stores.values().map(|store| store.usage().bytes).sum(),
            bytes_max: self.bytes_max,
            stores: stores.len(),
            oldest_ms: oldest.map_or(0, |since_ms| now_ms.saturating_sub(since_ms)),
            alarm: self.alarm.get() > 0,
        }
    }

    /// Returns the store that takes hints for a partition, and creates it if there is none. `None` while an earlier
    /// store is being removed.
    fn open(&self, partition: PartitionId) -> Result<Option<Rc<HintStore>>, Reason> {
        if let Some(store) = self.get(partition) {
            return match store.removal_error() {
                Some(cause) => Err(disk(cause)),
                None => Ok((!store.is_doomed()).then_some(store)),
            };
        }
        self.create(partition, None).map(Some).map_err(disk)
    }

    fn create(&self, partition: PartitionId, since: Option<&[u8]>) -> Result<Rc<HintStore>, EngineError> {
        let replica = Replica::fallback(&self.shared, partition)?;
        let since_ms = since.and_then(|bytes| rows::decode_since(bytes).ok());
        let since_ms = match since_ms {
            Some(since_ms) => since_ms,
            None => {
                let now_ms = self.shared.env.time_ms();
                let row = rows::row(partition.0, KIND_HINTS_SINCE, &[]);
                self.shared.store.append_raw([(row, rows::encode_since(now_ms))])?;
                now_ms
            }
        };
        let created = Rc::new(HintStore::new(Rc::new(replica), since_ms));
        self.stores.borrow_mut().insert(partition, created.clone());
        Ok(created)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.stores.borrow().values().map(|store| store.usage().bytes + store.reserved.get()).sum()
    }

    fn check_capacity(&self, store: &HintStore, bytes: u64) -> Result<(), Reason> {
        let fits = self.bytes() + bytes <= self.bytes_max
            && store.usage().bytes + store.reserved.get() + bytes <= HINT_STORE_BYTES_MAX
            && store.replica().seen_runs() < HINT_RANGES_MAX;
        if fits {
            return Ok(());
        }
        self.shared.env.probe(Probe::HintsFull);
        self.update_alarm_with(100);
        Err(Reason::HintsFull)
    }
}

/// How many percentage points below the threshold the alarm clears. Without this hysteresis, single hints could make it flap.
const ALARM_OFF_PERCENT: u64 = 10;
