//! Serves requests from peers. Most are handled inline in the receive loop. A request that must wait for the disk gets its own task, so
//! that it does not delay the others.

use super::properties::{EXPIRES, FOR_CLIENT, FOR_PRIMARY, ONCE, Properties, READS, SHED};
use crate::coordinate::{
    confirm_here, create_here, flush_here, latest, newest_evicted_here, put_here, watch_here,
};
use crate::env::{Fact, Mono};
use crate::front::Node;
use crate::heal::regions::{fill, overwritten};
use crate::heal::trees::roots;
use crate::heal::{closing, evict, exchange, handoff};
use crate::peers::{Arrival, refused};
use crate::probe::Probe;
use crate::ring::{bucket_gossip, cluster_gossip, lost_votes, share, steps, votes};
use crate::shard::local::{acknowledge_merge, holds, merge_here, read, rows_here, take_over, unless_late};
use crate::shard::merge_batch::merge_batch;
use crate::shard::{Layer, fetch, now_or_later};
use crate::store::Holding;
use crate::transact::door::conditions;
use crate::{strict, transact};
use gramme_core::limits::SERVED_MAX;
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{
    Digest, Message, Op, PeerReply, PeerRequest, PullSource, Put, Reason, RegionRequest, TreeRoot,
};
use std::sync::Arc;
use std::time::Duration;

