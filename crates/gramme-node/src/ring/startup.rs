//! Delays the first requests after a start until the node knows the newest layout (`docs/strict-design.md#conversion`). A node that starts
//! on an empty or old directory would otherwise serve a strict bucket as an ordinary one, and lose what it has acknowledged on its own.
//!
//! The gossip of a single peer is enough, and every peer compares its gossip as soon as it connects. A node that reaches nobody stops
//! waiting, since it must stay writeable.
//!
//! That peer may be empty too. So a node also remembers the strict buckets outside its data directory. It refuses those that it has
//! *forgotten* until it has their layout again, or all members turn out to have lost it.

use super::stage;
use crate::data_state::DataState;
use crate::env::Fact;
use crate::probe::Probe;
use crate::ring::Membership;
use crate::signal::Signal;
use crate::timeouts::STARTUP_WAIT;
use gramme_core::NodeId;
use gramme_core::gossip::Line;
use gramme_core::paxos::Decree;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// What a shard has learned of the layouts since its start.
#[derive(Default)]
pub(crate) struct Startup {
    /// At shard 0, a peer's listing of its gossip, while some of these entries have yet to arrive.
    pub(crate) listing: RefCell<Option<Vec<Line>>>,
    /// The newest layout that this node knew, once it had caught up with a peer.
    pub(crate) newest: Cell<Option<Decree>>,
    /// Notified when `newest` is set, and when the shard switches to new layouts.
    pub(crate) news: Signal,
    /// Whether requests no longer wait.
    pub(crate) is_over: Cell<bool>,
    /// At shard 0, while strict buckets are forgotten: the entries that each peer has listed and this node lacks.
    pub(crate) listings: RefCell<BTreeMap<NodeId, Vec<Line>>>,
    /// Whether no member knows the strict buckets that this node remembers, because all have lost their data.
    pub(crate) are_strict_buckets_lost: Cell<bool>,
}

/// Resolves once this shard may serve clients.
pub(crate) async fn wait(node: &Membership) {
    let startup = &node.startup;
    let has_caught_up = || {
        let is_current = |newest: Decree| node.live().newest_decree() >= newest;
        (startup.newest.get().is_some_and(is_current) || node.peers().next().is_none()).then_some(())
    };
    node.wait_until(node.opened_at + STARTUP_WAIT, &startup.news, has_caught_up).await;
    startup.is_over.set(true);
}

/// Shard 0 has found that a peer's gossip differs from its own in these entries at most.
pub(super) fn on_comparison(node: &Membership, peer: NodeId, theirs: &[Line]) {
    if node.startup.newest.get().is_none() {
        node.startup.listing.replace(Some(theirs.to_vec()));
    }
    if has_forgotten_any(node) {
        node.startup.listings.borrow_mut().insert(peer, theirs.to_vec());
    }
    on_gossip(node);
}

/// Shard 0 has stored new entries. Once it has one for each name that the peer has listed, it has all of the peer's layouts.
pub(super) fn on_gossip(node: &Membership) {
    let is_known = |theirs: &mut Vec<Line>| node.cluster.known().has_all_names(theirs);
    if node.startup.listing.borrow_mut().take_if(is_known).is_some() {
        let (newest, _) = node.chain.borrow().head();
        node.env.notify_shards(Fact::NewestLayout(newest));
        on_newest_layout(node, newest);
    }
    check_for_total_loss(node);
}

/// Gives up the forgotten strict buckets once this node has the gossip of all members, and still lacks them.
pub(crate) fn check_for_total_loss(node: &Membership) {
    // A new directory may still wait for members that the first layout lacks.
    if !has_forgotten_any(node) || node.directory.get() == DataState::Unverified {
        return;
    }
    let (head, listings) = (stage::head(node).1, node.startup.listings.borrow());
    let is_known =
        |peer| listings.get(&peer).is_some_and(|theirs| node.cluster.known().has_all_names(theirs));
    let has_all_gossip = head.members().iter().all(|member| member.id == node.id() || is_known(member.id));
    if has_all_gossip && head.strict_buckets().next_number() < node.options.remembered.next_number() {
        node.startup.are_strict_buckets_lost.set(true);
        node.env.notify_shards(Fact::StrictBucketsLost);
        node.env.probe(Probe::StrictBucketsLost);
    }
}

pub(crate) fn has_forgotten_any(node: &Membership) -> bool {
    let remembered = &node.options.remembered;
    !remembered.is_empty()
        && node.strict_buckets.borrow().next_number() < remembered.next_number()
        && !node.startup.are_strict_buckets_lost.get()
}

/// Whether a bucket became strict in a layout that this node once had, and has lost.
pub(crate) fn has_forgotten(node: &Membership, bucket: &str) -> bool {
    has_forgotten_any(node)
        && !node.is_strict(bucket)
        && node
            .options
            .remembered
            .get(bucket)
            .is_some_and(|strict| strict.group.number() >= node.strict_buckets().next_number())
}

pub(crate) fn on_newest_layout(node: &Membership, newest: Decree) {
    node.startup.newest.set(Some(newest));
    node.startup.news.notify();
}
