//! Coordinates a get on the general path: reads from the R best replicas, merges their records and replies. Then it waits for the remaining
//! replies until the deadline, and read-repairs any stale home (sections 4.5 and 5 of the paper).
//!
//! "Not found" needs a reply from at least one complete home. A missing record proves nothing at a fallback, or at a home that lost its
//! disk (`docs/protocol/repair.md#refill`). A read with a `min` context also needs a home's reply, because a fallback may still have what
//! all homes have removed. A read without `min` may be served by fallbacks alone, and then returns only what is in their hints.

mod ahead;
mod background;
mod large;
mod replies;

pub(super) use ahead::get_as_primary;

use crate::coordinate::choose::readers;
use crate::coordinate::explain::Explain;
use crate::coordinate::fast_path::state::{AskedPeer, FastRequest};
use crate::coordinate::outdated::{is_outdated, may_repeat};
use crate::coordinate::{Coordinator, OVERDUE, acks};
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::{PeerOutcome, PendingReplies, Step};
use crate::probe::{Operation, Probe};
use crate::request::{Get, Got};
use crate::shard::local;
use crate::store::rows::{self, KIND_DATA};
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::limits::{HEDGE_PERCENT_MAX, READ_ATTEMPTS_MAX};
use gramme_core::reclaim::{self, Reply};
use gramme_core::{Context, Frontier, NodeId, PartitionId, Quorum, Record, Verdict, cache};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason};
use std::collections::VecDeque;
use std::rc::Rc;

/// With a `primary`, always waits for its reply.
pub(super) async fn get(
    node: &Coordinator,
    partition: PartitionId,
    get: Get,
    primary: Option<NodeId>,
    deadline: Mono,
) -> Result<Got, Failure> {
    let began = node.env.now();
    Reading::begin(node, partition, get, primary, deadline)?.finish(began).await
}

/// Continues a get that has left the fast path.
pub(super) async fn resume(
    node: &Coordinator,
    get: Get,
    primary: Option<NodeId>,
    mut request: FastRequest,
) -> Result<Got, Failure> {
    let gather = request.gather.take().expect("the get has left the fast path");
    let mut reading = Reading::new(node, request.partition, get, gather)?;
    (reading.live, reading.primary) = (request.live, primary.map(Primary::Awaited));
    reading.have = request.own.encoded.clone();
    // This node itself comes first.
    reading.ask_next();
    request.asked.into_iter().flatten().for_each(|asked| reading.was_asked(asked, request.began));
    reading.finish(request.began).await
}

struct Reading {
    node: Coordinator,
    live: Rc<LiveLayouts>,
    get: Get,
    partition: PartitionId,
    primary: Option<Primary>,
    /// The members whose replies this node still needs, because they may have writes that a quorum lacks.
    ahead: Vec<NodeId>,
    /// From this time on, a read that has no primary does without them.
    ahead_until: Mono,
    /// How the bucket shows siblings.
    mode: Mode,
    /// The record whose mark this node sent with its requests, so that homes could reply `Same`; empty if it sent none.
    have: Bytes,
    /// The row in which this node keeps the record if it is a home.
    row: Bytes,
    /// The merge of all replies. It may have summaries of large collections that this node does not know yet.
    merged: Record,
    /// Whether a home lacks a value that it must have seen; see [`reclaim::Filled`].
    conflicts: bool,
    replies: Vec<ReplicaReply>,
    quorum: Quorum,
    /// Whether a home with a complete replica has replied.
    complete_home: bool,
    /// Whether a node has refused the read, because this node may be using an old layout.
    is_refused: bool,
    /// Whether the key's only home said that it cannot read its record.
    damaged: bool,
    /// The error of a node that had no memory to load the record, if any.
    out_of_memory: Option<Reason>,
    /// The number of homes whose replies do not count, because their replicas are incomplete.
    incomplete: u32,
    fastest: Option<NodeId>,
    not_asked: VecDeque<NodeId>,
    /// The peers whose large records were dropped. They are asked again once this node has had the memory to read its own.
    postponed: Vec<NodeId>,
    gather: PendingReplies,
    asked_peers: usize,
    hedge_at: Mono,
    /// When to check whether the replicas that have not replied are alive.
    listen_at: Mono,
    /// When a replica that has not replied counts as lost, and another is asked in its place.
    overdue_at: Mono,
    /// From this time on, fallbacks alone can complete the read although a home has yet to reply.
    hints_suffice_at: Mono,
    explain: Explain,
}

