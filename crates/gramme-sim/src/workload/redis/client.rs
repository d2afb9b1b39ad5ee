//! One simulated Redis client. It also stands in for the part of the Redis door that turns requests into calls to a node.

use super::Phase;
use crate::harness::cluster::{CallResult, Cluster};
use crate::world::rng::Rng;
use crate::world::{name, node_id};
use bytes::Bytes;
use gramme_check::redis::{Operation, Reply, Request as RedisRequest, Words};
use gramme_core::bucket::{BUCKETS_OF_DATABASES, Level};
use gramme_core::record::Content;
use gramme_core::{Key, Outcome, RequestId};
use gramme_node::request::{Call, Get, Request, Response};
use gramme_wire::resp::Reply as WireReply;
use gramme_wire::transact::{Command, Run, Watched};
use gramme_wire::{Expect, Failure, Op, Put, Reason};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// What the clients of one phase share.
pub(super) struct Shared {
    pub(super) cluster: Cluster,
    /// The hosts at which clients connect.
    pub(super) doors: Vec<usize>,
    /// The hosts that may be down, stopping or not members. Their refusals do not count as failures of the cluster.
    pub(super) transient: BTreeSet<usize>,
    pub(super) r: Option<Level>,
    pub(super) w: Option<Level>,
    pub(super) request_ms: u64,
    pub(super) phase: RefCell<Phase>,
}

impl Shared {
    /// Begins a phase with the default quorums.
    pub(super) fn new(
        cluster: &Cluster,
        doors: Vec<usize>,
        transient: BTreeSet<usize>,
        request_ms: u64,
    ) -> Self {
        let (cluster, phase) = (cluster.clone(), RefCell::default());
        Shared { cluster, doors, transient, r: None, w: None, request_ms, phase }
    }
}

pub(super) struct RedisClient {
    number: usize,
    shared: Rc<Shared>,
    pub(super) rng: Rng,
    /// The host and the shard of the connection.
    door: (usize, usize),
    watched: Vec<Watched>,
}

impl RedisClient {
    pub(super) fn new(number: usize, shared: Rc<Shared>, rng: Rng) -> RedisClient {
        let mut client = RedisClient { number, shared, rng, door: (0, 0), watched: Vec::new() };
        client.reconnect();
        client
    }

    /// Returns the host that gets the next request.
    pub(super) fn host(&self) -> usize {
        self.door.0
    }

    /// Returns the hosts that the door does not count among its peers.
    pub(super) fn outsiders(&self) -> Vec<usize> {
        let cluster = &self.shared.cluster;
        let Some(door) = cluster.nodes(self.host()).pop() else { return Vec::new() };
        let is_peer = |host| door.peers().any(|peer| peer == node_id(host));
        (0..cluster.world().hosts.borrow().len())
            .filter(|&host| host != self.host() && !is_peer(host))
            .collect()
    }

    fn reconnect(&mut self) {
        self.door = (self.rng.pick(&self.shared.doors), self.rng.index(self.shared.cluster.world().shards()));
    }

    /// Sends a request. Returns it with its replies and, if it failed unexpectedly, the reason.
    pub(super) async fn send(&mut self, request: RedisRequest) -> (Operation, Option<String>) {
        let world = self.shared.cluster.world().clone();
        let (host, invoked) = (self.door.0, world.now() / 1000);
        let is_transient = self.shared.transient.contains(&host);
        let call = self.call_for(&request);
        let mut reason = None;
        let is_put = matches!(call, Request::Put(_));
        let replies = match self.call(call).await {
            Some(CallResult::Answered(Response::Failed(failure)))
                if is_put && failure.reason == Reason::ConditionFailed =>
            {
                vec![Reply::Nil]
            }
            Some(CallResult::Answered(Response::Failed(failure))) => {
                let reply = from_failure(&failure, &mut reason);
                reason.take_if(|_| {
                    is_transient && reply == Reply::NotApplied && failure.reason == Reason::WrongNode
                });
                request.failed(reply)
            }
            Some(CallResult::Answered(response)) => self.replies(&request, response, &mut reason),
            Some(lost) => {
                reason = (!is_transient).then(|| format!("{lost:?}"));
                request.failed(if let CallResult::Unreachable = lost {
                    Reply::NotApplied
                } else {
                    Reply::MaybeApplied
                })
            }
            None => {
                reason = Some("no reply".to_owned());
                request.failed(Reply::MaybeApplied)
            }
        };
        let operation =
            Operation { client: self.number, invoked, returned: world.now() / 1000, request, replies };
        world.note("redis", host as u64, operation.returned, || format!("at {}: {operation}", name(host)));
        if operation.has_failed() || self.rng.chance(RECONNECT_PERMILLE) {
            self.reconnect();
        }
        let failure = reason.map(|reason| format!("{operation}, at {}: {reason}", name(host)));
        (operation, failure)
    }

