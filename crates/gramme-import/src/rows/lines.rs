//! Splits a file into lines that end in LF, CRLF or CR, in any mix.

use super::unreadable;
use gramme_core::limits::ROW_BYTES_MAX;
use std::io::BufRead;

pub(super) struct Lines<R> {
    pub(super) input: R,
    /// The number of the line that was read last; the first is 1.
    pub(super) number: u64,
    /// The maximum line length, in bytes.
    max_bytes: usize,
}

#[derive(Default)]
pub(super) struct Line {
    pub(super) text: Vec<u8>,
    /// The line terminator; empty at the end of the file.
    pub(super) end: &'static str,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(input: R) -> Lines<R> {
        Lines { input, number: 0, max_bytes: ROW_BYTES_MAX }
    }

    /// Sets the maximum line length, in bytes.
    pub(super) fn set_max_bytes(&mut self, max_bytes: usize) {
        self.max_bytes = max_bytes;
    }

    pub(super) fn next(&mut self) -> Result<Option<Line>, String> {
        let mut text = Vec::new();
        self.number += 1;
        loop {
            let chunk = self.input.fill_buf().map_err(unreadable)?;
            if chunk.is_empty() {
                return Ok((!text.is_empty()).then_some(Line { text, end: "" }));
            }
            let end = chunk.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let taken = end.unwrap_or(chunk.len());
            text.extend_from_slice(&chunk[..taken]);
            if text.len() > self.max_bytes {
                let hint = if self.number == 1 && text.starts_with(b"{") { ROWS_HINT } else { "" };
                return Err(format!("line {} is longer than {} bytes{hint}", self.number, self.max_bytes));
            }
            let cr = chunk.get(taken) == Some(&b'\r');
            self.input.consume(taken + usize::from(end.is_some()));
            if end.is_none() {
                continue;
            }
            let crlf = cr && self.input.fill_buf().map_err(unreadable)?.first() == Some(&b'\n');
            self.input.consume(usize::from(crlf));
            let end = if crlf {
                "\r\n"
            } else if cr {
                "\r"
            } else {
                "\n"
            };
            return Ok(Some(Line { text, end }));
        }
    }
}

impl Line {
    /// Removes leading byte-order marks, and returns whether there were any. They occur at the start of a file, and in the middle if files
    /// were concatenated.
    pub(super) fn strip_bom(&mut self) -> bool {
        let before = self.text.len();
        while self.text.starts_with(BYTE_ORDER_MARK.as_bytes()) {
            self.text.drain(..BYTE_ORDER_MARK.len());
        }
        self.text.len() < before
    }

    /// Whether the line has nothing but spaces.
    pub(super) fn is_blank(&self) -> bool {
        self.text.iter().all(|byte| *byte == b' ')
    }
}

/// The advice for a JSON object that is too large to be a row.
pub(super) const ROWS_HINT: &str = ": if this object has the rows in an array, name that with --rows";
pub(super) const BYTE_ORDER_MARK: &str = "\u{feff}";
