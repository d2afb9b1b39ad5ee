//! A simulated client. It sends the requests of its steps one after the other, and keeps the contexts of the responses. If an attempt times
//! out or fails, it tries one other node with the same request id. It records everything in the history.

use crate::check::history::{Attempt, GetOp, GetResponse, History, ListOp, PutOp, PutResponse, Waited};
use crate::harness::cluster::{CallResult, Cluster, OnResponse};
use crate::workload::options::RunOptions;
use crate::workload::{Action, ContextSource, Expected, LWW, Step};
use crate::world::node_id;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::record::Content;
use gramme_core::{Clock, Context, Key, Outcome, RequestId, ring};
use gramme_node::request::{Call, Get, Got, ListPage, Request, Response};
use gramme_wire::{Done, Expect, Put};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub struct Client {
    number: usize,
    cluster: Cluster,
    keys: Rc<Vec<Key>>,
    history: Rc<RefCell<History>>,
    known: BTreeMap<usize, KeyState>,
    writes: u64,
}

/// What a client knows of a key from its last read or write.
#[derive(Clone, Default)]
struct KeyState {
    context: Context,
    /// The clock of everything that the client has really seen: the clock of its last read, plus the dots of its own writes since then.
    shown: Clock,
    /// The writes that were live in the last response.
    live: Vec<RequestId>,
    /// The key's tag, if the last response was to a read.
    tag: Option<u64>,
}

/// The options of a write; by default it is a delete.
#[derive(Clone, Copy, Default)]
struct WriteOptions {
    /// The TTL of the value (0 for none), or `None` for a delete.
    ttl_ms: Option<u64>,
    w: Option<Level>,
    pw: u8,
    expect: Expected,
    /// Whether nodes may acknowledge the write before it is on disk.
    buffered: bool,
}

impl Client {
    /// Returns a client that has read and written nothing yet.
    pub fn new(number: usize, cluster: Cluster, keys: Rc<Vec<Key>>, history: Rc<RefCell<History>>) -> Client {
        Client { number, cluster, keys, history, known: BTreeMap::new(), writes: 0 }
    }

    /// Takes the steps, one after the other.
    pub async fn run(mut self, steps: Vec<Step>) {
        for step in steps {
            let overdue = step.at_ms + 1..=self.cluster.world().now() / 1_000_000;
            if self.options().catch_up_ms.iter().any(|at_ms| overdue.contains(at_ms)) {
                continue;
            }
            Sleep::until(self.cluster.world().clone(), step.at_ms * 1_000_000).await;
            match step.action {
                Action::Get { r, pr } => {
                    self.get(step.host, step.key, self.level(r, self.options().r), pr, None).await;
                }
                Action::SessionGet => {
                    let min = self.known.get(&step.key).map(|state| state.context.clone());
                    self.get(step.host, step.key, None, 0, min).await;
                }
                Action::Put { with, w, pw, ttl_ms, expect, buffered } => {
                    let state = self.context(step, with).await;
                    let w = self.level(w, self.options().w);
                    let write_options = WriteOptions { ttl_ms: Some(ttl_ms), w, pw, expect, buffered };
                    self.put(step.host, step.key, state, write_options).await;
                }
                Action::Delete { with } => {
                    let state = self.context(step, with).await;
                    self.put(step.host, step.key, state, WriteOptions::default()).await;
                }
                Action::List { keys_max, values } => self.list(step.host, step.key, keys_max, values).await,
            }
        }
    }

    async fn context(&mut self, step: Step, with: ContextSource) -> Option<KeyState> {
        if with == ContextSource::Fresh {
            self.get(step.host, step.key, self.level(0, self.options().r), 0, None).await?;
        }
        if with == ContextSource::Nothing { None } else { self.known.get(&step.key).cloned() }
    }

