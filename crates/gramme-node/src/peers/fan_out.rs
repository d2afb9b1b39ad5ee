//! Asks several peers at once. Each question has one correlation number, one timer and one queue of answers.
//!
//! A [`Gather`] returns answers in the order of their arrival, each at most once per peer and question, and says
//! when no peer is left to answer. Once it is dropped, later answers are ignored.

use crate::env::{Env, Mono};
use crate::peers::{Detector, Question};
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

/// The outcome of asking a peer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    Said(PeerReply),
    /// The connection to the peer broke: the peer may or may not have got the question.
    Lost,
    /// The question never left this node.
    Unsent,
}

impl fmt::Display for Answer {
    /// Says why the caller did not get the answer for which it asked.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Said(PeerReply::Refused { failure }) => write!(f, "{failure}"),
            Answer::Said(_) => write!(f, "it gave an answer of another kind"),
            Answer::Lost => write!(f, "its connection broke"),
            Answer::Unsent => write!(f, "it cannot be reached"),
        }
    }
}

/// What [`Gather::next`] returns.
#[derive(Debug)]
pub(crate) enum Step {
    Answer(NodeId, Answer),
    /// The time until which the caller waits has come, or a peer has gone silent (see [`Gather::heed_silence`]).
    Time,
    /// No peer is left to answer.
    Exhausted,
}

/// The open questions of a shard, by correlation number.
pub(crate) struct Routes {
    env: Env,
    /// The correlation number of messages to which no request awaits an answer. Its top byte names the shard, so that
    /// a pong comes back to the shard that pinged.
    none: u64,
    next: Cell<u64>,
    open: RefCell<BTreeMap<u64, Rc<Route>>>,
    detector: Rc<RefCell<Detector>>,
}

#[derive(Default)]
struct Route {
    answers: RefCell<VecDeque<(NodeId, Answer)>>,
    waiting: RefCell<Vec<Waiting>>,
    /// Whether the waiting request wants to be told of peers that have gone silent. `silent` has these peers.
    heeds_silence: Cell<bool>,
    silent: RefCell<Vec<NodeId>>,
    knows_of_silence: Cell<bool>,
    signal: Signal,
}

/// A peer whose answer is awaited.
struct Waiting {
    peer: NodeId,
    asked_at: Mono,
    question: Question,
}

impl Route {
    fn silence(&self, peer: NodeId) {
        self.silent.borrow_mut().push(peer);
        self.knows_of_silence.set(false);
    }
}

impl Routes {
    /// Starts without questions. Every correlation number contains `shard`, so that answers come back to this shard.
    /// Each process counts from a random number. Otherwise a restarted process could take a late answer to a question
    /// of its predecessor for the answer to one of its own.
    pub(crate) fn new(env: Env, shard: usize, detector: Rc<RefCell<Detector>>) -> Rc<Routes> {
        let none = (shard as u64) << 56;
        // 55 random bits leave room for as many questions before the count would reach the shard's byte.
        let first = none + 1 + (env.random() >> 9);
        Rc::new(Routes { env, none, next: Cell::new(first), open: RefCell::default(), detector })
    }

