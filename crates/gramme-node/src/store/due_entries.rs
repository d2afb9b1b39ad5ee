//! A cursor over a partition's reclaim queue, in order of time.

use super::rows::{self, KIND_DUE};
use super::{Pages, Store};
use bytes::Bytes;
use gramme_core::limits::RECLAIM_SLICE_BYTES;
use gramme_core::{Key, PartitionId};
use gramme_storage::EngineError;

pub(crate) struct DueEntries<'s> {
    store: &'s Store,
    pages: Pages,
    until_s: u32,
    /// The time of the first entry after `until_s`, once the cursor has reached it.
    pub(crate) next_s: Option<u32>,
}

pub(crate) struct DueEntry {
    pub(crate) row: Bytes,
    pub(crate) at_s: u32,
    pub(crate) key: Key,
}

impl Store {
    /// Returns the durable entries after the row `after`, up to the time `until_s`.
    pub(crate) fn due_entries(
        &self,
        partition: PartitionId,
        after: Option<Bytes>,
        until_s: u32,
    ) -> DueEntries<'_> {
        let pages = Pages::new(rows::row(partition.0, KIND_DUE, &[]), 256, RECLAIM_SLICE_BYTES as usize);
        DueEntries { store: self, pages: pages.after(after), until_s, next_s: None }
    }
}

impl DueEntries<'_> {
    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<DueEntry>>, EngineError> {
        if self.next_s.is_some() {
            return Ok(None);
        }
        let Some(page) = self.pages.next(|scan| self.store.scan(scan)).await? else { return Ok(None) };
        let parse = |(row, _)| rows::parse_due_row(&row).map(|(at_s, key)| DueEntry { row, at_s, key });
        let mut entries = Vec::from_iter(page.rows.into_iter().filter_map(parse));
        let due = entries.partition_point(|entry| entry.at_s <= self.until_s);
        self.next_s = entries.get(due).map(|entry| entry.at_s);
        entries.truncate(due);
        Ok(Some(entries))
    }
}
