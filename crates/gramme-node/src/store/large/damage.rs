//! Finds damage among the element rows of a large collection, and replaces the damaged elements with those of another copy.

use super::element_rows::{changed_elements, element_pages};
use crate::probe::Work;
use crate::store::rows::{decode_element, element_row};
use crate::store::{Pages, Store, StoredRecord, page_cost};
use bytes::Bytes;
use gramme_core::Record;
use gramme_core::collection::rows::Totals;
use gramme_core::limits::{TREE_PAGE_BYTES, TREE_PAGE_ROWS};
use gramme_storage::EngineError;
use std::collections::BTreeMap;
use std::rc::Rc;

impl Store {
    /// Reads a record's element rows at the pace of background work, and returns whether they are intact. If not, the record counts as
    /// damaged. Rows that a write has changed meanwhile need not add up to the summary, so then only their own checksums count.
    pub(crate) async fn check_elements(
        self: &Rc<Self>,
        row: &Bytes,
        work: Work,
    ) -> Result<bool, EngineError> {
        let watcher = self.watch(row);
        self.wait(self.batch_of(row)).await?;
        let mut totals = Totals::new(&self.record_on_disk(row).await?);
        let (mut has_damaged_row, mut has_damaged_page) = (false, false);
        let mut pages = Pages::new(element_row(row, &[]), TREE_PAGE_ROWS, TREE_PAGE_BYTES);
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            has_damaged_row |= !page.damaged_keys.is_empty();
            has_damaged_page |= page.damaged;
            for (element, value) in &page.rows {
                match decode_element(element, value) {
                    Ok((name, entries)) => totals.add(&name, &entries),
                    Err(_) => has_damaged_row = true,
                }
            }
            self.admission.slice(work, page_cost(&page)).await;
        }
        // If the totals match, a damaged page has lost only rows that are no longer needed.
        let lacks_rows = if watcher.has_changed() { has_damaged_page } else { !totals.match_record() };
        if has_damaged_row || lacks_rows {
            self.damaged(row, "a collection whose elements do not add up".to_string());
            return Ok(false);
        }
        Ok(true)
    }

    /// Reads a record from the engine, with summaries in place of its large collections.
    pub(crate) async fn record_on_disk(&self, row: &Bytes) -> Result<Record, EngineError> {
        let Some(bytes) = self.read(row).await? else { return Ok(Record::new()) };
        Ok(self.decode(row, bytes)?.record().clone())
    }

    /// Completes `record` from its readable element rows, and takes the others from `donor`. Returns `None` unless the result has the
    /// checksums of the record's summaries, and so is exactly what was stored.
    pub(crate) async fn salvage(&self, row: &Bytes, record: &Record, donor: &Record) -> Option<Record> {
        let mut spare: BTreeMap<Bytes, Option<Bytes>> =
            changed_elements(row, &StoredRecord::default(), donor).into_iter().collect();
        let (mut pages, mut elements, mut damaged) = (element_pages(row), Vec::new(), Vec::new());
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await.ok()? {
            damaged.extend(page.damaged_keys);
            for (element, value) in page.rows {
                match decode_element(&element, &value) {
                    Ok(decoded) => {
                        spare.remove(&element);
                        elements.push(decoded);
                    }
                    Err(_) => damaged.push(element),
                }
            }
        }
        // Unless the engine names the damaged rows, they may be any that are missing.
        if !damaged.is_empty() {
            damaged.sort_unstable();
            spare.retain(|element, _| damaged.binary_search(element).is_ok());
        }
        elements
            .extend(spare.into_iter().filter_map(|(element, value)| decode_element(&element, &value?).ok()));
        self.fill(record, elements).await.ok()
    }
}
