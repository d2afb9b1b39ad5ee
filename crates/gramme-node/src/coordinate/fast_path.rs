//! The fast path, which nearly every request takes. A request stays on it while all of this holds:
//!
//! - there is one layout, no member is lost, and this node is a home of the key;
//! - the other homes are responsive;
//! - this node has the key's record in memory;
//! - the request needs nothing special: it is not a retry, and has no condition, `min` or `explain`. A delete has a context.
//!
//! The state of a shard's fast-path requests is in one ring buffer, the shard's `fast_path` field, and one task checks all their timeouts.
//! If a reply is late or unexpected, a connection closes, or the disk fails, the request moves to the general path ([`super::get`],
//! [`super::put`]) and continues there from its current state.
//!
//! Invariant: a reply counts only for the request with its correlation number, and only once per peer.

mod get;
mod put;
pub(super) mod state;
mod write_batch;

pub(crate) use get::{confirmed_record, get, get_string};
pub(crate) use put::put;
pub(super) use put::{FastPut, begin_put};
pub(crate) use write_batch::{BatchBuilder, WriteBatch};

use crate::coordinate::get::HEDGE_BURST;
use crate::coordinate::put::Writing;
use crate::coordinate::spread::FILL_SEATS;
use crate::coordinate::{Coordinator, OVERDUE};
use crate::env::Mono;
use crate::peers::{Detector, PeerOutcome, PendingReplies, RequestKind, request_kind};
use crate::request::Health;
use crate::shard::Layer;
use crate::store::BatchId;
use gramme_core::NodeId;
use gramme_core::limits::HEDGE_AFTER_MS_MIN;
use gramme_storage::EngineError;
use gramme_wire::{Acks, Message, PeerReply, PeerRequest};
use state::{AskedPeer, FastOp, FastRequest, PEERS_MAX, Stage};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

/// A request that has left the fast path, with its unexpected and outstanding replies.
pub(super) struct Handover {
    pub(super) request: FastRequest,
    pub(super) gather: PendingReplies,
}

/// The client's handle to a fast-path request. Dropping it early cancels a get, while a put continues.
struct Client<'n> {
    node: &'n Coordinator,
    number: u64,
}

impl Client<'_> {
    /// Waits for the quorum, and calls `on_quorum` with the request and its acknowledgements. Returns `Err` if the request has left the
    /// fast path.
    async fn wait<T>(
        &self,
        mut on_quorum: impl FnMut(&mut FastRequest, Acks) -> T,
    ) -> Result<T, Box<Handover>> {
        let requests = &self.node.fast_path;
        poll_fn(|cx| {
            let poll = |request: &mut FastRequest| match request.stage {
                Stage::Waiting if request.has_quorum() => {
                    request.stage = Stage::Responded;
                    let homes = 1 + request.asked.iter().flatten().filter(|asked| asked.has_record).count();
                    Poll::Ready(Some(on_quorum(request, Acks { homes: homes as u8, fallbacks: 0 })))
                }
                Stage::General(_) => Poll::Ready(None),
                _ => {
                    request.client = Some(cx.waker().clone());
                    Poll::Pending
                }
            };
            let end = requests.with(self.number, poll).expect("a request stays while its client waits");
            end.map(|done| {
                done.ok_or_else(|| Box::new(into_handover(requests.take(self.number)).expect("it has left")))
            })
        })
        .await
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        let node = self.node;
        let hang_up = |request: &mut FastRequest| {
            if let Stage::Waiting = request.stage {
                request.stage = Stage::Responded;
                if let FastOp::Get(_) = request.op {
                    let (now, mut detector) = (node.env.now(), node.detector.borrow_mut());
                    request.awaited().for_each(|peer| {
                        detector.unanswered(peer, RequestKind::Read, now, now.since(request.began))
                    });
                }
            }
            matches!(request.stage, Stage::General(_))
        };
        if node.fast_path.with(self.number, hang_up) == Some(true) {
            finish(node, into_handover(node.fast_path.take(self.number)));
        }
    }
}

fn into_handover(taken: Option<FastRequest>) -> Option<Handover> {
    let mut request = taken?;
    match std::mem::replace(&mut request.stage, Stage::Responded) {
        Stage::General(gather) => Some(Handover { request, gather }),
        _ => None,
    }
}

/// Finishes a put in the background, once its client has its reply or has gone.
fn finish(node: &Coordinator, handover: Option<Handover>) {
    if let Some(handover) = handover.filter(|handover| matches!(handover.request.op, FastOp::Put(_))) {
        node.spawn("late answers of a put", async move |node| {
            Writing::resume(&node, handover).collect_late().await
        });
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

/// Registers a request, and sends it to its peers. `own_batch` has this node's own copy.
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
        let kind = request_kind(&body);
        let message =
            Message { correlation: number, partition, remaining_us, sent_ns: now.0, body: body.into() };
        if node.env.send(peer, message) {
            node.detector.borrow_mut().asked(peer, kind, now);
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
        if !matches!(request.stage, Stage::Waiting | Stage::Responded) {
            return None;
        }
        let asked =
            request.asked.iter_mut().flatten().find(|asked| asked.peer == from && !asked.has_record)?;
        let (kind, is_expected) = match (&request.op, &reply) {
            (FastOp::Put(_), received) => (RequestKind::Merge, *received == PeerReply::Merge),
            (FastOp::Get(_), PeerReply::Same) => (RequestKind::Read, true),
            (FastOp::Get(own), PeerReply::Read { complete: true, record, .. }) => {
                (RequestKind::Read, record.as_deref().unwrap_or_default() == own.encoded)
            }
            (FastOp::Get(_), _) => (RequestKind::Read, false),
        };
        node.routes.note_reply(from, kind, request.began, &reply, now);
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
        if let Stage::General(_) = request.stage {
            return None;
        }
        let (kind, end) = match &request.op {
            FastOp::Get(_) => (RequestKind::Read, request.deadline),
            FastOp::Put(_) => (RequestKind::Merge, request.deadline + FILL_SEATS),
        };
        let gather = node.routes.take_over(number, request.partition, end);
        for peer in request.awaited() {
            let reply = unexpected.iter().find(|(from, _)| *from == peer).map(|(_, reply)| reply.clone());
            gather.add_asked(peer, kind, request.began, reply);
        }
        let before = std::mem::replace(&mut request.stage, Stage::General(gather));
        Some(matches!(before, Stage::Waiting).then(|| request.client.take()))
    });
    match client.flatten() {
        Some(Some(client)) => client.into_iter().for_each(Waker::wake),
        Some(None) => finish(node, into_handover(node.fast_path.take(number))),
        None => {}
    }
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
    let is_slow = |peer| waited >= detector.fallback_after(peer) || detector.is_silent(peer);
    match (&request.stage, &request.op) {
        (Stage::Waiting, _) if now >= request.deadline => true,
        (Stage::Waiting, FastOp::Get(_)) => {
            waited >= OVERDUE
                || request
                    .awaited()
                    .any(|peer| is_slow(peer) || may_hedge && waited >= detector.hedge_after(peer))
        }
        (Stage::Waiting, FastOp::Put(_)) => {
            request.awaited().any(is_slow) || !request.is_local_done && waited >= OVERDUE
        }
        (Stage::Responded, _) => waited >= OVERDUE,
        (Stage::General(_), _) => false,
    }
}

const TICK: Duration = Duration::from_millis(1);
/// No reply counts as late before this time.
const TIMEOUT_MIN: Duration = Duration::from_millis(HEDGE_AFTER_MS_MIN);