impl Reading {
    /// Asks as many replicas as the read needs.
    fn begin(
        node: &Coordinator,
        partition: PartitionId,
        get: Get,
        primary: Option<NodeId>,
        deadline: Mono,
    ) -> Result<Reading, Failure> {
        let mut reading = Reading::new(node, partition, get, node.routes.open(partition, deadline))?;
        if let Some(primary) = primary {
            reading.primary = Some(Primary::Awaited(primary));
            reading.not_asked.retain(|&id| id != primary);
            reading.not_asked.push_front(primary);
        }
        for _ in 0..reading.quorum.need() {
            reading.ask_next();
        }
        if primary.is_none() {
            reading.ask_holders();
        }
        Ok(reading)
    }

    /// Creates a read that has sent no requests yet. Fails if its options are invalid.
    fn new(
        node: &Coordinator,
        partition: PartitionId,
        get: Get,
        gather: PendingReplies,
    ) -> Result<Reading, Failure> {
        let settings = node.settings(get.key.bucket());
        let n = node.live().reads().n();
        let need = get.r.unwrap_or(settings.r).resolve(n).map_err(|e| Failure::invalid(format!("r: {e}")))?;
        if get.pr as usize > n {
            return Err(Failure::invalid(format!("pr is {}, but this cluster keeps N={n} copies", get.pr)));
        }
        gather.watch_silence(true);
        let (now, deadline) = (node.env.now(), gather.deadline());
        let row = rows::key_row(partition, KIND_DATA, &get.key);
        Ok(Reading {
            not_asked: readers(node, partition),
            postponed: Vec::new(),
            gather,
            quorum: Quorum::new(need, get.pr as usize),
            explain: Explain::new(node, get.explain),
            node: node.clone(),
            live: node.live(),
            get,
            partition,
            primary: None,
            ahead: Vec::new(),
            ahead_until: now + deadline.since(now) / 2,
            mode: settings.mode,
            have: Bytes::new(),
            row,
            merged: Record::new(),
            conflicts: false,
            replies: Vec::new(),
            complete_home: false,
            is_refused: false,
            damaged: false,
            out_of_memory: None,
            incomplete: 0,
            fastest: None,
            asked_peers: 0,
            hedge_at: deadline,
            listen_at: deadline,
            overdue_at: now + OVERDUE,
            hints_suffice_at: now + OVERDUE.min(deadline.since(now) / 2),
        })
    }

    /// Adds a home that the fast path asked at `began`, and its reply if it has arrived.
    fn was_asked(&mut self, asked: AskedPeer, began: Mono) {
        let AskedPeer { peer, has_record: has_it } = asked;
        self.not_asked.retain(|&id| id != peer);
        self.expect(peer, began);
        self.asked_peers += 1;
        if has_it && self.have.is_empty() {
            // Beside another home's value, a missing record counts only with its home's frontier, which the fast path has dropped.
            self.ask(peer);
        } else if has_it {
            self.take(peer, PeerOutcome::Replied(PeerReply::Same));
        }
    }

    /// Waits for the replies that the client needs. Any others are handled in the background.
    async fn finish(mut self, began: Mono) -> Result<Got, Failure> {
        let node = self.node.clone();
        let result = self.until_complete().await;
        node.coordinated(Operation::Get, node.env.now().since(began), result.is_ok());
        let got = result.map(|fastest| Got {
            context: Context::with_removed(&self.merged, &self.flushed_values(), fastest),
            record: self.merged.clone(),
            mode: self.mode,
            now_ms: node.reading_ms(),
            acks: acks(&self.quorum),
            explain: self.explain.take(),
        });
        if got.is_ok() {
            node.count_versions(&self.merged);
        }
        self.continue_in_background();
        got
    }

    /// Waits until there are enough replies and this node has all their elements. Restarts the read if the elements cannot be fetched.
    async fn until_complete(&mut self) -> Result<Option<NodeId>, Failure> {
        for _ in 0..READ_ATTEMPTS_MAX {
            let fastest = self.until_current().await?;
            if self.fetch_elements().await {
                if self.replies.iter().any(|reply| cache::is_joined(&reply.frontier)) {
                    Box::pin(self.purge_own_copy()).await?;
                }
                return Ok(fastest);
            }
            self.restart()?;
            self.explain.line(|| "the elements of a large collection did not arrive: read again".to_string());
        }
        Err(self.failure())
    }

    /// Waits until there are enough replies from the homes of the current layout.
    async fn until_current(&mut self) -> Result<Option<NodeId>, Failure> {
        loop {
            let result = self.until_quorum().await;
            if !is_outdated(&self.node, &self.live, self.partition, self.is_refused) {
                return result;
            }
            if !may_repeat(&self.node, self.is_refused, self.gather.deadline()).await {
                return Err(result.err().unwrap_or_else(|| self.failure()));
            }
            self.restart()?;
            self.explain.line(|| "the ring has changed: read again".to_string());
        }
    }

