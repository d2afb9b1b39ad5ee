//! Group commit: commits one batch at a time, and notifies the requests that wait for it.

use super::large::BulkRows;
use super::{BatchId, State, Store};
use crate::env::Mono;
use crate::probe::Probe;
use bytes::Bytes;
use gramme_core::limits::{
    BATCH_BYTES_MAX, BATCH_RETRY_MS, BUFFERED_MS, FULL_RETRY_MS, GATHER_FROM, GATHER_MS,
};
use gramme_storage::{Batch, Change, EngineError};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// Commits faster than this, such as those of the in-memory engine, gain little from larger batches.
const SYNC_MIN: Duration = Duration::from_micros(100);

impl Store {
    /// Commits batches in order, forever.
    pub(crate) async fn commit_loop(self: Rc<Self>) {
        let mut not_before = Mono::default();
        loop {
            self.until_due().await;
            if self.env.now() < not_before {
                self.env.sleep_until(not_before).await;
            }
            let (id, batch) = self.work.wait_for(|| self.state.borrow_mut().take_batch()).await;
            let bulk = self.state.borrow_mut().bulk.remove(&id);
            self.track_changes(id, &batch);
            let has_views = !self.views.borrow().is_empty();
            let spills = if has_views { self.preserve(id, &batch, bulk.as_ref()).await } else { Vec::new() };
            let began = self.env.now();
            self.disk.borrow_mut().begin(began);
            let result = self.commit(&batch, bulk.as_ref()).await;
            self.finish_spills(spills).await;
            if let Some(bulk) = bulk {
                self.state.borrow_mut().unsynced_bytes -= bulk.bytes;
                self.env.discard(bulk);
            }
            let ended = self.env.now();
            self.disk.borrow_mut().end(ended);
            self.admission.record_sync(ended.since(began));
            // One waiter may stand for a whole batch of writes, each of which has two rows.
            let waiters = self.waiting.borrow().len();
            let is_busy = waiters >= GATHER_FROM || waiters > 1 && batch.changes.len() >= 2 * GATHER_FROM;
            let is_shared = is_busy && ended.since(began) >= SYNC_MIN;
            not_before = if is_shared { began + Duration::from_millis(GATHER_MS) } else { ended };
            self.settle(id, &batch, result);
        }
    }

    /// Waits until a batch has a waiter, is full, or has been buffering for long enough.
    async fn until_due(&self) {
        let since = self.work.wait_for(|| self.state.borrow().filling_since()).await;
        let due = since + Duration::from_millis(BUFFERED_MS);
        if !self.state.borrow().is_wanted() {
            let is_wanted = || self.state.borrow().is_wanted().then_some(());
            self.work.wait_or(self.env.sleep_until(due), is_wanted).await;
        }
    }

    /// Commits a batch. While the engine is busy or the disk is full, tries again after a pause.
    async fn commit(&self, batch: &Batch, bulk: Option<&BulkRows>) -> Result<(), EngineError> {
        loop {
            let mut whole = batch.clone();
            if let Some(bulk) = bulk.cloned() {
                let join = move || Batch { changes: [&bulk.batch.changes[..], &whole.changes].concat() };
                whole = self.env.offload(join).await;
            }
            let pause_ms = match self.env.engine().commit(whole).await {
                Err(EngineError::Busy) => BATCH_RETRY_MS,
                Err(EngineError::Full) => {
                    self.mark_full();
                    FULL_RETRY_MS
                }
                settled => return settled,
            };
            self.env.sleep_until(self.env.now() + Duration::from_millis(pause_ms)).await;
        }
    }

