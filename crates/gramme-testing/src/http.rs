//! A minimal HTTP/1.1 client over blocking sockets, small enough to be obviously correct.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

pub struct HttpResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Returns a required header.
    #[track_caller]
    pub fn header(&self, name: &str) -> &str {
        self.find(name).unwrap_or_else(|| panic!("no header {name} in {:?}", self.headers))
    }

    /// Returns an optional header.
    pub fn find(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, v)| &**v)
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    /// Asserts the status, and returns the response for chaining.
    #[track_caller]
    pub fn is(self, status: u16) -> HttpResponse {
        assert_eq!(self.status, status, "{:?}\n{}", self.headers, self.text());
        self
    }

    /// Asserts a problem response with this status, and returns its `detail`.
    #[track_caller]
    pub fn problem(self, status: u16) -> String {
        let response = self.is(status);
        assert_eq!(response.header("content-type"), "application/problem+json");
        response.json()["detail"].as_str().expect("a problem has a detail").to_owned()
    }
}

/// Sends one request on a new connection.
pub fn http(at: SocketAddr, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> HttpResponse {
    try_http(at, method, path, headers, body).unwrap()
}

/// Like [`http`], but returns an error if the server is gone.
pub fn try_http(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<HttpResponse> {
    let socket = TcpStream::connect(at)?;
    socket.set_read_timeout(Some(crate::TIMEOUT))?;
    http_over(socket, method, path, headers, body)
}

/// Like [`try_http`], on an existing connection.
pub fn http_over(
    mut socket: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<HttpResponse> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nconnection: close\r\n");
    let host = headers.iter().all(|(name, _)| *name != "host").then_some(&("host", "localhost"));
    for (name, value) in headers.iter().chain(host) {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if !body.is_empty() || method == "PUT" {
        head.push_str(&format!("content-length: {}\r\n", body.len()));
    }
    head.push_str("\r\n");
    socket.write_all(head.as_bytes())?;
    socket.write_all(body)?;
    read_response(&mut BufReader::new(socket), method)
}

fn read_response(reader: &mut impl BufRead, method: &str) -> std::io::Result<HttpResponse> {
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|s| s.parse().ok());
    let status = status.ok_or_else(|| std::io::Error::other(format!("no status line: {line:?}")))?;
    let mut headers = Vec::new();
    loop {
        line.clear();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(':') else { break };
        headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let mut response = HttpResponse { status, headers, body: Vec::new() };
    if method == "HEAD" {
        return Ok(response);
    }
    if response.find("transfer-encoding") == Some("chunked") {
        loop {
            line.clear();
            reader.read_line(&mut line)?;
            let len = usize::from_str_radix(line.trim(), 16).map_err(std::io::Error::other)?;
            let mut chunk = vec![0; len + 2];
            reader.read_exact(&mut chunk)?;
            response.body.extend_from_slice(&chunk[..len]);
            if len == 0 {
                return Ok(response);
            }
        }
    }
    reader.read_to_end(&mut response.body)?;
    Ok(response)
}
