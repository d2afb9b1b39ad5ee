//! Replaces the values of keys with saved ones, or only finds out what that would do. Both take the same steps up to the write, so that a
//! preview has the counts of the restore.

use super::{Row, VisibleRecord, build_put, decoded, peek, request_of, timeout_for};
use crate::doors::http::data::output::visible_values;
use crate::doors::http::problem::Problem;
use crate::keys;
use crate::service::Service;
use crate::telemetry::activity::key_name;
use gramme_api::ring::KeyName;
use gramme_core::bucket::Level;
use gramme_core::{Content, Context, RequestId, Sibling};
use gramme_node::request::{Get, RowResult};
use gramme_node::saved::are_same;
use gramme_wire::Put;
use std::sync::{Mutex, PoisonError};

pub(super) struct Overwrite<'s> {
    service: &'s Service,
    run: RequestId,
    is_dry_run: bool,
    /// Whether an earlier attempt of the request may have been applied.
    is_retry: bool,
    /// The keys of strict buckets whose numbers go down. They may be fencing tokens.
    lowered: Mutex<Vec<KeyName>>,
}

impl<'s> Overwrite<'s> {
    pub(super) fn new(
        service: &'s Service,
        run: RequestId,
        is_dry_run: bool,
        is_retry: bool,
    ) -> Overwrite<'s> {
        Overwrite { service, run, is_dry_run, is_retry, lowered: Mutex::default() }
    }

    pub(super) fn lowered_keys(self) -> Vec<KeyName> {
        self.lowered.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces a key's values with a row's visible values, if they differ. If the row has none, only an exact restore deletes the key.
    pub(super) async fn row(&self, row: Row) -> Result<RowResult, Problem> {
        let mut saved = decoded(&row).await?;
        let VisibleRecord { record: current, mode, now_ms } =
            peek(self.service, &row.key, timeout_for(&row)).await?;
        saved.resolve(now_ms);
        let (then, now) = (visible_values(&saved, mode, now_ms), visible_values(&current, mode, now_ms));
        // The tombstone of an earlier attempt may be gone by now.
        if then.is_empty() && now.is_empty() && row.is_exact && self.is_retry && !self.is_dry_run {
            return Ok(RowResult::Removed);
        }
        if then.is_empty() && (now.is_empty() || !row.is_exact) {
            return Ok(if now.is_empty() { RowResult::Empty } else { RowResult::Kept });
        }
        // If one row of a request fails, the client sends the whole request again, so this row may already be written.
        let is_written = |value: &&Sibling| current.sibling_of(request_of(value.dot, self.run)).is_some();
        if !then.is_empty() && then.iter().all(is_written) {
            return Ok(RowResult::Changed);
        }
        if are_same(&then, &now, 0) {
            return Ok(RowResult::Same);
        }
        let expected = row.expected.filter(|_| !then.iter().any(is_written));
        if expected.is_some_and(|tag| tag != current.visible_tag(mode, now_ms))
            || !self.is_dry_run && !self.write(&row, &then, expected).await?
        {
            return Ok(RowResult::Overwritten);
        }
        if self.service.is_strict(row.key.bucket()) && is_lower(&then, &now) {
            self.lowered.lock().unwrap_or_else(PoisonError::into_inner).push(key_name(&row.key));
        }
        Ok(if then.is_empty() { RowResult::Removed } else { RowResult::Changed })
    }

    /// The first value replaces everything that the key holds, and the others are added as siblings. Returns `false` if the key no longer
    /// has the expected tag.
    async fn write(&self, row: &Row, values: &[&Sibling], expected: Option<u64>) -> Result<bool, Problem> {
        let (service, timeout_ms) = (self.service, timeout_for(row));
        let get = Get { r: Some(Level::Quorum), ..Get::new(row.key.clone()) };
        let got = keys::get(service, timeout_ms, get).await?;
        if expected.is_some_and(|tag| tag != got.record.visible_tag(got.mode, got.now_ms)) {
            return Ok(false);
        }
        let first = match values.first() {
            Some(value) => build_put(service, row, value, self.run),
            None => Put { retry: true, ..Put::new(row.key.clone(), Content::Tombstone, self.run) },
        };
        let first =
            Put { expect: expected.map(|_| keys::unchanged(&got)), context: Some(got.context), ..first };
        if keys::unless_condition_failed(keys::put(service, timeout_ms, first).await)?.is_none() {
            return Ok(false);
        }
        for value in values.iter().skip(1) {
            let put = Put { context: Some(Context::blind()), ..build_put(service, row, value, self.run) };
            keys::put(service, timeout_ms, put).await?;
        }
        Ok(true)
    }
}

/// Whether INCR would return a number again that it has returned before. It counts from 0 in a key without a value.
fn is_lower(then: &[&Sibling], now: &[&Sibling]) -> bool {
    let number = |values: &[&Sibling]| match values.first().map(|value| &value.content) {
        None => Some(0),
        Some(Content::Value(bytes)) => str::from_utf8(bytes).ok()?.parse::<i64>().ok(),
        Some(_) => None,
    };
    !now.is_empty() && number(then).zip(number(now)).is_some_and(|(then, now)| then < now)
}
