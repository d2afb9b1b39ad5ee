//! Reads the lengths and strings of a payload, within its budget.

use crate::Refusal::{self, Malformed};
use bytes::{Buf, Bytes};
use gramme_core::collection::{Edit, EditOp, Elements};
use gramme_core::limits::{COLLECTION_BYTES_MAX, COLLECTION_ELEMENTS_MAX, ELEMENT_MEMORY_BYTES};

/// How large a value may be.
#[derive(Clone, Copy)]
pub struct Limits {
    pub bytes_max: usize,
    /// For a large collection, whose elements take far more memory than bytes.
    pub memory_max: u64,
}

impl Limits {
    pub const NONE: Limits = Limits { bytes_max: usize::MAX, memory_max: u64::MAX };
    pub const COLLECTION: Limits = Limits { bytes_max: COLLECTION_BYTES_MAX as usize, ..Limits::NONE };
}

/// Bytes that are read from the front.
#[derive(Clone)]
pub(crate) struct Input(pub(crate) Bytes);

impl Input {
    pub(crate) fn take(&mut self, count: u64) -> Result<Bytes, Refusal> {
        usize::try_from(count)
            .ok()
            .filter(|&count| count <= self.0.len())
            .map(|count| self.0.split_to(count))
            .ok_or(Malformed)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Refusal> {
        let array = *self.0.first_chunk().ok_or(Malformed)?;
        self.0.advance(N);
        Ok(array)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Refusal> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a little-endian signed integer of `width` bytes.
    pub(crate) fn signed(&mut self, width: u8) -> Result<i64, Refusal> {
        let mut bytes = [0; 8];
        bytes[8 - usize::from(width)..].copy_from_slice(&self.take(width.into())?);
        Ok(i64::from_le_bytes(bytes) >> (64 - 8 * width))
    }
}

pub(crate) struct Source {
    pub(crate) input: Input,
    limits: Limits,
    /// How many bytes decompression has produced, and how many bytes and elements the value has so far.
    inflated: usize,
    stored: usize,
    elements: usize,
}

impl Source {
    pub(crate) fn new(bytes: Bytes, limits: Limits) -> Source {
        Source { input: Input(bytes), limits, inflated: 0, stored: 0, elements: 0 }
    }

    pub(crate) fn end(&self) -> Result<(), Refusal> {
        if self.input.0.is_empty() { Ok(()) } else { Err(Malformed) }
    }

    pub(crate) fn length(&mut self) -> Result<u64, Refusal> {
        match self.input.byte()? {
            first @ ..0x40 => Ok(first.into()),
            first @ 0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.input.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.input.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.input.array()?)),
            _ => Err(Malformed),
        }
    }

    pub(crate) fn time_ms(&mut self) -> Result<i64, Refusal> {
        self.input.signed(8)
    }

    pub(crate) fn string(&mut self) -> Result<Bytes, Refusal> {
        let Some(&encoding @ 0xc0..) = self.input.0.first() else {
            let length = self.length()?;
            return self.input.take(length);
        };
        self.input.byte()?;
        if encoding < 0xc3 {
            return Ok(self.input.signed(1 << (encoding & 3))?.to_string().into());
        }
        let (compressed, length) = (self.length()?, usize::try_from(self.length()?).unwrap_or(usize::MAX));
        let compressed = self.input.take(compressed).ok().filter(|_| encoding == 0xc3).ok_or(Malformed)?;
        self.inflated = self.inflated.saturating_add(length);
        self.check(self.inflated)?;
        decompress(&compressed, length).map(Bytes::from).ok_or(Malformed)
    }

    /// Refuses a size that exceeds the budget.
    pub(crate) fn check(&self, bytes: usize) -> Result<(), Refusal> {
        if bytes > self.limits.bytes_max || self.elements > COLLECTION_ELEMENTS_MAX {
            Err(Refusal::TooLarge(self.limits.bytes_max))
        } else {
            Ok(())
        }
    }

    /// Charges for an element.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), Refusal> {
        (self.stored, self.elements) = (self.stored + bytes + ELEMENT_BYTES, self.elements + 1);
        self.check(self.stored)
    }

    /// Adds an element that the collection must not have yet.
    pub(crate) fn add(&mut self, elements: &mut Elements, edit: Edit) -> Result<(), Refusal> {
        let EditOp::Value(value) = &edit.to else { return Err(Malformed) };
        self.charge(edit.name.len() + value.len())?;
        let before = elements.len();
        crate::put(elements, &edit);
        let memory = elements.bytes() + (elements.len() * ELEMENT_MEMORY_BYTES) as u64;
        if elements.is_large() && memory > self.limits.memory_max {
            return Err(Refusal::OutOfMemory);
        }
        if elements.len() > before { Ok(()) } else { Err(Malformed) }
    }
}

/// Decompresses LZF: runs of literal bytes, and references to earlier output.
fn decompress(mut compressed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(length.min(compressed.len().saturating_mul(LZF_RATIO_MAX)));
    while let Some(&control) = compressed.split_off_first() {
        let (mut run, low) = (usize::from(control >> 5), usize::from(control & 0x1f));
        if run == 0 {
            output.extend_from_slice(compressed.split_off(..=low)?);
        } else {
            if run == 7 {
                run += usize::from(*compressed.split_off_first()?);
            }
            let start =
                output.len().checked_sub((low << 8 | usize::from(*compressed.split_off_first()?)) + 1)?;
            (start..start + run + 2).for_each(|at| output.push(output[at]));
        }
        if output.len() > length {
            return None;
        }
    }
    (output.len() == length).then_some(output)
}

/// How much a payload can grow when it is decompressed: three bytes can stand for 264.
pub const LZF_RATIO_MAX: usize = 88;
/// What a collection counts for an element beyond its bytes.
const ELEMENT_BYTES: usize = 20;
