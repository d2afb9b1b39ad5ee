//! The sizes of buckets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET /v1/sizes`: the sizes of the cluster's buckets, with each key counted once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Sizes {
    /// The buckets that have keys or their own settings, sorted by name. Empty if the sizes are incomplete.
    pub buckets: Vec<BucketSize>,
    /// Why the sizes are not known at the moment, as a sentence.
    pub incomplete: Option<String>,
    /// The names of the strict buckets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub strict: Vec<String>,
    /// The kind and quota of each of `buckets`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub kinds: BTreeMap<String, BucketKind>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BucketKind {
    /// `siblings`, `lww`, `eventual`, `cache` or `strict`.
    pub kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
}

/// `GET /v1/cluster/sizes`: the sizes of the buckets in one node's replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct NodeSizes {
    pub id: String,
    /// The partitions that `buckets` covers.
    pub partitions: Vec<u16>,
    pub buckets: Vec<BucketSize>,
    /// Whether the node has more buckets than it can count. Both lists are then empty.
    pub too_many_buckets: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct BucketSize {
    pub bucket: String,
    pub keys: u64,
    /// The bytes of the keys and their values, in one replica.
    pub bytes: u64,
}
