//! Lists a bucket's keys as a stream that survives the loss of the sending node. Keys come in ring order, which is the same at every node.
//! If a stream breaks, the client resumes after the last key at another node.
//!
//! Invariant: a list has each key once. A list that cannot be finished ends with an error, never silently.

use crate::error::{Error, Kind};
use crate::exact::{EXACT, LARGE_READ_MS};
use crate::exchange::Exchange;
use crate::lines::{IDLE_TIMEOUT, Line, Stream, read_problem};
use crate::problem::Problem;
use crate::request::{NodeRequest, bucket_path, encoded};
use crate::value::{ContextToken, Sibling, key_in, sibling};
use bytes::Bytes;
use gramme_core::Outcome;
use gramme_core::limits::REQUEST_MS_MAX;
use hyper::{Method, StatusCode};
use serde_json::Value as Json;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The options for listing a bucket's keys.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// Lists only keys that start with this prefix.
    pub prefix: Bytes,
    /// Starts after this key, in ring order. To resume an earlier list, give its last key.
    pub after: Option<Bytes>,
    /// Whether to include values.
    pub values: bool,
}

/// A key in a list.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The key within its bucket.
    pub key: Bytes,
    /// How many values the key has. If there are several, they are siblings.
    pub siblings: u64,
    /// The values, if the caller asked for them.
    pub values: Vec<Sibling>,
    /// The context for the next write of the key, if the caller asked for values.
    pub context: Option<ContextToken>,
    /// The line as the node sent it.
    pub line: Bytes,
}

/// A list that the caller reads key by key.
pub struct List {
    exchange: Arc<Exchange>,
    path: String,
    after: Option<Bytes>,
    stream: Option<Stream>,
    /// The number of consecutive attempts that returned no key.
    barren: usize,
    broken: Vec<String>,
    resumed: u64,
    finished: bool,
    /// Whether to request the exact form.
    exact: bool,
}

impl List {
    pub(crate) fn new(exchange: Arc<Exchange>, bucket: &str, listing: Listing) -> Result<List, Error> {
        let mut path = format!("{}?values={}", bucket_path("/v1/kv", bucket)?, u8::from(listing.values));
        if !listing.prefix.is_empty() {
            path.push_str(&format!("&prefix={}", encoded(&listing.prefix)));
        }
        Ok(List {
            exchange,
            path,
            after: listing.after,
            stream: None,
            barren: 0,
            broken: Vec::new(),
            resumed: 0,
            finished: false,
            exact: false,
        })
    }

    pub(crate) fn exact(self) -> List {
        List { exact: true, ..self }
    }

    /// Lists the ordinary values under a strict bucket's name, instead of its keys; see docs/strict.md. Call it before [`List::next`].
    #[must_use]
    pub fn hidden(self) -> List {
        List { path: format!("{}&hidden=1", self.path), ..self }
    }

    /// Lists the keys as they are in a snapshot; see [`Client::take_snapshot`](crate::Client::take_snapshot). Call it before [`List::next`].
    #[must_use]
    pub fn in_snapshot(self, id: u64) -> List {
        List { path: format!("{}&snapshot={id:016x}", self.path), ..self }
    }

    /// Returns how often the stream broke and continued at another node.
    pub fn resumed(&self) -> u64 {
        self.resumed
    }

