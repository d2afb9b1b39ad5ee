//! Peeks at an encoded record without decoding it. Nearly every record has one sibling, and most requests only compare such records or
//! replace one with the next.

use super::{
    CHECKSUM_BYTES, INTERVAL_BYTES_MIN, KIND_ELEMENTS, KIND_SUMMARY, KIND_TOMBSTONE, KIND_VALUE,
    RECORD_VERSION, Reader, STORED_META_ENTRIES_MAX, check_record,
};
use crate::clock::{Clock, Interval};
use crate::collection::Elements;
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, NodeId, RequestId};
use crate::limits::CLOCK_INTERVALS_MAX;
use crate::record::{Content, Sibling, SpentList};
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// The fingerprint of an encoded record with one sibling. Two records of a key with the same mark hold the same write, because no two
/// writes share a dot. The checksum covers the whole encoded record, so they also have the same history of earlier writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The dot of the sibling.
    pub dot: Dot,
    /// The checksum at the end of the encoded record.
    pub checksum: u32,
}

/// A partly decoded view of a record with one sibling.
#[derive(Clone, Copy, Debug)]
pub struct RecordPeek<'a> {
    /// The intervals of the clock, encoded.
    clock: &'a [u8],
    pub dot: Dot,
    pub stamp: Stamp,
    pub request: RequestId,
    author: NodeId,
    /// Whether the sibling has a content type or metadata.
    has_attributes: bool,
    /// The checksum of the value.
    pub checksum: u64,
    /// 0 if the value never expires.
    pub ttl_ms: u64,
    /// `None` for a tombstone. For a collection, its encoded elements or its summary.
    pub value: Option<&'a [u8]>,
    kind: u8,
    /// The overwritten writes that the record remembers, encoded.
    spent: &'a [u8],
    sum: u32,
}

