//! Overwrites the damaged rows of a record, with what this node still has in memory or with another node's copy.
//! [`crate::heal::repair_row`] decides which copy is safe to use.

use crate::probe::Probe;
use crate::replica::hint_store::HintUsage;
use crate::replica::{Replica, Role};
use crate::store::large::changed_elements;
use crate::store::{StoredRecord, disk};
use bytes::Bytes;
use gramme_core::{Key, NodeId, Record};
use gramme_storage::EngineError;
use gramme_wire::Reason;
use std::collections::BTreeMap;
use std::rc::Rc;

impl Replica {
    /// Writes all rows of a record again if it is still in memory, or if the damaged rows are no longer part of it. Returns `false` if the
    /// record cannot be read.
    pub(crate) async fn rewrite(&self, key: &Key) -> Result<bool, Reason> {
        self.check_capacity()?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        if self.is_incomplete() {
            // The refill has skipped the damaged row, so the record in memory may have values that it should have purged.
            self.store.forget_cached(&row);
        }
        let stored = match self.store.latest(&row).await {
            Err(EngineError::Corrupt(_)) => return Ok(false),
            result => result.map_err(disk)?,
        };
        let removals = self.element_removals(&row).await?;
        self.overwrite_damaged(row, stored, removals, Vec::new())?;
        Ok(true)
    }

    /// Overwrites an unreadable row with `record`, which comes from other nodes. Leaves the row alone if it turns out to be readable. The
    /// replica takes a new incarnation, because the lost record may have had dots of the old incarnation, and no later write may claim to
    /// have seen them. On a fallback, `hint_for` lists the homes that the hint is for.
    pub(crate) async fn repair_row(
        &self,
        key: &Key,
        record: &Record,
        hint_for: Vec<NodeId>,
    ) -> Result<(), Reason> {
        self.check_capacity()?;
        if self.ended.has_void_sibling(record) {
            return Err(Reason::Void);
        }
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        match self.store.latest(&row).await {
            Err(EngineError::Corrupt(_)) => {}
            Err(cause) => return Err(disk(cause)),
            Ok(_) => {
                self.store.repaired(&row);
                return Ok(());
            }
        }
        let removals = self.element_removals(&row).await?;
        self.renew().map_err(disk)?;
        self.observe_stamps(record);
        let mut others = Vec::new();
        if self.role == Role::Home {
            let fresh = self.note_seen(record.siblings().iter().map(|sibling| sibling.dot));
            others.extend(fresh.into_iter().map(|incarnation| self.seen_row(incarnation)));
            others.extend(self.entry_for(&row, &Record::new(), record));
        }
        let mut stored = StoredRecord::new(record);
        stored.hint_for = hint_for;
        self.overwrite_damaged(row, Rc::new(stored), removals, others)
    }

    /// Returns the changes that remove all element rows of a locked record, including those that are not yet durable.
    async fn element_removals(&self, row: &Bytes) -> Result<BTreeMap<Bytes, Option<Bytes>>, Reason> {
        self.store.wait(self.store.batch_of(row)).await.map_err(disk)?;
        Ok(self.store.element_removals(row).await.map_err(disk)?.into_iter().collect())
    }

    fn overwrite_damaged(
        &self,
        row: Bytes,
        stored: Rc<StoredRecord>,
        mut elements: BTreeMap<Bytes, Option<Bytes>>,
        others: Vec<(Bytes, Bytes)>,
    ) -> Result<(), Reason> {
        self.store.check().map_err(disk)?;
        elements.extend(changed_elements(&row, &StoredRecord::default(), stored.record()));
        // The tree may have the hash of a lost record, or have been built without this one. So a scan must rebuild it.
        let tree = self.trees.get().map(|trees| trees.forget(self.partition));
        let others = others.into_iter().chain(tree).map(|(row, value)| (row, Some(value))).chain(elements);
        if stored.record().is_empty() {
            self.store.remove(row.clone(), others).map_err(disk)?;
        } else {
            if self.role == Role::Fallback {
                self.count_repaired_hint(&row, &stored);
            }
            self.store.append(row.clone(), stored, others).map_err(disk)?;
        }
        self.store.repaired(&row);
        self.env.probe(Probe::RowRepaired);
        Ok(())
    }

    /// The size of the damaged hint is unknown, so the store counts both until it is destroyed.
    fn count_repaired_hint(&self, row: &Bytes, stored: &StoredRecord) {
        self.note_all(stored.record());
        let HintUsage { rows, bytes, changes } = self.usage.get();
        let bytes = bytes + stored.row_bytes(row) as u64;
        self.usage.set(HintUsage { rows: rows.max(1), bytes, changes: changes + 1 });
    }
}
