//! `/v1/cluster/status`: one node's view of itself and of the other members.

use crate::overview::Problem;
use crate::regions::Region;
use crate::traffic::{Conflicts, Latency, LoadSummary, Recent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /v1/cluster/status`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Status {
    pub cluster: String,
    /// The node's release.
    pub version: String,
    pub layout: LayoutSummary,
    pub node: Node,
    pub refilling: Vec<Refill>,
    pub behind: Vec<Lag>,
    pub members: Vec<Member>,
    pub store: Store,
    pub memory: Memory,
    pub audits: Audits,
    pub latency: Latency,
    pub conflicts: Conflicts,
    pub load: LoadSummary,
    pub machine: Machine,
    pub secret: Secret,
    pub recent: Recent,
    /// The name of the node's own region, once it has been linked with another.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// That region's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region_id: Option<String>,
    /// The other regions, sorted by name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<Region>,
    /// The ids of all regions that have ever been linked with this one, including those that were removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions_ever_linked: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub feeds: Vec<Feed>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<Quota>,
    /// The last one that a follower has reported to this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_point: Option<RestorePoint>,
}

/// A restore point that `gramme backup follow` has stored.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestorePoint {
    pub age_ms: u64,
    /// The time between two points of its follower.
    pub interval_ms: u64,
}

/// A bucket with a quota, and what it uses in the whole cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Quota {
    pub bucket: String,
    pub keys: u64,
    /// 0 if there is no such limit.
    pub keys_max: u64,
    pub bytes: u64,
    /// 0 if there is no such limit.
    pub bytes_max: u64,
    /// Whether the bucket refuses new keys, because of `keys_max`.
    pub refuses_keys: bool,
    /// Whether the bucket refuses more data, because of `bytes_max`.
    pub refuses_bytes: bool,
}

/// A change feed that has had a consumer at this node since it started.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Feed {
    pub bucket: String,
    pub consumers: u64,
    /// The age of the oldest change that one of them may lack.
    pub lag_ms: u64,
    /// How many puts and deletes the node has sent.
    pub changes: u64,
    /// How often a consumer had to read a partition anew.
    pub resets: u64,
}

/// The status that a user without the `metrics` permission gets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Addresses {
    pub cluster: String,
    pub version: String,
    pub members: Vec<MemberAddress>,
}

/// Where clients reach a member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct MemberAddress {
    pub id: String,
    pub name: String,
    pub http: String,
    pub resp: Option<String>,
}

/// The layout that the node uses for reads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct LayoutSummary {
    pub version: u64,
    pub hash: String,
    /// The replication factor.
    pub n: u64,
    pub partitions: u64,
    pub spread: ZoneSpread,
}

/// How a layout spreads replicas over zones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ZoneSpread {
    pub zones: u64,
    /// The number of partitions with all replicas in one zone.
    pub in_one_zone: u64,
    /// For each zone, the number of partitions with a majority of their replicas there.
    pub majorities: BTreeMap<String, u64>,
}

/// The state of the responding node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Node {
    pub id: String,
    pub name: String,
    /// The zone in its settings, if they have one. The ring may have it in another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    pub standing: Standing,
    pub trust: Trust,
    /// The store id, which identifies the node's data directory.
    pub store: String,
    pub draining: bool,
    pub uptime_ms: u64,
    pub shards: u64,
    /// The number of partitions for which the node is a home.
    pub homes: u64,
    /// The number of partitions that the node is receiving in a ring change.
    pub filling: u64,
    /// The number of distinct writes in `behind`.
    pub unseen: u64,
    pub hints: u64,
    pub hint_bytes: u64,
    pub hint_bytes_max: u64,
    pub hint_stores: u64,
    pub hint_oldest_ms: u64,
    /// Whether the space for hints is nearly full.
    pub hint_alarm: bool,
    pub in_flight: u64,
    /// Present while the node has more requests than it can serve, for longer than a burst.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload: Option<Overload>,
    pub disk_stalls: bool,
    /// The duration of the current stall, or of a recent one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_stall_ms: Option<u64>,
    pub clock: Clock,
    pub background: Background,
    pub clients: Clients,
}

/// The state of a node's most overloaded shard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Overload {
    /// How long the oldest request has waited for its turn.
    pub delay_ms: u64,
    /// What the requests wait for: `processor` or `disk`.
    pub resource: String,
    /// The bucket with the most requests in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
}

string_enum! {
    /// Whether a node or replica is known to have all its data. If it is unproven, its "not found" replies do not count towards a quorum.
    Standing {
        Continuous = "continuous",
        Unproven = "unproven",
    }
}

impl Standing {
    pub fn new(is_complete: bool) -> Standing {
        if is_complete { Standing::Continuous } else { Standing::Unproven }
    }
}

string_enum! {
    /// The state of a node's data directory.
    Trust {
        /// The directory is new, and not all members have responded yet.
        Proving = "proving",
        Continuous = "continuous",
        /// The directory has lost data, and is being refilled.
        Lost = "lost",
    }
}

/// The offset of the system clock from cluster time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Clock {
    pub sure: bool,
    pub ahead_ms: i64,
}

/// The throttling of background work. Rates are summed over the shards; times are the maximum of all shards.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Background {
    pub budget_bytes_per_s: u64,
    pub drawn_bytes_per_s: u64,
    pub foreground_p99_us: u64,
    pub limit_us: u64,
    pub sync_p99_us: u64,
    pub waiting: u64,
}

/// The number of client connections.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Clients {
    pub http: usize,
    pub resp: usize,
}

/// A partition that is being refilled after data loss.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Refill {
    pub partition: u16,
    /// The names of the homes from which the refill still needs data.
    pub from: Vec<String>,
}

/// Writes to a partition that a peer had, and this node lacked, at their last comparison.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Lag {
    pub partition: u16,
    pub peer: String,
    pub unseen: u64,
    pub known_for_ms: u64,
    /// Whether the node has been behind ever since the two connected, so that these writes are not just in flight.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backlog: bool,
}

/// A member, as the responding node sees it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Member {
    pub id: String,
    pub name: String,
    pub zone: String,
    pub weight: u32,
    /// The number of replicas that the member stores.
    pub slots: usize,
    pub peer: String,
    pub http: String,
    pub resp: Option<String>,
    #[serde(rename = "self")]
    pub is_self: bool,
    pub connected: bool,
    /// The name of the node that relays messages to the member, while the direct link is broken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relayed_by: Option<String>,
    pub health: Health,
    pub colour: Colour,
    /// Whether the member is much slower than its peers.
    pub degraded: bool,
    pub p50_us: u64,
    pub p99_us: u64,
}

string_enum! {
    /// What the failure detector says about a peer.
    Health {
        Up = "up",
        Suspect = "suspect",
        Down = "down",
    }
}

string_enum! {
    /// Whether a node serves normally (green), partly (yellow), or not at all (red).
    Colour {
        Green = "green",
        Yellow = "yellow",
        Red = "red",
    }
}

/// The storage engine and its contents.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Store {
    pub engine: String,
    pub stored_bytes: u64,
    pub batches: u64,
    pub syncs: u64,
    pub sync_mean_us: u64,
    pub sync_max_us: u64,
    /// The error that stopped the store.
    pub broken: Option<String>,
    /// Whether the disk is full.
    pub full: bool,
    pub damaged_rows: u64,
    pub damaged_partitions: u64,
    /// Whether tombstones are removed, which is always so.
    pub reclaim: bool,
    pub tombstones: u64,
    /// The names of the nodes that have not seen all tombstones yet.
    pub reclaim_blocked_by: Vec<String>,
    pub holes: u64,
    /// For each strict bucket, the keys with ordinary values under its name. Only a key's first usable home counts it.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub hidden_keys: std::collections::BTreeMap<String, u64>,
}

/// The memory use of the process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Memory {
    pub used_bytes: u64,
    /// The part of `used_bytes` that eviction can free.
    pub evictable_bytes: u64,
    pub resident_bytes: Option<u64>,
    pub limit_bytes: u64,
    /// The usage at which the node starts to refuse writes.
    pub full_bytes: u64,
    pub limit_source: String,
    pub pressure: Pressure,
}

impl Memory {
    /// Returns the usage as a percentage of the limit.
    pub fn percent(&self) -> Option<u64> {
        self.used_bytes.saturating_mul(100).checked_div(self.limit_bytes)
    }
}

string_enum! {
    /// How close a node is to its memory limit. At `Full` and above, it refuses writes.
    Pressure {
        Normal = "normal",
        High = "high",
        Full = "full",
        Critical = "critical",
        Exhausted = "exhausted",
    }
}

/// The Merkle tree comparisons of this node's replicas with those of the other homes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Audits {
    /// Like `verified_ms`, but includes the pairs of replicas that were never compared. Their age is the node's uptime.
    pub oldest_ms: u64,
    /// The age of the stalest successful comparison.
    pub verified_ms: Option<u64>,
    /// The number of pairs of replicas.
    pub pairs: u64,
    /// The pairs that have not been compared since the node started.
    pub missing: u64,
    pub different: u64,
    pub interval_ms: u64,
}

/// The node's host. Values that the system does not provide are `None`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Machine {
    pub disk_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    pub disk_reserve_bytes: u64,
    pub files_max: Option<u64>,
    /// One sentence for each port that other machines can reach without a token or TLS.
    pub open_doors: Vec<String>,
    pub certificate: Option<Certificate>,
    /// The system clock, in Unix milliseconds.
    pub time_ms: Option<u64>,
}

/// The node's TLS certificate.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Certificate {
    /// Its expiry, in Unix milliseconds.
    pub ends_ms: u64,
    pub problem: Option<Problem>,
    pub revoked: Revoked,
}

/// The keys in the `revoked.pem` that the node has loaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Revoked {
    pub keys: u64,
    /// The start of a hash, which is the same on nodes with the same keys.
    pub id: String,
}

impl Status {
    /// Returns the node's revoked keys, or `None` if it has no TLS.
    pub fn revoked(&self) -> Option<&Revoked> {
        Some(&self.machine.certificate.as_ref()?.revoked)
    }
}

/// The cluster secrets that the node has loaded. An id is the start of a hash, and does not reveal the secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Secret {
    /// The id of the secret in use.
    pub id: String,
    /// The id of the secret that will replace it, while a rotation is unfinished.
    pub next: Option<String>,
    /// The connections that were authenticated with a secret that is no longer valid, and are about to close.
    pub closing: u64,
    /// Why the node cannot load its cluster file, which has changed.
    pub error: Option<String>,
}
