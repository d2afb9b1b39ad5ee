//! Errors, as `application/problem+json`.

use serde::{Deserialize, Serialize};

/// The body of an error response, or the reason why one row of a restore failed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Problem {
    /// A URN that starts with `urn:gramme:problem:`.
    #[serde(rename = "type")]
    pub kind: String,
    pub title: String,
    pub status: u16,
    pub detail: String,
    pub retryable: bool,
    /// Whether the write was applied.
    pub outcome: String,
    /// Present if the request waited for a quorum.
    #[serde(flatten)]
    pub acks: Option<Acks>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unproven: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub explain: Vec<String>,
}

/// How many nodes acknowledged a request, and how many had to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Acks {
    #[serde(rename = "acks")]
    pub total: u8,
    pub homes: u8,
    pub fallbacks: u8,
    pub needed: u8,
}
