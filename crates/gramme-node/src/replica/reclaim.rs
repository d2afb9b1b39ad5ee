//! A home's reclaim frontier, up to which all homes have durably seen every write, and the removal of dead records below it
//! (`docs/protocol/deletes.md`). [`crate::heal::reclaim`] computes the frontier and works through the reclaim queue.
//!
//! Invariant: the frontier that allows a row's removal is written in the same batch as the removal, or in an
//! earlier one.

use crate::caches;
use crate::env::Mono;
use crate::probe::Probe;
use crate::replica::due::ReclaimQueue;
use crate::replica::{Lru, Replica, Role};
use crate::store::rows::{self, KIND_FRONTIER};
use bytes::Bytes;
use gramme_core::bucket::Evict;
use gramme_core::codec::{RecordPeek, decode_record};
use gramme_core::collection::{Kind, field_ttls};
use gramme_core::counter::RUNS_KEPT;
use gramme_core::limits::{CLOCK_INTERVALS_KEPT, RECLAIM_URGENT_DELAY_MS};
use gramme_core::reclaim::{Settling, is_dead, reclaimable, strip_clock};
use gramme_core::region::rules::may_prune;
use gramme_core::{Dot, Frontier, Key, NodeId, Record, feed};
use gramme_storage::EngineError;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// A home's reclaim frontier.
#[derive(Debug, Default)]
pub(crate) struct Reclaim {
    frontier: RefCell<Frontier>,
    /// A candidate frontier that all homes have seen, and that is waiting to take effect.
    settling: RefCell<Settling>,
    /// The homes that are sending this home all their data, each with the frontier that it had when it began.
    filling: RefCell<BTreeMap<NodeId, Frontier>>,
    /// For each pull session, the time until which it may be reading from this home.
    leases: RefCell<BTreeMap<u64, Mono>>,
}

impl Reclaim {
    /// Sets the frontier that was read from the store.
    pub(crate) fn set(&self, frontier: Frontier) {
        *self.frontier.borrow_mut() = frontier;
    }

    pub(crate) fn frontier(&self) -> Frontier {
        self.frontier.borrow().clone()
    }

    /// Whether all homes have seen this write, as far as this one knows.
    pub(crate) fn covers(&self, dot: Dot) -> bool {
        self.frontier.borrow().covers(dot)
    }

    /// Whether another home is sending this one all its data.
    pub(super) fn is_filling(&self) -> bool {
        !self.filling.borrow().is_empty()
    }

    /// Records what all homes have seen (`all`) and what at least one has seen (`any`). Returns the candidate frontier, once it may take
    /// effect.
    pub(crate) fn settle(&self, all: Frontier, any: Frontier) -> Option<Frontier> {
        self.settling.borrow_mut().settle(all, any)
    }

    /// Notes that the home `from` has begun to send all its data to this home. `frontier` is the sender's frontier at that moment.
    pub(crate) fn filling_begins(&self, from: NodeId, frontier: &Frontier) {
        if !frontier.is_none() {
            self.filling.borrow_mut().insert(from, frontier.clone());
        }
    }

    /// Records that a home has sent all its data, or that the transfer was interrupted.
    pub(crate) fn filling_ends(&self, from: NodeId) {
        self.filling.borrow_mut().remove(&from);
    }

    /// The frontiers of the homes that are sending this home all their data.
    pub(crate) fn filling(&self) -> Vec<Frontier> {
        self.filling.borrow().values().cloned().collect()
    }

    /// Resets the frontier after data loss.
    pub(crate) fn forget(&self) {
        *self.frontier.borrow_mut() = Frontier::none();
        *self.settling.borrow_mut() = Settling::default();
    }
}

impl Replica {
    /// This home's reclaim frontier.
    pub(crate) fn reclaim(&self) -> &Reclaim {
        &self.reclaim
    }

    /// Joins `to` into the frontier. The new frontier applies immediately, and becomes durable with the current batch.
    pub(crate) fn advance_frontier(&self, to: &Frontier) -> Result<(), EngineError> {
        let before = self.reclaim.frontier();
        let joined = before.join(to);
        if self.role != Role::Home || joined == before {
            return Ok(());
        }
        let row = rows::row(self.partition.0, KIND_FRONTIER, &[]);
        self.store.append_raw([(row, rows::encode_frontier(&joined))])?;
        *self.reclaim.frontier.borrow_mut() = joined;
        self.retire_cache_frontiers()
    }

