//! What the peers have reported about their space.

use crate::env::Mono;
use crate::memory::COLLECTIONS_PER_LIMIT;
use gramme_core::NodeId;
use gramme_wire::transact::{CacheRoom, Capacity, Shortage};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Capacities {
    /// Each peer's last report, and when it arrived.
    reports: BTreeMap<NodeId, (Capacity, Mono)>,
    /// The memory limit that each peer had at its last report, even if it has disconnected since.
    pub(crate) limits_bytes: BTreeMap<NodeId, u64>,
    /// When the last report of a shortage expires.
    shortages_until: Mono,
    /// This node's last report to all peers, and when it was sent.
    sent: Option<(Capacity, Mono)>,
    /// The peers that have connected since.
    pub(crate) newcomers: BTreeSet<NodeId>,
}

impl Capacities {
    pub(crate) fn record(&mut self, peer: NodeId, capacity: Capacity, now: Mono) {
        self.reports.insert(peer, (capacity, now));
        self.limits_bytes.insert(peer, capacity.collection_bytes_max.saturating_mul(COLLECTIONS_PER_LIMIT));
        if capacity.is_short() {
            self.shortages_until = now + SHORTAGE_LIFETIME;
        }
    }

    /// Forgets a peer that has disconnected. It may return with other limits, or another release.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.reports.remove(&peer);
    }

    /// Returns a peer's capacity. A shortage expires, in case the report of its end was lost.
    pub(crate) fn get(&self, peer: NodeId, now: Mono) -> Option<Capacity> {
        let &(capacity, at) = self.reports.get(&peer)?;
        let expired = Capacity { shortage: Shortage::None, caches: CacheRoom::Enough, ..capacity };
        Some(if now.since(at) < SHORTAGE_LIFETIME { capacity } else { expired })
    }

    pub(crate) fn may_have_shortage(&self, now: Mono) -> bool {
        now < self.shortages_until
    }

    /// Returns whether all peers are due a report of this node's capacity, and if so, counts it as sent.
    pub(crate) fn take_due_report(&mut self, own: Capacity, now: Mono) -> bool {
        let interval = if own.is_short() { SHORTAGE_LIFETIME / 3 } else { REPORT_INTERVAL };
        let is_due = self.sent.is_none_or(|(sent, at)| sent != own || now.since(at) >= interval);
        if is_due {
            self.sent = Some((own, now));
        }
        is_due
    }

    pub(crate) fn has_reported(&self) -> bool {
        self.sent.is_some()
    }
}

const SHORTAGE_LIFETIME: Duration = Duration::from_secs(3);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
