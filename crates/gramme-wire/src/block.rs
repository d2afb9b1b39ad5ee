//! Compresses the stream of frames on a connection between regions (`docs/format/region.md#blocks`). Each block is compressed alone, so
//! neither side keeps any state for a connection. The frames inside have their own checksums.

use crate::frame::WireError;
use bytes::{Buf, BytesMut};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;

/// The most bytes of the stream that one block holds. Small, since compressing a block pauses its shard.
pub const BLOCK_BYTES_MAX: usize = 32 << 10;

/// A block without content, which serves as a heartbeat.
pub const EMPTY_BLOCK: [u8; HEADER_BYTES] = [PLAIN, 0, 0];

/// Writes blocks, and compresses those for which it pays.
#[derive(Debug)]
pub struct BlockWriter {
    compresses: bool,
    /// How many more blocks go uncompressed, because an earlier one did not shrink.
    skipped: u32,
}

impl BlockWriter {
    pub fn new(compresses: bool) -> BlockWriter {
        BlockWriter { compresses, skipped: 0 }
    }

    /// Appends one block with these bytes to `out`.
    pub fn write(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        assert!(bytes.len() <= BLOCK_BYTES_MAX, "the bytes fit a block");
        let compressed = self.compress(bytes);
        let (method, body) = compressed.as_deref().map_or((PLAIN, bytes), |body| (DEFLATE, body));
        out.push(method);
        out.extend_from_slice(&(body.len() as u16).to_le_bytes());
        out.extend_from_slice(body);
    }

    fn compress(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        if !self.compresses || bytes.len() < COMPRESSED_BYTES_MIN {
            return None;
        }
        if self.skipped > 0 {
            self.skipped -= 1;
            return None;
        }
        let compressed = compress_to_vec(bytes, FASTEST);
        if compressed.len() > bytes.len() / 8 * 7 {
            self.skipped = SKIPPED_BLOCKS;
            return None;
        }
        Some(compressed)
    }
}

/// Moves the content of the first block of `input` to the end of `stream`. Returns `false` if that block is not complete yet.
pub fn read_block(input: &mut BytesMut, stream: &mut BytesMut) -> Result<bool, WireError> {
    let &[method, low, high, ref rest @ ..] = &input[..] else { return Ok(false) };
    let length = usize::from(u16::from_le_bytes([low, high]));
    match (method, rest.get(..length)) {
        (PLAIN | DEFLATE, _) if length > BLOCK_BYTES_MAX => return Err(WireError::TooLarge(length as u64)),
        (PLAIN | DEFLATE, None) => return Ok(false),
        (PLAIN, Some(body)) => stream.extend_from_slice(body),
        (DEFLATE, Some(body)) => stream.extend_from_slice(
            &decompress_to_vec_with_limit(body, BLOCK_BYTES_MAX).map_err(|_| WireError::Checksum)?,
        ),
        (other, _) => return Err(WireError::Version(other)),
    }
    input.advance(HEADER_BYTES + length);
    Ok(true)
}

const HEADER_BYTES: usize = 3;
const PLAIN: u8 = 1;
const DEFLATE: u8 = 2;
const FASTEST: u8 = 1;
/// A shorter block would save too little.
const COMPRESSED_BYTES_MIN: usize = 256;
/// Values that are already compressed or encrypted cost one attempt in this many blocks.
const SKIPPED_BLOCKS: u32 = 15;
