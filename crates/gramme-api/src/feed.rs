//! The request and the lines of `POST /v1/feed/{bucket}` (`docs/feed.md`).

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where a consumer continues. The empty request reads all keys once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FeedRequest {
    /// The last saved cursor of each partition.
    pub cursors: BTreeMap<u16, String>,
    /// Whether the response goes on with new changes once it has caught up.
    pub follow: bool,
    /// Whether the put of a large collection has all its elements.
    pub whole: bool,
    /// Where a partition without a cursor begins.
    pub from: FeedStart,
    /// The partitions to read, if several consumers divide them. The default is all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<Vec<u16>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum FeedStart {
    /// With all keys.
    #[default]
    Start,
    /// With the next change.
    Now,
}

/// One line of a feed, without the key and the values of a change. Which fields it has depends on its type.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FeedLine {
    /// `reset`, `put`, `delete`, `cursor`, `status`, `problem` or `end`.
    #[serde(rename = "type")]
    pub kind: String,
    pub partition: u16,
    pub cursor: String,
    /// Whether the cursor's partition has no older changes left.
    pub caught_up: bool,
    /// Whether a put omits the elements of its collection, which the consumer must read.
    pub large: bool,
    /// How many partitions have not caught up, and the age of the oldest change that they may lack.
    pub behind: u64,
    pub lag_ms: u64,
}
