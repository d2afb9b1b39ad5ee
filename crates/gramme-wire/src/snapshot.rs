//! What nodes ask each other to take a snapshot of the cluster, and to read it (`docs/snapshots.md`). Byte tables: `docs/format/snapshots.md`.

use bytes::Bytes;
use gramme_core::history::WriteHistory;
use gramme_core::{Incarnation, NodeId, PartitionId};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotRequest {
    /// A step for all shards of a node, with the snapshot's id.
    Step(u64, Step),
    /// Asks for a page of records, or only for those of these keys. The reply is a [`PeerReply::Copy`](crate::PeerReply::Copy).
    Records(ViewRange, Option<Vec<Bytes>>),
    /// Asks which keys may have changed since the follower's previous snapshot.
    ChangedKeys(ViewRange),
    /// Asks which writes the node has had, in all its partitions. It needs no snapshot.
    History,
}

/// The steps in the life of a snapshot, in their order.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Checks what `Hold` checks, without delaying any write.
    Prepare(Arc<Cluster>),
    /// Lets no write begin. The reply waits for those that have begun.
    Hold(Arc<Cluster>),
    /// Opens a view of the rows.
    Freeze(Option<Follow>),
    /// Lets writes begin again. It is declined if some have done so already.
    Release,
    /// Makes the snapshot readable through this node.
    Open(Arc<Plan>),
    /// Says that the snapshot is still being read.
    Renew,
    /// Drops the view, and ends the hold if there is one.
    Close,
}

/// The cluster as the node that takes the snapshot sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The nodes that take part, in order.
    pub nodes: Vec<NodeId>,
    /// The Raft groups of all strict buckets.
    pub groups: Vec<Incarnation>,
}

/// Asks the nodes to track the keys that change, so that a follower need read only those.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follow {
    /// A number that the follower has chosen, and keeps.
    pub follower: u64,
    /// The last snapshot that it has stored.
    pub since: Option<u64>,
}

/// Which views make up a snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    pub nodes: Vec<NodeId>,
    /// The snapshot's moment by cluster time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether all nodes know which keys have changed since [`Follow::since`].
    pub has_changes: bool,
    /// For each partition of the ring, all who have some of its rows.
    pub sources: Vec<Vec<(NodeId, Role)>>,
    pub strict: Vec<StrictSource>,
}

/// In which role a node has rows of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    CompleteHome,
    /// A home that is being filled, or a former home.
    PartialHome,
    Fallback,
}

/// The replica from which a strict bucket is read.
#[derive(Clone, Debug, PartialEq)]
pub struct StrictSource {
    pub bucket: String,
    pub partition: PartitionId,
    pub incarnation: Incarnation,
    pub node: NodeId,
    /// The last entry that it had applied.
    pub index: u64,
}

/// Some keys of the message's partition, in a node's view. Keys include their bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewRange {
    pub snapshot: u64,
    pub role: Role,
    pub prefix: Bytes,
    pub after: Option<Bytes>,
    pub keys_max: u32,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotReply {
    /// The step has succeeded. The report is empty except after `Prepare` and `Freeze`.
    Done(Report),
    /// Says why not, as the rest of a sentence that begins with the node's name.
    Declined(String),
    /// Keys in order, and whether more follow.
    Keys(Vec<Bytes>, bool),
    History(WriteHistory),
}

/// What a node's views have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    pub partitions: Vec<(PartitionId, Role)>,
    /// The strict buckets that can be read from it, each with the last entry that it has applied.
    pub groups: Vec<(Incarnation, u64)>,
    /// See [`Plan::has_changes`].
    pub has_changes: bool,
}
