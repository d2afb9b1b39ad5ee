//! Salvages records from damaged groups.
//!
//! A record's position follows from the length of the one before, so a lost length loses the rest of the group. The reader must not search
//! for the next record, because clients choose the values, and a value may look like records. So a checksum must confirm each step from one
//! record to the next.
//!
//! | what verifies | result |
//! |---|---|
//! | the checksum of the lengths and the key | the row is recovered |
//! | that checksum after one byte is corrected, and the value's checksum | the row is recovered |
//! | only the value's checksum, at the position that the lengths give | this row is lost |
//! | nothing | everything up to the next intact group is lost |

use super::format::{
    GROUP_BYTES, Header, RECORD_BYTES, Record, RecordSalt, change_one, claimed_len, group_head, head_sum,
    is_intact_as,
};
use std::iter::successors;

/// A series of consecutive damaged groups.
pub(super) struct Damaged {
    pub(super) segment: Header,
    /// The numbers of the first group, and of the group after the last.
    pub(super) first: u64,
    pub(super) next: u64,
    /// Whether the bytes end with the last group. Otherwise stale bytes follow, from the file's earlier use as another segment.
    pub(super) has_end: bool,
}

/// What could be salvaged from damaged groups.
#[derive(Default)]
pub(super) struct Salvaged {
    /// Each record with its offset.
    pub(super) records: Vec<(usize, Record)>,
    /// Whether records are missing.
    pub(super) has_losses: bool,
    /// The end of the last record that was found.
    pub(super) end: usize,
}

impl Damaged {
    /// Reads the groups, correcting keys and lengths in `bytes` where possible.
    pub(super) fn salvage(&self, bytes: &mut [u8]) -> Salvaged {
        let mut salvaged = Salvaged::default();
        let (mut group, mut number) = (0, self.first);
        loop {
            let is_last = number + 1 >= self.next;
            let end = if is_last && !self.has_end { self.end_of(bytes, group) } else { bytes.len() };
            let bytes = &mut bytes[..end];
            let mut at = group + GROUP_BYTES;
            let follows = |bytes: &[u8], at: usize| {
                let head = bytes.get(at..).and_then(group_head);
                !is_last && head.is_some_and(|head| head.number == number + 1)
            };
            while at != end && !follows(bytes, at) {
                let Some((next, record)) = next_record(bytes, at, self.segment.record_salt()) else {
                    (salvaged.has_losses, salvaged.end) = (true, at.min(end));
                    return salvaged;
                };
                salvaged.has_losses |= record.is_none();
                salvaged.records.extend(record.map(|record| (at, record)));
                at = next;
            }
            salvaged.end = at;
            if at == end {
                salvaged.has_losses |= !is_last;
                return salvaged;
            }
            (group, number) = (at, number + 1);
        }
    }

    /// Returns the end of a segment's last group, which starts at `group`. Trusts the length in the group's head, unless correcting one
    /// byte of that length makes the checksum match.
    fn end_of(&self, bytes: &[u8], group: usize) -> usize {
        let claimed = claimed_len(bytes, group);
        let is_near =
            |len: usize| differs_in_one_byte((len as u32).to_le_bytes(), (claimed as u32).to_le_bytes());
        let ends = |at: &usize| {
            is_near(at - group) && is_intact_as(&bytes[group..*at], self.next - 1, self.segment.salt)
        };
        let record_end =
            |at: &usize| Record::read(bytes, *at, self.segment.record_salt()).map(|record| record.end);
        let first = Some(group + GROUP_BYTES).filter(|at| *at <= bytes.len());
        successors(first, record_end).find(ends).unwrap_or((group + claimed).min(bytes.len()))
    }
}

/// Returns the end of the record at `at`, and the record unless its key is lost. Returns `None` if the end cannot be determined.
fn next_record(bytes: &mut [u8], at: usize, salt: RecordSalt) -> Option<(usize, Option<Record>)> {
    if let Some(record) = Record::read(bytes, at, salt).or_else(|| mend(bytes, at, salt)) {
        return Some((record.end, Some(record)));
    }
    let claimed = Record::claimed(bytes, at)?;
    claimed.verifies(bytes).then_some((claimed.end, None))
}

/// Finds and corrects a single damaged byte in the lengths, the key or their checksum.
fn mend(bytes: &mut [u8], at: usize, salt: RecordSalt) -> Option<Record> {
    let head = bytes.get(at..at + RECORD_BYTES)?;
    let (sum, key_len) = ([head[0], head[1], head[2], head[3]], [head[8], head[9]]);
    if let Some(record) = Record::claimed(bytes, at) {
        let expected = head_sum(bytes, at, &record, salt);
        if differs_in_one_byte(sum, expected) && record.verifies(bytes) {
            bytes[at..at + 4].copy_from_slice(&expected);
            return Some(record);
        }
    }
    let read = |bytes: &[u8]| Record::read(bytes, at, salt).filter(|record| record.verifies(bytes));
    for len in 0..KEY_BYTES_MAX {
        bytes[at + 8..at + 10].copy_from_slice(&len.to_le_bytes());
        if let Some(record) = read(bytes) {
            return Some(record);
        }
    }
    bytes[at + 8..at + 10].copy_from_slice(&key_len);
    let key_len = u16::from_le_bytes(key_len);
    let end = (at + RECORD_BYTES + usize::from(key_len)).min(bytes.len());
    match key_len {
        ..SHORT_KEY_BYTES => change_one(bytes, at + 10..end, 1..=u8::MAX, read),
        SHORT_KEY_BYTES..KEY_BYTES_MAX => change_one(bytes, at + 10..end, (0..8).map(|bit| 1 << bit), read),
        _ => None,
    }
}

fn differs_in_one_byte<const N: usize>(one: [u8; N], other: [u8; N]) -> bool {
    one.iter().zip(other).filter(|(one, other)| *one != other).count() == 1
}

/// Keys of this length or more are not repaired.
const KEY_BYTES_MAX: u16 = 2048;
/// In keys of this length or more, only single flipped bits are repaired, because trying all changes would take too long.
const SHORT_KEY_BYTES: u16 = 256;
