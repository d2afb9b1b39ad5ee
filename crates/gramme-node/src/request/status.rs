//! The state of a shard, for administrators and for the server.

use crate::data_state::DataState;
use gramme_core::collection::Kind;
use gramme_core::{Key, LayoutHash, NodeId, PartitionId, StoreId};
use std::time::Duration;

/// What a node knows of itself and its peers.
#[derive(Clone, Debug)]
pub struct Status {
    pub node: NodeId,
    /// The id of its data directory.
    pub store: StoreId,
    /// Whether every home replica of this shard is complete. Only a complete replica's "not found" counts toward a quorum.
    pub complete: bool,
    /// Whether a replica would count toward quorums, but for its startup check for data loss.
    pub is_verifying: bool,
    pub directory: DataState,
    /// Partitions whose local replica has lost data, and is not yet complete again.
    pub refilling: Vec<Refilling>,
    /// The number of home replicas here that are being filled for the first time, because the ring changes.
    pub filling: usize,
    /// The partitions in which this shard was behind another home at their last comparison.
    pub behind: Vec<Lag>,
    /// The number of distinct writes in `behind`.
    pub unseen: u64,
    /// The layout that reads use.
    pub layout: LayoutHash,
    /// Every other member, as this node sees it.
    pub peers: Vec<PeerStatus>,
    /// The number of this shard's partitions of which this node is a home.
    pub homes: usize,
    /// How this node's own clock compares with those of the other members.
    pub clock: ClockStatus,
    /// The hints that this shard keeps for homes.
    pub hints: HintsStatus,
    /// The number of client operations in flight in this shard.
    pub in_flight: usize,
    /// How long the oldest client request has waited for its turn.
    pub queueing_delay: Duration,
    pub overload: Option<OverloadStatus>,
    /// The error that broke the store; `None` if the store works.
    pub broken: Option<String>,
    /// Whether this node's disk syncs take over ten times as long as they usually do.
    pub disk_stalls: bool,
    /// The duration of the current stall, or of a recent one.
    pub disk_stall: Duration,
    /// How background work is paced, and why.
    pub admission: AdmissionStatus,
    /// Whether the disk is full, so that this shard refuses all writes except deletes.
    pub full: bool,
    /// The number of rows whose stored bytes cannot be read, and have not yet been overwritten with what the other
    /// homes hold.
    pub damaged: usize,
    /// The number of home partitions with an unreadable page. Scans of these partitions miss rows, so a home that must pull everything from
    /// this shard has to wait.
    pub damaged_partitions: usize,
    /// The number of tombstones that this shard keeps until every home has seen them.
    pub tombstones: u64,
    /// The members that keep tombstones from being removed: they are down, silent or being refilled. Empty while
    /// reclaim is off.
    pub reclaim_blocked_by: Vec<NodeId>,
    /// The number of holes that crashes have left in the seen clocks of home replicas here, at most one for each
    /// ended incarnation in a partition. Tombstones above a hole stay until the homes have closed it.
    pub holes: usize,
    /// The number of keys that Redis commands have locked.
    pub locks: usize,
    /// How long ago this shard's home partitions were audited.
    pub audits: AuditsStatus,
    /// The buckets that have keys with siblings, sorted by name. Only a key's first reachable home counts it.
    pub conflicts: Vec<BucketConflicts>,
    /// A few large collections that change often, sorted by size times change rate, highest first. Only a key's first reachable home lists
    /// it.
    pub busy: Vec<BusyCollection>,
    /// The regions that are linked or parked, and those that ask to be linked.
    pub regions: Vec<super::RegionStatus>,
    /// This shard's strict buckets whose voters are in this region.
    pub strict: Vec<super::StrictGauges>,
    /// For each strict bucket, the keys with ordinary values under its name. Only a key's first usable home counts it.
    pub hidden_keys: std::collections::BTreeMap<String, u64>,
    /// The buckets with quotas whose usage is known, sorted by name. All shards report the whole cluster's.
    pub quotas: Vec<crate::QuotaStatus>,
}

/// Why a shard has had more requests than it can serve, for longer than a burst.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverloadStatus {
    /// Whether the requests wait for the disk, rather than for the processor.
    pub is_disk_bound: bool,
    /// The bucket with the most requests in the queue.
    pub bucket: Option<String>,
}

/// A large collection that changes often.
#[derive(Clone, Debug, PartialEq)]
pub struct BusyCollection {
    pub key: Key,
    pub kind: Kind,
    pub elements: usize,
    pub bytes: u64,
    /// Over the last minute or less.
    pub changes_per_s: f64,
}

