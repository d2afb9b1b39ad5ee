//! Views: the records of some partitions as they were at one moment, on any engine (`docs/snapshots.md#views`).
//!
//! Before a later batch changes a row for the first time, the store *preserves* the row's old value: in memory up to a limit, and from then
//! on in a row of its own. A reader takes the engine's rows, and then replaces those that were preserved.
//!
//! Invariant: a row is preserved before its change reaches the engine, or else the view is lost. Clients never wait long for a view, and
//! never lack memory or disk space because of one.

mod read;

pub(super) use read::first_bound;

use super::large::BulkRows;
use super::rows::{self, KIND_DATA, KIND_ELEMENT, KIND_HINT, KIND_HINT_ELEMENT, KIND_PRESERVED};
use super::{BatchId, Store};
use crate::caches;
use crate::memory::Pressure;
use crate::probe::Probe;
use bytes::Bytes;
use futures_util::future::{Either, select};
use gramme_core::PartitionId;
use gramme_core::limits::{BATCH_BYTES_MAX, LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX};
use gramme_storage::{Batch, Change, EngineError, Pending, Scan, Values};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

pub(crate) struct View {
    /// The last batch that it shows.
    pub(super) batch: BatchId,
    partitions: BTreeSet<PartitionId>,
    /// The beginning of the rows in which it preserves values.
    prefix: Bytes,
    preserved: RefCell<BTreeMap<Bytes, Preserved>>,
    /// How many more bytes of values may stay in memory.
    free_bytes: Cell<usize>,
    /// All the memory that it takes, including the engine's for its rows.
    memory_bytes: Cell<usize>,
    /// The longest that it may delay a batch.
    delay_max: Duration,
    /// Why it can no longer be read, as the rest of a sentence that begins with the node's name.
    loss: Cell<Option<&'static str>>,
}

#[derive(Clone)]
enum Preserved {
    Absent,
    InMemory(Bytes),
    /// It can be read once this batch is durable.
    OnDisk(BatchId),
}

/// The commit of a view's values. It usually shares the sync of the batch that overwrites them.
pub(super) struct Spill {
    view: Rc<View>,
    commit: Pending<'static, ()>,
}

impl View {
    /// The loss of a view whose store is damaged.
    pub(crate) const UNREADABLE: &str = "could not read a row of it";

    pub(crate) fn loss(&self) -> Option<&'static str> {
        self.loss.get()
    }

    fn covers(&self, row: &[u8]) -> bool {
        matches!(row, &[high, low, KIND_DATA | KIND_HINT | KIND_ELEMENT | KIND_HINT_ELEMENT, ..]
            if self.partitions.contains(&PartitionId(u16::from_be_bytes([high, low]))))
    }

    fn preserving_row(&self, row: &[u8]) -> Bytes {
        [&self.prefix, row].concat().into()
    }
}

impl Store {
    /// Opens a view of everything that has been appended so far. It keeps up to `memory_bytes_max` of old values in memory.
    pub(crate) fn open_view(
        &self,
        (shard, id): (usize, u64),
        partitions: BTreeSet<PartitionId>,
        memory_bytes_max: usize,
        delay_max: Duration,
    ) -> Rc<View> {
        let mut state = self.state.borrow_mut();
        state.seal_pending();
        self.work.notify();
        let name = [&(shard as u16).to_be_bytes()[..], &id.to_be_bytes()].concat();
        let view = Rc::new(View {
            batch: state.filling - 1,
            partitions,
            prefix: rows::node_row(KIND_PRESERVED, &name),
            preserved: RefCell::default(),
            free_bytes: Cell::new(if self.env.engine().is_volatile() {
                usize::MAX
            } else {
                memory_bytes_max
            }),
            memory_bytes: Cell::new(0),
            delay_max,
            loss: Cell::new(None),
        });
        self.views.borrow_mut().push(view.clone());
        view
    }

    /// Frees a view's memory. [`Store::remove_preserved`] frees its rows.
    pub(crate) fn close_view(&self, view: &Rc<View>, reason: &'static str) {
        view.loss.set(view.loss().or(Some(reason)));
        self.views.borrow_mut().retain(|open| !Rc::ptr_eq(open, view));
        self.env.discard(view.preserved.take());
        self.has_closed_views.set(true);
    }

