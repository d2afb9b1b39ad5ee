//! Sends rows to the cluster in concurrent batches. The cluster lets an import change a key only if its source is the key's *owner*: the
//! source whose import last wrote it. A source may have had several addresses, so rejected rows are resent under each of its other
//! addresses.

use super::copy::{Value, encode_row};
use super::report::{Difference, KeyName, Report};
use crate::import::store::Backoff;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gramme_api::restore::RestoreReport;
use gramme_api::ring;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_client::{Client, Error, Restoring};
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use indexmap::IndexSet;
use std::sync::Arc;
use tokio::task::JoinSet;

pub(super) struct Upload {
    client: Client,
    owners: Arc<[Restoring]>,
    /// The number of the last row.
    number: u64,
    writes: Batch,
    deletes: Batch,
    in_flight: JoinSet<Result<Outcome, Failure>>,
}

#[derive(Default)]
struct Batch {
    rows: Vec<(KeyName, Bytes)>,
    bytes: usize,
}

/// What the cluster did with a batch.
#[derive(Default)]
struct Outcome {
    is_delete: bool,
    rows: u64,
    changed: u64,
    /// The keys that someone else wrote last.
    kept: Vec<KeyName>,
    failed: Vec<String>,
}

impl Upload {
    pub(super) fn new(client: &Client, owners: &[String]) -> Result<Upload, Failure> {
        let owners: IndexSet<u64> = owners.iter().map(|name| owner_id(name)).collect();
        Ok(Upload {
            client: client.clone(),
            owners: owners.into_iter().map(Restoring::of).collect::<Result<_, _>>()?,
            number: 0,
            writes: Batch::default(),
            deletes: Batch::default(),
            in_flight: JoinSet::new(),
        })
    }

    /// Adds the row of a key. Without a value, it deletes the key.
    pub(super) async fn add(
        &mut self,
        name: KeyName,
        key: &Key,
        value: Option<Value>,
        report: &mut Report,
    ) -> Result<(), Failure> {
        self.number += 1;
        let is_delete = value.is_none();
        let row = encode_row(key, value, self.number);
        let batch = self.batch(is_delete);
        batch.bytes += row.len();
        batch.rows.push((name, row));
        if batch.rows.len() >= BATCH_ROWS || batch.bytes >= BATCH_BYTES {
            self.send(is_delete, report).await?;
        }
        Ok(())
    }

    /// Sends the buffered rows, and waits for all batches to finish.
    pub(super) async fn flush(&mut self, report: &mut Report) -> Result<(), Failure> {
        self.send(false, report).await?;
        self.send(true, report).await?;
        self.wait_until(0, report).await
    }

    fn batch(&mut self, is_delete: bool) -> &mut Batch {
        if is_delete { &mut self.deletes } else { &mut self.writes }
    }

    async fn send(&mut self, is_delete: bool, report: &mut Report) -> Result<(), Failure> {
        let rows = std::mem::take(self.batch(is_delete)).rows;
        if !rows.is_empty() {
            self.wait_until(IN_FLIGHT_MAX - 1, report).await?;
            self.in_flight.spawn(send_batch(self.client.clone(), self.owners.clone(), rows, is_delete));
        }
        Ok(())
    }

    /// Waits until at most this many batches are in flight.
    async fn wait_until(&mut self, batches: usize, report: &mut Report) -> Result<(), Failure> {
        while self.in_flight.len() > batches {
            let Some(outcome) = self.in_flight.join_next().await else { break };
            outcome.map_err(interrupted)??.add_to(report);
        }
        Ok(())
    }
}

impl Outcome {
    fn add_to(self, report: &mut Report) {
        let difference = if self.is_delete {
            report.deleted += self.changed;
            Difference::Extra
        } else {
            report.imported += self.changed;
            report.unchanged +=
                self.rows.saturating_sub(self.changed + (self.kept.len() + self.failed.len()) as u64);
            Difference::Kept
        };
        self.kept.iter().for_each(|name| report.differs(difference, name));
        self.failed.into_iter().for_each(|reason| report.fail(reason));
    }
}