    /// Like [`RedisClient::send`], and records the result.
    pub(super) async fn record(&mut self, request: RedisRequest) -> Vec<Reply> {
        let host = self.host();
        let (operation, failure) = self.send(request).await;
        let (mut phase, replies) = (self.shared.phase.borrow_mut(), operation.replies.clone());
        phase.operations.push(operation);
        phase.doors.push(host);
        phase.failures.extend(failure.map(|text| (host, text)));
        replies
    }

    fn key(&self, name: &str) -> Key {
        Key::new(BUCKETS_OF_DATABASES[usize::from(self.shared.cluster.database())], name.as_bytes())
            .expect("the workload's keys are valid")
    }

    fn call_for(&mut self, request: &RedisRequest) -> Request {
        if let Some(call) = self.as_http_request(request) {
            return call;
        }
        let Shared { r, w, .. } = *self.shared;
        let database = self.shared.cluster.database();
        let command =
            |words: &Words| Command::new(database, words.iter().cloned().map(Bytes::from).collect());
        let commands = request.commands().iter().map(command).collect();
        let mut run = match request {
            RedisRequest::Command(words) if words[0] == "GET" => {
                return Request::GetString(Get { r, ..Get::new(self.key(&words[1])) });
            }
            RedisRequest::Command(words) if words[0] == "SET" && words.len() == 3 => {
                let id = RequestId((u128::from(self.rng.draw()) << 64) | u128::from(self.rng.draw()));
                let put = Put::new(self.key(&words[1]), Content::Value(words[2].clone().into()), id);
                return Request::SetString(Box::new(Put { w, ..put }));
            }
            RedisRequest::Command(_) | RedisRequest::Pipeline(_) => Run::pipeline(commands),
            RedisRequest::Watch(keys) => {
                Run::pipeline(vec![command(&[&["WATCH".to_owned()], &keys[..]].concat())])
            }
            RedisRequest::Multi { watched: true, .. } => {
                Run::multi(commands, std::mem::take(&mut self.watched))
            }
            RedisRequest::Multi { watched: false, .. } => Run::multi(commands, Vec::new()),
        };
        (run.r, run.w) = (r, w);
        Request::Run(Box::new(run))
    }

    /// In a strict bucket, HTTP requests have the same guarantees as commands. So they stand in for some of those.
    fn as_http_request(&mut self, request: &RedisRequest) -> Option<Request> {
        let RedisRequest::Command(words) = request else { return None };
        let is_strict = !self.shared.cluster.first_layout(0).strict_buckets().is_empty();
        if !is_strict || !self.rng.chance(HTTP_PERMILLE) {
            return None;
        }
        let id = RequestId(self.rng.draw().into());
        let set = |value: &str| Op::Set(value.to_owned().into());
        let (key, op, expect) = match &Vec::from_iter(words.iter().map(String::as_str))[..] {
            ["GET", key] => return Some(Request::Get(Get::new(self.key(key)))),
            ["SET", key, value] => (self.key(key), set(value), None),
            ["SET", key, value, "NX"] => (self.key(key), set(value), Some(Expect::Absent)),
            ["INCR", key] => (self.key(key), Op::add(1), None),
            ["INCRBY", key, by] => (self.key(key), Op::add(by.parse().ok()?), None),
            _ => return None,
        };
        Some(Request::Put(Box::new(Put { expect, ..Put::with_op(key, op, id) })))
    }

