//! Sends a call to the nodes, in at most two attempts. An attempt ends in one of three ways:
//!
//! - *Not sent*: there was no connection. The client tries the next node, and the attempt does not count.
//! - *Lost*: the request was sent, but no complete response arrived. A write may have been applied.
//! - *Answered*: a response arrived. The attempt does not count if the response says that the node serves no clients, because it is
//!   stopping, has left the cluster or has only asked to join.
//!
//! If a node is silent for too long, the client hedges: it also sends the request to a second node. It keeps waiting for the first, which
//! may only be slow, and uses whichever response arrives first.
//!
//! Invariant: a second attempt carries the same request id, and `Gramme-Retry: 1` if the first may have been applied. A call fails with
//! `maybe_applied` if any of its attempts may have been applied.

use crate::address::{self, Scheme};
use crate::error::{Error, Kind};
use crate::nodes::Nodes;
use crate::problem::{Problem, is_transient, needs_member};
use crate::request::{NODE, NodeRequest, RETRY};
use crate::response::{NodeResponse, StreamingResponse, read_body, root_cause};
use crate::ring::Ring;
use crate::settings::Settings;
use crate::timeouts::{attempt_timeout, hedge_delay};
use crate::value::text;
use bytes::Bytes;
use gramme_core::Outcome;
use gramme_core::limits::CLIENT_ATTEMPT_MS;
use http_body_util::Full;
use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client as Http;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A client's connection pool, and what it knows about the nodes.
pub(crate) struct Exchange {
    http: Http<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<HeaderValue>,
    nodes: Mutex<Nodes>,
    ring: Mutex<Ring>,
    pub(crate) settings: Settings,
    /// The scheme for addresses that have none, such as those that nodes advertise.
    scheme: Scheme,
    /// The nodes that the caller gave.
    named: Vec<String>,
    /// Multiplies the timeout of each attempt.
    pub(crate) timeout_factor: u32,
    /// The caller's timeout for each call, if any.
    limit: Option<Duration>,
}

pub(crate) enum AttemptResult {
    NotSent(String),
    Lost(String),
    Answered(NodeResponse),
}

/// Counts a request as in flight until dropped, which also covers cancelled calls.
struct InFlight<'a> {
    exchange: &'a Exchange,
    node: &'a str,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.exchange.nodes().request_ended(self.node);
    }
}

type CallResult = Result<NodeResponse, Error>;

/// An attempt in progress.
struct Attempt<'a> {
    node: String,
    running: Pin<Box<dyn Future<Output = AttemptResult> + Send + 'a>>,
}

/// The state of a call in progress.
#[derive(Default)]
struct CallState {
    attempts_max: usize,
    /// The attempts that reached a node, or are on their way to one.
    reached: usize,
    /// Whether an attempt may have applied the write.
    doubt: bool,
    /// Each node that failed, with the reason.
    met: Vec<String>,
}

impl CallState {
    fn error(self, request: &NodeRequest, unserved: Option<NodeResponse>) -> Error {
        let outcome = if self.doubt { Outcome::MaybeApplied } else { Outcome::NotApplied };
        let is_unreachable = self.reached == 0 && unserved.is_none();
        let kind = if is_unreachable { Kind::Unreachable } else { Kind::Unavailable };
        let status = unserved.map(|response| response.status);
        Error::new(kind, error_message(kind, outcome, request, &self.met), outcome, status)
    }
}

/// Waits for the first of several attempts to end, and removes it from the list.
async fn race(running: &mut Vec<Attempt<'_>>) -> (String, AttemptResult) {
    let (at, result) = poll_fn(|context| {
        for (at, attempt) in running.iter_mut().enumerate() {
            if let Poll::Ready(result) = attempt.running.as_mut().poll(context) {
                return Poll::Ready((at, result));
            }
        }
        Poll::Pending
    })
    .await;
    (running.swap_remove(at).node, result)
}