    /// Reads a key, and keeps the context of the response.
    pub async fn get(
        &mut self,
        host: usize,
        key: usize,
        r: Option<Level>,
        pr: u8,
        min: Option<Context>,
    ) -> Option<Got> {
        let invoked = self.now();
        let full_key = self.keys[key].clone();
        let get = Get { key: full_key.clone(), r, pr, min: min.clone(), explain: false };
        let shard =
            ring::partition_of(&full_key, self.options().partitions).0 as usize % self.options().shards;
        let boots = || (0..self.options().machines()).map(|host| self.cluster.world().boot_of(host));
        let before: Vec<Option<u32>> = boots().collect();
        let (answered, found) = match self.call(host, Request::Get(get)).await {
            Some((host, Response::Got(got))) => (Some(host), Some(*got)),
            _ => (None, None),
        };
        let boot = answered.and_then(|host| before[host].filter(|_| boots().nth(host) == Some(before[host])));
        let coordinator = answered.zip(boot).map(|(host, boot)| (node_id(host), boot, shard));
        let before = if let Some(got) = &found {
            let live = got.record.siblings().iter().map(|s| s.request).collect();
            let tag = Some(got.etag());
            let state = KeyState { context: got.context.clone(), shown: got.record.clock.clone(), live, tag };
            self.known.insert(key, state)
        } else {
            self.known.get(&key).cloned()
        };
        self.history.borrow_mut().gets.push(GetOp {
            client: self.number,
            key: full_key,
            last_seen: before.filter(|_| min.is_some()).unwrap_or_default().live,
            min: min.map(|min| min.clock),
            invoked,
            returned: self.now(),
            found: found.as_ref().map(|got| GetResponse {
                record: got.record.clone(),
                context: got.context.clock.clone(),
                acks: got.acks,
                now_ms: got.now_ms,
                coordinator,
            }),
        });
        found
    }

    async fn put(&mut self, host: usize, key: usize, state: Option<KeyState>, write_options: WriteOptions) {
        let WriteOptions { ttl_ms, w, pw, expect, buffered } = write_options;
        self.writes += 1;
        let content = match ttl_ms {
            Some(_) => Content::Value(self.value()),
            None => Content::Tombstone,
        };
        let request = RequestId(((self.number as u128 + 1) << 64) | u128::from(self.writes));
        let put = Put {
            ttl_ms: ttl_ms.filter(|&ttl| ttl > 0),
            context: state.as_ref().map(|state| state.context.clone()),
            w,
            pw,
            buffered: buffered.then_some(true),
            expect: match expect {
                Expected::Anything => None,
                Expected::Absent => Some(Expect::Absent),
                Expected::Present => Some(Expect::Present),
                Expected::Tag => {
                    Some(Expect::Tag(state.as_ref().and_then(|state| state.tag).unwrap_or(UNUSED_TAG)))
                }
            },
            ..Put::new(self.keys[key].clone(), content, request)
        };
        let at = self.begin(&put, state.as_ref());
        let done = self.attempts(host, put, at).await;
        let returned = self.now();
        if write_options.expect != Expected::Anything {
            let refused = self.history.borrow().puts[at].failed_condition();
            let event = match (&done, refused) {
                (Some(_), _) if expect == Expected::Tag => "tag matched",
                (None, true) if expect == Expected::Tag => "tag differed",
                (Some(_), _) => "condition held",
                (None, true) => "condition refused",
                (None, false) => "condition unknown",
            };
            self.cluster.world().log.borrow_mut().count(event);
        }
        // If a retry finds its first attempt overwritten, the response names no version to continue from, and the client must read again.
        if done.as_ref().is_some_and(|done| done.dot.n == 0) {
            self.known.remove(&key);
        } else if let Some(done) = &done {
            let mut shown = state.unwrap_or_default().shown;
            // A write that overwrites whatever its coordinator has may also have replaced siblings that its client had not seen. The
            // response's context says which.
            if self.history.borrow().puts[at].supersedes {
                shown.join(&done.context.clock);
            }
            shown.add_dot(done.dot);
            self.known.insert(
                key,
                KeyState { context: done.context.clone(), shown, live: vec![request], tag: None },
            );
        }
        self.history.borrow_mut().puts[at].returned = Some(returned);
    }