    /// Sends a request through the client's connection. Returns `None` on timeout.
    async fn call(&self, request: Request) -> Option<CallResult> {
        let Shared { cluster, request_ms, .. } = &*self.shared;
        let (host, shard) = self.door;
        let chooses_shard = matches!(request, Request::Run(_));
        // An HTTP request has a deadline, which is the time that this client waits.
        let is_http = matches!(request, Request::Get(_) | Request::Put(_));
        let call = Call::new(if is_http { request_ms + GRACE_MS } else { *request_ms }, request);
        let shard = if chooses_shard { shard } else { cluster.shard_of(&call) };
        let patience_ms = cluster.options().stretched_ms(request_ms + GRACE_MS);
        cluster.world().within(patience_ms, cluster.call_shard(host, shard, call)).await
    }

    fn replies(
        &mut self,
        request: &RedisRequest,
        response: Response,
        reason: &mut Option<String>,
    ) -> Vec<Reply> {
        let ran = match response {
            Response::Reply(reply) => return vec![from_wire(&reply, reason)],
            Response::Stored(_) => return vec![from_wire(&WireReply::Ok, reason)],
            Response::Done(done) => return vec![done.number.map_or(Reply::ok(), Reply::Integer)],
            Response::Got(got) => {
                return vec![
                    got.record
                        .values(got.now_ms)
                        .find_map(|value| value.live_value(got.now_ms))
                        .map_or(Reply::Nil, |value| Reply::Text(String::from_utf8_lossy(value).into_owned())),
                ];
            }
            Response::Ran(ran) => ran,
            other => return request.failed(Reply::Error(format!("{other:?}"))),
        };
        let replies: Vec<Reply> = ran.replies.iter().map(|reply| from_wire(reply, reason)).collect();
        let failed = |outcome: Reply| replies.contains(&outcome).then_some(outcome);
        match (request, failed(Reply::MaybeApplied).or(failed(Reply::NotApplied))) {
            (RedisRequest::Command(_) | RedisRequest::Pipeline(_), _) => replies,
            (_, Some(failure)) => vec![failure],
            (RedisRequest::Watch(keys), None) => {
                let keys: Vec<Key> = keys.iter().map(|name| self.key(name)).collect();
                let Some(watched) = Watched::from_reply(&keys, &ran.replies[0]) else { return replies };
                self.watched = watched;
                vec![Reply::ok()]
            }
            (RedisRequest::Multi { .. }, None) if ran.is_aborted() => vec![Reply::Nil],
            (RedisRequest::Multi { .. }, None) => vec![Reply::Array(replies)],
        }
    }
}

/// Returns a reply as a RESP2 client sees it, and records the reason for a failure.
fn from_wire(reply: &WireReply, reason: &mut Option<String>) -> Reply {
    match reply {
        WireReply::Ok => Reply::ok(),
        WireReply::Null | WireReply::NoArray => Reply::Nil,
        WireReply::Integer(number) => Reply::Integer(*number),
        WireReply::Boolean(truth) => Reply::Integer((*truth).into()),
        WireReply::Simple(text) => Reply::Text((*text).to_owned()),
        WireReply::Status(text) | WireReply::Text(text) => Reply::Text(text.clone()),
        WireReply::Value(bytes) => Reply::Text(String::from_utf8_lossy(bytes).into_owned()),
        WireReply::Array(items) | WireReply::Set(items) => {
            Reply::Array(items.iter().map(|item| from_wire(item, reason)).collect())
        }
        WireReply::Counted(_, reply) => from_wire(reply, reason),
        WireReply::Error(text) => Reply::Error(text.clone()),
        WireReply::Failed(failure) => from_failure(failure, reason),
        other => Reply::Error(format!("{other:?}")),
    }
}

fn from_failure(failure: &Failure, reason: &mut Option<String>) -> Reply {
    *reason = Some(format!("{:?}", failure.reason));
    if failure.outcome == Outcome::NotApplied { Reply::NotApplied } else { Reply::MaybeApplied }
}

/// The chance that a client reconnects to a random node after a request, in permille.
const RECONNECT_PERMILLE: u32 = 100;
/// The chance that a command to a strict bucket is sent as an HTTP request, if it has such a form.
const HTTP_PERMILLE: u32 = 300;
/// How much longer than its timeout a client waits for a request.
const GRACE_MS: u64 = 500;
