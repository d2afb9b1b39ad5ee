//! Reads a key together with what a write needs that stems from its value.

use crate::client::Client;
use crate::error::{Error, Kind};
use crate::exact::TYPE;
use crate::request::{Expected, NodeRequest, Read};
use crate::value::{Got, parse_read, text};
use gramme_core::Outcome;
use hyper::Method;
use hyper::header::{ETAG, HeaderName};

pub(crate) struct Current {
    pub(crate) got: Got,
    pub(crate) etag: Option<String>,
    /// Whether the bucket keeps only the last value, unless a proxy has dropped the header that says so.
    pub(crate) is_lww: Option<bool>,
    /// The type of the value, if it is a Redis collection.
    collection: Option<String>,
}

impl Client {
    pub(crate) async fn read_current(
        &self,
        bucket: &str,
        key: &[u8],
        consistency: Option<String>,
    ) -> Result<Current, Error> {
        let read = Read { consistency, ..Read::default() };
        let response = self.read(NodeRequest::read(Method::GET, bucket, key, &read)?).await?;
        let [etag, mode, collection] = [ETAG, MODE, TYPE].map(|name| text(&response.headers, name));
        Ok(Current { got: parse_read(response)?, etag, is_lww: mode.map(|mode| mode == "lww"), collection })
    }
}

impl Current {
    pub(crate) fn refuse_collection(&self, bucket: &str, key: &[u8]) -> Result<(), Error> {
        let Some(kind) = &self.collection else { return Ok(()) };
        let detail = format!(
            "{} holds a {kind}, which this write would turn into a string: change it with Redis commands, or overwrite it with replace",
            display_key(bucket, key)
        );
        Err(Error::new(Kind::Refused, detail, Outcome::NotApplied, None))
    }
}

/// Returns the condition that a key is still as it was found.
pub(crate) fn unchanged(
    found: &Got,
    etag: Option<String>,
    bucket: &str,
    key: &[u8],
) -> Result<Expected, Error> {
    match found {
        Got::Missing | Got::Deleted(_) => Ok(Expected::Absent),
        Got::One(_) | Got::Siblings(_) => etag.map(Expected::Tag).ok_or_else(|| {
            let detail = format!(
                "the read of {} has no ETag, which a condition needs: let your proxy pass that header",
                display_key(bucket, key)
            );
            Error::new(Kind::NotUnderstood, detail, Outcome::NotApplied, None)
        }),
    }
}

pub(crate) fn display_key(bucket: &str, key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) => format!("{bucket}/{}", text.escape_debug()),
        Err(_) => format!("{bucket}/{}", key.escape_ascii()),
    }
}

const MODE: HeaderName = HeaderName::from_static("gramme-mode");