    /// Puts one question to all these peers. Answers count until `deadline`, which travels with the question.
    pub(crate) fn fan_out(
        self: &Rc<Self>,
        peers: &[NodeId],
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> Gather {
        let gather = self.open(partition, deadline);
        for &peer in peers {
            gather.ask(peer, request.clone());
        }
        gather
    }

    /// Puts a question to one peer. Returns its answer, if that comes within this time.
    pub(crate) async fn ask(
        self: &Rc<Self>,
        peer: NodeId,
        partition: PartitionId,
        request: PeerRequest,
        within: Duration,
    ) -> Option<PeerReply> {
        let deadline = self.env.now() + within;
        match self.fan_out(&[peer], partition, request, deadline).next(deadline).await {
            Step::Answer(_, Answer::Said(body)) => Some(body),
            _ => None,
        }
    }

    /// Opens a question that no peer has been asked yet.
    pub(crate) fn open(self: &Rc<Self>, partition: PartitionId, deadline: Mono) -> Gather {
        let correlation = self.next.get();
        self.next.set(correlation + 1);
        self.take_over(correlation, partition, deadline)
    }

    /// Opens the question of a request that took the plain way until now ([`crate::shard::state::Plain`]). Answers that
    /// still come have this correlation number.
    pub(crate) fn take_over(
        self: &Rc<Self>,
        correlation: u64,
        partition: PartitionId,
        deadline: Mono,
    ) -> Gather {
        let route = Rc::new(Route::default());
        self.open.borrow_mut().insert(correlation, route.clone());
        Gather { routes: self.clone(), correlation, partition, deadline, route, timer: None }
    }

    /// Sends a message to which the caller expects no answer.
    pub(crate) fn tell(
        &self,
        peer: NodeId,
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> bool {
        self.env.send(peer, self.message(self.none, partition, request, deadline))
    }

    /// Like [`Routes::tell`], under a number of its own, by which the receiver recognises a second copy.
    pub(crate) fn tell_once(
        &self,
        peer: NodeId,
        partition: PartitionId,
        request: PeerRequest,
        deadline: Mono,
    ) -> bool {
        let correlation = self.next.replace(self.next.get() + 1);
        self.env.send(peer, self.message(correlation, partition, request, deadline))
    }

    /// Sends a question and returns its correlation number, by which the caller recognises the answer; `None` if the
    /// question could not be sent.
    pub(crate) fn announce(&self, peer: NodeId, request: PeerRequest, deadline: Mono) -> Option<u64> {
        let correlation = self.next.get();
        self.next.set(correlation + 1);
        let message = self.message(correlation, Message::NO_PARTITION, request, deadline);
        self.env.send(peer, message).then_some(correlation)
    }

    /// Hands an answer that has come in to the request that waits for it.
    pub(crate) fn answered(&self, from: NodeId, correlation: u64, reply: PeerReply) {
        let now = self.env.now();
        let Some(route) = self.open.borrow().get(&correlation).cloned() else {
            return self.detector.borrow_mut().heard(from, now);
        };
        let asked_at = {
            let mut waiting = route.waiting.borrow_mut();
            let at = waiting.iter().position(|w| w.peer == from);
            let found = at.map(|at| (waiting[at].asked_at, waiting[at].question));
            if let Some(at) = at {
                waiting.swap_remove(at);
            }
            found
        };
        // Nobody is waiting for a second answer to one question.
        let Some((asked_at, question)) = asked_at else { return };
        {
            let mut detector = self.detector.borrow_mut();
            detector.answered(from, question, now, now.since(asked_at));
            if could_not(&reply) {
                detector.failed(from);
            }
        }
        route.answers.borrow_mut().push_back((from, Answer::Said(reply)));
        route.signal.notify();
    }

    /// Tells the requests that wait for a peer that its connection has closed.
    pub(crate) fn lost(&self, peer: NodeId) {
        let routes: Vec<Rc<Route>> = self.open.borrow().values().cloned().collect();
        for route in routes {
            let before = route.waiting.borrow().len();
            route.waiting.borrow_mut().retain(|w| w.peer != peer);
            for _ in route.waiting.borrow().len()..before {
                let (now, none) = (self.env.now(), Duration::ZERO);
                self.detector.borrow_mut().unanswered(peer, Question::Long, now, none);
            }
            if route.waiting.borrow().len() < before {
                route.answers.borrow_mut().push_back((peer, Answer::Lost));
                route.signal.notify();
            }
        }
    }

    /// Tells the requests that wait for a peer, and want to know, that it has gone silent.
    pub(crate) fn gone_silent(&self, peer: NodeId) {
        let routes: Vec<Rc<Route>> = self.open.borrow().values().cloned().collect();
        for route in routes {
            if route.heeds_silence.get() && route.waiting.borrow().iter().any(|w| w.peer == peer) {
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

/// One question and its answers.
pub(crate) struct Gather {
    routes: Rc<Routes>,
    correlation: u64,
    partition: PartitionId,
    deadline: Mono,
    route: Rc<Route>,
    timer: Option<(Mono, Timer)>,
}

impl Gather {
    /// Puts the question to one more peer. Returns `false` if the question could not be sent. [`Gather::next`] then
    /// returns [`Answer::Unsent`] for this peer.
    pub(crate) fn ask(&self, peer: NodeId, request: PeerRequest) -> bool {
        let question = question_of(&request);
        let message = self.routes.message(self.correlation, self.partition, request, self.deadline);
        let asked_at = Mono(message.sent_ns);
        let sent = self.routes.env.send(peer, message);
        if sent {
            self.route.waiting.borrow_mut().push(Waiting { peer, asked_at, question });
            let mut detector = self.routes.detector.borrow_mut();
            detector.asked(peer, question, asked_at);
            if detector.is_silent(peer) {
                self.route.silence(peer);
            }
        } else {
            self.route.answers.borrow_mut().push_back((peer, Answer::Unsent));
        }
        sent
    }

    /// Adds a peer that was asked at `asked_at`, and its answer if that has come.
    pub(crate) fn was_asked(&self, peer: NodeId, question: Question, asked_at: Mono, answer: Option<Answer>) {
        if let Some(answer) = answer {
            return self.route.answers.borrow_mut().push_back((peer, answer));
        }
        self.route.waiting.borrow_mut().push(Waiting { peer, asked_at, question });
        if self.routes.detector.borrow().is_silent(peer) {
            self.route.silence(peer);
        }
    }

    /// Adds this node to those that answer the question. Returns the function to call with its answer.
    pub(crate) fn ask_here(&self, me: NodeId) -> impl FnOnce(PeerReply) + 'static {
        let route = self.route.clone();
        let asked_at = self.routes.env.now();
        route.waiting.borrow_mut().push(Waiting { peer: me, asked_at, question: Question::Long });
        move |body| {
            route.waiting.borrow_mut().retain(|w| w.peer != me);
            route.answers.borrow_mut().push_back((me, Answer::Said(body)));
            route.signal.notify();
        }
    }

    /// Sets whether [`Gather::next`] also returns [`Step::Time`] when a peer that it waits for has gone silent.
    pub(crate) fn heed_silence(&self, heed: bool) {
        self.route.heeds_silence.set(heed);
    }

    /// Returns the peers that this question waits for and that have gone silent, each once.
    pub(crate) fn take_silent(&self) -> Vec<NodeId> {
        let mut silent = std::mem::take(&mut *self.route.silent.borrow_mut());
        silent.retain(|peer| self.route.waiting.borrow().iter().any(|w| w.peer == *peer));
        silent
    }

    /// The time until which answers count.
    pub(crate) fn deadline(&self) -> Mono {
        self.deadline
    }

    /// Whether an answer may still come.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.route.waiting.borrow().is_empty() || !self.route.answers.borrow().is_empty()
    }

    /// Waits for the next answer, or until `until` or the deadline has come, or until no peer is left to answer.
    pub(crate) async fn next(&mut self, until: Mono) -> Step {
        poll_fn(|cx| self.poll_next(cx, until)).await
    }

    /// See [`Gather::next`].
    pub(crate) fn poll_next(&mut self, cx: &mut Context<'_>, until: Mono) -> Poll<Step> {
        if let Poll::Ready(step) = self.poll_answer(cx) {
            return Poll::Ready(step);
        }
        let news = self.route.heeds_silence.get() && !self.route.silent.borrow().is_empty();
        if news && !self.route.knows_of_silence.replace(true) {
            return Poll::Ready(Step::Time);
        }
        self.poll_time(cx, until).map(|()| Step::Time)
    }

    /// Ready with the next answer, or when no peer is left to answer, however long that takes.
    pub(crate) fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        if let Some((peer, answer)) = self.route.answers.borrow_mut().pop_front() {
            return Poll::Ready(Step::Answer(peer, answer));
        }
        if self.route.waiting.borrow().is_empty() {
            return Poll::Ready(Step::Exhausted);
        }
        self.route.signal.register(cx);
        Poll::Pending
    }

    /// Ready once `until`, or the deadline, has come.
    pub(crate) fn poll_time(&mut self, cx: &mut Context<'_>, until: Mono) -> Poll<()> {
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

impl Drop for Gather {
    fn drop(&mut self) {
        self.routes.open.borrow_mut().remove(&self.correlation);
        let unanswered = std::mem::take(&mut *self.route.waiting.borrow_mut());
        let now = self.routes.env.now();
        let mut detector = self.routes.detector.borrow_mut();
        for Waiting { peer, asked_at, question } in unanswered {
            detector.unanswered(peer, question, now, now.since(asked_at));
        }
    }
}

pub(crate) fn question_of(request: &PeerRequest) -> Question {
    match request {
        PeerRequest::Read { .. } | PeerRequest::ReadPrimary { .. } | PeerRequest::Check { .. } => {
            Question::Read
        }
        PeerRequest::Merge { .. } => Question::Merge,
        PeerRequest::Ping => Question::Ping,
        _ => Question::Long,
    }
}

/// Whether an answer says that the peer's disk failed or that the peer is overloaded.
pub(crate) fn could_not(reply: &PeerReply) -> bool {
    matches!(reply, PeerReply::Refused { failure } if matches!(failure.reason, Reason::Disk(_) | Reason::Overloaded))
}
