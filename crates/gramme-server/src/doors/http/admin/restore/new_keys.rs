//! Writes the rows of a restore or an import in batches, as far as their keys are new to the cluster. In an empty cluster that is nearly all
//! of them.

use super::{RestoreMode, Row, RowResult, build_put, decoded, follower_request, timeout_for};
use crate::doors::http::problem::Problem;
use crate::keys;
use crate::service::Service;
use futures_util::stream::{self, StreamExt};
use gramme_core::gossip::level::BULK_WRITES_FROM;
use gramme_core::limits::{CREATE_BYTES_MAX, CREATE_PUTS_MAX, restore_ms};
use gramme_core::ring::partition_of;
use gramme_core::{Key, Outcome, RequestId};
use gramme_node::request::{Request, Response};
use gramme_wire::{Expect, Put};

type Written = (Key, Result<RowResult, Problem>);

/// Returns the results of the rows that it has dealt with, and the other rows, for which it has written nothing.
pub(super) async fn create(
    service: &Service,
    rows: Vec<Row>,
    mode: RestoreMode,
    run: RequestId,
) -> (Vec<Written>, Vec<Row>) {
    if matches!(mode, RestoreMode::Join | RestoreMode::DryRun)
        || service.cluster.users.level() < BULK_WRITES_FROM
    {
        return (Vec::new(), rows);
    }
    let mut by_shard: Vec<Batch> = (0..service.shards.count()).map(|_| Batch::default()).collect();
    let (mut batches, mut remaining) = (Vec::new(), Vec::new());
    for row in rows {
        let Some(put) = put_if_absent(service, &row, mode, run).await else {
            remaining.push(row);
            continue;
        };
        let shard = usize::from(partition_of(&row.key, service.partitions()).0) % by_shard.len();
        let batch = &mut by_shard[shard];
        batch.bytes += row.key.as_bytes().len() + row.record.len();
        batch.rows.push(row);
        batch.puts.push(put);
        if batch.puts.len() >= CREATE_PUTS_MAX || batch.bytes >= CREATE_BYTES_MAX {
            batches.push(std::mem::take(batch));
        }
    }
    batches.extend(by_shard.into_iter().filter(|batch| !batch.puts.is_empty()));
    let sent = stream::iter(batches).map(|batch| batch.send(service)).buffer_unordered(CONCURRENT_BATCHES);
    let (mut written, mut unsure) = (Vec::new(), Vec::new());
    for (row, outcome) in sent.concat().await {
        match outcome {
            Outcome::Applied => written.push((row.key, Ok(RowResult::Changed))),
            Outcome::NotApplied => remaining.push(row),
            Outcome::MaybeApplied => unsure.push(row),
        }
    }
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

/// Returns the put that writes a row to a key without a value, if the row is small and has a single live value.
async fn put_if_absent(service: &Service, row: &Row, mode: RestoreMode, run: RequestId) -> Option<Put> {
    if row.record.len() > ROW_BYTES_MAX {
        return None;
    }
    let (mut record, now_ms) = (decoded(service, row).await.ok()?, service.cluster.time_ms());
    record.resolve(now_ms);
    let [value] = record.siblings() else { return None };
    let put = value.is_live(now_ms).then(|| build_put(service, &row.key, value, run))?;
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

/// Rows whose partitions belong to one shard, with their puts.
#[derive(Default)]
struct Batch {
    rows: Vec<Row>,
    puts: Vec<Put>,
    bytes: usize,
}

impl Batch {
    async fn send(self, service: &Service) -> Vec<(Row, Outcome)> {
        let outcomes = match service.call(restore_ms(self.bytes), Request::Create(self.puts)).await {
            Response::Created(outcomes) => outcomes,
            _ => vec![Outcome::MaybeApplied; self.rows.len()],
        };
        self.rows.into_iter().zip(outcomes).collect()
    }
}

/// A larger row gains little from a batch.
const ROW_BYTES_MAX: usize = 16 << 10;
const CONCURRENT_BATCHES: usize = 2;
