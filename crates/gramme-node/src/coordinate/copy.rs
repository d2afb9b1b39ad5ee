//! Reads one page of a partition for a backup: complete records of all buckets, tombstones included. They are merged from a quorum of
//! homes, so a backup contains what a quorum read would have returned.

use crate::coordinate::Coordinator;
use crate::coordinate::list::gather_page;
use crate::env::Mono;
use crate::request::{Copied, CopyPage};
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::bucket::Level;
use gramme_core::limits::LIST_PAGE_KEYS_MAX;
use gramme_wire::{Failure, PeerRequest};

/// What a page is read for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyFor {
    /// Reads from a quorum of homes.
    Backup,
    /// Reads from all homes, and keeps the expired values that they still have.
    Conversion,
}

/// Reads one page of everything in a partition.
pub(crate) async fn copy(
    node: &Coordinator,
    page: CopyPage,
    purpose: CopyFor,
    deadline: Mono,
) -> Result<Copied, Failure> {
    let need = if purpose == CopyFor::Backup { Level::Quorum } else { Level::All };
    let keys_max = page.keys_max.min(LIST_PAGE_KEYS_MAX as u32);
    let body = PeerRequest::Copy { after: page.after, keys_max };
    let mut joined = gather_page(node, page.partition, &body, need, deadline).await?;
    if purpose == CopyFor::Conversion {
        joined.past_ms = 0;
    }
    let seen = joined.seen();
    let key_of = |name: &Bytes| Key::from_joined(name.clone());
    let (records, next_after) = joined.finish(node, page.partition, keys_max.max(1) as usize, key_of).await?;
    let entries = records
        .into_iter()
        .map(|(key, record)| Key::from_joined(key).map(|key| (key, record)))
        .collect::<Result<_, _>>()
        .map_err(|bad| Failure::invalid(format!("a home sent an invalid key: {bad}")))?;
    Ok(Copied { entries, next_after, seen })
}
