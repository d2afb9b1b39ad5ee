//! Reads and removes the rows of partitions of which this node is no longer a home, a page at a time and at the pace
//! of background work.

use crate::probe::Work;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::store::large::may_have_elements;
use crate::store::rows::{self, KIND_DATA};
use crate::store::{Pages, is_hint, page_cost};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_storage::{EngineError, Page};

/// Scans every row of a former home, adding its dots to the seen clock and removing void records. Stops early if the node becomes a home
/// again, because the replica then starts with an empty seen clock.
pub(crate) async fn scan_former_home(node: &Shard, replica: &Replica) -> Result<(), EngineError> {
    let mut pages = pages_of(rows::row(replica.partition().0, KIND_DATA, &[]));
    node.store.wait_all().await?;
    while let Some(page) = next_page(node, &mut pages).await? {
        for (row, encoded) in &page.rows {
            if !is_former_home(node, replica) {
                return Ok(());
            }
            let is_current = !node.store.is_locked(row) && node.store.batch_of(row) == 0;
            let scanned = decode_record(encoded).ok().filter(|_| is_current);
            if let Some(record) = scanned.filter(|record| !replica.ended().has_void_sibling(record)) {
                replica.note_all(&record);
                continue;
            }
            let _lock = node.store.lock(row).await;
            // Skips a row that cannot be read: no home can pull it from here either.
            let Ok(local) = node.store.latest(row).await else { continue };
            let stored = replica.drop_if_void(row, local).await?;
            if !is_former_home(node, replica) {
                return Ok(());
            }
            replica.note_all(stored.record());
        }
    }
    Ok(())
}

/// Whether this replica belongs to a former home, and the node has not become a home again.
pub(crate) fn is_former_home(node: &Shard, replica: &Replica) -> bool {
    node.former_home(replica.partition()).is_some_and(|former| std::ptr::eq(&*former, replica))
}

/// Returns pages over all rows that begin with this prefix.
pub(crate) fn pages_of(prefix: Bytes) -> Pages {
    Pages::new(prefix, 128, 1 << 20)
}

/// Reads the next page, then waits until the background budget covers its size.
pub(crate) async fn next_page(node: &Shard, pages: &mut Pages) -> Result<Option<Page>, EngineError> {
    let page = pages.next(|scan| node.store.scan(scan)).await?;
    if let Some(page) = &page {
        node.admission().slice_unless_idle(Work::Handoff, page_cost(page)).await;
    }
    Ok(page)
}

/// Durably removes all rows with this prefix. A large collection's elements are removed in the same batch as its record. Otherwise a crash
/// in between would leave orphaned elements for the key's next record.
pub(crate) async fn remove_rows(node: &Shard, prefix: Bytes) -> Result<(), EngineError> {
    let mut pages = pages_of(prefix);
    while let Some(page) = next_page(node, &mut pages).await? {
        let unreadable = Bytes::new();
        // A damaged hint stays until it is repaired. Its writes may have no other copy than a home's row that is damaged too.
        let (hints, damaged): (Vec<_>, Vec<_>) = page.damaged_keys.iter().partition(|row| is_hint(row));
        // No scrub will find it once its store is gone.
        hints
            .into_iter()
            .for_each(|row| _ = node.store.damaged(row, "a hint that cannot be read".to_owned()));
        let damaged = damaged.into_iter().map(|row| (row, &unreadable));
        for (row, value) in page.rows.iter().map(|(row, value)| (row, value)).chain(damaged) {
            let elements = match may_have_elements(row, value) {
                true => node.store.element_removals(row).await?,
                false => Vec::new(),
            };
            node.store.remove(row.clone(), elements)?;
        }
        node.store.wait_all().await?;
    }
    Ok(())
}
