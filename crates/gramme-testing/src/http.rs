//! Minimal HTTP/1.1 and RESP clients over blocking sockets, small enough to be obviously correct.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

pub(crate) struct HttpResponse {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Returns a required header.
    #[track_caller]
    pub(crate) fn header(&self, name: &str) -> &str {
        self.find(name).unwrap_or_else(|| panic!("no header {name} in {:?}", self.headers))
    }

    /// Returns an optional header.
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(n, _)| n == name).map(|(_, v)| &**v)
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|e| panic!("{e}: {}", self.text()))
    }

    /// Asserts the status, and returns the response for chaining.
    #[track_caller]
    pub(crate) fn is(self, status: u16) -> HttpResponse {
        assert_eq!(self.status, status, "{:?}\n{}", self.headers, self.text());
        self
    }

    /// Asserts a problem response with this status, and returns its `detail`.
    #[track_caller]
    pub(crate) fn problem(self, status: u16) -> String {
        let response = self.is(status);
        assert_eq!(response.header("content-type"), "application/problem+json");
        response.json()["detail"].as_str().expect("a problem has a detail").to_owned()
    }
}

/// Sends one request on a new connection.
pub(crate) fn http(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> HttpResponse {
    try_http(at, method, path, headers, body).unwrap()
}

/// Like [`http`], but returns an error if the server is gone.
pub(crate) fn try_http(
    at: SocketAddr,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<HttpResponse> {
    let socket = TcpStream::connect(at)?;
    socket.set_read_timeout(Some(Duration::from_secs(30)))?;
    http_over(socket, method, path, headers, body)
}

/// Like [`try_http`], on an existing connection.
pub(crate) fn http_over(
    mut socket: impl Read + Write,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> std::io::Result<HttpResponse> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n");
    for (name, value) in headers {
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

/// Whether a node refused a command because its machine was briefly overloaded.
pub(crate) fn is_frozen(reply: &str) -> bool {
    reply.starts_with("-TRYAGAIN this node was frozen")
}

/// A RESP client that renders replies as text, with aggregates in square brackets.
pub(crate) struct Redis<S = TcpStream> {
    reader: BufReader<S>,
}

impl Redis {
    pub(crate) fn connect(at: SocketAddr) -> Redis {
        let socket = TcpStream::connect(at).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        Redis::over(socket)
    }
}

impl<S: Read + Write> Redis<S> {
    /// Uses an existing connection.
    pub(crate) fn over(socket: S) -> Redis<S> {
        Redis { reader: BufReader::new(socket) }
    }

    /// Sends raw bytes.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        self.reader.get_mut().write_all(bytes).unwrap();
    }

    /// Sends a command whose arguments are separated by spaces, and returns its reply.
    pub(crate) fn call(&mut self, command: &str) -> String {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
        let mut reply = self.call_raw(&words);
        // Retries like [`crate::cluster::Cluster::request`], except for EXEC, whose queued commands are gone.
        while is_frozen(&reply) && command != "EXEC" {
            std::thread::sleep(Duration::from_millis(5));
            reply = self.call_raw(&words);
        }
        reply
    }

    pub(crate) fn call_raw(&mut self, words: &[&[u8]]) -> String {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        self.send(&bytes);
        self.read_reply()
    }

    /// Returns the next reply, or `(closed)` once the server has disconnected.
    pub(crate) fn read_reply(&mut self) -> String {
        let mut line = String::new();
        if self.reader.read_line(&mut line).unwrap_or(0) == 0 {
            return "(closed)".into();
        }
        let line = line.trim_end().to_owned();
        let (kind, rest) = line.split_at(1);
        match kind {
            "$" | "=" if rest == "-1" => "(nil)".into(),
            "$" | "=" => {
                let mut bytes = vec![0; rest.parse::<usize>().unwrap() + 2];
                self.reader.read_exact(&mut bytes).unwrap();
                String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into_owned()
            }
            "*" if rest == "-1" => "(nil)".into(),
            "_" => "(nil)".into(),
            "*" | "~" | ">" | "%" => {
                let count: usize = rest.parse().unwrap();
                let count = if kind == "%" { count * 2 } else { count };
                let parts: Vec<String> = (0..count).map(|_| self.read_reply()).collect();
                format!("[{}]", parts.join(" "))
            }
            _ => line,
        }
    }
}
