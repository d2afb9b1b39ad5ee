//! Packs large values: compresses them, and puts their outline in front (`docs/format/rows.md#packed-rows`).
//!
//! ```text
//!  0  2  ff 01
//!  2  2  length of the outline, which may be 0
//!  4  4  length of the value
//!  8  4  XXH3-64, low half, of the outline, seeded with that of the key, seeded with bytes 0 to 7
//! 12     the outline
//!        the body: the value itself if it has that length, or else one LZ4 block
//! ```
//! Numbers are little-endian. Anything else is a value as it was written. The checksum lets a scan trust an outline without its body.

use crate::engine::{Batch, Change, EngineError, Outliner};
use bytes::Bytes;
use lz4_flex::block::{compress_into, decompress_into, get_maximum_output_size};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const MAGIC: [u8; 2] = [0xff, 1];
const HEADER_BYTES: usize = 12;
/// A longer outline is left out.
const OUTLINE_BYTES_MAX: usize = 1012;
pub(crate) const HEAD_BYTES_MAX: usize = HEADER_BYTES + OUTLINE_BYTES_MAX;
/// Shorter values hardly shrink, since they are mostly a record's clock and ids.
const COMPRESSED_FROM: usize = 384;
/// Reading a shorter value takes no longer than reading its outline.
pub(crate) const OUTLINED_FROM: usize = 4096;
/// No LZ4 block expands more.
const RATIO_MAX: usize = 255;

/// What a scan returns for the rows that have an outline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    Values,
    Outlines,
}

pub(crate) struct Packer {
    outliner: Outliner,
    buffer: Vec<u8>,
}

impl Packer {
    pub(crate) fn new(outliner: Outliner) -> Packer {
        Packer { outliner, buffer: Vec::new() }
    }

    pub(crate) fn pack_all(&mut self, batch: &mut Batch) {
        for change in &mut batch.changes {
            if let Change::Set(key, value) = change
                && let Some(packed) = self.pack(key, value)
            {
                *value = packed;
            }
        }
        if self.buffer.len() > 1 << 20 {
            self.buffer = Vec::new();
        }
    }

    /// Returns `None` if the value is best stored as it is.
    fn pack(&mut self, key: &[u8], value: &Bytes) -> Option<Bytes> {
        if value.len() < COMPRESSED_FROM {
            return None;
        }
        let outline = (value.len() >= OUTLINED_FROM).then(|| (self.outliner)(key, value)).flatten();
        let outline = outline.filter(|outline| outline.len() <= OUTLINE_BYTES_MAX).unwrap_or_default();
        self.buffer.resize(self.buffer.len().max(get_maximum_output_size(value.len())), 0);
        let compressed = compress_into(value, &mut self.buffer).expect("the buffer fits any block");
        let body = match compressed <= value.len() / 8 * 7 {
            true => &self.buffer[..compressed],
            false if outline.is_empty() => return None,
            false => &value[..],
        };
        let mut packed = Vec::with_capacity(HEADER_BYTES + outline.len() + body.len());
        packed.extend_from_slice(&MAGIC);
        packed.extend_from_slice(&(outline.len() as u16).to_le_bytes());
        packed.extend_from_slice(&(value.len() as u32).to_le_bytes());
        packed.extend_from_slice(&checksum(key, *packed.first_chunk()?, &outline));
        packed.extend_from_slice(&outline);
        packed.extend_from_slice(body);
        Some(packed.into())
    }
}

fn checksum(key: &[u8], lengths: [u8; 8], outline: &[u8]) -> [u8; 4] {
    (xxh3_64_with_seed(outline, xxh3_64_with_seed(key, u64::from_le_bytes(lengths))) as u32).to_le_bytes()
}

/// The start of a packed value, up to its body.
#[derive(Clone, Copy)]
pub(crate) struct Head {
    pub(crate) len: usize,
    value_len: usize,
}

