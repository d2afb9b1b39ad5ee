//! Tests the compressed blocks of connections between regions.

use crate::common::golden_names;
use bytes::BytesMut;
use gramme_wire::WireError;
use gramme_wire::block::{BLOCK_BYTES_MAX, BlockWriter, read_block};
use proptest::prelude::*;

fn written(bytes: &[u8], compresses: bool) -> Vec<u8> {
    let (mut writer, mut out) = (BlockWriter::new(compresses), Vec::new());
    bytes.chunks(BLOCK_BYTES_MAX).for_each(|chunk| writer.write(chunk, &mut out));
    out
}

/// Reads blocks that arrive in pieces of this size.
fn read(blocks: &[u8], piece_bytes: usize) -> Result<Vec<u8>, WireError> {
    let (mut input, mut stream) = (BytesMut::new(), BytesMut::new());
    for piece in blocks.chunks(piece_bytes) {
        input.extend_from_slice(piece);
        while read_block(&mut input, &mut stream)? {}
    }
    Ok(stream.to_vec())
}

fn carts(count: usize) -> Vec<u8> {
    (0..count).flat_map(|number| format!(r#"{{"user":{number},"items":["apple"]}}"#).into_bytes()).collect()
}

#[test]
fn the_golden_blocks_open() {
    // A newer compressor may choose other bytes for the same content.
    let current = [("plain", false), ("deflate", true)]
        .map(|(name, compresses)| (name.to_owned(), written(&carts(10), compresses)));
    for (name, block) in golden_names("blocks.txt", &current) {
        assert_eq!(read(&block, 1), Ok(carts(10)), "{name}");
    }
}

#[test]
fn text_shrinks_and_random_bytes_grow_only_by_the_headers() {
    let text = carts(10_000);
    assert!(written(&text, true).len() < text.len() / 4);
    assert_eq!(read(&written(&text, true), 1000), Ok(text));
    let hashes =
        (0..2 * BLOCK_BYTES_MAX as u64 / 8).map(|seed| xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()));
    let random: Vec<u8> = hashes.flat_map(u64::to_le_bytes).collect();
    assert_eq!(written(&random, true).len(), random.len() + 2 * 3);
    assert_eq!(read(&written(&random, true), 1000), Ok(random));
}

#[test]
fn a_block_that_expands_beyond_the_limit_is_refused() {
    let body = miniz_oxide::deflate::compress_to_vec(&vec![0; BLOCK_BYTES_MAX + 1], 1);
    let block = [&[2][..], &(body.len() as u16).to_le_bytes(), &body].concat();
    assert_eq!(read(&block, 100), Err(WireError::Checksum));
    assert_eq!(read(&[1, 255, 255], 3), Err(WireError::TooLarge(65_535)));
    assert_eq!(read(&[9, 0, 0], 3), Err(WireError::Version(9)));
}

proptest! {
    #[test]
    fn a_damaged_block_never_yields_more_than_the_limit(position: prop::sample::Index, flipped in 1..=255u8) {
        let mut block = written(&carts(500), true);
        let position = position.index(block.len());
        block[position] ^= flipped;
        let (mut input, mut stream) = (BytesMut::from(&block[..]), BytesMut::new());
        _ = read_block(&mut input, &mut stream);
        prop_assert!(stream.len() <= BLOCK_BYTES_MAX);
    }
}
