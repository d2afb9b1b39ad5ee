//! The byte format of a segment (`docs/format/log.md`). All numbers are little-endian.
//!
//! ```text
//! segment   0  8  magic "GRAMLOG", version 1 or 2
//!           8  8  number of the segment; 0 while it is spare
//!          16  8  number of its first group
//!          24  8  salt: a number that no other segment has
//!          32  8  XXH3-64 of bytes 0 to 31
//!          40     groups, one after the other
//! group     0  4  length of its records
//!           4  4  magic "GRPS"
//!           8  8  number of the group; each group has the next one
//!          16  8  XXH3-64 of bytes 0 to 15 and the records, seeded with the salt
//!          24     records, one after the other
//! record    0  4  XXH3-64, low half, of bytes 8 to 13 and the key; in version 2, XOR the low half of the salt
//!           4  4  XXH3-64, low half, of the value
//!           8  2  length of the key
//!          10  4  length of the value; ffffffff if the row was removed
//!          14     key, value
//! ```
//! A group holds the records of one append, and survives a crash either whole or not at all. The group's checksum shows that it was written
//! completely. The records' checksums show later whether each row is still intact.

use crate::engine::Change;
use bytes::Bytes;
use std::ops::Range;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub(super) const HEADER_BYTES: usize = 40;
pub(super) const GROUP_BYTES: usize = 24;
pub(super) const RECORD_BYTES: usize = 14;
const MAGIC: [u8; 7] = *b"GRAMLOG";
const GROUP_MAGIC: [u8; 4] = *b"GRPS";
const REMOVED: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    /// 0 if the segment is spare.
    pub(super) number: u64,
    pub(super) first_group: u64,
    /// Distinguishes this segment's groups from stale ones left by the file's earlier uses. The other fields are not enough: after a crash,
    /// a new segment may have the same number and first group as one that was lost.
    pub(super) salt: u64,
    /// Whether the salt is in the checksum of each record too, so that a stale record inside a damaged group does not pass for a new one.
    pub(super) salts_records: bool,
}

/// What a segment mixes into the checksums of its records' heads.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordSalt {
    value: u32,
    /// A segment whose header was lost gets one of version 1, so such a segment may have records with and without salt.
    is_required: bool,
}

impl RecordSalt {
    fn for_new_records(self) -> u32 {
        if self.is_required { self.value } else { 0 }
    }
}

impl Header {
    /// Returns a header of version 1.
    pub(super) const fn new(number: u64, first_group: u64, salt: u64) -> Header {
        Header { number, first_group, salt, salts_records: false }
    }

    pub(super) fn record_salt(self) -> RecordSalt {
        RecordSalt { value: self.salt as u32, is_required: self.salts_records }
    }

