//! Computes a write of a large collection in advance, on another thread. The write itself then finds the result in the store.
//!
//! Nothing here changes the replica, or holds a lock. If the record has changed meanwhile, the write ignores the result.

use super::put::apply::{PendingWrite, new_sibling};
use super::{CommitInfo, Replica};
use crate::env::Env;
use crate::store::large::{Prepared, differ_in};
use crate::store::{LimitCheck, StoredRecord};
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::collection::{EditOp, Edits, Horizon, Rehearsal, Retention};
use gramme_core::limits::BULK_FROM;
use gramme_core::{Key, Record};
use gramme_wire::Op;
use gramme_wire::transact::Change;
use std::rc::Rc;
use std::sync::Arc;

impl Replica {
    /// Whether a key's record in memory, or the one from another node, has a large collection.
    pub(crate) fn involves_large(&self, key: &Key, incoming: Option<&StoredRecord>) -> bool {
        incoming.is_some_and(|incoming| largest(incoming) > 0) || self.store.has_large(|| self.row(key))
    }

    /// Rehearses a round's change, if it edits or replaces many elements.
    pub(crate) async fn rehearse_change(
        &self,
        change: Arc<Change>,
        settings: BucketSettings,
        decided: CommitInfo,
    ) -> Option<Rc<Prepared>> {
        let (row, op) = (self.row(&change.put.key), &change.put.op);
        let local = self.store.cached(&row).unwrap_or_default();
        let (edited, replaced) = match op {
            Op::Edit { edits, .. } => (edits.list.len(), if edits.clears { largest(&local) } else { 0 }),
            Op::Set(_) | Op::Delete { .. } => (0, largest(&local)),
            _ => return None,
        };
        // Increments record the dot under which their write is stored. Without a change id, all elements do.
        let needs_own_dot = |edits: &Edits| {
            decided.id.is_none() || edits.list.iter().any(|edit| matches!(edit.to, EditOp::Sum(_)))
        };
        if edited + replaced < self.rehearses_from()
            || settings.mode != Mode::Lww
            || op.edits().is_some_and(needs_own_dot)
        {
            return None;
        }
        let (frontier, dot, author) = (self.reclaim.frontier(), self.next_dot(), self.node);
        let predict = move |stored: &Record| {
            let (put, CommitInfo { stamp, now_ms, id, .. }) = (&change.put, decided);
            let write = PendingWrite {
                put,
                stored,
                standing: LimitCheck::Committed,
                settings: &settings,
                retention: Retention { timed: Some(Horizon::new(&frontier, dot)), ..Retention::default() },
                change_dot: id.map(|id| id.dot).filter(|_| put.op.edits().is_some()),
                stamp,
                now_ms,
                sibling: new_sibling(put, &settings, (dot, stamp, author)),
                saw: put.context.clone().unwrap_or_default(),
            };
            let (written, _) = write.apply().ok()?;
            let rehearsal = Rehearsal::from_result(&written);
            Some((Record::with_only(written), Some((put.request, rehearsal))))
        };
        self.store.prepare(row, local.record().clone(), predict).await
    }

    /// Prepares the merge of a record from another node, if it changes many elements.
    pub(super) async fn rehearse_merge(&self, key: &Key, incoming: &StoredRecord) -> Option<Rc<Prepared>> {
        let row = self.row(key);
        let local = self.store.cached(&row).unwrap_or_default();
        if incoming.record().summaries().next().is_some()
            || !differ_in(self.rehearses_from(), &local, incoming.record())
        {
            return None;
        }
        let incoming = incoming.record().clone();
        self.store
            .prepare(row, local.record().clone(), move |local| Some((local.join(&incoming), None)))
            .await
    }

    fn rehearses_from(&self) -> usize {
        rehearses_from(&self.env, self.mixes_paths)
    }
}

/// From how many elements on a write is rehearsed on another thread. Tests [mix](crate::Options::mixes_paths) both ways.
pub(crate) fn rehearses_from(env: &Env, mixes_paths: bool) -> usize {
    if mixes_paths && env.random().is_multiple_of(4) { 1 } else { BULK_FROM }
}

fn largest(stored: &StoredRecord) -> usize {
    stored.large_collections().map(|elements| elements.len()).max().unwrap_or(0)
}
