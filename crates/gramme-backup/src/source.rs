//! Reads the rows of a partition from the cluster, a page at a time: as they are now, or from a snapshot.

use super::read::Row;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Kind, Records, RecordsSource};
use gramme_core::Key;
use gramme_core::backup::Rows;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinError;

#[derive(Clone)]
pub(super) struct Source {
    client: Client,
    kind: RecordsSource,
    runtime: Handle,
    /// Why a page could not be read, if that has happened.
    error: Arc<OnceLock<String>>,
}

impl Source {
    pub(super) fn new(client: &Client, kind: RecordsSource) -> Source {
        Source { client: client.clone(), kind, runtime: Handle::current(), error: Arc::default() }
    }

    /// Returns the error of the cluster, as opposed to one of the storage.
    pub(super) fn error(&self) -> Option<&str> {
        self.error.get().map(String::as_str)
    }

    /// Reads a page, and retries if its homes are temporarily unavailable.
    pub(super) async fn page(&self, partition: u16, after: Option<&str>) -> Result<Records, Failure> {
        let mut attempts = 1;
        loop {
            let error = match self.client.records_from(self.kind, partition, after).await {
                Ok(page) => return Ok(page),
                Err(error) => error,
            };
            let is_lost = self.kind != RecordsSource::Live && error.kind() == Kind::Refused;
            if attempts == ATTEMPTS_MAX || is_lost || error.kind() == Kind::Argument {
                let message = format!("partition {partition} could not be copied: {error}");
                return Err(Failure::failed(self.error.get_or_init(|| message)));
            }
            tokio::time::sleep(PAUSE).await;
            attempts += 1;
        }
    }

    /// Returns the rows of a partition, whose first page the caller may have read. The iterator blocks, so it needs a thread of its own.
    pub(super) fn rows(&self, partition: u16, first: Option<Records>) -> ClusterRows<'_> {
        let (rows, next) = first.map_or((Bytes::new(), Some(None)), |page| (page.rows, page.next.map(Some)));
        ClusterRows { source: self, partition, page: Rows::new(rows), next, last: None }
    }

    /// Calls `visit` with the rows of all partitions, in order. It blocks too. Most partitions have one page, so those are fetched ahead.
    pub(super) fn for_each_row(
        &self,
        partitions: u16,
        mut visit: impl FnMut(Row) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut requests = (0..partitions).map(|partition| (partition, self.request(partition, None)));
        let mut ahead = VecDeque::from_iter(requests.by_ref().take(PARTITIONS_AHEAD));
        while let Some((partition, first_page)) = ahead.pop_front() {
            ahead.extend(requests.next());
            self.rows(partition, Some(first_page()?)).try_for_each(|row| visit(row?))?;
        }
        Ok(())
    }

    /// Requests a page, and returns a function that waits for it.
    fn request(&self, partition: u16, after: Option<String>) -> impl FnOnce() -> Result<Records, Failure> {
        let (source, (sender, receiver)) = (self.clone(), std::sync::mpsc::channel());
        self.runtime
            .spawn(async move { sender.send(source.page(partition, after.as_deref()).await).is_ok() });
        move || receiver.recv().map_err(|_| Failure::failed("the backup was given up"))?
    }

    /// Runs `work`, and meanwhile keeps the nodes from dropping the snapshot, even if the storage is slow.
    pub(super) async fn keep_open<T>(&self, work: impl Future<Output = T>) -> T {
        if self.kind == RecordsSource::Live {
            return work.await;
        }
        let renew = async {
            loop {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                _ = self.client.records_from(self.kind, 0, Some(AFTER_ALL_KEYS)).await;
            }
        };
        tokio::select! {
            result = work => result,
            never = renew => never,
        }
    }
}

pub(super) struct ClusterRows<'s> {
    source: &'s Source,
    partition: u16,
    page: Rows,
    /// The position after which the next page begins, if there is such a page.
    next: Option<Option<String>>,
    last: Option<Key>,
}

impl ClusterRows<'_> {
    fn next_row(&mut self) -> Result<Option<Row>, Failure> {
        let partition = self.partition;
        let damaged =
            |problem: String| Failure::failed(format!("a page of partition {partition} arrived {problem}"));
        loop {
            if let Some(row) = self.page.next() {
                let (key, record) =
                    row.map_err(|bad| damaged(format!("damaged at byte {}: {}", bad.at, bad.error)))?;
                let is_in_order = self.last.replace(key.clone()).is_none_or(|last| last < key);
                return if is_in_order {
                    Ok(Some((key, record)))
                } else {
                    Err(damaged("out of order".to_owned()))
                };
            }
            let Some(after) = self.next.take() else { return Ok(None) };
            let page = self.source.request(partition, after)()?;
            (self.page, self.next) = (Rows::new(page.rows), page.next.map(Some));
        }
    }
}

impl Iterator for ClusterRows<'_> {
    type Item = Result<Row, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

pub(super) fn task_ended(error: JoinError) -> Failure {
    Failure::failed(format!("a copying task ended: {error}"))
}

const PARTITIONS_AHEAD: usize = 4;
const ATTEMPTS_MAX: usize = 5;
const PAUSE: Duration = Duration::from_millis(500);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
/// A key begins with the length of its bucket's name, which is less than this.
const AFTER_ALL_KEYS: &str = "ff";
