//! Decodes the small text files that people edit, copy and concatenate: certificates, keys, tokens and cursors.

/// Decodes a file whose content is ASCII, apart from comments. The file may be UTF-8 or UTF-16, or a concatenation of both, which is what
/// PowerShell's `>>` produces. The result has no byte-order marks, and its lines end with `\n`.
pub fn decode(bytes: &[u8]) -> String {
    let mut utf8 = Vec::with_capacity(bytes.len());
    for run in bytes.chunk_by(|a, b| (*a == 0) == (*b == 0)) {
        // UTF-16 pads each ASCII character with a NUL. A longer run is damage, which the caller must see.
        if run[0] != 0 || run.len() > 2 {
            utf8.extend(without_marks(run));
        }
    }
    String::from_utf8_lossy(&utf8).replace("\r\n", "\n").replace('\r', "\n")
}

fn without_marks(mut bytes: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    loop {
        bytes = match bytes {
            [0xef, 0xbb, 0xbf, rest @ ..] | [0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..] => rest,
            [byte, rest @ ..] => {
                kept.push(*byte);
                rest
            }
            [] => return kept,
        };
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn any_two_encodings_can_be_concatenated() {
        let files = ["a\r\nb\r", "\u{feff}a\nb\n"]
            .map(|text| [text.into(), utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)]);
        for first in files.as_flattened() {
            for second in files.as_flattened() {
                assert_eq!(decode(&[&first[..], second].concat()), "a\nb\na\nb\n", "{first:?} {second:?}");
            }
        }
    }

    #[test]
    fn a_zeroed_range_stays_visible() {
        assert_eq!(decode(b"a\0\0\0b"), "a\0\0\0b");
    }
}
