//! The options with which a shard is opened.

use crate::data_state::DataState;
use crate::timeouts::Timeouts;
use gramme_core::gossip::NodeFact;
use gramme_core::limits::{
    AUDIT_MS, EXPIRY_AFTER_MS, EXPIRY_EARLY_MS, RECENT_DOTS_MAX, REGION_AUDIT_MS, SCRUB_MS,
};
use gramme_core::paxos::Decree;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, NodeId, PartitionId, StoreId};
use std::sync::Arc;

/// The options with which a shard is opened.
#[derive(Clone, Debug)]
pub struct Options {
    pub id: NodeId,
    /// The first layout, from the cluster file.
    pub layout: Arc<Layout>,
    /// The number of this shard, from 0.
    pub shard: usize,
    /// The number of shards that the node has.
    pub shards: usize,
    /// What this node publishes about itself.
    pub fact: NodeFact,
    /// The id of the data directory.
    pub store: StoreId,
    pub directory: DataState,
    /// Whether the data directory is a copy of the one that the node last used, and so may be an old one.
    pub is_copy: bool,
    /// The strict buckets that this node has noted outside its data directory, before this start.
    pub remembered: StrictBuckets,
    /// The size of the cache of decoded records, in bytes.
    pub cache_bytes: usize,
    /// The bytes that this shard may keep as hints for homes.
    pub hint_bytes_max: u64,
    pub timeouts: Timeouts,
    /// How often background work is done.
    pub upkeep: Upkeep,
    /// Whether anti-entropy is enabled. It is off only in tests of read repair alone.
    pub exchange: bool,
    /// Whether to randomly force requests off the fast path, at their start or at any later point, and to coalesce rounds as
    /// if the shard were busy. Only the simulator sets this.
    pub mixes_paths: bool,
    /// Whether to treat every safe bucket as eventual. Only tests set this, so that a whole run has one consistency.
    pub is_eventual: bool,
    /// From how many keys on a transaction is large. Only tests lower this.
    pub large_from_keys: usize,
}

impl Options {
    /// The number of the first layout, with which every node begins.
    pub(crate) fn first_decree(&self) -> Decree {
        Decree { lineage: 0, version: self.layout.version() }
    }

    pub(crate) fn own_partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (self.shard..self.layout.partitions()).step_by(self.shards).map(|p| PartitionId(p as u16))
    }
}

/// How often background work is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Upkeep {
    /// The time between two audits of a partition with the same other home, in milliseconds.
    pub audit_ms: u64,
    /// The time in which a node rereads all its home partitions once, in milliseconds.
    pub scrub_ms: u64,
    /// The minimum delay between a value's expiry and its replacement by a tombstone, in milliseconds. The maximum is six times as long, so
    /// that values that expired together are not all replaced together.
    pub expiry_after_ms: u64,
    /// The same at a node that is short of space.
    pub expiry_early_ms: u64,
    /// The time in which all partitions are audited against each other region once, in milliseconds.
    pub region_audit_ms: u64,
    /// How fast the node may pull from other regions, in bytes per second; 0 for no limit.
    pub region_bytes_per_s: u64,
    /// A further limit on the records in a page of a pull or a flush. With it, the simulator's small partitions have many pages.
    pub page_records_max: usize,
    /// See [`RECENT_DOTS_MAX`].
    pub recent_dots_max: usize,
    /// If set, the journal of Merkle trees is truncated at this size, however large the trees are.
    pub tree_journal_bytes_max: Option<u64>,
    /// How many bytes of its log a strict bucket keeps. A replica that lags by more needs a copy of all rows.
    pub strict_log_bytes: u64,
    /// The leader of a strict bucket ends a session that has been idle for this long. A door replaces its own much sooner.
    pub strict_session_ms: u64,
    /// A leader hands over to the bucket's preferred one once that has been ready for about this long.
    pub strict_rebalance_ms: u64,
    /// The most bytes of old values that a shard's view of a snapshot keeps in memory.
    pub view_bytes_max: usize,
}

impl Default for Upkeep {
    fn default() -> Upkeep {
        Upkeep {
            audit_ms: AUDIT_MS,
            scrub_ms: SCRUB_MS,
            expiry_after_ms: EXPIRY_AFTER_MS,
            expiry_early_ms: EXPIRY_EARLY_MS,
            region_audit_ms: REGION_AUDIT_MS,
            region_bytes_per_s: 0,
            page_records_max: usize::MAX,
            recent_dots_max: RECENT_DOTS_MAX,
            tree_journal_bytes_max: None,
            strict_log_bytes: 64 << 20,
            strict_session_ms: 600_000,
            strict_rebalance_ms: 15_000,
            view_bytes_max: 64 << 20,
        }
    }
}