    pub(super) fn encode(self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..7].copy_from_slice(&MAGIC);
        bytes[7] = 1 + u8::from(self.salts_records);
        bytes[8..16].copy_from_slice(&self.number.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.first_group.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.salt.to_le_bytes());
        let sum = xxh3_64(&bytes[..32]);
        bytes[32..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are not a valid header.
    pub(super) fn decode(bytes: &[u8]) -> Option<Header> {
        let header = bytes.get(..HEADER_BYTES)?;
        let is_valid = header[..7] == MAGIC
            && matches!(header[7], 1 | 2)
            && u64_at(header, 32) == xxh3_64(&header[..32]);
        is_valid.then(|| Header {
            number: u64_at(header, 8),
            first_group: u64_at(header, 16),
            salt: u64_at(header, 24),
            salts_records: header[7] == 2,
        })
    }

    /// Decodes a header in which one byte is damaged.
    pub(super) fn mend(bytes: &[u8]) -> Option<Header> {
        let mut bytes: [u8; HEADER_BYTES] = bytes.get(..HEADER_BYTES)?.try_into().ok()?;
        change_one(&mut bytes, 0..HEADER_BYTES, 1..=u8::MAX, Header::decode)
    }
}

/// Repairs one byte by brute force: XORs each of `changes` into each byte of the range, until `read` accepts the result. If it never does,
/// the bytes are left unchanged.
pub(super) fn change_one<T>(
    bytes: &mut [u8],
    range: Range<usize>,
    changes: impl Iterator<Item = u8> + Clone,
    read: impl Fn(&[u8]) -> Option<T>,
) -> Option<T> {
    for at in range {
        let original = bytes[at];
        for change in changes.clone() {
            bytes[at] = original ^ change;
            if let Some(found) = read(bytes) {
                return Some(found);
            }
        }
        bytes[at] = original;
    }
    None
}

/// Returns the size of a change's record.
pub(super) fn size_of(change: &Change) -> usize {
    let value = if let Change::Set(_, value) = change { value.len() } else { 0 };
    RECORD_BYTES + change.key().len() + value
}

/// Returns the bytes of the key and the value in a record of this length.
pub(super) fn row_bytes(record_len: usize) -> usize {
    record_len - RECORD_BYTES
}

/// Appends the record of a change to `out`.
pub(super) fn write_record(out: &mut Vec<u8>, change: &Change) {
    let (key, value) = match change {
        Change::Set(key, value) => (key, Some(value)),
        Change::Remove(key) => (key, None),
    };
    let begin = out.len();
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(&(key.len() as u16).to_le_bytes());
    out.extend_from_slice(&value.map_or(REMOVED, |value| value.len() as u32).to_le_bytes());
    out.extend_from_slice(key);
    let head = low_half(&out[begin + 8..]);
    let body = value.map_or(0, |value| low_half(value));
    out[begin..begin + 4].copy_from_slice(&head.to_le_bytes());
    out[begin + 4..begin + 8].copy_from_slice(&body.to_le_bytes());
    out.extend_from_slice(value.map_or(&[], |value| &value[..]));
}

/// Appends the record of a row whose value is lost: its value is empty, and the checksum of the value is wrong.
pub(super) fn write_lost(out: &mut Vec<u8>, key: &[u8]) {
    let begin = out.len();
    write_record(out, &Change::Set(Bytes::copy_from_slice(key), Bytes::new()));
    out[begin + 4..begin + 8].copy_from_slice(&(!low_half(&[])).to_le_bytes());
}

/// Returns the range of the value in a record with this key, if the value's checksum matches. The record's own key and lengths may be
/// damaged.
pub(super) fn value_in(record: &[u8], key: &[u8]) -> Option<Range<usize>> {
    let value = RECORD_BYTES + key.len()..record.len();
    let is_valid = low_half(record.get(value.clone())?) == u32_at(record, 4);
    is_valid.then_some(value)
}

/// Begins a group in `out`, which must be empty.
pub(super) fn begin_group(out: &mut Vec<u8>) {
    out.extend_from_slice(&[0; GROUP_BYTES]);
}

/// Finishes the group in `out` by filling in its head, and the checksums of its records' heads. Those may come from other segments.
pub(super) fn end_group(out: &mut [u8], segment: Header, group: u64) {
    let mut at = GROUP_BYTES;
    while let Some(record) = Record::claimed(out, at) {
        let sum = head_sum(out, at, &record, segment.record_salt());
        out[at..at + 4].copy_from_slice(&sum);
        at = record.end;
    }
    assert_eq!(at, out.len(), "a group consists of records");
    let head = head_of(out.len(), group);
    out[..16].copy_from_slice(&head);
    let sum = group_sum(out, segment.salt);
    out[16..24].copy_from_slice(&sum.to_le_bytes());
}

/// Returns the head of a group without the checksum.
fn head_of(group_len: usize, group: u64) -> [u8; 16] {
    let mut head = [0; 16];
    head[..4].copy_from_slice(&((group_len - GROUP_BYTES) as u32).to_le_bytes());
    head[4..8].copy_from_slice(&GROUP_MAGIC);
    head[8..].copy_from_slice(&group.to_le_bytes());
    head
}

/// A plausible group head. The group's checksum has not been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupHead {
    pub(super) number: u64,
    pub(super) len: usize,
}

