//! Sends a call to the nodes, in at most two attempts. An attempt ends in one of three ways:
//!
//! - *Not sent*: there was no connection. The client tries the next node, and the attempt does not count.
//! - *Lost*: the request was sent, but no complete response arrived. A write may have been applied.
//! - *Answered*: a response arrived. If it says that the node serves no clients, because it is stopping, has left the cluster or has only
//!   asked to join, the attempt does not count either.
//!
//! If a node is silent for too long, the client hedges: it also sends the request to a second node, and keeps waiting for the first. The
//! first response wins, since a slow node may still beat one that hangs.
//!
//! Invariant: a second attempt carries the same request id, and `Gramme-Retry: 1` if the first may have been applied. A call fails with
//! `maybe_applied` if any of its attempts may have been applied.

use crate::address::{self, Scheme};
use crate::answer::{Answer, Opened, read_whole, root_cause};
use crate::error::{Error, Kind};
use crate::nodes::Nodes;
use crate::patience::{patience, wait};
use crate::problem::{Problem, is_transient};
use crate::request::{Ask, NODE, RETRY};
use crate::ring::Ring;
use crate::settings::Settings;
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
    /// The caller's timeout for each call, if any.
    limit: Option<Duration>,
}

pub(crate) enum Ended {
    NotSent(String),
    Lost(String),
    Answered(Answer),
}

/// Counts a request as in flight until dropped, which also covers cancelled calls.
struct Open<'a> {
    exchange: &'a Exchange,
    node: &'a str,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.exchange.nodes().ended(self.node);
    }
}

type Called = Result<Answer, Error>;

/// An attempt in progress.
struct Attempt<'a> {
    node: String,
    running: Pin<Box<dyn Future<Output = Ended> + Send + 'a>>,
}

/// The state of a call in progress.
#[derive(Default)]
struct Course {
    attempts_max: usize,
    /// The attempts that reached a node, or are on their way to one.
    reached: usize,
    /// Whether an attempt may have applied the write.
    doubt: bool,
    /// Each node that failed, with the reason.
    met: Vec<String>,
}

impl Course {
    fn error(self, ask: &Ask, unserved: Option<Answer>) -> Error {
        let outcome = if self.doubt { Outcome::MaybeApplied } else { Outcome::NotApplied };
        let is_silence = self.reached == 0 && unserved.is_none();
        let kind = if is_silence { Kind::Unreachable } else { Kind::Unavailable };
        let status = unserved.map(|answer| answer.status);
        Error::new(kind, sentence(kind, outcome, ask, &self.met), outcome, status)
    }
}

