//! Lets tasks wait for a row to change, and tells a scan which of its rows have changed meanwhile.

use super::Store;
use crate::env::Mono;
use crate::signal::Signal;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

/// Each watcher has its own entry, keyed by row and a serial number. A shared signal would keep the tasks of all former watchers in memory
/// until the row changes.
#[derive(Default)]
pub(super) struct Watched {
    watchers: BTreeMap<(Bytes, u64), Rc<Changes>>,
    count: u64,
    prefixes: Vec<Weak<ChangedRows>>,
}

/// The rows with a prefix that have changed since [`Store::watch_prefix`].
pub(crate) struct ChangedRows {
    prefix: Bytes,
    rows: RefCell<BTreeSet<Bytes>>,
}

impl ChangedRows {
    /// Stops watching, and returns the rows.
    pub(crate) fn finish(self: Rc<Self>) -> BTreeSet<Bytes> {
        self.rows.take()
    }
}

#[derive(Default)]
struct Changes {
    has_changed: Cell<bool>,
    signal: Signal,
}

impl Watched {
    pub(super) fn changed(&mut self, row: &Bytes) {
        self.prefixes.retain(|changed| {
            let Some(changed) = changed.upgrade() else { return false };
            if row.starts_with(&changed.prefix) {
                changed.rows.borrow_mut().insert(row.clone());
            }
            true
        });
        if self.watchers.is_empty() {
            return;
        }
        for (_, changes) in self.watchers.range((row.clone(), 0)..=(row.clone(), u64::MAX)) {
            changes.has_changed.set(true);
            changes.signal.notify();
        }
    }
}

/// A subscription to the changes of one row.
pub(crate) struct Watcher {
    store: Rc<Store>,
    entry: (Bytes, u64),
    changes: Rc<Changes>,
}

impl Store {
    /// Starts watching a row for changes.
    pub(crate) fn watch(self: &Rc<Self>, row: &Bytes) -> Watcher {
        let mut watched = self.watched.borrow_mut();
        watched.count += 1;
        let entry = (row.clone(), watched.count);
        let changes = watched.watchers.entry(entry.clone()).or_default().clone();
        Watcher { store: self.clone(), entry, changes }
    }

    /// Starts collecting the records with this prefix that change.
    pub(crate) fn watch_prefix(&self, prefix: Bytes) -> Rc<ChangedRows> {
        let changed = Rc::new(ChangedRows { prefix, rows: RefCell::default() });
        self.watched.borrow_mut().prefixes.push(Rc::downgrade(&changed));
        changed
    }
}

impl Watcher {
    pub(super) fn has_changed(&self) -> bool {
        self.changes.has_changed.get()
    }

    /// Waits until the row has changed since the last call, or until `end`. Returns whether it has changed.
    pub(crate) async fn next(&self, end: Mono) -> bool {
        let Changes { has_changed, signal } = &*self.changes;
        signal.wait_or(self.store.env.sleep_until(end), || has_changed.take().then_some(())).await.is_some()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.store.watched.borrow_mut().watchers.remove(&self.entry);
    }
}