/// Serves one request of a peer.
pub(crate) fn serve(
    node: &Node,
    from: NodeId,
    correlation: u64,
    partition: PartitionId,
    request: PeerRequest,
    deadline: Mono,
) {
    let respond = {
        let node = node.clone();
        move |body: PeerReply| _ = reply(&node, from, correlation, partition, body)
    };
    if let PeerRequest::Read { key, .. } = &request {
        node.touch(partition, key);
    }
    match screen(node, from, correlation, &request, deadline) {
        Ok(()) => {}
        Err(Some(reason)) => return respond(refused(reason)),
        Err(None) => return,
    }
    match request {
        PeerRequest::Transact { shard, message } => {
            transact::receive(node, Address { node: from, shard }, *message, deadline)
        }
        PeerRequest::Check { keys } => serve_async(node, "check", respond, async move |node| {
            Ok(PeerReply::Checked { latest: latest(node, from, &keys).await })
        }),
        PeerRequest::ReadPrimary { key, have, base } if node.may_read_unlocked(partition, &key) => {
            serve(node, from, correlation, partition, PeerRequest::Read { key, have, base }, deadline)
        }
        PeerRequest::ReadPrimary { .. } => respond(refused(Reason::Locked)),
        PeerRequest::Read { ref key, have: Some(have), base }
            if let Some(batch) = holds(node, partition, key, have) =>
        {
            let (node, key) = (node.clone(), key.clone());
            node.clone().store.when_durable(batch, move |fate| match fate {
                Ok(()) => respond(PeerReply::Same),
                Err(_) => serve_read(&node, partition, key, base, deadline, respond),
            });
        }
        PeerRequest::Read { key, base, .. } => serve_read(node, partition, key, base, deadline, respond),
        PeerRequest::Fetch { key, state, wanted } => {
            serve_async(node, "give elements", respond, async move |node| {
                fetch::serve_fetch(node, partition, &key, state, &wanted).await
            })
        }
        PeerRequest::MergeBatch { layout_version, records } => {
            merge_batch(node, from, layout_version, records, respond)
        }
        PeerRequest::Merge { ref key, ref record, hint_for: None, buffered, after, .. }
            if let Some(batch) = take_over(node, partition, key, record, after) =>
        {
            acknowledge_merge(node, partition, key, batch, buffered, respond);
        }
        PeerRequest::Merge { .. } | PeerRequest::MergeCommitted { .. } => {
            let respond = closing::send_closed_on_void(node, from, partition, respond);
            merge_here(node, from, partition, request, respond);
        }
        PeerRequest::Forward { put } => forward(node, (from, correlation), partition, *put, deadline),
        PeerRequest::Set { put } => {
            let arrival = arrival_from(node, from);
            now_or_later(node, "set", async move |node| match node.admit() {
                Ok(()) => transact::set_for_peer(&node, from, partition, *put, arrival, respond).await,
                Err(reason) => respond(refused(reason)),
            })
        }
        PeerRequest::Confirm { incarnation, first, last } => {
            serve_async(node, "confirm", respond, async move |node| {
                Ok(confirm_here(node, partition, incarnation, first..=last).await)
            })
        }
        PeerRequest::Share { wanted, versions } => {
            serve_async(node, "share", respond, async move |node| share::serve(node, wanted, *versions).await)
        }
        PeerRequest::LastUsed { keys } => {
            respond(PeerReply::LastUsed { times_ms: evict::last_used(node, partition, &keys) })
        }
        PeerRequest::Evict { keys, cutoff_ms } => serve_async(node, "evict", respond, async move |node| {
            transact::evict(node, partition, &keys, cutoff_ms).await.map(|()| PeerReply::Evicted)
        }),
        PeerRequest::NewestEvicted { bucket } => {
            respond(PeerReply::NewestEvicted { written_ms: newest_evicted_here(node, partition, &bucket) })
        }
        PeerRequest::Held => respond(PeerReply::Held { writes: node.held_writes(partition) }),
        PeerRequest::Seen | PeerRequest::Flush { .. } => {
            serve_async(node, "flush", respond, async move |node| flush_here(node, partition, request).await)
        }
        PeerRequest::Create { puts } => {
            let arrival = arrival_from(node, from);
            serve_async(node, "create", respond, async move |node| {
                node.admit()?;
                Ok(PeerReply::Created { outcomes: create_here(node, &puts, arrival, deadline).await })
            })
        }
        PeerRequest::Feed(request) => now_or_later(node, "feed", async move |node| {
            let reply = crate::feed::serve(&node, partition, *request).await;
            respond(reply.map_or_else(refused, |reply| PeerReply::Feed(Box::new(reply))));
        }),
        PeerRequest::Snapshot(request) => now_or_later(node, "snapshot", async move |node| {
            respond(crate::snapshot::serve(&node, partition, *request).await)
        }),
        PeerRequest::Watch { key, tag } => node.spawn("watch", async move |node| {
            let tag = watch_here(&node, partition, &key, tag, deadline).await;
            respond(tag.map_or_else(|| refused(Reason::WrongNode), |tag| PeerReply::Watched { tag }));
        }),
        PeerRequest::List { .. } | PeerRequest::Copy { .. } => {
            serve_async(node, "list", respond, async move |node| rows_here(node, partition, &request).await)
        }
        PeerRequest::Ping => {
            let time = node.env.clocks().report(node.env.wall_ms(), node.env.now());
            respond(PeerReply::Ping { time });
        }
        PeerRequest::BucketsDigest { digest } => bucket_gossip::compare(node, from, digest),
        PeerRequest::Buckets { facts, reply } => {
            bucket_gossip::receive(node, from, facts.into_iter().collect(), reply)
        }
        PeerRequest::Reconcile(step) => cluster_gossip::reconcile(node, from, step),
        PeerRequest::Digests { digests } => {
            let digests: Arc<[Digest]> = digests.into();
            node.env.notify_shards(Fact::Digests { from, correlation, digests: digests.clone() });
            exchange::on_digests(node, from, correlation, &digests);
        }
        PeerRequest::Pull { .. } => serve_async(node, "serve a pull", respond, async move |node| {
            exchange::begin(node, from, partition, request).await
        }),
        PeerRequest::PullMore { session, after } => {
            serve_async(node, "serve a pull", respond, async move |node| {
                exchange::more(node, from, session, after).await
            })
        }
        PeerRequest::Offer { seen, former_home } => {
            serve_async(node, "offered hints", respond, async move |node| {
                let source = if former_home { PullSource::FormerHome } else { PullSource::Hints };
                handoff::on_offer(node, from, partition, &seen, source).await
            })
        }
        PeerRequest::Survey { layout_version, .. } | PeerRequest::Freeze { layout_version, .. }
            if layout_version > 0 && layout_version != node.live().layout_version() =>
        {
            steps::differs(node, from);
            respond(refused(Reason::StaleLayout));
        }
        // A survey without a fence closes nothing.
        PeerRequest::Survey { about, layout_version: 0 } => {
            serve_async(node, "survey", respond, async move |node| {
                closing::report(node, partition, &about).await
            })
        }
        PeerRequest::Survey { about, .. } => serve_async(node, "survey", respond, async move |node| {
            closing::survey(node, partition, &about).await
        }),
        PeerRequest::Freeze { incarnation, set, .. } => {
            serve_async(node, "freeze", respond, async move |node| {
                closing::freeze(node, partition, incarnation, &set).await
            })
        }
        PeerRequest::Ends { ends } => closing::learn_all(node, partition, &ends),
        // A node votes even while it is overloaded, because votes are few.
        PeerRequest::Paxos(message) => {
            now_or_later(node, "paxos", async move |node| respond(votes::vote(&node, &message).await))
        }
        PeerRequest::Acceptor => respond(lost_votes::report(node)),
        PeerRequest::TreeRoots { reply, roots, .. } => {
            let roots: Arc<[TreeRoot]> = roots.into();
            node.env.notify_shards(Fact::Roots { from, reply, roots: roots.clone() });
            roots::compare(node, from, reply, &roots);
        }
        PeerRequest::TreeNodes { level, nodes } => {
            let children = roots::nodes_here(node, partition, level, &nodes);
            respond(children.unwrap_or_else(|| refused(Reason::WrongNode)));
        }
        PeerRequest::TreeKeys { depth, leaves, after } => {
            serve_async(node, "tree keys", respond, async move |node| {
                let leaves = leaves.into_iter().collect();
                roots::keys_here(node, partition, depth, &leaves, after).await.ok_or(Reason::WrongNode)
            })
        }
        PeerRequest::Strict(call) => strict::receive(node, partition, *call, deadline, respond),
        PeerRequest::Region(call) => match call.request {
            RegionRequest::IsFilled => respond(fill::answer(node, partition).unwrap_or_else(refused)),
            RegionRequest::Overwritten(_) if is_overloaded(node) => {}
            RegionRequest::Overwritten(writes) => {
                now_or_later(node, "count overwritten writes", async move |node| {
                    overwritten::count_as_seen(&node, partition, writes).await
                })
            }
            _ => respond(refused(Reason::WrongNode)),
        },
        PeerRequest::Relay(relay) => super::relay::receive(node, from, partition, *relay),
        PeerRequest::AuditDone => roots::done(node, partition, from),
    }
}

