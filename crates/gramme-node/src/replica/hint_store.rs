//! A hint store: one partition's hints on one fallback. A writer that adds a hint, or a home that pulls hints, holds a [`HintGuard`], which
//! keeps the store from being removed.

use crate::replica::Replica;
use crate::store::large::changed_elements;
use crate::store::{BatchId, StoredRecord, element_bytes, rows};
use bytes::Bytes;
use gramme_core::{NodeId, Record};
use gramme_storage::EngineError;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

pub(crate) struct HintStore {
    replica: Rc<Replica>,
    /// The wall-clock time of the store's first hint, in milliseconds.
    pub(super) since_ms: u64,
    wanted_by: RefCell<BTreeSet<NodeId>>,
    /// The homes that have durably seen every hint in the store. Each maps to the value of [`HintUsage::changes`] when it caught up.
    covered: RefCell<BTreeMap<NodeId, u64>>,
    /// The homes to which the store is being offered now.
    pub(super) offering: RefCell<BTreeSet<NodeId>>,
    guards: Cell<usize>,
    /// The bytes that writers have reserved for hints that are not stored yet.
    pub(super) reserved: Cell<u64>,
    doomed: Cell<bool>,
    /// The error with which the removal of the store failed, if it did.
    removal_error: RefCell<Option<EngineError>>,
}

impl HintStore {
    /// Creates a store without hints.
    pub(crate) fn new(replica: Rc<Replica>, since_ms: u64) -> HintStore {
        HintStore {
            replica,
            since_ms,
            wanted_by: RefCell::default(),
            covered: RefCell::default(),
            offering: RefCell::default(),
            guards: Cell::new(0),
            reserved: Cell::new(0),
            doomed: Cell::new(false),
            removal_error: RefCell::default(),
        }
    }

    /// Counts a hint row that was found on the disk, and notes which homes the hint is for.
    pub(crate) fn load_hint(&self, row: &Bytes, value: &Bytes) {
        let homes = self.replica.load_hint(row, value);
        self.wanted_by.borrow_mut().extend(homes);
    }

    /// The replica that holds the hints. When this node coordinates a write as a fallback, the write's dot uses this replica's incarnation.
    pub(crate) fn replica(&self) -> &Rc<Replica> {
        &self.replica
    }

    /// Returns how many hints there are, how many bytes they take, and how often they have changed.
    pub(crate) fn usage(&self) -> HintUsage {
        self.replica.usage()
    }

    /// Records that `home` has durably seen every hint that the store held when [`HintUsage::changes`] was equal to `changes`.
    pub(crate) fn cover(&self, home: NodeId, changes: u64) {
        self.covered.borrow_mut().insert(home, changes);
    }

    /// Filters `homes` down to those that may still be missing one of the store's current hints.
    pub(crate) fn not_covered(&self, homes: &[NodeId]) -> Vec<NodeId> {
        let (covered, now) = (self.covered.borrow(), self.usage().changes);
        homes.iter().copied().filter(|home| covered.get(home) != Some(&now)).collect()
    }

    /// Whether a hint in this store is for this home.
    pub(crate) fn is_wanted_by(&self, home: NodeId) -> bool {
        self.wanted_by.borrow().contains(&home)
    }

    /// Whether there is no [`HintGuard`]: no writer is adding a hint, and no home is pulling.
    pub(crate) fn is_unused(&self) -> bool {
        self.guards.get() == 0
    }

    /// Marks the store as being removed. From now on it takes no more hints.
    pub(crate) fn doom(&self) {
        self.doomed.set(true);
        *self.removal_error.borrow_mut() = None;
    }

    /// Notes the error with which the removal of the store failed.
    pub(crate) fn set_removal_error(&self, cause: EngineError) {
        *self.removal_error.borrow_mut() = Some(cause);
    }

    /// Whether the store is being removed, and so takes no more hints.
    pub(crate) fn is_doomed(&self) -> bool {
        self.doomed.get()
    }

    /// The error with which the removal of the store failed, if it did.
    pub(crate) fn removal_error(&self) -> Option<EngineError> {
        self.removal_error.borrow().clone()
    }
}

/// Keeps a hint store from being removed. Held by a reader, or by a writer while it adds one hint.
pub(crate) struct HintGuard {
    store: Rc<HintStore>,
    bytes: u64,
}

impl HintGuard {
    /// Pins the store, and reserves `bytes` bytes in it.
    pub(crate) fn new(store: Rc<HintStore>, bytes: u64) -> HintGuard {
        store.guards.set(store.guards.get() + 1);
        store.reserved.set(store.reserved.get() + bytes);
        HintGuard { store, bytes }
    }

    pub(crate) fn replica(&self) -> &Rc<Replica> {
        &self.store.replica
    }

    /// Notes that the store has a hint for these homes.
    pub(crate) fn wanted_by(&self, homes: impl IntoIterator<Item = NodeId>) {
        self.store.wanted_by.borrow_mut().extend(homes);
    }
}

impl Drop for HintGuard {
    fn drop(&mut self) {
        self.store.guards.set(self.store.guards.get() - 1);
        self.store.reserved.set(self.store.reserved.get() - self.bytes);
    }
}

/// How many hints a fallback stores, how many bytes they take, and how often they have changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HintUsage {
    pub(crate) rows: u64,
    /// The bytes of their keys and values.
    pub(crate) bytes: u64,
    /// The number of times that a hint was added, changed or removed since the shard was opened.
    pub(crate) changes: u64,
}

impl Replica {
    /// Counts a hint that was found on the disk, and adds its writes to the seen clock. Returns the homes that the hint
    /// is for, or none if the hint cannot be read.
    pub(crate) fn load_hint(&self, row: &Bytes, value: &Bytes) -> Vec<NodeId> {
        let hint = rows::decode_hint(value);
        let elements = hint.as_ref().map_or(0, |(_, record, _)| element_bytes(record));
        let HintUsage { rows, bytes, changes } = self.usage.get();
        self.usage.set(HintUsage {
            rows: rows + 1,
            bytes: bytes + (row.len() + value.len() + elements) as u64,
            changes,
        });
        match hint {
            Ok((homes, record, _)) => {
                self.observe_stamps(&record);
                self.note_seen(record.siblings().iter().map(|sibling| sibling.dot));
                homes
            }
            Err(error) => {
                self.store.damaged(row, error.to_string());
                Vec::new()
            }
        }
    }

    /// Returns how many hints a fallback stores, how many bytes they take, and how often they have changed.
    pub(crate) fn usage(&self) -> HintUsage {
        self.usage.get()
    }

    /// Adds the removal of one hint to the current batch.
    pub(crate) fn drop_hint(&self, row: &Bytes, before: &StoredRecord) -> Result<BatchId, EngineError> {
        let elements = changed_elements(row, before, &Record::new());
        let batch = self.store.remove(row.clone(), elements)?;
        let HintUsage { rows, bytes, changes } = self.usage.get();
        let bytes = bytes.saturating_sub(before.row_bytes(row) as u64);
        self.usage.set(HintUsage { rows: rows.saturating_sub(1), bytes, changes: changes + 1 });
        Ok(batch)
    }
}
