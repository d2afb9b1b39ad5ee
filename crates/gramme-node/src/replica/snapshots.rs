//! The counters and collections that rounds have read, and may be about to change.
//!
//! A lock does not hold up merges, so a write from another region or a hint can arrive between a round's read and its commit. A removal
//! must leave that write alone: otherwise GETDEL would return 100 and delete 101. So the removal is applied to the *snapshot* that the round
//! has read, and readers merge the result with what has arrived since.

use super::Replica;
use crate::store::{RowPin, StoredRecord};
use gramme_core::{Context, Dot, Key, Record};
use gramme_wire::{Op, Put};
use std::rc::Rc;

/// Keeps a key's snapshot, and its row pinned, until it is dropped together with the key's exclusive lock, or its entry's hold.
pub(crate) struct SnapshotGuard {
    replica: Rc<Replica>,
    key: Key,
    _pin: RowPin,
}

impl SnapshotGuard {
    pub(crate) fn key(&self) -> &Key {
        &self.key
    }
}

impl Drop for SnapshotGuard {
    fn drop(&mut self) {
        self.replica.snapshots.borrow_mut().remove(&self.key);
    }
}

impl Replica {
    pub(crate) fn keep_snapshot(
        self: Rc<Self>,
        key: &Key,
        read: Rc<StoredRecord>,
        pin: RowPin,
    ) -> SnapshotGuard {
        self.snapshots.borrow_mut().insert(key.clone(), read);
        SnapshotGuard { replica: self, key: key.clone(), _pin: pin }
    }

    pub(super) fn has_snapshot(&self, key: &Key) -> bool {
        self.snapshots.borrow().contains_key(key)
    }

    /// Returns the snapshot to which a round's change must be applied instead of the `local` record, if any.
    pub(super) fn snapshot_for(&self, put: &Put, local: &Record) -> Option<Rc<StoredRecord>> {
        let read = &put.context.as_ref()?.clock;
        if local.siblings().iter().all(|sibling| read.covers(sibling.dot)) {
            return None;
        }
        let removes = matches!(put.op, Op::Set(_) | Op::Delete { .. }) || put.op.removes_elements();
        // Merging relies on each write to include all earlier ones of its coordinator.
        let last_own = local.clock.last_of(self.incarnation());
        let has_own_writes = last_own.is_none_or(|run| read.covers(Dot::new(run.incarnation, run.hi)));
        let snapshot = self.snapshots.borrow().get(&put.key).cloned()?;
        (removes && has_own_writes && Context::clock_of(snapshot.record()) == *read).then_some(snapshot)
    }
}
