//! What shard 0 knows of the ring change that is under way.

use crate::env::{Mono, Ring};
use crate::live::SwitchReport;
use crate::signal::Signal;
use gramme_core::NodeId;
use gramme_core::paxos::{Acceptor, Decree};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What shard 0 knows of the ring change that is under way.
#[derive(Default)]
pub(crate) struct RingChange {
    /// This member's Paxos acceptor for the next layout. `None` if its state was lost from disk, in which case the member abstains.
    pub(crate) acceptor: RefCell<Option<Acceptor>>,
    /// Whether the acceptor was rebuilt for the open decree only.
    pub(crate) is_provisional: Cell<bool>,
    /// Whether this node's proposer may have replies from an acceptor whose state was lost since.
    pub(crate) must_restart_round: Cell<bool>,
    /// The latest layout that this process has committed. It enters the chain once it is durable.
    pub(crate) published: Cell<Decree>,
    /// How often shard 0 has sent layouts to the shards.
    pub(super) epoch: Cell<u64>,
    reports: RefCell<BTreeMap<usize, SwitchReport>>,
    /// The ring that shard 0 last passed to the runtime.
    runtime_ring: RefCell<Option<Arc<Ring>>>,
    /// Notified when this node has learned something new about the ring.
    pub(crate) news: Signal,
    /// When this node last compared gossip with a peer because the peer's writes used other layouts.
    pub(crate) compared_at: Cell<Mono>,
    /// Whether a commit is running at this node. Only one may run at a time.
    pub(crate) committing: Cell<bool>,
    /// Removed nodes that have handed over everything.
    pub(crate) decommissioned: RefCell<BTreeSet<NodeId>>,
    /// The members that have been down since this node filled the target. One that returns stays in the set, because a step may already
    /// have been reported and must not be undone.
    pub(crate) absent: RefCell<BTreeSet<NodeId>>,
    /// The latest layout that this process has fenced, whether or not it has reported that.
    pub(crate) fenced: Cell<Decree>,
    /// The latest layout that this process has reported as emptied, whether or not that report is stored yet.
    pub(crate) emptied: Cell<Decree>,
    /// Whether a task looks for strict buckets that have closed, to remove them from the layout.
    pub(crate) watches_strict_buckets: Cell<bool>,
}

impl RingChange {
    pub(crate) fn new(acceptor: Option<Acceptor>) -> RingChange {
        RingChange { acceptor: RefCell::new(acceptor), ..RingChange::default() }
    }

    /// Records a shard's progress report. Returns `false` if a later report from that shard has already arrived.
    pub(crate) fn record_report(&self, report: SwitchReport) -> bool {
        let mut reports = self.reports.borrow_mut();
        let latest = reports.entry(report.shard).or_default();
        let is_new = report.number > latest.number;
        if is_new {
            *latest = report;
        }
        is_new
    }

    /// Whether all `shards` shards have reported on the latest layouts, and `has` is true of each report.
    pub(crate) fn all_shards(&self, shards: usize, has: fn(&SwitchReport) -> bool) -> bool {
        let reports = self.reports.borrow();
        let matching = reports.values().filter(|report| report.epoch == self.epoch.get() && has(report));
        matching.count() == shards
    }

    /// Returns the ring to pass to the runtime, or `None` if it is unchanged.
    pub(crate) fn ring_if_changed(&self, ring: Ring) -> Option<Arc<Ring>> {
        if self.runtime_ring.borrow().as_ref().is_some_and(|previous| is_same(previous, &ring)) {
            return None;
        }
        let ring = Arc::new(ring);
        *self.runtime_ring.borrow_mut() = Some(ring.clone());
        Some(ring)
    }
}

fn is_same(one: &Ring, other: &Ring) -> bool {
    let hashes = |ring: &Ring| (ring.reads.hash(), ring.newest.hash());
    let rest = |ring: &Ring| {
        (ring.peers.clone(), ring.decommissioned.clone(), ring.unheard.clone(), ring.agreeing.clone())
    };
    hashes(one) == hashes(other) && rest(one) == rest(other) && one.strict == other.strict
}
