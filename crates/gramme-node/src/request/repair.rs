//! The state of repair, for administrators: how far the copies of each home partition differ, and the progress of a
//! verification.

use gramme_core::{Key, NodeId, PartitionId};

/// How far this shard's home partitions differ from the copies at their other homes.
#[derive(Clone, Debug)]
pub struct RepairStatus {
    /// The home partitions, in order.
    pub partitions: Vec<PartitionRepair>,
    /// The number of partitions that differ from a peer's copy and wait for an audit, counted once for each peer.
    pub audits_waiting: usize,
    /// The number of rows that cannot be read, and have not yet been overwritten with what the other homes hold.
    pub damaged_rows: usize,
    pub damaged_keys: Vec<Key>,
    /// Milliseconds since an administrator last asked to compare everything at once.
    pub asked_ms: Option<u64>,
    /// The running verification, or else the most recent one.
    pub verify: Option<Verify>,
    pub tasks: Vec<TaskStatus>,
}

/// How a recurring background task has fared.
#[derive(Clone, Debug)]
pub struct TaskStatus {
    pub name: &'static str,
    /// Milliseconds since it last succeeded for any partition.
    pub succeeded_ms: Option<u64>,
    /// The partitions for which it has failed the last time, each with the error.
    pub errors: Vec<(PartitionId, String)>,
}

/// The state of one home partition.
#[derive(Clone, Debug)]
pub struct PartitionRepair {
    pub partition: PartitionId,
    /// Whether this copy is complete. Only then do its "not found" replies count toward a quorum.
    pub complete: bool,
    /// The number of keys in the partition's Merkle tree; `None` until the tree has been built.
    pub keys: Option<u64>,
    /// Milliseconds since this node last read the whole partition; `None` if it has not since the process started.
    pub scanned_ms: Option<u64>,
    /// The number of rows in that scan that were unreadable or failed their checksums.
    pub corrupt: u64,
    /// How this copy differs from that of each other home.
    pub peers: Vec<PeerRepair>,
}

/// How this node's copy of a partition differs from another home's copy.
#[derive(Clone, Copy, Debug)]
pub struct PeerRepair {
    pub node: NodeId,
    /// Milliseconds since an audit last found both copies the same, or made them so.
    pub verified_ms: Option<u64>,
    /// How long the copies have differed despite audits, in milliseconds.
    pub differs_ms: Option<u64>,
    /// The number of writes that the other home had seen and this node had not, when the two last compared.
    pub unseen: u64,
    /// For how many milliseconds this node has known that some of these writes are missing.
    pub unseen_ms: Option<u64>,
}

/// The progress of a verification, which rereads stored rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verify {
    /// The bucket to verify; `None` for all buckets.
    pub bucket: Option<String>,
    pub running: bool,
    /// The number of partitions read so far.
    pub done: usize,
    /// The total number of partitions to read. A strict bucket counts as one.
    pub total: usize,
    /// The number of keys read so far.
    pub keys: u64,
    /// The number of rows that cannot be read, or whose values fail their checksums. A large collection counts once.
    pub corrupt: u64,
    /// The number of partitions whose Merkle tree did not match their rows.
    pub mismatches: u64,
    /// The number of partitions that could not be read to the end.
    pub failed: usize,
}

/// What a scrub has read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Findings {
    pub(crate) keys: u64,
    /// The number of rows that cannot be read, or whose values fail their checksums.
    pub(crate) corrupt: u64,
}
