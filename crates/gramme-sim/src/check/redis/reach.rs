//! Decides from the ground truth which nodes and writes a node could reach. Times are in microseconds.

use crate::workload::redis::RedisHistory;
use crate::workload::redis::tracer::TracedCommand;
use crate::world::truth::{Component, GroundTruth, Outage, StoredCopy, Token};
use gramme_core::limits::PING_MS;
use std::collections::BTreeSet;
use std::ops::Range;

/// A running node cannot know at once that a peer or a link is back. It has this long to reconnect and to ping.
pub(super) const DISCOVERY_US: u64 = 2 * PING_MS * 1000;

/// The cluster as one node can use it at one instant.
pub(super) struct Reach<'r> {
    node: usize,
    relays: &'r [usize],
    out: BTreeSet<Component>,
    /// When those components came back that the node may not have discovered yet.
    undiscovered_returns: BTreeSet<u64>,
}

impl<'r> Reach<'r> {
    /// Returns `None` if the node itself is not running, and so decides nothing.
    pub(super) fn new(truth: &GroundTruth, relays: &'r [usize], node: usize, at: u64) -> Option<Reach<'r>> {
        let begun = || truth.outages.iter().filter(|outage| outage.span.start <= at);
        let own = begun().filter(|outage| outage.component == Component::Process(node));
        let returned = own.map(|outage| outage.span.end).max().unwrap_or(0);
        // A node that has just returned must wait for its links, so it gets no time to discover what was back before it.
        let counts = |outage: &&Outage| {
            returned < outage.span.end && at < outage.span.end.saturating_add(DISCOVERY_US)
        };
        let out = begun().filter(counts).map(|outage| outage.component).collect();
        let undiscovered_returns =
            begun().filter(counts).map(|outage| outage.span.end).filter(|&end| end <= at).collect();
        (returned <= at).then_some(Reach { node, relays, out, undiscovered_returns })
    }

    /// Whether the node can read from a host, directly or through a third node.
    pub(super) fn includes(&self, host: usize) -> bool {
        !self.out.contains(&Component::Disk(host)) && self.has_path(host)
    }

    /// Whether a host is running, but the links to it are out.
    pub(super) fn is_cut_from(&self, host: usize) -> bool {
        !self.out.contains(&Component::Process(host)) && !self.has_path(host)
    }

    fn has_path(&self, host: usize) -> bool {
        [self.node]
            .iter()
            .chain(self.relays)
            .any(|&via| self.is_linked(self.node, via) && self.is_linked(via, host))
    }

    fn is_linked(&self, from: usize, to: usize) -> bool {
        let needed = [Component::Process(to), Component::Link(from, to), Component::Link(to, from)];
        needed.iter().all(|component| !self.out.contains(component))
    }
}

/// Returns the hosts through which a command's messages may go: the members of the cluster.
pub(super) fn relays(history: &RedisHistory, command: &TracedCommand) -> Vec<usize> {
    (0..history.hosts).filter(|host| !command.outsiders.contains(host)).collect()
}

/// Returns the copies that a write had at an instant.
pub(super) fn copies_at(truth: &GroundTruth, token: Token, at: u64) -> Vec<&StoredCopy> {
    truth.copies.get(&token).into_iter().flatten().filter(|copy| copy.span.contains(&at)).collect()
}

/// Whether, at some instant of `span`, a running node could reach none of a write's `copies`. Before `completed`, the write counts as being
/// wherever it was at that time.
pub(super) fn was_out_of_reach(
    truth: &GroundTruth,
    relays: &[usize],
    node: usize,
    span: Range<u64>,
    copies: &[&StoredCopy],
    completed: u64,
) -> bool {
    let outages = truth.outages.iter().flat_map(|outage| [outage.span.start, outage.span.end]);
    let removals = copies.iter().map(|copy| copy.span.end);
    let changes = outages.chain(removals).filter(|at| span.contains(at));
    std::iter::once(span.start).chain(changes).any(|at| {
        let Some(reach) = Reach::new(truth, relays, node, at) else { return false };
        let is_destroyed = |copy: &StoredCopy| {
            copy.rotted.is_some_and(|rotted| rotted <= at)
                || truth
                    .wipes
                    .iter()
                    .any(|&(host, wiped)| host == copy.host && (copy.span.start..=at).contains(&wiped))
        };
        let is_lost =
            Vec::from_iter(copies.iter().map(|copy| is_destroyed(copy) || !reach.includes(copy.host)));
        // Until a node has discovered that a link is back, it has no reason to look for copies that have since crossed it.
        reach.undiscovered_returns.iter().chain([&at]).any(|&known| {
            let mut present = copies
                .iter()
                .zip(&is_lost)
                .filter(|(copy, _)| copy.span.contains(&known.max(completed)))
                .peekable();
            present.peek().is_some() && present.all(|(_, is_lost)| *is_lost)
        })
    })
}
