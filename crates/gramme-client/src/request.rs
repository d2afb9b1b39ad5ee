//! Turns calls into HTTP requests: paths, headers and timeouts.

use crate::error::Error;
use crate::memory::Remember;
use crate::value::{ContextToken, META_PREFIX};
use bytes::Bytes;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX, VALUE_BYTES_DEFAULT_MAX};
use gramme_core::{Key, RequestId};
use hyper::Method;
use hyper::header::{ACCEPT, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::time::Duration;

/// The options of a read.
#[derive(Clone, Debug, Default)]
pub struct Read {
    /// Overrides the bucket's setting, such as `r=one` or `r=all; timeout=2s`; see docs/http.md.
    pub consistency: Option<String>,
    /// A context that the result must include. It gives read-your-writes consistency at any node.
    pub min: Option<ContextToken>,
    /// Requests a trace of the request's steps; see [`crate::Via::explain`].
    pub explain: bool,
}

/// The options of a write.
#[derive(Clone, Debug, Default)]
pub struct Write {
    /// The context of an earlier read: the write replaces exactly what that read saw. Without a context the value
    /// becomes a sibling of the values that are there, or, in an `lww` bucket, replaces what the coordinator sees.
    pub context: Option<ContextToken>,
    /// The content type that is stored with the value; `application/octet-stream` if there is none.
    pub content_type: Option<String>,
    /// The time to live of the value, in seconds.
    pub ttl_seconds: Option<u64>,
    /// Overrides the bucket's setting, such as `w=all`; see docs/http.md.
    pub consistency: Option<String>,
    /// The write's precondition, which one home checks. While that home is down, or during a network partition, two concurrent writers may
    /// both pass the check. The cluster then keeps both writes.
    pub expect: Option<Expected>,
    /// Whether copies in memory count towards W. Overrides the bucket's setting.
    pub buffered: Option<bool>,
    /// Requests a trace of the request's steps; see [`crate::Via::explain`].
    pub explain: bool,
    /// The request id. If a program repeats a failed call with the same id, the cluster applies the write only once. If this is `None`, the
    /// client generates one.
    pub request: Option<RequestId>,
}

/// The condition of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The key has no value.
    Absent,
    /// The key has a value.
    Present,
    /// The key still has this ETag, which an earlier read or write returned. The text includes the quotes.
    Tag(String),
}

/// One request, independent of the node that it goes to.
#[derive(Clone, Debug)]
pub(crate) struct NodeRequest {
    pub(crate) method: Method,
    pub(crate) path: String,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// The server-side timeout, if it is not the default.
    pub(crate) timeout: Option<Duration>,
    /// The request's key. The client tries its homes first.
    pub(crate) key: Option<Key>,
    /// The id of the node that served the read before this write. That node is nearly always the fastest home (section 5 of the Dynamo
    /// paper).
    pub(crate) read_at: Option<String>,
    /// Whether an earlier call with the same request id may have been applied.
    pub(crate) retry: bool,
    /// Whether the write is not idempotent, so that a retry could apply it twice.
    pub(crate) once: bool,
    /// How long the node may hold a long poll while it waits for the key to change.
    pub(crate) long_poll: Duration,
    pub(crate) remember: Remember,
}

impl NodeRequest {
    pub(crate) fn new(method: Method, path: String) -> NodeRequest {
        NodeRequest {
            method,
            path,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            timeout: None,
            key: None,
            read_at: None,
            retry: false,
            once: false,
            long_poll: Duration::ZERO,
            remember: Remember::Nothing,
        }
    }

    /// Creates a request for a key.
    fn for_key(method: Method, bucket: &str, key: &[u8]) -> Result<NodeRequest, Error> {
        let path = key_path(KV, bucket, key)?;
        Ok(NodeRequest { key: Key::new(bucket, key).ok(), ..NodeRequest::new(method, path) })
    }