impl<'a> RecordPeek<'a> {
    /// Returns `None` if the bytes are not a record in this release's format, or if it does not have exactly one sibling.
    pub fn parse(encoded: &'a [u8]) -> Option<RecordPeek<'a>> {
        let (body, sum) = encoded.split_last_chunk::<CHECKSUM_BYTES>()?;
        let mut r = Reader::new(body);
        if r.u8().ok()? != RECORD_VERSION {
            return None;
        }
        let intervals = r.count(CLOCK_INTERVALS_MAX).ok()?;
        let from = r.position();
        for _ in 0..intervals {
            let (_incarnation, lo, len) = (r.u64().ok()?, r.varint().ok()?, r.varint().ok()?);
            lo.checked_add(len).filter(|hi| *hi > lo)?;
        }
        let clock = &body[from..r.position()];
        if r.varint().ok()? != 1 {
            return None;
        }
        let dot = Dot::new(Incarnation(r.u64().ok()?), r.varint().ok()?);
        let (stamp, request) = (Stamp(r.u64().ok()?), RequestId(r.u128().ok()?));
        let (checksum, author, ttl_ms) = (r.u64().ok()?, NodeId(r.u64().ok()?), r.varint().ok()?);
        let (content_type, entries) = (r.slice().ok()?, r.count(STORED_META_ENTRIES_MAX).ok()?);
        let has_attributes = !content_type.is_empty() || entries > 0;
        for _ in 0..entries {
            let (_name, _value) = (r.slice().ok()?, r.slice().ok()?);
        }
        let kind = r.u8().ok()?;
        let value = match kind {
            KIND_VALUE | KIND_ELEMENTS | KIND_SUMMARY => Some(r.slice().ok()?),
            KIND_TOMBSTONE => None,
            _ => return None,
        };
        let spent = &body[r.position()..];
        let sum = u32::from_le_bytes(*sum);
        Some(RecordPeek {
            clock,
            dot,
            stamp,
            request,
            author,
            has_attributes,
            checksum,
            ttl_ms,
            value,
            kind,
            spent,
            sum,
        })
    }

    pub fn clock(&self) -> Clock {
        Clock::from_intervals(intervals(self.clock).map(|(incarnation, lo, hi)| Interval {
            incarnation,
            lo,
            hi,
        }))
    }

    /// Whether the record holds a string without a content type or metadata. Such a record is no CRDT.
    pub fn is_bare_string(&self) -> bool {
        self.kind == KIND_VALUE && !self.has_attributes
    }

    /// Whether a string passes its checksum.
    pub fn has_intact_value(&self) -> bool {
        self.value.is_some_and(|value| xxh3_64(value) == self.checksum)
    }

    /// Whether the record remembers overwritten writes.
    pub(super) fn has_spent(&self) -> bool {
        self.spent != [0]
    }

    /// Returns the sibling of a bare string, with this value in place of its own.
    pub fn sibling_with(&self, value: Bytes) -> Sibling {
        let RecordPeek { dot, stamp, request, author, checksum, ttl_ms, .. } = *self;
        let (content, content_type, meta) = (Content::Value(value), Bytes::new(), Vec::new());
        Sibling { dot, content, stamp, request, checksum, author, ttl_ms, content_type, meta }
    }

    /// Returns an approximate upper bound on the size of the decoded clock.
    pub fn clock_bytes_max(&self) -> usize {
        self.clock.len() / INTERVAL_BYTES_MIN * size_of::<Interval>()
    }

    /// Returns how many intervals the clock has.
    pub fn intervals(&self) -> usize {
        intervals(self.clock).count()
    }

    /// Returns the last event of an incarnation that the clock covers; 0 if it covers none.
    pub fn last_of(&self, incarnation: Incarnation) -> u64 {
        intervals(self.clock).filter(|run| run.0 == incarnation).map(|run| run.2).max().unwrap_or(0)
    }

    /// Returns when the value expires, in milliseconds since 1970.
    pub fn expires_ms(&self) -> Option<u64> {
        (self.ttl_ms > 0).then(|| self.stamp.ms().saturating_add(self.ttl_ms))
    }

    /// Whether the record holds a collection's summary instead of its elements.
    pub fn is_summary(&self) -> bool {
        self.kind == KIND_SUMMARY
    }

    pub fn mark(&self) -> Mark {
        Mark { dot: self.dot, checksum: self.sum }
    }

    /// Whether this record's clock contains that of `before`, and its sibling is a later write. Joining the two would then yield this
    /// record.
    pub fn replaces(&self, before: &RecordPeek<'_>) -> bool {
        let mut own = intervals(self.clock).peekable();
        let contains = intervals(before.clock).all(|(incarnation, lo, hi)| {
            while own.next_if(|next| next.0 < incarnation || (next.0 == incarnation && next.2 < hi)).is_some()
            {
            }
            own.peek().is_some_and(|next| next.0 == incarnation && next.1 <= lo && hi <= next.2)
        });
        contains && !covers(before.clock, self.dot)
    }
}

/// Returns the mark of an encoded record, or `None` if it has no sibling or several.
pub fn mark_of(encoded: &[u8]) -> Option<Mark> {
    RecordPeek::parse(encoded).map(|peek| peek.mark())
}

/// Peeks at a record from a peer, and verifies it. Returns `None` if it cannot be decoded, if its value fails the checksum, if it does not
/// have exactly one sibling, or if it is a large collection.
pub fn peek_verified(encoded: &Bytes) -> Option<RecordPeek<'_>> {
    check_record(encoded).ok()?;
    let peek = RecordPeek::parse(encoded)?;
    let checksum = match peek.value {
        Some(_) if peek.is_summary() => return None,
        Some(elements) if peek.kind == KIND_ELEMENTS => {
            let elements = Elements::read(&encoded.slice_ref(elements)).ok()?;
            (!elements.is_large()).then_some(elements.checksum())?
        }
        value => value.map_or(0, xxh3_64),
    };
    let is_valid = peek.dot.n > 0
        && covers(peek.clock, peek.dot)
        && checksum == peek.checksum
        && SpentList::is_valid(peek.spent);
    is_valid.then_some(peek)
}

fn covers(clock: &[u8], dot: Dot) -> bool {
    intervals(clock).any(|(incarnation, lo, hi)| incarnation == dot.incarnation && lo < dot.n && dot.n <= hi)
}

/// Returns each interval as (incarnation, exclusive lower bound, inclusive upper bound).
fn intervals(clock: &[u8]) -> impl Iterator<Item = (Incarnation, u64, u64)> {
    let mut r = Reader::new(clock);
    core::iter::from_fn(move || {
        let (incarnation, lo) = (Incarnation(r.u64().ok()?), r.varint().ok()?);
        Some((incarnation, lo, lo.saturating_add(r.varint().ok()?)))
    })
}
