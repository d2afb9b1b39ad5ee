//! Encodes values to bytes and decodes them, for disk and network alike. Decoded values are slices of the buffer that
//! they were read from. Byte tables: `docs/format/record.md`.
//!
//! Decoders are safe with any input: they return [`BadBytes`], allocate no more than the input could fill, and never
//! panic.

pub use overwrite::encode_overwrite;
pub use peek::{Mark, RecordPeek, mark_of, peek_verified};

mod overwrite;
mod peek;

use crate::clock::{Clock, Interval};
use crate::collection::Elements;
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, NodeId, RequestId};
use crate::limits::{CLOCK_INTERVALS_MAX, META_ENTRIES_MAX, SPENT_MAX};
use crate::record::{Content, Record, Sibling, SpentList};
use crate::small_bytes::{SINGLE_ALLOCATION_BYTES_MAX, concat_bytes};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;
use smallvec::SmallVec;

/// Why bytes could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadBytes {
    /// There are too few bytes, or too many, or they contain an impossible value.
    Malformed,
    /// The checksum does not match: the bytes were altered after they were written.
    Checksum,
    /// A release with a newer format wrote the bytes.
    Version(u8),
}

impl fmt::Display for BadBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadBytes::Malformed => write!(f, "the bytes are malformed"),
            BadBytes::Checksum => write!(f, "the bytes fail their checksum"),
            BadBytes::Version(found) => {
                write!(f, "the bytes have format version {found}, which this release does not support")
            }
        }
    }
}

impl core::error::Error for BadBytes {}

/// Encodes a record: version, clock, siblings, overwritten writes, checksum.
pub fn encode_record(record: &Record) -> Bytes {
    let fixed =
        24 + 24 * record.clock.intervals().len() + 80 * record.siblings().len() + record.spent().bytes_max();
    let elsewhere: usize = record.summaries().map(|(_, summary)| summary.bytes() as usize).sum();
    let mut w = Writer::with_capacity(fixed + record.content_bytes() - elsewhere);
    write_record(&mut w, record);
    w.into_stored()
}

/// Appends what [`encode_record`] returns.
pub fn write_record(w: &mut Writer, record: &Record) {
    let start = w.len();
    w.u8(RECORD_VERSION);
    write_clock(w, &record.clock);
    w.varint(record.siblings().len() as u64);
    for sibling in record.siblings() {
        write_sibling(w, sibling);
    }
    record.spent().write(w);
    seal(w, start);
}

/// Decodes a record that fills `bytes`. Its values are slices of `bytes`.
pub fn decode_record(bytes: &Bytes) -> Result<Record, BadBytes> {
    read_record(unseal(bytes, RECORD_VERSION)?, bytes)
}

/// Verifies the checksum and version of an encoded record, without decoding it.
pub fn check_record(bytes: &Bytes) -> Result<(), BadBytes> {
    unseal(bytes, RECORD_VERSION).map(drop)
}

/// Decodes what [`encode_record`] has just returned, without verifying the checksum. The values of the resulting record are slices of
/// `bytes`, so they share its memory.
pub fn reread_record(bytes: &Bytes) -> Record {
    let body = &bytes[..bytes.len() - CHECKSUM_BYTES];
    let mut r = Reader::new(body);
    let record = r.u8().and_then(|_| read_record(r, bytes));
    record.expect("what was just encoded decodes")
}

fn read_record(mut r: Reader<'_>, bytes: &Bytes) -> Result<Record, BadBytes> {
    let clock = read_clock(&mut r)?;
    let count = r.count_of(SIBLING_BYTES_MIN)?;
    let siblings = r.list(count, |r| read_sibling(r, bytes))?;
    let spent = SpentList::read(&mut r, bytes)?;
    r.end()?;
    let record = if spent.len() <= SPENT_MAX {
        Record::from_read(clock, siblings, spent)
    } else {
        // Another program may have written more entries than a record may remember.
        Record::from_parts(clock, siblings, spent.iter().collect())
    };
    record.ok_or(BadBytes::Malformed)
}

