//! Strict buckets: their state and their replicas.

use crate::overview::Problem;
use crate::status::Colour;
use serde::{Deserialize, Serialize};

/// `GET /v1/cluster/strict`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StrictBuckets {
    /// Sorted by name.
    pub buckets: Vec<StrictBucket>,
}

/// One strict bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct StrictBucket {
    pub bucket: String,
    pub state: StrictState,
    pub colour: Colour,
    /// How much of the copying or cleaning is done.
    pub percent: Option<u64>,
    /// The name of the leading node, if there is one.
    pub leader: Option<String>,
    /// `None` if no replica has answered.
    pub keys: Option<u64>,
    pub bytes: Option<u64>,
    /// The replicas in this region.
    pub replicas: Vec<Replica>,
    /// The region that has the leader and the voters, unless that is this one.
    pub region: Option<String>,
    /// If this region has the voters, the linked regions.
    pub regions: Vec<RegionLag>,
    pub problems: Vec<Problem>,
}

impl StrictBucket {
    /// The state, with its progress if it has any.
    pub fn state_text(&self) -> String {
        self.percent.map_or_else(|| self.state.to_string(), |percent| format!("{} {percent}%", self.state))
    }
}

string_enum! {
    /// The state of a [`StrictBucket`].
    StrictState {
        /// The conversion waits until all members have ended their requests and delivered their hints.
        Waiting = "waiting",
        Copying = "copying",
        /// The bucket serves clients, and its former records are being removed.
        Cleaning = "cleaning",
        Open = "open",
        /// The bucket is becoming an eventual one again.
        Closed = "closed",
        NoMajority = "no majority",
        /// A majority of the voters answers, but has not elected a leader.
        NoLeader = "no leader",
    }
}

/// A region whose replicas follow a strict bucket as learners.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StrictRegionLag"))]
#[serde(default)]
pub struct RegionLag {
    pub name: String,
    /// By how many entries its best replica lags; `None` if no replica with a log has answered.
    pub lag: Option<u64>,
}

/// A node that has a replica of a strict bucket, or should have one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StrictReplica"))]
#[serde(default)]
pub struct Replica {
    pub name: String,
    pub role: Role,
    /// By how many entries its log is shorter than the longest.
    pub lag: Option<u64>,
    /// Whether it is a voter that needs more than half a second to apply what the group has committed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub catching_up: bool,
}

string_enum! {
    /// The role of a [`Replica`].
    Role {
        Leader = "leader",
        Voter = "voter",
        /// The replica does not vote: it is catching up, or the voters are in another region.
        Learner = "learner",
        /// The node has no usable replica.
        Missing = "missing",
        Unreachable = "unreachable",
    }
}

/// `POST /v1/buckets/{bucket}/recover`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Recovered {
    pub bucket: String,
    /// The name of the node whose replica is now the bucket.
    pub from: String,
}
