//! Cluster-wide settings: buckets and users, and the releases of the members.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// `GET /v1/buckets`: the buckets that have their own settings. A backup reads them as raw JSON, to keep the fields of other releases.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "B: schemars::JsonSchema + Default"))]
#[serde(default)]
pub struct Buckets<B = Bucket> {
    pub buckets: Vec<B>,
    /// The buckets whose settings an administrator has made. The others have those that SELECT stores.
    pub configured: Vec<String>,
    /// The id of each strict bucket's Raft group, which a recovery changes. Omitted if there is none.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, String>,
}

/// `GET /v1/kv`: the names of all buckets.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BucketNames {
    pub buckets: Vec<String>,
}

/// `POST /v1/buckets/{bucket}/remove`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RemovedKeys {
    /// How many keys this call deleted.
    pub deleted: u64,
    /// The cursor for the next call; `None` if the whole bucket was removed.
    pub next: Option<String>,
}

/// `GET` and `PUT /v1/buckets/{bucket}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Bucket {
    pub bucket: String,
    pub r: Quorum,
    pub w: Quorum,
    /// `siblings` or `lww`.
    pub mode: String,
    pub require_context: bool,
    pub buffered: bool,
    /// The default TTL in seconds; 0 means no expiry.
    pub ttl: u64,
    pub value_bytes_max: u64,
    pub siblings_max: u64,
    /// `lru` or `volatile-lru`. Omitted if the bucket never evicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evict: Option<String>,
    /// How many other regions must confirm a write: a number, or `all`. Omitted if none must.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<Quorum>,
    /// The region that runs the bucket's Redis commands. Omitted if each region runs its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands_in: Option<String>,
    /// The seconds for which the change feed keeps deletes. Omitted if the bucket has no feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feed: Option<u64>,
    /// The quota on the bytes of its keys and values. Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    /// The quota on the number of its keys. Omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_max: Option<u64>,
    /// The bucket's weight when a node is overloaded. Omitted for 1, the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares: Option<u64>,
    /// `eventual` or `strict`. Omitted for `safe`, the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// `deletes` if the audit log names who has deleted each key. Omitted for `none`, the default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<String>,
}

impl Bucket {
    /// Returns whether the last write wins.
    pub fn is_lww(&self) -> bool {
        self.mode == "lww"
    }
}

/// How many nodes must respond: a number, or `one`, `quorum` or `all`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Quorum {
    Count(u64),
    Named(String),
}

impl Default for Quorum {
    fn default() -> Quorum {
        Quorum::Named("quorum".to_owned())
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Count(count) => count.fmt(f),
            Quorum::Named(name) => name.fmt(f),
        }
    }
}

/// `GET /v1/users`. A backup reads the users as raw JSON, to keep the fields of other releases.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(bound = "U: schemars::JsonSchema + Default"))]
#[serde(default)]
pub struct Users<U = User> {
    pub users: Vec<U>,
    /// Whether the cluster accepts clients without a token.
    pub open: bool,
}

/// `GET` and `POST /v1/users/{user}`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct User {
    #[serde(rename = "user")]
    pub name: String,
    #[serde(rename = "off")]
    pub disabled: bool,
    #[serde(rename = "rights")]
    pub permissions: Vec<String>,
    /// The ids of the user's tokens, or their full hashes in a backup.
    pub tokens: Vec<String>,
    /// The token that this request created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// Omits the token.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("name", &self.name)
            .field("disabled", &self.disabled)
            .field("permissions", &self.permissions)
            .field("tokens", &self.tokens)
            .finish_non_exhaustive()
    }
}

/// `POST /v1/users/{user}/remove`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RemovedUser {
    pub user: String,
    pub removed: bool,
}

/// `POST /v1/users`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestoredUsers {
    pub added: Vec<String>,
    /// The users that were skipped, because they exist or were removed.
    pub kept: Vec<String>,
}

/// `GET` and `POST /v1/cluster/upgrade`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Upgrade {
    pub nodes: Vec<NodeRelease>,
}

impl Upgrade {
    /// Returns a sentence about the members that have yet to migrate, or `None` if all have.
    pub fn pending(&self) -> Option<String> {
        const NAMES_MAX: usize = 5;
        let names: Vec<&str> =
            self.nodes.iter().filter(|node| !node.migrated).map(|node| &*node.name).collect();
        let more = if names.len() > NAMES_MAX { " and others" } else { "" };
        let (count, named) = (names.len(), names[..names.len().min(NAMES_MAX)].join(", "));
        (count > 0)
            .then(|| format!("{count} of {} members have not migrated: {named}{more}", self.nodes.len()))
    }
}

/// A member's release.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeRelease {
    pub node: String,
    pub name: String,
    pub up: bool,
    /// `None` until the member has reported it.
    pub release: Option<String>,
    /// Whether it has started with the release of the responding node, and so has migrated its data.
    pub migrated: bool,
}
