//! The input of the decoder. Values are slices of the frame.

use crate::frame::WireError;
use bytes::Bytes;
use gramme_core::codec::{BadBytes, Reader};

/// A reader together with its buffer, so that values can be slices of that buffer.
pub(super) struct Source<'a> {
    pub(super) r: Reader<'a>,
    pub(super) buffer: &'a Bytes,
}

impl Source<'_> {
    pub(super) fn u16(&mut self) -> Result<u16, BadBytes> {
        Ok(u16::from_le_bytes([self.r.u8()?, self.r.u8()?]))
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
}