    /// Notes that a pull session is reading from this home, and may continue for the length of its lease.
    pub(crate) fn serve_session(&self, session: u64, now: Mono, lease: Duration) {
        let mut leases = self.reclaim.leases.borrow_mut();
        leases.retain(|_, until| now < *until);
        leases.insert(session, now + lease);
    }

    /// Notes that a pull session has read its last page.
    pub(crate) fn end_session(&self, session: u64) {
        self.reclaim.leases.borrow_mut().remove(&session);
    }

    /// Whether a pull session may be reading from this home. Nothing is reclaimed during a session: the receiver would miss a removed
    /// record, but still count its writes as seen.
    pub(crate) fn is_serving_session(&self, now: Mono) -> bool {
        self.reclaim.leases.borrow().values().any(|&until| now < until)
    }

    /// This home's reclaim queue.
    pub(crate) fn due(&self) -> &ReclaimQueue {
        &self.due
    }

    /// The time up to which expired values count as deleted, in milliseconds since 1970; 0 while this node is not sure
    /// of the time.
    pub(super) fn past_ms(&self) -> u64 {
        self.env.past_ms(self.due.expiry_after_ms)
    }

    /// Prunes the clock of a changed record, if it has grown long and the frontier allows it. `before` is the record before the change.
    pub(super) fn prune_clock(&self, after: Record, before: &Record) -> Record {
        let runs = after.clock.intervals().len();
        if runs <= CLOCK_INTERVALS_KEPT || self.must_keep_all() {
            return after;
        }
        let frontier = self.reclaim.frontier.borrow();
        if self.has_regions.get() && !may_prune(&after, &frontier, self.has_parked_region.get()) {
            return after;
        }
        let after = strip_clock(after, before, &frontier, CLOCK_INTERVALS_KEPT);
        if after.clock.intervals().len() < runs {
            self.env.probe(Probe::Stripped);
        }
        after
    }

    /// Returns how many runs a counter may keep. `None` means no limit for now, for example because other homes may not have seen all
    /// writes of the record.
    pub(super) fn runs_kept(&self, record: &Record) -> Option<usize> {
        matches!(record.siblings(), [sibling] if self.may_compact(sibling.dot)).then_some(RUNS_KEPT)
    }

    /// Whether a write may compact the metadata of a record whose only sibling has this dot.
    pub(crate) fn may_compact(&self, dot: gramme_core::Dot) -> bool {
        self.reclaim.covers(dot) && !self.must_keep_all()
    }

    /// Whether this home must keep everything for now: a pull session reads from it, or its copy is incomplete.
    fn must_keep_all(&self) -> bool {
        self.role != Role::Home || self.is_incomplete() || self.is_serving_session(self.env.now())
    }

    /// Checks the record of a reclaim queue entry, and removes it if it is dead and all homes have seen it.
    pub(crate) async fn check_entry(&self, entry: &Bytes, key: Key) -> Result<EntryOutcome, EngineError> {
        let row = self.row(&key);
        let _lock = self.store.lock(&row).await;
        let local = match self.store.latest(&row).await {
            // The row may become readable again without being repaired, so its entry stays.
            Err(EngineError::Corrupt(_)) => {
                self.due.defer(entry, false, [].into_iter());
                return Ok(EntryOutcome::Deferred);
            }
            result => result?,
        };
        let (record, past_ms) = (local.record(), self.past_ms());
        let Some(due_s) = self.due.due_s(record) else { return self.dequeue(entry, None) };
        if u64::from(due_s) * 1000 > self.env.time_ms() {
            self.watch_expiry(&row, || record.expires_ms(), true);
            self.watch_expiry(&row, || field_ttls::next_expiry_ms(record), false);
            return self.dequeue(entry, Some((&key, due_s)));
        }
        let (now_ms, key_due_s) = (self.env.time_ms(), self.due.key_due_s(record));
        if key_due_s.is_none_or(|due_s| u64::from(due_s) * 1000 > now_ms) {
            if let Some(due_s) = key_due_s.filter(|_| is_dead(record, now_ms)) {
                return self.dequeue(entry, Some((&key, due_s)));
            }
            self.dequeue(entry, Some((&key, (now_ms / 1000) as u32 + 1)))?;
            return Ok(EntryOutcome::HasExpiredFields(key));
        }
        // The consumers of a feed learn of an expiry by its tombstone.
        let (frontier, dead_ms) =
            (self.reclaim.frontier(), if self.has_feed(key.bucket()) { 0 } else { past_ms });
        if let Some(until_s) = self.retained_until_s(&key, record).filter(|_| is_dead(record, 0)) {
            return self.dequeue(entry, Some((&key, until_s)));
        }
        if reclaimable(record, &frontier, dead_ms) {
            if self.must_keep_all() {
                self.due.request_recheck();
                self.due.defer(entry, is_dead(record, 0), [].into_iter());
                return Ok(EntryOutcome::Deferred);
            }
            self.note_removal(&key, record)?;
            self.remove(row.clone(), &local, [])?;
            self.count_reclaimed(record);
            return self.dequeue(entry, None);
        }
        if is_dead(record, dead_ms) && (self.is_forgetting(key.bucket()) || self.may_get_stale(&key)) {
            if !self.must_keep_all() && self.forget(key.bucket(), record, dead_ms)? {
                self.note_removal(&key, record)?;
                self.remove(row.clone(), &local, [])?;
                self.env.probe(Probe::CacheForgot);
                return self.dequeue(entry, None);
            }
            // If it were deferred, each recheck would also visit the tombstones of other buckets, which wait for the absent home.
            if self.is_forgetting(key.bucket()) {
                return self.dequeue(entry, Some((&key, (self.env.time_ms() / 1000) as u32 + 1)));
            }
        }
        let beyond = record.clock.intervals().iter().filter(|run| run.hi > frontier.base(run.incarnation));
        self.due.defer(entry, is_dead(record, 0), beyond.copied());
        let expired_ms = record.expires_ms().filter(|&at_ms| at_ms <= past_ms);
        Ok(match expired_ms {
            Some(expired_ms) => EntryOutcome::Expired { key, expired_ms, is_dead: is_dead(record, dead_ms) },
            None => EntryOutcome::Deferred,
        })
    }

