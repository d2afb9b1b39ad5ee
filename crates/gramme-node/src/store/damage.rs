//! Tracks damage in the store: unreadable rows that wait to be repaired, and partitions with damaged pages, whose missing keys are unknown.

use super::{Detail, Store};
use crate::probe::Probe;
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::limits::DAMAGED_ROWS_MAX;
use gramme_storage::{EngineError, Page, Scan};
use std::ops::Bound;

impl Store {
    /// Handles a row whose stored bytes cannot be read. If the row is home data or a hint, the store remembers it, so that it is
    /// repaired from the other nodes. Returns the error for the reader.
    pub(crate) fn damaged(&self, row: &Bytes, place: String) -> EngineError {
        self.env.probe(Probe::Corrupt);
        let mut state = self.state.borrow_mut();
        let is_repairable = crate::store::rows::partition_of_home_data(row).is_some() || super::is_hint(row);
        if is_repairable && state.damaged.len() < DAMAGED_ROWS_MAX && state.damaged.insert(row.clone()) {
            drop(state);
            self.env.probe(Probe::Damaged);
            self.damage.notify();
        }
        EngineError::Corrupt(place)
    }

    /// Reads a page of rows from the engine. Some of them may not be durable yet. If a page of home data is damaged,
    /// the store remembers the partition, and the rows if the engine names them.
    pub(crate) async fn scan(&self, scan: Scan) -> Result<Page, EngineError> {
        self.scan_for(Detail::Values, scan).await
    }

    /// Like [`Store::scan`]. The values of a scan for outlines must go through [`super::open_outline`].
    pub(crate) async fn scan_for(&self, detail: Detail, scan: Scan) -> Result<Page, EngineError> {
        let home_data = crate::store::rows::partition_of_home_data(&scan.prefix);
        let page = match detail {
            Detail::Values => self.env.engine().scan(scan).await,
            Detail::Outlines => self.env.engine().scan_outlines(scan).await,
        };
        let is_damaged = match &page {
            Ok(page) => page.damaged,
            Err(cause) => matches!(cause, EngineError::Corrupt(_)),
        };
        if let Ok(page) = &page {
            for row in &page.damaged_keys {
                // If the read fails, it records the row as damaged.
                let _ = self.read(row).await;
            }
        }
        if let Some(partition) = home_data.filter(|_| is_damaged)
            && self.state.borrow_mut().damaged_partitions.insert(partition)
        {
            self.env.probe(Probe::PageDamaged);
            self.damage.notify();
        }
        page
    }

    /// Notes that a home partition has no damaged pages any more, since all its rows could be read.
    pub(crate) fn mark_intact(&self, partition: PartitionId) {
        self.state.borrow_mut().damaged_partitions.remove(&partition);
    }

    /// The home partitions that have damaged pages.
    pub(crate) fn partitions_with_damage(&self) -> Vec<PartitionId> {
        self.state.borrow().damaged_partitions.iter().copied().collect()
    }

    /// Waits until a partition with damaged pages turns up that is not known yet, or for the timer.
    pub(crate) async fn await_new_damage(
        &self,
        is_known: impl Fn(&PartitionId) -> bool,
        timer: impl Future<Output = ()>,
    ) {
        let has_new = || (!self.state.borrow().damaged_partitions.iter().all(&is_known)).then_some(());
        self.damage.wait_or(timer, has_new).await;
    }

    /// Evicts a row from the cache, so that the next read goes to disk. The cache could otherwise hide that the disk has silently lost the
    /// row.
    pub(crate) fn forget_cached(&self, row: &Bytes) {
        let state = &mut *self.state.borrow_mut();
        state.cache.remove(row);
        self.pinned.borrow_mut().set(row, None);
        state.large.forget(row);
        state.large.discard_garbage(&self.env);
    }

    /// Removes all rows that begin with these bytes from the cache, like [`Store::forget_cached`].
    pub(crate) fn forget_all_cached(&self, prefix: &[u8]) {
        let state = &mut *self.state.borrow_mut();
        state.cache.remove_all(prefix);
        self.pinned.borrow_mut().forget_all(prefix);
        state.large.forget_all(prefix);
        state.large.discard_garbage(&self.env);
    }

    /// Notes that a damaged row can be read again, or has been overwritten.
    pub(crate) fn repaired(&self, row: &Bytes) {
        self.state.borrow_mut().damaged.remove(row);
    }

    /// How many rows wait to be repaired.
    pub(crate) fn damaged_count(&self) -> usize {
        self.state.borrow().damaged.len()
    }

    pub(crate) fn has_damaged_hints(&self) -> bool {
        self.state.borrow().damaged.iter().any(super::is_hint)
    }

    /// Returns up to `max` of the rows that wait to be repaired.
    pub(crate) fn damaged_rows(&self, max: usize) -> Vec<Bytes> {
        self.state.borrow().damaged.iter().take(max).cloned().collect()
    }

    /// Waits until there is a damaged row. Returns the first one after `last` in key order, or the first of all if
    /// there is none after `last`.
    pub(crate) async fn next_damaged(&self, last: &Bytes) -> Bytes {
        let next = || {
            let state = self.state.borrow();
            let beyond = (Bound::Excluded(last.clone()), Bound::Unbounded);
            state.damaged.range(beyond).next().or_else(|| state.damaged.first()).cloned()
        };
        self.damage.wait_for(next).await
    }
}