    fn restart(&mut self) -> Result<(), Failure> {
        let (primary, deadline) = (self.primary.map(Primary::node), self.gather.deadline());
        // The quorums were valid when the read began, but N may have shrunk since.
        let n = self.node.layout().n();
        let get =
            Get { r: self.get.r.map(|r| r.within(n)), pr: self.get.pr.min(n as u8), ..self.get.clone() };
        *self = Reading::begin(&self.node, self.partition, get, primary, deadline)?;
        if primary == Some(self.node.id()) {
            self.ask_members_ahead();
        }
        Ok(())
    }

    /// Waits until there are enough replies. Returns the home that replied first.
    async fn until_quorum(&mut self) -> Result<Option<NodeId>, Failure> {
        loop {
            if self.is_enough() {
                return Ok(self.fastest);
            }
            if self.is_refused {
                return Err(self.failure());
            }
            if self.lacks_primary() {
                return Err(Failure::not_applied(Reason::Locked));
            }
            // The only home cannot read its record. A result from the fallbacks' hints alone would look like the complete record.
            if self.damaged {
                return Err(self.failure());
            }
            // Ask more replicas until the expected replies can suffice, or none is left.
            while self.needs_more() && self.ask_next() {}
            let due = self.hedge_at.min(self.listen_at);
            match self
                .gather
                .next(if self.awaits_home() { due.min(self.hints_suffice_at) } else { due })
                .await
            {
                Step::Outcome(peer, reply) => self.take(peer, reply),
                Step::Timeout if self.node.env.now() < self.gather.deadline() => self.on_timeout(),
                Step::Timeout | Step::Exhausted => return Err(self.failure()),
            }
        }
    }

    fn is_enough(&self) -> bool {
        let found = !self.merged.is_empty();
        let has_primary = matches!(self.primary, None | Some(Primary::Replied(_)));
        self.quorum.verdict() == Verdict::Reached
            && (self.complete_home || found && !self.awaits_home())
            && self.session_holds()
            && has_primary
            && self.ahead.is_empty()
    }

    /// Whether a home may still reply soon. Fallbacks have only some writes, so they must not overtake all homes.
    fn awaits_home(&self) -> bool {
        let is_awaited = |&home: &NodeId| self.quorum.is_pending(home) && !self.node.is_silent(home);
        !self.complete_home
            && self.live.reads().homes(self.partition).iter().any(is_awaited)
            && self.node.env.now() < self.hints_suffice_at
    }

    /// Whether the primary has refused, or has gone silent.
    fn lacks_primary(&self) -> bool {
        match self.primary {
            Some(Primary::Awaited(primary)) => self.node.is_silent(primary),
            Some(Primary::Failed(_)) => true,
            None | Some(Primary::Replied(_)) => false,
        }
    }

    /// Records whether the primary has returned its record. If this node is the primary and cannot read its own record, the read continues
    /// without it, and waits for all others.
    fn note_primary(&mut self, from: NodeId, has_replied: bool) {
        if self.primary == Some(Primary::Awaited(from)) {
            let is_done = has_replied || from == self.node.id();
            self.primary = Some(if is_done { Primary::Replied(from) } else { Primary::Failed(from) });
            if is_done && !has_replied {
                self.ask_all();
            }
        }
    }

    /// Whether the replies include everything that the client's `min` context covers. Homes remove tombstones, so the context may no longer
    /// cover a delete that the client has seen. A fallback may still have the deleted value, so a home must have replied.
    fn session_holds(&self) -> bool {
        let replies = || self.replies.iter().map(ReplicaReply::reply);
        let holds = |min: &Context| self.complete_home && reclaim::session_holds(&min.clock, replies());
        self.get.min.as_ref().is_none_or(holds)
    }

    /// Whether another replica must be asked, because the outstanding replies cannot suffice.
    fn needs_more(&self) -> bool {
        match self.quorum.verdict() {
            Verdict::Impossible => true,
            Verdict::Pending => false,
            Verdict::Reached => {
                if !self.session_holds() {
                    self.node.env.probe(Probe::SessionWaited);
                }
                !self.gather.is_waiting()
            }
        }
    }

    /// Asks the next best replica; `false` if there is none.
    fn ask_next(&mut self) -> bool {
        let Some(next) = self.not_asked.pop_front() else { return false };
        self.expect(next, self.node.env.now());
        self.asked_peers += usize::from(next != self.node.id());
        self.ask(next);
        true
    }

