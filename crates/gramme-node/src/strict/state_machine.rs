//! Applies committed entries to a replica's rows (`docs/strict-design.md#rounds`).
//!
//! Invariant: every row holds a committed value from the replica's *content index* or later. The content index is the last applied index, or that of the
//! last complete [copy](super::copy) if that is greater.

use super::copy::Position;
use super::disk::{Damaged, Disk, Writer};
use crate::store::StoredRecord;
use crate::store::rows::KIND_RAFT_APPLIED;
use bytes::Bytes;
use gramme_core::limits::BULK_FROM;
use gramme_wire::strict::{Applied, AppliedRow, LogEntry, Payload, Round, RowValue};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) struct StateMachine {
    disk: Rc<Disk>,
    state: RefCell<AppliedRow>,
    proposed: Cell<Option<Proposed>>,
    /// Whether the store's cache agrees with the rows. Only a leader's own rounds keep it so.
    is_cache_current: Cell<bool>,
    /// Where the next page of the incoming copy must begin, if there is one.
    pub(super) copy: RefCell<Option<Position>>,
    /// Repairs and copies lock this, so that the content index stays where it is.
    pub(super) applying: Mutex<()>,
}

/// The round that this replica has proposed last.
pub(super) struct Proposed {
    pub(super) round: Arc<Round>,
    /// The decoded records of the round's last rows.
    pub(super) records: Vec<Rc<StoredRecord>>,
}

impl StateMachine {
    pub(super) async fn open(disk: &Rc<Disk>) -> Result<StateMachine, Damaged> {
        let state = RefCell::new(disk.get(KIND_RAFT_APPLIED).await?.unwrap_or_default());
        let (proposed, is_cache_current, copy, applying) = Default::default();
        Ok(StateMachine { disk: disk.clone(), state, proposed, is_cache_current, copy, applying })
    }

    pub(super) fn applied(&self) -> Applied {
        self.state.borrow().applied.clone()
    }

    pub(super) fn applied_index(&self) -> u64 {
        self.state.borrow().applied.last.map_or(0, |last| last.index)
    }

    pub(super) fn content_index(&self) -> u64 {
        self.applied_index().max(self.state.borrow().copied)
    }

    pub(super) fn propose(&self, proposed: Proposed) {
        self.proposed.set(Some(proposed));
    }

    /// Returns whether the entry is a round that takes effect. It does not wait for the disk: after a crash, the log has the entry.
    pub(super) async fn apply(&self, LogEntry { id, payload }: LogEntry) -> bool {
        let _applying = self.applying.lock().await;
        assert!(
            self.state.borrow().applied.last.is_none_or(|last| last.index < id.index),
            "entries are applied in order"
        );
        let has_effect =
            matches!(&payload, Payload::Round(round) if round.base.checked_add(1) == Some(id.index));
        let is_above_copy = id.index > self.state.borrow().copied;
        if is_above_copy {
            self.copy.take();
        }
        if let Payload::Round(round) = &payload
            && has_effect
            && is_above_copy
        {
            for prefix in &round.removed_prefixes {
                self.disk.remove_all(prefix.clone()).await;
            }
        }
        let writer = match &payload {
            Payload::Round(round) if has_effect && is_above_copy => self.write_round(round).await,
            _ => self.disk.writable().await,
        };
        match payload {
            Payload::Round(_) | Payload::Blank => {}
            Payload::Membership(membership) => {
                let applied = &mut self.state.borrow_mut().applied;
                (applied.membership_id, applied.membership) = (Some(id), membership);
            }
        }
        writer.write([self.change_state(|state| state.applied.last = Some(id))]);
        has_effect
    }

    /// Writes a large round in steps, so that the writes of other buckets fit between them. Returns the writer of the last step.
    async fn write_round(&self, round: &Arc<Round>) -> Writer<'_> {
        let own = self.proposed.take().filter(|own| Arc::ptr_eq(&own.round, round));
        self.is_cache_current.update(|is_current| is_current && own.is_some());
        let mut records = own.map(|own| own.records).unwrap_or_default().into_iter();
        let (mut writer, first_record) = (self.disk.writable().await, round.rows.len() - records.len());
        for start in (0..round.rows.len()).step_by(BULK_FROM) {
            if start > 0 {
                self.disk.sync().await;
                writer = self.disk.writable().await;
            }
            let step = &round.rows[start..round.rows.len().min(start + BULK_FROM)];
            let (others, of_records) = step.split_at(first_record.saturating_sub(start).min(step.len()));
            writer.write(others.iter().cloned());
            of_records
                .iter()
                .zip(records.by_ref())
                .for_each(|((row, _), stored)| writer.write_record(row.clone(), stored));
        }
        writer
    }

    /// Writes rows without decoding them.
    pub(super) fn write_past_cache(
        &self,
        writer: &Writer<'_>,
        rows: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) {
        self.is_cache_current.set(false);
        writer.write(rows);
    }

    /// Records that the rows have been copied, as of this index or later.
    pub(super) fn complete_copy(&self, writer: &Writer<'_>, index: u64) {
        writer.write([self.change_state(|state| state.copied = index)]);
    }

    /// Skips the entries up to `applied`, whose effects a copy has brought. Resolves once that is durable.
    pub(super) async fn skip_to(&self, applied: Applied) {
        let batch = self.disk.writable().await.write([self.change_state(|state| state.applied = applied)]);
        self.disk.durable(batch).await;
    }

    pub(super) fn is_cache_current(&self) -> bool {
        self.is_cache_current.get()
    }

    /// Empties the cache of this replica's rows, once the engine shows all of them. Nobody may read through the cache meanwhile.
    pub(super) async fn refresh_cache(&self) {
        self.is_cache_current.set(true);
        self.disk.sync().await;
        self.disk.store.forget_all_cached(&self.disk.prefix());
    }

    fn change_state(&self, change: impl FnOnce(&mut AppliedRow)) -> (Bytes, Option<Bytes>) {
        let state = &mut *self.state.borrow_mut();
        change(state);
        (self.disk.row(KIND_RAFT_APPLIED, &[]), Some(state.encode()))
    }
}
