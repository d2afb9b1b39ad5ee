//! Reads this shard's view for the node that merges a page.

use super::Snapshots;
use super::steps::{Frozen, UNKNOWN};
use crate::store::large::has_summary;
use crate::store::rows::{self, KIND_DATA, KIND_HINT};
use crate::store::{View, disk, element_bytes};
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::codec::decode_record;
use gramme_core::limits::{LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX};
use gramme_storage::{EngineError, Scan};
use gramme_wire::snapshot::{Role, SnapshotReply, ViewRange};
use gramme_wire::{Entry, PeerReply, Reason};
use std::rc::Rc;

/// Returns a page of records, or those of `keys`. Large collections are summaries, whose elements the reader then fetches.
pub(super) async fn records(
    node: &Snapshots,
    partition: PartitionId,
    range: ViewRange,
    keys: Option<Vec<Bytes>>,
) -> Result<PeerReply, Reason> {
    let frozen = find(node, range.snapshot)?;
    let page = match keys {
        None => node.store.scan_view(&frozen.view, scan_of(partition, &range)).await,
        Some(keys) => {
            let rows = keys.iter().take(LIST_PAGE_KEYS_MAX).map(|key| row_of(partition, range.role, key));
            node.store.get_in_view(&frozen.view, &Vec::from_iter(rows)).await
        }
    };
    let page = page.map_err(|cause| refusal(node, &frozen, cause))?;
    let (mut entries, mut more, mut fetched_bytes) = (Vec::with_capacity(page.rows.len()), page.more, 0);
    for (row, value) in page.rows {
        if fetched_bytes >= LIST_PAGE_BYTES_MAX {
            more = true;
            break;
        }
        let record = match range.role {
            Role::Fallback => rows::decode_hint(&value).map_err(|_| Reason::Damaged)?.2,
            Role::CompleteHome | Role::PartialHome => value,
        };
        if has_summary(&record) {
            fetched_bytes += decode_record(&record).map_or(0, |record| element_bytes(&record));
        }
        entries.push(Entry { key: rows::rest(&row), record });
    }
    let home = frozen.homes.get(&partition).filter(|_| range.role == Role::CompleteHome);
    let (complete, home) = (home.is_some(), home.cloned().unwrap_or_default());
    Ok(PeerReply::Copy {
        complete,
        entries,
        more,
        frontier: home.frontier,
        seen: home.seen,
        caches: home.caches,
    })
}

pub(super) async fn changed_keys(
    node: &Snapshots,
    partition: PartitionId,
    range: ViewRange,
) -> Result<PeerReply, Reason> {
    let frozen = find(node, range.snapshot)?;
    let intervals = frozen.intervals.clone().ok_or_else(|| lost(node, UNTRACKED))?;
    let (rows, has_more) =
        match node.store.changed_rows(&frozen.view, intervals, &scan_of(partition, &range)).await {
            Err(EngineError::Closed) => return Err(lost(node, UNTRACKED)),
            result => result.map_err(disk)?,
        };
    Ok(PeerReply::Snapshot(Box::new(SnapshotReply::Keys(rows.iter().map(rows::rest).collect(), has_more))))
}

/// Returns this shard's part of a snapshot, or else a refusal that no retry will change.
pub(super) fn find(node: &Snapshots, id: u64) -> Result<Rc<Frozen>, Reason> {
    node.find(id).ok_or_else(|| lost(node, UNKNOWN))
}

pub(super) fn lost(node: &Snapshots, reason: &str) -> Reason {
    Reason::Invalid(format!("the snapshot cannot be read: {} {reason}", node.name_of(node.id())))
}

fn refusal(node: &Snapshots, frozen: &Frozen, cause: EngineError) -> Reason {
    match (frozen.view.loss(), cause) {
        (Some(View::UNREADABLE), _) | (None, EngineError::Corrupt(_)) => Reason::Damaged,
        (Some(reason), _) => lost(node, reason),
        (None, cause) => disk(cause),
    }
}

fn row_of(partition: PartitionId, role: Role, key: &[u8]) -> Bytes {
    rows::row(partition.0, if role == Role::Fallback { KIND_HINT } else { KIND_DATA }, key)
}

fn scan_of(partition: PartitionId, range: &ViewRange) -> Scan {
    Scan {
        prefix: row_of(partition, range.role, &range.prefix),
        after: range.after.as_ref().map(|after| row_of(partition, range.role, after)),
        rows_max: (range.keys_max as usize).clamp(1, LIST_PAGE_KEYS_MAX),
        bytes_max: LIST_PAGE_BYTES_MAX,
    }
}

const UNTRACKED: &str = "does not know which keys have changed";
