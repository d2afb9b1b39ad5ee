//! Restores the rows of a backup into a strict bucket (`docs/strict-design.md#restores`).
//!
//! A strict bucket soon forgets its tombstones. So a key without a record was deleted if the bucket has *had* the saved value, and lost if
//! it has not. [`history`] finds out which.
//!
//! Invariant: a row is marked as restored only after its value is committed, and in the same log. No recovery keeps the mark without it.

mod history;
pub(super) mod marker;

pub(crate) use history::{closed_groups, former_groups};

use super::calls::{get, put};
use super::convert::put_of;
use super::describe;
use super::draft::being_converted;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::request::{Get, Restore, RowResult, StrictRestore};
use crate::saved::{RowId, are_same};
use crate::strict::Strict;
use futures_util::future::join_all;
use gramme_core::bucket::Mode;
use gramme_core::strict::StrictBucket;
use gramme_core::{Content, NodeId, Record, Sibling, View};
use gramme_wire::{Expect, Failure, Put, Reason};
use std::time::Duration;

/// Restores the rows at once, and returns the result of each.
pub(crate) async fn restore(
    node: &Strict,
    restore: StrictRestore,
    deadline: Mono,
) -> Result<Vec<Result<RowResult, Failure>>, Failure> {
    let bucket = node.strict_buckets().get(&restore.bucket).cloned();
    let bucket = bucket.ok_or_else(|| Failure::not_applied(being_converted(&restore.bucket)))?;
    let known = history::known_rows(node, &bucket, &restore, deadline).await?;
    let rows = restore.rows.iter().zip(known);
    let results =
        join_all(rows.clone().map(|((row, _), is_known)| restore_row(node, row, is_known, deadline))).await;
    let settled = rows.zip(&results).filter(|((_, is_known), result)| {
        !is_known && result.as_ref().is_ok_and(|result| *result != RowResult::Conflict)
    });
    let ids: Vec<RowId> = settled.filter_map(|(((_, id), _), _)| *id).collect();
    mark_restored(node, &bucket.name, &ids).await?;
    Ok(results)
}

/// Notes that the bucket has had the values of these rows.
pub(crate) async fn mark_restored(node: &Strict, bucket: &str, rows: &[RowId]) -> Result<(), Failure> {
    marker::add_rows(node, bucket, rows, mark_deadline(node)).await
}

async fn restore_row(
    node: &Strict,
    Restore { key, record }: &Restore,
    is_known: bool,
    deadline: Mono,
) -> Result<RowResult, Failure> {
    loop {
        let got = get(node, Get::new(key.clone()), deadline).await?;
        if let Some(result) = result_without_write(record, &got.record, is_known, got.now_ms) {
            return Ok(result);
        }
        let Some((saved, _)) = put_of(key.clone(), record.clone(), got.now_ms) else {
            return Ok(RowResult::Empty);
        };
        let expect = if got.record.is_empty() { Expect::Absent } else { Expect::Tag(got.etag()) };
        // Redis commands all have the same request id, so with the saved one this put could pass for a retry.
        let (request, ignores_quota) =
            (node.env.new_request_id(), node.settings(key.bucket()).quota().is_set());
        let saved = Put { expect: Some(expect), request, ignores_quota, ..saved };
        match put(node, saved, None, Arrival::from_here(node.env.now()), deadline).await {
            Err(Failure { reason: Reason::ConditionFailed, .. }) => {}
            result => return result.map(|_| RowResult::Changed),
        }
    }
}