impl Head {
    /// Returns `None` if the stored bytes are not packed. They may lack the body.
    pub(crate) fn parse(key: &[u8], stored: &[u8]) -> Option<Head> {
        let (lengths, rest) = stored.split_first_chunk::<8>().filter(|_| stored.starts_with(&MAGIC))?;
        let (sum, rest) = rest.split_first_chunk::<4>()?;
        let outline = rest.get(..usize::from(u16::from_le_bytes([lengths[2], lengths[3]])))?;
        let value_len = u32::from_le_bytes(*lengths.last_chunk()?) as usize;
        (*sum == checksum(key, *lengths, outline))
            .then_some(Head { len: HEADER_BYTES + outline.len(), value_len })
    }

    pub(crate) fn has_outline(self) -> bool {
        self.len > HEADER_BYTES
    }

    /// Returns a copy of the outline, which must not keep the body in memory.
    pub(crate) fn outline(self, stored: &[u8]) -> Option<Bytes> {
        self.has_outline().then(|| Bytes::copy_from_slice(&stored[HEADER_BYTES..self.len]))
    }

    pub(crate) fn expand(self, body: Bytes) -> Result<Bytes, EngineError> {
        if body.len() == self.value_len {
            return Ok(body);
        }
        let mut value = vec![0; self.value_len.min(RATIO_MAX * body.len())];
        match decompress_into(&body, &mut value) {
            Ok(len) if len == self.value_len => Ok(value.into()),
            _ => Err(EngineError::Corrupt(format!("a compressed value of {} bytes", self.value_len))),
        }
    }
}

/// Fails if a value is longer than `bytes_max` once it is unpacked. It is stored in `stored_len` bytes, which begin with `start`.
pub(crate) fn check_len(
    key: &[u8],
    start: &[u8],
    stored_len: usize,
    bytes_max: usize,
) -> Result<(), EngineError> {
    let len = Head::parse(key, start).map_or(stored_len, |head| head.value_len);
    if len <= bytes_max { Ok(()) } else { Err(EngineError::TooLarge(len)) }
}

/// Returns the value that was written.
pub(crate) fn unpack(key: &[u8], stored: Bytes) -> Result<Bytes, EngineError> {
    match Head::parse(key, &stored) {
        Some(head) => head.expand(stored.slice(head.len..)),
        None => Ok(stored),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;

    const KEY: &[u8] = b"\0\x01k";

    fn pack(value: &[u8]) -> Option<Bytes> {
        Packer::new(|_, value| Some(value[..2].to_vec())).pack(KEY, &Bytes::copy_from_slice(value))
    }

    fn noise(len: usize) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(1);
        std::iter::repeat_with(|| random.u8(..)).take(len).collect()
    }

    #[test]
    fn only_values_that_shrink_or_have_an_outline_are_packed() {
        assert_eq!((pack(&[7; 383]), pack(&noise(4095))), (None, None));
        for (value, len_max) in [(vec![7; 384], 40), (vec![7; 1 << 20], 4200), (noise(4096), 4110)] {
            let packed = pack(&value).unwrap();
            let outline = Head::parse(KEY, &packed).unwrap().outline(&packed);
            assert_eq!(outline.as_deref(), (value.len() >= 4096).then_some(&value[..2]));
            assert!(packed.len() <= len_max, "{} bytes", packed.len());
            assert_eq!(unpack(KEY, packed).unwrap(), value);
        }
    }

    #[test]
    fn the_golden_packed_row_is_read() {
        let golden = include_bytes!("../tests/golden/packed-1");
        assert_eq!(unpack(KEY, Bytes::from_static(golden)).unwrap(), b"ab".repeat(2048));
        assert_eq!(Head::parse(KEY, golden).unwrap().outline(golden).unwrap(), b"ab"[..]);
    }

    #[test]
    fn a_value_that_only_begins_like_a_packed_one_stays_as_it_is() {
        let packed = pack(&[7; 5000]).unwrap();
        assert_eq!(unpack(b"\0\x01other", packed.clone()).unwrap(), packed);
    }

    #[test]
    fn a_body_that_is_cut_short_is_damage() {
        let packed = pack(&[7; 5000]).unwrap();
        for len in HEADER_BYTES + 2..packed.len() {
            assert!(matches!(unpack(KEY, packed.slice(..len)), Err(EngineError::Corrupt(_))), "{len}");
        }
    }
}
