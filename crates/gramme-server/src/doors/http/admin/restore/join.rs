//! The plain restore, which brings back what the cluster has lost, and nothing that was deleted or overwritten.

use super::origin::Origin;
use super::{Row, Written, decoded, new_keys, one_by_one, peek, strict, timeout_for};
use crate::doors::http::data::output::visible_values;
use crate::doors::http::failed;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use gramme_core::bucket::Mode;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Record, ring};
use gramme_node::request::{AdminRequest, Request, Response, Restore, RowResult};
use gramme_node::saved::are_same;

/// What is known about a row's key before the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyState {
    Unknown,
    /// No home had a record of it. A read would no longer show that, because a batch may have stored the row.
    New,
}

pub(super) async fn restore(
    service: &Service,
    rows: Vec<Row>,
    origin: &Origin,
) -> Result<Vec<Written>, Problem> {
    let (deleted, rows) = split_off_closed(service, rows, origin).await?;
    let (strict, mut ordinary): (Vec<Row>, Vec<Row>) =
        rows.into_iter().partition(|row| service.is_strict(row.key.bucket()));
    for row in ordinary.iter_mut().filter(|row| origin.strict.contains_key(row.key.bucket())) {
        row.dot = row.id.map(|id| id.dot_in(ring::partition_of(&row.key, service.partitions())));
    }
    let (mut written, rest) = new_keys::merge(service, ordinary).await;
    written.extend(one_by_one(rest, |row| join(service, row, KeyState::Unknown)).await);
    written.extend(strict::restore(service, strict, origin).await);
    written.extend(one_by_one(deleted, |row| compare(service, row)).await);
    Ok(written)
}

/// Splits off the rows of strict buckets that were emptied and converted back after the backup.
async fn split_off_closed(
    service: &Service,
    rows: Vec<Row>,
    origin: &Origin,
) -> Result<(Vec<Row>, Vec<Row>), Problem> {
    let closed = match service.call(REQUEST_MS, AdminRequest::ClosedGroups.into()).await {
        Response::ClosedGroups(closed) => closed,
        other => return Err(failed(other)),
    };
    let is_closed = |record: Record| record.siblings().iter().any(|s| closed.contains(&s.dot.incarnation));
    let (mut deleted, mut rest) = (Vec::new(), Vec::new());
    for row in rows {
        let may_be_closed = !closed.is_empty() && origin.strict.contains_key(row.key.bucket());
        match may_be_closed && decoded(&row).await.is_ok_and(is_closed) {
            true => deleted.push(row),
            false => rest.push(row),
        }
    }
    Ok((deleted, rest))
}

/// Merges a row's record into an ordinary bucket. If the key cannot be read before or after the merge, it counts as changed.
pub(super) async fn join(service: &Service, row: Row, state: KeyState) -> Result<RowResult, Problem> {
    let (record, timeout_ms) = (decoded(&row).await?, timeout_for(&row));
    let before = match state {
        KeyState::New => Some(Record::new()),
        KeyState::Unknown => peek(service, &row.key, timeout_ms).await.ok().map(|read| read.record),
    };
    let restore = Box::new(Restore { key: row.key.clone(), record: record.clone() });
    match service.call(timeout_ms, Request::Restore(restore)).await {
        Response::Restored(_) => {}
        other => return Err(failed(other)),
    }
    let Some(before) = before else { return Ok(RowResult::Changed) };
    let reader = Reader::new(service, &row).await?;
    // Read the key again, because the homes may have rejected the row: they may know more of the key's history than its record shows.
    let has_changed = !reader.sees_same(&before.join(&record), &before)
        && !peek(service, &row.key, timeout_ms)
            .await
            .is_ok_and(|after| reader.sees_same(&after.record, &before));
    Ok(if has_changed { RowResult::Changed } else { reader.unchanged(&record, &before) })
}

/// Returns the result of a row that is not written.
async fn compare(service: &Service, row: Row) -> Result<RowResult, Problem> {
    let (saved, current) = (decoded(&row).await?, peek(service, &row.key, timeout_for(&row)).await?);
    Ok(Reader::new(service, &row).await?.unchanged(&saved, &current.record))
}

/// Looks at records as a client of their bucket does.
struct Reader {
    mode: Mode,
    now_ms: u64,
}

impl Reader {
    async fn new(service: &Service, row: &Row) -> Result<Reader, Problem> {
        Ok(Reader {
            mode: service.bucket_settings(row.key.bucket()).await?.mode,
            now_ms: service.cluster.time_ms(),
        })
    }

    fn sees_same(&self, one: &Record, other: &Record) -> bool {
        let [one, other] = [one, other].map(|record| {
            let mut resolved = record.clone();
            resolved.resolve(self.now_ms);
            resolved
        });
        let values = |record| visible_values(record, self.mode, self.now_ms);
        are_same(&values(&one), &values(&other), 0)
    }

    /// Returns the result of a row that has not changed its key.
    fn unchanged(&self, saved: &Record, current: &Record) -> RowResult {
        if !saved.has_visible_value(self.mode, self.now_ms) {
            RowResult::Empty
        } else if !current.has_visible_value(self.mode, self.now_ms) {
            RowResult::Deleted
        } else if self.sees_same(saved, current) {
            RowResult::Same
        } else {
            RowResult::Overwritten
        }
    }
}