pub fn write_clock(w: &mut Writer, clock: &Clock) {
    w.varint(clock.intervals().len() as u64);
    for i in clock.intervals() {
        w.u64(i.incarnation.0);
        w.varint(i.lo);
        w.varint(i.hi - i.lo);
    }
}

pub fn read_clock(r: &mut Reader<'_>) -> Result<Clock, BadBytes> {
    let count = r.count_of(INTERVAL_BYTES_MIN)?;
    if count > CLOCK_INTERVALS_MAX {
        return Err(BadBytes::Malformed);
    }
    let mut intervals = SmallVec::<Interval, 4>::with_capacity(count);
    for _ in 0..count {
        let (incarnation, lo) = (Incarnation(r.u64()?), r.varint()?);
        let hi = lo.checked_add(r.varint()?).filter(|&hi| hi > lo).ok_or(BadBytes::Malformed)?;
        intervals.push(Interval { incarnation, lo, hi });
    }
    Ok(Clock::from_intervals(intervals))
}

/// Appends a sibling as it is encoded within a record.
pub fn write_sibling(w: &mut Writer, s: &Sibling) {
    w.u64(s.dot.incarnation.0);
    w.varint(s.dot.n);
    w.u64(s.stamp.0);
    w.u128(s.request.0);
    w.u64(s.checksum);
    w.u64(s.author.0);
    w.varint(s.ttl_ms);
    w.slice(&s.content_type);
    w.varint(s.meta.len() as u64);
    for (name, value) in &s.meta {
        w.slice(name);
        w.slice(value);
    }
    match &s.content {
        Content::Tombstone => w.u8(KIND_TOMBSTONE),
        Content::Value(value) => {
            w.u8(KIND_VALUE);
            w.slice(value);
        }
        Content::Elements(elements) if elements.is_summary() => {
            w.u8(KIND_SUMMARY);
            let mut summary = Writer::new();
            elements.write_summary(&mut summary);
            w.slice(summary.as_slice());
        }
        Content::Elements(elements) => {
            w.u8(KIND_ELEMENTS);
            let mut all = Writer::with_capacity(elements.bytes() as usize);
            elements.write(&mut all);
            w.slice(all.as_slice());
        }
    }
}

/// Reads what [`write_sibling`] wrote. Its value is a slice of `buffer`.
pub fn read_sibling(r: &mut Reader<'_>, buffer: &Bytes) -> Result<Sibling, BadBytes> {
    let dot = Dot::new(Incarnation(r.u64()?), r.varint()?);
    if dot.n == 0 {
        return Err(BadBytes::Malformed);
    }
    let stamp = Stamp(r.u64()?);
    let request = RequestId(r.u128()?);
    let checksum = r.u64()?;
    let author = NodeId(r.u64()?);
    let ttl_ms = r.varint()?;
    let content_type = r.bytes_of(buffer)?;
    let count = r.count(STORED_META_ENTRIES_MAX)?;
    let meta = r.list(count, |r| Ok((r.bytes_of(buffer)?, r.bytes_of(buffer)?)))?;
    let content = match r.u8()? {
        KIND_TOMBSTONE => Content::Tombstone,
        KIND_VALUE => Content::Value(r.bytes_of(buffer)?),
        KIND_ELEMENTS => Content::Elements(Arc::new(Elements::read(&r.bytes_of(buffer)?)?)),
        KIND_SUMMARY => Content::Elements(Arc::new(Elements::read_summary(r.slice()?, checksum)?)),
        _ => return Err(BadBytes::Malformed),
    };
    Ok(Sibling { dot, content, stamp, request, checksum, author, ttl_ms, content_type, meta })
}

/// Returns the low half of xxh3-64, the checksum at the end of all of Gramme's formats.
pub fn checksum32(bytes: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64(bytes) as u32
}

/// Appends the checksum of everything written since `start`. All of Gramme's formats end this way.
pub fn seal(w: &mut Writer, start: usize) {
    let sum = checksum32(&w.as_slice()[start..]);
    w.u32(sum);
}

