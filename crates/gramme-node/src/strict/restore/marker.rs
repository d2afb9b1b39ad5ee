//! Markers, by which a strict bucket remembers the saved writes that it has had, and what its conversion has copied. Byte table: `docs/format/strict.md#markers`.
//!
//! A marker is a tombstone with metadata, which never expires. So no client sees it, and it is replicated, copied, repaired and recovered
//! with the bucket's other records, also by nodes that know nothing of markers.

use super::super::calls::{get, put};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::request::{Get, Got};
use crate::saved::RowId;
use crate::strict::Strict;
use bytes::Bytes;
use futures_util::future::try_join_all;
use gramme_core::{Content, Dot, Incarnation, Key, PartitionId, Record, RequestId, Sibling};
use gramme_wire::{Expect, Failure, Put, Reason};
use std::collections::{BTreeMap, BTreeSet};

/// Some of the rows that a bucket has been given, as one bitmap for each block.
pub(super) struct RestoredRows(BTreeMap<Block, Bytes>);

/// A backup, and the number of one of its blocks of [`BLOCK_ROWS`] rows.
type Block = (u64, u64);

impl RestoredRows {
    pub(super) fn has(&self, row: RowId) -> bool {
        let (byte, mask) = bit_of(row);
        self.0.get(&block_of(row)).and_then(|bitmap| bitmap.get(byte)).is_some_and(|bits| bits & mask != 0)
    }
}

/// Reads the markers that cover these rows.
pub(super) async fn restored_rows(
    node: &Strict,
    bucket: &str,
    rows: impl Iterator<Item = RowId>,
    deadline: Mono,
) -> Result<RestoredRows, Failure> {
    let read = async |block: Block| {
        let got = get(node, Get::new(block_key(bucket, block)?), deadline).await?;
        Ok::<_, Failure>((block, contents(&got.record).unwrap_or_default()))
    };
    let blocks = BTreeSet::from_iter(rows.map(block_of));
    Ok(RestoredRows(try_join_all(blocks.into_iter().map(read)).await?.into_iter().collect()))
}

pub(super) async fn add_rows(
    node: &Strict,
    bucket: &str,
    rows: &[RowId],
    deadline: Mono,
) -> Result<(), Failure> {
    for block in BTreeSet::from_iter(rows.iter().copied().map(block_of)) {
        let in_block = || rows.iter().copied().filter(|&row| block_of(row) == block);
        update(node, block_key(bucket, block)?, |bitmap| with_rows(bitmap, in_block()), deadline).await?;
    }
    Ok(())
}

fn with_rows(bitmap: &[u8], rows: impl Iterator<Item = RowId>) -> Vec<u8> {
    let mut bitmap = bitmap.to_vec();
    for (byte, mask) in rows.map(bit_of) {
        bitmap.resize(bitmap.len().max(byte + 1), 0);
        bitmap[byte] |= mask;
    }
    bitmap
}

/// Returns the last index that has survived of each of these groups, if it is a former group of the bucket.
pub(super) async fn surviving_indexes(
    node: &Strict,
    bucket: &str,
    groups: BTreeSet<Incarnation>,
    deadline: Mono,
) -> Result<Vec<(Incarnation, u64)>, Failure> {
    let read = async |group: Incarnation| {
        let got = get(node, Get::new(group_key(bucket, group)?), deadline).await?;
        let index = contents(&got.record).and_then(|index| index[..].try_into().ok());
        Ok::<_, Failure>(index.map(|index| (group, u64::from_be_bytes(index))))
    };
    Ok(try_join_all(groups.into_iter().map(read)).await?.into_iter().flatten().collect())
}

pub(super) async fn set_surviving_index(
    node: &Strict,
    bucket: &str,
    group: Incarnation,
    index: u64,
    deadline: Mono,
) -> Result<(), Failure> {
    update(node, group_key(bucket, group)?, |_| index.to_be_bytes().to_vec(), deadline).await
}

/// Changes a marker, until it reads back with the change. Other restores may be changing it too.
async fn update(
    node: &Strict,
    key: Key,
    change: impl Fn(&[u8]) -> Vec<u8>,
    deadline: Mono,
) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        let got = get(node, Get::new(key.clone()), deadline).await?;
        let before = contents(&got.record).unwrap_or_default();
        let after = change(&before);
        // A client's value under this key is left alone.
        if before == after || got.record.values(got.now_ms).next().is_some() {
            return Ok(());
        }
        let marker = marker_put(node, key.clone(), &got, &after);
        match put(node, marker, Some(0), Arrival::from_here(node.env.now()), deadline).await {
            Ok(_) | Err(Failure { reason: Reason::ConditionFailed, .. }) => {}
            Err(failure) => return Err(failure),
        }
    }
    Err(Failure::maybe_applied(Reason::Overloaded))
}

