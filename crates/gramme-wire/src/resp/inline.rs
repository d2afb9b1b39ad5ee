//! Parses inline commands, as typed into `nc`: words separated by whitespace, and quoted where necessary. The rules are those of Redis's
//! `sdssplitargs`.

use bytes::Bytes;

/// Returns the words of a line, or `None` if a quote is not closed, or is closed in the middle of a word.
pub(super) fn split(line: &[u8]) -> Option<Vec<Bytes>> {
    // Room for four words would take 64 times the size of the shortest command.
    let mut words = Vec::with_capacity(1);
    let end = line.iter().position(|&byte| byte == 0).unwrap_or(line.len());
    let mut line = Line(&line[..end]);
    loop {
        while line.first().is_some_and(is_blank) {
            line.skip(1);
        }
        if line.first().is_none() {
            return Some(words);
        }
        words.push(word(&mut line)?);
    }
}

fn word(line: &mut Line<'_>) -> Option<Bytes> {
    let mut word = Vec::new();
    loop {
        match line.first() {
            None | Some(b' ' | b'\n' | b'\r' | b'\t') => return Some(word.into()),
            Some(quote @ (b'"' | b'\'')) => {
                line.skip(1);
                quoted(line, quote, &mut word)?;
                return line.first().is_none_or(is_blank).then(|| word.into());
            }
            Some(byte) => {
                word.push(byte);
                line.skip(1);
            }
        }
    }
}

/// Reads up to the closing quote and skips it. Between single quotes, only `\'` is special.
fn quoted(line: &mut Line<'_>, quote: u8, word: &mut Vec<u8>) -> Option<()> {
    loop {
        let (byte, len) = match *line.rest() {
            [byte, ..] if byte == quote => {
                line.skip(1);
                return Some(());
            }
            [b'\\', b'\'', ..] => (b'\'', 2),
            [byte, ..] if quote == b'\'' => (byte, 1),
            [b'\\', b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                (hex(high) << 4 | hex(low), 4)
            }
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', b'b', ..] => (0x08, 2),
            [b'\\', b'a', ..] => (0x07, 2),
            [b'\\', other, ..] => (other, 2),
            [byte, ..] => (byte, 1),
            [] => return None,
        };
        word.push(byte);
        line.skip(len);
    }
}

/// The rest of a line. A line ends at its first NUL, as it does in C.
struct Line<'a>(&'a [u8]);

impl<'a> Line<'a> {
    fn rest(&self) -> &'a [u8] {
        self.0
    }

    fn first(&self) -> Option<u8> {
        self.0.first().copied()
    }

    fn skip(&mut self, count: usize) {
        self.0 = &self.0[count..];
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn hex(digit: u8) -> u8 {
    char::from(digit).to_digit(16).map_or(0, |value| value as u8)
}
