//! The ring changes that administrators ask for, and the state of the ring as one node knows it.

use gramme_core::change::{Progress, Step};
use gramme_core::gossip::NodeFact;
use gramme_core::layout::plan::Plan;
use gramme_core::paxos::{Decree, majority};
use gramme_core::{LayoutHash, NodeId, PartitionId};
use std::collections::BTreeSet;
use std::time::Duration;

/// A ring change that an administrator requests. Nodes are given by name or id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeRequest {
    /// A node that asks to join becomes a member.
    Join {
        node: String,
        /// Its share of the data, relative to the others'; 1 if not given.
        weight: Option<u32>,
        /// The node's zone. Defaults to the zone that the node reports itself.
        zone: Option<String>,
    },
    /// A member hands over its data, and leaves.
    Leave {
        node: String,
        /// Whether the member is permanently lost. If so, no node waits for it, and data that only it held is lost too.
        lost: bool,
    },
    /// A node that asks to join takes a member's place.
    Replace {
        /// The member that leaves. If it is down, it counts as permanently lost.
        old: String,
        /// The node that takes its place.
        new: String,
        /// Whether to replace the member even if it is up. It then hands over its data.
        force: bool,
    },
    /// Changes a node's share of the data.
    Weight {
        node: String,
        /// Its new share, relative to the others'; at least 1.
        weight: u32,
    },
    /// Moves a node to another zone.
    Zone {
        node: String,
        /// The new zone. Nodes that may fail together have the same zone.
        zone: String,
    },
    /// Changes N, the replication factor.
    Copies { n: usize },
    /// Changes the link with another region, which is given by name or id.
    Region { region: String, change: RegionChange },
}

/// What an administrator can do with another region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionChange {
    Add,
    Park,
    /// Links a parked region again.
    Return,
    Remove {
        /// Whether the region may be unreachable, so that writes which only it has are given up.
        lost: bool,
    },
}

/// One committed layout in the history of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryItem {
    pub decree: Decree,
    pub hash: LayoutHash,
    /// How many members the layout has.
    pub members: usize,
    /// The names of the members that this layout adds.
    pub added: Vec<String>,
    /// The names of the members that this layout removes.
    pub removed: Vec<String>,
    /// The number of slots whose home differs from the previous layout.
    pub moved: usize,
    /// N, if it differs from that of the previous layout.
    pub new_n: Option<usize>,
    /// The version of the earlier layout that this layout restores; 0 if it restores none.
    pub back_to: u64,
    /// What the layout changes that the other fields do not show, in words.
    pub notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedItem {
    /// The node that the change is about.
    pub node: NodeId,
    pub name: String,
    /// The change in words, such as `leaves` or `weight 2`.
    pub description: String,
    /// When it was staged, in milliseconds since 1970.
    pub at_ms: u64,
    /// The name of the node at which it was staged.
    pub by: String,
}

/// The ring as a node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RingStatus {
    /// The layout that this node uses for reads.
    pub reads: (Decree, LayoutHash),
    /// The layout to which the ring is moving; the same as `reads` if the ring is not changing.
    pub target: (Decree, LayoutHash),
    /// The last layout that this node knows to be committed.
    pub head: (Decree, LayoutHash),
    /// The number of committed layouts to which the nodes have not yet begun to move.
    pub waiting: usize,
    /// The next step of this node towards `target`.
    pub step: Step,
    /// The nodes that this step waits for.
    pub awaited: BTreeSet<NodeId>,
    /// The progress of this node and each member in the ring change, sorted by id.
    pub progress: Vec<(NodeId, Progress)>,
    /// The changes that are staged and not committed, in order of node.
    pub staged: Vec<StagedItem>,
    pub joining: Vec<NodeKnown>,
    /// Removed nodes that still hand over their data.
    pub leaving: Vec<NodeId>,
    /// Whether this node is a member in the last committed layout.
    pub is_member: bool,
    /// Whether this node was removed, and has nothing left to hand over. If its own data directory has no record of the removal, the node
    /// relies on what its peers report.
    pub is_decommissioned: bool,
    /// A layout number for which this node knows two different layouts. That must never happen, and raises an alarm.
    pub contradiction: Option<Decree>,
    /// The history, oldest first.
    pub history: Vec<HistoryItem>,
}

/// Which members of the last committed layout can vote on the next one. Those that are in neither list have not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Votes {
    pub members: usize,
    pub voting: Vec<NodeId>,
    pub abstaining: Vec<NodeId>,
}

impl Votes {
    pub(crate) fn has_majority(&self) -> bool {
        self.voting.len() >= majority(self.members)
    }
}

/// What a commit of the staged changes would do.
#[derive(Clone, Debug)]
pub struct Planned {
    pub plan: Plan,
    /// The number of the layout that the plan changes.
    pub after: Decree,
    /// The smallest number of homes that any partition keeps from one layout to the next, not counting homes that this node considers down.
    pub live_homes_kept: usize,
    /// The smallest number of zones over which any partition is spread, before and after the commit.
    pub zones: (usize, usize),
    /// Warnings about buckets whose quorums do not fit the new N.
    pub bucket_warnings: Vec<String>,
    /// What the plan does to the links with other regions.
    pub region_effects: Vec<String>,
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The layouts that were committed, in order.
    pub layouts: Vec<(Decree, LayoutHash)>,
}

/// A partition whose data this node pulls from the other homes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incoming {
    pub partition: PartitionId,
    /// Homes from which this node has pulled everything.
    pub done: Vec<NodeId>,
    /// Homes from which this node has not yet pulled everything.
    pub pending: Vec<NodeId>,
    /// The number of records that this node has pulled for the partition since the process started.
    pub records: u64,
    pub bytes: u64,
}

/// A partition that this node still keeps although it is no longer a home of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub partition: PartitionId,
    /// Homes that have not yet confirmed that they have all data of the partition.
    pub pending: Vec<NodeId>,
}

/// The data that a shard pulls and hands over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransfersStatus {
    /// The partitions that this shard pulls, in order.
    pub incoming: Vec<Incoming>,
    /// The number of partitions that the newest layout newly assigns to this shard, and that it has pulled completely.
    pub arrived: usize,
    /// The partitions that this shard hands over, in order.
    pub outgoing: Vec<Outgoing>,
    /// Whether an administrator has paused the transfers of this shard.
    pub paused: bool,
    /// The bytes that this shard has pulled since the process started.
    pub bytes: u64,
    /// The recent pull rate of this shard, in bytes per second.
    pub bytes_per_s: u64,
}

/// What another node has published about itself, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeKnown {
    pub node: NodeId,
    pub fact: NodeFact,
    /// How long ago the node published this, usually at its start. Accurate only if both nodes' clocks are.
    pub age: Duration,
}
