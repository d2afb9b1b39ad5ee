//! Reads and writes the element rows of large collections ([`gramme_core::collection::rows`]).

use crate::store::rows::{KIND_DATA, KIND_HINT, decode_element, decode_hint, element_row, encode_element};
use crate::store::{Pages, Store, StoredRecord};
use bytes::Bytes;
use gramme_core::Record;
use gramme_core::codec::{BadBytes, decode_record};
use gramme_core::collection::rows::Row;
use gramme_core::collection::{self, Elements};
use gramme_core::limits::BULK_FROM;
use gramme_storage::EngineError;
use std::rc::Rc;

impl Store {
    /// Reads a large collection of about `len` elements into memory. Returns `None` if its row has changed meanwhile.
    pub(in crate::store) async fn load(
        &self,
        row: &Bytes,
        len: usize,
    ) -> Result<Option<Rc<StoredRecord>>, EngineError> {
        // If many requests need the same uncached collection, only one of them loads it.
        let _guard = if len > PAGE_ROWS { Some(self.loading.lock().await) } else { None };
        if let Some(stored) = self.read_from_memory(row).await? {
            return Ok(Some(stored));
        }
        let (has_changed, was_changing) = {
            let mut state = self.state.borrow_mut();
            (state.large.begin_load(row), state.overlay.contains_key(row))
        };
        let Some(bytes) = self.read(row).await? else { return Ok(None) };
        let stored = self.decode(row, bytes)?;
        if stored.record().summaries().next().is_none() {
            return Ok(None);
        }
        self.check_load(stored.record().summaries().map(|(_, summary)| &**summary))?;
        let (mut all, mut is_intact) = (Vec::new(), true);
        let mut pages = element_pages(row);
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            for (row, value) in &page.rows {
                let element = decode_element(row, value);
                is_intact &= element.is_ok();
                all.extend(element);
            }
        }
        if has_changed.get() {
            return Ok(None);
        }
        let filled = self.fill(stored.record(), all).await;
        if has_changed.get() {
            return Ok(None);
        }
        let record = match filled {
            Ok(record) if is_intact => record,
            _ if was_changing => return Ok(None),
            _ => return Err(self.damaged(row, "a collection whose elements do not add up".to_string())),
        };
        let loaded = Rc::new(StoredRecord::large(record, stored.encoded, stored.hint_for));
        if !was_changing {
            self.state.borrow_mut().large.note(row, &loaded);
            self.limit_garbage();
        }
        Ok(Some(loaded))
    }

    /// Builds a record's collections from their rows. For many rows it does so on a thread: a shard that is silent for so long would lose
    /// the lead of its strict buckets, and each successor would load the same collection.
    pub(in crate::store) async fn fill(
        &self,
        record: &Record,
        rows: Vec<(Bytes, Row)>,
    ) -> Result<Record, BadBytes> {
        if rows.len() < BULK_FROM {
            return collection::rows::filled(record, rows);
        }
        let record = record.clone();
        self.env.offload(move || collection::rows::filled(&record, rows)).await
    }

    /// Returns the changes that remove all element rows of a record, for use when its own row cannot be read.
    pub(crate) async fn element_removals(
        &self,
        row: &Bytes,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, EngineError> {
        let (mut pages, mut all) = (element_pages(row), Vec::new());
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            let rows = page.rows.into_iter().map(|(row, _)| row).chain(page.damaged_keys);
            all.extend(rows.map(|row| (row, None)));
        }
        Ok(all)
    }
}

pub(in crate::store) fn element_pages(row: &Bytes) -> Pages {
    Pages::new(element_row(row, &[]), PAGE_ROWS, 1 << 20)
}

/// Whether a row may hold a record whose elements are in other rows. Returns `true` for an unreadable record.
pub(crate) fn may_have_elements(row: &Bytes, value: &Bytes) -> bool {
    let record = match row.get(2) {
        Some(&KIND_DATA) => decode_record(value),
        Some(&KIND_HINT) => decode_hint(value).map(|(_, record, _)| record),
        _ => return false,
    };
    record.map_or(true, |record| record.summaries().next().is_some())
}

/// Returns the element rows to write or remove when a record changes from `before` to `after`.
pub(crate) fn changed_elements(
    row: &Bytes,
    before: &StoredRecord,
    after: &Record,
) -> Vec<(Bytes, Option<Bytes>)> {
    let before: Vec<&Elements> = before.large_collections().map(|elements| &**elements).collect();
    let after: Vec<&Elements> = after.large_collections().map(|elements| &**elements).collect();
    let mut changed = Vec::new();
    collection::rows::changed(&before, &after, |name, entries| {
        changed.push((element_row(row, name), (!entries.is_empty()).then(|| encode_element(name, entries))))
    });
    changed
}

/// Whether two records may differ in at least `count` elements. Takes no longer than visiting that many.
pub(crate) fn differ_in(count: usize, before: &StoredRecord, after: &Record) -> bool {
    let is_similar = |old: &Elements, new: &Elements| {
        new.len().abs_diff(old.len()) < count && new.differences(old).nth(count - 1).is_none()
    };
    let mut all = before.large_collections().chain(after.large_collections());
    all.any(|elements| elements.len() >= count)
        && !before.large_collections().any(|old| after.large_collections().any(|new| is_similar(old, new)))
}

/// How many elements the engine reads at a time.
const PAGE_ROWS: usize = 4096;
