//! Reports the state of a shard and its peers to administrators.

use crate::front::Node;
use crate::heal::trees::repair;
use crate::heal::{exchange, reclaim};
use crate::request::{BucketConflicts, BusyCollection, Health, PeerStatus, Status};
use crate::store::rows;
use gramme_core::bucket::Mode;
use gramme_core::{Key, NodeId};
use std::collections::BTreeMap;

impl Node {
    /// What this shard knows of itself and its peers.
    pub fn status(&self) -> Status {
        let now = self.env.now();
        let detector = self.detector.borrow();
        let peer = |id: NodeId| {
            let (p50_us, p99_us) = detector.latency_us(id);
            let connected = detector.is_connected(id);
            let health = detector.health(id, now);
            let degraded = detector.is_degraded(id);
            let incomplete = self.exchange.is_incomplete(id);
            let relayed_by = self.env.paths().relay(id);
            PeerStatus { node: id, connected, relayed_by, health, incomplete, degraded, p50_us, p99_us }
        };
        Status {
            node: self.options.id,
            store: self.options.store,
            complete: self.all_complete(),
            is_verifying: self.is_verifying(),
            directory: self.directory.get(),
            refilling: exchange::refilling(self),
            filling: self.homes.borrow().values().filter(|replica| replica.is_filling()).count(),
            behind: exchange::behind(self),
            unseen: exchange::unseen(self),
            layout: self.live().reads().hash(),
            peers: self.peers().map(peer).collect(),
            homes: self.homes.borrow().values().count(),
            clock: self.clock(),
            hints: self.hints.status(),
            in_flight: self.requests_in_flight(),
            queueing_delay: self.queueing_delay().unwrap_or_default(),
            overload: self.overload(),
            broken: self.store.broken().map(|cause| cause.to_string()),
            disk_stalls: self.pulse.borrow().disk_stalls,
            disk_stall: self.store.stalls_for(),
            admission: self.admission().status(),
            full: self.store.is_full(),
            damaged: self.store.damaged_count(),
            damaged_partitions: self.store.partitions_with_damage().len(),
            tombstones: self.homes.borrow().values().map(|replica| replica.due().tombstones()).sum(),
            reclaim_blocked_by: reclaim::all_blocked_by(self),
            holes: self.holes.count(),
            locks: self.locks.table.borrow().len(),
            conflicts: conflicts(self),
            busy: busy(self),
            audits: repair::audits(self),
            hidden_keys: self.hidden_keys(),
            quotas: self.env.quotas().statuses(|bucket| self.settings(bucket)),
            strict: crate::strict::gauges(self),
            regions: crate::heal::regions::status::status(self),
        }
    }
}

/// Counts, per bucket, the keys with siblings for which this node is the first reachable home. Last-write-wins buckets are skipped, because
/// their readers always see one value.
fn conflicts(node: &Node) -> Vec<BucketConflicts> {
    let mut by_bucket: BTreeMap<String, BucketConflicts> = BTreeMap::new();
    for (row, values) in node.store.conflicts().rows() {
        let Ok(key) = Key::from_joined(rows::rest(row)) else { continue };
        let settings = node.settings(key.bucket());
        if settings.mode == Mode::Lww || !is_first_home(node, &key) {
            continue;
        }
        let bucket = key.bucket().to_string();
        let counts =
            by_bucket.entry(bucket.clone()).or_insert(BucketConflicts { bucket, keys: 0, crowded: 0 });
        counts.keys += 1;
        counts.crowded += usize::from(5 * values as u64 >= 4 * settings.siblings_max);
    }
    by_bucket.into_values().collect()
}

/// Returns the busiest large collections for which this node is the first reachable home.
fn busy(node: &Node) -> Vec<BusyCollection> {
    let mut busy = node.store.busy_collections();
    busy.retain(|collection| is_first_home(node, &collection.key));
    busy.truncate(BUSY_MAX);
    busy
}

/// Whether this node is the key's first reachable home.
fn is_first_home(node: &Node, key: &Key) -> bool {
    let live = node.live();
    let homes = live.reads().homes(node.partition_of(key));
    homes.iter().find(|home| node.health(**home) != Health::Down) == Some(&node.id())
}

const BUSY_MAX: usize = 8;
