//! Sends a request to several peers at once. Each request has one correlation id, one timer and one queue of replies.
//!
//! A [`PendingReplies`] yields the replies in order of arrival, at most one per peer and request, and reports when none is outstanding. Once it is
//! dropped, later replies are ignored.

use crate::env::{Env, Mono};
use crate::peers::{Detector, RequestKind};
use crate::signal::Signal;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Message, PeerReply, PeerRequest, Reason};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

type Timer = Pin<Box<dyn Future<Output = ()>>>;

/// The outcome of a request to one peer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PeerOutcome {
    Replied(PeerReply),
    /// The connection broke, so the peer may or may not have received the request.
    Lost,
    /// The request never left this node.
    Unsent,
}

impl fmt::Display for PeerOutcome {
    /// Explains why the caller did not get the reply that it expected.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerOutcome::Replied(PeerReply::Refused { failure }) => write!(f, "{failure}"),
            PeerOutcome::Replied(_) => write!(f, "it sent an unexpected reply"),
            PeerOutcome::Lost => write!(f, "its connection broke"),
            PeerOutcome::Unsent => write!(f, "it cannot be reached"),
        }
    }
}

/// What [`PendingReplies::next`] returns.
#[derive(Debug)]
pub(crate) enum Step {
    Outcome(NodeId, PeerOutcome),
    /// The wait has timed out, or a peer has gone silent (see [`PendingReplies::watch_silence`]).
    Timeout,
    /// No reply is outstanding.
    Exhausted,
}

/// The pending requests of a shard, by correlation id.
pub(crate) struct Routes {
    env: Env,
    /// The correlation id of one-way messages. Its top byte is the shard, so that a pong returns to the shard that sent the ping.
    one_way: u64,
    next: Cell<u64>,
    open: RefCell<BTreeMap<u64, Rc<Route>>>,
    detector: Rc<RefCell<Detector>>,
}

#[derive(Default)]
struct Route {
    outcomes: RefCell<VecDeque<(NodeId, PeerOutcome)>>,
    waiting: RefCell<Vec<Waiting>>,
    /// Whether the caller wants to be woken when a peer goes silent. Such peers are collected in `silent`.
    watches_silence: Cell<bool>,
    silent: RefCell<Vec<NodeId>>,
    silence_reported: Cell<bool>,
    signal: Signal,
}

/// A peer whose reply is outstanding.
struct Waiting {
    peer: NodeId,
    asked_at: Mono,
    kind: RequestKind,
}

impl Route {
    fn silence(&self, peer: NodeId) {
        self.silent.borrow_mut().push(peer);
        self.silence_reported.set(false);
    }
}

impl Routes {
    /// Every correlation id contains `shard`, so that replies return to this shard. Ids start at a random number, or a restarted process
    /// could mistake a late reply to its predecessor for one of its own.
    pub(crate) fn new(env: Env, shard: usize, detector: Rc<RefCell<Detector>>) -> Rc<Routes> {
        let one_way = (shard as u64) << 56;
        // With 55 random bits, at least 2^55 requests fit before the counter overflows into the shard's byte.
        let first = one_way + 1 + (env.random() >> 9);
        Rc::new(Routes { env, one_way, next: Cell::new(first), open: RefCell::default(), detector })
    }