    fn ask(&self, replica: NodeId) {
        if replica == self.node.id() {
            let (deadline, respond) = (self.gather.deadline(), self.gather.ask_here(replica));
            local::read_here(&self.node, self.partition, &self.get.key, deadline, respond);
        } else {
            let base = self.node.store.base(&self.row).map(|elements| elements.checksum());
            let (key, have) = (self.get.key.clone(), None);
            self.gather.ask(
                replica,
                match self.primary == Some(Primary::Awaited(replica)) {
                    true => PeerRequest::ReadPrimary { key, have, base },
                    false => PeerRequest::Read { key, have, base },
                },
            );
        }
    }

    /// Records that a replica was asked at `began`, and sets the timers for asking another one.
    fn expect(&mut self, replica: NodeId, began: Mono) {
        self.quorum.asked(replica, self.live.reads().is_home(self.partition, replica));
        let detector = self.node.detector.borrow();
        self.hedge_at = self.overdue_at.min(began + detector.hedge_after(replica));
        self.listen_at = self.listen_at.min(began + detector.fallback_after(replica));
    }

    /// Called when no reply has arrived for some time. Replaces each silent replica with another, and hedges if a replica is merely slow.
    fn on_timeout(&mut self) {
        let now = self.node.env.now();
        if now >= self.listen_at {
            self.listen_at = self.gather.deadline();
            self.node.detect_silence();
        }
        self.watch_members_ahead();
        let silent = self.gather.take_silent();
        for &peer in &silent {
            self.explain.line(|| format!("{} has gone silent: another was asked", self.node.name_of(peer)));
            self.ask_next();
        }
        if silent.is_empty() && now >= self.hedge_at {
            self.hedge();
        }
    }

    /// Asks one more replica if the hedging budget allows, so that clients do not notice a slow one. If a reply is overdue, its replica
    /// counts as lost, and another is asked regardless of that budget. Under overload, [`Shard::may_resend`](crate::shard::Shard::may_resend) limits both.
    fn hedge(&mut self) {
        let now = self.node.env.now();
        let overdue = now >= self.overdue_at;
        if overdue {
            self.overdue_at = now + OVERDUE;
        }
        let spent = self.node.hedges.get();
        let is_unanswered = |peer: &NodeId| {
            self.replies.iter().all(|reply| reply.node != *peer) && !self.not_asked.contains(peer)
        };
        let awaited = self.live.reads().homes(self.partition).iter().copied().filter(is_unanswered);
        if !overdue && spent >= HEDGE_BURST || !self.not_asked.is_empty() && !self.node.may_resend(awaited) {
            self.hedge_at = self.overdue_at;
            return;
        }
        if !self.ask_next() {
            self.hedge_at = self.gather.deadline();
            return;
        }
        if overdue {
            self.hedge_at = self.overdue_at;
        } else {
            self.node.hedges.set(spent + 100 / HEDGE_PERCENT_MAX);
        }
        self.node.env.probe(Probe::Hedged);
        self.explain.line(|| "one replica is slow: another was asked".to_string());
    }

    fn failure(&mut self) -> Failure {
        let reached = self.quorum.verdict() == Verdict::Reached;
        let reason = match () {
            () if self.damaged => Reason::Damaged,
            () if matches!(self.primary, Some(Primary::Awaited(id)) if id != self.node.id()) => {
                Reason::Locked
            }
            () if reached && !self.session_holds() => Reason::Stale,
            () if self.incomplete > 0 => Reason::Unproven(self.incomplete),
            () => self.out_of_memory.take().unwrap_or(Reason::Unavailable),
        };
        let needed = self.quorum.need() as u8;
        Failure {
            acks: acks(&self.quorum),
            needed,
            explain: self.explain.take(),
            ..Failure::not_applied(reason)
        }
    }
}

/// The state of the primary, whose reply a Redis command needs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Primary {
    Awaited(NodeId),
    Replied(NodeId),
    Failed(NodeId),
}

impl Primary {
    fn node(self) -> NodeId {
        let (Primary::Awaited(node) | Primary::Replied(node) | Primary::Failed(node)) = self;
        node
    }
}

struct ReplicaReply {
    node: NodeId,
    home: bool,
    /// The record as received; empty if the replica has none.
    encoded: Bytes,
    record: Rc<Record>,
    frontier: Frontier,
}

impl ReplicaReply {
    fn reply(&self) -> Reply<'_> {
        Reply { record: &self.record, frontier: &self.frontier }
    }
}

/// The burst size of the hedging budget. Each hedge adds 100 / [`HEDGE_PERCENT_MAX`] to a debt, each read subtracts 1, and hedging stops
/// while the debt is at this limit.
pub(super) const HEDGE_BURST: u64 = 200;