/// Waits for the first of several attempts to end, and removes it from the list.
async fn race(running: &mut Vec<Attempt<'_>>) -> (String, Ended) {
    let (at, ended) = poll_fn(|context| {
        for (at, attempt) in running.iter_mut().enumerate() {
            if let Poll::Ready(ended) = attempt.running.as_mut().poll(context) {
                return Poll::Ready((at, ended));
            }
        }
        Poll::Pending
    })
    .await;
    (running.swap_remove(at).node, ended)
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
        let (nodes, ring, settings) = (Mutex::new(nodes), Mutex::new(ring), Settings::default());
        Ok(Exchange { http, authorization, nodes, ring, settings, scheme, limit })
    }

    /// Returns a node's address in the form that [`Nodes`] uses.
    pub(crate) fn base_of(&self, node: &str) -> Result<String, Error> {
        address::base_of(node, self.scheme)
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
        ask: &'a Ask,
    ) -> Pin<Box<dyn Future<Output = Called> + Send + 'a>> {
        Box::pin(self.attempts(ask))
    }

    async fn attempts(self: &Arc<Self>, ask: &Ask) -> Called {
        if ask.key.is_some() && self.ring().is_due(Instant::now()) {
            // In the background, so that no call waits for the ring.
            let exchange = self.clone();
            tokio::spawn(async move { exchange.learn().await });
        }
        let homes = self.homes(ask);
        let (order, may_retry) = {
            let mut nodes = self.nodes();
            (nodes.order(Instant::now(), &homes), nodes.reserve_retry())
        };
        let attempts_max = if may_retry { ATTEMPTS_MAX } else { 1 };
        let mut course = Course { attempts_max, doubt: ask.retry, ..Course::default() };
        let run = self.run(ask, order, &mut course);
        let result = match self.limit {
            None => run.await,
            Some(limit) => match timeout(limit.saturating_add(ask.held), run).await {
                Ok(result) => result,
                Err(_) => {
                    course.doubt |= ask.writes() && course.reached > 0;
                    course.met.push(format!(
                        "no answer within the {} ms that the caller allows",
                        limit.as_millis()
                    ));
                    Err(None)
                }
            },
        };
        if may_retry && course.reached < ATTEMPTS_MAX {
            self.nodes().return_retry();
        }
        result.map_err(|unserved| course.error(ask, unserved))
    }

    /// Returns the addresses of the key's homes in the order in which to try them, or none if they are unknown.
    fn homes(&self, ask: &Ask) -> Vec<String> {
        let Some(key) = &ask.key else { return Vec::new() };
        let (mut homes, read_at) = {
            let ring = self.ring();
            let read_at = ask.read_at.as_ref().and_then(|id| ring.base_of(id)).map(str::to_string);
            (ring.homes(key), read_at)
        };
        // The first home checks all conditions.
        if ask.is_conditional() {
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
        ask: &Ask,
        order: Vec<String>,
        course: &mut Course,
    ) -> Result<Answer, Option<Answer>> {
        let mut order = order.into_iter().peekable();
        let mut running: Vec<Attempt<'_>> = Vec::new();
        let mut unserved = None;
        loop {
            let may_repeat = !ask.once || !course.doubt && running.is_empty();
            let another = may_repeat && course.reached < course.attempts_max && order.peek().is_some();
            let ended = match (running.first(), another) {
                (None, false) => return Err(unserved),
                (None, true) => None,
                (Some(_), false) => Some(race(&mut running).await),
                (Some(_), true) => timeout(patience(ask), race(&mut running)).await.ok(),
            };
            let Some((node, ended)) = ended else {
                if let Some(silent) = running.first() {
                    course.doubt |= ask.writes();
                    self.failed(&silent.node);
                }
                running.extend(order.next().map(|node| self.begin(node, ask, course)));
                continue;
            };
            match ended {
                Ended::NotSent(why) => {
                    course.reached -= 1;
                    course.met.push(format!("{node}: {why}"));
                }
                Ended::Lost(why) => {
                    course.doubt |= ask.writes();
                    course.met.push(format!("{node}: {why}"));
                }
                Ended::Answered(mut answer) => {
                    answer.retried = course.reached > 1;
                    if !is_transient(&answer) {
                        return Ok(answer);
                    }
                    let problem = Problem::of(&answer);
                    course.doubt |= ask.writes() && problem.outcome != Outcome::NotApplied;
                    if problem.serves_nobody() {
                        course.reached -= 1;
                    }
                    course.met.push(format!("{node}: {}", problem.detail));
                    unserved = Some(answer);
                }
            }
        }
    }

    fn begin<'a>(&'a self, node: String, ask: &'a Ask, course: &mut Course) -> Attempt<'a> {
        course.reached += 1;
        let (at, retry) = (node.clone(), course.doubt);
        Attempt { node, running: Box::pin(async move { self.attempt(&at, ask, retry, wait(ask)).await }) }
    }

    async fn attempt(&self, node: &str, ask: &Ask, retry: bool, wait: Duration) -> Ended {
        let begun = Instant::now();
        // A long poll says nothing about its node's load or latency.
        let is_load = ask.held.is_zero();
        let ended = {
            let _open = is_load.then(|| {
                self.nodes().begun(node);
                Open { exchange: self, node }
            });
            self.attempt_once(node, ask, retry, wait).await
        };
        match &ended {
            Ended::NotSent(_) | Ended::Lost(_) => self.failed(node),
            // A node that is partitioned from its peers responds at once that it cannot serve. Unless the client avoids it, every call
            // would spend a retry on it.
            Ended::Answered(answer) if is_transient(answer) => {
                self.nodes().failed(node, Instant::now());
                self.ring().doubt();
            }
            Ended::Answered(answer) => {
                self.nodes().answered(node);
                if ask.key.is_some() && is_load {
                    self.nodes().took(node, Instant::now(), begun.elapsed());
                }
                if ask.key.is_some()
                    && ask.writes()
                    && let Some(id) = text(&answer.headers, NODE)
                {
                    self.ring().coordinated(node, &id);
                }
            }
        }
        ended
    }

    /// Makes one attempt, without updating the node's statistics.
    pub(crate) async fn attempt_once(&self, node: &str, ask: &Ask, retry: bool, wait: Duration) -> Ended {
        let begun = Instant::now();
        match timeout(wait, self.send(node, ask, retry)).await {
            Err(_) => Ended::Lost(format!("no answer within {} ms", wait.as_millis())),
            Ok(Err(error)) if error.is_connect() => Ended::NotSent(root_cause(&error)),
            Ok(Err(error)) => Ended::Lost(format!("the connection broke: {}", root_cause(&error))),
            Ok(Ok(opened)) => match read_whole(opened, begun + wait).await {
                Ok(answer) => Ended::Answered(answer),
                Err(why) => Ended::Lost(why),
            },
        }
    }

    /// Records that a node was unreachable or did not respond.
    pub(crate) fn failed(&self, node: &str) {
        self.nodes().failed(node, Instant::now());
        self.ring().lost(node);
    }

    /// Returns the timeout for a call with a single attempt.
    fn wait(&self, ask: &Ask) -> Duration {
        self.limit.map_or(wait(ask), |limit| limit.min(wait(ask)))
    }

    /// Sends a request to one specific node.
    pub(crate) async fn call_at(&self, node: &str, ask: &Ask) -> Result<Answer, Error> {
        let (kind, why) = match self.attempt(node, ask, false, self.wait(ask)).await {
            Ended::Answered(answer) => return Ok(answer),
            Ended::NotSent(why) => (Kind::Unreachable, why),
            Ended::Lost(why) => (Kind::Unavailable, why),
        };
        Err(Error::new(kind, format!("{node}: {why}"), Outcome::NotApplied, None))
    }

    /// Makes one attempt at one node, and leaves the response's body for the caller to stream.
    pub(crate) async fn open(&self, node: &str, ask: &Ask) -> Result<Opened, String> {
        let wait = self.wait(ask);
        let opened = match timeout(wait, self.send(node, ask, false)).await {
            Err(_) => Err(format!("no answer within {} ms", wait.as_millis())),
            Ok(Err(error)) => Err(root_cause(&error)),
            Ok(Ok(opened)) => Ok(opened),
        };
        match &opened {
            Ok(_) => self.nodes().answered(node),
            Err(_) => self.nodes().failed(node, Instant::now()),
        }
        opened
    }

    async fn send(
        &self,
        node: &str,
        ask: &Ask,
        retry: bool,
    ) -> Result<Opened, hyper_util::client::legacy::Error> {
        let mut request = Request::new(Full::new(ask.body.clone()));
        *request.method_mut() = ask.method.clone();
        // Both parts are valid: the constructor of the client checks nodes, and the encoding makes paths valid.
        *request.uri_mut() = format!("{node}{}", crate::request::target(&ask.path))
            .parse()
            .expect("a checked node and an encoded path");
        *request.headers_mut() = ask.headers.clone();
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if retry {
            request.headers_mut().insert(RETRY, HeaderValue::from_static("1"));
        }
        let (head, body) = self.http.request(request).await?.into_parts();
        Ok(Opened { status: head.status, headers: head.headers, body, node: node.to_string() })
    }
}

fn sentence(kind: Kind, outcome: Outcome, ask: &Ask, met: &[String]) -> String {
    let what = match kind {
        Kind::Unreachable => "no node could be reached",
        _ => "no node could serve the request",
    };
    let consequence = match (ask.writes(), outcome) {
        (false, _) => "",
        (true, Outcome::NotApplied) => "; nothing was written",
        (true, _) => "; the write may exist and may surface later",
    };
    format!("{what} ({}){consequence}", met.join("; "))
}

/// The maximum number of attempts per call that reach a node.
const ATTEMPTS_MAX: usize = 2;
/// How long a connection may be idle before the client closes it. Servers keep connections longer.
const IDLE_CONNECTION: Duration = Duration::from_secs(20);
