//! Reads a node's HTTP response.

use crate::timeouts::{RESPONSE_SLACK_MS, transfer_time};
use crate::trust;
use bytes::{Bytes, BytesMut};
use gramme_core::limits::VALUE_BYTES_MAX;
use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body, Incoming};
use hyper::header::HeaderMap;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A response with its complete body.
#[derive(Debug)]
pub(crate) struct NodeResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    pub(crate) node: String,
    /// Whether an earlier attempt of the same call was lost or could not be served.
    pub(crate) retried: bool,
}

/// A response whose body has not been read yet.
pub(crate) struct StreamingResponse {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Incoming,
    pub(crate) node: String,
}

/// Reads the entire body, and rejects one that is longer than any node would send. The time limit is `deadline`, plus the transfer time for
/// a body of this length.
pub(crate) async fn read_body(
    response: StreamingResponse,
    deadline: Instant,
) -> Result<NodeResponse, String> {
    let StreamingResponse { status, headers, mut body, node } = response;
    let expected = body.size_hint().lower();
    if expected > RESPONSE_BYTES_MAX {
        return Err(format!("an answer of {expected} bytes is larger than any that a node gives"));
    }
    let remaining = deadline.saturating_duration_since(Instant::now()) + transfer_time(expected as usize);
    let read = timeout(remaining.max(Duration::from_millis(RESPONSE_SLACK_MS)), async {
        let mut bytes = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| format!("the connection broke: {}", root_cause(&e)))?;
            if let Ok(part) = frame.into_data() {
                // Avoids a copy if the body came in one frame.
                if bytes.is_empty() && body.is_end_stream() {
                    return Ok(part);
                }
                if (bytes.len() + part.len()) as u64 > RESPONSE_BYTES_MAX {
                    return Err("the answer is larger than any that a node gives".to_string());
                }
                bytes.extend_from_slice(&part);
            }
        }
        Ok(bytes.freeze())
    });
    match read.await {
        Err(_) => Err("the answer stopped in its middle".to_string()),
        Ok(bytes) => Ok(NodeResponse { status, headers, body: bytes?, node, retried: false }),
    }
}

/// Returns the innermost cause, since it is the one that a person can act on.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    match cause.downcast_ref::<std::io::Error>() {
        Some(error) if error.kind() == std::io::ErrorKind::ConnectionRefused => {
            "connection refused".to_string()
        }
        Some(error) => trust::explain_error(error).unwrap_or_else(|| error.to_string()),
        None => cause.to_string(),
    }
}

/// The largest response that the client buffers: 100 siblings, or 4 values of the maximum size, as base64 with escapes.
const RESPONSE_BYTES_MAX: u64 = 8 * VALUE_BYTES_MAX as u64 + (64 << 20);