    fn begin(&self, put: &Put, state: Option<&KeyState>) -> usize {
        let lww = put.key.bucket() == LWW;
        let mut history = self.history.borrow_mut();
        history.puts.push(PutOp {
            is_at_quorum: put.w.is_none_or(|w| matches!(w, Level::Quorum | Level::All)),
            client: self.number,
            request: put.request,
            key: put.key.clone(),
            content: put.op.content(),
            expect: put.expect,
            sent: put.context.as_ref().map(|context| context.clock.clone()),
            shown: state.map(|state| state.shown.clone()).unwrap_or_default(),
            // Without a context, a write to an `lww` bucket, a delete or a conditional write replaces what its
            // coordinator finds.
            supersedes: state.is_none() && (lww || put.op.is_delete() || put.expect.is_some()),
            ttl_ms: put.ttl_ms.unwrap_or_default(),
            invoked: self.now(),
            returned: None,
            outcome: Outcome::NotApplied,
            done: None,
            attempts: Vec::new(),
        });
        history.puts.len() - 1
    }

    /// Sends a write to one node. If the attempt times out, loses its connection, or fails with a retryable error, sends the write to one
    /// more node.
    async fn attempts(&self, host: usize, mut put: Put, at: usize) -> Option<Box<Done>> {
        for nth in 0..ATTEMPTS_MAX {
            let host = (host + nth) % self.options().machines();
            let number = self.attempt_begins(at, host);
            let history = self.history.clone();
            let world = self.cluster.world().clone();
            let on_response = Box::new(move |waited: Waited, response: &Response| {
                let mut history = history.borrow_mut();
                let attempt = &mut history.puts[at].attempts[number];
                (attempt.waited, attempt.ended) = (waited, Some(world.now()));
                if let Response::Done(done) = response {
                    attempt.dot = Some(done.dot);
                }
                (attempt.outcome, attempt.reason) = match response {
                    Response::Done(_) => (Some(Outcome::Applied), None),
                    Response::Failed(failure) => (Some(failure.outcome), Some(failure.reason.clone())),
                    _ => (None, None),
                };
            });
            match attempt(&self.cluster, host, Request::Put(Box::new(put.clone())), on_response).await {
                CallResult::Answered(Response::Done(done)) => {
                    let response = PutResponse {
                        dot: done.dot,
                        clock: done.context.clock.clone(),
                        acks: done.acks,
                        buffered: done.buffered,
                    };
                    let mut history = self.history.borrow_mut();
                    (history.puts[at].outcome, history.puts[at].done) = (Outcome::Applied, Some(response));
                    return Some(done);
                }
                CallResult::Answered(Response::Failed(failure)) => {
                    self.record_outcome(at, failure.outcome);
                    if !failure.reason.retryable() {
                        return None;
                    }
                }
                CallResult::Answered(_) | CallResult::Broken => {
                    self.record_outcome(at, Outcome::MaybeApplied)
                }
                CallResult::Unreachable => {
                    let ended = Some(self.now());
                    let attempt = &mut self.history.borrow_mut().puts[at].attempts[number];
                    (attempt.outcome, attempt.ended) = (Some(Outcome::NotApplied), ended);
                }
            }
            put.retry = self.history.borrow().puts[at].outcome == Outcome::MaybeApplied;
        }
        None
    }

    fn attempt_begins(&self, at: usize, host: usize) -> usize {
        let mut history = self.history.borrow_mut();
        let attempts = &mut history.puts[at].attempts;
        attempts.push(Attempt {
            node: node_id(host),
            waited: Waited::default(),
            dot: None,
            outcome: None,
            reason: None,
            ended: None,
        });
        attempts.len() - 1
    }

