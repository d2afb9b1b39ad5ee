//! The clients' requests and responses, with exact times. A run is single-threaded, so the times give their true order.
//!
//! The checkers read only this history and the contents of the disks.

use crate::check::evidence::describe;
use crate::workload::active_active::ActiveActiveHistory;
use crate::workload::cache::CacheHistory;
use crate::workload::flush::FlushHistory;
use crate::workload::jobs::JobHistory;
use crate::workload::queue::QueueOp;
use crate::workload::redis::RedisHistory;
use crate::workload::watcher::IdleWatch;
use bytes::Bytes;
use gramme_core::collection::Edit;
use gramme_core::record::{Content, checksum};
use gramme_core::{Clock, Dot, Key, NodeId, Outcome, Record, RequestId};
use gramme_wire::{Acks, Expect, Reason};

/// The whole history of a run.
#[derive(Debug)]
pub struct History {
    /// Puts and deletes, in the order in which they began.
    pub puts: Vec<PutOp>,
    /// Reads, in the order in which they ended.
    pub gets: Vec<GetOp>,
    /// Pages of listings, in the order in which they ended.
    pub lists: Vec<ListOp>,
    /// Changes to the hash, in the order in which they began.
    pub fields: Vec<FieldsOp>,
    /// Additions to the counter, in the order in which they began.
    pub additions: Vec<Addition>,
    /// Writes to the queue, in the order in which they began.
    pub queue: Vec<QueueOp>,
    /// Watches that saw no change, in the order in which they ended.
    pub idle_watches: Vec<IdleWatch>,
    /// What the Redis clients did, if the run had any.
    pub redis: Option<RedisHistory>,
    /// What the clients of caches did, if the run had any.
    pub cache: CacheHistory,
    pub flush: FlushHistory,
    pub jobs: JobHistory,
    /// What the Redis clients of regions without `commands_in` did, if the run had any.
    pub active_active: ActiveActiveHistory,
    /// When the cluster had converged. Reads that begin later must not show older states.
    pub converged_at: u64,
}

impl Default for History {
    fn default() -> History {
        let (puts, gets, lists, fields, additions, queue, idle_watches) = Default::default();
        History {
            puts,
            gets,
            lists,
            fields,
            additions,
            queue,
            idle_watches,
            redis: None,
            cache: CacheHistory::default(),
            flush: FlushHistory::default(),
            jobs: JobHistory::default(),
            active_active: ActiveActiveHistory::default(),
            converged_at: u64::MAX,
        }
    }
}

/// One addition to the counter of [`crate::workload::counter`].
#[derive(Clone, Copy, Debug)]
pub struct Addition {
    pub by: i64,
    /// The outcome, as far as the client knows.
    pub outcome: Outcome,
    /// How often the client sent it.
    pub attempts: i64,
    /// When the client sent it.
    pub invoked: u64,
}

/// One change to the hash of [`crate::workload::fields`].
#[derive(Clone, Debug)]
pub struct FieldsOp {
    pub client: usize,
    pub request: RequestId,
    /// The edits. A delete of the whole hash lists the removal of every field that its client had read.
    pub list: Vec<Edit>,
    /// For a delete of the whole hash: the latest time at which a node may have applied it.
    pub clears_until: Option<u64>,
    /// The outcome, as far as the client knows.
    pub outcome: Outcome,
    /// Whether the change certainly had a single coordinator. Otherwise it may be stored twice, and a removal may see only one copy.
    pub is_single: bool,
    /// Whether its attempts went to two regions that were not linked yet.
    pub spans_unlinked_regions: bool,
    /// When the client began the change.
    pub invoked: u64,
    /// When the client got its last response.
    pub returned: u64,
}

/// One client write, with all its attempts.
#[derive(Clone, Debug)]
pub struct PutOp {
    pub client: usize,
    pub request: RequestId,
    pub key: Key,
    /// The value or the tombstone that was written.
    pub content: Content,
    /// The condition of the write.
    pub expect: Option<Expect>,
    /// Whether it asked for a majority of the nodes that store its key.
    pub is_at_quorum: bool,
    /// The clock of the context that the client sent, if it sent one.
    pub sent: Option<Clock>,
    /// The clock of what the client had read before. It equals `sent` if the nodes are correct.
    pub shown: Clock,
    /// Whether the write may overwrite siblings that its coordinator has and its client has not seen. This holds for a
    /// delete without a context, and for a put without one in an `lww` bucket.
    pub supersedes: bool,
    /// The TTL in milliseconds, or 0 for none.
    pub ttl_ms: u64,
    /// When the client began the write.
    pub invoked: u64,
    /// When the client got the final response, or `None` if the run ended first.
    pub returned: Option<u64>,
    /// The outcome, as far as the client knows.
    pub outcome: Outcome,
    /// The response, if the write was applied.
    pub done: Option<PutResponse>,
    /// The attempts, in order.
    pub attempts: Vec<Attempt>,
}

