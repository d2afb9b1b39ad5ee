//! How a replica treats the changes of rounds, whose limits are checked before their commit and not again.

use crate::replica::{CommitInfo, Replica};
use crate::store::{LimitCheck, disk};
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::limits::CLOCK_INTERVALS_MAX;
use gramme_core::{Dot, Key, Record, counter, lww};
use gramme_wire::{Op, Put, Reason};

impl CommitInfo {
    pub(crate) fn standing(decided: Option<CommitInfo>) -> LimitCheck {
        if decided.is_some() { LimitCheck::Committed } else { LimitCheck::Requested }
    }

    /// Returns the settings under which a committed change is stored. The executor has applied the bucket's limits as it knew them, and
    /// this node may know newer ones. That includes the mode, for a change that only `lww` can store.
    pub(crate) fn settings(current: BucketSettings, op: &Op) -> BucketSettings {
        let mode = match op {
            Op::Add { .. } | Op::Edit { .. } | Op::AddRegisters(_) => Mode::Lww,
            // The key may hold a collection.
            Op::SetTtl { value, .. } if value.is_empty() => Mode::Lww,
            _ => current.mode,
        };
        let value_bytes_max = gramme_core::limits::VALUE_BYTES_MAX as u64;
        BucketSettings { mode, value_bytes_max, ..current }
    }
}

impl Replica {
    pub(super) fn check_capacity_for(&self, standing: LimitCheck) -> Result<(), Reason> {
        match standing {
            LimitCheck::Requested => self.check_capacity(),
            LimitCheck::Committed => self.store.check().map_err(disk),
        }
    }

    /// Whether pruning makes room in the full clock of a key.
    pub(crate) fn can_prune_clock(&self, key: &Key) -> bool {
        self.store.cached(&self.row(key)).is_some_and(|stored| {
            self.prune_clock(stored.record().clone(), stored.record()).clock.intervals().len()
                < CLOCK_INTERVALS_MAX
        })
    }
}

/// Returns the write that has replaced a key's value with another type since a round read it, if that is why the round's change fails. HTTP
/// puts take no lock. The change then counts as stored just before that write.
pub(super) fn overwritten_by(put: &Put, record: &Record, reason: &Reason) -> Option<Dot> {
    let last = record.last_written()?;
    let is_text = || last.live_value(0).is_some_and(|value| counter::parse_integer(value).is_none());
    let has_other_type = match reason {
        Reason::NoSum(_) => matches!(put.op, Op::Add { .. }) && is_text(),
        reason => *reason == Reason::WrongType,
    };
    (has_other_type && !put.context.as_ref()?.clock.covers(last.dot)).then_some(last.dot)
}

/// Whether another primary's copy of a change has been merged since its round read the key. This node then has yet to learn that it is
/// deposed.
pub(super) fn has_arrived(put: &Put, decided: CommitInfo, record: &Record) -> bool {
    let (Some(id), Some(read)) = (decided.id, &put.context) else { return false };
    record.siblings().iter().any(|sibling| !read.clock.covers(sibling.dot) && lww::includes(sibling, id.dot))
}
