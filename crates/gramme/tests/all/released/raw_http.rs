//! Sends HTTP requests with a client that depends on no release.

use gramme_testing::{HttpResponse, http};

/// Sends a request, given as its first line and its header lines.
pub(crate) fn send(address: &str, line: &str, headers: &[&str], body: &[u8]) -> HttpResponse {
    let (method, path) = line.split_once(' ').unwrap();
    let headers: Vec<_> = headers.iter().map(|header| header.split_once(": ").unwrap()).collect();
    http(address.parse().unwrap(), method, path, &headers, body)
}
