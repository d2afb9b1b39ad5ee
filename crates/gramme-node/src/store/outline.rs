//! The *outline* of a record: the record without its values. An engine stores it beside a large record, so that listings, flushes and
//! anti-entropy need not read the values (`docs/format/rows.md#outlines`).

use super::rows::KIND_DATA;
use bytes::Bytes;
use gramme_core::codec::{Reader, Writer, decode_record, write_record};
use gramme_core::record::{Content, Record};

/// No record begins with this byte.
const VERSION: u8 = 0x81;

/// What a scan needs of the records that it reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    Values,
    /// An outline will do.
    Outlines,
}

impl Detail {
    pub(crate) fn values_if(is_needed: bool) -> Detail {
        if is_needed { Detail::Values } else { Detail::Outlines }
    }
}

/// Returns the outline of a row. Only records of strings have one: the state of a CRDT is in its value.
pub fn outline(row: &[u8], encoded: &Bytes) -> Option<Vec<u8>> {
    let record = (row.get(2) == Some(&KIND_DATA)).then(|| decode_record(encoded).ok())??;
    let omitted_bytes = omitted_bytes(&record)?;
    let mut w = Writer::new();
    w.u8(VERSION);
    w.varint(omitted_bytes);
    write_record(&mut w, &record.without_values());
    Some(w.into_vec())
}

/// Returns the size of a record's values, if it has an outline.
pub(super) fn omitted_bytes(record: &Record) -> Option<u64> {
    let bytes = record.siblings().iter().map(|sibling| match &sibling.content {
        Content::Value(value) => Some(value.len() as u64),
        Content::Tombstone => Some(0),
        Content::Elements(_) => None,
    });
    bytes.sum::<Option<u64>>().filter(|&bytes| bytes > 0 && !record.is_crdt())
}

/// Returns the encoded record in a row from a scan of outlines, and how many bytes of values it lacks: 0 unless the row is an outline.
pub(crate) fn open_outline(value: Bytes) -> (Bytes, u64) {
    let mut r = Reader::new(&value);
    match r.skip_if(VERSION).then(|| r.varint()) {
        Some(Ok(omitted_bytes)) => (value.slice(r.position()..), omitted_bytes),
        _ => (value, 0),
    }
}
