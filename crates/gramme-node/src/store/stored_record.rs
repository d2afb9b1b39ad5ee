//! The stored form of a record, and the per-row lock.

use super::outline::omitted_bytes;
use super::{SMALL_BYTES_MAX, Store};
use bytes::Bytes;
use gramme_core::codec::{RecordPeek, encode_record, reread_record};
use gramme_core::collection::{Elements, elements_of};
use gramme_core::{NodeId, Record, Sibling};
use std::cell::OnceCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

/// A record in its disk and wire encoding. It is decoded lazily, because most records are only forwarded, compared or replaced.
#[derive(Debug, Default)]
pub(crate) struct StoredRecord {
    decoded: OnceCell<Record>,
    /// Empty if the key has no record. Omits the elements of a large collection: see [`super::large`].
    pub(crate) encoded: Bytes,
    pub(super) is_large: bool,
    /// In a hint store, the homes that the record is for.
    pub(crate) hint_for: Vec<NodeId>,
    /// The bytes of the values, if this is only an [outline](super::outline). Such a record may be removed, but never stored or sent.
    pub(crate) omitted_bytes: u32,
}

impl StoredRecord {
    /// Encodes a record into a new buffer, so that a cached record does not pin the socket buffer that it arrived in.
    pub(crate) fn new(record: &Record) -> StoredRecord {
        match record.large_collections().next() {
            None => StoredRecord::from_valid_bytes(encode_record(record)),
            Some(_) => StoredRecord::large(record.clone(), encode_record(&record.summarized()), Vec::new()),
        }
    }

    /// Wraps an encoded record. The caller must have checked that it decodes.
    pub(crate) fn from_valid_bytes(encoded: Bytes) -> StoredRecord {
        StoredRecord {
            decoded: OnceCell::new(),
            encoded,
            is_large: false,
            hint_for: Vec::new(),
            omitted_bytes: 0,
        }
    }

    /// Wraps a record that was just decoded from `encoded`.
    pub(crate) fn decoded(record: Record, encoded: Bytes, hint_for: Vec<NodeId>) -> StoredRecord {
        StoredRecord { decoded: record.into(), encoded, is_large: false, hint_for, omitted_bytes: 0 }
    }

    pub(crate) fn outlined(record: Record, encoded: Bytes, omitted_bytes: u64) -> StoredRecord {
        StoredRecord {
            omitted_bytes: omitted_bytes as u32,
            ..StoredRecord::decoded(record, encoded, Vec::new())
        }
    }

    /// Replaces the record of a large string with its outline, for a caller that must keep the record and needs no value.
    pub(crate) fn without_large_value(self: Rc<Self>) -> Rc<StoredRecord> {
        let large = Some(&self).filter(|stored| stored.encoded.len() > SMALL_BYTES_MAX);
        let Some(omitted_bytes) = large.and_then(|stored| omitted_bytes(stored.record())) else {
            return self;
        };
        // Decoded anew, since its metadata would otherwise keep the old buffer in memory.
        let encoded = encode_record(&self.record().without_values());
        Rc::new(StoredRecord::outlined(reread_record(&encoded), encoded, omitted_bytes))
    }

    /// Wraps a large collection. `encoded` holds the summary of its elements.
    pub(super) fn large(record: Record, encoded: Bytes, hint_for: Vec<NodeId>) -> StoredRecord {
        StoredRecord { is_large: true, ..StoredRecord::decoded(record, encoded, hint_for) }
    }

    /// The decoded record, which is empty if the key has none.
    pub(crate) fn record(&self) -> &Record {
        let decode = || if self.encoded.is_empty() { Record::new() } else { reread_record(&self.encoded) };
        self.decoded.get_or_init(decode)
    }

    /// Peeks at the record, if it holds a string without a content type or metadata.
    pub(crate) fn as_bare_string(&self) -> Option<RecordPeek<'_>> {
        RecordPeek::parse(&self.encoded).filter(RecordPeek::is_bare_string)
    }

    /// Returns the collections whose elements have rows of their own. Does not decode other records.
    pub(crate) fn large_collections(&self) -> impl Iterator<Item = &Arc<Elements>> {
        self.is_large.then(|| self.record().large_collections()).into_iter().flatten()
    }

    /// Returns the approximate size of the element rows.
    pub(crate) fn element_bytes(&self) -> usize {
        if self.is_large { element_bytes(self.record()) } else { 0 }
    }

    /// Encodes the record for a node that may not have the key at all. Includes the elements unless they exceed `bytes_max`, or the record
    /// has only a summary of some. The node then fetches what it needs.
    pub(crate) fn encode_with_elements(&self, bytes_max: usize) -> Bytes {
        let elements_fit =
            self.is_large && self.element_bytes() <= bytes_max && self.record().summaries().next().is_none();
        if elements_fit { encode_record(self.record()) } else { self.encoded.clone() }
    }

    /// Returns the size of the rows that store this record: their keys and values.
    pub(crate) fn row_bytes(&self, row: &Bytes) -> usize {
        row.len() + self.row_value(row).len() + self.element_bytes()
    }

    /// Returns the value of the row that stores this record. The value of a hint also names the homes that it is for.
    pub(super) fn row_value(&self, row: &Bytes) -> Bytes {
        if is_hint(row) {
            crate::store::rows::encode_hint(&self.hint_for, &self.encoded)
        } else {
            self.encoded.clone()
        }
    }

    /// Estimates the memory that this record uses once it is decoded.
    pub(super) fn cost_bytes(&self) -> usize {
        let lists = match (self.decoded.get(), RecordPeek::parse(&self.encoded)) {
            (None, Some(peek)) => peek.clock_bytes_max() + size_of::<Sibling>(),
            _ => size_of_val(self.record().clock.intervals()) + size_of_val(self.record().siblings()),
        };
        let siblings = self.decoded.get().map_or(&[][..], |record| record.siblings());
        let elements: usize = siblings.iter().filter_map(elements_of).map(|elements| elements.len()).sum();
        let lists = lists + elements * gramme_core::limits::ELEMENT_MEMORY_BYTES;
        size_of::<StoredRecord>() + lists + self.encoded.len() + OVERHEAD_BYTES
    }
}

/// Returns the approximate size of the elements of a record's large collections. Siblings share nearly all of them.
pub(crate) fn element_bytes(record: &Record) -> usize {
    record.large_collections().map(|elements| elements.bytes() as usize).max().unwrap_or(0)
}

/// The headers of the buffers of a decoded record, and rounding by the allocator.
const OVERHEAD_BYTES: usize = 144;

pub(crate) fn is_hint(row: &Bytes) -> bool {
    row.get(2) == Some(&crate::store::rows::KIND_HINT)
}

/// The lock on one row. Only its holder may change the row. Dropping it passes the lock to the next waiter.
pub(crate) struct RowLock {
    pub(super) store: Rc<Store>,
    pub(super) row: Bytes,
}

impl Drop for RowLock {
    fn drop(&mut self) {
        let next = {
            let mut state = self.store.state.borrow_mut();
            let next = state.locks.get_mut(&self.row).and_then(VecDeque::pop_front);
            if next.is_none() {
                state.locks.remove(&self.row);
            }
            next
        };
        if let Some(next) = next {
            // If the next task no longer waits, `send` fails and drops the new lock, which passes it to the task after
            // that one.
            let _ = next.send(RowLock { store: self.store.clone(), row: self.row.clone() });
        }
    }
}
