//! A replica's rows in the shard's store. A storage error would stop the Raft library, so these functions wait while the disk is full or
//! busy. Only damage is an error.

use super::ranges::SHARED_KINDS;
use crate::env::Env;
use crate::probe::Probe;
use crate::store::rows::{self, KIND_RAFT_REPLICA};
use crate::store::{BatchId, Pages, Store, StoredRecord};
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::limits::FULL_RETRY_MS;
use gramme_storage::{EngineError, Page, Scan};
use gramme_wire::strict::RowValue;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Rows of the replica cannot be read.
#[derive(Debug)]
pub(super) struct Damaged;

pub(super) struct Disk {
    pub(super) env: Env,
    pub(super) store: Rc<Store>,
    pub(super) partition: PartitionId,
    is_closed: Cell<bool>,
    /// Whether the log, or the replica's own state, is damaged. Then the group must replace the replica.
    pub(super) has_damaged_log: Cell<bool>,
    /// Whether a scan has met damage among the shared rows. Other replicas can repair that.
    pub(super) has_damaged_rows: Cell<bool>,
}

impl Disk {
    pub(super) fn new(env: Env, store: Rc<Store>, partition: PartitionId) -> Rc<Disk> {
        let (is_closed, has_damaged_log, has_damaged_rows) = Default::default();
        Rc::new(Disk { env, store, partition, is_closed, has_damaged_log, has_damaged_rows })
    }

    pub(super) fn row(&self, kind: u8, rest: &[u8]) -> Bytes {
        rows::row(self.partition.0, kind, rest)
    }

    /// The beginning of all rows of the replica.
    pub(super) fn prefix(&self) -> Bytes {
        Bytes::copy_from_slice(&self.partition.0.to_be_bytes())
    }

    /// Ignores all further writes. The library's tasks can outlive their replica, and must not change the rows of the next one.
    pub(super) fn close(&self) {
        self.is_closed.set(true);
    }

    /// Waits until the store accepts writes. The caller may then write until its next await.
    pub(super) async fn writable(&self) -> Writer<'_> {
        while self.store.check().is_err() {
            self.pause().await;
        }
        Writer(self)
    }

    pub(super) async fn durable(&self, batch: BatchId) {
        while self.store.wait(batch).await.is_err() {
            self.pause().await;
        }
    }

    /// Like [`Disk::durable`], but usually needs no task.
    pub(super) fn when_durable(self: &Rc<Self>, batch: BatchId, then: impl FnOnce() + 'static) {
        let disk = self.clone();
        self.store.when_durable(batch, move |result| match result {
            Ok(()) => then(),
            Err(_) => disk.env.clone().spawn("wait for disk space", async move {
                disk.durable(batch).await;
                then();
            }),
        });
    }

    /// Waits until everything written so far is durable, so that reads find it.
    pub(super) async fn sync(&self) {
        while self.store.wait_all().await.is_err() {
            self.pause().await;
        }
    }

    pub(super) async fn get<T: RowValue>(&self, kind: u8) -> Result<Option<T>, Damaged> {
        let row = self.row(kind, &[]);
        let value =
            self.retry(async || self.env.engine().get(&row).await).await.ok_or_else(|| self.damaged(kind))?;
        value.map(|value| T::decode(&value).map_err(|_| self.damaged(kind))).transpose()
    }

    /// The scan's prefix must include the kind of its rows.
    pub(super) async fn scan(&self, scan: Scan) -> Result<Page, Damaged> {
        let (kind, page) = (scan.prefix[2], self.scan_readable(scan).await);
        if page.damaged { Err(self.damaged(kind)) } else { Ok(page) }
    }

    /// Like [`Disk::scan`], but leaves any damage to the caller.
    pub(super) async fn scan_readable(&self, scan: Scan) -> Page {
        let page = self.retry(async || self.env.engine().scan(scan.clone()).await).await;
        page.unwrap_or(Page { damaged: true, ..Page::default() })
    }

    /// Calls `visit` with each durable row of a kind, in order.
    pub(super) async fn for_each(
        &self,
        kind: u8,
        mut visit: impl FnMut(&Bytes, &Bytes) -> Result<(), Damaged>,
    ) -> Result<(), Damaged> {
        let mut after = None;
        loop {
            let page = self.scan(page_of(self.row(kind, &[]), after)).await?;
            page.rows.iter().try_for_each(|(row, value)| visit(row, value))?;
            let Some((last, _)) = page.rows.last().filter(|_| page.more) else { return Ok(()) };
            after = Some(last.clone());
        }
    }

    /// Notes that a row of this kind is damaged.
    pub(super) fn damaged(&self, kind: u8) -> Damaged {
        self.env.probe(Probe::Corrupt);
        if SHARED_KINDS.contains(&kind) { &self.has_damaged_rows } else { &self.has_damaged_log }.set(true);
        Damaged
    }

    /// Removes the replica. Its id goes first, so that a crash leaves no replica that lacks some rows.
    pub(super) async fn wipe(&self) {
        self.writable().await.write([(self.row(KIND_RAFT_REPLICA, &[]), None)]);
        self.sync().await;
        while self.remove_all_rows().await.is_err() {
            self.pause().await;
        }
        self.store.forget_all_cached(&self.prefix());
    }

    async fn remove_all_rows(&self) -> Result<(), EngineError> {
        let mut pages = Pages::new(self.prefix(), PAGE_ROWS, PAGE_BYTES);
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            let rows = page.rows.into_iter().map(|(row, _)| row).chain(page.damaged_keys);
            self.writable().await.write(rows.map(|row| (row, None)));
            self.sync().await;
        }
        Ok(())
    }

    /// Returns `None` if the rows are damaged.
    async fn retry<T>(&self, read: impl AsyncFn() -> Result<T, EngineError>) -> Option<T> {
        loop {
            match read().await {
                Ok(found) => return Some(found),
                Err(EngineError::Corrupt(_)) => return None,
                Err(_) => self.pause().await,
            }
        }
    }

    pub(super) async fn pause(&self) {
        self.env.sleep_until(self.env.now() + Duration::from_millis(FULL_RETRY_MS)).await;
    }
}

/// Writes to a store that has just been checked.
pub(super) struct Writer<'d>(&'d Disk);

impl Writer<'_> {
    /// Adds rows to the current batch, past the store's cache.
    pub(super) fn write(&self, rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>) -> BatchId {
        if self.0.is_closed.get() { 0 } else { self.0.store.change_raw(rows).expect("the store was checked") }
    }

    /// Adds a record's row to the current batch, and keeps the record in the cache. An empty record removes the row.
    pub(super) fn write_record(&self, row: Bytes, stored: Rc<StoredRecord>) {
        let written = match stored.encoded.is_empty() {
            _ if self.0.is_closed.get() => return,
            true => self.0.store.remove(row, []),
            false => self.0.store.append(row, stored, []),
        };
        written.expect("the store was checked");
    }
}

pub(super) fn page_of(prefix: Bytes, after: Option<Bytes>) -> Scan {
    Scan { prefix, after, rows_max: PAGE_ROWS, bytes_max: PAGE_BYTES }
}

const PAGE_ROWS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;
