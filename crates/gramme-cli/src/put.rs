//! Replaces a value, also in a bucket that requires a context.

use bytes::Bytes;
use gramme_client::{Client, Error, Expected, Write, Written};
use std::collections::BTreeMap;

/// Writes a value that replaces what a read returned. A read of a key that was never written has no context, and some buckets reject writes
/// without one. In that case the write is resent, on condition that the key is still absent.
pub async fn put_replacing(
    client: &Client,
    bucket: &str,
    key: &[u8],
    value: Bytes,
    write: &Write,
    meta: &BTreeMap<String, String>,
) -> Result<Written, Error> {
    match client.put_with_meta(bucket, key, value.clone(), write, meta).await {
        Err(error) if error.status() == Some(CONTEXT_REQUIRED) => {
            let if_absent = Write { expect: Some(Expected::Absent), ..write.clone() };
            client.put_with_meta(bucket, key, value, &if_absent, meta).await
        }
        result => result,
    }
}

/// The HTTP status for a write without a context to a bucket that requires one.
pub const CONTEXT_REQUIRED: u16 = 428;