/// Verifies the checksum that [`seal`] appended and the version at the beginning, and returns a reader of the bytes
/// between.
pub fn unseal(bytes: &[u8], version: u8) -> Result<Reader<'_>, BadBytes> {
    let body_len = bytes.len().checked_sub(CHECKSUM_BYTES).ok_or(BadBytes::Malformed)?;
    let (body, sum) = bytes.split_at(body_len);
    if checksum32(body).to_le_bytes() != *sum {
        return Err(BadBytes::Checksum);
    }
    let mut r = Reader::new(body);
    match r.u8()? {
        found if found == version => Ok(r),
        newer => Err(BadBytes::Version(newer)),
    }
}

/// Builds bytes: little-endian numbers, LEB128 varints, length-prefixed slices.
#[derive(Debug, Default)]
pub struct Writer {
    out: Vec<u8>,
}

impl Writer {
    pub fn new() -> Writer {
        Writer::default()
    }

    /// Returns an empty writer with capacity for `bytes` bytes.
    pub fn with_capacity(bytes: usize) -> Writer {
        Writer { out: Vec::with_capacity(bytes) }
    }

    /// Appends one byte.
    #[inline]
    pub fn u8(&mut self, v: u8) {
        self.out.push(v);
    }

    /// Appends four bytes.
    #[inline]
    pub fn u32(&mut self, v: u32) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    /// Appends eight bytes.
    #[inline]
    pub fn u64(&mut self, v: u64) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    /// Appends sixteen bytes.
    #[inline]
    pub fn u128(&mut self, v: u128) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    /// Appends a varint: one to ten bytes, seven bits in each, low ones first.
    #[inline]
    pub fn varint(&mut self, mut v: u64) {
        while v >= 0x80 {
            self.out.push(v as u8 | 0x80);
            v >>= 7;
        }
        self.out.push(v as u8);
    }

    /// Appends a zigzag-encoded varint.
    pub(crate) fn signed(&mut self, v: i64) {
        self.varint((v << 1 ^ v >> 63) as u64);
    }

    /// Appends a length and then the bytes.
    #[inline]
    pub fn slice(&mut self, bytes: &[u8]) {
        self.varint(bytes.len() as u64);
        self.raw(bytes);
    }

    /// Appends the bytes as they are, without a length.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Returns the number of bytes written.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Returns the written bytes.
    pub fn as_slice(&self) -> &[u8] {
        &self.out
    }

    pub fn into_bytes(self) -> Bytes {
        self.out.into()
    }

    /// Like [`Writer::into_bytes`], for bytes that stay in memory for long. Copies them if that saves an allocation.
    pub fn into_stored(self) -> Bytes {
        if self.len() <= SINGLE_ALLOCATION_BYTES_MAX { concat_bytes(&[&self.out]) } else { self.out.into() }
    }

    /// Turns the writer into a vector of its bytes.
    pub fn into_vec(self) -> Vec<u8> {
        self.out
    }
}

/// Reads what [`Writer`] wrote. It is safe with any input.
#[derive(Debug)]
pub struct Reader<'a> {
    unread: &'a [u8],
    start: usize,
}

