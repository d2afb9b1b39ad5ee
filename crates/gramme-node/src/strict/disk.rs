//! A replica's rows in the shard's store. A storage error would stop the Raft library, so these functions wait while the disk is full or
//! busy. Only damage is an error.

use super::ranges::SHARED_KINDS;
use crate::env::Env;
use crate::probe::Probe;
use crate::store::rows::{self, KIND_RAFT_REPLICA};
use crate::store::{BatchId, Pages, Store, StoredRecord};
use crate::strict::Strict;
use bytes::Bytes;
use gramme_core::limits::FULL_RETRY_MS;
use gramme_core::strict::GroupId;
use gramme_storage::{EngineError, Page, Scan};
use gramme_wire::strict::{LogId, ReplicaId, ReplicaRow, RowValue, Vote};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Rows of the replica cannot be read.
#[derive(Debug)]
pub(super) struct Damaged;

pub(super) struct Disk {
    pub(super) env: Env,
    pub(super) store: Rc<Store>,
    pub(super) group: GroupId,
    is_closed: Cell<bool>,
    /// Whether the log, or the replica's own state, is damaged. Then the group must replace the replica.
    pub(super) has_damaged_log: Cell<bool>,
    /// Whether a scan has met damage among the shared rows. Other replicas can repair that.
    pub(super) has_damaged_rows: Cell<bool>,
}

impl Disk {
    pub(super) fn new(env: Env, store: Rc<Store>, group: GroupId) -> Rc<Disk> {
        let (is_closed, has_damaged_log, has_damaged_rows) = Default::default();
        Rc::new(Disk { env, store, group, is_closed, has_damaged_log, has_damaged_rows })
    }

    pub(super) fn at(node: &Strict, group: GroupId) -> Rc<Disk> {
        Disk::new(node.env.clone(), node.store.clone(), group)
    }

    pub(super) fn replica_row(
        &self,
        id: ReplicaId,
        vote: Option<Vote>,
        purged: Option<LogId>,
    ) -> (Bytes, Option<Bytes>) {
        (
            self.row(KIND_RAFT_REPLICA, &[]),
            Some(ReplicaRow { id, incarnation: self.group.incarnation, vote, purged }.encode()),
        )
    }

    pub(super) fn row(&self, kind: u8, rest: &[u8]) -> Bytes {
        rows::row(self.group.partition.0, kind, rest)
    }

    /// The beginning of all rows of the replica.
    pub(super) fn prefix(&self) -> Bytes {
        Bytes::copy_from_slice(&self.group.partition.0.to_be_bytes())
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
        self.read(&self.row(kind, &[])).await.map_err(|Damaged| self.damaged(kind))
    }

    /// Like [`Disk::get`], but for any row, and leaves any damage to the caller.
    pub(super) async fn read<T: RowValue>(&self, row: &Bytes) -> Result<Option<T>, Damaged> {
        let value = self.retry(async || self.env.engine().get(row).await).await.ok_or(Damaged)?;
        value.map(|value| T::decode(&value).map_err(|_| Damaged)).transpose()
    }

    /// The scan's prefix must include the kind of its rows.
    pub(super) async fn scan(&self, scan: Scan) -> Result<Page, Damaged> {
        let (kind, page) = (scan.prefix[2], self.scan_readable(scan).await);
        if page.damaged { Err(self.damaged(kind)) } else { Ok(page) }
    }

    /// Like [`Disk::scan`], but records may lack their values.
    pub(super) async fn scan_outlines(&self, scan: Scan) -> Result<Page, Damaged> {
        let page = self.retry(async || self.env.engine().scan_outlines(scan.clone()).await).await;
        let mut page = page.filter(|page| !page.damaged).ok_or_else(|| self.damaged(scan.prefix[2]))?;
        page.rows.iter_mut().for_each(|(_, value)| *value = crate::store::open_outline(value.clone()).0);
        Ok(page)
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
        let mut pages = Pages::new(self.row(kind, &[]), PAGE_ROWS, PAGE_BYTES);
        while let Ok(Some(page)) = pages.next(async |scan| Ok(self.scan_readable(scan).await)).await {
            if page.damaged {
                return Err(self.damaged(kind));
            }
            page.rows.iter().try_for_each(|(row, value)| visit(row, value))?;
        }
        Ok(())
    }

    pub(super) async fn has_rows(&self) -> bool {
        let page = self.scan_readable(Scan { rows_max: 1, ..page_of(self.prefix(), None) }).await;
        page.damaged || !page.rows.is_empty()
    }

    /// Notes that a row of this kind is damaged.
    pub(super) fn damaged(&self, kind: u8) -> Damaged {
        self.env.probe(Probe::Corrupt);
        if SHARED_KINDS.contains(&kind) { &self.has_damaged_rows } else { &self.has_damaged_log }.set(true);
        Damaged
    }

    /// Removes the replica. Its id goes first, so that a crash leaves no replica that lacks some rows.
    pub(super) async fn wipe(&self) {
        self.sync().await;
        if self.has_rows().await {
            self.writable().await.write([(self.row(KIND_RAFT_REPLICA, &[]), None)]);
            self.remove_all(self.prefix()).await;
        }
        self.store.forget_all_cached(&self.prefix());
    }

    /// Durably removes all rows with a prefix, past the store's cache.
    pub(super) async fn remove_all(&self, prefix: Bytes) {
        self.sync().await;
        while self.try_to_remove_all(prefix.clone()).await.is_err() {
            self.pause().await;
        }
    }

    async fn try_to_remove_all(&self, prefix: Bytes) -> Result<(), EngineError> {
        let mut pages = Pages::new(prefix, 8 * PAGE_ROWS, PAGE_BYTES);
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            let rows = page.rows.into_iter().map(|(row, _)| row).chain(page.damaged_keys);
            self.writable().await.write(rows.map(|row| (row, None)));
            self.sync().await;
        }
        Ok(())
    }

    /// Returns `None` if the rows are damaged.
    pub(super) async fn retry<T>(&self, read: impl AsyncFn() -> Result<T, EngineError>) -> Option<T> {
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