    fn record_outcome(&self, at: usize, outcome: Outcome) {
        let mut history = self.history.borrow_mut();
        let op = &mut history.puts[at];
        op.outcome = op.outcome.max(outcome);
    }

    async fn list(&self, host: usize, key: usize, keys_max: u32, values: bool) {
        let key = &self.keys[key];
        let mut after = None;
        for _ in 0..PAGES_MAX {
            let page = ListPage {
                partition: ring::partition_of(key, self.options().partitions),
                bucket: key.bucket().to_string(),
                prefix: Bytes::from_static(b"key-"),
                after: after.clone(),
                keys_max,
                values,
                r: self.level(0, self.options().r),
            };
            let listed = match self.call(host, Request::List(page)).await {
                Some((_, Response::Listed(listed))) => Some(listed),
                _ => None,
            };
            let next = listed.as_ref().and_then(|listed| listed.next_after.clone());
            self.history.borrow_mut().lists.push(ListOp {
                bucket: key.bucket().to_string(),
                after: after.take(),
                entries: listed.map(|listed| listed.entries),
                values,
                returned: self.now(),
            });
            match next {
                Some(next) => after = Some(next),
                None => return,
            }
        }
    }

    /// Sends a read to one node, and to one more if the first attempt fails. Also returns the host that responded.
    async fn call(&self, host: usize, request: Request) -> Option<(usize, Response)> {
        for nth in 0..ATTEMPTS_MAX {
            let host = (host + nth) % self.options().machines();
            match response_to(&self.cluster, host, request.clone()).await {
                Some(Response::Failed(failure)) if failure.reason.retryable() => {}
                Some(response) => return Some((host, response)),
                None => {}
            }
        }
        None
    }

    /// Returns a value that nobody else writes, with a varying length.
    fn value(&self) -> Bytes {
        let mut value = format!("v{}-{}", self.number, self.writes).into_bytes();
        value.resize(value.len() + (self.writes as usize * 37) % 150, b'.');
        value.into()
    }

    fn level(&self, own: u8, default: u8) -> Option<Level> {
        level(own).or(level(default))
    }

    fn options(&self) -> &RunOptions {
        self.cluster.options()
    }

    fn now(&self) -> u64 {
        self.cluster.world().now()
    }
}

/// Sends a request to one node. After the run's attempt timeout, the connection counts as broken.
async fn attempt(cluster: &Cluster, host: usize, request: Request, on_response: OnResponse) -> CallResult {
    let options = cluster.options();
    let regions = options.regions.filter(|regions| regions.are_writes_confirmed).map(|_| 1);
    let call = Call { regions, ..Call::new(options.request_ms, request) };
    let called = cluster.call_observed(host, cluster.shard_of(&call), call, on_response);
    cluster.world().within(options.attempt_ms, called).await.unwrap_or(CallResult::Broken)
}

/// Like [`attempt`], for a client that needs only the response, if there is one.
pub(crate) async fn response_to(cluster: &Cluster, host: usize, request: Request) -> Option<Response> {
    attempt(cluster, host, request, Box::new(|_, _| {})).await.response()
}

/// Returns what a client can conclude from the response to a put, or from the lack of one.
pub(crate) fn outcome_of(response: Option<&Response>) -> Outcome {
    match response {
        Some(Response::Done(_)) => Outcome::Applied,
        Some(Response::Failed(failure)) => failure.outcome,
        _ => Outcome::MaybeApplied,
    }
}

/// Converts an R or W from the run's options, where 0 means the bucket's setting.
pub(crate) fn level(count: u8) -> Option<Level> {
    Level::from_byte(count).ok()
}

/// A tag that no key ever has.
pub(crate) const UNUSED_TAG: u64 = 1;
const ATTEMPTS_MAX: usize = 2;
const PAGES_MAX: usize = 20;
