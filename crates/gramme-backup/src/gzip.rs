//! Compresses the files of a backup as a series of gzip members (RFC 1952), which `docs/format/backup.md` describes.
//!
//! As in BGZF, each member states its size in an extra field. Its contents are limited, and so is the memory of a reader.

use bytes::Bytes;
use crc::{CRC_32_ISO_HDLC, Crc, Table};
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use std::fmt::{self, Display};
use std::io::{self, Read};

/// Collects the contents of a file, and passes each finished member to an output.
#[derive(Default)]
pub(super) struct Encoder {
    pending: Vec<u8>,
    compressed_bytes: u64,
}

impl Encoder {
    pub(super) fn write<E>(
        &mut self,
        mut bytes: &[u8],
        mut output: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        while !bytes.is_empty() {
            if self.pending.len() == CONTENTS_BYTES_MAX {
                output(&self.take_member())?;
            }
            let (first, rest) = bytes.split_at(bytes.len().min(CONTENTS_BYTES_MAX - self.pending.len()));
            self.pending.extend_from_slice(first);
            bytes = rest;
        }
        Ok(())
    }

    /// Writes the last member, and returns the size of the compressed file.
    pub(super) fn finish<E>(mut self, output: impl FnOnce(&[u8]) -> Result<(), E>) -> Result<u64, E> {
        output(&self.take_member()).map(|()| self.compressed_bytes)
    }

    fn take_member(&mut self) -> Vec<u8> {
        let blocks = compress(&self.pending).unwrap_or_else(|| stored_blocks(&self.pending));
        let member = [&HEADER[..], &length_field(&blocks), &blocks, &trailer(&self.pending)].concat();
        self.pending.clear();
        self.compressed_bytes += member.len() as u64;
        member
    }
}

/// Returns DEFLATE blocks, unless they would save too little. A sample decides first, so that incompressible data costs little time.
fn compress(contents: &[u8]) -> Option<Vec<u8>> {
    let shrink = |bytes: &[u8]| {
        Some(compress_to_vec(bytes, LEVEL)).filter(|blocks| blocks.len() < bytes.len() - bytes.len() / 8)
    };
    if contents.len() > 2 * SAMPLE_SLICES * SAMPLE_SLICE_BYTES {
        let sections = contents.chunks_exact(contents.len() / SAMPLE_SLICES);
        shrink(&Vec::from_iter(sections.map(|section| &section[..SAMPLE_SLICE_BYTES])).concat())?;
    }
    shrink(contents)
}

/// Returns uncompressed DEFLATE blocks. The library's level 0 would still handle each byte by itself.
fn stored_blocks(mut contents: &[u8]) -> Vec<u8> {
    let mut blocks = Vec::with_capacity(contents.len() + STORED_OVERHEAD_BYTES_MAX);
    loop {
        let len = u16::try_from(contents.len()).unwrap_or(u16::MAX);
        let (block, rest) = contents.split_at(usize::from(len));
        blocks.push(u8::from(rest.is_empty()));
        blocks.extend([len.to_le_bytes(), (!len).to_le_bytes()].as_flattened());
        blocks.extend_from_slice(block);
        if rest.is_empty() {
            return blocks;
        }
        contents = rest;
    }
}

fn length_field(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len()).expect("a member is small").to_le_bytes()
}

fn trailer(contents: &[u8]) -> Vec<u8> {
    [CRC_32.checksum(contents).to_le_bytes(), length_field(contents)].concat()
}

/// Reads the contents of a file, and checks each member before it returns any of it. Its errors are the input's, or wrap a [`BadMember`].
pub(super) struct Decoder<R> {
    input: R,
    /// The offset of the next member in the input.
    at: u64,
    unread: Bytes,
}

impl<R: Read> Decoder<R> {
    pub(super) fn new(input: R) -> Decoder<R> {
        Decoder { input, at: 0, unread: Bytes::new() }
    }

    /// Returns the contents of the next member, or `None` at the end of the file.
    fn next_member(&mut self) -> io::Result<Option<Vec<u8>>> {
        let at = self.at;
        let bad = |problem| io::Error::other(BadMember { at, problem });
        let header = self.read_input(HEADER.len() + size_of::<u32>())?;
        if header.is_empty() {
            return Ok(None);
        }
        let len = header.strip_prefix(&HEADER[..]).and_then(|field| field.try_into().ok());
        let len = len.map(|field| u32::from_le_bytes(field) as usize).filter(|len| *len <= BLOCKS_BYTES_MAX);
        let len = len.ok_or_else(|| bad("does not have the header that Gramme writes"))?;
        let rest = self.read_input(len + TRAILER_BYTES)?;
        if rest.len() < len + TRAILER_BYTES {
            return Err(bad("is cut short"));
        }
        let contents = decompress_to_vec_with_limit(&rest[..len], CONTENTS_BYTES_MAX)
            .map_err(|_| bad("cannot be decompressed"))?;
        if rest[len..] != trailer(&contents) {
            return Err(bad("fails its checksum"));
        }
        Ok(Some(contents))
    }

