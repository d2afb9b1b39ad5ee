//! The rows of the journal of Merkle trees, and of the lists of missed keys.

use super::{KIND_MISSED, KIND_TREE_JOURNAL, VERSION, decode_sealed, encode_sealed, node_row};
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::codec::{BadBytes, unseal};

/// Names a shard's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JournalAnchor {
    pub(crate) id: u64,
    /// With another number of shards, the journal would be about other partitions.
    pub(crate) shards: u64,
}

/// This is also the prefix of the journal's rows.
pub(crate) fn journal_anchor_row(shard: usize) -> Bytes {
    node_row(KIND_TREE_JOURNAL, &(shard as u16).to_be_bytes())
}

pub(crate) fn journal_row(shard: usize, number: u64) -> Bytes {
    node_row(KIND_TREE_JOURNAL, &(u128::from(shard as u16) << 64 | u128::from(number)).to_be_bytes()[6..])
}

pub(crate) fn missed_row(partition: PartitionId, number: u32) -> Bytes {
    node_row(KIND_MISSED, &[&partition.0.to_be_bytes()[..], &number.to_be_bytes()].concat())
}

/// Encodes the anchor row, or a checkpoint's link to it.
pub(crate) fn encode_journal_anchor(anchor: JournalAnchor) -> Bytes {
    encode_sealed(|w| {
        w.u64(anchor.id);
        w.varint(anchor.shards);
    })
}

pub(crate) fn decode_journal_anchor(bytes: &[u8]) -> Result<JournalAnchor, BadBytes> {
    decode_sealed(bytes, |r| Ok(JournalAnchor { id: r.u64()?, shards: r.varint()? }))
}

/// Encodes a row of entries, of either kind.
pub(crate) fn encode_journal(entries: &[u8]) -> Bytes {
    encode_sealed(|w| w.raw(entries))
}

pub(crate) fn decode_journal(bytes: &[u8]) -> Result<&[u8], BadBytes> {
    let mut r = unseal(bytes, VERSION)?;
    r.raw(r.remaining())
}

/// What a row of a journal costs, with its place in an engine's index.
pub(crate) fn journal_cost(value: &[u8]) -> u64 {
    value.len() as u64 + 128
}
