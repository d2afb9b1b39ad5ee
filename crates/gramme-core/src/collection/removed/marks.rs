//! Why the fields of a hash are missing, which a merge with a concurrent TTL change must know (`docs/protocol/data-types.md#removals`).
//!
//! A mark is stored among the removed totals, as one that no run can have.

use super::{Checkpoint, RemovedTotal, RemovedTotals};
use crate::clock::Clock;
use crate::collection::{Edit, EditOp};
use crate::id::Dot;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::collection) enum Mark {
    /// A client has deleted the field with this hash.
    Deleted = 1,
    DeletedAll = 2,
    /// It has deleted more fields than there are marks.
    DeletedOthers = 3,
    /// Some fields were removed because they had expired.
    Expired = 4,
}

impl RemovedTotal {
    pub(super) fn is_mark(&self) -> bool {
        self.checkpoint.n == 0
    }

    fn is(&self, mark: Mark) -> bool {
        self.is_mark() && self.checkpoint.total == mark as i64
    }
}

impl RemovedTotals {
    /// Adds a mark that says all that an earlier one of its kind has said.
    pub(in crate::collection) fn mark(&mut self, mark: Mark, by: Dot) {
        self.replace(mark, 0, by);
    }

    fn replace(&mut self, mark: Mark, id: u64, removed_by: Dot) {
        self.0.retain(|other| !other.is(mark) || other.run != id);
        self.0.push(RemovedTotal {
            run: id,
            checkpoint: Checkpoint { n: 0, total: mark as i64 },
            removed_by,
        });
    }

    /// Drops the oldest marks of a kind beyond a limit. Returns whether there were any.
    fn limit(&mut self, mark: Mark, max: usize) -> bool {
        let excess = self.0.iter().filter(|other| other.is(mark)).count().saturating_sub(max);
        self.0.extract_if(.., |other| other.is(mark)).take(excess).count() > 0
    }

    /// Marks the fields that some edits delete. A hash without TTLs keeps few marks, since it hardly needs any.
    pub(in crate::collection) fn mark_deleted(&mut self, edits: &[Edit], has_ttls: bool, by: Dot) {
        let max = if has_ttls { DELETED_MAX } else { DELETED_WITHOUT_TTLS_MAX };
        let is_removal = |edit: &&Edit| edit.to == EditOp::Remove;
        let before = self.0.iter().filter(|other| other.is(Mark::Deleted)).count();
        for edit in edits.iter().filter(is_removal).take(max + 1) {
            self.replace(Mark::Deleted, xxh3_64(&edit.name), by);
        }
        if self.limit(Mark::Deleted, max.max(before.min(DELETED_MAX)))
            || edits.iter().filter(is_removal).nth(max + 1).is_some()
        {
            self.mark(Mark::DeletedOthers, by);
        }
    }

    /// Whether a field is missing because a client has deleted it, as opposed to an expiry, in a write that is not among those `seen`.
    pub(in crate::collection) fn is_deleted(&self, name: &[u8], seen: &Clock) -> bool {
        let has = |mark: Mark, id: u64| {
            self.0.iter().any(|other| other.is(mark) && other.run == id && !seen.covers(other.removed_by))
        };
        has(Mark::Deleted, xxh3_64(name))
            || has(Mark::DeletedAll, 0)
            || has(Mark::DeletedOthers, 0) && !has(Mark::Expired, 0)
    }
}

/// Every write of the key carries the marks until all homes have seen them.
const DELETED_MAX: usize = 64;
const DELETED_WITHOUT_TTLS_MAX: usize = 8;
