//! Stores one row in the cluster, and replaces what its key held before.

use crate::clock::now_ms;
use crate::put::put_over;
use crate::rows::{Life, Row, Stored};
use gramme_client::{Client, ContextToken, Error, Write};
use serde_json::Value as Json;
use std::slice::Iter;
use std::time::Duration;
use tokio::time::sleep;

/// The result for one row.
pub(super) struct Tried {
    pub(super) line: u64,
    pub(super) key: Vec<u8>,
    pub(super) bytes: usize,
    pub(super) became: Result<Became, String>,
}

/// What happened to a row that did not fail.
pub(super) enum Became {
    /// All values of the row are stored.
    Stored { retried: bool },
    /// All values of the row had expired.
    Expired,
}

impl Row {
    /// Returns how much memory the row needs until it is stored, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.values.iter().map(|value| value.bytes.len()).sum::<usize>()
    }
}

/// Stores a row. It writes each value with the context that the key had before the first. So the values together
/// replace what was there, and become siblings of each other.
pub(super) async fn store(client: Client, bucket: String, row: Row) -> Tried {
    let (line, bytes) = (row.line, row.bytes());
    let became = tried(&client, &bucket, &row.key, row.values).await;
    Tried { line, key: row.key, bytes, became }
}

async fn tried(client: &Client, bucket: &str, key: &[u8], values: Vec<Stored>) -> Result<Became, String> {
    let words = |error: Error| error.to_string();
    let now_ms = now_ms();
    let living = values.into_iter().filter(|value| !matches!(value.life, Life::Until(at) if at <= now_ms));
    let mut living: Vec<Stored> = living.collect();
    if living.is_empty() {
        return Ok(Became::Expired);
    }
    let mut waits = Waits::new();
    let settings = match living.len() {
        1 => Json::Null,
        _ => loop {
            let settings = client.bucket(bucket).await;
            if !waits.allow_another(settings.as_ref().err()).await {
                break settings.map_err(words)?;
            }
        },
    };
    if settings["mode"] == "lww" {
        return Err(format!(
            "it has {} siblings, and this bucket shows only the last written value: import it into a bucket of mode siblings",
            living.len()
        ));
    }
    let (mut context, mut retried) = waits.read(client, bucket, key).await.map_err(words)?;
    // In such a bucket, siblings of a new key need a context that has seen none of them. A first write gives it, and they
    // replace that write.
    let needs_first = context.is_none() && settings["require_context"] == true;
    if needs_first {
        living.insert(0, living[0].clone());
    }
    for value in living {
        let write = Write {
            context: context.clone(),
            content_type: value.content_type,
            ttl_seconds: match value.life {
                Life::Usual => None,
                Life::Forever => Some(0),
                Life::Until(at) => Some((at - now_ms).div_ceil(1000)),
            },
            ..Write::default()
        };
        let put = put_over(client, bucket, key, value.bytes.into(), &write, &value.meta).await;
        let mut put = put.map(|written| written.via.retried);
        while waits.allow_another(put.as_ref().err()).await {
            let Err(failed) = put else { break };
            put = failed.again().await.map(|()| true);
        }
        retried |= put.map_err(words)?;
        if needs_first && context.is_none() {
            (context, _) = waits.read(client, bucket, key).await.map_err(words)?;
        }
    }
    Ok(Became::Stored { retried })
}

/// The waits that a row has left. While no node can serve a call, the row waits and repeats it: all nodes may be busy or restart
/// for a moment, and a row that fails costs the user another import.
pub(super) struct Waits(Iter<'static, Duration>);

impl Waits {
    pub(super) fn new() -> Waits {
        Waits(PAUSES.iter())
    }

    /// Reads the context of a key, and says whether that took a second node.
    async fn read(
        &mut self,
        client: &Client,
        bucket: &str,
        key: &[u8],
    ) -> Result<(Option<ContextToken>, bool), Error> {
        loop {
            let read = client.get_with(bucket, key, &Default::default()).await;
            if !self.allow_another(read.as_ref().err()).await {
                return read.map(|(found, via)| (found.context().cloned(), via.retried));
            }
        }
    }

    /// Returns whether a call should be repeated, after a wait.
    pub(super) async fn allow_another(&mut self, failed: Option<&Error>) -> bool {
        failed.is_some_and(Error::is_retryable) && self.pause().await
    }

    /// Waits before another attempt. Returns false if there have been enough.
    pub(super) async fn pause(&mut self) -> bool {
        let Some(pause) = self.0.next() else { return false };
        sleep(*pause).await;
        true
    }
}

/// How long a row waits before each of its further attempts.
const PAUSES: [Duration; 4] =
    [Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2), Duration::from_secs(4)];