    pub(super) fn settle(&self, id: BatchId, batch: &Batch, result: Result<(), EngineError>) {
        let mut state = self.state.borrow_mut();
        state.unsynced_bytes = state.unsynced_bytes.saturating_sub(batch.size_bytes());
        match result {
            Ok(()) => {
                state.full = false;
                state.durable = id;
                let State { overlay, cache, .. } = &mut *state;
                for row in batch.changes.iter().map(Change::key) {
                    if let Some((row, unsynced)) = overlay.remove_entry(row) {
                        match unsynced.batch == id {
                            true => cache.became_durable(&row, unsynced.stored),
                            false => _ = overlay.insert(row, unsynced),
                        }
                    }
                }
            }
            Err(cause) => {
                self.env.probe(Probe::StoreBroken);
                let in_doubt: BTreeSet<Bytes> = state.overlay.drain().map(|(row, _)| row).collect();
                state.in_doubt.extend(in_doubt);
                self.pinned.borrow_mut().forget_all(b"");
                state.pending.clear();
                state.sealed.clear();
                state.bulk.clear();
                state.broken = Some(cause);
            }
        }
        drop(state);
        self.is_full();
        self.notify_waiters();
    }

    pub(super) fn notify_waiters(&self) {
        let waiting = std::mem::take(&mut *self.waiting.borrow_mut());
        for (batch, callback) in waiting {
            match self.batch_result(batch) {
                Some(result) => callback(result),
                None => self.waiting.borrow_mut().push((batch, callback)),
            }
        }
        self.settled.notify();
    }
}

impl State {
    /// Returns the error for appends and for requests that wait for a batch, if the store is broken or the disk is
    /// full.
    pub(super) fn check(&self) -> Result<(), EngineError> {
        match &self.broken {
            Some(cause) => Err(cause.clone()),
            None if self.full => Err(EngineError::Full),
            None => Ok(()),
        }
    }

    pub(super) fn put(&mut self, row: Bytes, value: Option<Bytes>) {
        let size = |value: &Option<Bytes>| row.len() + value.as_ref().map_or(0, Bytes::len);
        let bytes = size(&value);
        let replaced = self.pending.insert(row.clone(), value).map_or(0, |old| size(&old));
        self.pending_bytes = self.pending_bytes + bytes - replaced;
        self.unsynced_bytes = self.unsynced_bytes + bytes - replaced;
    }

    pub(super) fn seal_if_full(&mut self) {
        if self.pending_bytes >= BATCH_BYTES_MAX {
            self.seal_pending();
        }
    }

    pub(super) fn seal_pending(&mut self) {
        if !self.pending.is_empty() {
            let batch = self.seal();
            self.sealed.push_back(batch);
        }
    }

    /// Adds rows to the newest batch, and seals it.
    pub(super) fn add_bulk(&mut self, batch: BatchId, rows: BulkRows) {
        self.seal_pending();
        assert_eq!(batch, self.filling - 1);
        self.unsynced_bytes += rows.bytes;
        self.bulk.insert(batch, rows);
    }

    pub(super) fn seal(&mut self) -> Batch {
        self.filling += 1;
        self.pending_bytes = 0;
        let pending = std::mem::take(&mut self.pending);
        let mut batch = Batch { changes: Vec::with_capacity(pending.len() + 1) };
        for (row, value) in pending {
            match value {
                Some(value) => batch.set(row, value),
                None => batch.remove(row),
            }
        }
        if let Some((row, entries)) = self.journal.take_row() {
            self.unsynced_bytes += row.len() + entries.len();
            batch.set(row, entries);
        }
        batch
    }

    /// When the next batch got its first row, if there is one.
    fn filling_since(&self) -> Option<Mono> {
        (!self.pending.is_empty() || !self.sealed.is_empty()).then_some(self.filling_since)
    }

    /// Whether the next batch has a waiter or is full.
    fn is_wanted(&self) -> bool {
        !self.sealed.is_empty() || self.wanted >= self.filling
    }

    /// Takes the next batch to commit, with its number. Batches are numbered without gaps, in the order in which they
    /// were filled.
    pub(super) fn take_batch(&mut self) -> Option<(BatchId, Batch)> {
        if let Some(batch) = self.sealed.pop_front() {
            let behind = self.sealed.len() as BatchId;
            return Some((self.filling - 1 - behind, batch));
        }
        (!self.pending.is_empty()).then(|| (self.filling, self.seal()))
    }
}
