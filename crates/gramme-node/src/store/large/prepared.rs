//! Element rows that another thread has built ahead of a large write (`docs/overload.md#large-commands`).
//!
//! A write checks and appends in one step, without awaiting. So the slow part runs before that step, on a prediction of the record. If
//! the write then changes other states than were predicted, it builds its rows on the shard.

use super::changed_elements;
use crate::env::Env;
use crate::store::{BatchId, Store, StoredRecord};
use bytes::Bytes;
use gramme_core::collection::{Elements, Rehearsal};
use gramme_core::{Record, RequestId};
use gramme_storage::{Batch, EngineError};
use std::rc::Rc;
use std::sync::Arc;

/// What was built for one write of a row. The store finds it for as long as the writer keeps it.
pub(crate) struct Prepared {
    env: Env,
    row: Bytes,
    before: Record,
    /// The checksums of the large collections after the write.
    after: Vec<u64>,
    rows: BulkRows,
    /// For a write that this node coordinates, its request id and its result.
    rehearsal: Option<(RequestId, Rehearsal)>,
}

/// So many rows that copying or freeing them would stall a shard.
#[derive(Clone, Default)]
pub(in crate::store) struct BulkRows {
    pub(in crate::store) batch: Arc<Batch>,
    pub(in crate::store) bytes: usize,
}

impl Drop for Prepared {
    fn drop(&mut self) {
        self.env.discard((std::mem::take(&mut self.rows), self.rehearsal.take()));
    }
}

impl Store {
    /// On another thread, predicts the record that will replace `before`, and builds its element rows. Returns `None` if `predict` does.
    pub(crate) async fn prepare(
        &self,
        row: Bytes,
        before: Record,
        predict: impl FnOnce(&Record) -> Option<(Record, Option<(RequestId, Rehearsal)>)> + Send + 'static,
    ) -> Option<Rc<Prepared>> {
        let build = move || {
            let (after, rehearsal) = predict(&before)?;
            let mut batch = Batch::new();
            for (element, value) in changed_elements(&row, &StoredRecord::new(&before), &after) {
                match value {
                    Some(value) => batch.set(element, value),
                    None => batch.remove(element),
                }
            }
            let rows = BulkRows { bytes: batch.size_bytes(), batch: Arc::new(batch) };
            Some((row, before, checksums(after.large_collections()).collect(), rows, rehearsal))
        };
        let (row, before, after, rows, rehearsal) = self.env.offload(build).await?;
        let prepared = Rc::new(Prepared { env: self.env.clone(), row, before, after, rows, rehearsal });
        let all = &mut self.state.borrow_mut().large.prepared;
        all.retain(|other| other.strong_count() > 0);
        all.push(Rc::downgrade(&prepared));
        Some(prepared)
    }

    /// Returns the result of a write's rehearsal, if that has run on `base`.
    pub(crate) fn rehearsal(&self, row: &Bytes, request: RequestId, base: &Record) -> Option<Rehearsal> {
        self.find_prepared(row, |prepared| {
            let (rehearsed, rehearsal) = prepared.rehearsal.as_ref()?;
            (*rehearsed == request && prepared.before == *base).then(|| rehearsal.clone())
        })
    }

    /// Like [`Store::append`], and adds the element rows that differ between `before` and `after`.
    pub(crate) fn append_with_elements(
        &self,
        row: Bytes,
        (before, after): (&StoredRecord, &Record),
        stored: Rc<StoredRecord>,
        mut others: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<BatchId, EngineError> {
        let matching = |prepared: &Prepared| {
            let is_match = checksums(prepared.before.large_collections())
                .eq(checksums(before.large_collections()))
                && checksums(after.large_collections()).eq(prepared.after.iter().copied());
            is_match.then(|| prepared.rows.clone())
        };
        let Some(rows) = self.find_prepared(&row, matching) else {
            others.extend(changed_elements(&row, before, after));
            return self.append(row, stored, others);
        };
        self.check()?;
        // Earlier changes of the same elements must not follow these, and later ones must not precede them.
        self.state.borrow_mut().seal_pending();
        let batch = self.append(row, stored, others)?;
        self.state.borrow_mut().add_bulk(batch, rows);
        Ok(batch)
    }

    fn find_prepared<T>(&self, row: &Bytes, pick: impl Fn(&Prepared) -> Option<T>) -> Option<T> {
        let state = self.state.borrow();
        let all = state.large.prepared.iter().filter_map(|prepared| prepared.upgrade());
        all.filter(|prepared| prepared.row == row).find_map(|prepared| pick(&prepared))
    }
}

fn checksums<'e>(collections: impl Iterator<Item = &'e Arc<Elements>>) -> impl Iterator<Item = u64> {
    collections.map(|elements| elements.checksum())
}
