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
    /// Whether a majority follows a leader that has committed an entry of its own term.
    pub has_leader: bool,
    /// One set, or two while they change. None if another region has the voters.
    pub voters: Vec<Voters>,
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
    /// Whether it is a voter that needs more than a moment to apply what the group has committed.
    pub is_behind: bool,
}

/// A set of voters, of which every decision needs a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voters {
    pub count: usize,
    /// The nodes of those that have replied, and are not behind.
    pub current: Vec<NodeId>,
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

/// What one node knows of a strict bucket without asking others. The counts are 0 unless it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StrictGauges {
    pub bucket: String,
    /// Whether this node leads, and a majority follows it.
    pub is_leader: bool,
    /// How many voters the bucket should have.
    pub voters: usize,
    pub voters_up: usize,
    /// By how many entries the slowest voter lags.
    pub lag: u64,
}
