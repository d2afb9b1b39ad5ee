//! Reads the rows of a view. Each function reads the engine first, so that it finds every row preserved that has changed by then.

use super::{Preserved, View};
use crate::store::Store;
use crate::store::large::{element_pages, hint_row};
use crate::store::rows::{KIND_HINT, decode_element, decode_hint};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::collection::Elements;
use gramme_core::limits::LIST_PAGE_BYTES_MAX;
use gramme_storage::{EngineError, Page, Scan};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

impl Store {
    /// Like [`Store::scan`], but fails if a row is damaged.
    pub(crate) async fn scan_view(&self, view: &View, mut scan: Scan) -> Result<Page, EngineError> {
        self.wait(view.batch).await?;
        loop {
            let current = self.scan(scan.clone()).await?;
            if current.damaged {
                return Err(EngineError::Corrupt("a page of a snapshot".to_owned()));
            }
            let mut last = current.rows.last().filter(|_| current.more).map(|(row, _)| row.clone());
            let changed = view.preserved_in(&scan);
            last = last.into_iter().chain(changed.get(scan.rows_max - 1).map(|(row, _)| row.clone())).min();
            let current = current.rows.into_iter().map(|(row, value)| (row, Preserved::InMemory(value)));
            let mut rows = BTreeMap::from_iter(current);
            rows.extend(changed);
            rows.retain(|row, _| last.as_ref().is_none_or(|last| row <= last));
            let mut page = self.read_preserved(view, rows, &scan).await?;
            page.more |= last.is_some();
            // All these rows are newer than the view, and an empty page would end the scan.
            if !page.rows.is_empty() || !page.more {
                return Ok(page);
            }
            scan.after = last;
        }
    }

    /// Reads those of the rows that the view has, in order. The page ends early if they are large.
    pub(crate) async fn get_in_view(&self, view: &View, mut rows: &[Bytes]) -> Result<Page, EngineError> {
        self.wait(view.batch).await?;
        let (rows_max, bytes_max) = (usize::MAX, LIST_PAGE_BYTES_MAX);
        let limits = Scan { prefix: Bytes::new(), after: None, rows_max, bytes_max };
        while !rows.is_empty() {
            let values = self.read_page(rows).await?;
            let read;
            (read, rows) = rows.split_at(values.len());
            let old_value = |(row, value): (&Bytes, Option<Bytes>)| {
                let preserved = view.preserved.borrow().get(row).cloned();
                (
                    row.clone(),
                    preserved.unwrap_or_else(|| value.map_or(Preserved::Absent, Preserved::InMemory)),
                )
            };
            let page =
                self.read_preserved(view, read.iter().zip(values).map(old_value).collect(), &limits).await?;
            if !page.rows.is_empty() {
                return Ok(Page { more: page.more || !rows.is_empty(), ..page });
            }
        }
        Ok(Page::default())
    }

    async fn read_preserved(
        &self,
        view: &View,
        rows: BTreeMap<Bytes, Preserved>,
        limits: &Scan,
    ) -> Result<Page, EngineError> {
        let (mut page, mut bytes) = (Page::default(), 0);
        for (row, preserved) in rows {
            if page.rows.len() >= limits.rows_max || bytes >= limits.bytes_max {
                page.more = true;
                break;
            }
            let value = match preserved {
                Preserved::Absent => continue,
                Preserved::InMemory(value) => value,
                Preserved::OnDisk(batch) => {
                    self.wait(batch).await?;
                    self.env.engine().get(&view.preserving_row(&row)).await?.ok_or(EngineError::Closed)?
                }
            };
            bytes += row.len() + value.len();
            page.rows.push((row, value));
        }
        if view.loss().is_some() { Err(EngineError::Closed) } else { Ok(page) }
    }

    /// Returns the state of a large collection that has this checksum, if a view has it. `row` is the key's home row.
    pub(crate) async fn state_in_views(&self, row: &Bytes, checksum: u64) -> Option<Arc<Elements>> {
        let views = Vec::from_iter(self.views.borrow().iter().filter(|view| view.covers(row)).cloned());
        for view in views {
            for row in [row.clone(), hint_row(row)] {
                if let Some(elements) = self.load_from_view(&view, &row, checksum).await {
                    return Some(elements);
                }
            }
        }
        None
    }

    async fn load_from_view(&self, view: &View, row: &Bytes, checksum: u64) -> Option<Arc<Elements>> {
        let (_, value) = self.get_in_view(view, std::slice::from_ref(row)).await.ok()?.rows.pop()?;
        let record =
            if row[2] == KIND_HINT { decode_hint(&value).ok()?.1 } else { decode_record(&value).ok()? };
        record.summaries().find(|(_, summary)| summary.checksum() == checksum)?;
        self.check_load(record.summaries().map(|(_, summary)| &**summary)).ok()?;
        let (mut pages, mut elements) = (element_pages(row), Vec::new());
        while let Some(page) = pages.next(|scan| self.scan_view(view, scan)).await.ok()? {
            for (row, value) in &page.rows {
                elements.push(decode_element(row, value).ok()?);
            }
        }
        let record = self.fill(&record, elements).await.ok()?;
        record.large_collections().find(|state| state.checksum() == checksum).cloned()
    }
}

impl View {
    /// Returns the first preserved rows in the range of a scan.
    fn preserved_in(&self, scan: &Scan) -> Vec<(Bytes, Preserved)> {
        let preserved = self.preserved.borrow();
        let rows = preserved.range((first_bound(scan), Bound::Unbounded));
        let rows = rows.take_while(|(row, _)| row.starts_with(&scan.prefix)).take(scan.rows_max);
        rows.map(|(row, preserved)| (row.clone(), preserved.clone())).collect()
    }
}

/// Where the range of a scan begins.
pub(in crate::store) fn first_bound(scan: &Scan) -> Bound<Bytes> {
    match &scan.after {
        Some(after) if *after >= scan.prefix => Bound::Excluded(after.clone()),
        _ => Bound::Included(scan.prefix.clone()),
    }
}
