//! `/v1/cluster/plan`: what committing the staged changes would do.

use crate::layout::{LayoutId, LayoutNumber, NodeName};
use serde::{Deserialize, Serialize};

/// `GET /v1/cluster/plan`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Plan {
    pub hash: String,
    /// The layout that the plan is based on.
    pub after: LayoutNumber,
    pub versions: Vec<PlannedLayout>,
    pub n: u64,
    /// The present N, if the plan changes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n_before: Option<u64>,
    pub partitions: u64,
    /// Sorted by name.
    pub shares: Vec<Share>,
    /// The total number of replicas that move.
    pub replicas: u64,
    pub moves: Vec<Move>,
    pub estimate: Estimate,
    pub zones: Zones,
    /// The fewest live homes that any partition has during the change.
    pub live_homes_kept: u64,
    pub warnings: Vec<String>,
    /// What the plan does to the links with other regions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub region_effects: Vec<String>,
}

/// A layout that the commit creates.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PlannedLayout {
    #[serde(flatten)]
    pub id: LayoutId,
    /// The number of replicas that move for this layout.
    pub replicas: usize,
}

/// How many replicas a node stores before and after the change. `zone` and `weight` are `None` if the node leaves.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Share {
    pub node: String,
    pub name: String,
    pub zone: Option<String>,
    pub weight: Option<u32>,
    pub slots_before: usize,
    pub slots_after: usize,
    pub percent_before: f64,
    pub percent_after: f64,
}

/// The replicas that move between two nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Move {
    pub from: NodeName,
    pub to: NodeName,
    pub replicas: usize,
}

/// The cost of the change, extrapolated from the responding node's data. Values that cannot be estimated are `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Estimate {
    pub bytes: Option<u64>,
    pub bytes_per_replica: Option<u64>,
    pub receivers: usize,
    pub bytes_per_s: u64,
    pub seconds: Option<u64>,
}

/// The fewest zones that any partition spans.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Zones {
    pub before: usize,
    pub after: usize,
    /// The most zones that a partition could span.
    #[serde(rename = "of")]
    pub possible: usize,
}