    /// Reads `len` bytes, and fewer only at the end of the input.
    fn read_input(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len);
        self.at += self.input.by_ref().take(len as u64).read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread.is_empty() {
            let Some(contents) = self.next_member()? else { return Ok(0) };
            self.unread = contents.into();
        }
        let bytes = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

#[derive(Debug)]
pub(super) struct BadMember {
    at: u64,
    problem: &'static str,
}

impl Display for BadMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the gzip member at byte {} {}", self.at, self.problem)
    }
}

impl std::error::Error for BadMember {}

static CRC_32: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISO_HDLC);
/// A member's header, up to the value of its extra field.
const HEADER: [u8; 16] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 255, 8, 0, b'G', b'B', 4, 0];
const TRAILER_BYTES: usize = 8;
const CONTENTS_BYTES_MAX: usize = 256 << 10;
/// A member has at most five stored blocks, with a header of five bytes each.
const STORED_OVERHEAD_BYTES_MAX: usize = 25;
const BLOCKS_BYTES_MAX: usize = CONTENTS_BYTES_MAX + STORED_OVERHEAD_BYTES_MAX;
/// The fastest level.
const LEVEL: u8 = 1;
const SAMPLE_SLICES: usize = 4;
const SAMPLE_SLICE_BYTES: usize = 1 << 10;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use gramme_damage::Samples;

    pub(crate) fn encode(contents: &[u8]) -> Vec<u8> {
        let (mut encoder, mut file) = (Encoder::default(), Vec::new());
        for piece in contents.chunks(100_000) {
            encoder.write(piece, |member| io::Write::write_all(&mut file, member)).unwrap();
        }
        let bytes = encoder.finish(|member| io::Write::write_all(&mut file, member)).unwrap();
        assert_eq!(bytes, file.len() as u64);
        file
    }

    fn decode(file: &[u8]) -> Result<Vec<u8>, String> {
        let mut contents = Vec::new();
        Decoder::new(file).read_to_end(&mut contents).map_err(|error| error.to_string())?;
        Ok(contents)
    }

    pub(crate) fn noise(len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        fastrand::Rng::with_seed(1).fill(&mut bytes);
        bytes
    }

    fn text(len: usize) -> Vec<u8> {
        (0..).flat_map(|id| format!("{{\"id\":{id},\"state\":\"paid\"}}").into_bytes()).take(len).collect()
    }

    #[test]
    fn a_member_has_the_golden_bytes() {
        let golden = b"\x1f\x8b\x08\x04\0\0\0\0\0\xff\x08\0GB\x04\0\x0e\0\0\0\x01\x09\0\xf6\xff123456789\x26\x39\xf4\xcb\x09\0\0\0";
        assert_eq!(encode(b"123456789"), golden);
        assert_eq!(decode(golden).unwrap(), b"123456789");
    }

    #[test]
    fn text_shrinks_and_noise_is_stored_as_it_is() {
        let (text, noise) = (text(CONTENTS_BYTES_MAX), noise(CONTENTS_BYTES_MAX));
        let (compressed, stored) = (encode(&text), encode(&noise));
        assert!(compressed.len() < text.len() / 2, "{} bytes", compressed.len());
        assert_eq!(stored.len(), 20 + BLOCKS_BYTES_MAX + TRAILER_BYTES);
        assert!(
            encode(&[&noise[..], &text].concat()) == [stored, compressed].concat(),
            "each member decides"
        );
    }

    #[test]
    fn files_that_end_around_the_limits_of_blocks_and_members_read_back() {
        let sources = [text(CONTENTS_BYTES_MAX + 1), noise(CONTENTS_BYTES_MAX + 1)];
        for len in [0, 1, 8193, 65_535, 65_536, CONTENTS_BYTES_MAX, CONTENTS_BYTES_MAX + 1] {
            for source in &sources {
                assert!(decode(&encode(&source[..len])).unwrap() == source[..len], "{len} bytes");
            }
        }
    }

    #[test]
    fn a_bad_member_is_named_by_its_offset() {
        let intact = encode(b"123456789");
        let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat();
        let too_much = vec![0; CONTENTS_BYTES_MAX + 1000];
        let bomb = compress_to_vec(&too_much, LEVEL);
        for (member, problem) in [
            (flipped(0), "does not have the header that Gramme writes"),
            (flipped(19), "does not have the header that Gramme writes"),
            (flipped(21), "cannot be decompressed"),
            (flipped(25), "fails its checksum"),
            (intact[..41].to_vec(), "is cut short"),
            (
                [&HEADER[..], &length_field(&bomb), &bomb, &trailer(&too_much)].concat(),
                "cannot be decompressed",
            ),
        ] {
            let refusal = decode(&[&intact[..], &member].concat()).unwrap_err();
            assert_eq!(refusal, format!("the gzip member at byte 42 {problem}"));
        }
    }

    #[test]
    fn damaged_members_are_refused_or_read() {
        let valid = [encode(&text(300)), encode(&noise(30))];
        Samples::new(&valid).damage(|input| decode(input).is_ok());
    }
}
