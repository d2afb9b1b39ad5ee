//! `POST /v1/cluster/records`: the result of restoring the rows of a backup.

use crate::problem::Problem;
use crate::ring::KeyName;
use serde::{Deserialize, Serialize};

/// What happened to the rows of one request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RestoreReport {
    pub stored: u64,
    /// How many keys have changed.
    pub changed: u64,
    /// How many keys have a value that the row did not replace.
    pub kept: u64,
    pub failures: u64,
    /// The first rows that failed.
    pub failed: Vec<FailedRow>,
    /// The first keys that were kept. Only with `?overwrite=own`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_keys: Option<Vec<KeyName>>,
    /// How many of the stored rows have no value, and have changed nothing: tombstones and expired values. Omitted if none.
    #[serde(skip_serializing_if = "is_zero")]
    pub empty: u64,
    /// All keys that do not have their row's value now. Omitted if none, and with `?overwrite=own`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub skipped_keys: Vec<SkippedKey>,
    /// The keys that have changed, or would. Only with `?overwrite=look` or `?names=1`, and omitted if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_keys: Vec<KeyName>,
    /// The keys that `?exact=1` has deleted, or would. They do not count as changed. Omitted if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_keys: Vec<KeyName>,
    /// The keys of strict buckets whose number is lowered or deleted. Omitted if none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lowered_keys: Vec<KeyName>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A key that was not restored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SkippedKey {
    #[serde(flatten)]
    pub key: KeyName,
    pub reason: SkipReason,
}

string_enum! {
    /// Why a key was not restored.
    SkipReason {
        /// It was deleted after the backup.
        Deleted = "deleted",
        /// It was written after the backup.
        Overwritten = "overwritten",
        /// With `?anew=1`: it has a value.
        HasValue = "has_value",
        /// With `?overwrite=`: it has a value, and its row has none.
        NoSavedValue = "no_saved_value",
        /// Clients have begun the collection or counter anew in a strict bucket that had lost it. This counts as a failure.
        Conflict = "conflict",
        Failed = "failed",
    }
}

impl RestoreReport {
    /// Returns the error of a row that may succeed if it is sent again, if there is one.
    pub fn retryable(&self) -> Option<&Problem> {
        self.failed.iter().map(|row| &row.problem).find(|problem| problem.retryable)
    }
}

/// A row that could not be stored.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct FailedRow {
    #[serde(flatten)]
    pub key: KeyName,
    pub problem: Problem,
}
