//! Keeps the latest state of pinned rows in memory, whatever the cache evicts. A round pins the counters and collections that it has read, so
//! that its commit does not depend on a disk whose reads have stalled since.
//!
//! Invariant: a pinned state is the row's latest, durable or not. So only [`Store::latest`] uses it, and no reader.

use super::cache::ByRow;
use super::{Holding, Store, StoredRecord};
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_storage::EngineError;
use hashbrown::hash_map::EntryRef;
use std::rc::Rc;

pub(super) struct PinnedRows(ByRow<PinnedRow>);

#[derive(Default)]
struct PinnedRow {
    pins: usize,
    /// Counts the row's changes, so that a read from the disk can tell whether it is outdated.
    version: u64,
    latest: Option<Rc<StoredRecord>>,
}

impl PinnedRow {
    /// Large collections have their own cache, which must see each load.
    fn set(&mut self, latest: Option<&Rc<StoredRecord>>) {
        self.version += 1;
        self.latest = latest.filter(|stored| !stored.is_large).cloned();
    }
}

impl PinnedRows {
    pub(super) fn new(seed: u64) -> PinnedRows {
        PinnedRows(ByRow::with_hasher(FixedState::with_seed(seed)))
    }

    fn pin(&mut self, row: Bytes, latest: Option<&Rc<StoredRecord>>) {
        let pinned = self.0.entry(row).or_default();
        pinned.pins += 1;
        if latest.is_some() {
            pinned.set(latest);
        }
    }

    fn unpin(&mut self, row: &Bytes) {
        let EntryRef::Occupied(mut pinned) = self.0.entry_ref(row) else { unreachable!("the row is pinned") };
        pinned.get_mut().pins -= 1;
        if pinned.get().pins == 0 {
            pinned.remove();
        }
    }

    fn version(&self, row: &[u8]) -> u64 {
        self.0[row].version
    }

    /// Keeps the result of a read that began at this version, unless the row has changed since.
    fn loaded(&mut self, row: &[u8], version: u64, stored: &Rc<StoredRecord>) {
        if self.version(row) == version {
            self.set(row, Some(stored));
        }
    }

    pub(super) fn latest(&self, row: &[u8]) -> Option<Rc<StoredRecord>> {
        self.0.get(row)?.latest.clone()
    }

    /// Records a row's new state, or that it must be read from the disk again.
    pub(super) fn set(&mut self, row: &[u8], latest: Option<&Rc<StoredRecord>>) {
        if let Some(pinned) = self.0.get_mut(row) {
            pinned.set(latest);
        }
    }

    /// Has the rows that begin with these bytes read from the disk again.
    pub(super) fn forget_all(&mut self, prefix: &[u8]) {
        self.0.iter_mut().filter(|(row, _)| row.starts_with(prefix)).for_each(|(_, pinned)| pinned.set(None));
    }
}

/// Pins a row until it is dropped.
pub(crate) struct RowPin {
    store: Rc<Store>,
    row: Bytes,
}

impl Store {
    /// Pins a row. `latest` is its latest state, if the caller has just found that in memory.
    pub(crate) fn pin(self: &Rc<Self>, row: Bytes, latest: Option<&Rc<StoredRecord>>) -> RowPin {
        self.pinned.borrow_mut().pin(row.clone(), latest);
        RowPin { store: self.clone(), row }
    }
}

impl RowPin {
    /// Like [`Store::latest`], and keeps the result.
    pub(crate) async fn load(&self, holding: Holding) -> Result<Rc<StoredRecord>, EngineError> {
        let RowPin { store, row } = self;
        let version = store.pinned.borrow().version(row);
        let stored = store.latest_for(row, holding).await?;
        store.pinned.borrow_mut().loaded(row, version, &stored);
        Ok(stored)
    }
}

impl Drop for RowPin {
    fn drop(&mut self) {
        self.store.pinned.borrow_mut().unpin(&self.row);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROW: Bytes = Bytes::from_static(b"row");

    fn has(rows: &PinnedRows, state: &Rc<StoredRecord>) -> bool {
        rows.latest(&ROW).is_some_and(|latest| Rc::ptr_eq(&latest, state))
    }

    #[test]
    fn a_row_follows_its_changes_until_its_last_pin_is_dropped() {
        let (mut rows, read, changed) = (PinnedRows::new(1), Rc::default(), Rc::default());
        rows.pin(ROW, Some(&read));
        rows.pin(ROW, None);
        assert!(has(&rows, &read));
        rows.set(&ROW, Some(&changed));
        rows.unpin(&ROW);
        assert!(has(&rows, &changed));
        rows.unpin(&ROW);
        rows.set(&ROW, Some(&changed));
        assert!(rows.0.is_empty());
    }

    #[test]
    fn a_read_from_the_disk_does_not_replace_a_change_that_has_overtaken_it() {
        let (mut rows, read, changed) = (PinnedRows::new(1), Rc::default(), Rc::default());
        rows.pin(ROW, None);
        let version = rows.version(&ROW);
        rows.set(&ROW, Some(&changed));
        rows.loaded(&ROW, version, &read);
        assert!(has(&rows, &changed));

        let version = rows.version(&ROW);
        rows.forget_all(b"r");
        rows.loaded(&ROW, version, &read);
        assert!(rows.latest(&ROW).is_none());

        rows.loaded(&ROW, rows.version(&ROW), &read);
        assert!(has(&rows, &read));
    }
}
