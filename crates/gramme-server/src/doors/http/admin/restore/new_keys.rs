//! Writes the rows of a restore or an import in batches, as far as their keys are new to the cluster. In an empty cluster that is nearly all
//! of them.

use super::join::{KeyState, join};
use super::{RestoreMode, Row, Written, build_put, decoded, follower_request, timeout_for};
use crate::doors::http::problem::Problem;
use crate::keys;
use crate::service::Service;
use futures_util::stream::{self, StreamExt};
use gramme_core::codec::encode_record;
use gramme_core::limits::{CREATE_BYTES_MAX, CREATE_PUTS_MAX, restore_ms};
use gramme_core::ring::partition_of;
use gramme_core::{Outcome, Record, RequestId};
use gramme_node::request::{Request, Response, RowResult};
use gramme_wire::{Expect, Pulled, Put};

/// Returns the results of the rows that it has dealt with, and the other rows, which the caller must write one by one.
pub(super) async fn create(
    service: &Service,
    rows: Vec<Row>,
    mode: RestoreMode,
    run: RequestId,
) -> (Vec<Written>, Vec<Row>) {
    let mut puts = Vec::with_capacity(rows.len());
    for row in &rows {
        puts.push(put_if_absent(service, row, mode, run).await);
    }
    let (batches, mut remaining) = into_batches(service, rows, puts);
    let sent = stream::iter(batches).map(|batch| batch.create(service)).buffer_unordered(CONCURRENT_BATCHES);
    let (mut written, unsure) = sort_by_outcome(sent.concat().await, &mut remaining);
    let resent =
        stream::iter(unsure).map(|row| resend(service, row, mode, run)).buffer_unordered(super::CONCURRENCY);
    for (row, result) in resent.collect::<Vec<_>>().await {
        match result {
            Some(result) => written.push((row.key, result)),
            None => remaining.push(row),
        }
    }
    (written, remaining)
}

/// Like [`create`], but the records keep the dots of their writes.
pub(super) async fn merge(service: &Service, rows: Vec<Row>) -> (Vec<Written>, Vec<Row>) {
    let mut records = Vec::with_capacity(rows.len());
    for row in &rows {
        let record = small_live_record(service, row).await;
        let record = record.filter(|record| record.large_collections().next().is_none());
        records.push(record.map(|record| Pulled { key: row.key.clone(), record: encode_record(&record) }));
    }
    let (batches, mut remaining) = into_batches(service, rows, records);
    let sent = stream::iter(batches).map(|batch| batch.merge(service)).buffer_unordered(CONCURRENT_BATCHES);
    let (mut written, unsure) = sort_by_outcome(sent.concat().await, &mut remaining);
    let join_new = async |row: Row| (row.key.clone(), join(service, row, KeyState::New).await);
    let joined = stream::iter(unsure).map(join_new).buffer_unordered(super::CONCURRENCY);
    written.extend(joined.collect::<Vec<_>>().await);
    (written, remaining)
}

/// Returns the rows that are written, and those that may be. Adds the others to `remaining`.
fn sort_by_outcome(sent: Vec<(Row, Outcome)>, remaining: &mut Vec<Row>) -> (Vec<Written>, Vec<Row>) {
    let (mut written, mut unsure) = (Vec::new(), Vec::new());
    for (row, outcome) in sent {
        match outcome {
            Outcome::Applied => written.push((row.key, Ok(RowResult::Changed))),
            Outcome::NotApplied => remaining.push(row),
            Outcome::MaybeApplied => unsure.push(row),
        }
    }
    (written, unsure)
}