    /// Creates a request with a JSON body.
    pub(crate) fn json(method: Method, path: String, json: &Json) -> Result<NodeRequest, Error> {
        let mut request = NodeRequest::new(method, path).header(CONTENT_TYPE, "application/json")?;
        request.body = json.to_string().into();
        Ok(request)
    }

    pub(crate) fn is_write(&self) -> bool {
        self.method != Method::GET && self.method != Method::HEAD
    }

    /// Returns whether this is a write with a precondition.
    pub(crate) fn is_conditional(&self) -> bool {
        self.is_write() && [IF_MATCH, IF_NONE_MATCH].iter().any(|name| self.headers.contains_key(name))
    }

    pub(crate) fn header(mut self, name: HeaderName, value: &str) -> Result<NodeRequest, Error> {
        let value = HeaderValue::from_str(value).map_err(|_| {
            Error::argument(format!("{value:?} cannot be sent as {name}: use printable ASCII"))
        })?;
        self.headers.insert(name, value);
        Ok(self)
    }

    pub(crate) fn read(method: Method, bucket: &str, key: &[u8], read: &Read) -> Result<NodeRequest, Error> {
        let request = NodeRequest::for_key(method, bucket, key)?;
        let mut request = request.consistency(read.consistency.as_deref())?.explain(read.explain);
        if let Some(min) = &read.min {
            request = request.header(MIN, min.as_str())?;
        }
        Ok(request)
    }

    pub(crate) fn write(
        method: Method,
        bucket: &str,
        key: &[u8],
        write: &Write,
        body: Bytes,
    ) -> Result<NodeRequest, Error> {
        let consistency = with_scaled_timeout(write.consistency.clone(), body.len());
        let request = NodeRequest::for_key(method, bucket, key)?;
        let mut request = request.consistency(consistency.as_deref())?.explain(write.explain);
        let request_id = match write.request {
            Some(id) => id,
            None => fresh_request_id()?,
        };
        request = request.header(IDEMPOTENCY_KEY, &request_id.to_string())?;
        if let Some(context) = &write.context {
            request = request.header(CONTEXT, context.as_str())?;
            request.read_at = context.node.clone();
        }
        request = match &write.expect {
            None => request,
            Some(Expected::Absent) => request.header(IF_NONE_MATCH, "*")?,
            Some(Expected::Present) => request.header(IF_MATCH, "*")?,
            Some(Expected::Tag(etag)) => request.header(IF_MATCH, etag)?,
        };
        if let Some(buffered) = write.buffered {
            request = request.header(BUFFERED, if buffered { "true" } else { "false" })?;
        }
        if let Some(content_type) = &write.content_type {
            request = request.header(CONTENT_TYPE, content_type)?;
        }
        if let Some(ttl) = write.ttl_seconds {
            request = request.header(TTL, &ttl.to_string())?;
        }
        request.body = body;
        Ok(request)
    }

    /// Creates an addition to a counter. Without a request id, nodes cannot detect a retry.
    pub(crate) fn add(bucket: &str, key: &[u8], by: i64, write: &Write) -> Result<NodeRequest, Error> {
        let mut request = NodeRequest::write(Method::POST, bucket, key, write, Bytes::new())?;
        request.path = format!("{}?add={by}", request.path);
        if write.request.is_none() {
            request.headers.remove(IDEMPOTENCY_KEY);
            request.once = true;
        }
        Ok(request)
    }

