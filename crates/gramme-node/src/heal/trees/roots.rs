//! Shares this home's Merkle trees with the other homes: sends their roots, and serves requests for the nodes and keys below them.
//!
//! An incomplete replica takes no part, because it is repaired by a refill, not by an audit.

use crate::heal::Healer;
use crate::heal::trees::audit::AUDIT_TIMEOUT;
use crate::heal::trees::scan;
use crate::probe::Probe;
use crate::store::rows::{self, KIND_DATA};
use gramme_core::merkle::{FAN_OUT, Item, item, leaf_of};
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{Message, PeerReply, PeerRequest, TreeRoot};
use std::collections::BTreeSet;

/// Sends a peer the roots of the shared partitions. If `reply` is set, the peer responds with its own roots.
pub(crate) fn send_roots(node: &Healer, peer: NodeId, reply: bool) {
    send_some_roots(node, peer, reply, |_| true);
}

/// Compares again the partitions that have not been verified since an administrator asked. A write in flight can make two roots differ
/// for one home only. If that home has the higher id, the other sees nothing to audit, and never tells it so.
pub(crate) fn resend_unverified(node: &Healer) {
    let asked_at = node.audits.asked_at.get();
    for peer in node.peers().collect::<Vec<_>>() {
        send_some_roots(node, peer, true, |partition| {
            node.trees.audited(partition, peer).verified_at < asked_at
        });
    }
}

fn send_some_roots(node: &Healer, peer: NodeId, reply: bool, is_wanted: impl Fn(PartitionId) -> bool) {
    let trees = &node.trees;
    let live = node.live();
    let shared = |p: &PartitionId| live.is_counted_home(*p, peer) && is_complete(node, *p) && is_wanted(*p);
    let root = |partition| trees.tree(partition, |tree| TreeRoot { partition, root: tree.root() });
    let roots: Vec<TreeRoot> = trees.partitions().into_iter().filter(shared).filter_map(root).collect();
    if roots.is_empty() {
        return;
    }
    let body = PeerRequest::TreeRoots { reply, roots };
    // A peer that is not connected gets the roots in the next round.
    let _ = node.routes.send(peer, Message::NO_PARTITION, body, node.env.now() + AUDIT_TIMEOUT);
}

/// Compares a peer's roots with those of this shard. A partition with equal roots is marked as verified with that peer. Otherwise the home
/// with the lower id audits it. If the peer has the lower id, this shard sends it its own roots now, so that the peer need not wait for the
/// next round to notice the difference.
pub(crate) fn compare(node: &Healer, from: NodeId, reply: bool, roots: &[TreeRoot]) {
    let trees = &node.trees;
    let mut peer_audits = false;
    for &TreeRoot { partition, root } in roots {
        let is_shared = node.live().is_counted_home(partition, from) && is_complete(node, partition);
        match trees.tree(partition, |tree| tree.root() == root).filter(|_| is_shared) {
            Some(true) => verified(node, partition, from),
            Some(false) if node.id() < from => node.audits.differs(partition, from),
            Some(false) => peer_audits = true,
            None => {}
        }
    }
    node.audits.changed.notify();
    if reply || peer_audits {
        let received = BTreeSet::from_iter(roots.iter().map(|root| root.partition));
        send_some_roots(node, from, false, |partition| received.contains(&partition));
    }
}

/// Notes that a peer has audited this partition with this node, and that both copies are equal.
pub(crate) fn done(node: &Healer, partition: PartitionId, from: NodeId) {
    if node.live().is_counted_home(partition, from) {
        verified(node, partition, from);
    }
}

pub(crate) fn verified(node: &Healer, partition: PartitionId, peer: NodeId) {
    let now = node.env.now();
    node.trees.with(partition, |watched| {
        let audited = watched.audits.entry(peer).or_default();
        (audited.verified_at, audited.differs_since) = (Some(now), None);
    });
    node.env.probe(Probe::AuditVerified);
}

pub(crate) fn is_complete(node: &Healer, partition: PartitionId) -> bool {
    node.home(partition).is_some_and(|replica| node.is_complete(&replica))
}

/// Returns the hashes of the children of these tree nodes, for a peer's audit.
pub(crate) fn nodes_here(
    node: &Healer,
    partition: PartitionId,
    level: u8,
    nodes: &[u32],
) -> Option<PeerReply> {
    let reply = node.trees.tree(partition, |tree| {
        let children: Option<Vec<[Item; FAN_OUT]>> =
            nodes.iter().map(|&node| tree.children(level, node)).collect();
        Some(PeerReply::TreeNodes { depth: tree.depth(), hashes: children.unwrap_or_default().concat() })
    });
    reply.flatten().filter(|_| is_complete(node, partition))
}

/// Returns one page of the keys in these leaves, with their hashes, for a peer's audit.
pub(crate) async fn keys_here(
    node: &Healer,
    partition: PartitionId,
    depth: u8,
    leaves: &BTreeSet<u32>,
    after: Option<Key>,
) -> Option<PeerReply> {
    if !is_complete(node, partition) || !(1..=gramme_core::merkle::DEPTH_MAX).contains(&depth) {
        return None;
    }
    let after = after.map(|key| rows::key_row(partition, KIND_DATA, &key));
    let page = scan::page(node, partition, after).await.ok()?;
    let is_wanted = |key: &[u8]| leaves.contains(&leaf_of(key, depth));
    let lost = u32::from(!page.is_intact && page.corrupt.is_empty());
    let unreadable = lost + page.corrupt.iter().filter(|row| is_wanted(&rows::rest(row))).count() as u32;
    let keys =
        page.rows.into_iter().filter(|(key, _)| is_wanted(key.as_bytes())).filter_map(|(key, record)| {
            let item = item(&key, &record);
            (item != 0).then_some((key, item))
        });
    let keys = keys.collect();
    // The next page starts after this key. If the key is corrupt, the request fails.
    let next = page.next.map(|row| Key::from_joined(rows::rest(&row))).transpose().ok()?;
    Some(PeerReply::TreeKeys { keys, next, unreadable })
}
