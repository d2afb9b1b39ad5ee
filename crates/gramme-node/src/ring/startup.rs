//! Delays the first requests after a start until the node knows the newest layout (`docs/strict-design.md#conversion`). A node that starts
//! on an empty or old directory would otherwise serve a strict bucket as an ordinary one, and lose what it has acknowledged on its own.
//!
//! The gossip of a single peer is enough, and every peer compares its gossip as soon as it connects. A node that reaches nobody stops
//! waiting, since it must stay writeable.

use crate::env::Fact;
use crate::shard::Node;
use gramme_core::gossip::Line;
use gramme_core::paxos::Decree;
use std::time::Duration;

/// Resolves once this shard may serve clients.
pub(crate) async fn wait(node: &Node) {
    let startup = &node.0.startup;
    let has_caught_up = || {
        let is_current = |newest: Decree| node.live().newest_decree() >= newest;
        (startup.newest.get().is_some_and(is_current) || node.peers().next().is_none()).then_some(())
    };
    node.wait_until(startup.began.get() + WAIT_MAX, &startup.news, has_caught_up).await;
    startup.is_over.set(true);
}

/// Shard 0 has found that a peer's gossip differs from its own in these entries at most.
pub(super) fn on_comparison(node: &Node, theirs: &[Line]) {
    if node.0.startup.newest.get().is_none() {
        node.0.startup.listing.replace(Some(theirs.to_vec()));
        on_gossip(node);
    }
}

/// Shard 0 has stored new entries. Once it has one for each name that the peer has listed, it has all of the peer's layouts.
pub(super) fn on_gossip(node: &Node) {
    let is_known = |theirs: &mut Vec<Line>| node.0.cluster.known().has_all_names(theirs);
    if node.0.startup.listing.borrow_mut().take_if(is_known).is_some() {
        let (newest, _) = node.0.ring_change.chain.borrow().head();
        node.0.env.notify_shards(Fact::NewestLayout(newest));
        on_newest_layout(node, newest);
    }
}

pub(crate) fn on_newest_layout(node: &Node, newest: Decree) {
    node.0.startup.newest.set(Some(newest));
    node.0.startup.news.notify();
}

/// Counted from the start of the shard. Connecting and comparing take about five round trips.
const WAIT_MAX: Duration = Duration::from_millis(500);
