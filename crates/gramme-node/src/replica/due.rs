//! The reclaim queue: a home's tombstones and expiring values, ordered by when they should be checked for removal
//! (`docs/protocol.md#deletes`).
//!
//! Each entry is a small row with a time and a key, stored in the same batch as the record. Later changes to the record leave the entry
//! alone. When the entry is due, the home checks the record, and removes or reschedules the entry. So a session whose TTL is renewed every
//! minute does not cost a new entry every minute.
//!
//! Invariant: every record that holds only tombstones, or an expiring value, has at least one entry that is due no later than the record
//! should be checked.
//!
//! A release without the queue may have changed the directory. To detect that, the queue stores the home's last incarnation. If the home
//! has had another one since, the queue is rebuilt from the records.

use crate::env::Mono;
use crate::store::rows::{self, KIND_DUE};
use bytes::Bytes;
use gramme_core::clock::Interval;
use gramme_core::limits::{RECLAIM_AGAIN_MS, RECLAIM_FIRST_LOOK_MS, SURVEY_MAX};
use gramme_core::{Frontier, Incarnation, PartitionId, Record, reclaim};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// The in-memory state of a home's reclaim queue. An entry is *deferred* if it was checked but cannot be removed yet.
pub(crate) struct Due {
    /// The delay between a value's expiry and its first check, in milliseconds.
    pub(super) expiry_after_ms: u64,
    /// Whether every record that needs an entry has one.
    is_whole: Cell<bool>,
    /// A lower bound on the time of all unchecked entries, in seconds since 1970.
    next_s: Cell<u32>,
    /// The time up to which entries have been checked.
    looked_s: Cell<u32>,
    /// The entries up to this row have been removed.
    gone: RefCell<Option<Bytes>>,
    /// The last entry that was checked.
    looked: RefCell<Option<Bytes>>,
    /// Whether the next round must recheck the deferred entries.
    again: Cell<bool>,
    /// When the deferred entries are rechecked at the latest.
    again_at: Cell<Mono>,
    /// For each incarnation, the first write that the frontier must cover before a deferred entry can be removed.
    waits_for: RefCell<BTreeMap<Incarnation, u64>>,
    /// The incarnations in `waits_for` at the end of the last round.
    waited_for: RefCell<Vec<Incarnation>>,
    /// The number of deferred tombstones: counted since the last full recheck, and as of the end of the last round.
    tombstones: Cell<(u64, u64)>,
    /// Whether an entry was deferred since the last full recheck.
    has_left: Cell<bool>,
}

impl Due {
    pub(super) fn new(expiry_after_ms: u64) -> Due {
        Due {
            expiry_after_ms,
            is_whole: Cell::new(false),
            next_s: Cell::new(0),
            looked_s: Cell::new(0),
            gone: RefCell::default(),
            looked: RefCell::default(),
            again: Cell::new(true),
            again_at: Cell::default(),
            waits_for: RefCell::default(),
            waited_for: RefCell::default(),
            tombstones: Cell::default(),
            has_left: Cell::new(false),
        }
    }

