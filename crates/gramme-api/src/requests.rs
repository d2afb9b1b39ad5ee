//! Request bodies. Unlike responses they are parsed strictly. Most only derive `Serialize`: the server fills them in field by field, so
//! that it can name the mistake in a bad request.

use crate::settings::Quorum;
use serde::Serialize;

/// `POST /v1/cluster/staged`. Nodes are given by name or id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "change", rename_all = "lowercase")]
pub enum RingChange {
    Join {
        node: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        weight: Option<u32>,
        #[serde(skip_serializing_if = "Option::is_none")]
        zone: Option<String>,
    },
    Leave {
        node: String,
        /// Whether the node is permanently lost, so that no other node waits for it.
        #[serde(skip_serializing_if = "Option::is_none")]
        lost: Option<bool>,
    },
    Replace {
        node: String,
        new: String,
        force: bool,
    },
    Weight {
        node: String,
        weight: u32,
    },
    Zone {
        node: String,
        zone: String,
    },
    /// A change of N, the replication factor.
    Copies {
        n: usize,
    },
    /// A change of the link with another region, which is given by name or id.
    Region {
        region: String,
        action: RegionAction,
        /// Whether a region may be removed although it is unreachable.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        lost: bool,
    },
}

/// What a [`RingChange::Region`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum RegionAction {
    Add,
    Park,
    Return,
    Remove,
}

impl RingChange {
    /// A join with the default weight, and the zone in the node's settings.
    pub fn join(node: impl Into<String>) -> RingChange {
        RingChange::Join { node: node.into(), weight: None, zone: None }
    }

    /// The leave of a node that hands over its data.
    pub fn leave(node: impl Into<String>) -> RingChange {
        RingChange::Leave { node: node.into(), lost: None }
    }
}

/// `POST /v1/cluster/commit`.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Commit {
    /// The hash of the plan.
    pub hash: String,
    /// Whether to begin a new lineage, without a majority.
    pub force: bool,
}

/// `POST /v1/cluster/transfers`.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PauseTransfers {
    pub paused: bool,
}

/// `PUT /v1/buckets/{bucket}`. An option that is `None` keeps its value. Seconds and bytes may also be text, such as `30m` or `1GB`.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BucketChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r: Option<Quorum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub w: Option<Quorum>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub require_context: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub buffered: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("type" = ["integer", "string", "null"])))]
    pub ttl: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("type" = ["integer", "string", "null"])))]
    pub value_bytes_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub siblings_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evict: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<Quorum>,
    /// The name of a region. An empty one removes the setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands_in: Option<String>,
    /// The seconds for which the change feed keeps deletes; 0 switches the feed off.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("type" = ["integer", "string", "null"])))]
    pub feed: Option<u64>,
    /// The quota on the bytes of the keys and values; 0 removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(extend("type" = ["integer", "string", "null"])))]
    pub bytes_max: Option<u64>,
    /// The quota on the number of keys; 0 removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_max: Option<u64>,
    /// The bucket's weight when a node is overloaded, from 1 to 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares: Option<u64>,
    /// `safe`, `eventual` or `strict`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// `deletes` or `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit: Option<String>,
}

impl BucketChange {
    /// Sets the mode to `lww`.
    pub fn lww() -> BucketChange {
        BucketChange { mode: Some("lww".to_owned()), ..BucketChange::default() }
    }
}

/// `POST /v1/users/{user}`. `P` is a permission: text in the request, and parsed in the server.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UserChange<P = String> {
    /// Whether the user must not exist yet. Otherwise it must.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub add: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub grant: Vec<P>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub revoke: Vec<P>,
    /// Whether to create a token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub token: bool,
    /// A prefix of the token's hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remove_token: Option<String>,
}

/// `POST /v1/users`. The names of these types appear in the errors for bad input.
pub mod restore_users {
    use serde::{Deserialize, Serialize};

    /// The users of a backup. The client passes them on as raw JSON.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SavedUsers"))]
    #[serde(deny_unknown_fields)]
    pub struct Body<U = SavedUser> {
        pub users: Vec<U>,
    }

    /// A user with the full hashes of its tokens.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    #[serde(deny_unknown_fields)]
    pub struct SavedUser {
        pub user: String,
        pub off: bool,
        pub rights: Vec<String>,
        pub tokens: Vec<String>,
    }
}
