//! Reads and writes values in the *exact form*: a JSON encoding that preserves a value's type, bytes, metadata and expiry. See
//! docs/format/entries.md.

use crate::client::Client;
use crate::error::Error;
use crate::list::{List, Listing};
use crate::problem::refusal;
use crate::request::{NodeRequest, Read, Write};
use crate::value::{Via, Written, context_of, text};
use bytes::Bytes;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX};
use hyper::header::HeaderName;
use hyper::{Method, StatusCode};

impl Client {
    /// Lists the keys of a bucket with their values in the exact form. The values are only in [`crate::Entry::line`].
    pub fn list_exact(&self, bucket: &str, listing: Listing) -> Result<List, Error> {
        Ok(self.list(bucket, Listing { values: true, ..listing })?.exact())
    }

    /// Writes a value that is given in the exact form. `write` must have no TTL, since the value has its own.
    pub async fn put_exact(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
        json: Bytes,
        write: &Write,
    ) -> Result<Written, Error> {
        let timeout_ms = (REQUEST_MS + json.len() as u64 / ELEMENT_BYTES_PER_MS).min(REQUEST_MS_MAX);
        let consistency = write.consistency.clone().or_else(|| Some(format!("timeout={timeout_ms}ms")));
        let write = Write { consistency, ..write.clone() };
        let request =
            NodeRequest::write(Method::PUT, bucket, key.as_ref(), &write, json)?.header(EXACT, "1")?;
        let response = self.write(request).await?;
        Ok(Written { context: context_of(&response)?, via: Via::from_response(&response) })
    }

    /// Returns `hash`, `set`, `zset`, `list` or `stream` if the key holds a collection, which reads show as JSON.
    pub async fn collection_type(
        &self,
        bucket: &str,
        key: impl AsRef<[u8]>,
    ) -> Result<Option<String>, Error> {
        let read = Read { consistency: Some(format!("timeout={LARGE_READ_MS}ms")), ..Read::default() };
        let response = self.read(NodeRequest::read(Method::HEAD, bucket, key.as_ref(), &read)?).await?;
        match response.status {
            StatusCode::OK | StatusCode::CONFLICT | StatusCode::NOT_FOUND => {
                Ok(text(&response.headers, TYPE))
            }
            _ => Err(refusal(&response).for_read()),
        }
    }
}

pub(crate) const EXACT: HeaderName = HeaderName::from_static("gramme-exact");
pub(crate) const TYPE: HeaderName = HeaderName::from_static("gramme-type");
/// How long a node may take to read a large collection.
pub(crate) const LARGE_READ_MS: u64 = 10 * REQUEST_MS;
/// A conservative estimate of how fast a cluster stores a collection of small elements. It is used to scale the timeout.
const ELEMENT_BYTES_PER_MS: u64 = 128;
