//! The fast path, which nearly every request takes. A request stays on it while all of this holds:
//!
//! - there is one layout, no member is lost, and this node is a home of the key;
//! - the other homes are responsive;
//! - this node has the key's record in memory;
//! - the request needs nothing special: it is not a retry, and has no condition, `min` or `explain`. A delete has a context.
//!
//! Puts are replicated in [batches](write_batch). A shard's gets are in one ring buffer, its `fast_path` field, and one task checks all
//! their timeouts. If a reply is late or unexpected, a connection closes, or the disk fails, a request moves to the general path
//! ([`super::get`], [`super::put`]) and continues there from its current state.
//!
//! Invariant: a reply counts only for the request with its correlation number, and only once per peer.

mod get;
mod put;
pub(super) mod state;
mod write_batch;

pub(crate) use get::{confirmed_record, get, get_string};
pub(super) use put::{LocalPut, begin_put};
pub(super) use write_batch::OpenBatch;

use crate::coordinate::get::HEDGE_BURST;
use crate::coordinate::{Coordinator, OVERDUE};
use crate::env::Mono;
use crate::peers::{Detector, PeerOutcome, RequestKind};
use crate::request::Health;
use crate::store::BatchId;
use gramme_core::NodeId;
use gramme_core::limits::HEDGE_AFTER_MS_MIN;
use gramme_storage::EngineError;
use gramme_wire::{Acks, Message, PeerReply, PeerRequest};
use state::{AskedPeer, FastRequest, PEERS_MAX};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The client's handle to a get on the fast path. Dropping it cancels the get.
struct Client<'n> {
    node: &'n Coordinator,
    number: u64,
}

impl Client<'_> {
    /// Waits for the quorum. If the get has left the fast path, returns it instead.
    async fn wait(self) -> Result<Acks, Box<FastRequest>> {
        let requests = &self.node.fast_path;
        poll_fn(|cx| {
            let poll = |request: &mut FastRequest| {
                if request.gather.is_some() || request.has_quorum() {
                    return Poll::Ready(());
                }
                request.client = Some(cx.waker().clone());
                Poll::Pending
            };
            requests.with(self.number, poll).expect("a request stays while its client waits")
        })
        .await;
        let request = requests.take(self.number).expect("a request stays while its client waits");
        let homes = 1 + request.asked.iter().flatten().count() as u8;
        if request.gather.is_some() { Err(Box::new(request)) } else { Ok(Acks { homes, fallbacks: 0 }) }
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if let Some(request) =
            self.node.fast_path.take(self.number).filter(|request| request.gather.is_none())
        {
            let (now, mut detector) = (self.node.env.now(), self.node.detector.borrow_mut());
            let waited = now.since(request.began);
            request.awaited().for_each(|peer| detector.unanswered(peer, RequestKind::Read, now, waited));
        }
    }
}

/// Returns the other homes, if all of them are healthy.
fn other_homes(node: &Coordinator, homes: &[NodeId], now: Mono) -> Option<[Option<AskedPeer>; PEERS_MAX]> {
    let detector = node.detector.borrow();
    let mut asked = [None; PEERS_MAX];
    let others = homes.iter().filter(|&&home| home != node.id());
    for (slot, &peer) in asked.iter_mut().zip(others) {
        if detector.health(peer, now) != Health::Up {
            return None;
        }
        *slot = Some(AskedPeer { peer, has_record: false });
    }
    Some(asked)
}

/// Whether to force a request onto the general path, at random, for testing; see [`crate::shard::Options::mixes_paths`].
pub(super) fn forces_slow_path(node: &Coordinator) -> bool {
    node.options.mixes_paths && node.env.random().is_multiple_of(8)
}

/// Registers a get, and sends it to its peers. `own_batch` has this node's own copy.
fn start(
    node: &Coordinator,
    request: FastRequest,
    own_batch: BatchId,
    request_for: impl Fn(NodeId) -> PeerRequest,
) -> Client<'_> {
    let FastRequest { partition, began: now, deadline, asked, is_local_done, .. } = request;
    let number = node.fast_path.begin(request);
    let remaining_us = u32::try_from(deadline.since(now).as_micros()).unwrap_or(u32::MAX);
    let mut unsent = Vec::new();
    for AskedPeer { peer, .. } in asked.into_iter().flatten() {
        let body = request_for(peer);
        let message =
            Message { correlation: number, partition, remaining_us, sent_ns: now.0, body: body.into() };
        if node.env.send(peer, message) {
            node.detector.borrow_mut().asked(peer, RequestKind::Read, now);
        } else {
            unsent.push((peer, PeerOutcome::Unsent));
        }
    }
    if !unsent.is_empty() {
        leave(node, number, &unsent);
    }
    if !is_local_done {
        let here = node.clone();
        node.store.when_durable(own_batch, move |result| on_own_durable(&here, number, result));
    }
    Client { node, number }
}

