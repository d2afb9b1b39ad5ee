//! The requests that restore the rows of a backup, and their results.

use crate::saved::RowId;
use gramme_core::{Incarnation, Key, Record};

/// A record from a backup. It is not treated as a new write, so values that were overwritten or deleted since the backup do not come back
/// (`docs/protocol/deletes.md#late-copies`).
#[derive(Clone, Debug)]
pub struct Restore {
    pub key: Key,
    /// The caller must have verified the record's values, and that no elements are missing.
    pub record: Record,
}

/// Rows of a backup for one strict bucket.
#[derive(Clone, Debug)]
pub struct StrictRestore {
    pub bucket: String,
    /// The Raft group that the bucket had when the backup began, if the backup names it.
    pub saved_group: Option<Incarnation>,
    /// Each with its place in the backup, if the client has sent that.
    pub rows: Vec<(Restore, Option<RowId>)>,
}

/// What a restore has done with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowResult {
    /// The key's visible values have changed.
    Changed,
    /// The row has no value, and an exact restore has deleted the key.
    Removed,
    /// The key has the saved values already.
    Same,
    /// The row has no value: it is a tombstone, or has expired.
    Empty,
    /// The key was deleted after the backup, and stays deleted.
    Deleted,
    /// The key was written after the backup, and keeps that value.
    Overwritten,
    /// The key has a value, and this way of restoring leaves it alone.
    Kept,
    /// A client has begun a collection or a counter in a strict bucket that lacked the saved one. Neither includes the other.
    Conflict,
}
