//! Gossip for cluster state, such as what each node publishes about itself (the paper, 4.8.2). Every second a node sends a digest to one
//! random peer, and it pushes new entries to a few peers immediately. [`gramme_core::gossip`] merges entries and finds differences; this
//! module decides whom to send them to and what to accept.
//!
//! Invariant: an entry is durable here before this node forwards it, shows it or acts on it. A single task applies the entries in sequence,
//! so the stored row for each entry name always holds the winner of the merge.
//!
//! A node's entries about itself contain a random number that changes at every start. A peer may know a later entry under this node's id,
//! from an earlier process or from a duplicate node. This node then republishes its own entry with a later stamp.
//!
//! A node refuses entries that are unreadable or stamped too far ahead, entries about itself from other nodes, layouts without their proof,
//! and entries about nodes that were removed long ago.

use crate::probe::Probe;
use crate::ring::{Membership, bucket_gossip, notifications, startup, steps, users, votes};
use crate::shard::state::row;
use crate::store::rows::{self, KIND_CLUSTER};
use gramme_core::NodeId;
use gramme_core::change::{BadLink, Chain, Link};
use gramme_core::gossip::{Difference, Entry, Gossip, Name, name_bytes};
use gramme_core::limits::{GOSSIP_MS, GOSSIP_PUSHES, REMOVED_KNOWN_VERSIONS, STAGE_MS};
use gramme_core::region::LinkState;
use gramme_wire::{PeerRequest, Reconcile};
use std::time::Duration;

/// Sends a digest to one random peer every second. While some member has never been heard from, the digest goes to all peers, because a new
/// cluster starts without that member only once all the others agree that it is missing. Bucket settings are gossiped separately, on the
/// same schedule.
///
/// In a large cluster, the digest goes to all peers only once it has stopped changing, and then with exponential backoff.
pub(crate) async fn run_loop(node: Membership) {
    let env = node.env.clone();
    let (mut last_digest, mut settled_rounds) = (0, 0u64);
    loop {
        env.sleep_until(env.now() + Duration::from_millis(GOSSIP_MS)).await;
        node.cluster.drop_future_entries(node.id(), node.env.time_ms());
        republish_if_superseded(&node);
        steps::advance(&node);
        node.cluster.reconciling.borrow_mut().clear();
        let digest = node.cluster.known().digest();
        settled_rounds =
            if std::mem::replace(&mut last_digest, digest) == digest { settled_rounds + 1 } else { 0 };
        let may_broadcast = !is_large(&node) || settled_rounds.is_power_of_two();
        let broadcasts = may_broadcast && !node.cluster.unheard(node.live().newest()).is_empty();
        let peers = if broadcasts { node.peers().collect() } else { random_peers(&node, 1) };
        peers.into_iter().for_each(|peer| send_digest(&node, peer));
        random_peers(&node, 1).into_iter().for_each(|peer| bucket_gossip::send_digest(&node, peer));
    }
}

