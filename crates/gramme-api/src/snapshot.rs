//! `POST /v1/cluster/snapshot`: a snapshot that the cluster has taken.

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
