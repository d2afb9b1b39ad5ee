//! Removes a bucket's records without leaving tombstones (`docs/protocol/deletes.md#flushes`).
//!
//! Invariant: every removal follows, without an await in between, a new dot and a cache frontier that covers it. No record has that dot,
//! so another home can see it only by purging its own copy against this one.

use crate::probe::Probe;
use crate::replica::Replica;
use crate::store::{Detail, StoredRecord, disk, open_outline, rows};
use bytes::Bytes;
use gramme_core::cache::{self, CacheFrontier, Outline, Stale};
use gramme_core::codec::decode_record;
use gramme_core::limits::LIST_PAGE_BYTES_MAX;
use gramme_core::{Frontier, Key, Record, Stamp};
use gramme_storage::{EngineError, Scan};
use gramme_wire::Reason;

/// The result of flushing one page.
pub(crate) struct FlushedPage {
    /// How many of the removed records had a value.
    pub(crate) keys: u32,
    /// The key after which the next page begins; `None` if this page was the last.
    pub(crate) next: Option<Key>,
}

/// Which values to remove.
#[derive(Clone, Copy)]
pub(crate) struct Flush<'f> {
    pub(crate) bucket: &'f str,
    pub(crate) below: &'f Frontier,
    /// Whether the bucket has become strict. If this home has holes below the frontier, it then leaves tombstones instead of refusing.
    pub(crate) is_converted: bool,
}

impl Replica {
    /// Durably removes the values of one page.
    pub(crate) async fn flush_page(
        &self,
        flush @ Flush { bucket, below, .. }: Flush<'_>,
        after: Option<&Key>,
        rows_max: usize,
    ) -> Result<FlushedPage, Reason> {
        let prefix = rows::bucket_row(self.partition, bucket);
        let changed = self.store.watch_prefix(prefix.clone());
        // The engine shows only durable rows.
        self.store.wait_all().await.map_err(disk)?;
        let scan =
            Scan { prefix, after: after.map(|key| self.row(key)), rows_max, bytes_max: LIST_PAGE_BYTES_MAX };
        let page = self.store.scan_for(Detail::Outlines, scan).await.map_err(disk)?;
        if page.damaged {
            return Err(Reason::Damaged);
        }
        let mut last = page.rows.last().filter(|_| page.more).map(|(row, _)| row.clone());
        let (changed, mut current, mut to_reread) = (changed.finish(), Vec::new(), Vec::new());
        for (row, value) in page.rows {
            let (encoded, omitted_bytes) = open_outline(value);
            let record =
                decode_record(&encoded).map_err(|error| disk(self.store.damaged(&row, error.to_string())))?;
            if !record.siblings().iter().any(|sibling| below.covers(sibling.dot)) {
                continue;
            }
            // An outline suffices only to remove a record as a whole.
            let needs_values =
                omitted_bytes > 0 && (flush.is_converted || !below.covers_clock(&record.clock));
            match changed.contains(&row)
                || self.store.is_locked(&row)
                || record.summaries().next().is_some()
                || needs_values
            {
                true => to_reread.push(row),
                false => current.push((row, StoredRecord::outlined(record, encoded, omitted_bytes))),
            }
        }
        let mut keys = self.remove_flushed(flush, current.iter().map(|(row, stored)| (row, stored)))?;
        let mut element_bytes = 0;
        for row in to_reread {
            let _lock = self.store.lock(&row).await;
            let local = self.store.latest(&row).await.map_err(disk)?;
            keys += self.remove_flushed(flush, [(&row, &*local)].into_iter())?;
            element_bytes += local.element_bytes();
            if element_bytes >= LIST_PAGE_BYTES_MAX {
                last = Some(row);
                break;
            }
        }
        self.store.wait_all().await.map_err(disk)?;
        let next =
            last.map(|row| Key::from_joined(rows::rest(&row))).transpose().map_err(|_| Reason::Damaged)?;
        Ok(FlushedPage { keys, next })
    }

