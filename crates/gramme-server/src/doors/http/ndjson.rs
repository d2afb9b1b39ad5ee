//! Streams a response as JSON lines.

use super::browsers;
use axum::body::Body;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use std::convert::Infallible;

/// Each chunk consists of whole lines.
pub(super) fn response(chunks: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
    let mut response = Response::new(Body::from_stream(chunks.map(Ok::<_, Infallible>)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    browsers::sandbox(response.headers_mut());
    response
}
