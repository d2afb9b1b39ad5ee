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

/// Reads one page of everything in a partition, from as many homes as `need` says.
pub(crate) async fn copy(
    node: &Coordinator,
    page: CopyPage,
    need: Level,
    deadline: Mono,
) -> Result<Copied, Failure> {
    read_page(node, page, need, deadline, false).await
}

/// Like [`copy`] from all homes, but with the expired values that they still have.
pub(crate) async fn copy_with_expired(
    node: &Coordinator,
    page: CopyPage,
    deadline: Mono,
) -> Result<Copied, Failure> {
    read_page(node, page, Level::All, deadline, true).await
}

async fn read_page(
    node: &Coordinator,
    page: CopyPage,
    need: Level,
    deadline: Mono,
    keeps_expired: bool,
) -> Result<Copied, Failure> {
    let keys_max = page.keys_max.min(LIST_PAGE_KEYS_MAX as u32);
    let body = PeerRequest::Copy { after: page.after, keys_max };
    let mut joined = gather_page(node, page.partition, &body, need, deadline).await?;
    if keeps_expired {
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
