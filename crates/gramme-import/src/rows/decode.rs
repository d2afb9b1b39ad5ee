//! Decodes a file's text to UTF-8. The encoding comes from a byte-order mark, from the NULs that only UTF-16 has, or from `--encoding`.
//! Legacy code pages look alike, so they are never guessed.
//!
//! UTF-8 passes through unchanged, so an invalid byte rejects only its own row. In other encodings an invalid byte is a fatal error: no
//! byte is ever replaced.

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use std::io::{self, BufRead, Chain, Cursor, Read};

/// The text of a file, as UTF-8.
pub(super) struct Text<R> {
    input: Chain<Cursor<Vec<u8>>, R>,
    /// The decoder; none for UTF-8.
    decoder: Option<Decoder>,
    decoded: Vec<u8>,
    consumed: usize,
    /// The number of line breaks decoded so far, for error messages.
    lines: u64,
    finished: bool,
}

impl<R: BufRead> Text<R> {
    /// Detects the encoding from the first bytes. `requested` is the encoding that the user gave; a byte-order mark overrides it.
    pub(super) fn new(mut input: R, requested: Option<&'static Encoding>) -> Result<Text<R>, String> {
        // Read only enough for a byte-order mark, so as not to block on more input than necessary.
        let mut first = Vec::new();
        while first.len() < BOM_BYTES_MAX {
            let chunk = input.fill_buf().map_err(super::unreadable)?;
            let length = chunk.len();
            first.extend_from_slice(chunk);
            input.consume(length);
            if length == 0 {
                break;
            }
        }
        if let Some((_, description)) = NOT_TEXT.iter().find(|(magic, _)| first.starts_with(magic)) {
            return Err(format!("the file is {description}"));
        }
        let encoding = detect(&first).or(requested).unwrap_or(UTF_8);
        Ok(Text {
            input: Cursor::new(first).chain(input),
            decoder: (encoding != UTF_8).then(|| encoding.new_decoder_without_bom_handling()),
            decoded: Vec::new(),
            consumed: 0,
            lines: 0,
            finished: false,
        })
    }

    /// Decodes until there is some text, or the file ends.
    fn decode(&mut self, decoder: &mut Decoder) -> io::Result<()> {
        while self.consumed == self.decoded.len() && !self.finished {
            let raw = self.input.fill_buf()?;
            let last = raw.is_empty();
            self.consumed = 0;
            self.decoded.resize(raw.len().min(CHUNK_BYTES) * 3 + DECODED_BYTES_MIN, 0);
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(raw, &mut self.decoded, last);
            self.input.consume(read);
            self.decoded.truncate(written);
            self.lines += self.decoded.iter().filter(|&&byte| byte == b'\n').count() as u64;
            match result {
                DecoderResult::Malformed(..) => {
                    return Err(io::Error::other(format!(
                        "line {} is not {}: name the file's encoding with --encoding",
                        self.lines + 1,
                        decoder.encoding().name()
                    )));
                }
                DecoderResult::InputEmpty => self.finished = last,
                DecoderResult::OutputFull => {}
            }
        }
        Ok(())
    }
}

impl<R: BufRead> BufRead for Text<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let Some(mut decoder) = self.decoder.take() else { return self.input.fill_buf() };
        let decoded = self.decode(&mut decoder);
        self.decoder = Some(decoder);
        decoded.map(|()| &self.decoded[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        match self.decoder {
            Some(_) => self.consumed += amount,
            None => self.input.consume(amount),
        }
    }
}

impl<R: BufRead> Read for Text<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

/// Looks up an encoding by any of its names.
pub(crate) fn by_label(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.trim().as_bytes()).ok_or_else(|| {
        "unknown encoding: use a name that browsers accept, such as windows-1252, iso-8859-2, shift_jis or utf-16le"
            .to_string()
    })
}

/// Detects the encoding from the first bytes. A NUL among the first two can only mean UTF-16.
fn detect(first: &[u8]) -> Option<&'static Encoding> {
    match first {
        [0xef, 0xbb, 0xbf, ..] => Some(UTF_8),
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => Some(UTF_16LE),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => Some(UTF_16BE),
        _ => None,
    }
}

/// The magic bytes of files that users mistake for text, each with a description.
const NOT_TEXT: [(&[u8], &str); 9] = [
    (b"\xff\xfe\0\0", "UTF-32 text: save it as UTF-8"),
    (b"\0\0\xfe\xff", "UTF-32 text: save it as UTF-8"),
    (b"PK\x03\x04", "a workbook or a ZIP archive: save its table as CSV, or unpack it first"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save its table as CSV"),
    (b"\x1f\x8b", "compressed: unpack it first, such as with `zcat FILE | gramme import - --format csv ...`"),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed: unpack it first, such as with `zstdcat FILE | gramme import - --format csv ...`",
    ),
    (b"\xfd7zX", "compressed: unpack it first, such as with `xzcat FILE | gramme import - --format csv ...`"),
    (b"BZh9", "compressed: unpack it first, such as with `bzcat FILE | gramme import - --format csv ...`"),
    (b"PAR1", "a Parquet file: save its table as CSV"),
];
const BOM_BYTES_MAX: usize = 4;
/// How many bytes are decoded at a time. One byte of a legacy code page becomes up to three in UTF-8.
const CHUNK_BYTES: usize = 64 << 10;
const DECODED_BYTES_MIN: usize = 16;