/// The parts of a successful write's response that the checkers need.
#[derive(Clone, Debug)]
pub struct PutResponse {
    /// The write's dot. Its sequence number is 0 if a retry found the write overwritten.
    pub dot: Dot,
    /// The clock of the context in the response.
    pub clock: Clock,
    /// How many nodes acknowledged the write, and how many of them are homes.
    pub acks: Acks,
    /// Whether the homes acknowledged the write before it was on disk.
    pub buffered: bool,
}

/// How long a request waited in the sockets of a frozen node.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waited {
    /// The wait in nanoseconds of true time, as opposed to the node's own clock.
    pub ns: u64,
    /// The part of that time during which the node's clocks were paused.
    pub paused_ns: u64,
}

#[derive(Clone, Debug)]
pub struct Attempt {
    pub node: NodeId,
    /// How long the request waited in the sockets of a frozen node.
    pub waited: Waited,
    /// The dot that the node gave the write, if it reported one.
    pub dot: Option<Dot>,
    /// How the attempt ended at the node, even if the client never heard of it; `None` if the attempt never ended.
    pub outcome: Option<Outcome>,
    /// Why the attempt failed at the node.
    pub reason: Option<Reason>,
    /// When the attempt ended at the node, even if the client no longer waited.
    pub ended: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct GetOp {
    pub client: usize,
    pub key: Key,
    /// The clock of the session's token, if the client passed one. The response must cover this clock.
    pub min: Option<Clock>,
    /// The live writes in the last state that the session read, if the client passed a token.
    pub last_seen: Vec<RequestId>,
    /// When the client began the read.
    pub invoked: u64,
    /// When the read ended.
    pub returned: u64,
    /// The response, if there was one.
    pub found: Option<GetResponse>,
}

/// The response to a read.
#[derive(Clone, Debug)]
pub struct GetResponse {
    /// The joined record of the nodes that replied.
    pub record: Record,
    pub context: Clock,
    /// How many nodes replied, and how many of them are homes.
    pub acks: Acks,
    /// The time by the coordinator's hybrid clock, in milliseconds since 1970.
    pub now_ms: u64,
    /// The node, its start count, and the shard whose clock gave `now_ms`. `None` if the node restarted during the read.
    pub coordinator: Option<(NodeId, u32, usize)>,
}

#[derive(Clone, Debug)]
pub struct ListOp {
    pub bucket: String,
    /// The key after which the page begins; none for the first page.
    pub after: Option<Bytes>,
    /// The keys and records of the page; `None` if the request failed.
    pub entries: Option<Vec<(Bytes, Record)>>,
    /// Whether the client asked for values as well.
    pub values: bool,
    /// When the request ended.
    pub returned: u64,
}

impl PutOp {
    /// Whether a copy of the write may exist.
    pub fn may_exist(&self) -> bool {
        self.outcome != Outcome::NotApplied
    }

    /// Whether the value has a time to live, so that a tombstone replaces it later.
    pub fn has_ttl(&self) -> bool {
        self.ttl_ms > 0
    }

    /// Whether the write is a delete.
    pub fn is_delete(&self) -> bool {
        self.content == Content::Tombstone
    }

    /// Whether an attempt may still take effect at this time, even if the client already has a response. An attempt that ended as
    /// `maybe_applied` can take effect as long as the home that it was forwarded to is working on it.
    pub fn is_in_flight(&self, at: u64) -> bool {
        let may_take_effect = |attempt: &Attempt| {
            let late = if attempt.outcome == Some(Outcome::MaybeApplied) { MAX_DEADLINE_NS } else { 0 };
            attempt.ended.is_none_or(|ended| ended + late > at)
        };
        self.returned.is_none_or(|returned| returned > at) || self.attempts.iter().any(may_take_effect)
    }

    /// Whether the write may have a dot that no client ever saw. That can happen if two attempts each got a dot, or if a node replied
    /// `maybe_applied` after forwarding the write to two coordinators.
    pub fn may_have_hidden_dots(&self) -> bool {
        let may_have_dot = |attempt: &&Attempt| attempt.outcome != Some(Outcome::NotApplied);
        let unsure = |attempt: &Attempt| attempt.outcome == Some(Outcome::MaybeApplied);
        self.attempts.iter().filter(may_have_dot).count() > 1 || self.attempts.iter().any(unsure)
    }