impl<'a> Reader<'a> {
    /// Returns a reader that begins at the first of these bytes.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { unread: bytes, start: bytes.as_ptr() as usize }
    }

    /// Returns the number of bytes not yet read.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.unread.len()
    }

    /// Returns the position of the next byte.
    #[inline]
    pub fn position(&self) -> usize {
        self.unread.as_ptr() as usize - self.start
    }

    /// Skips the next byte if it has this value, and returns whether it has.
    pub fn skip_if(&mut self, byte: u8) -> bool {
        self.unread.first() == Some(&byte) && self.raw(1).is_ok()
    }

    /// Reads the next `len` bytes.
    #[inline]
    pub fn raw(&mut self, len: usize) -> Result<&'a [u8], BadBytes> {
        if len > self.unread.len() {
            return Err(BadBytes::Malformed);
        }
        let (head, rest) = self.unread.split_at(len);
        self.unread = rest;
        Ok(head)
    }

    #[inline]
    pub fn u8(&mut self) -> Result<u8, BadBytes> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    /// Reads four bytes.
    #[inline]
    pub fn u32(&mut self) -> Result<u32, BadBytes> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    /// Reads eight bytes.
    #[inline]
    pub fn u64(&mut self) -> Result<u64, BadBytes> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    /// Reads sixteen bytes.
    #[inline]
    pub fn u128(&mut self) -> Result<u128, BadBytes> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// Reads a varint of at most 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, BadBytes> {
        let mut value = 0u64;
        for (at, &byte) in self.unread.iter().take(VARINT_BYTES_MAX).enumerate() {
            value |= u64::from(byte & 0x7f) << (7 * at);
            if byte < 0x80 {
                // The tenth byte holds the last bit.
                let fits = at + 1 < VARINT_BYTES_MAX || byte <= 1;
                self.unread = &self.unread[at + 1..];
                return if fits { Ok(value) } else { Err(BadBytes::Malformed) };
            }
        }
        Err(BadBytes::Malformed)
    }

    /// Reads a zigzag-encoded varint.
    pub(crate) fn signed(&mut self) -> Result<i64, BadBytes> {
        self.varint().map(|v| (v >> 1) as i64 ^ -((v & 1) as i64))
    }

    /// Reads a byte that must be 0 or 1.
    #[inline]
    pub fn flag(&mut self) -> Result<bool, BadBytes> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(BadBytes::Malformed),
        }
    }

    /// Reads `count` values, one after the other. The caller must have bounded `count`.
    pub fn list<T>(
        &mut self,
        count: usize,
        mut read: impl FnMut(&mut Reader<'a>) -> Result<T, BadBytes>,
    ) -> Result<Vec<T>, BadBytes> {
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            values.push(read(self)?);
        }
        Ok(values)
    }

    /// Reads a varint that must be at most `max`.
    #[inline]
    pub fn count(&mut self, max: usize) -> Result<usize, BadBytes> {
        let count = self.varint()?;
        if count > max as u64 { Err(BadBytes::Malformed) } else { Ok(count as usize) }
    }

    /// Reads the count of a list whose elements take at least `each` bytes each. Refuses a count for which too few
    /// bytes are left.
    pub fn count_of(&mut self, each: usize) -> Result<usize, BadBytes> {
        let count = self.varint()?;
        if count > (self.unread.len() / each) as u64 { Err(BadBytes::Malformed) } else { Ok(count as usize) }
    }

    /// Reads a length-prefixed slice.
    #[inline]
    pub fn slice(&mut self) -> Result<&'a [u8], BadBytes> {
        let len = self.count(usize::MAX)?;
        self.raw(len)
    }

    /// Reads a length-prefixed slice without copying it. `buffer` must start at the same byte as this reader's input.
    pub fn bytes_of(&mut self, buffer: &Bytes) -> Result<Bytes, BadBytes> {
        let len = self.count(usize::MAX)?;
        let at = self.position();
        self.raw(len)?;
        Ok(buffer.slice(at..at + len))
    }

    /// Reads a length-prefixed UTF-8 string.
    pub fn text(&mut self) -> Result<&'a str, BadBytes> {
        core::str::from_utf8(self.slice()?).map_err(|_| BadBytes::Malformed)
    }

    /// Returns an error if any bytes are left.
    pub fn end(&self) -> Result<(), BadBytes> {
        if self.unread.is_empty() { Ok(()) } else { Err(BadBytes::Malformed) }
    }

    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], BadBytes> {
        let (&head, rest) = self.unread.split_first_chunk().ok_or(BadBytes::Malformed)?;
        self.unread = rest;
        Ok(head)
    }
}

const CHECKSUM_BYTES: usize = 4;
const VARINT_BYTES_MAX: usize = 10;
const RECORD_VERSION: u8 = 3;
const KIND_VALUE: u8 = 1;
const KIND_TOMBSTONE: u8 = 2;
const KIND_ELEMENTS: u8 = 3;
const KIND_SUMMARY: u8 = 4;
/// The fewest bytes that an interval can take.
const INTERVAL_BYTES_MIN: usize = 10;
/// The fewest bytes that a sibling can take. Decoders refuse a count for which the input is too short.
const SIBLING_BYTES_MIN: usize = 53;
/// A client's metadata entries, plus those for counters, collections, removed totals, HyperLogLogs, lifetimes and WATCH.
const STORED_META_ENTRIES_MAX: usize = META_ENTRIES_MAX + 6;
