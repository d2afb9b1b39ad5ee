//! Stores the bodies of large values apart from their outlines, so that a scan of outlines reads no block with a body.
//!
//! ```text
//! ff fe 00, key   the length of the body, u32 little-endian: a small row that tells the writer whether there is a body to remove
//! ff fe 01, key   the body
//! key             the head of the packed value
//! ```
//! Invariant: all three rows change in one batch.

use crate::engine::{Change, EngineError};
use crate::fjall::rows::{Rows, read_error};
use crate::packed::{Detail, Head};
use ::fjall::{OwnedWriteBatch, Readable, Snapshot};
use bytes::Bytes;

/// No caller uses this partition.
pub(super) const PARTITION: [u8; 2] = [0xff, 0xfe];
const LENGTH: u8 = 0;
const BODY: u8 = 1;
/// A shorter body stays with its head.
const BYTES_MIN: usize = 2048;
/// So does that of a key which leaves no room for the prefix.
const KEY_BYTES_MAX: usize = u16::MAX as usize - 3;

fn row(kind: u8, key: &[u8]) -> Vec<u8> {
    [&PARTITION[..], &[kind], key].concat()
}

impl Rows {
    pub(super) fn may_have_bodies(&self) -> bool {
        self.keyspace.prefix(row(LENGTH, &[])).next().is_some()
    }

    /// Adds a change to a batch if its body is stored apart, and returns whether it is.
    pub(super) fn insert_apart(&self, batch: &mut OwnedWriteBatch, change: &Change) -> bool {
        let Change::Set(key, value) = change else { return false };
        let is_large = |head: &Head| head.has_outline() && value.len() - head.len >= BYTES_MIN;
        let fits = key.len() <= KEY_BYTES_MAX;
        let Some(head) = Head::parse(key, value).filter(|head| is_large(head) && fits) else { return false };
        batch.insert(&self.keyspace, key.clone(), &value[..head.len]);
        batch.insert(&self.keyspace, row(LENGTH, key), ((value.len() - head.len) as u32).to_le_bytes());
        batch.insert(&self.keyspace, row(BODY, key), value.slice(head.len..));
        true
    }

    /// Adds the removal of a key's body to a batch, if it may have one. Returns the body's length.
    pub(super) fn remove_body(&self, batch: &mut OwnedWriteBatch, key: &[u8]) -> u64 {
        if key.len() > KEY_BYTES_MAX {
            return 0;
        }
        let length_row = row(LENGTH, key);
        let read = std::panic::AssertUnwindSafe(|| self.keyspace.get(&length_row));
        let length = match std::panic::catch_unwind(read) {
            Ok(Ok(None)) => return 0,
            Ok(Ok(Some(length))) => length.first_chunk().map_or(0, |length| u32::from_le_bytes(*length)),
            // Damage must not stop the write that repairs it.
            _ => 0,
        };
        batch.remove(&self.keyspace, length_row);
        batch.remove(&self.keyspace, row(BODY, key));
        length.into()
    }

    /// Returns the value, or the outline, of a row that was read from this snapshot.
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
        let body = snapshot.get(&self.keyspace, row(BODY, key)).map_err(|e| read_error(&e))?;
        head.expand(body.ok_or_else(|| EngineError::Corrupt("a value has lost its body".to_owned()))?.into())
    }
}
