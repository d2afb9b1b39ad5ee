//! The entries of a stream. Each entry is an element: its name is the entry's id, encoded so that names sort like ids, and its value holds
//! the fields and values. The element with the empty name is the stream's [`Header`]. The elements of [`super::groups`] sort between the
//! header and the first entry.

use super::{Edit, EditOp, Elements};
use crate::codec::{BadBytes, Reader, Writer};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt;

/// An entry's id: its time in milliseconds since 1970, and its sequence number within that millisecond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    pub ms: u64,
    pub number: u64,
}

impl Id {
    pub const ZERO: Id = Id { ms: 0, number: 0 };
    pub const MAX: Id = Id { ms: u64::MAX, number: u64::MAX };

    pub fn next(self) -> Option<Id> {
        match self.number.checked_add(1) {
            Some(number) => Some(Id { number, ..self }),
            None => Some(Id { ms: self.ms.checked_add(1)?, number: 0 }),
        }
    }

    pub fn previous(self) -> Option<Id> {
        match self.number.checked_sub(1) {
            Some(number) => Some(Id { number, ..self }),
            None => Some(Id { ms: self.ms.checked_sub(1)?, number: u64::MAX }),
        }
    }

    /// Returns the entry's element name: 16 bytes that sort like the ids.
    pub fn name(self) -> Bytes {
        Bytes::copy_from_slice(&(u128::from(self.ms) << 64 | u128::from(self.number)).to_be_bytes())
    }

    /// Returns the id of the entry with this name, or `None` if the element is not an entry.
    pub fn from_name(name: &[u8]) -> Option<Id> {
        let bits = u128::from_be_bytes(name.try_into().ok()?);
        Some(Id { ms: (bits >> 64) as u64, number: bits as u64 })
    }

    pub(super) fn write(self, w: &mut Writer) {
        w.varint(self.ms);
        w.varint(self.number);
    }

    pub(super) fn read(r: &mut Reader<'_>) -> Result<Id, BadBytes> {
        Ok(Id { ms: r.varint()?, number: r.varint()? })
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.number)
    }
}

/// The name of the header.
pub const HEADER_NAME: Bytes = Bytes::new();

/// What a stream remembers about removed entries. Adding an entry does not change the stored header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The last id that the stream has assigned. It is never reused.
    pub last_id: Id,
    /// The highest id that XDEL has deleted.
    pub max_deleted: Id,
    /// How many entries were deleted or trimmed.
    pub removed: u64,
}

impl Header {
    pub fn read(stream: &Elements) -> Header {
        let stored = stream.get(&HEADER_NAME).map_or_else(Header::default, |value| Header::decode(&value));
        let newest = stream.len().checked_sub(1).and_then(|last| Id::from_name(&stream.at(last)?.0));
        Header { last_id: stored.last_id.max(newest.unwrap_or_default()), ..stored }
    }

    /// Returns the edit that stores the header. When the write is applied, each field keeps the higher of its old and new values.
    pub fn put(&self) -> Edit {
        Edit { name: HEADER_NAME, to: EditOp::Value(self.encode()) }
    }

    /// Returns the edits that overwrite the header with a client's values, even if those are lower.
    pub fn reset(&self) -> [Edit; 2] {
        [Edit { name: HEADER_NAME, to: EditOp::Remove }, self.put()]
    }

    pub fn has_counters(&self) -> bool {
        self.max_deleted != Id::ZERO || self.removed > 0
    }

    pub(super) fn join(self, other: Header) -> Header {
        Header {
            last_id: self.last_id.max(other.last_id),
            max_deleted: self.max_deleted.max(other.max_deleted),
            removed: self.removed.max(other.removed),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut w = Writer::new();
        w.raw(&self.last_id.name());
        if self.has_counters() {
            self.max_deleted.write(&mut w);
            w.varint(self.removed);
        }
        w.into_bytes()
    }

    pub(super) fn decode(value: &[u8]) -> Header {
        let mut r = Reader::new(value);
        let last_id = r.raw(size_of::<u128>()).ok().and_then(Id::from_name).unwrap_or_default();
        let max_deleted = Id::read(&mut r).unwrap_or_default();
        Header { last_id, max_deleted, removed: r.varint().unwrap_or_default() }
    }
}

/// Returns the last id that a stream has assigned.
pub fn last_id(stream: &Elements) -> Id {
    Header::read(stream).last_id
}

/// Returns the position among the elements of the first entry with this id or a higher one. `None` is beyond all ids.
pub fn position(stream: &Elements, id: Option<Id>) -> usize {
    id.map_or(stream.len(), |id| stream.position(&id.max(Id { ms: 0, number: 1 }).name()))
}

/// Returns how many entries a stream has.
pub fn count(stream: &Elements) -> usize {
    stream.len() - position(stream, Some(Id::ZERO))
}

/// Returns how many entries were ever added to a stream.
pub fn added(stream: &Elements) -> u64 {
    Header::read(stream).removed.saturating_add(count(stream) as u64)
}

/// Returns the ids of the entries after an id.
pub fn ids_after(stream: &Elements, id: Id) -> impl Iterator<Item = Id> {
    stream.versions_from(position(stream, id.next())).filter_map(|(name, _)| Id::from_name(name))
}

/// Encodes an entry's value from alternating fields and values.
pub fn value_of(fields: &[Bytes]) -> Bytes {
    let mut w = Writer::with_capacity(fields.iter().map(|field| field.len() + 2).sum());
    fields.iter().for_each(|field| w.slice(field));
    w.into_bytes()
}

/// Reads [`value_of`] back.
pub fn fields_of(value: &Bytes) -> Result<Vec<Bytes>, BadBytes> {
    let (mut r, mut fields) = (Reader::new(value), Vec::new());
    while r.remaining() > 0 {
        fields.push(r.bytes_of(value)?);
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_follow_each_other_and_so_do_their_names() {
        let id = |ms, number| Id { ms, number };
        for (one, next) in
            [(id(0, 0), id(0, 1)), (id(5, u64::MAX), id(6, 0)), (id(1 << 40, 255), id(1 << 40, 256))]
        {
            assert_eq!((one.next(), next.previous()), (Some(next), Some(one)));
            assert!(one.name() < next.name());
            assert_eq!(Id::from_name(&next.name()), Some(next));
        }
        assert_eq!((Id::MAX.next(), id(0, 0).previous(), Id::from_name(b"")), (None, None, None));
    }

    #[test]
    fn an_entry_keeps_its_fields() {
        let fields = ["name", "", "ann", "a longer value"].map(|text| Bytes::from_static(text.as_bytes()));
        let value = value_of(&fields);
        assert_eq!(fields_of(&value).as_deref(), Ok(&fields[..]));
        assert!(fields_of(&value.slice(..value.len() - 1)).is_err());
    }
}