    /// Sends one request to all these peers. Replies count until `deadline`, which travels with the request.
    pub(crate) fn fan_out(
        self: &Rc<Self>,
        peers: &[NodeId],
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> PendingReplies {
        let gather = self.open(partition, deadline);
        for &peer in peers {
            gather.ask(peer, request.clone());
        }
        gather
    }

    /// Sends a request to one peer, and returns its reply if that arrives within the timeout.
    pub(crate) async fn ask(
        self: &Rc<Self>,
        peer: NodeId,
        partition: PartitionId,
        request: PeerRequest,
        timeout: Duration,
    ) -> Option<PeerReply> {
        let deadline = self.env.now() + timeout;
        match self.fan_out(&[peer], partition, request, deadline).next(deadline).await {
            Step::Outcome(_, PeerOutcome::Replied(body)) => Some(body),
            _ => None,
        }
    }

    /// Opens a request without sending it to any peer yet.
    pub(crate) fn open(self: &Rc<Self>, partition: PartitionId, deadline: Mono) -> PendingReplies {
        self.take_over(self.next.replace(self.next.get() + 1), partition, deadline)
    }

    /// Takes over a request that started on the fast path. Its outstanding replies carry this correlation id.
    pub(crate) fn take_over(
        self: &Rc<Self>,
        correlation: u64,
        partition: PartitionId,
        deadline: Mono,
    ) -> PendingReplies {
        let route = Rc::new(Route::default());
        self.open.borrow_mut().insert(correlation, route.clone());
        PendingReplies { routes: self.clone(), correlation, partition, deadline, route, timer: None }
    }

    /// Sends a one-way message.
    pub(crate) fn send(
        &self,
        peer: NodeId,
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> bool {
        self.env.send(peer, self.message(self.one_way, partition, request, deadline))
    }

    /// Sends a request and returns its correlation id, for the caller to match the reply itself. `None` if it could not be sent.
    pub(crate) fn announce(&self, peer: NodeId, request: PeerRequest, deadline: Mono) -> Option<u64> {
        let message = self.new_message(Message::NO_PARTITION, request, deadline);
        let correlation = message.correlation;
        self.env.send(peer, message).then_some(correlation)
    }

    /// Returns a request with a unique correlation id, for the caller to send and to match the reply itself.
    pub(crate) fn new_message(
        &self,
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> Message {
        self.message(self.next.replace(self.next.get() + 1), partition, request, deadline)
    }

    /// Delivers an incoming reply to the request that waits for it.
    pub(crate) fn on_reply(&self, from: NodeId, correlation: u64, reply: PeerReply) {
        let now = self.env.now();
        let Some(route) = self.open.borrow().get(&correlation).cloned() else {
            return self.detector.borrow_mut().heard(from, now);
        };
        // Ignores a duplicate reply.
        let Some(index) = route.waiting.borrow().iter().position(|w| w.peer == from) else { return };
        let Waiting { asked_at, kind, .. } = route.waiting.borrow_mut().swap_remove(index);
        self.note_reply(from, kind, asked_at, &reply, now);
        route.outcomes.borrow_mut().push_back((from, PeerOutcome::Replied(reply)));
        route.signal.notify();
    }

    /// Records what a reply shows about its sender: its path, its latency, and any disk error or overload.
    pub(crate) fn note_reply(
        &self,
        from: NodeId,
        kind: RequestKind,
        asked_at: Mono,
        reply: &PeerReply,
        now: Mono,
    ) {
        self.env.paths().to(from).acknowledged(asked_at);
        let mut detector = self.detector.borrow_mut();
        detector.replied(from, kind, now, now.since(asked_at));
        if let PeerReply::Refused { failure } = reply
            && matches!(failure.reason, Reason::Disk(_) | Reason::Overloaded)
        {
            detector.failed(from);
        }
    }

    /// Notifies the requests that wait for a peer that its connection has closed.
    pub(crate) fn on_disconnect(&self, peer: NodeId) {
        let routes: Vec<Rc<Route>> = self.open.borrow().values().cloned().collect();
        for route in routes {
            let before = route.waiting.borrow().len();
            route.waiting.borrow_mut().retain(|w| w.peer != peer);
            for _ in route.waiting.borrow().len()..before {
                let (now, none) = (self.env.now(), Duration::ZERO);
                self.detector.borrow_mut().unanswered(peer, RequestKind::Long, now, none);
            }
            if route.waiting.borrow().len() < before {
                route.outcomes.borrow_mut().push_back((peer, PeerOutcome::Lost));
                route.signal.notify();
            }
        }
    }

    /// Reports that a peer has gone silent to the requests that wait for it and have enabled `watch_silence`.
    pub(crate) fn gone_silent(&self, peer: NodeId) {
        let routes: Vec<Rc<Route>> = self.open.borrow().values().cloned().collect();
        for route in routes {
            if route.watches_silence.get() && route.waiting.borrow().iter().any(|w| w.peer == peer) {
                route.silence(peer);
                route.signal.notify();
            }
        }
    }

    fn message(
        &self,
        correlation: u64,
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> Message {
        let now = self.env.now();
        let remaining = deadline.since(now).as_micros();
        let remaining_us = u32::try_from(remaining).unwrap_or(u32::MAX);
        Message { correlation, partition, remaining_us, sent_ns: now.0, body: request.into() }
    }
}

/// One request, and the replies to it.
pub(crate) struct PendingReplies {
    routes: Rc<Routes>,
    correlation: u64,
    partition: PartitionId,
    deadline: Mono,
    route: Rc<Route>,
    timer: Option<(Mono, Timer)>,
}

impl PendingReplies {
    /// Sends the request to one more peer. If it could not be sent, [`PendingReplies::next`] yields [`PeerOutcome::Unsent`] for this peer.
    pub(crate) fn ask(&self, peer: NodeId, request: PeerRequest) {
        let kind = request_kind(&request);
        let message = self.routes.message(self.correlation, self.partition, request, self.deadline);
        let asked_at = Mono(message.sent_ns);
        let sent = self.routes.env.send(peer, message);
        if sent {
            self.routes.detector.borrow_mut().asked(peer, kind, asked_at);
        }
        self.add_asked(peer, kind, asked_at, (!sent).then_some(PeerOutcome::Unsent));
    }

    /// Adds a peer that was already asked at `asked_at`, with its outcome if that is known.
    pub(crate) fn add_asked(
        &self,
        peer: NodeId,
        kind: RequestKind,
        asked_at: Mono,
        outcome: Option<PeerOutcome>,
    ) {
        if let Some(outcome) = outcome {
            return self.route.outcomes.borrow_mut().push_back((peer, outcome));
        }
        self.route.waiting.borrow_mut().push(Waiting { peer, asked_at, kind });
        if self.routes.detector.borrow().is_silent(peer) {
            self.route.silence(peer);
        }
    }

    /// Adds this node as a recipient of the request. Returns the callback for its reply.
    pub(crate) fn ask_here(&self, me: NodeId) -> impl FnOnce(PeerReply) + 'static {
        let route = self.route.clone();
        let asked_at = self.routes.env.now();
        route.waiting.borrow_mut().push(Waiting { peer: me, asked_at, kind: RequestKind::Long });
        move |body| {
            route.waiting.borrow_mut().retain(|w| w.peer != me);
            route.outcomes.borrow_mut().push_back((me, PeerOutcome::Replied(body)));
            route.signal.notify();
        }
    }

    /// Sets whether [`PendingReplies::next`] also returns [`Step::Timeout`] when an awaited peer goes silent.
    pub(crate) fn watch_silence(&self, watch: bool) {
        self.route.watches_silence.set(watch);
        self.route.silence_reported.set(false);
    }

    /// Returns the awaited peers that have gone silent, each only once.
    pub(crate) fn take_silent(&self) -> Vec<NodeId> {
        let mut silent = std::mem::take(&mut *self.route.silent.borrow_mut());
        silent.retain(|peer| self.route.waiting.borrow().iter().any(|w| w.peer == *peer));
        silent
    }

    /// The time until which replies count.
    pub(crate) fn deadline(&self) -> Mono {
        self.deadline
    }

    /// Whether [`PendingReplies::next`] has yet to yield the outcome of a request to this peer.
    pub(crate) fn has_asked(&self, peer: NodeId) -> bool {
        self.route.waiting.borrow().iter().any(|waiting| waiting.peer == peer)
            || self.route.outcomes.borrow().iter().any(|(from, _)| *from == peer)
    }

    /// Returns the nodes whose replies are outstanding.
    pub(crate) fn awaited(&self) -> Vec<NodeId> {
        self.route.waiting.borrow().iter().map(|waiting| waiting.peer).collect()
    }

    /// Whether a reply may still come.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.route.waiting.borrow().is_empty() || !self.route.outcomes.borrow().is_empty()
    }

    /// Waits for the next reply, until `until` or the deadline at the latest, or until no reply is outstanding.
    pub(crate) async fn next(&mut self, until: Mono) -> Step {
        poll_fn(|cx| {
            if let Poll::Ready(step) = self.poll_reply(cx) {
                return Poll::Ready(step);
            }
            let has_silent = self.route.watches_silence.get() && !self.route.silent.borrow().is_empty();
            if has_silent && !self.route.silence_reported.replace(true) {
                return Poll::Ready(Step::Timeout);
            }
            self.poll_time(cx, until).map(|()| Step::Timeout)
        })
        .await
    }

    /// Ready with the next reply, or when none is outstanding. Ignores the deadline.
    pub(crate) fn poll_reply(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        if let Some((peer, outcome)) = self.route.outcomes.borrow_mut().pop_front() {
            return Poll::Ready(Step::Outcome(peer, outcome));
        }
        if self.route.waiting.borrow().is_empty() {
            return Poll::Ready(Step::Exhausted);
        }
        self.route.signal.register(cx);
        Poll::Pending
    }

    /// Ready once `until`, or the deadline, has come.
    fn poll_time(&mut self, cx: &mut Context<'_>, until: Mono) -> Poll<()> {
        let at = until.min(self.deadline);
        if self.routes.env.now() >= at {
            return Poll::Ready(());
        }
        let timer = match &mut self.timer {
            Some((set, timer)) if *set == at => timer,
            _ => &mut self.timer.insert((at, Box::pin(self.routes.env.sleep_until(at)))).1,
        };
        timer.as_mut().poll(cx)
    }
}

impl Drop for PendingReplies {
    fn drop(&mut self) {
        self.routes.open.borrow_mut().remove(&self.correlation);
        let unanswered = std::mem::take(&mut *self.route.waiting.borrow_mut());
        let now = self.routes.env.now();
        let mut detector = self.routes.detector.borrow_mut();
        for Waiting { peer, asked_at, kind } in unanswered {
            detector.unanswered(peer, kind, now, now.since(asked_at));
        }
    }
}

fn request_kind(request: &PeerRequest) -> RequestKind {
    match request {
        PeerRequest::Read { .. } | PeerRequest::ReadPrimary { .. } | PeerRequest::Check { .. } => {
            RequestKind::Read
        }
        PeerRequest::Merge { .. } | PeerRequest::MergeBatch { .. } => RequestKind::Merge,
        PeerRequest::Ping => RequestKind::Ping,
        _ => RequestKind::Long,
    }
}
