//! Passes the rows for strict buckets to the node in batches. The node decides which of them the bucket has lost.

use super::origin::Origin;
use super::{Row, Written, decoded};
use crate::doors::http::failed;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use gramme_core::Key;
use gramme_core::limits::{CREATE_BYTES_MAX, REQUEST_MS, ROUND_RUNS_MAX, restore_ms};
use gramme_node::request::{Request, Response, Restore, RowResult, StrictRestore};
use gramme_node::saved::RowId;
use std::collections::BTreeMap;

/// Restores rows without a flag.
pub(super) async fn restore(service: &Service, mut rows: Vec<Row>, origin: &Origin) -> Vec<Written> {
    rows.sort_by(|one, other| one.key.bucket().cmp(other.key.bucket()));
    let (mut written, mut rest) = (Vec::new(), &rows[..]);
    while !rest.is_empty() {
        let batch;
        (batch, rest) = rest.split_at(batch_len(rest));
        written.extend(restore_batch(service, batch, origin).await);
    }
    written
}

/// Returns how many of the first rows fit into one round of their bucket; at least one.
fn batch_len(rows: &[Row]) -> usize {
    let mut bytes = 0;
    let fitting = rows.iter().take(ROUND_RUNS_MAX).take_while(|row| {
        bytes += row.record.len();
        row.key.bucket() == rows[0].key.bucket() && bytes <= CREATE_BYTES_MAX
    });
    fitting.count().max(1)
}

async fn restore_batch(service: &Service, batch: &[Row], origin: &Origin) -> Vec<Written> {
    let (mut written, mut rows) = (Vec::new(), Vec::new());
    for row in batch {
        match decoded(row).await {
            Ok(record) => rows.push((Restore { key: row.key.clone(), record }, row.id)),
            Err(problem) => written.push((row.key.clone(), Err(problem))),
        }
    }
    let keys: Vec<Key> = rows.iter().map(|(row, _)| row.key.clone()).collect();
    let bucket = batch[0].key.bucket().to_owned();
    let restore = StrictRestore { saved_group: origin.strict.get(&bucket).copied().flatten(), bucket, rows };
    let timeout_ms = restore_ms(batch.iter().map(|row| row.record.len()).sum());
    let results = match service.call(timeout_ms, Request::RestoreStrict(Box::new(restore))).await {
        Response::RestoredStrict(results) => {
            results.into_iter().map(|result| result.map_err(Problem::from)).collect()
        }
        other => vec![Err(failed(other)); keys.len()],
    };
    written.extend(keys.into_iter().zip(results));
    written
}

/// Returns the ids of the rows for strict buckets.
pub(super) fn ids_of(service: &Service, rows: &[Row]) -> BTreeMap<Key, RowId> {
    let strict = rows.iter().filter(|row| service.is_strict(row.key.bucket()));
    strict.filter_map(|row| Some((row.key.clone(), row.id?))).collect()
}

/// Tells the buckets which rows they have got as new writes, so that a plain restore does not bring those back once they are deleted.
pub(super) async fn mark(
    service: &Service,
    ids: &BTreeMap<Key, RowId>,
    written: &[Written],
) -> Result<(), Problem> {
    let mut by_bucket: BTreeMap<&str, Vec<RowId>> = BTreeMap::new();
    for (key, result) in written {
        if let (Some(id), Ok(RowResult::Changed | RowResult::Same)) = (ids.get(key), result) {
            by_bucket.entry(key.bucket()).or_default().push(*id);
        }
    }
    for (bucket, ids) in by_bucket {
        match service.call(REQUEST_MS, Request::MarkRestored(bucket.to_owned(), ids)).await {
            Response::Marked => {}
            other => return Err(failed(other)),
        }
    }
    Ok(())
}