    /// Adds metadata. Names must be valid in HTTP headers; a value is any text on one line.
    pub(crate) fn meta(mut self, meta: &BTreeMap<String, String>) -> Result<NodeRequest, Error> {
        for (name, value) in meta {
            let header = HeaderName::try_from(format!("{META_PREFIX}{name}")).map_err(|_| {
                Error::argument(format!(
                    "{name:?} cannot name metadata: use letters, digits, - and other signs of HTTP header names"
                ))
            })?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| {
                Error::argument(format!(
                    "the metadata {name} has an end of line or another control character"
                ))
            })?;
            self.headers.insert(header, value);
        }
        Ok(self)
    }

    pub(crate) fn with_long_poll(self, long_poll: Duration) -> Result<NodeRequest, Error> {
        NodeRequest { long_poll, ..self }
            .header(HeaderName::from_static("prefer"), &format!("wait={}", long_poll.as_secs()))
    }

    pub(crate) fn accept(self, media_type: &'static str) -> NodeRequest {
        let mut request = self;
        request.headers.insert(ACCEPT, HeaderValue::from_static(media_type));
        request
    }

    fn explain(mut self, explain: bool) -> NodeRequest {
        if explain {
            self.headers.insert(EXPLAIN, HeaderValue::from_static("1"));
        }
        self
    }

    pub(crate) fn consistency(mut self, consistency: Option<&str>) -> Result<NodeRequest, Error> {
        if let Some(text) = consistency {
            self.timeout = timeout_in(text);
            self = self.header(CONSISTENCY, text)?;
        }
        Ok(self)
    }
}

/// Returns `/v1/kv/{bucket}/{key}` or a similar path. A key of any bytes is percent-encoded.
pub(crate) fn key_path(prefix: &str, bucket: &str, key: &[u8]) -> Result<String, Error> {
    Key::new(bucket, key).map_err(|error| Error::argument(error.to_string()))?;
    Ok(format!("{prefix}/{bucket}/{}", percent_encode(key, ESCAPED)))
}

/// Moves the key of a [`key_path`] into the query string if the key has slashes or consists only of dots. A proxy might decode and
/// normalize such a key if it stayed in the path.
pub(crate) fn target(path: &str) -> String {
    let (key_path, query) = path.split_once('?').unwrap_or((path, ""));
    let is_dots = |key: &str| !key.is_empty() && key.split("%2E").all(str::is_empty);
    match key_path.rsplit_once('/') {
        Some((bucket, key)) if is_dots(key) || key.contains("%2F") || key.contains("%5C") => {
            format!("{bucket}?key={key}{}{query}", if query.is_empty() { "" } else { "&" })
        }
        _ => path.to_owned(),
    }
}

/// Returns a path that ends with a bucket's name.
pub(crate) fn bucket_path(prefix: &str, bucket: &str) -> Result<String, Error> {
    gramme_core::id::check_bucket(bucket).map_err(|error| Error::argument(error.to_string()))?;
    Ok(format!("{prefix}/{bucket}"))
}

/// Encodes any bytes as a part of a path or query.
pub(crate) fn encoded(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string()
}

pub(crate) fn fresh_request_id() -> Result<RequestId, Error> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|e| {
        Error::argument(format!("no request id could be made: the system gives no randomness ({e})"))
    })?;
    Ok(RequestId(u128::from_be_bytes(bytes)))
}

/// Adds a longer timeout for a large value, unless the caller has set one. Every node that stores the value has to
/// receive, hash and sync it, and for a large value that takes longer than the usual deadline allows.
fn with_scaled_timeout(consistency: Option<String>, bytes: usize) -> Option<String> {
    let text = consistency.as_deref().unwrap_or_default();
    if bytes <= VALUE_BYTES_DEFAULT_MAX || text.contains("timeout") {
        return consistency;
    }
    let ms = REQUEST_MS + bytes as u64 * 1000 / LARGE_BYTES_PER_S;
    let timeout = format!("timeout={}ms", ms.min(REQUEST_MS_MAX));
    Some(if text.trim().is_empty() { timeout } else { format!("{text}; {timeout}") })
}

/// Parses the server-side timeout from a consistency string, so that the client waits at least as long. Invalid strings are left for the
/// server to refuse.
fn timeout_in(consistency: &str) -> Option<Duration> {
    let value = consistency.split(';').find_map(|part| part.trim().strip_prefix("timeout="))?.trim();
    let (number, unit_ms) = match value.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (value.strip_suffix('s')?, 1000),
    };
    let ms = number.trim().parse::<u64>().ok()?.saturating_mul(unit_ms);
    Some(Duration::from_millis(ms.min(REQUEST_MS_MAX)))
}