    /// Removes a record before its entry is due, if it expired by `past_ms` and the frontier allows it. Returns `false` if it must wait for
    /// the frontier.
    pub(crate) async fn remove_expired(
        &self,
        entry: &Bytes,
        key: &Key,
        past_ms: u64,
    ) -> Result<bool, EngineError> {
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await?;
        if !is_dead(local.record(), if self.has_feed(key.bucket()) { 0 } else { past_ms })
            || self.is_needed_tombstone(key, local.record())
        {
            return Ok(true);
        }
        let may_remove = !self.must_keep_all() && self.forget(key.bucket(), local.record(), past_ms)?;
        if may_remove {
            self.note_removal(key, local.record())?;
            self.remove(row.clone(), &local, [])?;
            self.store.change_raw([(entry.clone(), None)])?;
            self.count_reclaimed(local.record());
        }
        Ok(may_remove)
    }

    /// Whether a record has only tombstones, which a feed retains or a resent change may still have to meet.
    fn is_needed_tombstone(&self, key: &Key, record: &Record) -> bool {
        let now_ms = self.env.time_ms();
        let is_recent = || now_ms.saturating_sub(feed::deleted_ms(record, now_ms)) < self.due.delay_ms;
        is_dead(record, 0)
            && (self.retained_until_s(key, record).is_some()
                || self.policy(key.bucket()) == Evict::None && is_recent())
    }

    fn count_reclaimed(&self, record: &Record) {
        self.env.probe(Probe::Reclaimed);
        if !is_dead(record, 0) {
            self.env.probe(Probe::Expired);
        }
    }

    /// Returns when a new tombstone in this row should first be checked. It is unlikely that all homes have seen it any sooner.
    fn soon_ms(&self, row: &Bytes) -> u64 {
        let is_in_cache = |lru: &&Lru| {
            Key::from_joined(rows::rest(row)).is_ok_and(|key| lru.policy(key.bucket()) != Evict::None)
        };
        let delay_ms = match self.lru.borrow().as_deref().filter(is_in_cache) {
            None => self.due.delay_ms,
            // Without a delay, every round checks the waiting tombstones again, so they must be few.
            Some(_) if self.due.tombstones() < 256 && caches::is_pressed(&self.env.memory()) => 0,
            Some(_) => RECLAIM_URGENT_DELAY_MS,
        };
        // A node that is unsure of the time makes a tombstone due immediately, since its own clock may be far ahead.
        self.env.past_ms(0) + delay_ms
    }

