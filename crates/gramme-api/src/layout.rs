//! The layouts of the ring: the current ones, the staged changes, and the history.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

/// `GET /v1/cluster/layout`, and the response to staging, unstaging and aborting.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Layouts {
    pub node: String,
    pub name: String,
    /// The layout that this node uses for reads.
    pub reads: LayoutId,
    /// The layout that this node is moving to.
    pub target: LayoutId,
    /// The newest committed layout.
    pub head: LayoutId,
    /// The number of committed layouts that have not been started.
    pub waiting: u64,
    /// Whether this node has work left, or is waiting for others.
    pub changing: bool,
    pub step: Step,
    /// The nodes that must report their progress before this node can take its next step.
    pub awaited: Vec<NodeName>,
    pub progress: Vec<Progress>,
    pub staged: Vec<StagedChange>,
    #[serde(rename = "asking")]
    pub joining: Vec<JoinRequest>,
    /// Removed nodes that are still handing over their data.
    pub leaving: Vec<NodeAddress>,
    pub is_member: bool,
    /// Whether this node was removed, and can be stopped.
    pub is_gone: bool,
    /// Set if two different layouts have the same number, which should never happen.
    pub contradiction: Option<LayoutNumber>,
}

impl Layouts {
    /// Returns the nodes that ask to join, and have no staged change.
    pub fn unstaged_joins(&self) -> impl Iterator<Item = &JoinRequest> {
        self.joining.iter().filter(|node| self.staged.iter().all(|change| change.node != node.node))
    }
}

string_enum! {
    /// A node's next step in a ring change.
    Step {
        Adopt = "adopt",
        Fill = "fill",
        Read = "read",
        Idle = "rest",
    }
}

/// The position of a layout in the history. Each forced commit starts a new lineage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LayoutNumber {
    pub version: u64,
    pub lineage: u64,
}

impl Ord for LayoutNumber {
    fn cmp(&self, other: &LayoutNumber) -> Ordering {
        (self.lineage, self.version).cmp(&(other.lineage, other.version))
    }
}

impl PartialOrd for LayoutNumber {
    fn partial_cmp(&self, other: &LayoutNumber) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for LayoutNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lineage {
            0 => write!(f, "{}", self.version),
            lineage => write!(f, "{} of lineage {lineage}", self.version),
        }
    }
}

/// A layout's number and hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LayoutId {
    #[serde(flatten)]
    pub number: LayoutNumber,
    pub hash: String,
}

/// A node's id and name. If the name is not known, the id takes its place.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeName {
    pub node: String,
    pub name: String,
}

/// A node, and its HTTP address if that is known.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeAddress {
    pub node: String,
    pub name: String,
    pub http: Option<String>,
}

/// How many members can vote on a ring change, which needs a majority.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Votes {
    pub members: u64,
    pub voting: u64,
    /// The names of the members that answer, but cannot vote.
    pub abstaining: Vec<String>,
}

/// The newest layout for which a node has completed each step.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Progress {
    #[serde(flatten)]
    pub address: NodeAddress,
    /// The newest layout that the node uses for writes.
    pub adopted: LayoutNumber,
    /// The newest layout for which the node has all its data.
    pub filled: LayoutNumber,
    pub reads: LayoutNumber,
    /// The newest layout for which the node has handed over all data that it no longer owns.
    pub emptied: LayoutNumber,
}

/// A change that has not been committed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StagedChange {
    pub node: String,
    pub name: String,
    pub what: String,
    /// When it was staged, in ISO 8601.
    pub at: String,
    /// The name of the node that staged it.
    pub by: String,
}

/// A node that asks to join.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct JoinRequest {
    pub node: String,
    pub name: String,
    pub peer: String,
    pub http: String,
    pub zone: String,
    pub release: String,
    #[serde(rename = "said_ms_ago")]
    pub age_ms: u64,
}

/// `POST /v1/cluster/commit`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Committed {
    /// The new layouts, in order.
    pub layouts: Vec<LayoutId>,
}

/// `GET /v1/cluster/history`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct History {
    /// Oldest first.
    pub layouts: Vec<HistoryEntry>,
}

/// A committed layout, and how it differs from the previous one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HistoryEntry {
    #[serde(flatten)]
    pub id: LayoutId,
    pub members: usize,
    #[serde(rename = "came")]
    pub added: Vec<String>,
    #[serde(rename = "went")]
    pub removed: Vec<String>,
    /// The number of replicas that moved.
    pub moved: usize,
    /// N, if this layout has changed it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<usize>,
    /// The version that an abort returned to.
    pub back_to: Option<u64>,
    /// What else the layout changes, in words.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
