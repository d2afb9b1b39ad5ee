//! Shared code for the tests that feed corrupted input to parsers.

use gramme_core::codec::checksum32;
use gramme_damage::Samples;

/// Returns samples whose parser must not allocate much more than the input's size.
pub(crate) fn samples<'a>(valid: &'a [Vec<u8>], words: &'a [&'a [u8]]) -> Samples<'a> {
    let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_total;
    Samples { words, allocated, ..Samples::new(valid) }
}

/// Recomputes the trailing checksum.
pub(crate) fn reseal(bytes: &mut [u8]) {
    if let Some(body) = bytes.len().checked_sub(4) {
        let sum = checksum32(&bytes[..body]).to_le_bytes();
        bytes[body..].copy_from_slice(&sum);
    }
}
