//! Tracks which records change between two views, so that a restore point reads only those (`docs/snapshots.md#restore-points`). The rows are
//! kept in memory, in one *interval* from each view to the next. If they take too much of it, the oldest interval is dropped.

use super::rows::{KIND_DATA, KIND_HINT};
use super::view::{ENTRY_BYTES, View, first_bound};
use super::{BatchId, Store};
use bytes::Bytes;
use gramme_storage::{Batch, Change, EngineError, Scan};
use std::collections::{BTreeSet, VecDeque};
use std::ops::{Bound, Range};

#[derive(Default)]
pub(super) struct ChangedRows {
    /// Oldest first, without gaps. It is empty while nothing is tracked.
    intervals: VecDeque<Interval>,
    /// The number of the first interval.
    first: u64,
    bytes: usize,
}

struct Interval {
    /// It begins after this batch.
    batch: BatchId,
    rows: BTreeSet<Bytes>,
    bytes: usize,
}

impl Store {
    /// Begins an interval at the newest view, and returns its number.
    pub(crate) fn begin_interval(&self, view: &View) -> u64 {
        let changed = &mut *self.changed_rows.borrow_mut();
        changed.intervals.push_back(Interval { batch: view.batch, rows: BTreeSet::new(), bytes: 0 });
        changed.first + changed.intervals.len() as u64 - 1
    }

    pub(crate) fn has_interval(&self, number: u64) -> bool {
        self.changed_rows.borrow().first <= number
    }

    /// Drops the intervals before this one.
    pub(crate) fn drop_intervals_before(&self, number: u64) {
        let changed = &mut *self.changed_rows.borrow_mut();
        while changed.first < number
            && let Some(oldest) = changed.intervals.pop_front()
        {
            (changed.first, changed.bytes) = (changed.first + 1, changed.bytes - oldest.bytes);
            self.env.discard(oldest.rows);
        }
    }

    /// Called before a batch is committed.
    pub(super) fn track_changes(&self, id: BatchId, batch: &Batch) {
        let mut changed = self.changed_rows.borrow_mut();
        let ChangedRows { intervals, first, bytes } = &mut *changed;
        let Some(interval) = intervals.iter_mut().rfind(|interval| interval.batch < id) else { return };
        for row in batch.changes.iter().map(Change::key) {
            if matches!(row.get(2), Some(&(KIND_DATA | KIND_HINT))) && interval.rows.insert(row.clone()) {
                interval.bytes += row.len() + ENTRY_BYTES;
                *bytes += row.len() + ENTRY_BYTES;
            }
        }
        let (second, bytes) = (*first + 1, *bytes);
        drop(changed);
        if bytes as u64 > self.env.memory().limits.changed_rows_bytes(self.shards) || self.must_free(bytes) {
            self.drop_intervals_before(second);
        }
    }

    /// Returns the first rows in the range of a scan that have changed in these intervals, which end at the view. Also returns whether more
    /// follow.
    pub(crate) async fn changed_rows(
        &self,
        view: &View,
        numbers: Range<u64>,
        scan: &Scan,
    ) -> Result<(Vec<Bytes>, bool), EngineError> {
        self.wait(view.batch).await?;
        let changed = self.changed_rows.borrow();
        let skipped = numbers.start.checked_sub(changed.first).ok_or(EngineError::Closed)?;
        let mut rows = BTreeSet::new();
        for interval in changed.intervals.iter().skip(skipped as usize).take(numbers.count()) {
            let in_range = interval.rows.range((first_bound(scan), Bound::Unbounded));
            rows.extend(in_range.take_while(|row| row.starts_with(&scan.prefix)).take(scan.rows_max + 1));
        }
        Ok((rows.iter().take(scan.rows_max).map(|&row| row.clone()).collect(), rows.len() > scan.rows_max))
    }
}
