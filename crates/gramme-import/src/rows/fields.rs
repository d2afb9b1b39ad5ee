//! Splits lines into the fields of a row.
//!
//! This does not use the `csv` crate, which accepts any quoting, however broken: an unclosed quote swallows all later rows, and `"5" pipe`
//! loses a character. This module follows the same rules, but rejects ambiguous files.

use super::lines::{Line, Lines};
use gramme_core::limits::ROW_BYTES_MAX;
use std::io::BufRead;

/// How the fields of a file are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Dialect {
    pub(super) separator: u8,
    /// Whether fields can be quoted, as in RFC 4180.
    pub(super) quotes: bool,
    /// Whether each field is preceded by spaces that are not part of it.
    pub(super) spaced: bool,
    /// Whether a backslash escapes the next character.
    pub(super) backslashes: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) text: Vec<u8>,
    pub(super) quoted: bool,
    /// Whether the field is preceded by spaces, whether or not they are part of it.
    pub(super) indented: bool,
}

/// An error after which the start of the next row is unknown.
#[derive(Debug)]
pub(super) enum SyntaxError {
    /// The text ends inside quotes.
    UnclosedQuote(String),
    Invalid(String),
}

impl From<String> for SyntaxError {
    fn from(reason: String) -> SyntaxError {
        SyntaxError::Invalid(reason)
    }
}

impl From<SyntaxError> for String {
    fn from(error: SyntaxError) -> String {
        let (SyntaxError::UnclosedQuote(reason) | SyntaxError::Invalid(reason)) = error;
        reason
    }
}

impl Dialect {
    /// Reads the row that begins with `line`.
    pub(super) fn row<R: BufRead>(
        self,
        mut line: Line,
        lines: &mut Lines<R>,
    ) -> Result<Vec<Field>, SyntaxError> {
        let mut fields = Vec::new();
        let mut at = 0;
        loop {
            let spaces = if self.separator == b' ' { 0 } else { leading_spaces(&line.text[at..]) };
            // Spaces before an opening quote are not part of the field: if they were data, they would be inside the quotes.
            let is_quoted = self.quotes && line.text.get(at + spaces) == Some(&b'"');
            if self.spaced || is_quoted {
                at += spaces;
            }
            let field = match is_quoted {
                true => self.quoted(fields.len() + 1, &mut line, &mut at, lines)?,
                false => self.unquoted(&line.text, &mut at),
            };
            fields.push(Field { indented: spaces > 0, ..field });
            if at == line.text.len() {
                return Ok(fields);
            }
            at += 1;
        }
    }

    fn unquoted(self, text: &[u8], at: &mut usize) -> Field {
        let rest = &text[*at..];
        if !self.backslashes {
            let length = rest.iter().position(|byte| *byte == self.separator).unwrap_or(rest.len());
            *at += length;
            return Field { text: rest[..length].to_vec(), ..Field::default() };
        }
        let mut field = Field::default();
        while let Some(byte) = text.get(*at).filter(|byte| **byte != self.separator) {
            field.text.push(self.escaped(*byte, text.get(*at + 1), at));
            *at += 1;
        }
        field
    }

    /// Reads a quoted field, over several lines if necessary, and stops at the separator or the end of the row.
    fn quoted<R: BufRead>(
        self,
        column: usize,
        line: &mut Line,
        at: &mut usize,
        lines: &mut Lines<R>,
    ) -> Result<Field, SyntaxError> {
        let opened = lines.number;
        let mut field = Field { quoted: true, ..Field::default() };
        *at += 1;
        loop {
            match line.text.get(*at) {
                None => {
                    field.text.extend_from_slice(line.end.as_bytes());
                    *line = lines.next()?.ok_or_else(|| {
                        SyntaxError::UnclosedQuote(format!(
                            "line {opened}: the quote that begins field {column} is never closed"
                        ))
                    })?;
                    *at = 0;
                    if field.text.len() + line.text.len() > ROW_BYTES_MAX {
                        let advice = "bytes: is its closing quote missing?";
                        return Err(SyntaxError::Invalid(format!(
                            "line {opened}: field {column} is longer than {ROW_BYTES_MAX} {advice}"
                        )));
                    }
                    continue;
                }
                Some(b'"') if line.text.get(*at + 1) == Some(&b'"') => {
                    field.text.push(b'"');
                    *at += 1;
                }
                Some(b'"') => break,
                // A backslash at the end of a line only marks that the field continues.
                Some(b'\\') if self.backslashes && *at + 1 == line.text.len() => {}
                Some(byte) => field.text.push(self.escaped(*byte, line.text.get(*at + 1), at)),
            }
            *at += 1;
        }
        let backslash = field.text.ends_with(b"\\") || field.text.windows(2).any(|pair| pair == b"\\\"");
        let rest = &line.text[*at + 1..];
        // Spaces between the closing quote and the separator belong to no field.
        let spaces = if self.separator == b' ' { 0 } else { leading_spaces(rest) };
        if rest.get(spaces).is_none_or(|byte| *byte == self.separator) {
            *at += 1 + spaces;
            return Ok(field);
        }
        Err(SyntaxError::Invalid(if backslash {
            format!(
                "line {opened}: field {column} has a backslash before a quote: write the quote twice, or add --backslashes if the whole file uses backslash escapes"
            )
        } else if lines.number > opened {
            format!(
                "line {opened}: the quote that begins field {column} is closed only on line {}, in the middle of a field: a closing quote is missing",
                lines.number
            )
        } else {
            format!(
                "line {opened}: field {column} continues after its closing quote: write a quote within quotes twice"
            )
        }))
    }

    /// Returns the character that this byte stands for. For an escaping backslash that is the next byte, and `at` advances to it.
    fn escaped(self, byte: u8, next: Option<&u8>, at: &mut usize) -> u8 {
        match next {
            Some(next)
                if self.backslashes && byte == b'\\' && [b'"', b'\\', self.separator].contains(next) =>
            {
                *at += 1;
                *next
            }
            _ => byte,
        }
    }
}

fn leading_spaces(text: &[u8]) -> usize {
    text.iter().take_while(|byte| **byte == b' ').count()
}
