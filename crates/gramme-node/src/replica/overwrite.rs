//! Overwrites a record that has one sibling, without decoding it and without a join.
//!
//! A home does so with a record from another node, if the coordinator built that record on exactly the local one. A coordinator does so
//! for a blind SET. Both cases cover nearly all writes of strings. A pull stores the strings of new keys in the same way.

use crate::memory::Pressure;
use crate::replica::{CommitInfo, Footprint, Replica, Role, Sent, StoredWrite};
use crate::store::{BatchId, StoredRecord};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::codec::{Mark, RecordPeek, check_record, encode_overwrite, peek_verified};
use gramme_core::limits::CLOCK_INTERVALS_KEPT;
use gramme_core::{Context, Frontier, Key, Record, RequestId, concat_bytes};
use gramme_wire::{Op, Pulled, Put, Reason};
use std::collections::BTreeSet;
use std::rc::Rc;

impl Replica {
    /// Stores a record from another node. `after` is the mark of the record that the coordinator built on. Returns the batch, or `None`,
    /// without changing anything, if the two have to be joined ([`Replica::merge`]).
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
            None => !self.may_get_stale(key),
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
        if self.role != Role::Home || !is_eligible || !self.can_grow(Pressure::Critical) {
            return None;
        }
        if new.stamp > self.hlc.borrow().last() {
            self.observe(new.stamp);
        }
        let seen = self.note_dot(new.dot).then(|| self.seen_row(new.dot.incarnation));
        Some(self.append_over(key, row, old.as_ref(), &new, concat_bytes(&[encoded]), seen))
    }

    /// Stores the pulled strings whose keys have no record here. Returns for each record whether it was stored; the others need a merge.
    pub(crate) fn store_absent(&self, records: &[Pulled], sender_frontier: &Frontier) -> Vec<bool> {
        if self.role != Role::Home || !self.can_grow(Pressure::Critical) {
            return vec![false; records.len()];
        }
        // Below these frontiers, a record from this sender would be a late copy.
        let mut ahead = self.reclaim.filling();
        ahead.push(self.frontier());
        ahead.retain(|frontier| !sender_frontier.reaches(frontier));
        let (now_ms, mut changed) = (self.env.time_ms(), BTreeSet::new());
        let store = |Pulled { key, record }: &Pulled| {
            let row = self.row(key);
            let is_eligible = |new: &RecordPeek<'_>| {
                new.value.is_some()
                    && new.expires_ms().is_none_or(|at_ms| at_ms > now_ms)
                    && new.intervals() <= CLOCK_INTERVALS_KEPT
                    && new.last_of(self.incarnation()) == 0
                    && !self.ended.closed().is_void(new.dot)
                    && !ahead.iter().any(|frontier| frontier.covers(new.dot))
                    && !self.may_get_stale(key)
            };
            let is_absent = self.store.cached_for_write(&row).is_some_and(|current| current.is_empty());
            let Some(new) = is_absent.then(|| peek_verified(record)).flatten().filter(is_eligible) else {
                return false;
            };
            if new.stamp > self.hlc.borrow().last() {
                self.observe(new.stamp);
            }
            changed.extend(self.note_dot(new.dot).then_some(new.dot.incarnation));
            self.append_over(key, row, None, &new, concat_bytes(&[record]), None);
            true
        };
        let are_stored = records.iter().map(store).collect();
        // A pull leaves many gaps in the seen clock, so its rows are large, and are encoded only once. Should they land in the next batch,
        // a crash leaves records that do not count as seen, and are pulled again.
        if !changed.is_empty() {
            self.store
                .append_raw(changed.into_iter().map(|incarnation| self.seen_row(incarnation)))
                .expect("the store was checked");
        }
        are_stored
    }

    /// Coordinates a blind SET, with the same result as [`Replica::put`]. Returns `None`, without changing anything, unless the key is new
    /// or holds another blind SET.
    pub(crate) fn put_blind_set(
        &self,
        put: &Put,
        settings: &BucketSettings,
        decided: Option<CommitInfo>,
        precheck: impl FnOnce() -> Result<(), Reason>,
    ) -> Option<StoredWrite> {
        let is_eligible = put.request.is_blind_set()
            && matches!(put.op, Op::Set(_))
            && put.expect.is_none()
            && put.context.as_ref().is_none_or(|context| context.requests.is_empty())
            && decided.is_none_or(|decided| !decided.is_stored)
            && (decided.is_some() || !self.reached_quota(put, settings).is_set())
            && (settings.mode, self.role) == (Mode::Lww, Role::Home)
            && !self.env.notifications().flags.is_on();
        let row = is_eligible.then(|| self.row(&put.key))?;
        let current = self.store.cached_for_write(&row)?;
        let old = match current.is_empty() {
            true => None,
            false => Some(check_record(&current).ok().and_then(|()| RecordPeek::parse(&current))?),
        };
        let is_special =
            |old: RecordPeek<'_>| old.request == put.request || self.ended.closed().is_void(old.dot);
        if old.is_some_and(is_special) || !self.can_grow(Pressure::Full) || precheck().is_err() {
            return None;
        }
        let stamp =
            decided.map_or_else(|| self.hlc.borrow_mut().next(self.env.time_ms()), |decided| decided.stamp);
        let sibling = self.sibling(put, settings, stamp);
        let seen = put.context.as_ref().map(|context| &context.clock);
        let record = encode_overwrite(old.as_ref(), seen, &sibling)?;
        let new = RecordPeek::parse(&record).expect("the record has one sibling");
        self.counter.set(sibling.dot.n);
        let seen_row = self.note_dot(new.dot).then(|| self.seen_row(new.dot.incarnation));
        let batch = self.append_over(&put.key, row, old.as_ref(), &new, record.clone(), seen_row);
        Some(StoredWrite {
            dot: sibling.dot,
            batch,
            sent: Sent { after: old.map(|old| old.mark()), ..Sent::without_delta(record) },
            standing: CommitInfo::standing(decided),
            element_bytes: 0,
            replaced_bytes: current.len(),
            context: Context::blind(),
            siblings: 1,
            has_old_sibling: false,
            number: None,
            announcement: None,
            in_doubt: None,
        })
    }

    /// Notes the SETs that a new value has replaced. A write that never becomes the key's value, such as one from a deposed primary, does
    /// not count: the SET's door would take it for the reason why nobody reads that SET.
    pub(super) fn note_replaced(&self, before: &Record, after: &Record) {
        let value = |record: &Record| record.last_written().map(|last| last.dot);
        if value(before) != value(after) {
            let replaced = before.siblings().iter().filter(|old| after.sibling_of(old.request).is_none());
            replaced.for_each(|old| self.note_overwritten(old.request));
        }
    }

    fn note_overwritten(&self, request: RequestId) {
        self.store.overwritten.borrow_mut().note(request, || self.env.now());
    }

    /// Whether the store accepts larger records now, and the memory pressure is below `limit`.
    fn can_grow(&self, limit: Pressure) -> bool {
        self.check_capacity().is_ok() && !self.store.is_full() && !self.store.is_under_pressure(limit)
    }

    /// Adds `encoded`, which `new` peeks at, to the current batch. Also updates the reclaim queue and the Merkle tree. The dot must be in
    /// the seen clock already, and `seen` is the row of that clock to store with the record.
    fn append_over(
        &self,
        key: &Key,
        row: Bytes,
        old: Option<&RecordPeek<'_>>,
        new: &RecordPeek<'_>,
        encoded: Bytes,
        seen: Option<(Bytes, Bytes)>,
    ) -> BatchId {
        self.store.recent().note(new.dot, &row);
        old.into_iter().for_each(|old| self.note_overwritten(old.request));
        let due = self.entry_after(&row, old, new);
        self.index_overwrite(key, old, new);
        let checkpoint = self.trees.get().and_then(|trees| {
            let footprint = |record: &RecordPeek<'_>| Footprint::from_peek(key, record);
            trees.changed(
                &self.store,
                (self.partition, key),
                old.map(footprint).unwrap_or_default(),
                footprint(new),
            )
        });
        let others = seen.into_iter().chain(due).chain(checkpoint).map(|(row, value)| (row, Some(value)));
        let due_s = |record: &RecordPeek<'_>| self.due.due_s_of_peek(record);
        let others = others.chain(self.moved_entry(key, || [old.and_then(due_s), due_s(new)]));
        self.assert_seen(new.dot);
        let stored = Rc::new(StoredRecord::from_valid_bytes(encoded));
        self.store.append(row, stored, others).expect("the store was checked")
    }
}
