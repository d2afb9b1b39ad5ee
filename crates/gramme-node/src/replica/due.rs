//! The reclaim queue: a home's tombstones and expiring values, ordered by when they should be checked for removal
//! (`docs/protocol/deletes.md`).
//!
//! Each entry is a small row with a time and a key, stored in the same batch as the record. Later changes to the record leave the entry
//! alone. When the entry is due, the home checks the record, and removes or reschedules the entry. So a session whose TTL is renewed every
//! minute does not cost a new entry every minute. Only in a cache does the entry move with each change.
//!
//! Invariant: every record that holds only tombstones, or an expiring value, has at least one entry that comes due no later than the time
//! at which the record should be checked.
//!
//! The queue stores the last incarnation for which it is complete in a row called the *bookmark*. If that row is missing, or the home has
//! had another incarnation since, the queue is rebuilt from the records.

use crate::env::Mono;
use crate::store::rows::{self, KIND_DUE};
use bytes::Bytes;
use gramme_core::clock::Interval;
use gramme_core::codec::RecordPeek;
use gramme_core::collection::field_ttls;
use gramme_core::limits::{RECLAIM_AGAIN_MS, SURVEY_MAX};
use gramme_core::{Frontier, Incarnation, PartitionId, Record, reclaim};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

/// The in-memory state of a home's reclaim queue. An entry is *deferred* if it was checked but cannot be removed yet.
#[derive(Default)]
pub(crate) struct ReclaimQueue {
    /// The delay between a value's expiry and its first check, in milliseconds.
    pub(super) expiry_after_ms: u64,
    /// The same for a tombstone.
    pub(super) delay_ms: u64,
    /// Whether every record that needs an entry has one.
    is_complete: Cell<bool>,
    /// A lower bound on the time of all unchecked entries, in seconds since 1970.
    next_s: Cell<u32>,
    /// The time up to which entries have been checked.
    checked_s: Cell<u32>,
    /// The entries up to this row have been removed.
    removed_through: RefCell<Option<Bytes>>,
    /// The last entry that was checked.
    last_checked: RefCell<Option<Bytes>>,
    /// Whether the next round must recheck the deferred entries.
    recheck: Cell<bool>,
    /// The deadline for rechecking the deferred entries.
    recheck_at: Cell<Mono>,
    /// For each incarnation, the first write that the frontier must cover before a deferred entry can be removed.
    waits_for: RefCell<BTreeMap<Incarnation, u64>>,
    /// The incarnations in `waits_for` at the end of the last round.
    waited_for: RefCell<Vec<Incarnation>>,
    /// Two counts of deferred tombstones: the running count since the last full recheck, and its value at the end of the last round.
    tombstones: Cell<(u64, u64)>,
    /// Whether an entry was deferred since the last full recheck.
    has_deferred: Cell<bool>,
    /// The last entry that was checked before it was due, by a node that is short of space.
    pub(crate) checked_early: RefCell<Option<Bytes>>,
}

impl ReclaimQueue {
    pub(super) fn new(expiry_after_ms: u64, delay_ms: u64) -> ReclaimQueue {
        ReclaimQueue { expiry_after_ms, delay_ms, recheck: Cell::new(true), ..ReclaimQueue::default() }
    }