/// Checks a request against its properties. The error has the reason to reply with, unless the request gets no reply.
fn screen(
    node: &Node,
    from: NodeId,
    correlation: u64,
    request: &PeerRequest,
    deadline: Mono,
) -> Result<(), Option<Reason>> {
    let properties = Properties::of_peer(request);
    if properties.has(FOR_CLIENT) {
        node.admission().count_request();
    }
    if properties.has(FOR_PRIMARY) {
        transact::requested(node, from);
    }
    if properties.has(ONCE) && !node.once.borrow_mut().is_first(from, correlation) {
        return Err(None);
    }
    if super::strict::takes_for_ordinary(node, properties.scope) {
        steps::differs(node, from);
        return Err((!matches!(request, PeerRequest::Transact { .. })).then_some(Reason::StaleLayout));
    }
    if properties.has(READS) && node.live.borrow().is_fenced_out(from) {
        node.env.probe(Probe::ReadFenced);
        steps::differs(node, from);
        return Err(Some(Reason::StaleLayout));
    }
    if properties.has(EXPIRES) && node.env.now() >= deadline {
        return Err(Some(Reason::TooLate));
    }
    if is_fenced(node, from, properties.layout_version) {
        return Err(Some(Reason::StaleLayout));
    }
    if properties.has(SHED) && is_overloaded(node) { Err(Some(Reason::Overloaded)) } else { Ok(()) }
}