/// Returns the head of the group at the beginning of `bytes`, if there is one.
pub(super) fn group_head(bytes: &[u8]) -> Option<GroupHead> {
    let head = bytes.get(..GROUP_BYTES).filter(|head| head[4..8] == GROUP_MAGIC)?;
    Some(GroupHead { number: u64_at(head, 8), len: GROUP_BYTES + u32_at(head, 0) as usize })
}

/// Whether `bytes` starts with an intact group.
pub(super) fn is_intact(bytes: &[u8], head: GroupHead, salt: u64) -> bool {
    bytes.get(..head.len).is_some_and(|group| u64_at(group, 16) == group_sum(group, salt))
}

/// Whether these bytes are the intact group with this number, ignoring the length and number stored in its head.
pub(super) fn is_intact_as(bytes: &[u8], group: u64, salt: u64) -> bool {
    let seed = xxh3_64_with_seed(&head_of(bytes.len(), group), salt);
    u64_at(bytes, 16) == xxh3_64_with_seed(&bytes[GROUP_BYTES..], seed)
}

/// Returns the unverified length in the head of the group at `at`.
pub(super) fn claimed_len(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..at + GROUP_BYTES).map_or(0, |head| GROUP_BYTES + u32_at(head, 0) as usize)
}

fn group_sum(group: &[u8], salt: u64) -> u64 {
    xxh3_64_with_seed(&group[GROUP_BYTES..], xxh3_64_with_seed(&group[..16], salt))
}

/// A record, as ranges in the buffer that it was read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: Range<usize>,
    /// `None` if the row was removed.
    pub(super) value: Option<Range<usize>>,
    pub(super) end: usize,
    value_sum: u32,
}

impl Record {
    /// Reads the record at `at`. Returns `None` if its lengths or its key are damaged. Does not verify the value.
    pub(super) fn read(bytes: &[u8], at: usize, salt: RecordSalt) -> Option<Record> {
        let record = Record::claimed(bytes, at)?;
        let found = low_half(&bytes[at + 8..record.key.end]) ^ u32_at(bytes, at);
        (found == salt.value || found == salt.for_new_records()).then_some(record)
    }

    /// Returns the record at `at` according to its unverified lengths.
    pub(super) fn claimed(bytes: &[u8], at: usize) -> Option<Record> {
        let head = bytes.get(at..at + RECORD_BYTES)?;
        let (key_len, value_len) = (usize::from(u16::from_le_bytes([head[8], head[9]])), u32_at(head, 10));
        let key = at + RECORD_BYTES..at + RECORD_BYTES + key_len;
        let value = (value_len != REMOVED).then(|| key.end..key.end + value_len as usize);
        let end = value.as_ref().map_or(key.end, |value| value.end);
        (end <= bytes.len()).then(|| Record { key, value, end, value_sum: u32_at(head, 4) })
    }

    /// Whether the value's checksum matches.
    pub(super) fn verifies(&self, bytes: &[u8]) -> bool {
        self.value.as_ref().map_or(0, |value| low_half(&bytes[value.clone()])) == self.value_sum
    }
}

/// Returns the checksum that the head and the key of a record should have.
pub(super) fn head_sum(bytes: &[u8], at: usize, record: &Record, salt: RecordSalt) -> [u8; 4] {
    (low_half(&bytes[at + 8..record.key.end]) ^ salt.for_new_records()).to_le_bytes()
}

