//! Reads the parts that several messages have in common. Values are slices of the frame.

use crate::frame::WireError;
use crate::message::{Acks, Generation};
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::codec::{BadBytes, Reader};
use gramme_core::frontier::{Frontier, read_frontier};
use gramme_core::seen::{Seen, read_seen};
/// A reader together with its buffer, so that values can be slices of that buffer.
pub(super) struct Source<'a> {
    pub(super) r: Reader<'a>,
    pub(super) buffer: &'a Bytes,
}

impl Source<'_> {
    pub(super) fn u16(&mut self) -> Result<u16, BadBytes> {
        Ok(u16::from_le_bytes([self.r.u8()?, self.r.u8()?]))
    }

    pub(super) fn flag(&mut self) -> Result<bool, BadBytes> {
        self.r.flag()
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes, BadBytes> {
        self.r.bytes_of(self.buffer)
    }

    /// Reads a four-byte length, and runs `read` on that many bytes.
    pub(super) fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Source<'_>) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        let len = self.r.u32()? as usize;
        let buffer = &self.buffer.slice_ref(self.r.raw(len)?);
        read(&mut Source { r: Reader::new(buffer), buffer })
    }

    /// Reads a count of at most `max`, and that many items. It preallocates them, so `max` must be small.
    pub(super) fn list<T>(
        &mut self,
        max: usize,
        mut read: impl FnMut(&mut Self) -> Result<T, WireError>,
    ) -> Result<Vec<T>, WireError> {
        let count = self.r.count(max)?;
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(read(self)?);
        }
        Ok(items)
    }

    pub(super) fn key(&mut self) -> Result<Key, WireError> {
        Ok(Key::from_joined(self.r.slice()?)?)
    }

    /// Reads whether a replica is complete. The flag is inverted on the wire: 0 means complete.
    pub(super) fn complete(&mut self) -> Result<bool, BadBytes> {
        self.flag().map(|incomplete| !incomplete)
    }

    pub(super) fn frontier(&mut self) -> Result<Frontier, BadBytes> {
        read_frontier(&mut self.r)
    }

    pub(super) fn seen(&mut self) -> Result<Seen, BadBytes> {
        read_seen(&mut self.r)
    }

    pub(super) fn generation(&mut self) -> Result<Generation, BadBytes> {
        Ok(Generation { number: self.r.u64()?, complete: self.complete()? })
    }

    /// Reads the generation in a digest or in its reply, and whether that home awaits a handoff.
    pub(super) fn reported_generation(&mut self) -> Result<(Generation, bool), BadBytes> {
        match (self.r.u64()?, self.r.u8()?) {
            (number, flags @ 0..4) => Ok((Generation { number, complete: flags & 1 == 0 }, flags & 2 != 0)),
            _ => Err(BadBytes::Malformed),
        }
    }

    pub(super) fn acks(&mut self) -> Result<Acks, BadBytes> {
        Ok(Acks { homes: self.r.u8()?, fallbacks: self.r.u8()? })
    }
}
