//! Stores one row in the cluster, replacing its key's previous value.

use crate::rows::{Row, RowValue};
use bytes::Bytes;
use gramme_api::settings::Bucket;
use gramme_cli::api::parse;
use gramme_cli::clock::now_ms;
use gramme_cli::put::{CONTEXT_REQUIRED, put_replacing};
use gramme_client::{Client, ContextToken, Error, Expected, Got, Read, Write, Written};
use gramme_core::limits::REQUEST_MS_MAX;
use std::collections::BTreeMap;
use std::slice::Iter;
use std::time::Duration;
use tokio::time::sleep;

/// The result for one row.
pub(super) struct RowResult {
    pub(super) line: u64,
    pub(super) key: Vec<u8>,
    pub(super) bytes: usize,
    pub(super) outcome: Result<RowOutcome, String>,
}

/// What happened to a row that did not fail.
pub(super) enum RowOutcome {
    /// All values of the row are stored.
    Stored { retried: bool },
    /// All values of the row had expired.
    Expired,
}

impl Row {
    /// Returns the memory that the row uses while it is in flight, in bytes. Collections are weighted more heavily.
    pub(super) fn bytes(&self) -> usize {
        let bytes =
            |value: &RowValue| value.bytes.len() * if value.is_collection() { COLLECTION_WEIGHT } else { 1 };
        self.key.len() + self.values.iter().map(bytes).sum::<usize>()
    }
}

/// Stores a row. All its values are written with the context that the key had before the first write, so together they replace the old
/// value, and become siblings of each other.
pub(super) async fn store(client: Client, bucket: String, row: Row) -> RowResult {
    let (line, bytes) = (row.line, row.bytes());
    let outcome = try_store(&client, &bucket, &row.key, row.values).await;
    RowResult { line, key: row.key, bytes, outcome }
}

async fn try_store(
    client: &Client,
    bucket: &str,
    key: &[u8],
    values: Vec<RowValue>,
) -> Result<RowOutcome, String> {
    let describe = |error: Error| error.to_string();
    let now_ms = now_ms();
    let is_live =
        |value: &RowValue| value.exact.and_then(|exact| exact.expires_ms).is_none_or(|at| at > now_ms);
    let mut unexpired: Vec<RowValue> = values.into_iter().filter(is_live).collect();
    if unexpired.is_empty() {
        return Ok(RowOutcome::Expired);
    }
    let mut backoff = Backoff::new();
    let settings = match unexpired.len() {
        1 => Bucket::default(),
        _ => loop {
            let settings = client.bucket(bucket).await;
            if !backoff.should_retry(settings.as_ref().err()).await {
                break parse(&settings.map_err(describe)?).map_err(|failure| failure.message().to_owned())?;
            }
        },
    };
    if settings.is_lww() {
        return Err(format!(
            "it has {} siblings, and this bucket shows only the last written value: import it into a bucket of mode siblings",
            unexpired.len()
        ));
    }
    let (current, mut retried) = backoff.read(client, bucket, key).await.map_err(describe)?;
    let is_json = matches!(&current, Got::One(value) if value.content_type == "application/json");
    if is_json
        && unexpired.iter().any(RowValue::may_be_collection)
        && let Some(kind) = client.collection_type(bucket, key).await.map_err(describe)?
    {
        return Err(format!(
            "the key holds a {kind}, and the file has only JSON text for it, as earlier releases exported collections: the {kind} stays; delete the key to import the text as a string"
        ));
    }
    let mut context = current.context().cloned();
    // If the bucket requires a context, the siblings of a new key need one, and it must not cover any of them. So write a first value just
    // to get a context. The siblings then replace that value.
    let needs_initial_write = context.is_none() && settings.require_context;
    if needs_initial_write {
        unexpired.insert(0, unexpired[0].clone());
    }
    for value in unexpired {
        let put = loop {
            match put(client, bucket, key, &value, context.clone()).await {
                // The import has made sure of the bucket's mode, but this node has yet to learn of it.
                Err(error)
                    if value.is_collection()
                        && error.to_string().contains("keeps siblings")
                        && backoff.pause().await => {}
                put => break put,
            }
        };
        let mut put = put.map(|written| written.via.retried);
        while backoff.should_retry(put.as_ref().err()).await {
            let Err(failed) = put else { break };
            put = failed.again().await.map(|()| true);
        }
        retried |= put.map_err(describe)?;
        if needs_initial_write && context.is_none() {
            context = backoff.read(client, bucket, key).await.map_err(describe)?.0.context().cloned();
        }
    }
    Ok(RowOutcome::Stored { retried })
}

/// Writes one value.
async fn put(
    client: &Client,
    bucket: &str,
    key: &[u8],
    value: &RowValue,
    context: Option<ContextToken>,
) -> Result<Written, Error> {
    let (write, json) = (Write { context, ..Write::default() }, Bytes::copy_from_slice(&value.bytes));
    if value.exact.is_none() {
        let write = Write { content_type: Some("application/json".to_owned()), ..write };
        return put_replacing(client, bucket, key, json, &write, &BTreeMap::new()).await;
    }
    match client.put_exact(bucket, key, json.clone(), &write).await {
        // The key was never written, so the read returned no context.
        Err(error) if error.status() == Some(CONTEXT_REQUIRED) => {
            client.put_exact(bucket, key, json, &Write { expect: Some(Expected::Absent), ..write }).await
        }
        written => written,
    }
}

/// A row's remaining retry delays. While no node can serve a request, the row waits and retries: all nodes may be briefly busy or
/// restarting, and a failed row costs the user another import.
pub(super) struct Backoff(Iter<'static, Duration>);

impl Backoff {
    pub(super) fn new() -> Backoff {
        Backoff(RETRY_DELAYS.iter())
    }

    /// Reads a key, and returns whether that needed a second node. The last attempt gets a longer timeout, since the key may hold a large
    /// collection.
    async fn read(&mut self, client: &Client, bucket: &str, key: &[u8]) -> Result<(Got, bool), Error> {
        let mut options = Read::default();
        loop {
            let read = client.get_with(bucket, key, &options).await;
            if !self.should_retry(read.as_ref().err()).await {
                return read.map(|(result, via)| (result, via.retried));
            }
            if self.0.len() == 0 {
                options.consistency = Some(format!("timeout={REQUEST_MS_MAX}ms"));
            }
        }
    }

    /// Returns whether to retry a request, and if so waits first.
    pub(super) async fn should_retry(&mut self, error: Option<&Error>) -> bool {
        error.is_some_and(Error::is_retryable) && self.pause().await
    }

    /// Waits before the next attempt. Returns false if no attempts are left.
    pub(super) async fn pause(&mut self) -> bool {
        let Some(pause) = self.0.next() else { return false };
        // Without jitter, rows that timed out together would overload a slow cluster again with every retry.
        sleep(pause.mul_f64(1.0 + fastrand::f64())).await;
        true
    }
}

/// A collection counts as this multiple of its size against the in-flight limit. A collection of 1 MiB keeps nodes so busy that concurrent
/// rows would time out, so it is stored alone.
const COLLECTION_WEIGHT: usize = 64;
/// The shortest delay before each retry.
const RETRY_DELAYS: [Duration; 4] =
    [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
