//! Values in Redis's binary format: the payloads of DUMP and RESTORE, and RDB files (`docs/format/rdb.md`).
//!
//! Payloads come from clients. So the parser trusts no length, and charges all that it decodes to a budget.
#![forbid(unsafe_code)]

mod dialect;
mod file;
mod packed;
mod read;
mod source;
mod streams;
#[cfg(test)]
mod tests;
mod write;

pub use dialect::Dialect;
pub use file::FileWriter;
pub use file::reader::{FileKey, FileReader};
pub use file::scanner::FileError;
pub use source::{LZF_RATIO_MAX, Limits};
pub use streams::entries as stream_entries;

use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Table};
use gramme_core::collection::{Edit, Elements, Kind};
use gramme_core::{Content, Dot, Stamp};
use source::Source;
use std::fmt;
use std::sync::Arc;

/// Why a payload cannot be restored. The first two read as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    Checksum,
    Malformed,
    /// The value has a type that Gramme lacks, or an encoding that it does not know.
    UnknownType(u8),
    /// The value has more than this many bytes, or too many elements.
    TooLarge(usize),
    /// The collection would take more than [`Limits::memory_max`].
    OutOfMemory,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::Checksum => f.write_str("DUMP payload version or checksum are wrong"),
            Refusal::Malformed => f.write_str("Bad data format"),
            Refusal::UnknownType(tag) => write!(
                f,
                "the payload has the RDB type {tag}: Gramme restores only strings, hashes, sets, sorted sets, lists and streams"
            ),
            Refusal::TooLarge(bytes_max) => write!(
                f,
                "the payload holds more than {} MiB or {} elements: split the key",
                bytes_max >> 20,
                gramme_core::limits::COLLECTION_ELEMENTS_MAX
            ),
            Refusal::OutOfMemory => f.write_str("the collection would take too much memory"),
        }
    }
}

/// Returns the reply to DUMP. It has the oldest version that can hold the value, so that older servers restore it too.
pub fn dump(content: &Content) -> Bytes {
    dump_in(Dialect::default(), content)
}

/// Like [`dump`], for a particular server.
pub fn dump_in(dialect: Dialect, content: &Content) -> Bytes {
    let (tag, version) = write::type_and_version(content, dialect);
    let mut payload = vec![tag];
    write::value(&mut payload, content, dialect);
    payload.extend(version.to_le_bytes());
    payload.extend(CRC.checksum(&payload).to_le_bytes());
    payload.into()
}

/// Parses the payload of RESTORE, unless it exceeds a limit. Fields that have expired by `now_ms` are left out, and a hash
/// without any others is a tombstone.
pub fn restore(payload: &Bytes, limits: Limits, now_ms: u64) -> Result<Content, Refusal> {
    let (checked, sum) = payload.split_last_chunk::<8>().ok_or(Refusal::Checksum)?;
    let (body, version) = checked.split_last_chunk::<2>().ok_or(Refusal::Checksum)?;
    if CRC.checksum(checked).to_le_bytes() != *sum {
        return Err(Refusal::Checksum);
    }
    let mut source = Source::new(payload.slice_ref(body), limits);
    let tag = source.input.byte()?;
    let content = read::value(&mut source, tag, u16::from_le_bytes(*version), now_ms)?;
    source.end().map(|()| content)
}

/// Returns the collection that a list of values and TTLs makes.
pub fn collection<'e>(kind: Kind, edits: impl IntoIterator<Item = &'e Edit>) -> Content {
    let mut elements = Elements::new(kind);
    edits.into_iter().for_each(|edit| put(&mut elements, edit));
    Content::Elements(Arc::new(elements))
}

fn put(elements: &mut Elements, edit: &Edit) {
    // A field's TTL has the stamp 0, and must come before its value.
    elements.edit(edit, Dot::default(), Stamp(1), None).expect("only an increment can fail");
}

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The RDB version of Valkey 9, which gives its own meanings to the types above 21.
const VALKEY_VERSION: u16 = 80;

/// The first byte of a value.
mod tag {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const ZSET_TEXT: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const ZSET: u8 = 5;
    pub(crate) const MODULE: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const ZSET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const QUICKLIST: u8 = 14;
    pub(crate) const STREAM_1: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const ZSET_LISTPACK: u8 = 17;
    pub(crate) const QUICKLIST_2: u8 = 18;
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    pub(crate) const STREAM_3: u8 = 21;
    pub(crate) const VALKEY_HASH_TTLS: u8 = 22;
    pub(crate) const HASH_TTLS_PRERELEASE: u8 = 22;
    pub(crate) const HASH_LISTPACK_TTLS_PRERELEASE: u8 = 23;
    pub(crate) const HASH_TTLS: u8 = 24;
    pub(crate) const HASH_LISTPACK_TTLS: u8 = 25;
    pub(crate) const STREAM_4: u8 = 26;
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
}
