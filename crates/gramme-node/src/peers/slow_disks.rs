//! The sync latencies that nodes with slow disks have reported, this one included. A primary syncs every write, so a home whose disk is
//! much slower than most homes' is passed over. If most disks are slow, nothing moves: every write waits for one of them anyway, and a new
//! term would add two such syncs.

use crate::env::Mono;
use gramme_core::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Callers pass in the current time.
#[derive(Debug, Default)]
pub(crate) struct SlowDisks {
    reports: BTreeMap<NodeId, (Mono, Duration)>,
    /// The peers that this node reached when it last checked whether a report was due.
    reached: Vec<NodeId>,
}

impl SlowDisks {
    pub(crate) fn record(&mut self, node: NodeId, latency: Duration, now: Mono) {
        self.reports.insert(node, (now, latency));
    }

    pub(crate) fn expire(&mut self, now: Mono) {
        self.reports.retain(|_, (at, _)| now.since(*at) < VALID_FOR);
    }

    /// Whether this node must report its latency now. A peer that has missed the last report would choose other primaries.
    pub(crate) fn is_due(
        &mut self,
        node: NodeId,
        latency: Duration,
        reached: Vec<NodeId>,
        now: Mono,
    ) -> bool {
        let before = std::mem::replace(&mut self.reached, reached);
        let has_new_peer = || self.reached.iter().any(|peer| !before.contains(peer));
        let is_outdated =
            |&(at, reported): &(Mono, Duration)| now.since(at) >= INTERVAL || latency >= 2 * reported;
        latency > REPORTED_ABOVE && (self.reports.get(&node).is_none_or(is_outdated) || has_new_peer())
    }

    pub(crate) fn has_reported(&self, node: NodeId) -> bool {
        self.reports.contains_key(&node)
    }

    /// Whether at least half of `homes` have a much faster disk than this one of them.
    pub(crate) fn is_slower(&self, node: NodeId, homes: impl Iterator<Item = NodeId> + Clone) -> bool {
        let latency = |node| self.reports.get(&node).map_or(REPORTED_ABOVE, |(_, latency)| *latency);
        let is_faster = |other: &NodeId| latency(node) >= TIMES_SLOWER * latency(*other);
        self.has_reported(node) && 2 * homes.clone().filter(is_faster).count() >= homes.count()
    }
}

/// A node that reports nothing is assumed to have this latency.
const REPORTED_ABOVE: Duration = Duration::from_millis(20);
const TIMES_SLOWER: u32 = 4;
const INTERVAL: Duration = Duration::from_secs(1);
const VALID_FOR: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    const HOMES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
    const SLOW: Duration = Duration::from_millis(100);

    #[test]
    fn a_slow_disk_is_passed_over_only_while_most_are_much_faster() {
        let mut disks = SlowDisks::default();
        disks.record(HOMES[0], SLOW, Mono(0));
        assert_eq!(HOMES.map(|home| disks.is_slower(home, HOMES.into_iter())), [true, false, false]);
        assert!(disks.is_slower(HOMES[0], HOMES[..2].iter().copied()));
        disks.record(HOMES[1], SLOW / 2, Mono(0));
        assert_eq!(HOMES.map(|home| disks.is_slower(home, HOMES.into_iter())), [false; 3]);
    }

    #[test]
    fn a_report_is_repeated_for_a_new_peer_and_before_it_expires() {
        let mut disks = SlowDisks::default();
        assert!(!disks.is_due(HOMES[0], REPORTED_ABOVE, vec![], Mono(0)));
        assert!(disks.is_due(HOMES[0], SLOW, vec![], Mono(0)));
        disks.record(HOMES[0], SLOW, Mono(0));
        assert!(!disks.is_due(HOMES[0], SLOW, vec![], Mono(0)));
        let with_new_peer = [(); 2].map(|()| disks.is_due(HOMES[0], SLOW, vec![HOMES[1]], Mono(0)));
        assert_eq!(with_new_peer, [true, false]);
        assert!(disks.is_due(HOMES[0], SLOW, vec![], Mono(0) + INTERVAL));
        disks.expire(Mono(0) + VALID_FOR);
        assert!(!disks.is_slower(HOMES[0], HOMES.into_iter()));
    }
}