    fn lose_view(&self, view: &Rc<View>, reason: &'static str) {
        self.env.probe(Probe::ViewLost);
        self.close_view(view, reason);
    }

    /// Whether memory of this size should be freed, because clients' writes would soon be refused.
    pub(super) fn must_free(&self, bytes: usize) -> bool {
        let memory = self.env.memory();
        let is_short = memory.pressure >= Pressure::Full
            || memory.used_bytes.saturating_sub(memory.cache_bytes)
                >= memory.limits.percent(MEMORY_PERCENT_MAX);
        is_short && bytes > NEGLIGIBLE_BYTES
    }

    /// The memory of this shard's open views.
    pub(crate) fn view_bytes(&self) -> u64 {
        self.views.borrow().iter().map(|view| view.memory_bytes.get() as u64).sum()
    }

    fn lacks_memory_for(&self, view: &View) -> bool {
        // The other shards' views are about as large.
        let node_bytes = self.view_bytes() * self.shards as u64;
        self.must_free(view.memory_bytes.get()) || caches::must_drop_views(&self.env.memory(), node_bytes)
    }

    /// Preserves the rows that a batch is about to change, for each view that must not show it.
    pub(super) async fn preserve(&self, id: BatchId, batch: &Batch, bulk: Option<&BulkRows>) -> Vec<Spill> {
        let views = Vec::from_iter(self.views.borrow().iter().filter(|view| view.batch < id).cloned());
        let (began, mut spills) = (self.env.now(), Vec::new());
        for view in views {
            let mut spilled = Batch::new();
            let preserving = async {
                let bulk = bulk.map_or(&[][..], |bulk| &bulk.batch.changes);
                let chunks = batch.changes.chunks(LIST_PAGE_KEYS_MAX).chain(bulk.chunks(LIST_PAGE_KEYS_MAX));
                for (nth, changes) in chunks.enumerate() {
                    if nth > 0 {
                        self.env.yield_now().await;
                    }
                    self.preserve_rows(&view, id, changes, &mut spilled).await?;
                }
                Ok(())
            };
            let result = match select(pin!(preserving), self.env.sleep_until(began + view.delay_max)).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => Err("had to drop it for a large write or a slow disk"),
            };
            match result {
                Err(reason) => self.lose_view(&view, reason),
                Ok(()) if self.lacks_memory_for(&view) => self.lose_view(&view, SHORT_OF_MEMORY),
                Ok(()) if spilled.changes.is_empty() => {}
                Ok(()) if self.is_full() => self.lose_view(&view, SHORT_OF_SPACE),
                Ok(()) => {
                    self.env.probe(Probe::ViewSpilled);
                    spills.push(Spill { view, commit: self.env.engine().commit(spilled) });
                }
            }
        }
        spills
    }

    async fn preserve_rows(
        &self,
        view: &View,
        id: BatchId,
        changes: &[Change],
        spilled: &mut Batch,
    ) -> Result<(), &'static str> {
        let is_new = |row: &&Bytes| view.covers(row) && !view.preserved.borrow().contains_key(*row);
        let new = Vec::from_iter(changes.iter().map(Change::key).filter(is_new).cloned());
        let (mut rest, mut spilled_bytes) = (&new[..], spilled.size_bytes());
        while !rest.is_empty() && view.loss().is_none() {
            // A batch of a few bytes may replace any amount of old values.
            if spilled_bytes >= BATCH_BYTES_MAX / 2 {
                if self.is_full() || self.env.engine().commit(std::mem::take(spilled)).await.is_err() {
                    return Err(SHORT_OF_SPACE);
                }
                spilled_bytes = 0;
            }
            let values = self.read_page(rest).await.map_err(|_| View::UNREADABLE)?;
            let read;
            (read, rest) = rest.split_at(values.len());
            for (row, value) in read.iter().zip(values) {
                let preserved = match value {
                    None => Preserved::Absent,
                    Some(value) if value.len() <= view.free_bytes.get() / VALUE_SHARE_DIVISOR => {
                        view.free_bytes.update(|bytes| bytes - value.len());
                        view.memory_bytes.update(|bytes| bytes + value.len());
                        Preserved::InMemory(value)
                    }
                    Some(value) => {
                        // The engine copies the value to pack it and to write it.
                        self.check_memory(2 * value.len()).map_err(|_| SHORT_OF_MEMORY)?;
                        spilled_bytes += value.len();
                        let preserving_row = view.preserving_row(row);
                        let engine_bytes = self.env.engine().memory_bytes(
                            1,
                            preserving_row.len() as u64,
                            value.len() as u64,
                        );
                        view.memory_bytes.update(|bytes| bytes + engine_bytes as usize);
                        spilled.set(preserving_row, value);
                        Preserved::OnDisk(id)
                    }
                };
                view.memory_bytes.update(|bytes| bytes + row.len() + ENTRY_BYTES);
                view.preserved.borrow_mut().insert(row.clone(), preserved);
            }
        }
        Ok(())
    }

    /// Reads the values of the first rows, and at least one.
    async fn read_page(&self, rows: &[Bytes]) -> Result<Values, EngineError> {
        let values = self.env.engine().get_many(rows, LIST_PAGE_BYTES_MAX).await?;
        if values.is_empty() { Ok(vec![self.env.engine().get(&rows[0]).await?]) } else { Ok(values) }
    }

    pub(super) async fn finish_spills(&self, spills: Vec<Spill>) {
        for Spill { view, commit } in spills {
            if commit.await.is_err() {
                self.lose_view(&view, SHORT_OF_SPACE);
            }
        }
    }

    /// Whether it is time for [`Store::remove_preserved`].
    pub(crate) fn has_closed_views(&self) -> bool {
        self.has_closed_views.get()
    }

    /// Removes the values that this shard's closed views have left on the disk, in this process or an earlier one.
    pub(crate) async fn remove_preserved(&self, shard: usize) {
        self.has_closed_views.set(false);
        if self.try_to_remove_preserved(shard).await.is_err() {
            self.has_closed_views.set(true);
        }
    }

    async fn try_to_remove_preserved(&self, shard: usize) -> Result<(), EngineError> {
        self.wait_all().await?;
        let (prefix, mut after) = (rows::node_row(KIND_PRESERVED, &[]), None);
        loop {
            let (rows_max, bytes_max) = (LIST_PAGE_KEYS_MAX, LIST_PAGE_BYTES_MAX);
            let page =
                self.env.engine().scan(Scan { prefix: prefix.clone(), after, rows_max, bytes_max }).await?;
            let found =
                BTreeSet::from_iter(page.rows.into_iter().map(|(row, _)| row).chain(page.damaged_keys));
            let Some(of_view) = found.first().and_then(|row| row.get(..VIEW_PREFIX_BYTES)) else {
                return Ok(());
            };
            let is_own = usize::from(u16::from_be_bytes([of_view[3], of_view[4]])) % self.shards == shard;
            after = if is_own && !self.views.borrow().iter().any(|view| view.prefix == of_view) {
                let removed = Vec::from_iter(found.iter().filter(|row| row.starts_with(of_view)).cloned());
                self.wait(self.change_raw(removed.iter().map(|row| (row.clone(), None)))?).await?;
                removed.last().cloned()
            } else {
                // No view has rows of the node itself, so this comes after all of them.
                Some([of_view, &[0xff, 0xff]].concat().into())
            };
        }
    }
}

/// The memory that a row takes in a map, besides its bytes.
pub(super) const ENTRY_BYTES: usize = 100;
/// A value stays in memory if it takes at most this fraction of what is left. With `log`, only large values take less as rows.
const VALUE_SHARE_DIVISOR: usize = 16;
/// The node's partition, the kind of row, the shard and the view's id.
const VIEW_PREFIX_BYTES: usize = 2 + 1 + 2 + 8;
/// A little below [`crate::memory::FULL_PERCENT`].
const MEMORY_PERCENT_MAX: u64 = 85;
const NEGLIGIBLE_BYTES: usize = 256 << 10;
const SHORT_OF_MEMORY: &str = "had to drop it for lack of memory";
const SHORT_OF_SPACE: &str = "had to drop it for lack of disk space";
