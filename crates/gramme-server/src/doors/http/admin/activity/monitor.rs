//! Handles `GET /v1/cluster/monitor`: fetches the matching requests from every node, and streams them as JSON lines. Each node has a loop of
//! its own, so that one that does not answer holds up no other.

use super::Query;
use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, ndjson};
use crate::net::Phase;
use crate::os::random;
use crate::service::{Service, activity};
use crate::telemetry::activity::{Filter, Polled, Question, WATCHERS_MAX};
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Response, StatusCode};
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use gramme_api::activity::{FinishedRequest, MonitorLine};
use gramme_core::NodeId;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let filter = Query::parse(&parts.uri, &["bucket", "key", "user"])?.filter()?;
    let (chunks, received) = mpsc::channel::<String>(CHUNKS_MAX);
    let monitor = Monitor { service, id: random::word(), filter, chunks, missing: Mutex::default() };
    // When the response begins, all nodes that answer are collecting.
    let nodes = activity::nodes(&monitor.service);
    let started = join_all(nodes.iter().map(|&node| monitor.poll(node, true))).await;
    if let Some(refusal) = started.into_iter().find_map(Result::err) {
        monitor.stop().await;
        return Err(refusal);
    }
    tokio::spawn(monitor.run(nodes, parts.headers));
    let body = stream::unfold(received, async |mut received| Some((received.recv().await?.into(), received)));
    Ok(ndjson::response(body))
}

struct Monitor {
    service: Arc<Service>,
    id: u64,
    filter: Filter,
    chunks: mpsc::Sender<String>,
    /// The nodes whose requests may have been missed since the last status.
    missing: Mutex<BTreeSet<String>>,
}

impl Monitor {
    async fn run(self, nodes: BTreeSet<NodeId>, headers: HeaderMap) {
        let mut phase = self.service.phase.clone();
        let problem = tokio::select! {
            problem = self.follow_all(nodes, &headers) => Some(problem),
            () = phase.wait_for(Phase::is_stopping) => {
                Some(Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "this node is stopping: continue at another"))
            }
            () = self.chunks.closed() => None,
        };
        self.stop().await;
        if let Some(problem) = problem {
            _ = timeout(
                LAST_LINE_TIMEOUT,
                self.chunks.send(line(&MonitorLine::Problem { problem: problem.body() })),
            )
            .await;
        }
    }

    /// Follows the nodes, and those that join later. Returns once the stream must end.
    async fn follow_all(&self, mut nodes: BTreeSet<NodeId>, headers: &HeaderMap) -> Problem {
        let mut loops = FuturesUnordered::from_iter(nodes.iter().map(|&node| self.follow(node)));
        let mut ticks = interval(STATUS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                Some(problem) = loops.next() => return problem,
            }
            if !admit::authenticate(&self.service, headers).is_some_and(|who| who.is_admin()) {
                return Problem::refused(
                    StatusCode::FORBIDDEN,
                    "forbidden",
                    "the user is no longer an administrator",
                );
            }
            loops.extend(
                activity::nodes(&self.service)
                    .into_iter()
                    .filter(|&node| nodes.insert(node))
                    .map(|node| self.follow(node)),
            );
            // Waiting for room would stop the loops, one of which may be next in line for it.
            if let Ok(room) = self.chunks.try_reserve() {
                room.send(line(&MonitorLine::Status {
                    missing: Vec::from_iter(std::mem::take(&mut *self.missing())),
                }));
            }
        }
    }

    async fn follow(&self, node: NodeId) -> Problem {
        loop {
            match self.poll(node, false).await {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => sleep(POLL_PAUSE).await,
                Err(problem) => return problem,
            }
        }
    }

    /// Passes on a node's next requests. Returns whether it has more.
    async fn poll(&self, node: NodeId, is_first: bool) -> Result<bool, Problem> {
        let (service, question) =
            (&*self.service, Question::Watch { id: self.id, filter: self.filter.clone() });
        let (polled, name) =
            (activity::ask(service, node, &question).await, activity::name_of(service, node));
        match polled {
            Some(Polled::Requests { requests, has_more }) => {
                let named = |request| {
                    line(&MonitorLine::Request(Box::new(FinishedRequest { node: name.clone(), ..request })))
                };
                if !requests.is_empty() {
                    let sent =
                        self.chunks.send_timeout(requests.into_iter().map(named).collect(), UNREAD_TIMEOUT);
                    sent.await.map_err(|_| fell_behind())?;
                }
                return Ok(has_more);
            }
            Some(Polled::FellBehind) => return Err(fell_behind()),
            Some(Polled::Refused) => {
                let detail = format!("{name} already has {WATCHERS_MAX} watchers: close one");
                return Err(Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail));
            }
            Some(Polled::Started) if is_first => {}
            None if !activity::nodes(service).contains(&node) => {}
            Some(Polled::Started) | None => _ = self.missing().insert(name),
        }
        Ok(false)
    }

    async fn stop(&self) {
        activity::ask_all::<bool>(&self.service, &Question::Unwatch { id: self.id }).await;
    }

    fn missing(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.missing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn fell_behind() -> Problem {
    let detail = "requests have arrived faster than this watcher could take them: narrow it to a bucket, a key pattern or a user";
    Problem::refused(StatusCode::SERVICE_UNAVAILABLE, "overloaded", detail)
}

fn line(line: &MonitorLine) -> String {
    serde_json::to_string(line).expect("all names in a line are strings") + "\n"
}

/// How many pages may wait for the client.
const CHUNKS_MAX: usize = 8;
const POLL_PAUSE: Duration = Duration::from_millis(50);
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
const UNREAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the reason waits for a client that has been dropped.
const LAST_LINE_TIMEOUT: Duration = Duration::from_secs(60);