/// The characters to percent-encode: all except RFC 3986's unreserved ones. The dot is encoded too, so that a key of "." or ".." is not
/// treated as a path segment.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');

/// The assumed write rate for a single large value, used to scale the timeout: a value of 16 MiB gets 4 s more.
const LARGE_BYTES_PER_S: u64 = 4 << 20;

pub(crate) const KV: &str = "/v1/kv";
pub(crate) const CONTEXT: HeaderName = HeaderName::from_static("gramme-context");
pub(crate) const BUFFERED: HeaderName = HeaderName::from_static("gramme-buffered");
pub(crate) const CONSISTENCY: HeaderName = HeaderName::from_static("gramme-consistency");
pub(crate) const EXPLAIN: HeaderName = HeaderName::from_static("gramme-explain");
pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
pub(crate) const MIN: HeaderName = HeaderName::from_static("gramme-min");
pub(crate) const RETRY: HeaderName = HeaderName::from_static("gramme-retry");
pub(crate) const TTL: HeaderName = HeaderName::from_static("gramme-ttl");
pub(crate) const ACKS: HeaderName = HeaderName::from_static("gramme-acks");
pub(crate) const NODE: HeaderName = HeaderName::from_static("gramme-node");
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("gramme-request-id");
pub(crate) const SIBLINGS_JSON: &str = "application/vnd.gramme.siblings+json";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_any_bytes_become_paths_that_no_proxy_rewrites() {
        for (key, path) in [
            (&b"plain-key_1~"[..], "/v1/kv/b/plain-key_1~"),
            (b"a/b c?d#e%", "/v1/kv/b/a%2Fb%20c%3Fd%23e%25"),
            (b"..", "/v1/kv/b/%2E%2E"),
            (b"\0\xff", "/v1/kv/b/%00%FF"),
        ] {
            assert_eq!(key_path("/v1/kv", "b", key).unwrap(), path);
        }
    }

    #[test]
    fn what_no_node_would_take_is_refused_before_it_is_sent() {
        assert!(key_path("/v1/kv", "b", b"").unwrap_err().to_string().contains("empty"));
        assert!(key_path("/v1/kv", "no/slash", b"k").unwrap_err().to_string().contains("bucket name"));
        let bad = Write { content_type: Some("text/plain\r\nx: y".into()), ..Write::default() };
        assert!(NodeRequest::write(Method::PUT, "b", b"k", &bad, Bytes::new()).is_err());
    }

    #[test]
    fn large_values_are_given_time_in_proportion_and_small_ones_what_is_usual() {
        let scaled = |text: Option<&str>, bytes| with_scaled_timeout(text.map(str::to_string), bytes);
        assert_eq!(scaled(None, 1 << 20), None);
        assert_eq!(scaled(Some("w=all"), 10), Some("w=all".to_string()));
        assert_eq!(scaled(None, 16 << 20), Some("timeout=5000ms".to_string()));
        assert_eq!(scaled(Some("w=all"), 2 << 20), Some("w=all; timeout=1500ms".to_string()));
        assert_eq!(scaled(Some("timeout=1s"), 16 << 20), Some("timeout=1s".to_string()));
    }

    #[test]
    fn a_granted_timeout_is_read_from_the_consistency() {
        assert_eq!(timeout_in("r=all; timeout=2s"), Some(Duration::from_secs(2)));
        assert_eq!(timeout_in("timeout=300ms;w=1"), Some(Duration::from_millis(300)));
        assert_eq!(timeout_in("timeout=99999s"), Some(Duration::from_millis(REQUEST_MS_MAX)));
        assert_eq!(timeout_in("r=2"), None);
        assert_eq!(timeout_in("timeout=soon"), None);
    }
}