/// Returns the put that replaces the marker which was read.
fn marker_put(node: &Strict, key: Key, got: &Got, contents: &[u8]) -> Put {
    // A tombstone counts as absent too. But a second put that would create the marker counts as a retry of the first, and changes nothing.
    let (request, expect) = match got.record.is_empty() {
        true => (CREATION, Expect::Absent),
        false => (node.env.new_request_id(), Expect::Tag(got.etag())),
    };
    Put {
        meta: marker_meta(contents),
        ttl_ms: Some(RETENTION_MS),
        expect: Some(expect),
        events: Some(Box::default()),
        ..Put::new(key, Content::Tombstone, request)
    }
}

/// Returns a marker for the leader to store directly.
pub(in crate::strict) fn marker_record(node: &Strict, dot: Dot, contents: &[u8]) -> Record {
    let tombstone = Sibling::tombstone(dot, node.next_stamp(), CREATION, node.id());
    Record::with_only(Sibling { meta: marker_meta(contents), ttl_ms: RETENTION_MS, ..tombstone })
}

fn marker_meta(contents: &[u8]) -> Vec<(Bytes, Bytes)> {
    vec![(Bytes::from_static(NAME), [&[VERSION], contents].concat().into())]
}

pub(in crate::strict) fn is_marker(record: &Record) -> bool {
    contents(record).is_some()
}

pub(in crate::strict) fn contents(record: &Record) -> Option<Bytes> {
    let tombstone = record.siblings().first().filter(|sibling| sibling.content == Content::Tombstone)?;
    let (_, value) = tombstone.meta.iter().find(|(name, _)| name == NAME)?;
    (value.first() == Some(&VERSION)).then(|| value.slice(1..))
}

fn block_of(row: RowId) -> Block {
    (row.backup, row.number / BLOCK_ROWS)
}

fn bit_of(row: RowId) -> (usize, u8) {
    ((row.number % BLOCK_ROWS / 8) as usize, 1 << (row.number % 8))
}

fn block_key(bucket: &str, (backup, block): Block) -> Result<Key, Failure> {
    let key = [NAME, b"b", &backup.to_be_bytes(), &block.to_be_bytes()].concat();
    Key::new(bucket, &key).map_err(Failure::invalid)
}

fn group_key(bucket: &str, group: Incarnation) -> Result<Key, Failure> {
    Key::new(bucket, &[NAME, b"g", &group.0.to_be_bytes()].concat()).map_err(Failure::invalid)
}

/// The key of what a conversion has copied from a partition. `first` is the incarnation of the bucket's first group.
pub(in crate::strict) fn copied_key(bucket: &str, first: Incarnation, partition: PartitionId) -> Key {
    let key = [NAME, b"c", &first.0.to_be_bytes(), &u64::from(partition.0).to_be_bytes()].concat();
    Key::new(bucket, &key).expect("a strict bucket's name is valid")
}

/// The name of the metadata entry, and the beginning of every marker's key.
const NAME: &[u8] = b"\0marker";
const VERSION: u8 = 1;
/// A bitmap of 2 KiB, which fits into the metadata.
const BLOCK_ROWS: u64 = 16_384;
const CREATION: RequestId = RequestId(1);
const RETENTION_MS: u64 = 100 * 365 * 24 * 3_600_000;
const ATTEMPTS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_markers_never_change() {
        let row = |number| RowId { backup: 7, number };
        let key = block_key("b", block_of(row(16_385))).expect("a valid key");
        assert_eq!(key.key(), b"\0markerb\0\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x01");
        assert_eq!(
            group_key("b", Incarnation(9)).expect("a valid key").key(),
            b"\0markerg\0\0\0\0\0\0\0\x09"
        );
        assert_eq!(
            copied_key("b", Incarnation(9), PartitionId(3)).key(),
            b"\0markerc\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x03"
        );

        let bitmap = with_rows(&[0b100], [16_385, 16_393].into_iter().map(row));
        assert_eq!(bitmap, [0b110, 0b10]);
        let restored = RestoredRows(BTreeMap::from([((7, 1), bitmap.into())]));
        assert_eq!(
            [1, 16_384, 16_385, 16_393, 20_000].map(|n| restored.has(row(n))),
            [false, false, true, true, false]
        );
    }
}
