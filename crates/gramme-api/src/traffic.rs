//! What a node measures of its clients' requests: latency, load and conflicts.

use crate::ring::KeyName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The non-empty buckets of a histogram, as pairs of an upper bound in microseconds and a count. The counts are not cumulative.
pub type Histogram = Vec<(u64, u64)>;

/// Latencies since the node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Latency {
    pub get: Histogram,
    pub put: Histogram,
    /// The time from acknowledging a buffered write to syncing it.
    pub buffered: Histogram,
    /// A snapshot from five minutes ago.
    pub before: Option<LatencySample>,
    pub requests: RequestCounts,
}

/// Redis commands and HTTP requests for data since the node started.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RequestCounts {
    pub total: u64,
    /// The valid requests that the cluster could not complete.
    pub failed: u64,
}

/// A node's activity in the last half minute.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Recent {
    pub window_ms: u64,
    /// Counted like [`RequestCounts`].
    pub requests: u64,
    pub failed: u64,
    /// The CPU time of all threads.
    pub cpu_ms: u64,
}

/// An earlier snapshot of [`Latency`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LatencySample {
    pub ms_ago: u64,
    pub get: Histogram,
    pub put: Histogram,
    pub requests: RequestCounts,
}

/// `GET /v1/cluster/latency`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LatencyHistory {
    pub id: String,
    pub name: String,
    /// One sample for every ten seconds of the last five minutes, oldest first.
    #[serde(rename = "looks")]
    pub samples: Vec<LatencySample>,
}

/// `GET /v1/cluster/overview/latency`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterLatency {
    /// The members that responded.
    pub nodes: Vec<LatencyHistory>,
}

/// Counts of concurrent values since the node started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Conflicts {
    /// Reads that found one, two, three, or more values.
    pub versions: [u64; 4],
    /// Reads that returned siblings.
    pub shown: u64,
    /// Merges that created siblings.
    pub joined: u64,
    /// Conflicts that audits found.
    pub audits: u64,
    pub buckets: Vec<BucketConflicts>,
}

/// The keys of a bucket that have siblings now.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BucketConflicts {
    pub bucket: String,
    pub keys: u64,
    /// The keys that are close to the sibling limit.
    pub crowded: u64,
}

/// A summary of [`Load`], for the status.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LoadSummary {
    pub requests: u64,
    /// The number of requests to each member's partitions, by member name.
    pub carries: BTreeMap<String, u64>,
    pub hottest: Vec<HotPartition>,
    pub window_ms: u64,
}

/// One of the partitions with the most requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HotPartition {
    pub partition: u16,
    pub requests: u64,
    pub homes: Vec<String>,
}

/// `GET /v1/cluster/load`: the requests of this node's clients within the last `window_ms`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Load {
    pub node: String,
    pub name: String,
    pub window_ms: u64,
    /// The fraction of members whose load is more than 15 % off their fair share.
    pub imbalance: f64,
    pub partitions: Vec<PartitionLoad>,
    pub busy: Vec<BusyCollection>,
    /// The keys with the most requests, as far as the user may read them.
    pub hot_keys: Vec<HotKey>,
}

/// A key that gets many requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HotKey {
    #[serde(flatten)]
    pub key: KeyName,
    /// An estimate from a sample.
    pub requests: u64,
}

/// The requests to one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct PartitionLoad {
    pub partition: u16,
    pub reads: u64,
    pub writes: u64,
    pub homes: Vec<String>,
}

/// A large collection that changes often.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BusyCollection {
    #[serde(flatten)]
    pub key: KeyName,
    /// Its Redis type.
    #[serde(rename = "type")]
    pub kind: String,
    pub elements: u64,
    pub bytes: u64,
    pub changes_per_s: f64,
}