    /// Whether a node refused the write because its condition did not hold.
    pub fn failed_condition(&self) -> bool {
        let unexpected = |attempt: &Attempt| attempt.reason == Some(Reason::ConditionFailed);
        self.outcome == Outcome::NotApplied && self.attempts.iter().any(unexpected)
    }

    /// Returns the checksum that the write's sibling carries.
    pub fn checksum(&self) -> u64 {
        checksum(&self.content)
    }

    /// Returns the dot that was reported to the client, unless a retry found the write overwritten.
    pub fn reported_dot(&self) -> Option<Dot> {
        self.done.as_ref().map(|done| done.dot).filter(|dot| dot.n > 0)
    }

    /// Returns a description of the write for reports.
    pub fn name(&self) -> String {
        let what = match &self.content {
            Content::Value(value) => String::from_utf8_lossy(value).trim_end_matches('.').to_string(),
            Content::Elements(_) => "a collection".to_owned(),
            Content::Tombstone => "delete".to_string(),
        };
        let dot = self.reported_dot().map_or("no dot".to_string(), |dot| dot.to_string());
        format!(
            "{what} by client {} on {:?} at {} ms ({}, {dot}, request {})",
            self.client,
            self.key,
            self.invoked / 1_000_000,
            self.outcome,
            self.request
        )
    }
}

impl History {
    /// Describes every write and read in one line, in the order in which they began.
    pub fn story(&self) -> Vec<String> {
        let span = |invoked: u64, returned: u64| format!("{:>9.3} to {:>9.3} ms", ms(invoked), ms(returned));
        let mut lines: Vec<(u64, String)> = Vec::new();
        for op in &self.puts {
            let context = match &op.sent {
                Some(clock) => format!("after {}", intervals(clock)),
                None => "without a context".to_string(),
            };
            let hosts: Vec<String> =
                op.attempts.iter().map(|a| format!("n{} {:?}", a.node.0, a.outcome)).collect();
            let when = span(op.invoked, op.returned.unwrap_or(op.invoked));
            lines.push((op.invoked, format!("{when} {} {context}; {}", op.name(), hosts.join(", "))));
        }
        for op in &self.gets {
            let found = match &op.found {
                Some(found) => format!("{} {}", describe(&found.record), intervals(&found.record.clock)),
                None => "no answer".to_string(),
            };
            let when = span(op.invoked, op.returned);
            lines.push((op.invoked, format!("{when} client {} reads {:?}: {found}", op.client, op.key)));
        }
        for op in &self.fields {
            let when = span(op.invoked, op.returned);
            let FieldsOp { client, list, outcome, request, clears_until, .. } = op;
            let changes = if clears_until.is_some() { "deletes" } else { "changes" };
            let text =
                format!("{when} client {client} {changes} the hash: {list:?} ({outcome}, request {request})");
            lines.push((op.invoked, text));
        }
        for &Addition { by, outcome, invoked, .. } in &self.additions {
            lines.push((
                invoked,
                format!("{} a client adds {by} to the counter ({outcome})", span(invoked, invoked)),
            ));
        }
        for op in &self.queue {
            let when = span(op.invoked, op.returned);
            lines.push((op.invoked, format!("{when} {}", crate::check::queue::describe(op))));
        }
        for operation in self.redis.iter().flat_map(RedisHistory::operations) {
            lines.push((operation.invoked * 1000, format!("Redis {operation}")));
        }
        lines.sort();
        lines.into_iter().map(|(_, line)| line).collect()
    }

    /// Returns how many operations the clients began, and how many of them succeeded. A conditional write also counts
    /// as a success if it was refused because its condition did not hold.
    pub fn ratio(&self) -> (usize, usize) {
        let is_answered = |op: &&PutOp| op.outcome == Outcome::Applied || op.failed_condition();
        let puts = self.puts.iter().filter(is_answered).count();
        let gets = self.gets.iter().filter(|op| op.found.is_some()).count();
        let lists = self.lists.iter().filter(|op| op.entries.is_some()).count();
        let redis = || self.redis.iter().flat_map(RedisHistory::operations);
        let all = self.puts.len() + self.gets.len() + self.lists.len() + redis().count();
        let (commands, applied) = self.active_active.ratio();
        (
            all + commands,
            applied + puts + gets + lists + redis().filter(|operation| !operation.has_failed()).count(),
        )
    }
}

fn ms(ns: u64) -> f64 {
    ns as f64 / 1e6
}

/// Formats a clock on one line.
pub fn intervals(clock: &Clock) -> String {
    let runs: Vec<String> =
        clock.intervals().iter().map(|i| format!("{:x}({},{}]", i.incarnation.0, i.lo, i.hi)).collect();
    format!("<{}>", runs.join(" "))
}

/// The longest deadline of any request.
const MAX_DEADLINE_NS: u64 = 1_000_000_000;
