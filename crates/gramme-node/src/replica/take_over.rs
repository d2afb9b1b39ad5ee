//! The fast path of replication: overwrites the local record with one from another node, without a join. That is correct if the coordinator
//! built the new record on exactly the local one, which is nearly always the case.

use crate::memory::Pressure;
use crate::replica::{Replica, Role};
use crate::store::{BatchId, StoredRecord};
use bytes::Bytes;
use gramme_core::codec::{Mark, RecordPeek, peek_verified};
use gramme_core::limits::CLOCK_INTERVALS_KEPT;
use gramme_core::{Key, merkle};
use std::rc::Rc;

impl Replica {
    /// Overwrites the local record. `after` is the mark of the record that the coordinator built on. Returns the batch, or `None`, without
    /// changing anything, if the two have to be joined ([`Replica::merge`]).
    pub(crate) fn take_over(&self, key: &Key, encoded: &Bytes, after: Option<Mark>) -> Option<BatchId> {
        let row = self.row(key);
        let current = self.store.cached_for_write(&row)?;
        let new = peek_verified(encoded)?;
        let old = if current.is_empty() { None } else { Some(RecordPeek::parse(&current)?) };
        if old.is_some_and(|old| old.is_summary()) {
            return None;
        }
        let follows = match &old {
            Some(old) => {
                after == Some(old.mark()) && new.replaces(old) && !self.ended.closed().is_void(old.dot)
            }
            None => true,
        };
        // If the record has dots of this home's incarnation that are unknown here, the home has lost data.
        let own = |record: &RecordPeek<'_>| record.last_of(self.incarnation());
        let is_eligible = follows
            && new.value.is_some()
            && new.intervals() <= CLOCK_INTERVALS_KEPT
            && own(&new) <= old.as_ref().map_or(0, own)
            && !self.ended.closed().is_void(new.dot)
            && !self.reclaim.covers(new.dot)
            && !self.reclaim.is_filling()
            && !self.is_incomplete();
        let lacks_capacity = || {
            self.check_capacity().is_err()
                || self.store.is_full()
                || self.store.is_under_pressure(Pressure::Critical)
        };
        if self.role != Role::Home || !is_eligible || lacks_capacity() {
            return None;
        }
        if new.stamp > self.hlc.borrow().last() {
            self.observe(new.stamp);
        }
        let changed = self.note_seen([new.dot]);
        self.store.recent().note(new.dot, &row);
        let mut others: Vec<(Bytes, Bytes)> = changed.into_iter().map(|i| self.seen_row(i)).collect();
        others.extend(self.entry_after(&row, old.as_ref(), &new));
        if let Some(trees) = self.trees.get() {
            let item = |record: &RecordPeek<'_>| merkle::item_of_one(key, record);
            let before = old.as_ref().map_or(0, item);
            others.extend(trees.changed_items(self.partition, key, before, item(&new)));
        }
        let stored = Rc::new(StoredRecord::from_valid_bytes(Bytes::copy_from_slice(encoded)));
        let others = others.into_iter().map(|(row, value)| (row, Some(value)));
        Some(self.store.append(row, stored, others).expect("the store was checked"))
    }
}