/// Stores the entries that have arrived, and only then uses them and passes them on.
pub(crate) async fn apply_loop(node: Membership) {
    let gossip = &node.cluster;
    loop {
        let arrived = gossip.dequeue_all().await;
        let mut updated = gossip.known().clone();
        let mut chain = node.chain.borrow().clone();
        let accepted = merge_entries(&node, arrived, &mut updated, &mut chain);
        if accepted.is_empty() {
            continue;
        }
        let forgotten = prune_obsolete(&mut updated, &mut chain);
        let rows =
            accepted.iter().map(|(name, entry)| row(name, entry)).map(|(row, value)| (row, Some(value)));
        let removed = forgotten.iter().map(|name| (rows::node_row(KIND_CLUSTER, &name_bytes(name)), None));
        let is_durable = match node.store.change_raw(rows.chain(removed)) {
            Ok(batch) => node.store.wait(batch).await.is_ok(),
            Err(_) => false,
        };
        if !is_durable {
            // Perhaps no other node has these entries yet, for example a layout that was just committed here. So this
            // node keeps trying to store them.
            node.env.sleep_until(node.env.now() + Duration::from_millis(GOSSIP_MS)).await;
            accepted.into_iter().for_each(|(name, entry)| _ = gossip.enqueue(name, entry));
            continue;
        }
        let before = node.chain.borrow().settled();
        let after = chain.settled();
        gossip.set_known(updated);
        users::update_runtime_if_changed(&node, &accepted);
        notifications::update_runtime(&node);
        *node.chain.borrow_mut() = chain;
        if before != after {
            votes::learn(&node, after);
        }
        node.ring_change.news.notify();
        steps::advance(&node);
        startup::on_gossip(&node);
        accepted.iter().for_each(|_| node.env.probe(Probe::NodeFactTaken));
        // Random pushes sometimes miss a node, whose writes would then wait for the next digest.
        let has_own_progress = accepted.iter().any(|(name, _)| *name == Name::Progress(node.id()));
        let pushes = if has_own_progress && !is_large(&node) { usize::MAX } else { GOSSIP_PUSHES };
        for peer in random_peers(&node, pushes) {
            send_step(
                &node,
                peer,
                Reconcile::Entries(Difference { send: accepted.clone(), want: Vec::new() }),
            );
        }
        // In a ring change every member publishes several entries, and each batch costs time in proportion to the members. Pausing makes
        // the batches fewer and larger.
        if is_large(&node) {
            let pause = BATCH_PAUSE_PER_MEMBER * node.live().members().len() as u32;
            node.env.sleep_until(node.env.now() + pause).await;
        }
    }
}

fn is_large(node: &Membership) -> bool {
    node.live().members().len() > SMALL_MEMBERS_MAX
}

/// Whether to answer a peer whose digest differs. A node that starts gets such a digest from every peer, and needs only a few of them. The
/// others try again in a later round.
fn may_reconcile(node: &Membership, peer: NodeId) -> bool {
    let mut peers = node.cluster.reconciling.borrow_mut();
    if !is_large(node) || peers.len() < RECONCILED_PER_ROUND_MAX {
        peers.insert(peer);
    }
    peers.contains(&peer)
}

/// Merges the new and valid entries into `updated`, and layouts also into `chain`. Returns the results of their merges.
fn merge_entries(
    node: &Membership,
    mut arrived: Vec<(Name, Entry)>,
    updated: &mut Gossip,
    chain: &mut Chain,
) -> Vec<(Name, Entry)> {
    // After the sort, each layout follows its parent. A second pass tries the layouts in reverse order: a node that starts from a late
    // layout can verify an earlier one only through its successor.
    arrived.sort_by(|one, other| one.0.cmp(&other.0));
    let second_pass: Vec<(Name, Entry)> =
        arrived.iter().rev().filter(|(name, _)| matches!(name, Name::Layout(..))).cloned().collect();
    let mut accepted = Vec::new();
    let first_pass_len = arrived.len();
    for (index, (name, entry)) in arrived.into_iter().chain(second_pass).enumerate() {
        if !updated.is_newer(&name, &entry) || is_obsolete(chain, &name) {
            continue;
        }
        if matches!(name, Name::Layout(..)) {
            let added = Link::read(&name, &entry).ok().map(|link| chain.add(&link));
            match added {
                Some(Ok(_)) => node.env.probe(Probe::LayoutTaken),
                // Both conflicting layouts are kept and gossiped, so that every node raises an alarm.
                Some(Err(BadLink::Contradiction(decree))) => {
                    node.env.probe(Probe::LayoutContradicted(decree));
                }
                // The second pass tries this layout again.
                Some(Err(_)) | None if index < first_pass_len => continue,
                Some(Err(BadLink::NoParent | BadLink::Unproven(_))) | None => {
                    node.env.probe(Probe::NodeFactRefused);
                    continue;
                }
            }
        }
        if updated.merge_one(&name, &entry)
            && let Some(merged) = updated.get(&name).cloned()
        {
            accepted.push((name, merged));
        }
    }
    accepted
}

