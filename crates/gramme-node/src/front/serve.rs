//! Serves requests from peers. Most are handled inline in the receive loop. A request that must wait for the disk gets its own task, so
//! that it does not delay the others.
//!
//! A read, listing or forwarded put is refused after its deadline, but a merge is accepted however late it arrives.

use crate::coordinate::{confirm_here, watch_here};
use crate::env::{Fact, Mono};
use crate::heal::trees::roots;
use crate::heal::{closing, exchange, handoff};
use crate::peers::{Came, refused};
use crate::probe::Probe;
use crate::ring::{bucket_gossip, cluster_gossip, commit, notifications, steps};
use crate::shard::local::{holds, merge_here, read, rows_here, stored, take_over};
use crate::shard::{Node, fetch, now_or_later};
use crate::transact;
use gramme_core::limits::SERVED_MAX;
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::transact::Transact;
use gramme_wire::{Digest, Message, PeerReply, PeerRequest, PullOf, Put, Reason, TreeRoot};
use std::sync::Arc;

/// Serves one request of a peer.
pub(crate) fn serve(
    node: &Node,
    from: NodeId,
    correlation: u64,
    partition: PartitionId,
    request: PeerRequest,
    deadline: Mono,
) {
    let late = node.0.env.now() >= deadline;
    let answer = {
        let node = node.clone();
        move |said: PeerReply| reply(&node, from, correlation, partition, said)
    };
    match request {
        // A duplicate: the first copy gets the reply.
        _ if is_for_once(&request) && !node.0.once.borrow_mut().is_first(from, correlation) => {}
        PeerRequest::Transact { shard, message } => {
            transact::receive(node, Address { node: from, shard }, *message, deadline)
        }
        PeerRequest::Check { keys } => answer(PeerReply::Checked {
            latest: keys.iter().map(|key| transact::latest(node, key)).collect(),
        }),
        PeerRequest::ReadPrimary { key, have, base } if node.may_read_unlocked(partition, &key) => {
            serve(node, from, correlation, partition, PeerRequest::Read { key, have, base }, deadline)
        }
        PeerRequest::ReadPrimary { .. } => answer(refused(Reason::Locked)),
        PeerRequest::Read { .. }
        | PeerRequest::Set { .. }
        | PeerRequest::Forward { .. }
        | PeerRequest::List { .. }
        | PeerRequest::Copy { .. }
            if late =>
        {
            answer(refused(Reason::TooLate))
        }
        PeerRequest::Read { ref key, have: Some(have), base }
            if let Some(batch) = holds(node, partition, key, have) =>
        {
            let (node, key) = (node.clone(), key.clone());
            node.clone().0.store.when_durable(batch, move |fate| match fate {
                Ok(()) => answer(PeerReply::Same),
                Err(_) => serve_read(&node, partition, key, base, answer),
            });
        }
        PeerRequest::Read { key, base, .. } => serve_read(node, partition, key, base, answer),
        PeerRequest::Fetch { key, state, wanted } => {
            later(node, "give elements", answer, async move |node| {
                fetch::give(node, partition, &key, state, &wanted).await
            })
        }
        PeerRequest::Merge { fence, .. } if is_fenced(node, from, fence) => {
            answer(refused(Reason::StaleLayout))
        }
        PeerRequest::Merge { .. } if is_overloaded(node) => answer(refused(Reason::Overloaded)),
        PeerRequest::Merge { ref key, ref record, hint_for: None, buffered, after, .. }
            if let Some(batch) = take_over(node, partition, key, record, after) =>
        {
            stored(node, partition, key, batch, buffered, answer);
        }
        PeerRequest::Merge { .. } => {
            let answer = closing::taught(node, from, partition, answer);
            merge_here(node, from, partition, request, answer);
        }
        PeerRequest::Forward { put } => {
            let came = Came { at: node.0.env.now(), sent_after: node.0.transit.borrow().sent_after(from) };
            forward(node, partition, *put, came, deadline, answer);
        }
        PeerRequest::Set { put } => {
            let came = Came { at: node.0.env.now(), sent_after: node.0.transit.borrow().sent_after(from) };
            later(node, "set", answer, async move |node| {
                node.admit()?;
                Ok(transact::set_for_peer(node, partition, *put, came).await)
            })
        }
        PeerRequest::Confirm { incarnation, first, last } => {
            later(node, "confirm", answer, async move |node| {
                Ok(confirm_here(node, partition, incarnation, first..=last).await)
            })
        }
        PeerRequest::Notify { entry } => {
            later(
                node,
                "notifications",
                answer,
                async move |node| Ok(notifications::adopt(node, entry).await),
            )
        }
        PeerRequest::Watch { key, tag } => node.spawn("watch", async move |node| {
            let tag = watch_here(&node, partition, &key, tag, deadline).await;
            answer(tag.map_or_else(|| refused(Reason::Unsuitable), |tag| PeerReply::Watched { tag }));
        }),
        PeerRequest::List { .. } | PeerRequest::Copy { .. } => {
            later(node, "list", answer, async move |node| rows_here(node, partition, &request).await)
        }
        PeerRequest::Ping => {
            let told = node.0.env.clocks().tell(node.0.env.wall_ms(), node.0.env.now());
            answer(PeerReply::Ping { told });
        }
        PeerRequest::BucketsDigest { digest } => bucket_gossip::compare(node, from, digest),
        PeerRequest::Buckets { facts, reply } => {
            bucket_gossip::receive(node, from, facts.into_iter().collect(), reply)
        }
        PeerRequest::Reconcile(step) => cluster_gossip::hear(node, from, step),
        PeerRequest::Digests { digests } => {
            let digests: Arc<[Digest]> = digests.into();
            node.0.env.tell_shards(Fact::Digests { from, correlation, digests: digests.clone() });
            exchange::answer(node, from, correlation, &digests);
        }
        PeerRequest::Pull { .. } => later(node, "serve a pull", answer, async move |node| {
            exchange::begin(node, from, partition, request).await
        }),
        PeerRequest::PullMore { session, after } => later(node, "serve a pull", answer, async move |node| {
            exchange::more(node, from, session, after).await
        }),
        PeerRequest::Offer { seen, former_home } => later(node, "offered hints", answer, async move |node| {
            let of = if former_home { PullOf::FormerHome } else { PullOf::Hints };
            handoff::offered(node, from, partition, &seen, of).await
        }),
        PeerRequest::Survey { fence, .. } | PeerRequest::Freeze { fence, .. }
            if fence > 0 && fence != node.live().fence() =>
        {
            steps::differs(node, from);
            answer(refused(Reason::StaleLayout));
        }
        PeerRequest::Survey { about, .. } => {
            later(node, "survey", answer, async move |node| closing::survey(node, partition, &about).await)
        }
        PeerRequest::Freeze { incarnation, set, .. } => later(node, "freeze", answer, async move |node| {
            closing::freeze(node, partition, incarnation, &set).await
        }),
        PeerRequest::Ends { ends } => closing::learn_all(node, partition, &ends),
        // A node votes even while it is overloaded, because votes are few.
        PeerRequest::Paxos(asked) => {
            now_or_later(node, "paxos", async move |node| answer(commit::answer(&node, &asked).await))
        }
        // A node of release 5feb7bb with `storage.reclaim = false` has trees that count tombstones. They cannot be
        // compared with this node's.
        PeerRequest::TreeRoots { skips_tombstones: false, .. } => {}
        PeerRequest::TreeRoots { reply, roots, .. } => {
            let roots: Arc<[TreeRoot]> = roots.into();
            node.0.env.tell_shards(Fact::Roots { from, reply, roots: roots.clone() });
            roots::compare(node, from, reply, &roots);
        }
        PeerRequest::TreeNodes { level, nodes } => {
            let children = roots::nodes_here(node, partition, level, &nodes);
            answer(children.unwrap_or_else(|| refused(Reason::Unsuitable)));
        }
        PeerRequest::TreeKeys { depth, leaves, after } => {
            later(node, "tree keys", answer, async move |node| {
                let leaves = leaves.into_iter().collect();
                roots::keys_here(node, partition, depth, &leaves, after).await.ok_or(Reason::Unsuitable)
            })
        }
        PeerRequest::AuditDone => roots::done(node, partition, from),
    }
}

