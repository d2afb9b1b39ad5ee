//! Reads a bucket's change feed (`docs/feed.md`). If a node fails, the feed continues at another, from the cursors that it has returned.

use crate::client::Client;
use crate::error::{Error, Kind};
use crate::exchange::Exchange;
use crate::lines::{IDLE_TIMEOUT, Line, Stream, read_problem};
use crate::problem::Problem;
use crate::request::{NodeRequest, bucket_path};
use crate::value::key_in;
use bytes::Bytes;
use gramme_api::feed::{FeedLine, FeedRequest, FeedStart};
use gramme_core::Outcome;
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// What a consumer applies, in order. `line` is the event as the node has sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants explain their fields")]
pub enum Event {
    /// The partition starts over: discard its saved cursor, and then its keys.
    Reset { partition: u16, line: Bytes },
    /// The key's latest state. The line has its values in the exact form, unless it is a `large` collection.
    Put { partition: u16, key: Bytes, large: bool, line: Bytes },
    /// The key has no value.
    Delete { partition: u16, key: Bytes, line: Bytes },
    /// Save this once all earlier events are applied.
    Cursor { partition: u16, cursor: String, caught_up: bool },
    /// Comes once a second: how many partitions have not caught up, and the age of the oldest change that they may lack.
    Status { behind: u64, lag: Duration },
}

/// A change feed that the caller reads event by event.
pub struct Feed {
    exchange: Arc<Exchange>,
    path: String,
    request: FeedRequest,
    stream: Option<Stream>,
    /// Why the attempts since the last cursor have failed.
    failures: Vec<String>,
    has_ended: bool,
}

impl Client {
    /// Opens the change feed of a bucket.
    pub fn feed(&self, bucket: &str, request: FeedRequest) -> Result<Feed, Error> {
        let (exchange, path) = (self.exchange.clone(), bucket_path("/v1/feed", bucket)?);
        Ok(Feed { exchange, path, request, stream: None, failures: Vec::new(), has_ended: false })
    }
}

impl Feed {
    /// Returns the next event, or `None` once a feed that does not follow has caught up. After the error `Unavailable`, the caller may
    /// call this again. No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<Option<Event>, Error> {
        while !self.has_ended {
            let Some(stream) = &mut self.stream else {
                self.open().await?;
                continue;
            };
            let (line, node) =
                (stream.line(IDLE_TIMEOUT * self.exchange.timeout_factor).await, stream.node.clone());
            match line {
                Line::Whole(line) => {
                    if let Some(event) = self.event(&node, line)? {
                        return Ok(Some(event));
                    }
                }
                Line::End => self.fail(&node, "the feed broke off")?,
                Line::Broken(reason) => self.fail(&node, &reason)?,
            }
        }
        Ok(None)
    }

    async fn open(&mut self) -> Result<(), Error> {
        let request = NodeRequest::json(Method::POST, self.path.clone(), &json!(self.request))?;
        let node =
            self.exchange.nodes().order(Instant::now(), &[]).into_iter().next().expect("a client has a node");
        match self.exchange.open(&node, &request).await {
            Ok(response) if response.status.is_success() => self.stream = Some(Stream::new(node, response)),
            Ok(response) => self.on_problem(&node, read_problem(response).await)?,
            Err(reason) => self.fail(&node, &reason)?,
        }
        Ok(())
    }

    fn event(&mut self, node: &str, line: Bytes) -> Result<Option<Event>, Error> {
        let parse = |error| Error::not_understood(node, error);
        let FeedLine { kind, partition, cursor, caught_up, large, behind, lag_ms } =
            serde_json::from_slice(&line).map_err(parse)?;
        let rest = || serde_json::from_slice::<Rest>(&line).map_err(parse);
        let key = || {
            let Rest { key, key_base64, .. } = rest()?;
            key_in(&json!({ "key": key, "key_base64": key_base64 }))
                .ok_or_else(|| Error::not_understood(node, "a change has no key"))
        };
        Ok(Some(match &*kind {
            "put" => Event::Put { partition, key: key()?, large, line },
            "delete" => Event::Delete { partition, key: key()?, line },
            "reset" => {
                // Until its first cursor, the partition must not skip any key.
                self.request.from = FeedStart::Start;
                self.request.cursors.remove(&partition);
                Event::Reset { partition, line }
            }
            "cursor" => {
                self.request.cursors.insert(partition, cursor.clone());
                self.failures.clear();
                Event::Cursor { partition, cursor, caught_up }
            }
            "status" => {
                // A consumer may outlive all the nodes that it began with, and make no other call.
                self.exchange.refresh_ring_if_due();
                Event::Status { behind, lag: Duration::from_millis(lag_ms) }
            }
            "problem" => {
                return self
                    .on_problem(node, Problem::from_json(StatusCode::SERVICE_UNAVAILABLE, &rest()?.problem))
                    .map(|()| None);
            }
            other => {
                self.has_ended = other == "end";
                return Ok(None);
            }
        }))
    }

    fn on_problem(&mut self, node: &str, problem: Problem) -> Result<(), Error> {
        self.stream = None;
        if problem.retryable {
            self.fail(node, &problem.detail)
        } else {
            Err(Error::new(Kind::Refused, problem.detail, Outcome::NotApplied, None))
        }
    }

    fn fail(&mut self, node: &str, reason: &str) -> Result<(), Error> {
        self.stream = None;
        self.exchange.nodes().failed(node, Instant::now());
        self.failures.push(format!("{node}: {reason}"));
        if self.failures.len() <= self.exchange.nodes().all().len().max(FAILED_ATTEMPTS_MAX) {
            return Ok(());
        }
        let detail = format!("the feed cannot continue ({})", std::mem::take(&mut self.failures).join("; "));
        Err(Error::new(Kind::Unavailable, detail, Outcome::NotApplied, None))
    }
}

/// The other fields of a line that the client needs.
#[derive(Deserialize)]
struct Rest {
    key: Option<String>,
    key_base64: Option<String>,
    #[serde(default)]
    problem: Json,
}

const FAILED_ATTEMPTS_MAX: usize = 3;