fn low_half(bytes: &[u8]) -> u32 {
    xxh3_64(bytes) as u32
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENT: Header = Header { number: 3, first_group: 1 << 40, salt: 7, salts_records: true };

    fn changes() -> Vec<Change> {
        let key = |name: &'static [u8]| Bytes::from_static(name);
        vec![
            Change::Set(key(b"\0\x01k"), key(b"value")),
            Change::Remove(key(b"\0\x01gone")),
            Change::Set(key(b"\0\x02"), Bytes::new()),
        ]
    }

    fn group() -> Vec<u8> {
        let mut bytes = Vec::new();
        begin_group(&mut bytes);
        changes().iter().for_each(|change| write_record(&mut bytes, change));
        end_group(&mut bytes, SEGMENT, 42);
        bytes
    }

    #[test]
    fn a_group_reads_back_and_every_flipped_bit_shows() {
        let bytes = group();
        assert_eq!(bytes.len(), GROUP_BYTES + changes().iter().map(size_of).sum::<usize>());
        let head = group_head(&bytes).expect("a group");
        assert_eq!(head, GroupHead { number: 42, len: bytes.len() });
        assert!(is_intact(&bytes, head, 7) && !is_intact(&bytes, head, 8), "a group belongs to its segment");
        let mut at = GROUP_BYTES;
        for change in changes() {
            let record = Record::read(&bytes, at, SEGMENT.record_salt()).expect("a record");
            assert!(record.verifies(&bytes));
            assert_eq!(&bytes[record.key.clone()], &change.key()[..]);
            let value = record.value.clone().map(|value| Bytes::copy_from_slice(&bytes[value]));
            assert_eq!(value, if let Change::Set(_, value) = change { Some(value) } else { None });
            at = record.end;
        }
        assert_eq!(at, bytes.len());
        for bit in 0..bytes.len() * 8 {
            let mut rotten = bytes.clone();
            rotten[bit / 8] ^= 1 << (bit % 8);
            let is_seen =
                group_head(&rotten).is_none_or(|head| head.number != 42 || !is_intact(&rotten, head, 7));
            assert!(is_seen, "bit {bit}");
        }
    }

    #[test]
    fn a_rotten_value_leaves_its_key_readable_and_a_rotten_key_does_not() {
        let bytes = group();
        let record = Record::read(&bytes, GROUP_BYTES, SEGMENT.record_salt()).expect("a record");
        let flipped = |at: usize| {
            let mut rotten = bytes.clone();
            rotten[at] ^= 1;
            Record::read(&rotten, GROUP_BYTES, SEGMENT.record_salt()).map(|record| record.verifies(&rotten))
        };
        assert_eq!(flipped(record.end - 1), Some(false));
        assert_eq!(flipped(record.key.start), None);
        assert_eq!(flipped(GROUP_BYTES + 8), None, "the length of the key");
    }

    /// Recovery used to salvage a stale record from a damaged group, and so gave its key an old value.
    #[test]
    fn a_record_belongs_to_its_segment() {
        let (salted, mut plain) = (group(), Vec::new());
        write_record(&mut plain, &changes()[0]);
        let reads = |record: &[u8], header: Header| Record::read(record, 0, header.record_salt()).is_some();
        let salted = &salted[GROUP_BYTES..];
        assert!(!reads(&plain, SEGMENT) && !reads(salted, Header { salt: 8, ..SEGMENT }));
        let rewritten = Header { salts_records: false, ..SEGMENT };
        assert!(reads(&plain, rewritten) && reads(salted, rewritten));
    }

    #[test]
    fn version_2_has_its_golden_bytes() {
        let bytes = [&SEGMENT.encode()[..], &group()].concat();
        assert_eq!(bytes, include_bytes!("../../tests/golden/log-2"));
    }

    #[test]
    fn a_header_reads_back_and_garbage_does_not() {
        let bytes = SEGMENT.encode();
        assert_eq!(Header::decode(&bytes), Some(SEGMENT));
        for bit in 0..HEADER_BYTES * 8 {
            let mut rotten = bytes;
            rotten[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Header::decode(&rotten), None, "bit {bit}");
        }
        assert_eq!(Header::decode(&[0; HEADER_BYTES]), None);
    }
}