/// Counts a bucket's keys with siblings, among those that a shard has encountered since it started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketConflicts {
    pub bucket: String,
    pub keys: usize,
    /// The number of keys that have reached 80 % of the bucket's sibling limit.
    pub crowded: usize,
}

/// How a node's own clock compares with cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStatus {
    /// Whether more than half of the members agree on the time.
    pub sure: bool,
    /// How far this node's clock is ahead of cluster time; negative if it is behind.
    pub ahead_ms: i64,
}

/// A home replica that is being refilled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refilling {
    pub partition: PartitionId,
    /// Homes from which this replica has not yet pulled everything. The replica waits for homes that are down.
    pub from: Vec<NodeId>,
}

/// How far this home lagged behind another home of a partition when the two last compared, usually a few seconds ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    pub partition: PartitionId,
    /// The home that has seen more.
    pub peer: NodeId,
    /// The number of writes that this home has not seen.
    pub unseen: u64,
    /// For how long this home has known that some of these writes are missing. They may have been missing for longer:
    /// by up to the time between two comparisons, or by as long as the two homes could not reach each other.
    pub known_for: Duration,
    /// Whether this home has been behind ever since the two connected. It has then missed these writes, while others may be in flight.
    pub is_backlog: bool,
}

/// A peer as one node sees it.
#[derive(Clone, Copy, Debug)]
pub struct PeerStatus {
    pub node: NodeId,
    pub connected: bool,
    /// The node through which this one reaches the peer, while their direct link is broken.
    pub relayed_by: Option<NodeId>,
    /// Whether this node asks the peer first, last, or not at all.
    pub health: Health,
    /// Whether the peer last reported that it has no complete replica. Its replies do not count for reads.
    pub incomplete: bool,
    /// Whether the peer is suspect because it is much slower than other peers in its zone, or fails where they do
    /// not.
    pub degraded: bool,
    /// Its median latency, in microseconds; 0 if none was measured.
    pub p50_us: u64,
    /// Its 99th percentile latency, in microseconds; 0 if none was measured.
    pub p99_us: u64,
}

/// This node's own view of a peer; membership never depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// The peer replies.
    Up,
    /// The peer replies late or unreliably, so this node asks it last.
    Suspect,
    /// The peer does not reply, so another node takes its place.
    Down,
}

/// Statistics about the hints that a shard keeps for homes, for administrators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HintsStatus {
    /// The number of hints, which is the number of keys that this shard stores on behalf of their homes.
    pub hints: u64,
    pub bytes: u64,
    /// The size limit for hints.
    pub bytes_max: u64,
    pub stores: usize,
    /// The age of the oldest hint store, in milliseconds; 0 if there is none.
    pub oldest_ms: u64,
    /// Whether the hints have reached [`gramme_core::limits::HINTS_ALARM_PERCENT`] of `bytes_max`, and need an administrator's attention.
    pub alarm: bool,
}

/// Statistics of the controller that paces background work, for administrators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdmissionStatus {
    /// The bytes per second that background work may read, write and send.
    pub budget_bytes_per_s: u64,
    /// The bytes per second that background work was granted over the last minute.
    pub drawn_bytes_per_s: u64,
    /// The 99th percentile latency of client requests over the last minute, in microseconds; 0 if there were none.
    pub foreground_p99_us: u64,
    /// The value of `foreground_p99_us` beyond which the controller cuts the budget, in microseconds.
    pub limit_us: u64,
    /// The 99th percentile of waits for a durable batch over the last minute, in microseconds.
    pub sync_p99_us: u64,
    /// The number of background tasks that wait for a slice of the budget.
    pub waiting: usize,
}

/// How long ago this shard's home partitions were audited. An audit compares the copies of a partition at this node
/// and at one other home. These two copies are called a pair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AuditsStatus {
    /// The longest time since any pair was last verified as equal, in milliseconds. For a pair that was never verified, this is the time
    /// since the process started. 0 if there are no pairs.
    pub oldest_ms: u64,
    /// Like `oldest_ms`, but only over the pairs that were verified since the process started. `None` if there are none.
    pub verified_ms: Option<u64>,
    pub pairs: usize,
    /// The number of pairs that have not been verified since the start of the process.
    pub missing: usize,
    /// The number of pairs whose copies still differed after their last audit.
    pub different: usize,
    /// The intended time between two audits of a pair, in milliseconds.
    pub interval_ms: u64,
}
