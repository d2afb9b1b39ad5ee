//! The state of a strict bucket, for administrators.

use gramme_core::NodeId;
use gramme_wire::strict::BucketRow;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrictStatus {
    pub name: String,
    /// The stage and the size, according to the replica that has applied the most.
    pub state: Option<BucketRow>,
    /// Whether a majority of the voters has replied.
    pub has_majority: bool,
    /// One for each home, and for each other node that is in the group.
    pub replicas: Vec<StrictReplica>,
    /// The name of the region that has the voters, unless that is this one.
    pub region: Option<String>,
    /// If this region has the voters: the name of each linked region, and the lag of its best replica if one has replied.
    pub regions: Vec<(String, Option<u64>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StrictReplica {
    pub node: NodeId,
    pub role: Role,
    /// By how many entries its log is shorter than the longest.
    pub lag: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Voter,
    /// The replica does not vote yet.
    Learner,
    /// The node has no usable replica.
    Missing,
    /// The node has not replied.
    Unreachable,
}