/// Whether a client's write must be refused because it uses older layouts than this node has adopted. If it were accepted, a new home that
/// has already pulled everything from this node would miss it (`docs/protocol/membership.md#ring-changes`).
fn is_fenced(node: &Node, from: NodeId, layout_version: u64) -> bool {
    if layout_version == 0 {
        return false;
    }
    let mine = node.live().layout_version();
    if layout_version != mine {
        steps::differs(node, from);
    }
    layout_version < mine
}

fn arrival_from(node: &Node, from: NodeId) -> Arrival {
    Arrival { sent_after: node.transit.borrow().sent_after(from), ..Arrival::from_here(node.env.now()) }
}

fn serve_read(
    node: &Node,
    partition: PartitionId,
    key: Key,
    base: Option<u64>,
    deadline: Mono,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    serve_async(node, "read", respond, async move |node| {
        unless_late(node, deadline, read(node, partition, &key, base, Holding::No)).await
    })
}

/// Serves a request that may have to wait for the disk. Refuses it if too many are already waiting.
fn serve_async(
    node: &Node,
    name: &'static str,
    respond: impl FnOnce(PeerReply) + 'static,
    work: impl AsyncFnOnce(&Node) -> Result<PeerReply, Reason> + 'static,
) {
    if is_overloaded(node) {
        return respond(refused(Reason::Overloaded));
    }
    now_or_later(node, name, async move |node| respond(work(&node).await.unwrap_or_else(refused)));
}

fn is_overloaded(node: &Node) -> bool {
    let is_full = node.waiting_peer_requests() >= SERVED_MAX;
    if is_full {
        node.env.probe(Probe::Shed);
    }
    is_full
}

/// Coordinates a put that a peer has forwarded. This node finishes the put even if the peer disconnects.
fn forward(
    node: &Node,
    (from, correlation): (NodeId, u64),
    partition: PartitionId,
    put: Put,
    deadline: Mono,
) {
    let arrival = arrival_from(node, from);
    // This node need not be a home: the forwarding node may have found no home that could coordinate.
    if let Err(reason) = node.admit() {
        reply(node, from, correlation, partition, refused(reason));
        return;
    }
    node.enter();
    node.spawn("forwarded put", async move |node| {
        let (result, remainder) = if conditions::needs_primary(&node, &put) {
            transact::requested(&node, from);
            Box::pin(conditions::put_as_primary(&node, partition, &put, arrival, deadline)).await
        } else {
            put_here(&node, partition, &put, arrival, deadline).await
        };
        let body = PeerReply::Forward { result: result.map(Box::new).map_err(Box::new) };
        // Without this reply, the peer would apply the edit again elsewhere, perhaps after its mark is gone.
        let spare = matches!(put.op, Op::Edit { .. }).then(|| body.clone());
        if let (false, Some(body)) = (reply(&node, from, correlation, partition, body), spare) {
            node.spawn("reply again", async move |node| {
                while node.env.now() < deadline && !reply(&node, from, correlation, partition, body.clone()) {
                    node.env.sleep_until(node.env.now() + FULL_QUEUE_PAUSE).await;
                }
            });
        }
        if let Some(attempt) = remainder.attempt() {
            node.track_reply(from, attempt);
        }
        node.leave();
        remainder.finish().await;
    });
}

/// Returns whether the reply could be sent. If not, the peer's request times out.
fn reply(node: &Node, to: NodeId, correlation: u64, partition: PartitionId, reply: PeerReply) -> bool {
    let (sent_ns, body) = (node.env.now().0, transact::attach_terms(node, to, reply).into());
    node.env.send(to, Message { correlation, partition, remaining_us: 0, sent_ns, body })
}

const FULL_QUEUE_PAUSE: Duration = Duration::from_millis(20);