    /// Returns a new reclaim queue entry for a changed record, if it needs one.
    pub(super) fn entry_for(&self, row: &Bytes, before: &Record, after: &Record) -> Option<(Bytes, Bytes)> {
        let (before_s, after_s) = (self.due.due_s(before), self.due.due_s(after)?);
        let entry = self.due.entry(self.partition, &rows::rest(row), before_s, after_s, || self.soon_ms(row));
        self.watch_expiry(
            row,
            || after.expires_ms(),
            entry.is_some() && after_s == self.due.key_due_s(after).unwrap_or(0),
        );
        self.watch_expiry(row, || field_ttls::next_expiry_ms(after), false);
        entry
    }

    /// Like [`Replica::entry_for`], for records with a single sibling. `after` must hold a value, not a tombstone.
    pub(super) fn entry_after(
        &self,
        row: &Bytes,
        before: Option<&RecordPeek<'_>>,
        after: &RecordPeek<'_>,
    ) -> Option<(Bytes, Bytes)> {
        let due_s = |record: &RecordPeek<'_>| self.due.due_s_of_peek(record);
        let after_s = due_s(after)?;
        let entry = self
            .due
            .entry(self.partition, &rows::rest(row), before.and_then(due_s), after_s, || self.soon_ms(row));
        self.watch_expiry(row, || after.expires_ms(), entry.is_some());
        entry
    }

    /// Returns the further changes by which the entry of a cache's key follows its due time, given before and after a change. An entry
    /// that stayed would take memory for the rest of its TTL, in which the cache may evict the key many times.
    pub(super) fn moved_entry(
        &self,
        key: &Key,
        due_s: impl FnOnce() -> [Option<u32>; 2],
    ) -> Vec<(Bytes, Option<Bytes>)> {
        if self.lru.borrow().as_ref().is_none_or(|lru| lru.policy(key.bucket()) == Evict::None) {
            return Vec::new();
        }
        let ([before_s, after_s], soon_ms) = (due_s(), self.env.time_ms() + 2 * self.due.delay_ms);
        let Some(before_s) =
            before_s.filter(|&at_s| u64::from(at_s) * 1000 > soon_ms && Some(at_s) != after_s)
        else {
            return Vec::new();
        };
        let later = after_s
            .filter(|&at_s| at_s > before_s)
            .map(|at_s| self.due.enter(self.partition, key.as_bytes(), at_s));
        let removal = (rows::due_row(self.partition, before_s, key.as_bytes()), None);
        [removal].into_iter().chain(later.map(|(row, value)| (row, Some(value)))).collect()
    }

    /// Removes an entry from the reclaim queue, and reschedules its key if `later` is given.
    pub(crate) fn dequeue(
        &self,
        entry: &Bytes,
        later: Option<(&Key, u32)>,
    ) -> Result<EntryOutcome, EngineError> {
        let later = later.map(|(key, at_s)| self.due.enter(self.partition, key.as_bytes(), at_s));
        let later = later.map(|(row, value)| (row, Some(value)));
        self.store.change_raw([(entry.clone(), None)].into_iter().chain(later))?;
        self.due.mark_removed(entry);
        Ok(EntryOutcome::Removed)
    }

    /// Adds reclaim queue entries for rows that may have none. An unreadable row gets one too, since its content is unknown.
    pub(crate) fn enqueue_all(&self, rows: &[(Bytes, Bytes)]) -> Result<(), EngineError> {
        let empty = Record::new();
        let entries = rows.iter().filter_map(|(row, value)| match decode_record(value) {
            // The summary of a hash does not say whether its fields have TTLs.
            Ok(record) if record.summaries().all(|(_, summary)| summary.kind() != Kind::Hash) => {
                self.entry_for(row, &empty, &record)
            }
            _ => Some(self.due.enter(self.partition, &rows::rest(row), 0)),
        });
        self.store.append_raw(entries.collect::<Vec<_>>()).map(drop)
    }

    /// Marks the reclaim queue as complete, in memory and on disk.
    pub(crate) fn mark_queue_complete(&self) -> Result<(), EngineError> {
        self.due.set_complete(true);
        self.store.append_raw(self.due.bookmark(self.partition, self.incarnation.get())).map(drop)
    }
}

/// The result of checking an entry of the reclaim queue.
pub(crate) enum EntryOutcome {
    /// The entry was removed, with or without its record.
    Removed,
    /// The record must stay for now, and so does the entry.
    Deferred,
    /// The record is a hash with expired fields. Its entry comes due again soon, in case they stay.
    HasExpiredFields(Key),
    /// The record must stay for now, and has a value that expired some time ago.
    Expired {
        key: Key,
        expired_ms: u64,
        /// Whether the record can be reclaimed as it is, once all homes have seen it.
        is_dead: bool,
    },
}