/// Whether a duplicate of this request must be ignored.
fn is_for_once(request: &PeerRequest) -> bool {
    match request {
        PeerRequest::Transact { message, .. } => matches!(**message, Transact::Commit(_)),
        _ => matches!(request, PeerRequest::Forward { .. } | PeerRequest::Set { .. }),
    }
}

fn serve_read(
    node: &Node,
    partition: PartitionId,
    key: Key,
    base: Option<u64>,
    answer: impl FnOnce(PeerReply) + 'static,
) {
    later(node, "read", answer, async move |node| read(node, partition, &key, base).await)
}

/// Serves a request that may have to wait for the disk. Refuses it if too many are already waiting.
fn later(
    node: &Node,
    name: &'static str,
    answer: impl FnOnce(PeerReply) + 'static,
    work: impl AsyncFnOnce(&Node) -> Result<PeerReply, Reason> + 'static,
) {
    if is_overloaded(node) {
        return answer(refused(Reason::Overloaded));
    }
    now_or_later(node, name, async move |node| answer(work(&node).await.unwrap_or_else(refused)));
}

fn is_overloaded(node: &Node) -> bool {
    let is_full = node.0.served.get() >= SERVED_MAX;
    if is_full {
        node.0.env.probe(Probe::Shed);
    }
    is_full
}

/// Whether a client's write must be refused because it uses older layouts than this node has adopted. A new home that has already pulled
/// everything from this node would miss the write (`docs/protocol.md#ring-changes`).
fn is_fenced(node: &Node, from: NodeId, fence: u64) -> bool {
    let mine = node.live().fence();
    if fence == 0 || fence == mine {
        return false;
    }
    steps::differs(node, from);
    fence < mine
}

fn forward(
    node: &Node,
    partition: PartitionId,
    put: Put,
    came: Came,
    deadline: Mono,
    answer: impl FnOnce(PeerReply) + 'static,
) {
    // This node need not be a home: the forwarding node may have found no home that could coordinate.
    match node.admit() {
        Ok(()) => node.put_for_peer(partition, put, came, deadline, answer),
        Err(reason) => answer(refused(reason)),
    }
}

fn reply(node: &Node, to: NodeId, correlation: u64, partition: PartitionId, said: PeerReply) {
    let (sent_ns, body) = (node.0.env.now().0, said.into());
    // If the reply cannot be sent, the peer's request times out.
    let _ = node.0.env.send(to, Message { correlation, partition, remaining_us: 0, sent_ns, body });
}