/// Groups the rows by shard, each with what to send for it. Also returns the rows for which there is nothing.
fn into_batches<T>(service: &Service, rows: Vec<Row>, writes: Vec<Option<T>>) -> (Vec<Batch<T>>, Vec<Row>) {
    let mut by_shard: Vec<Batch<T>> = (0..service.shards.count()).map(|_| Batch::new()).collect();
    let (mut batches, mut remaining) = (Vec::new(), Vec::new());
    for (row, write) in rows.into_iter().zip(writes) {
        let Some(write) = write else {
            remaining.push(row);
            continue;
        };
        let shard = usize::from(partition_of(&row.key, service.partitions()).0) % by_shard.len();
        let batch = &mut by_shard[shard];
        batch.bytes += row.key.as_bytes().len() + row.record.len();
        batch.rows.push(row);
        batch.writes.push(write);
        if batch.rows.len() >= CREATE_PUTS_MAX || batch.bytes >= CREATE_BYTES_MAX {
            batches.push(std::mem::replace(batch, Batch::new()));
        }
    }
    batches.extend(by_shard.into_iter().filter(|batch| !batch.rows.is_empty()));
    (batches, remaining)
}

/// Returns a row's record, if it is small and has a value that has not expired.
async fn small_live_record(service: &Service, row: &Row) -> Option<Record> {
    if row.record.len() > ROW_BYTES_MAX {
        return None;
    }
    let record = decoded(row).await.ok()?;
    let is_live = record.values(service.cluster.time_ms()).next().is_some();
    is_live.then_some(record)
}

/// Returns the put that writes a row to a key without a value, if the row is small and has a single live value.
async fn put_if_absent(service: &Service, row: &Row, mode: RestoreMode, run: RequestId) -> Option<Put> {
    let (mut record, now_ms) = (small_live_record(service, row).await?, service.cluster.time_ms());
    record.resolve(now_ms);
    let [value] = record.siblings() else { return None };
    let may_be_absent = row.expected.is_none_or(|tag| tag == 0);
    let put = (may_be_absent && value.is_live(now_ms)).then(|| build_put(service, row, value, run))?;
    let request = if mode == RestoreMode::Follow { follower_request(&record, run) } else { put.request };
    Some(Put { request, expect: Some(Expect::Absent), ..put })
}

/// Sends a put again whose batch has failed. If some node has the write, a read would find it and never bring it to W nodes. The result is
/// `None` if the key has another value.
async fn resend(
    service: &Service,
    row: Row,
    mode: RestoreMode,
    run: RequestId,
) -> (Row, Option<Result<RowResult, Problem>>) {
    let Some(put) = put_if_absent(service, &row, mode, run).await else { return (row, None) };
    let done = keys::unless_condition_failed(keys::put(service, timeout_for(&row), put).await);
    (row, done.transpose().map(|done| done.map(|_| RowResult::Changed).map_err(Problem::from)))
}

/// Rows whose partitions belong to one shard, with what to send for each.
struct Batch<T> {
    rows: Vec<Row>,
    writes: Vec<T>,
    bytes: usize,
}

impl<T> Batch<T> {
    fn new() -> Batch<T> {
        Batch { rows: Vec::new(), writes: Vec::new(), bytes: 0 }
    }
}

impl Batch<Put> {
    async fn create(self, service: &Service) -> Vec<(Row, Outcome)> {
        let outcomes = match service.call(restore_ms(self.bytes), Request::Create(self.writes)).await {
            Response::Created(outcomes) => outcomes,
            _ => vec![Outcome::MaybeApplied; self.rows.len()],
        };
        self.rows.into_iter().zip(outcomes).collect()
    }
}

impl Batch<Pulled> {
    async fn merge(self, service: &Service) -> Vec<(Row, Outcome)> {
        let outcomes = match service.call(restore_ms(self.bytes), Request::RestoreNew(self.writes)).await {
            Response::RestoredNew(outcomes) => outcomes,
            _ => vec![Outcome::NotApplied; self.rows.len()],
        };
        self.rows.into_iter().zip(outcomes).collect()
    }
}

/// A larger row gains little from a batch.
const ROW_BYTES_MAX: usize = 16 << 10;
const CONCURRENT_BATCHES: usize = 2;
