//! Asks what the clients of the cluster are doing; see docs/http-operators.md.

use crate::client::Client;
use crate::error::{Error, Kind};
use crate::lines::{IDLE_TIMEOUT, Line, Stream, read_problem};
use crate::request::{NodeRequest, encoded};
use gramme_api::activity::MonitorLine;
use gramme_core::Outcome;
use hyper::Method;
use serde_json::Value as Json;
use std::time::{Duration, Instant};

/// The names and values of query parameters.
type Parameters<'p> = [(&'p str, Vec<u8>)];

impl Client {
    /// Returns the buckets, users, clients or keys with the most requests, bytes or time.
    pub async fn top(&self, parameters: &Parameters<'_>) -> Result<Json, Error> {
        self.json(&question("top", parameters)).await
    }

    /// Returns the slowest requests.
    pub async fn slow_requests(&self, parameters: &Parameters<'_>) -> Result<Json, Error> {
        self.json(&question("slow", parameters)).await
    }

    /// Returns the latest flushes, and deletes in buckets with `audit=deletes`.
    pub async fn deletes(&self, parameters: &Parameters<'_>) -> Result<Json, Error> {
        self.json(&question("deletes", parameters)).await
    }

    /// Returns each node's settings that change without a restart.
    pub async fn settings(&self) -> Result<Json, Error> {
        self.json(&question("settings", &[])).await
    }

    /// Changes such settings on all running nodes, until they stop.
    pub async fn change_settings(&self, settings: &Json) -> Result<Json, Error> {
        let mut request = NodeRequest::json(Method::PUT, "/v1/cluster/settings".to_owned(), settings)?;
        request.timeout = Some(ANSWERS_TIMEOUT);
        self.json(&request).await
    }

    /// Follows the requests of all nodes, through the first node that answers.
    pub async fn monitor(&self, parameters: &Parameters<'_>) -> Result<Monitor, Error> {
        let (request, mut failures) = (question("monitor", parameters), Vec::new());
        let nodes = self.exchange.nodes().order(Instant::now(), &[]);
        for node in nodes {
            match self.exchange.open(&node, &request).await {
                Ok(response) if response.status.is_success() => {
                    let idle_timeout = IDLE_TIMEOUT * self.exchange.timeout_factor;
                    return Ok(Monitor { stream: Stream::new(node, response), idle_timeout });
                }
                Ok(response) => return Err(ended(Kind::Refused, read_problem(response).await.detail)),
                Err(reason) => failures.push(format!("{node}: {reason}")),
            }
        }
        Err(ended(Kind::Unreachable, format!("no node answers ({})", failures.join("; "))))
    }
}

/// A stream of requests. It does not continue at another node, since the requests in between would be missing.
pub struct Monitor {
    stream: Stream,
    idle_timeout: Duration,
}

impl Monitor {
    /// Returns the next line. A node that ends the stream gives its reason as an error.
    pub async fn next(&mut self) -> Result<MonitorLine, Error> {
        let reason = match self.stream.line(self.idle_timeout).await {
            Line::Whole(line) => {
                return match serde_json::from_slice(&line)
                    .map_err(|error| Error::not_understood(&self.stream.node, error))?
                {
                    MonitorLine::Problem { problem } => Err(ended(Kind::Refused, problem.detail)),
                    line => Ok(line),
                };
            }
            Line::End => "the stream broke off".to_owned(),
            Line::Broken(reason) => reason,
        };
        Err(ended(Kind::Unavailable, format!("{}: {reason}", self.stream.node)))
    }
}

fn ended(kind: Kind, detail: String) -> Error {
    Error::new(kind, detail, Outcome::NotApplied, None)
}

fn question(name: &str, parameters: &Parameters<'_>) -> NodeRequest {
    let query =
        Vec::from_iter(parameters.iter().map(|(name, value)| format!("{name}={}", encoded(value)))).join("&");
    let path = format!("/v1/cluster/{name}?{query}");
    let mut request = NodeRequest::new(Method::GET, path.trim_end_matches('?').to_owned());
    request.timeout = Some(ANSWERS_TIMEOUT);
    request
}

/// A node waits two seconds for the others.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(8);