/// Whether an entry is about a removed node and no longer needed. Staged changes are obsolete once the node is removed, and its other
/// entries many layouts later. All nodes forget the same entries, since all know the same layouts.
fn is_obsolete(chain: &Chain, name: &Name) -> bool {
    let head = chain.head();
    let long_ago = |node: NodeId| {
        let at = chain.removed_at(node);
        at.is_some_and(|at| at.version + REMOVED_KNOWN_VERSIONS < head.0.version)
    };
    match name {
        Name::Layout(..) | Name::User(_) | Name::Notifications => false,
        Name::Region(region) => head.1.regions().state(*region) == Some(LinkState::Removed),
        Name::Staged(key) => {
            let node = key.get(..8).and_then(|id| <[u8; 8]>::try_from(id).ok()).map(u64::from_le_bytes);
            node.is_some_and(|node| head.1.removed().contains(&NodeId(node)))
        }
        Name::Node(node) | Name::Progress(node) => long_ago(*node),
    }
}

/// Forgets the entries that are no longer needed, and the layouts that gossip no longer has.
fn prune_obsolete(updated: &mut Gossip, chain: &mut Chain) -> Vec<Name> {
    let old = |(name, _): (&Name, &Entry)| is_obsolete(chain, name).then(|| name.clone());
    let forgotten: Vec<Name> = updated.entries().filter_map(old).collect();
    forgotten.iter().for_each(|name| updated.forget(name));
    let first = updated.entries().find_map(|(name, _)| match name {
        Name::Layout(decree, _) => Some(*decree),
        _ => None,
    });
    if let Some(first) = first.filter(|_| chain.line().count() > gramme_core::limits::CHAIN_MAX) {
        chain.forget_before(first);
    }
    forgotten
}

/// Publishes the entries of an admin operation: stores them durably, and gossips them.
pub(crate) async fn publish(node: &Membership, entries: Vec<(Name, Entry)>) -> Result<(), String> {
    if !entries.iter().cloned().all(|(name, entry)| node.cluster.enqueue(name, entry)) {
        return Err("this node's gossip queue is full: try again".to_string());
    }
    let is_known = || {
        let known = node.cluster.known();
        entries.iter().all(|(name, entry)| known.includes(name, entry)).then_some(())
    };
    let until = node.env.now() + Duration::from_millis(STAGE_MS);
    node.wait_until(until, &node.ring_change.news, is_known).await.ok_or_else(|| {
        "the change could not be made durable here in time: it may or may not take effect, check again"
            .to_string()
    })
}

/// Sends a peer the digest of all gossip that this node knows.
pub(crate) fn send_digest(node: &Membership, peer: NodeId) {
    let digest = node.cluster.known().digest();
    send_step(node, peer, Reconcile::Digest { digest });
}

