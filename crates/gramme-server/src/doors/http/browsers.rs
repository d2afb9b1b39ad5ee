//! Adapts responses to browsers: text is displayed rather than downloaded, and a stored page cannot act on behalf of the person who opens
//! it.
//!
//! Invariant: no stored value runs as a script. Values share their origin with the dashboard, which holds a token.

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Response, header};

/// Whether the request is a browser's page navigation. Scripts and other programs do not ask for HTML.
pub(super) fn is_navigation(headers: &HeaderMap) -> bool {
    let mut accept = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    accept.any(|value| value.contains("text/html"))
}

/// Makes a browser display listings and metrics instead of downloading them.
pub(super) fn show(response: &mut Response<Body>) {
    let headers = response.headers_mut();
    let media = headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    if DOWNLOADED.iter().any(|saved| media.starts_with(saved.as_bytes())) {
        headers.insert(header::CONTENT_TYPE, PLAIN_TEXT);
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
    }
}

/// Makes a browser display a text value that has only a generic content type, such as one stored by `curl -d`.
pub(super) fn show_value(headers: &mut HeaderMap, value: &[u8]) {
    let media = headers.get(header::CONTENT_TYPE).map_or(&b""[..], |value| value.as_bytes());
    if UNTYPED.iter().any(|untyped| untyped.as_bytes() == media) && is_text(value) {
        headers.insert(header::CONTENT_TYPE, PLAIN_TEXT);
    }
}

/// Disables scripts and content sniffing for a response that contains user data.
pub(super) fn sandbox(headers: &mut HeaderMap) {
    headers.insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; script-src 'none'"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFF);
}

fn is_text(value: &[u8]) -> bool {
    let is_control = |byte: &u8| *byte < b' ' && !b"\t\n\r".contains(byte);
    std::str::from_utf8(value).is_ok() && !value.iter().any(is_control)
}

/// Text types that browsers download instead of displaying.
const DOWNLOADED: [&str; 2] = ["application/x-ndjson", "application/openmetrics-text"];
/// The types that clients send when the user specifies none.
const UNTYPED: [&str; 2] = ["application/octet-stream", "application/x-www-form-urlencoded"];
const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");
const NO_SNIFF: HeaderValue = HeaderValue::from_static("nosniff");
