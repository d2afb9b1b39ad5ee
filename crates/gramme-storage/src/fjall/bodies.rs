//! Stores the bodies of large values in a value log, as WiscKey does. So compaction does not rewrite them, and a scan of outlines does not
//! read them. `docs/format/rows.md#the-value-log-of-fjall` has the byte tables.
//!
//! ```text
//! key                   the head of the packed value
//! ff fe 00, key         the locator of its body
//! ff fe 01, file, key   the same locator, so that the garbage collector can list the live bodies of a file
//! ```
//! Invariants: a key's three rows change in one batch, and a body is durable before that batch is written.
//!
//! fjall's own blob files are collected only by a compaction of all tables that refer to them, which has no bound on time or open files.

pub(super) mod collector;
pub(super) mod files;

use crate::engine::{Change, EngineError};
use crate::fjall::rows::{Rows, read_error};
use crate::packed::{Detail, Head};
use ::fjall::{OwnedWriteBatch, Readable, Snapshot};
use bytes::{Buf, BufMut, Bytes};
use std::panic::{AssertUnwindSafe, catch_unwind};
use xxhash_rust::xxh3::xxh3_64;

/// No caller uses this partition.
pub(super) const PARTITION: [u8; 2] = [0xff, 0xfe];
const BY_KEY: u8 = 0;
const BY_FILE: u8 = 1;
const LOCATOR_VERSION: u8 = 1;
const LOCATOR_BYTES: usize = 25;
/// A shorter body stays with its head.
const BYTES_MIN: usize = 2048;
const FILE_PREFIX_BYTES: usize = 11;
/// The body of a longer key stays with its head, since the key leaves no room for the prefix.
const KEY_BYTES_MAX: usize = u16::MAX as usize - FILE_PREFIX_BYTES;

/// Where a body is in the value log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Locator {
    file: u64,
    offset: u32,
    len: u32,
    checksum: u64,
}

impl Locator {
    fn encode(self) -> Vec<u8> {
        let mut bytes = vec![LOCATOR_VERSION];
        bytes.put_u64_le(self.file);
        bytes.put_u32_le(self.offset);
        bytes.put_u32_le(self.len);
        bytes.put_u64_le(self.checksum);
        bytes
    }

    fn decode(mut bytes: &[u8]) -> Result<Locator, EngineError> {
        if bytes.len() != LOCATOR_BYTES || bytes.get_u8() != LOCATOR_VERSION {
            return Err(EngineError::Corrupt("the locator of a large value is garbled".to_owned()));
        }
        let (file, offset, len) = (bytes.get_u64_le(), bytes.get_u32_le(), bytes.get_u32_le());
        Ok(Locator { file, offset, len, checksum: bytes.get_u64_le() })
    }
}

fn key_row(key: &[u8]) -> Vec<u8> {
    [&PARTITION[..], &[BY_KEY], key].concat()
}

fn file_row(file: u64, key: &[u8]) -> Vec<u8> {
    [&PARTITION[..], &[BY_FILE], &file.to_be_bytes(), key].concat()
}

/// Returns the head and the body of a change, if its body belongs in the value log.
pub(super) fn split(change: &Change) -> Option<(&[u8], &[u8])> {
    let Change::Set(key, value) = change else { return None };
    let is_large = |head: &Head| head.has_outline() && value.len() - head.len >= BYTES_MIN;
    let head = Head::parse(key, value).filter(|head| is_large(head) && key.len() <= KEY_BYTES_MAX)?;
    Some(value.split_at(head.len))
}

impl Rows {
    /// Returns the latest locator of a key's body, if it has one.
    pub(super) fn locator(&self, key: &[u8]) -> Result<Option<Locator>, EngineError> {
        if key.len() > KEY_BYTES_MAX {
            return Ok(None);
        }
        let stored = catch_panic(|| self.keyspace.get(key_row(key)).map_err(|e| read_error(&e)))?;
        stored.map(|stored| Locator::decode(&stored)).transpose()
    }

    /// Adds the rows to a batch that replace a key's locator.
    pub(super) fn replace_locator(
        &self,
        batch: &mut OwnedWriteBatch,
        key: &[u8],
        old: Option<Locator>,
        new: Option<Locator>,
    ) {
        // A batch may change a row only once.
        if let Some(old) = old.filter(|old| new.is_none_or(|new| new.file != old.file)) {
            batch.remove(&self.keyspace, file_row(old.file, key));
        }
        match new {
            Some(new) => {
                batch.insert(&self.keyspace, key_row(key), new.encode());
                batch.insert(&self.keyspace, file_row(new.file, key), new.encode());
            }
            None => batch.remove(&self.keyspace, key_row(key)),
        }
    }

    /// Lists the keys whose bodies are in a file, in the order of the file.
    fn bodies_in(&self, snapshot: &Snapshot, file: u64) -> Result<Vec<(Bytes, Locator)>, EngineError> {
        let mut bodies: Vec<(Bytes, Locator)> = catch_panic(|| {
            let rows = snapshot.prefix(&self.keyspace, file_row(file, &[]));
            rows.map(|row| {
                let (row, locator) = row.into_inner().map_err(|e| read_error(&e))?;
                Ok((Bytes::copy_from_slice(&row[FILE_PREFIX_BYTES..]), Locator::decode(&locator)?))
            })
            .collect()
        })?;
        bodies.sort_by_key(|(_, locator)| locator.offset);
        Ok(bodies)
    }

    /// Returns the value, or the outline, of a row that was read from this snapshot. The caller must have
    /// [pinned the files](files::ValueLog::pin) before it took the snapshot.
    pub(super) fn unpack(
        &self,
        snapshot: &Snapshot,
        key: &[u8],
        stored: Bytes,
        detail: Detail,
    ) -> Result<Bytes, EngineError> {
        let Some(head) = Head::parse(key, &stored) else { return Ok(stored) };
        if let Some(outline) = (detail == Detail::Outlines).then(|| head.outline(&stored)).flatten() {
            return Ok(outline);
        }
        if stored.len() > head.len {
            return head.expand(stored.slice(head.len..));
        }
        let locator = snapshot.get(&self.keyspace, key_row(key)).map_err(|e| read_error(&e))?;
        let locator = locator.ok_or_else(|| EngineError::Corrupt("a value has lost its body".to_owned()))?;
        let locator = Locator::decode(&locator)?;
        let body = self.value_log.read(locator)?;
        if xxh3_64(&body) != locator.checksum {
            return Err(self.value_log.corrupt(locator, "fails its checksum"));
        }
        head.expand(body.into())
    }
}

fn catch_panic<T>(read: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    let panicked = |_| Err(EngineError::Corrupt("the database panicked".to_owned()));
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(panicked)
}

#[cfg(test)]
mod tests;
