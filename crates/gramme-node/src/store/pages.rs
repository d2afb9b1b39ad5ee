//! A paged scan over all rows with a common prefix, in order.
//!
//! The scan is not a snapshot: each page shows its rows as of when it is read, and rows added behind the cursor are missed. The caller
//! decides what to do about a damaged page.

use bytes::Bytes;
use gramme_core::limits::ROW_COST_BYTES;
use gramme_storage::{EngineError, Page, Scan};
use std::future::Future;

/// A cursor over all rows with a common prefix.
pub(crate) struct Pages {
    /// The scan that reads the next page; `None` after the last page.
    next: Option<Scan>,
}

impl Pages {
    /// Starts a scan of all rows with this prefix. A page has at most `rows_max` rows and about `bytes_max` bytes.
    pub(crate) fn new(prefix: Bytes, rows_max: usize, bytes_max: usize) -> Pages {
        Pages { next: Some(Scan { prefix, after: None, rows_max, bytes_max }) }
    }

    /// Skips all rows up to and including `row`.
    pub(crate) fn after(mut self, row: Option<Bytes>) -> Pages {
        if let Some(scan) = &mut self.next {
            scan.after = row;
        }
        self
    }

    /// Reads the next page with `read`. Returns `None` after the last page, and after an error.
    pub(crate) async fn next<F>(&mut self, read: impl FnOnce(Scan) -> F) -> Result<Option<Page>, EngineError>
    where
        F: Future<Output = Result<Page, EngineError>>,
    {
        let Some(scan) = self.next.take() else { return Ok(None) };
        let page = read(scan.clone()).await?;
        if let Some((last, _)) = page.rows.last().filter(|_| page.more) {
            self.next = Some(Scan { after: Some(last.clone()), ..scan });
        }
        Ok(Some(page))
    }
}

/// The cost of reading a page, in bytes of background work.
pub(crate) fn page_cost(page: &Page) -> u64 {
    page.rows.iter().map(|(row, value)| (row.len() + value.len()) as u64 + ROW_COST_BYTES).sum()
}
