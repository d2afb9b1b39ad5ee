//! Drives this node from one layout to the next. Shard 0 reads every node's reported progress, takes the next step if it may, and durably
//! publishes its own progress. The decision depends only on local knowledge, so it can be evaluated at any time and any number of times.
//!
//! ```text
//! step    shard 0 reports it when
//! adopt   every shard uses the target too
//! fill    every node has adopted the target, and every shard here holds all that the target assigns to it
//! read    every node has filled, every shard here uses the target for reads, and no older request is under way
//! fence   only absent members still use the old layout, and every shard here refuses their reads
//! retire  every node that the change involves has fenced
//! rest    every node uses the target for reads, and the shards here have handed over what they no longer need
//! ```

use crate::env::{Fact, Mono, Peer, Ring};
use crate::live::{LiveLayouts, NewLayouts, SwitchReport};
use crate::probe::Probe;
use crate::request::Health;
use crate::ring::{Membership, cluster_gossip};
use crate::shard::load::{all_progress, progress_of};
use gramme_core::change::{Chain, ChangeState, Progress, Step, catch_up, change_state, skip};
use gramme_core::gossip::{Gossip, Name, NodeFact};
use gramme_core::{NodeId, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Handles a shard's report of its progress with new layouts.
pub(crate) fn on_report(node: &Membership, report: SwitchReport) {
    if node.options.shard != 0 {
        return;
    }
    if node.ring_change.record_report(report) {
        advance(node);
    }
}

/// Takes the next step of the ring change, if it is allowed.
pub(crate) fn advance(node: &Membership) {
    if node.options.shard != 0 {
        return;
    }
    let change = &node.ring_change;
    let (stored, reported) = {
        let known = node.cluster.known();
        (own_progress(node, &known), all_progress(&known, node.id()))
    };
    let caught_up = catch_up(&node.chain.borrow(), stored, &reported);
    let mine = caught_up.unwrap_or(stored);
    // The others accept a skipped member's reads again when it reports, so its shards must switch first. Any other node must report first:
    // it becomes a home of other partitions, and may not be their old home again after a crash.
    if caught_up.is_some() && !skip::is_bystander(&node.chain.borrow(), node.id(), stored.reads, mine.reads) {
        return publish_progress(node, mine);
    }
    let absent = absent(node);
    // A report cannot be taken back while it is being stored, so the node must not take new data that the report denies.
    let promised = Progress { emptied: mine.emptied.max(change.emptied.get()), ..mine };
    let stand = change_state(&node.chain.borrow(), node.id(), promised, &reported, &absent);
    let is_switching = mine.filled == stand.target && stand.live.len() > 1;
    change.absent.replace(if is_switching { absent } else { BTreeSet::new() });
    let fenced = if stand.step == Step::Fence { stand.target } else { mine.fenced };
    change.fenced.set(change.fenced.get().max(fenced));
    let decommissioned = decommissioned(&node.chain.borrow(), mine, node.id(), &reported);
    let may_read = stand.step == Step::Read && stand.awaited.is_empty();
    let reads = if may_read { stand.target } else { mine.reads };
    let live = {
        let chain = node.chain.borrow();
        let leaving = leaving(&chain, &reported);
        let fenced_out = skip::fenced_out(&chain, node.id(), change.fenced.get(), &reported);
        let live = LiveLayouts::from_chain(&chain, &stand.live, reads, stored.adopted, leaving);
        live.map(|live| live.fence_out(fenced_out).without(&decommissioned))
    };
    *change.decommissioned.borrow_mut() = decommissioned;
    if let Some(live) = live {
        install(node, live);
    }
    update_runtime(node);
    let reached = match caught_up {
        Some(progress) => change.all_shards(node.options.shards, |_| true).then_some(progress),
        None => step_taken(node, &stand, mine, may_read),
    };
    change.news.notify();
    if let Some(reached) = reached {
        publish_progress(node, reached);
    }
}

/// Returns the members that a ring change should skip if it does not involve them.
pub(crate) fn absent(node: &Membership) -> BTreeSet<NodeId> {
    let mut absent = node.ring_change.absent.borrow().clone();
    absent.extend(node.peers().filter(|&peer| node.health(peer) == Health::Down));
    absent
}

/// Reconciles gossip with a peer immediately, because its request has shown that it uses different layouts.
pub(crate) fn differs(node: &Membership, peer: NodeId) {
    let now = node.env.now();
    let last = node.ring_change.compared_at.get();
    if now.since(last) < COMPARE_AGAIN && last > Mono::default() {
        return;
    }
    node.ring_change.compared_at.set(now);
    match node.options.shard {
        0 => cluster_gossip::send_digest(node, peer),
        _ => node.env.notify_shards(Fact::Differs(peer)),
    }
}

/// What this node has last reported of its progress, or the first layout if it has reported nothing.
pub(crate) fn own_progress(node: &Membership, known: &Gossip) -> Progress {
    progress_of(known, node.id()).unwrap_or(Progress::at(node.options.first_decree()))
}

/// Returns the progress that this node may report next; `None` if it must still wait for a shard or for another node.
fn step_taken(node: &Membership, stand: &ChangeState, mine: Progress, may_read: bool) -> Option<Progress> {
    let is_all = |has| node.ring_change.all_shards(node.options.shards, has);
    let target = stand.target;
    match stand.step {
        Step::Adopt if is_all(|_| true) => Some(Progress { adopted: target, ..mine }),
        Step::Fill if stand.awaited.is_empty() && is_all(|report| report.filled) => {
            Some(Progress { filled: target, ..mine })
        }
        Step::Read if may_read && is_all(|report| report.drained) => Some(Progress { reads: target, ..mine }),
        Step::Fence if is_all(|_| true) => Some(Progress { fenced: target, ..mine }),
        Step::Retire if stand.awaited.is_empty() => {
            node.env.probe(Probe::LayoutRetired);
            Some(Progress { retired: target, ..mine })
        }
        Step::Idle
            if stand.awaited.is_empty()
                && mine.reads != node.options.first_decree()
                && mine.emptied != mine.reads
                && is_all(|report| report.empty) =>
        {
            Some(Progress { emptied: mine.reads, ..mine })
        }
        _ => None,
    }
}

/// Sends these layouts to every shard, unless shard 0 has already done so.
fn install(node: &Membership, live: LiveLayouts) {
    if node.installed.borrow().is_same(&live) {
        return;
    }
    node.installed.replace(live.clone());
    node.ring_change.epoch.update(|epoch| epoch + 1);
    let installing = Arc::new(NewLayouts { epoch: node.ring_change.epoch.get(), live });
    node.env.probe(Probe::RingInstalled);
    node.env.notify_shards(Fact::Layouts(installing.clone()));
    node.layout_switch.enqueue(installing);
}

/// Publishes this node's progress in the ring change, unless it has already done so.
fn publish_progress(node: &Membership, progress: Progress) {
    let (stamp, emptied) = (node.stamp_after(Stamp::default()), &node.ring_change.emptied);
    emptied.set(emptied.get().max(progress.emptied));
    node.cluster.publish_progress(node.id(), Progress { emptied: emptied.get(), ..progress }, stamp);
}

/// The nodes that were removed and have handed over everything.
fn decommissioned(
    chain: &Chain,
    mine: Progress,
    me: NodeId,
    reported: &BTreeMap<NodeId, Progress>,
) -> BTreeSet<NodeId> {
    let removed = chain.head().1.removed();
    let is_decommissioned = |(node, progress): (NodeId, Progress)| {
        let is_decommissioned =
            removed.contains(&node) && chain.has_handed_over(node, progress) == Some(true);
        is_decommissioned.then_some(node)
    };
    let all = reported.iter().map(|(node, progress)| (*node, *progress)).chain([(me, mine)]);
    all.filter_map(is_decommissioned).collect()
}

/// The removed nodes that were not declared lost, and may still have something to hand over.
fn leaving(chain: &Chain, reported: &BTreeMap<NodeId, Progress>) -> Vec<NodeId> {
    let was_lost = |node: NodeId| chain.line().any(|(_, layout)| layout.lost().contains(&node));
    let leaves = |(&node, &progress): (&NodeId, &Progress)| {
        (chain.has_handed_over(node, progress) == Some(false) && !was_lost(node)).then_some(node)
    };
    reported.iter().filter_map(leaves).collect()
}

/// Passes this node's layouts and peers to the runtime, if they have changed.
pub(crate) fn update_runtime(node: &Membership) {
    let change = &node.ring_change;
    let live = node.installed.borrow();
    let peers = live.participants().iter().filter(|&&peer| peer != node.id());
    let facts = node.cluster.known();
    let peer = |&id: &NodeId| {
        let fact = facts.get(&Name::Node(id)).and_then(|entry| NodeFact::read(entry).ok());
        let member = live.member(id);
        let advertised = fact.filter(|fact| !fact.address.is_empty()).map(|fact| (fact.name, fact.address));
        let (name, address) = advertised.or(member.map(|m| (m.name.clone(), m.address.clone())))?;
        Some((id, Peer { name, address }))
    };
    let unheard = node.cluster.unheard(live.newest());
    let ring = Ring {
        reads: live.reads().clone(),
        newest: live.newest().clone(),
        strict: live.strict_buckets().clone(),
        peers: peers.filter_map(peer).collect(),
        decommissioned: change.decommissioned.borrow().clone(),
        agreeing: if unheard.is_empty() { BTreeSet::new() } else { node.cluster.agreeing.borrow().clone() },
        unheard,
    };
    drop(facts);
    if let Some(ring) = change.ring_if_changed(ring) {
        node.env.set_ring(ring);
    }
}

/// The shortest time between two comparisons by [`differs`].
const COMPARE_AGAIN: Duration = Duration::from_millis(20);
