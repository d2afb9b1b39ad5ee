//! Escapes user-supplied text, so that it cannot control a terminal or forge log lines. Escapes use JSON's syntax, as in `\u001b`, so
//! escaping a JSON document does not change its meaning.

use std::io::{self, Write};

/// Returns whether a terminal would interpret the character: a control character, a line separator, or a bidirectional override.
pub fn needs_escape(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes a text that must stay on one line.
pub fn line(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    text.chars().for_each(|c| push(&mut escaped, c));
    escaped
}

/// Escapes a text, except for tabs and line endings. Invalid UTF-8 bytes are written as in `\xff`.
pub fn lines(text: &[u8]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        let valid = chunk.valid();
        for (at, c) in valid.char_indices() {
            match matches!(c, '\n' | '\t') || valid[at..].starts_with("\r\n") {
                true => escaped.push(c),
                false => push(&mut escaped, c),
            }
        }
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

fn push(escaped: &mut String, c: char) {
    if needs_escape(c) { escaped.push_str(&format!("\\u{:04x}", u32::from(c))) } else { escaped.push(c) }
}

/// A writer that escapes like [`lines`]. It buffers complete lines, so that it never splits a character.
pub struct Escaping<W> {
    output: W,
    pending: Vec<u8>,
}

impl<W> Escaping<W> {
    pub fn new(output: W) -> Escaping<W> {
        Escaping { output, pending: Vec::new() }
    }
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let complete_len = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        if complete_len > 0 {
            self.pending.extend(&bytes[..complete_len]);
            self.flush()?;
        }
        self.pending.extend(&bytes[complete_len..]);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.write_all(lines(&std::mem::take(&mut self.pending)).as_bytes())?;
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_shown_and_text_stays() {
        assert_eq!(lines(b"a\tb\r\n\x1b[2J\rc\x9b"), "a\tb\r\n\\u001b[2J\\u000dc\\x9b");
        assert_eq!(line("ä\nשלום\u{202e}"), "ä\\u000aשלום\\u202e");
    }

    #[test]
    fn json_means_the_same_however_it_is_cut() -> io::Result<()> {
        let json = serde_json::json!(["☃\\\u{9b}2J\u{7f}\u{2066}"]);
        let mut escaping = Escaping::new(Vec::new());
        format!("{json:#}\n").bytes().try_for_each(|byte| escaping.write_all(&[byte]))?;
        assert!(!String::from_utf8_lossy(&escaping.output).replace('\n', "").contains(needs_escape));
        assert_eq!(serde_json::from_slice::<serde_json::Value>(&escaping.output)?, json);
        Ok(())
    }
}