    /// Returns the next key, or `None` after the last. An error ends the list; to resume, start a new one with [`Listing::after`].
    pub async fn next(&mut self) -> Result<Option<Entry>, Error> {
        let idle_timeout = if self.exact { Duration::from_millis(LARGE_READ_MS) } else { IDLE_TIMEOUT };
        while !self.finished {
            let mut stream = match self.stream.take() {
                Some(stream) => stream,
                None => self.open().await?,
            };
            match stream.line(idle_timeout * self.exchange.timeout_factor).await {
                Line::Whole(line) if line.is_empty() => self.stream = Some(stream),
                Line::Whole(line) => match parse_line(&stream.node, line, !self.exact)? {
                    Ok(entry) => {
                        self.after = Some(entry.key.clone());
                        self.barren = 0;
                        self.stream = Some(stream);
                        return Ok(Some(entry));
                    }
                    Err(problem) if problem.retryable => self.record_break(stream.node, problem.detail)?,
                    Err(problem) => return Err(self.end(Kind::Refused, problem.detail)),
                },
                Line::End => self.finished = true,
                Line::Broken(reason) => self.record_break(stream.node, reason)?,
            }
        }
        Ok(None)
    }

    /// Opens the stream at the first node that accepts the request.
    async fn open(&mut self) -> Result<Stream, Error> {
        let mut path = self.path.clone();
        if let Some(after) = &self.after {
            path.push_str(&format!("&after={}", encoded(after)));
        }
        let mut request = NodeRequest::new(Method::GET, path);
        if self.exact {
            request = request.header(EXACT, "1")?.consistency(Some(&format!("timeout={LARGE_READ_MS}ms")))?;
            // The first page may have a large collection, which the node fetches before it responds.
            request.timeout = Some(Duration::from_millis(REQUEST_MS_MAX));
        }
        loop {
            let order = self.exchange.nodes().order(Instant::now(), &[]);
            for node in order {
                match self.exchange.open(&node, &request).await {
                    Err(reason) => self.broken.push(format!("{node}: {reason}")),
                    Ok(response) if response.status.is_success() => {
                        return Ok(Stream::new(node, response));
                    }
                    Ok(response) => {
                        let problem = read_problem(response).await;
                        if !problem.retryable {
                            return Err(self.end(Kind::Refused, problem.detail));
                        }
                        self.broken.push(format!("{node}: {}", problem.detail));
                    }
                }
            }
            self.barren += 1;
            if self.barren >= FAILED_ATTEMPTS_MAX {
                return Err(self.give_up());
            }
        }
    }

    fn record_break(&mut self, node: String, reason: String) -> Result<(), Error> {
        self.exchange.nodes().failed(&node, Instant::now());
        self.broken.push(format!("{node}: {reason}"));
        self.barren += 1;
        self.resumed += 1;
        if self.barren >= FAILED_ATTEMPTS_MAX { Err(self.give_up()) } else { Ok(()) }
    }

    fn give_up(&mut self) -> Error {
        let last = self.broken.split_off(self.broken.len().saturating_sub(FAILED_ATTEMPTS_MAX));
        self.end(Kind::Unavailable, format!("the list could not be finished ({})", last.join("; ")))
    }

    fn end(&mut self, kind: Kind, detail: String) -> Error {
        self.finished = true;
        Error::new(kind, detail, Outcome::NotApplied, None)
    }
}

/// Parses a line: either a key, or the problem that ends the stream.
fn parse_line(node: &str, line: Bytes, with_values: bool) -> Result<Result<Entry, Problem>, Error> {
    let json: Json = serde_json::from_slice(&line).map_err(|e| Error::not_understood(node, e))?;
    if let Some(problem) = json.get("problem") {
        return Ok(Err(Problem::from_json(StatusCode::SERVICE_UNAVAILABLE, problem)));
    }
    let entry = || {
        let values = json["values"]
            .as_array()
            .filter(|_| with_values)
            .into_iter()
            .flatten()
            .map(sibling)
            .collect::<Option<_>>()?;
        Some(Entry {
            key: key_in(&json)?,
            siblings: json["siblings"].as_u64()?,
            values,
            context: json["context"].as_str().map(ContextToken::new),
            line: line.clone(),
        })
    };
    Ok(Ok(entry().ok_or_else(|| Error::not_understood(node, "a line of the list is no key"))?))
}

/// The client gives up after this many consecutive attempts that return no key.
const FAILED_ATTEMPTS_MAX: usize = 4;