/// Handles one step of a reconciliation with a peer. Replies with the next step, if there is a difference.
pub(crate) fn reconcile(node: &Membership, from: NodeId, step: Reconcile) {
    // Peers send gossip only to shard 0, so a message for another shard is invalid.
    if node.options.shard != 0 {
        return;
    }
    let reply = {
        let known = node.cluster.known();
        match &step {
            Reconcile::Digest { digest } => {
                let differs = *digest != known.digest();
                if differs && !may_reconcile(node, from) {
                    return;
                }
                differs.then(|| Reconcile::Sums { sums: Box::new(known.sums()) })
            }
            Reconcile::Sums { sums } => Some(known.differing(sums))
                .filter(|&parts| parts != 0)
                .map(|parts| Reconcile::Listing { parts, lines: known.listing(parts) }),
            Reconcile::Listing { parts, lines } => Some(known.difference(*parts, lines))
                .filter(|difference| *difference != Difference::default())
                .map(Reconcile::Entries),
            Reconcile::Entries(Difference { want, .. }) => Some(known.wanted(want))
                .filter(|send| !send.is_empty())
                .map(|send| Reconcile::Entries(Difference { send, want: Vec::new() })),
        }
    };
    match &step {
        Reconcile::Digest { .. } | Reconcile::Sums { .. } if reply.is_none() => {
            startup::on_comparison(node, from, &[])
        }
        Reconcile::Listing { lines, .. } => startup::on_comparison(node, from, lines),
        _ => {}
    }
    let agrees = reply.is_none() && matches!(step, Reconcile::Digest { .. });
    let is_news = agrees && node.cluster.agreeing.borrow_mut().insert(from);
    if is_news && (!is_large(node) || !node.cluster.unheard(node.live().newest()).is_empty()) {
        steps::update_runtime(node);
    }
    if let Some(reply) = reply {
        send_step(node, from, reply);
    }
    if let Reconcile::Entries(Difference { send, .. }) = step {
        send.into_iter().for_each(|(name, entry)| receive_entry(node, name, entry));
    }
}

/// Validates an entry from a peer, and queues it to be stored.
fn receive_entry(node: &Membership, name: Name, entry: Entry) {
    let gossip = &node.cluster;
    if !gossip.known().is_newer(&name, &entry) {
        return;
    }
    if name == Name::Node(node.id()) {
        return gossip.superseded_at(entry.stamp);
    }
    if name == Name::Progress(node.id()) {
        return gossip.progress_superseded_by(&entry);
    }
    if !gossip.is_acceptable(&name, &entry, node.env.time_ms()) {
        return node.env.probe(Probe::NodeFactRefused);
    }
    if !gossip.enqueue(name, entry) {
        node.env.probe(Probe::Shed);
    }
}

/// Republishes this node's own entries with a later stamp, if another process has used a newer one under its id. This happens at most once
/// a second, because two nodes with the same id would otherwise overwrite each other in a tight loop.
fn republish_if_superseded(node: &Membership) {
    let gossip = &node.cluster;
    if let Some((outdone, mut theirs)) = gossip.progress_superseded.take() {
        let mine = steps::own_progress(node, &gossip.known());
        // If a removed node's disk has gone back, it may have data again, and must hand that over before it says so.
        let is_removed = node.chain.borrow().removed_at(node.id()).is_some();
        theirs.emptied = if is_removed { mine.emptied } else { theirs.emptied };
        let (name, entry) = mine.join(theirs).entry(node.id(), node.stamp_after(outdone), gossip.boot);
        gossip.enqueue(name, entry);
    }
    let Some(outdone) = gossip.superseded.take() else { return };
    let (name, entry) = node.options.fact.entry(node.id(), node.stamp_after(outdone), gossip.boot);
    node.env.probe(Probe::NodeFactOutdone);
    gossip.enqueue(name, entry);
}

/// Returns `count` different peers, chosen at random; all peers if there are fewer.
fn random_peers(node: &Membership, count: usize) -> Vec<NodeId> {
    let mut peers: Vec<NodeId> = node.peers().collect();
    if peers.len() > count {
        for index in 0..count {
            let other = index + (node.env.random() % (peers.len() - index) as u64) as usize;
            peers.swap(index, other);
        }
        peers.truncate(count);
    }
    peers
}

fn send_step(node: &Membership, peer: NodeId, step: Reconcile) {
    bucket_gossip::send_gossip(node, peer, PeerRequest::Reconcile(step));
}

/// A cluster with more members paces its gossip.
const SMALL_MEMBERS_MAX: usize = 32;
const RECONCILED_PER_ROUND_MAX: usize = 8;
/// With 1,024 members that is a quarter of a second, and an entry reaches them in about seven hops.
const BATCH_PAUSE_PER_MEMBER: Duration = Duration::from_micros(250);
