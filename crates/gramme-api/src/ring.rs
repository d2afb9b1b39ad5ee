//! Where data lives: the homes of every partition, and of a single key.

use crate::layout::NodeName;
use serde::{Deserialize, Serialize};

/// `GET /v1/cluster/ring`. The optional fields need the `metrics` permission.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Ring {
    pub version: u64,
    pub partitions: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub n: Option<usize>,
    pub members: Vec<RingMember>,
    /// The homes of each partition, as indexes into `members`.
    pub homes: Vec<Vec<usize>>,
}

/// A member of the ring.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RingMember {
    pub id: String,
    #[serde(flatten)]
    pub share: Option<MemberShare>,
    pub http: String,
    pub resp: Option<String>,
}

/// A member's share of the replicas.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberShare {
    pub name: String,
    pub zone: String,
    pub weight: u32,
    /// The number of replicas that the member stores.
    pub slots: usize,
    /// The number of replicas that would exactly match the member's weight.
    pub fair: f64,
}

/// A bucket and a key. The key is in `key` if it is UTF-8, and in `key_base64` otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct KeyName {
    pub bucket: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
}

/// `GET /v1/ring/{bucket}/{key}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Placement {
    #[serde(flatten)]
    pub key: KeyName,
    pub partition: u16,
    pub homes: Vec<Home>,
    pub fallbacks: Vec<NodeName>,
}

/// A home of a key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Home {
    pub node: String,
    pub name: String,
    #[serde(flatten)]
    pub reply: HomeReply,
}

impl Home {
    /// Returns what the home stores, or `None` if it has nothing or did not reply.
    pub fn record(&self) -> Option<&Record> {
        match &self.reply {
            HomeReply::Holds(record) => record.as_ref(),
            HomeReply::Error(_) => None,
        }
    }
}

/// What a home stores under a key, or why that is not known.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum HomeReply {
    Holds(Option<Record>),
    Error(String),
}

/// One home's version of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Record {
    pub etag: String,
    pub siblings: Vec<Sibling>,
}

/// A value or a tombstone.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Sibling {
    pub id: String,
    /// When it was written. A counter that an increment created has no timestamp.
    pub time: Option<String>,
    pub bytes: Option<u64>,
    pub deleted: bool,
}
