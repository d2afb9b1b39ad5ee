//! What the clients of a cluster are doing: `/v1/cluster/top`, `slow`, `monitor`, `deletes`, and the `settings` that control them.

use crate::problem::Problem;
use crate::ring::KeyName;
use serde::{Deserialize, Serialize};

/// `GET /v1/cluster/top`: who or what has had the most requests, bytes or time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Top {
    /// How far back the figures go.
    pub window_ms: u64,
    /// The largest first.
    pub rows: Vec<TopRow>,
    /// The figures of all requests, also of those that no row lists.
    pub total: Figures,
    /// The nodes that have not answered.
    pub missing: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct TopRow {
    /// Set by bucket, and with its key by key.
    #[serde(flatten)]
    pub key: Option<KeyName>,
    /// Set by user, and with the other fields by client.
    #[serde(flatten)]
    pub sender: Sender,
    #[serde(flatten)]
    pub figures: Figures,
    /// The nodes that have got the requests.
    pub nodes: Vec<String>,
}

/// Sums over requests. Above 32 requests a second on a shard, they are estimated from a sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Figures {
    pub requests: u64,
    /// The requests that were refused or have failed.
    pub errors: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The time from arrival to reply.
    pub time_us: u64,
}

/// Who has sent a request. Empty fields are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Sender {
    /// `nobody` for a client that has not authenticated.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The client's address. In `top`, it has no port for connections that have sent few requests.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    /// The client's CLIENT SETNAME, library or User-Agent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_name: String,
    /// `http` or `resp`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub door: String,
}

/// `GET /v1/cluster/slow`, the slowest first, and `GET /v1/cluster/deletes`, the latest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FinishedRequests {
    pub requests: Vec<FinishedRequest>,
    /// Before this time, some node was not running or has forgotten its requests. RFC 3339 in UTC.
    pub since: String,
    /// The nodes that have not answered.
    pub missing: Vec<String>,
}

/// A request that has got its reply.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FinishedRequest {
    /// When it ended, as RFC 3339 in UTC.
    pub time: String,
    /// The node that has got it.
    pub node: String,
    #[serde(flatten)]
    pub sender: Sender,
    /// A Redis command, shortened as in SLOWLOG, or an HTTP method and path. EXEC is followed by the names of its commands. Bytes that are
    /// not UTF-8 are replaced.
    pub words: Vec<String>,
    pub bucket: Option<String>,
    /// The first 8 of the keys that it names. If a key pattern was given, those that match.
    pub keys: Vec<KeyName>,
    /// How many keys it names in all.
    pub key_count: u64,
    /// As in the metrics: `ok`, `not_found`, `siblings`, `refused`, `not_applied` or `maybe_applied`.
    pub outcome: String,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub took_us: u64,
    pub waits: Waits,
}

/// Where the time of a request has gone. The parts add up to `took_us`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Waits {
    /// Waiting for its turn at an overloaded shard, or for a thread.
    pub queue_us: u64,
    /// Waiting for other requests that use its keys.
    pub lock_us: u64,
    /// Running commands and scripts.
    pub run_us: u64,
    pub disk_us: u64,
    /// Waiting for other nodes, including their disks.
    pub peer_us: u64,
    /// The rest, such as receiving the request and writing the reply.
    pub other_us: u64,
}

/// One line of `GET /v1/cluster/monitor`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum MonitorLine {
    Request(Box<FinishedRequest>),
    /// The first line, and then one a second. It names the nodes whose requests may have been missed since the last.
    Status {
        missing: Vec<String>,
    },
    /// The last line: why the node has ended the stream.
    Problem {
        problem: Problem,
    },
    /// A line that this release does not know.
    #[serde(other)]
    #[cfg_attr(test, schemars(skip))]
    Unknown,
}

/// `GET` and `PUT /v1/cluster/settings`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ClusterSettings {
    pub nodes: Vec<NodeSettings>,
    /// The nodes that have not answered.
    pub missing: Vec<String>,
}

/// The settings of a node that change without a restart.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeSettings {
    pub node: String,
    #[serde(rename = "log.level")]
    pub log_level: String,
    /// Negative if `slowlog-log-slower-than` has switched the slow log off.
    #[serde(rename = "log.slow_ms")]
    pub slow_ms: f64,
}