    /// Whether every record that needs an entry has one.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.get()
    }

    pub(super) fn set_complete(&self, is_complete: bool) {
        self.is_complete.set(is_complete);
    }

    /// Returns the row that marks the queue as complete under this incarnation, or `None` if it is incomplete.
    pub(super) fn bookmark(
        &self,
        partition: PartitionId,
        incarnation: Incarnation,
    ) -> Option<(Bytes, Bytes)> {
        let row = || rows::row(partition.0, KIND_DUE, &[]);
        self.is_complete().then(|| (row(), rows::encode_bookmark(incarnation)))
    }

    /// Returns when a record should be checked, in seconds since 1970, or `None` if nothing in it can be removed. Returns 0, meaning as
    /// soon as possible, if it has only tombstones.
    pub(super) fn due_s(&self, record: &Record) -> Option<u32> {
        // Readers pay for each expired field, so these go at once.
        let field_s = field_ttls::next_expiry_ms(record)
            .map(|at_ms| at_ms.div_ceil(1000).try_into().unwrap_or(u32::MAX));
        self.key_due_s(record).into_iter().chain(field_s).min()
    }

    /// Like [`ReclaimQueue::due_s`], without the TTLs of fields.
    pub(super) fn key_due_s(&self, record: &Record) -> Option<u32> {
        if reclaim::is_dead(record, 0) {
            return Some(0);
        }
        self.due_s_for_expiry(record.expires_ms()?)
    }

    /// Like [`ReclaimQueue::due_s`], for a record with a single sibling.
    pub(super) fn due_s_of_peek(&self, record: &RecordPeek<'_>) -> Option<u32> {
        record.value.map_or(Some(0), |_| self.due_s_for_expiry(record.expires_ms()?))
    }

    /// Returns when a value with this expiry time should be checked.
    pub(super) fn due_s_for_expiry(&self, expires_ms: u64) -> Option<u32> {
        let at_ms = expires_ms.saturating_add(self.expiry_after_ms);
        Some(u32::try_from(at_ms.div_ceil(1000)).unwrap_or(u32::MAX))
    }

    /// Returns a new entry for a changed record, unless its existing entries come due early enough. `before_s` and `due_s` are the record's
    /// due times before and after the change. A tombstone comes due at `soon_ms`.
    pub(super) fn entry(
        &self,
        partition: PartitionId,
        key: &[u8],
        before_s: Option<u32>,
        due_s: u32,
        soon_ms: impl FnOnce() -> u64,
    ) -> Option<(Bytes, Bytes)> {
        if before_s.is_some_and(|before_s| before_s <= due_s) {
            return None;
        }
        Some(self.enter(partition, key, if due_s == 0 { (soon_ms() / 1000) as u32 } else { due_s }))
    }

    /// Returns a new entry, which the caller must store.
    pub(super) fn enter(&self, partition: PartitionId, key: &[u8], at_s: u32) -> (Bytes, Bytes) {
        self.next_s.set(self.next_s.get().min(at_s));
        if at_s <= self.checked_s.get() {
            // The new entry sorts before entries that were already checked, so the next round must go back to it.
            let before = rows::row(partition.0, KIND_DUE, &at_s.to_be_bytes());
            let mut row = self.removed_through.borrow_mut();
            *row = row.take().map(|row| row.min(before));
            self.recheck.set(true);
        }
        (rows::due_row(partition, at_s, key), Bytes::new())
    }

    /// Whether any entry may need a check now.
    pub(crate) fn has_due(&self, now_s: u32) -> bool {
        self.recheck.get() || self.has_deferred.get() || self.next_s.get() <= now_s
    }

    /// Whether there may be unchecked entries up to this time.
    pub(crate) fn has_entries_until(&self, at_s: u32) -> bool {
        self.next_s.get() <= at_s
    }

    /// Starts a round, which checks the entries up to the time `now_s`. Returns the row after which to start, or `None` if there is nothing
    /// to check.
    pub(crate) fn begin(&self, now: Mono, now_s: u32, frontier: &Frontier) -> Option<Option<Bytes>> {
        let covers = |(incarnation, n): (&Incarnation, &u64)| frontier.base(*incarnation) >= *n;
        let is_unblocked = self.waits_for.borrow().iter().any(covers);
        let is_late = self.has_deferred.get() && now >= self.recheck_at.get();
        let recheck = self.recheck.get() || is_unblocked || is_late;
        if !recheck && self.next_s.get() > now_s {
            return None;
        }
        if recheck {
            self.recheck.set(false);
            self.recheck_at.set(now + Duration::from_millis(RECLAIM_AGAIN_MS));
            self.waits_for.borrow_mut().clear();
            self.has_deferred.set(false);
            self.tombstones.set((0, self.tombstones.get().1));
            *self.last_checked.borrow_mut() = self.removed_through.borrow().clone();
        }
        self.next_s.set(u32::MAX);
        self.checked_s.set(self.checked_s.get().max(now_s));
        Some(self.last_checked.borrow().clone())
    }

    /// Ends a round. `next_s` is the time of the first unchecked entry.
    pub(crate) fn end(&self, next_s: u32) {
        self.next_s.set(self.next_s.get().min(next_s));
        self.tombstones.set((self.tombstones.get().0, self.tombstones.get().0));
        *self.waited_for.borrow_mut() = self.waits_for.borrow().keys().copied().take(SURVEY_MAX).collect();
    }

    /// Records that an entry was checked and removed.
    pub(super) fn mark_removed(&self, entry: &Bytes) {
        *self.last_checked.borrow_mut() = Some(entry.clone());
        // If an earlier entry was added during this round, the next round begins there.
        if !self.has_deferred.get() && !self.recheck.get() {
            *self.removed_through.borrow_mut() = Some(entry.clone());
        }
    }

    /// Records that an entry was deferred, because these intervals of the record's clock lie beyond the frontier.
    pub(super) fn defer(&self, entry: &Bytes, is_tombstone: bool, beyond: impl Iterator<Item = Interval>) {
        let (deferred, before) = self.tombstones.get();
        self.tombstones.set((deferred + u64::from(is_tombstone), before));
        *self.last_checked.borrow_mut() = Some(entry.clone());
        self.has_deferred.set(true);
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
    pub(crate) fn request_recheck(&self) {
        self.recheck.set(true);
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
        let due = ReclaimQueue::new(0, 0);
        let (later, _) = due.enter(partition, &Bytes::from_static(b"later"), 50);
        assert_eq!(due.begin(Mono(0), 100, &Frontier::none()), Some(None), "from the first entry on");
        let (earlier, _) = due.enter(partition, &Bytes::from_static(b"earlier"), 4);
        due.mark_removed(&later);
        due.end(u32::MAX);
        assert!(due.has_due(100));
        let from = due.begin(Mono(0), 100, &Frontier::none()).expect("there is one to look at");
        assert!(from.is_none_or(|from| from < earlier));
    }
}
