//! `/v1/cluster/overview`: the status of every member, and an assessment of the cluster's health.

mod listing;

pub use listing::{Area, ListedProblem};

use crate::layout::{HistoryEntry, Layouts, Votes};
use crate::plan::Plan;
use crate::regions::RegionOverview;
use crate::status::{Colour, Member, Status};
use crate::strict::StrictBucket;
use crate::transfers::TransferSummary;
use serde::{Deserialize, Serialize};
use std::fmt;

/// `GET /v1/cluster/overview`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Overview {
    pub verdict: Verdict,
    /// The problems in all other fields, causes first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ListedProblem>,
    /// Sorted by name.
    pub nodes: Vec<NodeOverview>,
    pub outages: Vec<Outage>,
    /// Present while enough requests fail to lower the verdict.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failures: Option<Problem>,
    pub change: Change,
    /// The other regions, sorted by name. They do not affect the verdict.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionOverview>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub strict: Vec<StrictBucket>,
    /// The status of the responding node.
    #[serde(rename = "asked")]
    pub local: Status,
}

/// The cluster's health in one line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Verdict {
    pub level: Level,
    pub sentence: String,
    /// How many more nodes may fail, whichever they are, without failing a request.
    pub may_fail: u64,
}

string_enum! {
    /// The level of a [`Verdict`].
    Level {
        Healthy = "healthy",
        Degraded = "degraded",
        Critical = "critical",
    }
}

/// One member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeOverview {
    pub name: String,
    pub state: State,
    pub colour: Colour,
    /// The member's fraction of all replicas.
    pub share: f64,
    /// The requests per second to the member's partitions. Only in the compact form, where it replaces each status's `load.carries`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub carries_per_s: Option<f64>,
    /// The most serious problem comes first.
    pub problems: Vec<Problem>,
    pub in_outage: bool,
    /// Why the member's status could not be fetched.
    pub error: Option<String>,
    /// How the responding node sees the member.
    pub described: Member,
    /// The status that the member itself reports.
    #[serde(rename = "says")]
    pub status: Option<Status>,
}

string_enum! {
    /// The state of a member.
    State {
        Up = "up",
        /// The member is receiving partitions in a ring change, and does not serve reads for them yet.
        Filling = "filling",
        /// The member serves, but is still fetching writes that it has missed.
        CatchingUp = "catching up",
        Suspect = "suspect",
        Slow = "slow",
        DiskStalls = "disk stalls",
        Full = "full",
        Unproven = "unproven",
        Stopping = "stopping",
        /// The member does not respond over HTTP, but the failure detector does not consider it down.
        NoAnswer = "no answer",
        /// The member responds over HTTP, but not on its peer connection.
        CutOff = "cut off",
        Broken = "broken",
        Down = "down",
    }
}

impl State {
    pub fn colour(&self) -> Colour {
        match self {
            State::Up | State::Filling => Colour::Green,
            State::Down | State::CutOff | State::Broken => Colour::Red,
            _ => Colour::Yellow,
        }
    }

    /// Returns whether the member counts towards quorums.
    pub fn serves(&self) -> bool {
        matches!(
            self,
            State::Up
                | State::Filling
                | State::CatchingUp
                | State::Slow
                | State::DiskStalls
                | State::Suspect
                | State::Full
        )
    }
}

/// What is wrong, and what an operator can do about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "HealthProblem"))]
#[serde(default)]
pub struct Problem {
    pub what: String,
    pub remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.remedy)
    }
}

/// Several nodes that are down together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Outage {
    pub subject: String,
    /// The name of the zone, if the outage covers a whole zone.
    pub zone: Option<String>,
    pub nodes: Vec<String>,
    #[serde(flatten)]
    pub problem: Problem,
}

/// The ring change that is staged or in progress, if any.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Change {
    /// Absent if the node cannot determine them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub votes: Option<Votes>,
    /// `None` if there is an `error`.
    #[serde(flatten)]
    pub state: Option<ChangeState>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub problems: Vec<Problem>,
    /// The names of the down nodes that the change waits for.
    #[serde(rename = "held_up_by")]
    pub blocked_by: Vec<String>,
}

/// The layouts, and the nodes' progress in moving between them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ChangeState {
    pub layout: Layouts,
    /// Empty unless data is moving or about to move.
    #[serde(default)]
    pub transfers: Vec<NodeTransfers>,
    /// `None` if nothing is staged.
    pub plan: Option<PlanResult>,
    /// The latest layouts.
    #[serde(default)]
    pub history: Vec<HistoryEntry>,
}

impl ChangeState {
    /// Returns the transfers of the nodes that responded.
    pub fn reported_transfers(&self) -> Vec<TransferSummary> {
        let reported = self.transfers.iter().filter_map(|node| match node {
            NodeTransfers::Reported(summary) => Some(summary.clone()),
            NodeTransfers::Failed { .. } => None,
        });
        reported.collect()
    }
}

/// A node's transfers, or why they could not be fetched.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum NodeTransfers {
    Failed { node: String, name: String, error: String },
    Reported(TransferSummary),
}

/// The plan for the staged changes, or why there is none.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum PlanResult {
    Failed { error: String },
    Planned(Box<Plan>),
}