    /// Whether every record that needs an entry has one.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole.get()
    }

    pub(super) fn set_whole(&self, is_whole: bool) {
        self.is_whole.set(is_whole);
    }

    /// Returns the row that marks the queue as complete under this incarnation, or `None` if it is incomplete.
    pub(super) fn bookmark(
        &self,
        partition: PartitionId,
        incarnation: Incarnation,
    ) -> Option<(Bytes, Bytes)> {
        let row = || rows::row(partition.0, KIND_DUE, &[]);
        self.is_whole().then(|| (row(), rows::encode_bookmark(incarnation)))
    }

    /// Returns when a record should be checked, in seconds since 1970, or `None` if nothing in it can be removed. Returns 0, meaning as
    /// soon as possible, if it has only tombstones.
    pub(super) fn look_s(&self, record: &Record) -> Option<u32> {
        if reclaim::is_dead(record, 0) {
            return Some(0);
        }
        self.look_s_at(record.expires_ms()?)
    }

    /// Returns when a value with this expiry time should be checked.
    pub(super) fn look_s_at(&self, expires_ms: u64) -> Option<u32> {
        let at_ms = expires_ms.saturating_add(self.expiry_after_ms);
        Some(u32::try_from(at_ms.div_ceil(1000)).unwrap_or(u32::MAX))
    }

    /// Returns a new entry for a changed record, unless its existing entries are early enough. `before_s` and `due_s` are the record's due
    /// times before and after the change.
    pub(super) fn entry(
        &self,
        partition: PartitionId,
        key: &Bytes,
        before_s: Option<u32>,
        look_s: u32,
        now_ms: u64,
    ) -> Option<(Bytes, Bytes)> {
        if before_s.is_some_and(|before_s| before_s <= look_s) {
            return None;
        }
        // All homes are unlikely to have seen a delete any sooner.
        let soon_s = (now_ms + RECLAIM_FIRST_LOOK_MS) / 1000;
        Some(self.enter(partition, key, if look_s == 0 { soon_s as u32 } else { look_s }))
    }

    /// Returns a new entry, which the caller must store.
    pub(super) fn enter(&self, partition: PartitionId, key: &Bytes, at_s: u32) -> (Bytes, Bytes) {
        self.next_s.set(self.next_s.get().min(at_s));
        if at_s <= self.looked_s.get() {
            // Later entries have already been checked.
            let before = rows::row(partition.0, KIND_DUE, &at_s.to_be_bytes());
            let mut gone = self.gone.borrow_mut();
            *gone = gone.take().map(|gone| gone.min(before));
            self.again.set(true);
        }
        (rows::due_row(partition, at_s, key), Bytes::new())
    }

    /// Whether any entry may need a check now.
    pub(crate) fn has_some(&self, now_s: u32) -> bool {
        self.again.get() || self.has_left.get() || self.next_s.get() <= now_s
    }

    /// Starts a round, which checks the entries up to the time `now_s`. Returns the row after which to start, or `None` if there is nothing
    /// to check.
    pub(crate) fn begin(&self, now: Mono, now_s: u32, frontier: &Frontier) -> Option<Option<Bytes>> {
        let covers = |(incarnation, n): (&Incarnation, &u64)| frontier.base(*incarnation) >= *n;
        let may_go = self.waits_for.borrow().iter().any(covers);
        let is_late = self.has_left.get() && now >= self.again_at.get();
        let again = self.again.get() || may_go || is_late;
        if !again && self.next_s.get() > now_s {
            return None;
        }
        if again {
            self.again.set(false);
            self.again_at.set(now + Duration::from_millis(RECLAIM_AGAIN_MS));
            self.waits_for.borrow_mut().clear();
            self.has_left.set(false);
            self.tombstones.set((0, self.tombstones.get().1));
            *self.looked.borrow_mut() = self.gone.borrow().clone();
        }
        self.next_s.set(u32::MAX);
        self.looked_s.set(self.looked_s.get().max(now_s));
        Some(self.looked.borrow().clone())
    }

    /// Ends a round. `next_s` is the time of the first unchecked entry.
    pub(crate) fn end(&self, next_s: u32) {
        self.next_s.set(self.next_s.get().min(next_s));
        self.tombstones.set((self.tombstones.get().0, self.tombstones.get().0));
        *self.waited_for.borrow_mut() = self.waits_for.borrow().keys().copied().take(SURVEY_MAX).collect();
    }

    /// Records that an entry was checked and removed.
    pub(super) fn went(&self, entry: &Bytes) {
        *self.looked.borrow_mut() = Some(entry.clone());
        // If an earlier entry was added during this round, the next round begins there.
        if !self.has_left.get() && !self.again.get() {
            *self.gone.borrow_mut() = Some(entry.clone());
        }
    }

    /// Records that an entry was deferred, because these intervals of the record's clock lie beyond the frontier.
    pub(super) fn left(&self, entry: &Bytes, is_tombstone: bool, beyond: impl Iterator<Item = Interval>) {
        let (left, before) = self.tombstones.get();
        self.tombstones.set((left + u64::from(is_tombstone), before));
        *self.looked.borrow_mut() = Some(entry.clone());
        self.has_left.set(true);
        let mut waits_for = self.waits_for.borrow_mut();
        for run in beyond {
            waits_for.entry(run.incarnation).and_modify(|n| *n = run.hi.min(*n)).or_insert(run.hi);
        }
    }

    /// The number of tombstones that wait until all homes have seen them, as of the last round.
    pub(crate) fn tombstones(&self) -> u64 {
        self.tombstones.get().1
    }

    /// Makes the next round recheck the deferred entries.
    pub(crate) fn look_again(&self) {
        self.again.set(true);
    }

    /// The incarnations that block deferred entries, because some homes have not seen their writes.
    pub(crate) fn waits_for(&self) -> Vec<Incarnation> {
        self.waited_for.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_comes_while_the_home_looks_at_later_ones_has_its_turn_in_the_next_round() {
        let partition = PartitionId(0);
        let due = Due::new(0);
        let (later, _) = due.enter(partition, &Bytes::from_static(b"later"), 50);
        assert_eq!(due.begin(Mono(0), 100, &Frontier::none()), Some(None), "from the first entry on");
        let (earlier, _) = due.enter(partition, &Bytes::from_static(b"earlier"), 4);
        due.went(&later);
        due.end(u32::MAX);
        assert!(due.has_some(100));
        let from = due.begin(Mono(0), 100, &Frontier::none()).expect("there is one to look at");
        assert!(from.is_none_or(|from| from < earlier));
    }
}