/// Sends a batch. If more of its rows are kept or fail than a response can list, sends them again in smaller parts.
async fn send_batch(
    client: Client,
    owners: Arc<[Restoring]>,
    rows: Vec<(KeyName, Bytes)>,
    is_delete: bool,
) -> Result<Outcome, Failure> {
    let mut outcome = Outcome { is_delete, rows: rows.len() as u64, ..Outcome::default() };
    let mut parts = vec![rows];
    'parts: while let Some(mut rows) = parts.pop() {
        for owner in owners.iter() {
            let body = rows.iter().map(|(_, row)| &row[..]).collect::<Vec<_>>().concat();
            let response = send_with_retries(&client, owner, body.into(), &mut outcome.changed).await?;
            if response.kept.max(response.failures) > LISTED_KEYS_MAX as u64 && rows.len() > LISTED_KEYS_MAX {
                parts.extend(rows.chunks(LISTED_KEYS_MAX).rev().map(<[_]>::to_vec));
                continue 'parts;
            }
            let kept = listed_keys(response.kept_keys.iter().flatten(), response.kept)?;
            let failed = listed_keys(response.failed.iter().map(|row| &row.key), response.failures)?;
            for (name, row) in failed.iter().zip(&response.failed) {
                outcome.failed.push(format!("{name}: {}", row.problem.detail));
            }
            rows.retain(|(name, _)| kept.contains(name));
            if rows.is_empty() {
                break;
            }
        }
        outcome.kept.extend(rows.into_iter().map(|(name, _)| name));
    }
    Ok(outcome)
}

async fn send_with_retries(
    client: &Client,
    owner: &Restoring,
    body: Bytes,
    changed: &mut u64,
) -> Result<RestoreReport, Failure> {
    let mut backoff = Backoff::new();
    loop {
        let response = match client.restore_rows(body.clone(), owner).await {
            Ok(json) => Ok(parse::<RestoreReport>(&json)?),
            Err(error) => Err(error),
        };
        // Count this attempt's changes now: a retry would find those keys unchanged.
        *changed += response.as_ref().map_or(0, |response| response.changed);
        let is_transient =
            response.as_ref().map_or_else(Error::is_retryable, |response| response.retryable().is_some());
        if !is_transient || !backoff.pause().await {
            return response.map_err(interrupted);
        }
    }
}

/// Decodes the keys that a response lists. Fails unless there are `count` of them.
fn listed_keys<'r>(
    listed: impl Iterator<Item = &'r ring::KeyName>,
    count: u64,
) -> Result<Vec<KeyName>, Failure> {
    let decode = |name: &ring::KeyName| {
        let database = BUCKETS_OF_DATABASES.iter().position(|bucket| name.bucket == *bucket)?;
        let text = name.key.clone().map(String::into_bytes);
        let key = text.or_else(|| STANDARD.decode(name.key_base64.as_ref()?).ok())?;
        Some(KeyName { database, key: key.into() })
    };
    let keys: Option<Vec<KeyName>> = listed.map(decode).collect();
    keys.filter(|keys| keys.len() as u64 == count)
        .ok_or_else(|| interrupted("a node did not say which keys it left out"))
}

/// Returns a source's id: the first 64 bits of its writes' request ids. Stored keys carry this id, so the computation must never change.
fn owner_id(name: &str) -> u64 {
    gramme_core::backup::file_checksum(format!("redis://{name}").as_bytes())
}

fn interrupted(reason: impl std::fmt::Display) -> Failure {
    Failure::failed(format!("{reason}; import again to continue"))
}

/// The most kept or failed keys that a node lists in one response.
const LISTED_KEYS_MAX: usize = 100;
const BATCH_ROWS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
const IN_FLIGHT_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn keys_that_released_versions_imported_keep_their_owner() {
        assert_eq!(owner_id("10.0.0.9:6379"), 0x2c6c_f345_fdc6_4d54);
    }

    #[test]
    fn a_reply_that_names_fewer_keys_than_it_counts_is_an_error() {
        let listed: [ring::KeyName; 1] = [fixture(&json!({ "bucket": "redis-db-3", "key_base64": "/w==" }))];
        assert_eq!(listed_keys(listed.iter(), 1).unwrap()[0].to_string(), "%FF (database 3)");
        assert!(listed_keys(listed.iter(), 2).is_err());
    }
}
