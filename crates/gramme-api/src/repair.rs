//! `/v1/cluster/repair`: how a node's replicas compare with those of the other homes.

use crate::ring::KeyName;
use crate::status::Standing;
use serde::{Deserialize, Serialize};

/// `GET /v1/cluster/repair`, and the response to starting a repair.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Repair {
    pub node: String,
    pub name: String,
    pub audits_waiting: u64,
    pub damaged_rows: u64,
    /// The keys of the first damaged rows.
    pub damaged_keys: Vec<KeyName>,
    /// The time since an operator last requested an audit.
    pub asked_ms: Option<u64>,
    pub verify: Option<Verification>,
    pub partitions: Vec<Partition>,
    /// The recurring background tasks that have run since the node started.
    pub tasks: Vec<RepairTask>,
}

/// How a recurring background task has fared.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RepairTask {
    pub name: String,
    /// The time since it last succeeded for any partition.
    pub succeeded_ms: Option<u64>,
    /// For how many partitions it has failed the last time.
    pub failed_partitions: u64,
    /// One of these errors.
    pub error: Option<String>,
}

impl Repair {
    /// Returns the comparison of each partition with each of its other homes.
    pub fn comparisons(&self) -> impl Iterator<Item = &Comparison> {
        self.partitions.iter().flat_map(|partition| &partition.peers)
    }

    /// Returns how many comparisons have not succeeded since the last audit was requested.
    pub fn unverified(&self) -> u64 {
        let requested_ms = self.asked_ms.unwrap_or(u64::MAX);
        self.comparisons().filter(|peer| peer.verified_ms.is_none_or(|ms| ms > requested_ms)).count() as u64
    }
}

/// The progress of a scrub, which rereads one bucket or all data.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Verification {
    pub bucket: Option<String>,
    pub running: bool,
    /// The number of partitions that have been read.
    pub done: u64,
    #[serde(rename = "of")]
    pub total: u64,
    pub keys: u64,
    /// Unreadable rows.
    pub corrupt: u64,
    /// Merkle trees that were wrong.
    pub mismatches: u64,
    /// Partitions that could not be read.
    pub failed: u64,
}

/// This node's replica of a partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Partition {
    pub partition: u16,
    pub standing: Standing,
    /// The number of keys, or `None` until they have been counted.
    pub keys: Option<u64>,
    /// The time since the last full scan.
    pub scanned_ms: Option<u64>,
    pub corrupt: u64,
    pub peers: Vec<Comparison>,
}

/// How a replica compares with that of another home.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Comparison {
    pub node: String,
    pub name: String,
    /// The time since the last successful audit.
    pub verified_ms: Option<u64>,
    /// How long a difference has lasted.
    pub differs_ms: Option<u64>,
    /// The number of writes that the other home has and this node lacks.
    pub unseen: u64,
    pub unseen_ms: Option<u64>,
}