    /// Removes the values below a frontier from these rows, which come with their latest state. Returns how many rows with a value are
    /// gone as a whole.
    ///
    /// It goes by sibling, because a concurrent write may have reached only some homes. If those kept the whole record, the others would
    /// hide its old sibling from every listing, so no tombstone would replace it.
    fn remove_flushed<'r>(
        &self,
        Flush { bucket, below, is_converted }: Flush<'_>,
        records: impl ExactSizeIterator<Item = (&'r Bytes, &'r StoredRecord)>,
    ) -> Result<u32, Reason> {
        if records.len() == 0 {
            return Ok(0);
        }
        let has_seen = self.bases_of(&self.seen()).reaches(below);
        if is_converted && !has_seen && !self.is_incomplete() {
            for (row, stored) in records {
                let values = stored.record().values(0).map(|value| value.dot);
                let dots = Vec::from_iter(values.filter(|&dot| below.covers(dot)));
                self.remove_stale(
                    row.clone(),
                    stored,
                    if dots.is_empty() { Stale::Nothing } else { Stale::CutOff(dots) },
                )?;
            }
            return Ok(0);
        }
        // A full frontier would have no room for this home's dot.
        let has_room = !self.frontier_in(bucket).join(below).is_crowded();
        if self.is_incomplete() || !has_seen || !has_room {
            return Err(Reason::WrongNode);
        }
        self.record_flush(bucket, below).map_err(disk)?;
        self.env.probe(Probe::PageFlushed);
        let (now_ms, mut keys) = (self.env.time_ms(), 0);
        for (row, stored) in records {
            let record = stored.record();
            self.note_flushed(record, below);
            if record.is_empty() || !below.covers_clock(&record.clock) {
                self.remove_stale(row.clone(), stored, cache::stale(record, &Outline::default(), below, 0))?;
                continue;
            }
            self.remove(row.clone(), stored, []).map_err(disk)?;
            // Otherwise the entry in the reclaim queue would take memory for the rest of the TTL.
            if let Some(due_s) = self.due.due_s(record).filter(|&due_s| due_s > 0) {
                let entry = rows::due_row(self.partition, due_s, &rows::rest(row));
                self.store.change_raw([(entry, None)]).map_err(disk)?;
            }
            keys += u32::from(record.values(now_ms).next().is_some());
        }
        Ok(keys)
    }

    /// Whether a recent flush may have removed a write with this timestamp. It leaves no tombstone by which to recognise a delayed copy.
    pub(crate) fn may_have_flushed(&self, bucket: &str, stamp: Stamp) -> bool {
        let caches = self.caches.borrow();
        stamp <= caches.flushed_until
            && caches.frontiers.get(bucket).is_some_and(|cache| cache.cutoff_ms == 0)
    }

    /// Notes that the values of a record that lie `below` a frontier are about to be removed.
    pub(super) fn note_flushed(&self, record: &Record, below: &Frontier) {
        let removed = record.siblings().iter().filter(|sibling| below.covers(sibling.dot));
        let until = &mut self.caches.borrow_mut().flushed_until;
        *until = removed.map(|sibling| sibling.stamp).fold(*until, Stamp::max);
    }

    /// Notes that a flush may have removed any earlier write: before this node has started, or at other homes.
    pub(super) fn note_unknown_flush(&self) {
        let caches = &mut *self.caches.borrow_mut();
        if !caches.frontiers.is_empty() {
            caches.flushed_until = caches.flushed_until.max(Stamp::from_ms(self.env.time_ms()));
        }
    }

    /// Called before a purge removes a value. If the purge then breaks off, this home may end up with the frontier of a home that still has
    /// the value, because its flush has broken off too. Without a new dot, the value would look lost here, and be repaired.
    ///
    /// It also adopts the `source` frontier as far as it has seen the writes below it. So the other homes can purge the value against this
    /// one, even if the source loses its disk.
    pub(super) fn record_purge(&self, bucket: &str, source: &Frontier) -> Result<(), EngineError> {
        let own = self.frontier_in(bucket);
        if own.is_crowded() {
            return Ok(());
        }
        let seen = source.meet(&self.bases_of(&self.seen()));
        let may_adopt = !self.is_incomplete() && !own.join(&seen).is_crowded();
        self.record_flush(bucket, &if may_adopt { seen } else { Frontier::none() })
    }

    /// Takes a new dot, and advances the bucket's cache frontier to that dot and to `below`. The dot is stored first: a frontier that
    /// covered a dot which no home has seen would stay forever.
    fn record_flush(&self, bucket: &str, below: &Frontier) -> Result<(), EngineError> {
        self.store.check()?;
        let dot = self.next_dot();
        self.counter.set(dot.n);
        self.note_dot(dot);
        self.store.append_raw([self.seen_row(dot.incarnation)])?;
        let frontier = below.join(&Frontier::from_bases([(dot.incarnation, dot.n)]));
        let mut frontiers = self.cache_frontiers().clone();
        frontiers.advance(bucket, &CacheFrontier { frontier, cutoff_ms: 0 });
        self.store_cache_frontiers(frontiers)
    }
}
