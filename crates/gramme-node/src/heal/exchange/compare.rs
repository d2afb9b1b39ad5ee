//! Compares seen clocks with other homes. Each round is one message of digests to each peer, and its reply.
//!
//! Invariant: a node reports a seen clock, as a digest or in full, only once it is durable. So if two digests are equal, each side knows
//! what the other has durably seen.
//!
//! Under load, writes in flight mean that two clocks are rarely equal. So a home pulls only if it still lacks something that it lacked in
//! the previous round. On a new connection it pulls immediately.

use crate::heal::exchange::state::Purpose;
use crate::heal::exchange::{receive, refill};
use crate::heal::{Healer, closing};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::{Layer, now_or_later};
use gramme_core::limits::{EXCHANGE_MS, SERVED_MAX};
use gramme_core::{Frontier, NodeId, PartitionId};
use gramme_wire::{Compared, Difference, Digest, Message, PeerReply, PeerRequest};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Sends these peers digests of what this shard has durably seen in the partitions that it shares with them.
pub(crate) async fn compare(node: &Healer, peers: &[NodeId], purpose: Purpose) {
    let digests: Vec<(Digest, Frontier)> = node
        .homes()
        .into_iter()
        .map(|(partition, replica)| {
            let generation = node.generation_of(&replica);
            let (seen, awaits_handoff) = (replica.compared_digest(), replica.awaits_handoff());
            (Digest { partition, generation, awaits_handoff, seen }, replica.bases_of(&replica.seen()))
        })
        .collect();
    let should_skip = node.store.check().is_err() || node.waiting_peer_requests() >= SERVED_MAX;
    if digests.is_empty() || should_skip || node.store.wait_all().await.is_err() {
        return;
    }
    let live = node.live();
    for &peer in peers {
        let shared = |digest: &&(Digest, Frontier)| live.is_counted_home(digest.0.partition, peer);
        let sent = digests
            .iter()
            .filter(shared)
            .map(|(d, bases)| (d.partition, (d.generation.number, bases.clone())));
        let sent: BTreeMap<_, _> = sent.collect();
        if sent.is_empty() {
            continue;
        }
        let digests = digests.iter().filter(shared).map(|(digest, _)| *digest).collect();
        let deadline = node.env.now() + Duration::from_millis(EXCHANGE_MS);
        let asked = node.routes.announce(peer, PeerRequest::Digests { digests }, deadline);
        if let Some(correlation) = asked {
            node.env.probe(Probe::DigestsSent);
            node.exchange.asked(peer, correlation, purpose, sent);
        }
    }
}

/// Replies to a peer's digests. Each shard replies for its own partitions.
pub(crate) fn on_digests(node: &Healer, from: NodeId, correlation: u64, digests: &[Digest]) {
    node.exchange.note_generations(from, digests.iter().map(|digest| digest.generation));
    let compared: Vec<Compared> =
        digests.iter().filter_map(|digest| compare_digest(node, from, *digest)).collect();
    let should_skip = node.store.check().is_err() || node.waiting_peer_requests() >= SERVED_MAX;
    if compared.is_empty() || should_skip {
        return;
    }
    now_or_later(node, "compare answer", async move |node| {
        if node.store.wait_all().await.is_err() {
            return;
        }
        for part in compared.chunks(COMPARED_MAX) {
            let body = PeerReply::Digests { compared: part.to_vec() }.into();
            let sent_ns = node.env.now().0;
            let partition = Message::NO_PARTITION;
            // If the reply cannot be sent, the peer asks again in the next round.
            let _ = node.env.send(from, Message { correlation, partition, remaining_us: 0, sent_ns, body });
        }
    });
}

fn compare_digest(node: &Healer, from: NodeId, digest: Digest) -> Option<Compared> {
    let Digest { partition, generation: theirs, awaits_handoff, seen } = digest;
    let replica = co_home(node, partition, from)?;
    let generation = node.generation_of(&replica);
    let mine = replica.seen();
    let equal = replica.compared_digest() == seen;
    let bases = replica.bases_of(&mine);
    let members = replica.members();
    let forgot = members.contradicts(from, theirs, &bases);
    let closed = replica.ended().closed().digest();
    let remembered = || members.get(from).cloned();
    let difference =
        (!equal || forgot).then(|| Difference { seen: mine.clone(), closed, remembered: remembered() });
    drop((members, mine));
    let bases = if equal { bases } else { Frontier::none() };
    replica.members_mut().note_digest(from, theirs, awaits_handoff, bases);
    Some(Compared { partition, generation, awaits_handoff: replica.awaits_handoff(), difference })
}

/// Handles a peer's reply to this shard's digests: records what the peer has seen, and pulls what is missing here. Starts a refill if the
/// peer remembers writes or a later generation that this replica does not know.
pub(crate) fn on_reply(node: &Healer, from: NodeId, correlation: u64, compared: Vec<Compared>) {
    let exchange = &node.exchange;
    let Some((purpose, mut sent)) = exchange.match_reply(from, correlation, &compared) else { return };
    exchange.note_generations(from, compared.iter().map(|compared| compared.generation));
    let mut has_lost = false;
    for Compared { partition, generation, awaits_handoff, difference } in compared {
        let Some((my_generation, bases)) = sent.remove(&partition) else { continue };
        let Some(replica) = co_home(node, partition, from) else { continue };
        if node.generation_of(&replica).number != my_generation {
            continue;
        }
        let mut is_conclusive = true;
        match difference {
            None => {
                replica.members_mut().note_digest(from, generation, awaits_handoff, bases);
                exchange.mark_in_sync(partition, from);
            }
            Some(difference) => {
                is_conclusive =
                    difference.remembered.as_ref().is_none_or(|remembered| replica.can_judge(remembered));
                if let Some(remembered) = &difference.remembered
                    && replica.has_forgotten(remembered)
                {
                    // If the store refuses the new rows, it refuses writes too, and the copy still counts as
                    // incomplete.
                    let _ = replica.begin_refill(remembered.generation);
                    has_lost = true;
                }
                let bases = replica.bases_of(&difference.seen);
                replica.members_mut().note_digest(from, generation, awaits_handoff, bases);
                if difference.closed != replica.ended().closed().digest() {
                    learn(node, partition, from);
                }
                let now = node.env.now();
                if purpose != Purpose::Reclaim
                    && (exchange.fall_behind(&replica, partition, from, difference.seen, purpose, now)
                        || purpose == Purpose::First)
                {
                    exchange.want(partition, from);
                }
            }
        }
        if is_conclusive {
            replica.verified_by(from);
            // Ends the verification now, before a ring change can add homes that have not replied yet.
            node.is_verified(&replica);
        }
    }
    exchange.round_ended(from);
    if has_lost {
        refill::continue_all(node);
    }
    receive::next(node);
}

/// Asks a peer which incarnations are closed, because the peer's set of them differs from this node's.
fn learn(node: &Healer, partition: PartitionId, peer: NodeId) {
    node.spawn("learn what has ended", async move |node| {
        // The next round tries again.
        let _ = closing::learn_from(&node, partition, peer).await;
    });
}

fn co_home(node: &Healer, partition: PartitionId, peer: NodeId) -> Option<Rc<Replica>> {
    node.home(partition).filter(|_| node.live().is_counted_home(partition, peer))
}

/// The maximum number of partitions per reply. With typical seen clocks, that is a few tens of kilobytes.
const COMPARED_MAX: usize = 256;