/// Returns `None` if the saved value must be written.
fn result_without_write(saved: &Record, current: &Record, is_known: bool, now_ms: u64) -> Option<RowResult> {
    let [saved_resolved, current_resolved] = [saved, current].map(|record| {
        let mut resolved = record.clone();
        resolved.resolve(now_ms);
        resolved
    });
    let Some(saved_value) = value_of(&saved_resolved, now_ms) else { return Some(RowResult::Empty) };
    // A recovery can lose a write, and leave the key's earlier one.
    let is_outdated = |present: &Sibling| {
        present.dot.incarnation == saved_value.dot.incarnation && present.dot.n < saved_value.dot.n
    };
    Some(match value_of(&current_resolved, now_ms) {
        Some(value) if are_same(&[value], &[saved_value], 0) => RowResult::Same,
        _ if !is_known && current.siblings().iter().all(is_outdated) => return None,
        None => RowResult::Deleted,
        Some(value) if !is_known && is_built_up(value, saved.is_crdt() || current.is_crdt()) => {
            RowResult::Conflict
        }
        Some(_) => RowResult::Overwritten,
    })
}

/// Whether clients have added to a value, and not replaced it as a whole. A conversion turns a counter into a plain number, so `is_counter`
/// must consider the saved record too.
fn is_built_up(value: &Sibling, is_counter: bool) -> bool {
    let is_number = |bytes: &[u8]| str::from_utf8(bytes).is_ok_and(|text| text.parse::<i64>().is_ok());
    match &value.content {
        Content::Value(bytes) => bytes.starts_with(b"HYLL") || is_counter && is_number(bytes),
        Content::Elements(_) => true,
        Content::Tombstone => false,
    }
}

fn value_of(resolved: &Record, now_ms: u64) -> Option<&Sibling> {
    if let View::One(value) = resolved.view(Mode::Lww, now_ms) { Some(value) } else { None }
}

/// Returns the index up to which the survivor of a recovery certainly has the writes of the open bucket. Its later entries may never
/// have been committed.
pub(crate) async fn surviving_index(node: &Strict, survivor: NodeId, bucket: &StrictBucket) -> Option<u64> {
    let replica = describe(node, survivor, bucket.group).await??;
    replica.bucket.filter(|state| state.stage.is_open())?;
    Some(replica.applied.last?.index)
}

/// Notes in a recovered bucket which writes of its former group it has had. If that fails, a restore takes them all for lost.
pub(crate) async fn mark_recovery(node: &Strict, former: &StrictBucket, surviving_index: Option<u64>) {
    if let Some(index) = surviving_index {
        let (group, deadline) = (former.group.incarnation, mark_deadline(node));
        let _ = marker::set_surviving_index(node, &former.name, group, index, deadline).await;
    }
}

fn mark_deadline(node: &Strict) -> Mono {
    node.env.now() + node.timeouts().scale(MARK_TIMEOUT)
}

const MARK_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use gramme_core::record::checksum;
    use gramme_core::{Dot, Incarnation, RequestId, Stamp};

    /// A write of the group `group`, at `index`. `None` is a delete.
    fn written(group: u64, index: u64, value: Option<&'static str>) -> Record {
        let content = value.map_or(Content::Tombstone, |value| Content::Value(Bytes::from(value)));
        let dot = Dot::new(Incarnation(group), index);
        let tombstone = Sibling::tombstone(dot, Stamp::from_ms(1), RequestId(0), NodeId(1));
        Record::with_only(Sibling { checksum: checksum(&content), content, ..tombstone })
    }

    #[test]
    fn a_saved_value_is_written_only_if_it_was_lost_and_nothing_later_has_replaced_it() {
        use RowResult::{Deleted, Overwritten, Same};
        let saved = written(1, 9, Some("saved"));
        // If the bucket has had the value, and if it has not.
        for (current, expected) in [
            (Record::new(), [Some(Deleted), None]),
            (written(2, 20, Some("saved")), [Some(Same), Some(Same)]),
            (written(2, 20, Some("later")), [Some(Overwritten), Some(Overwritten)]),
            (written(2, 20, None), [Some(Deleted), Some(Deleted)]),
            (written(1, 5, Some("earlier")), [Some(Overwritten), None]),
            (written(1, 5, None), [Some(Deleted), None]),
        ] {
            let results = [true, false].map(|is_known| result_without_write(&saved, &current, is_known, 10));
            assert_eq!(results, expected, "{current:?}");
        }
    }
}
