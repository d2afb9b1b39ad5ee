//! Stores the rows of a file in batches, for as long as their keys are new. That is several times faster than a read and a write for each
//! row, but needs an administrator.

use super::record::NewValue;
use super::store::{Backoff, RowOutcome, RowResult};
use super::totals::Totals;
use crate::rows::Row;
use bytes::Bytes;
use gramme_api::restore::RestoreReport;
use gramme_api::settings::Bucket;
use gramme_cli::api::parse;
use gramme_cli::clock::now_ms;
use gramme_client::{Back, Client, Error, Restoring};
use gramme_core::{Content, Key};

pub(super) struct NewKeys<'a> {
    client: &'a Client,
    bucket: &'a str,
    /// `None` once a batch has not stored all its rows.
    restoring: Option<Restoring>,
    /// The rows since the last batch, in file order, and whether each is in `body`.
    rows: Vec<(Row, bool)>,
    bytes: usize,
    body: Vec<u8>,
    number: u64,
}

impl<'a> NewKeys<'a> {
    /// Uses batches only if they are `allowed`, and the bucket has no default TTL, which they would ignore.
    pub(super) async fn new(client: &'a Client, bucket: &'a str, allowed: bool) -> NewKeys<'a> {
        let has_no_ttl = |settings| parse::<Bucket>(&settings).is_ok_and(|settings| settings.ttl == 0);
        let is_possible = allowed && client.bucket(bucket).await.is_ok_and(has_no_ttl);
        let restoring = Restoring::begin(Back::Anew).ok().filter(|_| is_possible);
        NewKeys { client, bucket, restoring, rows: Vec::new(), bytes: 0, body: Vec::new(), number: 0 }
    }

    /// Adds a row. `is_first` is whether no earlier row had its key.
    pub(super) fn add(&mut self, row: Row, is_first: bool) {
        let encoded = (is_first && self.restoring.is_some()).then(|| self.encode(&row)).flatten();
        self.body.extend(encoded.iter().flatten());
        self.bytes += row.bytes();
        self.rows.push((row, encoded.is_some()));
    }

    fn encode(&mut self, row: &Row) -> Option<Bytes> {
        let [value] = &row.values[..] else { return None };
        if value.exact.is_some() || value.bytes.len() > VALUE_BYTES_MAX {
            return None;
        }
        let (content, content_type) = (Content::Value(value.bytes.clone().into()), "application/json".into());
        self.number += 1;
        let key = Key::new(self.bucket, &row.key).ok()?;
        Some(
            NewValue { content, content_type, written_ms: now_ms(), ttl_ms: 0 }.encode_row(&key, self.number),
        )
    }

    /// Whether the caller should [send](NewKeys::send) the rows before it adds another.
    pub(super) fn is_due(&self) -> bool {
        self.body.is_empty() || self.rows.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES
    }

    /// Sends the batch, and counts its rows. Returns the rows that the caller must store one by one, in file order. If a key was not new or
    /// anything has failed, that is all of them.
    pub(super) async fn send(&mut self, totals: &mut Totals) -> Vec<Row> {
        let (body, mut rows) = (Bytes::from(std::mem::take(&mut self.body)), std::mem::take(&mut self.rows));
        let count = rows.iter().filter(|(_, is_in_batch)| *is_in_batch).count();
        self.bytes = 0;
        if count >= BATCH_ROWS_MIN && self.store(body, count).await {
            for (Row { line, key, .. }, _) in rows.extract_if(.., |(_, is_in_batch)| *is_in_batch) {
                totals.add_result(RowResult {
                    line,
                    key,
                    bytes: 0,
                    outcome: Ok(RowOutcome::Stored { retried: false }),
                });
            }
        }
        rows.into_iter().map(|(row, _)| row).collect()
    }

    /// Returns whether all `count` rows were stored. It retries first, because a late write of the batch would become a sibling of the same
    /// row stored by itself.
    async fn store(&mut self, body: Bytes, count: usize) -> bool {
        let (Some(restoring), mut backoff) = (self.restoring.take(), Backoff::new()) else { return false };
        let report = loop {
            let response = self.client.restore_rows(body.clone(), &restoring).await;
            let report = response.as_ref().ok().and_then(|json| parse::<RestoreReport>(json).ok());
            let is_transient = response.as_ref().is_err_and(Error::is_retryable)
                || report.as_ref().is_some_and(|report| report.retryable().is_some());
            if !is_transient || !backoff.pause().await {
                break report;
            }
        };
        let is_stored = report.is_some_and(|report| report.changed == count as u64);
        self.restoring = is_stored.then_some(restoring);
        is_stored
    }
}

const BATCH_ROWS: usize = 4000;
/// Fewer rows are not worth a line in the audit log.
const BATCH_ROWS_MIN: usize = 256;
const BATCH_BYTES: usize = 1 << 20;
/// With larger values, a batch would have too few rows.
const VALUE_BYTES_MAX: usize = 4 << 10;