/// Handles a peer's reply if it belongs to a fast-path request. Otherwise hands the reply back to the caller.
pub(crate) fn on_reply(
    node: &Coordinator,
    from: NodeId,
    number: u64,
    reply: PeerReply,
    now: Mono,
) -> Option<PeerReply> {
    let take = |request: &mut FastRequest| {
        if request.gather.is_some() {
            return None;
        }
        let asked =
            request.asked.iter_mut().flatten().find(|asked| asked.peer == from && !asked.has_record)?;
        let is_expected = match &reply {
            PeerReply::Same => true,
            PeerReply::Read { complete: true, record, .. } => {
                record.as_deref().unwrap_or_default() == request.own.encoded
            }
            _ => false,
        };
        node.routes.note_reply(from, RequestKind::Read, request.began, &reply, now);
        if is_expected {
            asked.has_record = true;
            request.missing = request.missing.saturating_sub(1);
        }
        Some((is_expected, request.waker_if_ready()))
    };
    match node.fast_path.with(number, take).flatten() {
        None => return Some(reply),
        Some((true, client)) => {
            if forces_slow_path(node) {
                leave(node, number, &[]);
            }
            client.into_iter().for_each(Waker::wake);
        }
        Some((false, _)) => leave(node, number, &[(from, PeerOutcome::Replied(reply))]),
    }
    None
}

/// Called when this node's own copy has become durable, or when writing it has failed.
fn on_own_durable(node: &Coordinator, number: u64, result: Result<(), EngineError>) {
    if result.is_err() {
        return leave(node, number, &[]);
    }
    let client = node.fast_path.with(number, |request| {
        request.is_local_done = true;
        request.waker_if_ready()
    });
    client.flatten().into_iter().for_each(Waker::wake);
}

/// Moves a request to the general path, along with any unexpected replies.
fn leave(node: &Coordinator, number: u64, unexpected: &[(NodeId, PeerOutcome)]) {
    let client = node.fast_path.with(number, |request| {
        if request.gather.is_some() {
            return None;
        }
        let gather = node.routes.take_over(number, request.partition, request.deadline);
        for peer in request.awaited() {
            let reply = unexpected.iter().find(|(from, _)| *from == peer).map(|(_, reply)| reply.clone());
            gather.add_asked(peer, RequestKind::Read, request.began, reply);
        }
        request.gather = Some(gather);
        request.client.take()
    });
    client.flatten().into_iter().for_each(Waker::wake);
}

/// Moves all requests that wait for a peer to the general path. Called when the last connection to it has closed.
pub(crate) fn on_peer_lost(node: &Coordinator, peer: NodeId) {
    let waits = |request: &FastRequest| request.awaited().any(|awaited| awaited == peer);
    node.fast_path.find(Mono(u64::MAX), waits).into_iter().for_each(|number| leave(node, number, &[]));
}

/// Every millisecond, moves requests whose replies are late to the general path.
pub(crate) async fn timeout_loop(node: Coordinator) {
    let (env, requests) = (&node.env, &node.fast_path);
    loop {
        requests.begun.wait_for(|| (requests.len() > 0).then_some(())).await;
        env.sleep_until(env.now() + TICK).await;
        let now = env.now();
        let late = {
            let detector = node.detector.borrow();
            let may_hedge = node.hedges.get() < HEDGE_BURST;
            requests.find(now - TIMEOUT_MIN, |request| is_late(request, &detector, may_hedge, now))
        };
        if !late.is_empty() {
            node.detect_silence();
        }
        late.into_iter().for_each(|number| leave(&node, number, &[]));
    }
}

fn is_late(request: &FastRequest, detector: &Detector, may_hedge: bool, now: Mono) -> bool {
    let waited = now.since(request.began);
    let is_slow = |peer| {
        waited >= detector.fallback_after(peer)
            || detector.is_silent(peer)
            || may_hedge && waited >= detector.hedge_after(peer)
    };
    request.gather.is_none()
        && (now >= request.deadline || waited >= OVERDUE || request.awaited().any(is_slow))
}

const TICK: Duration = Duration::from_millis(1);
/// No reply counts as late before this time.
const TIMEOUT_MIN: Duration = Duration::from_millis(HEDGE_AFTER_MS_MIN);
