//! Keeps a deposed primary from succeeding (`docs/rounds.md#deposed-primaries`).
//!
//! A primary that was paused or cut off still has locks, and writes in flight. The members that have accepted a term without it go on
//! merging its records, but attach that term to their replies. So it learns of its successor before it has a quorum, and its writes fail.
//! A write that a member acknowledged earlier is in the seen clock which that member gave the successor.

use crate::probe::Probe;
use crate::transact::Transactor;
use crate::transact::send::{send, send_local, send_to_partition, split_by_shard};
use gramme_core::locks::Address;
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::PeerReply;
use gramme_wire::transact::Transact;

type Terms = Vec<(PartitionId, Term)>;

/// Records that this node accepts a term which leaves out the `lost` members.
pub(in crate::transact) fn accept(node: &Transactor, partition: PartitionId, term: Term, lost: &[NodeId]) {
    let previous = node.locks.primary_state(partition).last_accepted.replace(term.node);
    // A side with too few members and homes must not fail the writes of the other side's primary when the network heals.
    let live = node.live();
    if 2 * lost.len() > live.participants().len()
        && !live.is_majority(partition, |home| !lost.contains(&home))
    {
        return;
    }
    let may_be_primary = |member: &&NodeId| previous == Some(**member) || live.is_home(partition, **member);
    for &member in lost.iter().filter(may_be_primary) {
        let mut all = node.failover.deposed.borrow_mut();
        let deposed = all.entry(member).or_default();
        deposed.unconfirmed.insert(partition, term);
        deposed.count += 1;
    }
}

/// How many terms this shard has accepted without a peer.
pub(in crate::transact) fn count(node: &Transactor, peer: NodeId) -> u64 {
    node.failover.deposed.borrow().get(&peer).map_or(0, |deposed| deposed.count)
}

/// Returns the terms of which a peer has yet to learn, if there are any.
fn unconfirmed(node: &Transactor, peer: NodeId) -> Option<Terms> {
    let all = node.failover.deposed.borrow();
    let terms = &all.get(&peer)?.unconfirmed;
    (!terms.is_empty()).then(|| terms.clone().into_iter().collect())
}

/// Whether a peer may still consider itself the primary, although it has been deposed. This node's own copies must then not count towards
/// its quorums.
pub(in crate::transact) fn is_unaware(node: &Transactor, peer: NodeId) -> bool {
    node.failover.deposed.borrow().get(&peer).is_some_and(|deposed| !deposed.unconfirmed.is_empty())
}

/// Tells a peer of the terms that it has missed. Returns whether there are any.
pub(in crate::transact) fn notify(node: &Transactor, peer: NodeId) -> bool {
    let Some(terms) = unconfirmed(node, peer) else { return false };
    send_to_partition(node, peer, terms[0].0, Transact::Deposed { terms }, node.env.now());
    true
}

/// Attaches the terms that a peer has missed to a reply which counts towards a quorum.
pub(crate) fn attach_terms(node: &Transactor, to: NodeId, reply: PeerReply) -> PeerReply {
    use PeerReply::{Changed, Checked, Merge, Read, Same};
    match matches!(reply, Merge | Checked { .. } | Read { .. } | Same | Changed { .. })
        .then(|| unconfirmed(node, to))
        .flatten()
    {
        Some(terms) => PeerReply::Fenced { shard: node.address().shard, terms, reply: Box::new(reply) },
        None => reply,
    }
}

/// Handles a member's notice that these terms have started without this node.
pub(crate) fn handle_deposed(node: &Transactor, from: Address, mut terms: Terms) {
    terms.retain(|(partition, _)| usize::from(partition.0) < node.live().partitions());
    for (shard, terms) in split_by_shard(node, &mut terms, |(partition, _)| *partition) {
        send_local(node, shard, from, Transact::Deposed { terms }, node.env.now());
    }
    terms.iter().for_each(|&(partition, term)| pass_on(node, from.node, partition, term));
    if terms.iter().filter(|(partition, term)| node.locks.depose(*partition, *term)).count() > 0 {
        node.env.probe(Probe::Deposed);
    }
    send(node, from, Transact::Resigned { terms });
}

/// The primary whose term this node accepted last may have been cut off with it, and must not count on this node's copies either.
fn pass_on(node: &Transactor, sender: NodeId, partition: PartitionId, term: Term) {
    let state = node.locks.primary_state(partition);
    let is_other = |primary: &NodeId| ![node.id(), sender, term.node].contains(primary);
    if let Some(primary) = state.last_accepted.filter(is_other)
        && term >= state.primacy.term()
    {
        node.failover.deposed.borrow_mut().entry(primary).or_default().unconfirmed.insert(partition, term);
    }
}

pub(in crate::transact) fn handle_resigned(node: &Transactor, from: NodeId, terms: Terms) {
    let mut all = node.failover.deposed.borrow_mut();
    let Some(deposed) = all.get_mut(&from) else { return };
    for (partition, term) in terms {
        if deposed.unconfirmed.get(&partition) == Some(&term) {
            deposed.unconfirmed.remove(&partition);
        }
    }
}
