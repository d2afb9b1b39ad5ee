//! The fast path, which nearly every request takes. A request stays on it while all of this holds:
//!
//! - there is one layout, no member is lost, and this node is a home of the key;
//! - there are at most two other homes, and they are responsive;
//! - this node has the key's record in memory;
//! - the request needs nothing special: it is not a retry, and has no condition, `min` or `explain`. A delete has a context.
//!
//! The state of a shard's fast-path requests is in one ring buffer ([`crate::shard::state::Plain`]), and one task checks all their
//! timeouts. As soon as anything is unusual, a request continues on the general path ([`super::get`], [`super::put`]) with its current
//! state: if a reply is late or unexpected, a connection closes, or the disk fails.
//!
//! Invariant: a reply counts only for the request with its correlation number, and only once per peer.

mod get;
mod put;

pub(crate) use get::{get, get_with};
pub(crate) use put::put;
pub(super) use put::{PlainPut, begin_put};

use crate::coordinate::OVERDUE;
use crate::coordinate::get::HEDGE_BURST;
use crate::coordinate::spread::FILL_SEATS;
use crate::env::Mono;
use crate::peers::{Answer, Detector, Gather, Question, could_not, question_of};
use crate::request::Health;
use crate::shard::Node;
use crate::shard::state::{Asked, Open, PEERS_MAX, Stage, What};
use gramme_core::limits::HEDGE_AFTER_MS_MIN;
use gramme_core::{NodeId, PartitionId};
use gramme_storage::EngineError;
use gramme_wire::{Acks, Message, PeerReply, PeerRequest};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A request that has left the fast path, with its unexpected and outstanding replies.
pub(super) struct Left {
    pub(super) open: Open,
    pub(super) gather: Gather,
}

/// The client's handle to a fast-path request. Dropping it early cancels a get, while a put continues.
struct Client<'n> {
    node: &'n Node,
    number: u64,
}

impl Client<'_> {
    /// Waits for the quorum, and calls `on_quorum` with the request and its acknowledgements. Returns `Err` if the request has left the
    /// fast path.
    async fn end<T>(&self, mut enough: impl FnMut(&mut Open, Acks) -> T) -> Result<T, Box<Left>> {
        let plain = &self.node.0.plain;
        poll_fn(|cx| {
            let look = |open: &mut Open| match open.stage {
                Stage::Waits if open.is_enough() => {
                    open.stage = Stage::Answered;
                    let homes = 1 + open.asked.iter().flatten().filter(|asked| asked.has_it).count();
                    Poll::Ready(Some(enough(open, Acks { homes: homes as u8, fallbacks: 0 })))
                }
                Stage::General(_) => Poll::Ready(None),
                _ => {
                    open.client = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
            let end = plain.with(self.number, look).expect("a request stays while its client waits");
            end.map(|done| done.ok_or_else(|| Box::new(left(plain.take(self.number)).expect("it has left"))))
        })
        .await
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        let node = self.node;
        let hang_up = |open: &mut Open| {
            if let Stage::Waits = open.stage {
                open.stage = Stage::Answered;
                if let What::Get(_) = open.what {
                    let (now, mut detector) = (node.0.env.now(), node.0.detector.borrow_mut());
                    open.awaited().for_each(|peer| {
                        detector.unanswered(peer, Question::Read, now, now.since(open.began))
                    });
                }
            }
            matches!(open.stage, Stage::General(_))
        };
        if node.0.plain.with(self.number, hang_up) == Some(true) {
            finish(node, left(node.0.plain.take(self.number)));
        }
    }
}

fn left(taken: Option<Open>) -> Option<Left> {
    let mut open = taken?;
    match std::mem::replace(&mut open.stage, Stage::Answered) {
        Stage::General(gather) => Some(Left { open, gather }),
        _ => None,
    }
}

/// Finishes a put in the background, once its client has its reply or has gone.
fn finish(node: &Node, left: Option<Left>) {
    if let Some(left) = left.filter(|left| matches!(left.open.what, What::Put(_))) {
        node.spawn("late answers of a put", async move |node| {
            crate::coordinate::put::finish(&node, left).await
        });
    }
}

/// Returns the other homes, if all of them are healthy.
fn others(node: &Node, homes: &[NodeId], now: Mono) -> Option<[Option<Asked>; PEERS_MAX]> {
    let detector = node.0.detector.borrow();
    let mut asked = [None; PEERS_MAX];
    let others = homes.iter().filter(|&&home| home != node.id());
    for (place, &peer) in asked.iter_mut().zip(others) {
        if detector.health(peer, now) != Health::Up {
            return None;
        }
        *place = Some(Asked { peer, has_it: false });
    }
    Some(asked)
}

/// Whether to force a request onto the general path, at random, for testing; see [`crate::shard::Options::mixes_ways`].
fn has_a_whim(node: &Node) -> bool {
    node.0.options.mixes_ways && node.0.env.random().is_multiple_of(8)
}

/// Polls once: most work has nothing to wait for.
fn at_once<T>(work: impl Future<Output = T>) -> Option<T> {
    match pin!(work).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => Some(done),
        Poll::Pending => None,
    }
}

/// Sends a request to these peers.
fn ask(
    node: &Node,
    number: u64,
    (partition, now, deadline): (PartitionId, Mono, Mono),
    asked: [Option<Asked>; PEERS_MAX],
    question: impl Fn(NodeId) -> PeerRequest,
) {
    let remaining_us = u32::try_from(deadline.since(now).as_micros()).unwrap_or(u32::MAX);
    let mut unsent = Vec::new();
    for Asked { peer, .. } in asked.into_iter().flatten() {
        let body = question(peer);
        let kind = question_of(&body);
        let message =
            Message { correlation: number, partition, remaining_us, sent_ns: now.0, body: body.into() };
        if node.0.env.send(peer, message) {
            node.0.detector.borrow_mut().asked(peer, kind, now);
        } else {
            unsent.push((peer, Answer::Unsent));
        }
    }
    if !unsent.is_empty() {
        leave(node, number, &unsent);
    }
}

