//! Reads a range of a replica's rows, and replaces one with the rows of another replica. Copies and repairs consist of such pages.

use super::disk::{Writer, page_of};
use super::replica::Parts;
use crate::store::rows::{KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION, KIND_STRICT_BUCKET};
use bytes::Bytes;
use gramme_storage::Scan;
use gramme_wire::strict::RowPage;

/// The kinds of rows that all replicas share, in ascending order.
pub(super) const SHARED_KINDS: [u8; 5] =
    [KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_SESSION, KIND_STRICT_BUCKET];

/// Whether a row, or all rows with this prefix, are among those that the replicas share.
pub(super) fn is_shared(parts: &Parts, row: &[u8]) -> bool {
    row.starts_with(&parts.disk.group.partition.0.to_be_bytes())
        && row.get(2).is_some_and(|kind| SHARED_KINDS.contains(kind))
}

/// Returns `None` if the range has damaged rows.
pub(super) async fn read(
    parts: &Parts,
    prefix: Bytes,
    after: Option<Bytes>,
    rows_max: usize,
) -> Option<RowPage> {
    let scan = page_of(prefix, after.clone());
    let read = parts.disk.scan(Scan { rows_max: rows_max.clamp(1, scan.rows_max), ..scan }).await.ok()?;
    Some(RowPage { after, rows: read.rows, has_more: read.more })
}

/// Replaces the page's range of rows with this prefix. Gives up as soon as `may_write` is false. Otherwise returns the writer of the last
/// rows, so that the caller can add to their batch.
pub(super) async fn replace<'p>(
    parts: &'p Parts,
    prefix: &Bytes,
    page: &RowPage,
    may_write: impl Fn() -> bool,
) -> Option<Writer<'p>> {
    let Parts { disk, state_machine, .. } = parts;
    let is_sorted = page.rows.is_sorted_by(|one, other| one.0 < other.0);
    if !is_sorted || !page.rows.iter().all(|(row, _)| row.starts_with(prefix)) {
        return None;
    }
    let is_in_range = |row: &Bytes| page.end().is_none_or(|end| row <= end);
    let is_gone =
        |row: &&Bytes| is_in_range(row) && page.rows.binary_search_by(|(other, _)| other.cmp(row)).is_err();
    let mut after = page.after.clone();
    disk.sync().await;
    loop {
        let own = disk.scan_readable(page_of(prefix.clone(), after)).await;
        let writer = disk.writable().await;
        may_write().then_some(())?;
        let gone = own.rows.iter().map(|(row, _)| row).chain(&own.damaged_keys).filter(is_gone);
        state_machine.write_past_cache(&writer, gone.map(|row| (row.clone(), None)));
        after = own.rows.last().map(|(row, _)| row.clone()).filter(|row| own.more && is_in_range(row));
        if after.is_none() {
            state_machine.write_past_cache(
                &writer,
                page.rows.iter().map(|(row, value)| (row.clone(), Some(value.clone()))),
            );
            return Some(writer);
        }
    }
}
