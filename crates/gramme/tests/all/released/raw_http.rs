//! Parses the compatibility tables, and sends their requests with a client that depends on no release.

use gramme_testing::{HttpResponse, http};

/// Splits a compatibility table into its `request => expected` lines.
pub(crate) fn cases(table: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    table.lines().filter(|line| !line.is_empty()).map(|line| line.split_once(" => ").unwrap())
}

/// Returns whether `text` contains `part`, ignoring whitespace, since JSON may be formatted in any way.
pub(crate) fn contains_ignoring_spaces(text: &str, part: &str) -> bool {
    let dense = |text: &str| text.split_whitespace().collect::<String>();
    dense(text).contains(&dense(part))
}

/// Sends a request, given as its first line and its header lines.
pub(crate) fn send(address: &str, line: &str, headers: &[&str], body: &[u8]) -> HttpResponse {
    let (method, path) = line.split_once(' ').unwrap();
    let headers: Vec<_> = headers.iter().map(|header| header.split_once(": ").unwrap()).collect();
    http(address.parse().unwrap(), method, path, &headers, body)
}
