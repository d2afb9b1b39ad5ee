//! A minimal HTTP client on a raw socket, which does not depend on any release, and the parser of the compatibility tables.

use crate::local::{FROZEN_RETRIES_MAX, LONG_TIMEOUT};
use std::io::{Read, Write};
use std::net::TcpStream;

/// An HTTP response.
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The headers, with names in lower case.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// Splits a compatibility table into its `request => expected` lines.
pub(crate) fn cases(table: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> {
    table.lines().filter(|line| !line.is_empty()).map(|line| line.split_once(" => ").unwrap())
}

/// Returns whether `text` contains `part`, ignoring whitespace, since JSON may be formatted in any way.
pub(crate) fn contains_ignoring_spaces(text: &str, part: &str) -> bool {
    let dense = |text: &str| text.split_whitespace().collect::<String>();
    dense(text).contains(&dense(part))
}

/// Sends a request. Retries while the node refuses it because it has just started, or was frozen on a busy machine.
pub(crate) fn send(address: &str, line: &str, headers: &[&str], body: &[u8]) -> Response {
    let timeout_header = format!("gramme-consistency: {LONG_TIMEOUT}");
    let mut headers = headers.to_vec();
    if line.contains("/v1/kv/") && !headers.iter().any(|header| header.starts_with("gramme-consistency")) {
        headers.push(&timeout_header);
    }
    for _ in 1..FROZEN_RETRIES_MAX {
        let response = send_once(address, line, &headers, body);
        if response.status != 503 || response.text().contains("maybe_applied") {
            return response;
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    send_once(address, line, &headers, body)
}

fn send_once(address: &str, line: &str, headers: &[&str], body: &[u8]) -> Response {
    let mut request = format!("{line} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n");
    for header in headers {
        request.push_str(&format!("{header}\r\n"));
    }
    request.push_str(&format!("content-length: {}\r\n\r\n", body.len()));
    let mut socket = TcpStream::connect(address).unwrap();
    socket.write_all(&[request.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).unwrap();
    parse_response(&response)
}

fn parse_response(response: &[u8]) -> Response {
    let end = response.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    let head = String::from_utf8_lossy(&response[..end]).into_owned();
    let mut lines = head.split("\r\n");
    let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
    let headers: Vec<(String, String)> = lines
        .map(|line| line.split_once(':').unwrap())
        .map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
        .collect();
    let mut body = response[end + 4..].to_vec();
    if headers.iter().any(|(name, value)| name == "transfer-encoding" && value == "chunked") {
        body = dechunk(&body);
    }
    Response { status, headers, body }
}

/// Decodes a body with chunked transfer encoding.
fn dechunk(mut chunks: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    loop {
        let end = chunks.windows(2).position(|two| two == b"\r\n").unwrap();
        let length = usize::from_str_radix(std::str::from_utf8(&chunks[..end]).unwrap(), 16).unwrap();
        if length == 0 {
            return body;
        }
        body.extend_from_slice(&chunks[end + 2..end + 2 + length]);
        chunks = &chunks[end + 4 + length..];
    }
}
