//! The key type of the engines' indexes, which is ordered bytewise.
//!
//! Short keys are stored inline in the tree, so a search compares whole words and follows no pointer per key.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Key {
    /// The length, and the bytes padded with zeros.
    Short(u8, [u8; SHORT_BYTES]),
    Long(Box<[u8]>),
}

/// With its length and the enum's tag, a short key takes 40 bytes.
const SHORT_BYTES: usize = 38;

/// Estimates the memory that keys of this total size take outside an index.
pub(crate) fn heap_bytes(keys: u64, bytes: u64) -> u64 {
    if bytes > keys * SHORT_BYTES as u64 { bytes } else { 0 }
}

impl Key {
    pub(crate) fn new(key: &[u8]) -> Key {
        if key.len() > SHORT_BYTES {
            return Key::Long(key.into());
        }
        let mut bytes = [0; SHORT_BYTES];
        bytes[..key.len()].copy_from_slice(key);
        Key::Short(key.len() as u8, bytes)
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        match self {
            Key::Short(len, bytes) => &bytes[..usize::from(*len)],
            Key::Long(bytes) => bytes,
        }
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        self.as_slice()
    }
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_slice().hash(state);
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        match (self, other) {
            // If the padded bytes are equal, the shorter key is smaller.
            (Key::Short(len, bytes), Key::Short(other_len, other)) => {
                let differing =
                    WORD_STARTS.into_iter().find(|&start| word(bytes, start) != word(other, start));
                differing
                    .map_or_else(|| len.cmp(other_len), |start| word(bytes, start).cmp(&word(other, start)))
            }
            _ => self.as_slice().cmp(other.as_slice()),
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The last two words overlap, which is harmless.
const WORD_STARTS: [usize; 5] = [0, 8, 16, 24, SHORT_BYTES - 8];

/// Returns eight bytes as a big-endian word, which sorts in the same order as the bytes.
fn word(bytes: &[u8; SHORT_BYTES], start: usize) -> u64 {
    u64::from_be_bytes(*bytes[start..].first_chunk().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_the_order_of_their_bytes() {
        let mut keys: Vec<Vec<u8>> = vec![Vec::new()];
        for len in [1, 2, 7, 8, 9, 16, 30, 31, 37, 38, 39, 40, 100] {
            for last in [0, 1, 0x7f, 0x80, 0xff] {
                for fill in [0, b'k', 0xff] {
                    let mut key = vec![fill; len];
                    key[len - 1] = last;
                    keys.push(key.clone());
                    key[len / 2] = last;
                    keys.push(key);
                }
            }
        }
        for one in &keys {
            assert_eq!(Key::new(one).as_slice(), one);
            for other in &keys {
                assert_eq!(Key::new(one).cmp(&Key::new(other)), one.cmp(other), "{one:?} and {other:?}");
            }
        }
    }
}