/// Handles a peer's reply if it belongs to a fast-path request. Otherwise returns it.
pub(crate) fn answered(
    node: &Node,
    from: NodeId,
    number: u64,
    reply: PeerReply,
    now: Mono,
) -> Option<PeerReply> {
    let take = |open: &mut Open| {
        if !matches!(open.stage, Stage::Waits | Stage::Answered) {
            return None;
        }
        let asked = open.asked.iter_mut().flatten().find(|asked| asked.peer == from && !asked.has_it)?;
        let (question, is_expected) = match (&open.what, &reply) {
            (What::Put(_), said) => (Question::Merge, *said == PeerReply::Merge),
            (What::Get(_), PeerReply::Same) => (Question::Read, true),
            (What::Get(own), PeerReply::Read { complete: true, record: Some(record), .. }) => {
                (Question::Read, *record == own.encoded)
            }
            (What::Get(_), _) => (Question::Read, false),
        };
        let mut detector = node.0.detector.borrow_mut();
        detector.answered(from, question, now, now.since(open.began));
        if could_not(&reply) {
            detector.failed(from);
        }
        if is_expected {
            asked.has_it = true;
            open.missing = open.missing.saturating_sub(1);
        }
        Some((is_expected, open.waker_if_enough()))
    };
    match node.0.plain.with(number, take).flatten() {
        None => return Some(reply),
        Some((true, client)) => {
            if has_a_whim(node) {
                leave(node, number, &[]);
            }
            client.into_iter().for_each(Waker::wake);
        }
        Some((false, _)) => leave(node, number, &[(from, Answer::Said(reply))]),
    }
    None
}

/// Called when this node's own copy has become durable, or has failed to.
fn own_is(node: &Node, number: u64, fate: Result<(), EngineError>) {
    if fate.is_err() {
        return leave(node, number, &[]);
    }
    let client = node.0.plain.with(number, |open| {
        open.is_own_sure = true;
        open.waker_if_enough()
    });
    client.flatten().into_iter().for_each(Waker::wake);
}

/// Moves a request to the general path, along with any unexpected replies.
fn leave(node: &Node, number: u64, news: &[(NodeId, Answer)]) {
    let client = node.0.plain.with(number, |open| {
        if let Stage::General(_) = open.stage {
            return None;
        }
        let (question, end) = match &open.what {
            What::Get(_) => (Question::Read, open.deadline),
            What::Put(_) => (Question::Merge, open.deadline + FILL_SEATS),
        };
        let gather = node.0.routes.take_over(number, open.partition, end);
        for peer in open.awaited() {
            let answer = news.iter().find(|(from, _)| *from == peer).map(|(_, answer)| answer.clone());
            gather.was_asked(peer, question, open.began, answer);
        }
        let before = std::mem::replace(&mut open.stage, Stage::General(gather));
        Some(matches!(before, Stage::Waits).then(|| open.client.take()))
    });
    match client.flatten() {
        Some(Some(client)) => client.into_iter().for_each(Waker::wake),
        Some(None) => finish(node, left(node.0.plain.take(number))),
        None => {}
    }
}

/// Moves all requests that wait for a peer to the general path. Called when the last connection to it has closed.
pub(crate) fn lost(node: &Node, peer: NodeId) {
    let waits = |open: &Open| open.awaited().any(|awaited| awaited == peer);
    node.0.plain.find(Mono(u64::MAX), waits).into_iter().for_each(|number| leave(node, number, &[]));
}

/// Every millisecond, moves requests whose replies are late to the general path.
pub(crate) async fn watch_for_ever(node: Node) {
    let (env, plain) = (&node.0.env, &node.0.plain);
    loop {
        plain.begun.wait_for(|| (plain.len() > 0).then_some(())).await;
        env.sleep_until(env.now() + TICK).await;
        let now = env.now();
        let late = {
            let detector = node.0.detector.borrow();
            let may_hedge = node.0.hedges.get() < HEDGE_BURST;
            plain.find(now - PATIENCE_MIN, |open| is_late(open, &detector, may_hedge, now))
        };
        if !late.is_empty() {
            node.listen();
        }
        late.into_iter().for_each(|number| leave(&node, number, &[]));
    }
}

fn is_late(open: &Open, detector: &Detector, may_hedge: bool, now: Mono) -> bool {
    let waited = now.since(open.began);
    let is_slow = |peer| waited >= detector.fallback_after(peer) || detector.is_silent(peer);
    match (&open.stage, &open.what) {
        (Stage::Waits, _) if now >= open.deadline => true,
        (Stage::Waits, What::Get(_)) => {
            waited >= OVERDUE
                || open
                    .awaited()
                    .any(|peer| is_slow(peer) || may_hedge && waited >= detector.hedge_after(peer))
        }
        (Stage::Waits, What::Put(_)) => open.awaited().any(is_slow),
        (Stage::Answered, _) => waited >= OVERDUE,
        (Stage::General(_), _) => false,
    }
}

const TICK: Duration = Duration::from_millis(1);
/// No reply counts as late before this time.
const PATIENCE_MIN: Duration = Duration::from_millis(HEDGE_AFTER_MS_MIN);