impl Exchange {
    pub(crate) fn new(
        nodes: Nodes,
        ring: Ring,
        token: Option<&str>,
        scheme: Scheme,
        tls: ClientConfig,
        limit: Option<Duration>,
    ) -> Result<Exchange, Error> {
        let authorization = token.map(|token| {
            let mut value = HeaderValue::from_str(&format!("Bearer {token}")).map_err(|_| {
                Error::argument("the token has characters that cannot be sent: use printable ASCII")
            })?;
            value.set_sensitive(true);
            Ok(value)
        });
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.enforce_http(false);
        connector.set_connect_timeout(Some(Duration::from_millis(CLIENT_ATTEMPT_MS)));
        let http = Http::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_CONNECTION)
            .build(HttpsConnector::from((connector, tls)));
        let authorization = authorization.transpose()?;
        let named = nodes.all();
        let nodes = nodes.with_jitter(getrandom::u64().unwrap_or_default());
        let (nodes, ring, settings) = (Mutex::new(nodes), Mutex::new(ring), Settings::default());
        Ok(Exchange { http, authorization, nodes, ring, settings, scheme, named, timeout_factor: 1, limit })
    }

    /// Returns a node's address in the form that [`Nodes`] uses.
    pub(crate) fn base_url(&self, node: &str) -> Result<String, Error> {
        address::advertised_url(node, self.scheme, &self.named)
    }

    pub(crate) fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    pub(crate) fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Makes the call, with at most two attempts that reach a node. The future is boxed so that it is compiled with
    /// this crate, and not again with each program that uses the client.
    pub(crate) fn call<'a>(
        self: &'a Arc<Self>,
        request: &'a NodeRequest,
    ) -> Pin<Box<dyn Future<Output = CallResult> + Send + 'a>> {
        Box::pin(self.attempts(request))
    }

    async fn attempts(self: &Arc<Self>, request: &NodeRequest) -> CallResult {
        if request.key.is_some() {
            self.refresh_ring_if_due();
        }
        let homes = self.homes(request);
        let (order, may_retry) = {
            let mut nodes = self.nodes();
            (nodes.order(Instant::now(), &homes), nodes.reserve_retry())
        };
        let attempts_max = if may_retry { ATTEMPTS_MAX } else { 1 };
        let mut state = CallState { attempts_max, doubt: request.retry, ..CallState::default() };
        let run = self.run(request, order, &mut state);
        let result = match self.limit {
            None => run.await,
            Some(limit) => match timeout(limit.saturating_add(request.long_poll), run).await {
                Ok(result) => result,
                Err(_) => {
                    state.doubt |= request.is_write() && state.reached > 0;
                    state.met.push(format!(
                        "no answer within the {} ms that the caller allows",
                        limit.as_millis()
                    ));
                    Err(None)
                }
            },
        };
        if may_retry && state.reached < ATTEMPTS_MAX {
            self.nodes().return_retry();
        }
        result.map_err(|unserved| state.error(request, unserved))
    }

    /// Returns the addresses of the key's homes in the order in which to try them, or none if they are unknown.
    fn homes(&self, request: &NodeRequest) -> Vec<String> {
        let Some(key) = &request.key else { return Vec::new() };
        let (mut homes, read_at) = {
            let ring = self.ring();
            let read_at = request.read_at.as_ref().and_then(|id| ring.address_of(id)).map(str::to_string);
            (ring.homes(key), read_at)
        };
        // Keeps the ring's order, because the first home checks all preconditions.
        if request.is_conditional() {
            return homes;
        }
        match homes.iter().position(|home| Some(home) == read_at.as_ref()) {
            Some(at) => homes.swap(0, at),
            None => self.nodes().choose(&mut homes, Instant::now(), getrandom::u64().unwrap_or_default()),
        }
        homes
    }

    /// Tries the nodes in `order`. The error is the last response of a node that could not serve the call, if any.
    async fn run(
        &self,
        request: &NodeRequest,
        order: Vec<String>,
        state: &mut CallState,
    ) -> Result<NodeResponse, Option<NodeResponse>> {
        let mut order = order.into_iter().peekable();
        let mut running: Vec<Attempt<'_>> = Vec::new();
        let mut unserved = None;
        loop {
            let may_repeat = !request.once || !state.doubt && running.is_empty();
            let another = may_repeat && state.reached < state.attempts_max && order.peek().is_some();
            let result = match (running.first(), another) {
                (None, false) => return Err(unserved),
                (None, true) => None,
                (Some(_), false) => Some(race(&mut running).await),
                (Some(_), true) => timeout(hedge_delay(request), race(&mut running)).await.ok(),
            };
            let Some((node, result)) = result else {
                if let Some(silent) = running.first() {
                    state.doubt |= request.is_write();
                    self.failed(&silent.node);
                }
                running.extend(order.next().map(|node| self.begin(node, request, state)));
                continue;
            };
            match result {
                AttemptResult::NotSent(reason) => {
                    state.reached -= 1;
                    state.met.push(format!("{node}: {reason}"));
                }
                AttemptResult::Lost(reason) => {
                    state.doubt |= request.is_write();
                    state.met.push(format!("{node}: {reason}"));
                }
                AttemptResult::Answered(mut response) => {
                    response.retried = state.reached > 1;
                    let is_for_another =
                        needs_member(&response) && (order.peek().is_some() || !running.is_empty());
                    if !is_transient(&response) && !is_for_another {
                        return Ok(response);
                    }
                    let problem = Problem::from_response(&response);
                    state.doubt |= request.is_write() && problem.outcome != Outcome::NotApplied;
                    if problem.serves_nobody() || is_for_another {
                        state.reached -= 1;
                    }
                    state.met.push(format!("{node}: {}", problem.detail));
                    unserved = Some(response);
                }
            }
        }
    }

    fn begin<'a>(&'a self, node: String, request: &'a NodeRequest, state: &mut CallState) -> Attempt<'a> {
        state.reached += 1;
        let (at, retry) = (node.clone(), state.doubt);
        Attempt {
            node,
            running: Box::pin(async move {
                self.attempt(&at, request, retry, attempt_timeout(request) * self.timeout_factor).await
            }),
        }
    }

    async fn attempt(&self, node: &str, request: &NodeRequest, retry: bool, wait: Duration) -> AttemptResult {
        let start = Instant::now();
        // A long poll says nothing about its node's load or latency.
        let is_load = request.long_poll.is_zero();
        let result = {
            let _in_flight = is_load.then(|| {
                self.nodes().request_started(node);
                InFlight { exchange: self, node }
            });
            self.attempt_once(node, request, retry, wait).await
        };
        match &result {
            AttemptResult::NotSent(_) | AttemptResult::Lost(_) => self.failed(node),
            // A node that is cut off from its peers responds at once that it cannot serve. Unless the client avoids that node, every call
            // would waste a retry on it.
            AttemptResult::Answered(response) if is_transient(response) => {
                self.nodes().failed(node, Instant::now());
                self.ring().mark_stale();
            }
            AttemptResult::Answered(response) => {
                self.nodes().succeeded(node);
                if request.key.is_some() && is_load {
                    self.nodes().record_latency(node, Instant::now(), start.elapsed());
                }
                if request.key.is_some()
                    && request.is_write()
                    && let Some(id) = text(&response.headers, NODE)
                {
                    self.ring().coordinated(node, &id);
                }
            }
        }
        result
    }

    /// Makes one attempt, without updating the node's statistics.
    pub(crate) async fn attempt_once(
        &self,
        node: &str,
        request: &NodeRequest,
        retry: bool,
        wait: Duration,
    ) -> AttemptResult {
        let start = Instant::now();
        match timeout(wait, self.send(node, request, retry)).await {
            Err(_) => AttemptResult::Lost(format!("no answer within {} ms", wait.as_millis())),
            Ok(Err(error)) if error.is_connect() => AttemptResult::NotSent(root_cause(&error)),
            Ok(Err(error)) => AttemptResult::Lost(format!("the connection broke: {}", root_cause(&error))),
            Ok(Ok(streaming)) => match read_body(streaming, start + wait).await {
                Ok(response) => AttemptResult::Answered(response),
                Err(reason) => AttemptResult::Lost(reason),
            },
        }
    }

    /// Records that a node was unreachable or did not respond.
    pub(crate) fn failed(&self, node: &str) {
        self.nodes().failed(node, Instant::now());
        self.ring().lost(node);
    }

    /// Returns the timeout for a call with a single attempt.
    fn single_attempt_timeout(&self, request: &NodeRequest) -> Duration {
        (attempt_timeout(request) * self.timeout_factor).min(self.limit.unwrap_or(Duration::MAX))
    }

    /// Sends a request to one specific node.
    pub(crate) async fn call_at(&self, node: &str, request: &NodeRequest) -> Result<NodeResponse, Error> {
        let (kind, reason) =
            match self.attempt(node, request, false, self.single_attempt_timeout(request)).await {
                AttemptResult::Answered(response) => return Ok(response),
                AttemptResult::NotSent(reason) => (Kind::Unreachable, reason),
                AttemptResult::Lost(reason) => (Kind::Unavailable, reason),
            };
        Err(Error::new(kind, format!("{node}: {reason}"), Outcome::NotApplied, None))
    }

    /// Makes one attempt at one node, and leaves the response's body for the caller to stream.
    pub(crate) async fn open(&self, node: &str, request: &NodeRequest) -> Result<StreamingResponse, String> {
        let wait = self.single_attempt_timeout(request);
        let result = match timeout(wait, self.send(node, request, false)).await {
            Err(_) => Err(format!("no answer within {} ms", wait.as_millis())),
            Ok(Err(error)) => Err(root_cause(&error)),
            Ok(Ok(response)) => Ok(response),
        };
        match &result {
            Ok(_) => self.nodes().succeeded(node),
            Err(_) => self.nodes().failed(node, Instant::now()),
        }
        result
    }

    async fn send(
        &self,
        node: &str,
        request: &NodeRequest,
        retry: bool,
    ) -> Result<StreamingResponse, hyper_util::client::legacy::Error> {
        let mut http_request = Request::new(Full::new(request.body.clone()));
        *http_request.method_mut() = request.method.clone();
        // Parsing cannot fail: the client's constructor has validated the node's address, and the path is percent-encoded.
        *http_request.uri_mut() = format!("{node}{}", crate::request::target(&request.path))
            .parse()
            .expect("a checked node and an encoded path");
        *http_request.headers_mut() = request.headers.clone();
        if let Some(authorization) = &self.authorization {
            http_request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if retry {
            http_request.headers_mut().insert(RETRY, HeaderValue::from_static("1"));
        }
        let (head, body) = self.http.request(http_request).await?.into_parts();
        Ok(StreamingResponse { status: head.status, headers: head.headers, body, node: node.to_string() })
    }
}

fn error_message(kind: Kind, outcome: Outcome, request: &NodeRequest, failures: &[String]) -> String {
    let what = match kind {
        Kind::Unreachable => "no node could be reached",
        _ => "no node could serve the request",
    };
    let consequence = match (request.is_write(), outcome) {
        (false, _) => "",
        (true, Outcome::NotApplied) => "; nothing was written",
        (true, _) => "; the write may exist and may surface later",
    };
    format!("{what} ({}){consequence}", failures.join("; "))
}

/// The maximum number of attempts per call that reach a node.
const ATTEMPTS_MAX: usize = 2;
/// How long a connection may be idle before the client closes it. Servers keep connections longer.
const IDLE_CONNECTION: Duration = Duration::from_secs(20);
