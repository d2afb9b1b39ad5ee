//! A summary of the writes that a cluster has had, by which backups notice that it has lost data (`docs/snapshots.md#losses`). Byte table:
//! `docs/format/backup.md#write-histories`.
//!
//! Invariant: as long as a cluster loses no write, each of its histories covers all earlier ones. Deletes and expiry do not shorten it.

use crate::codec::{BadBytes, Reader, Writer};
use crate::id::{Incarnation, Key, PartitionId};
use crate::limits::SEEN_RANGES_MAX;
use crate::seen::Seen;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// How far each incarnation has got in each partition, and each strict bucket's group in its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteHistory(BTreeMap<(PartitionId, Incarnation), Extent>);

/// The base of a seen clock's row, its top, and the number of its writes up to [`COUNT_MAX`].
type Extent = [u64; 3];

impl WriteHistory {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add_seen(&mut self, partition: PartitionId, seen: &Seen) {
        for (incarnation, row) in seen.rows().filter(|(_, row)| row.top() > 0) {
            let count: u64 = row.ranges().iter().map(|(lo, hi)| hi - lo).sum();
            self.add((partition, incarnation), [row.base(), row.top(), count.min(COUNT_MAX)]);
        }
    }

    /// Adds the entries of a strict bucket's log, up to this index.
    pub fn add_log(&mut self, group: Incarnation, index: u64) {
        self.add((LOGS, group), [index, index, index.min(COUNT_MAX)]);
    }

    pub fn join(&mut self, other: &WriteHistory) {
        other.0.iter().for_each(|(&writer, &extent)| self.add(writer, extent));
    }

    pub fn covers(&self, other: &WriteHistory) -> bool {
        other.0.iter().all(|(writer, extent)| self.reaches(writer, extent))
    }

    /// Returns the entries that `other` does not cover.
    #[must_use]
    pub fn beyond(&self, other: &WriteHistory) -> WriteHistory {
        let mut rest = self.clone();
        rest.0.retain(|writer, extent| !other.reaches(writer, extent));
        rest
    }

    /// Returns the entries of those partitions in which `other` has some.
    #[must_use]
    pub fn in_partitions_of(&self, other: &WriteHistory) -> WriteHistory {
        let partitions = BTreeSet::from_iter(other.0.keys().map(|(partition, _)| partition));
        let mut rest = self.clone();
        rest.0.retain(|(partition, _), _| partitions.contains(partition));
        rest
    }

    fn add(&mut self, writer: (PartitionId, Incarnation), extent: Extent) {
        let own = self.0.entry(writer).or_default();
        *own = core::array::from_fn(|at| own[at].max(extent[at]));
    }

    fn reaches(&self, writer: &(PartitionId, Incarnation), extent: &Extent) -> bool {
        self.0.get(writer).is_some_and(|own| own.iter().zip(extent).all(|(own, other)| own >= other))
    }
}

pub fn write_history(w: &mut Writer, history: &WriteHistory) {
    w.varint(history.0.len() as u64);
    for ((partition, incarnation), extent) in &history.0 {
        w.varint(u64::from(partition.0));
        w.u64(incarnation.0);
        extent.iter().for_each(|&number| w.varint(number));
    }
}

pub fn read_history(r: &mut Reader<'_>) -> Result<WriteHistory, BadBytes> {
    let mut history = WriteHistory::default();
    for _ in 0..r.count_of(ENTRY_BYTES_MIN)? {
        let partition = u16::try_from(r.varint()?).map_err(|_| BadBytes::Malformed)?;
        history.add((PartitionId(partition), Incarnation(r.u64()?)), [r.varint()?, r.varint()?, r.varint()?]);
    }
    Ok(history)
}

/// Encodes histories with a version and a checksum.
pub fn encode(histories: &[&WriteHistory]) -> Vec<u8> {
    let mut w = Writer::new();
    w.u8(VERSION);
    histories.iter().for_each(|history| write_history(&mut w, history));
    crate::codec::seal(&mut w, 0);
    w.into_vec()
}

pub fn decode<const COUNT: usize>(bytes: &[u8]) -> Result<[WriteHistory; COUNT], BadBytes> {
    let mut r = crate::codec::unseal(bytes, VERSION)?;
    let mut histories = core::array::from_fn(|_| WriteHistory::default());
    for history in &mut histories {
        *history = read_history(&mut r)?;
    }
    r.end().map(|()| histories)
}

/// Returns the key under which a cluster remembers the lost writes that restores have made up for. No backup or listing of buckets has it.
pub fn restored_key() -> Key {
    Key::new(RESTORED_BUCKET, b"\0history").expect("it is a valid key")
}

pub const RESTORED_BUCKET: &str = "gramme.restored";
/// Stands for the partition of all strict buckets.
const LOGS: PartitionId = PartitionId(u16::MAX);
/// A home forgets writes once their row has too many ranges, but keeps this many.
const COUNT_MAX: u64 = SEEN_RANGES_MAX as u64 / 2;
const ENTRY_BYTES_MIN: usize = 12;
const VERSION: u8 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seen::SeenRow;

    fn history(partition: u16, ranges: &[(u64, u64)]) -> WriteHistory {
        let (mut seen, mut history) = (Seen::new(), WriteHistory::default());
        seen.set_row(Incarnation(7), SeenRow::from_ranges(ranges.iter().copied()));
        history.add_seen(PartitionId(partition), &seen);
        history
    }

    #[test]
    fn a_history_covers_another_only_if_no_write_is_missing() {
        let saved = history(3, &[(0, 4), (6, 9)]);
        assert!(saved.covers(&saved) && history(3, &[(0, 9)]).covers(&saved));
        for lacking in [&[][..], &[(0, 4), (6, 8)], &[(0, 3), (4, 20)], &[(0, 4), (7, 9)]] {
            assert_eq!(saved.beyond(&history(3, lacking)), saved, "{lacking:?}");
        }
        assert!(!history(2, &[(0, 9)]).covers(&saved));
    }

    #[test]
    fn a_history_keeps_its_bytes_and_any_flipped_bit_is_noticed() {
        let mut saved = history(3, &[(0, 4), (6, 9)]);
        saved.add_log(Incarnation(8), 300);
        let bytes = encode(&[&saved]);
        let hex = alloc::string::String::from_iter(bytes.iter().map(|byte| std::format!("{byte:02x}")));
        assert_eq!(hex, "0102030700000000000000040907ffff030800000000000000ac02ac028002701032d9");
        assert_eq!(decode(&bytes), Ok([saved]));
        for at in 0..bytes.len() {
            assert!(decode::<1>(&[&bytes[..at], &[bytes[at] ^ 1], &bytes[at + 1..]].concat()).is_err());
        }
    }
}
