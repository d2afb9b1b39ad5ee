//! `POST /v1/cluster/snapshot`, and `GET /v1/cluster/writes`: what a backup learns about the cluster besides its records.

use serde::{Deserialize, Serialize};

/// The state of the whole cluster at one moment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Snapshot {
    /// 16 hexadecimal digits.
    pub id: String,
    /// The moment by cluster time, as RFC 3339 in UTC.
    pub time: String,
    /// For how many milliseconds it has delayed writes, at most.
    pub hold_ms: f64,
    /// Whether the nodes know which keys have changed after the snapshot `since`.
    pub has_changes: bool,
}

/// Which writes the cluster has had. Both histories are in base64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Writes {
    /// The cluster time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The writes that its nodes have seen.
    pub held: String,
    /// Further writes that do not count as lost, for example because a restore has made up for them.
    pub settled: String,
}
