//! Reads JSON objects that are not one per line: they may span several lines each, or be the elements of one array, which may itself be
//! nested in an object.

use super::lines::{BYTE_ORDER_MARK, ROWS_HINT};
use super::unreadable;
use gramme_core::limits::ROW_BYTES_MAX;
use std::io::BufRead;

/// A streaming reader of a file's JSON objects.
#[derive(Debug)]
pub(super) struct Values {
    line: u64,
    /// The line where the array begins, while the reader is inside it.
    array: Option<u64>,
    /// The first value, if `peek_first` has already read it.
    peeked: Option<(u64, Vec<u8>)>,
    /// How many objects are open around the array.
    wrappers: usize,
}

impl Values {
    /// Returns whether a file that starts like this has its objects in an array, or spread over several lines.
    pub(super) fn is_needed(beginning: &[u8]) -> bool {
        let text = beginning.strip_prefix(BYTE_ORDER_MARK.as_bytes()).unwrap_or(beginning).trim_ascii_start();
        let first =
            text.split(|byte| matches!(byte, b'\n' | b'\r')).next().unwrap_or_default().trim_ascii_end();
        let continues = first.len() < text.len() && matches!(first.last(), Some(b'{' | b'[' | b','));
        text.starts_with(b"[") || text.starts_with(b"{") && continues
    }

    pub(super) fn new() -> Values {
        Values { line: 1, array: None, peeked: None, wrappers: 0 }
    }

    /// Skips to the array in a field of the file's top-level object. A dotted path leads through nested objects.
    pub(super) fn enter<R: BufRead>(&mut self, input: &mut R, path: &str) -> Result<(), String> {
        let mut rest = path;
        loop {
            if !self.skip_past(input, b'{')? {
                return Err(format!("line {}: --rows {path} needs a JSON object here", self.line));
            }
            self.wrappers += 1;
            match self.find_member(input, rest)? {
                Some(inner) => rest = inner,
                None => break,
            }
        }
        if !self.skip_past(input, b'[')? {
            return Err(format!("line {}: {path:?} is not an array of rows", self.line));
        }
        self.array = Some(self.line);
        Ok(())
    }

    /// Skips to the value of the path's first field. Returns the rest of the path, if any.
    fn find_member<'p, R: BufRead>(
        &mut self,
        input: &mut R,
        path: &'p str,
    ) -> Result<Option<&'p str>, String> {
        let mut others = Vec::new();
        while let Some(name) = self.member_name(input)? {
            if name == path {
                return Ok(None);
            }
            if let Some(rest) = path.strip_prefix(&name).and_then(|rest| rest.strip_prefix('.')) {
                return Ok(Some(rest));
            }
            self.value(input)?;
            if others.len() < NAMES_SHOWN_MAX {
                others.push(name);
            }
        }
        Err(format!("its object has no member {path:?} for --rows: it has {others:?}"))
    }

    /// Reads the name of the next member, and skips to its value. Returns `None` at the end of the object.
    fn member_name<R: BufRead>(&mut self, input: &mut R) -> Result<Option<String>, String> {
        self.skip_past(input, b',')?;
        if self.skip_past(input, b'}')? {
            return Ok(None);
        }
        let (line, name) = self.value(input)?;
        let (Ok(name), true) = (serde_json::from_slice(&name), self.skip_past(input, b':')?) else {
            return Err(format!(
                "line {line}: the object around the rows is malformed: is the file truncated?"
            ));
        };
        self.skip_blanks(input)?;
        Ok(Some(name))
    }

    /// Reads what follows the array, to detect a file that is truncated or has more rows.
    fn leave<R: BufRead>(&mut self, input: &mut R) -> Result<(), String> {
        for _ in 0..std::mem::take(&mut self.wrappers) {
            while self.member_name(input)?.is_some() {
                self.value(input)?;
            }
        }
        self.skip_blanks(input)?;
        match peek(input)? {
            Some(_) => {
                Err(format!("line {}: with --rows the file must end after its first object", self.line))
            }
            None => Ok(()),
        }
    }

    /// Skips whitespace, and then `byte` if it comes next. Returns whether it did.
    fn skip_past<R: BufRead>(&mut self, input: &mut R, byte: u8) -> Result<bool, String> {
        self.skip_blanks(input)?;
        let is_next = peek(input)? == Some(byte);
        input.consume(usize::from(is_next));
        Ok(is_next)
    }

    fn skip_blanks<R: BufRead>(&mut self, input: &mut R) -> Result<(), String> {
        let is_blank = |byte: &u8| byte.is_ascii_whitespace() || BYTE_ORDER_MARK.as_bytes().contains(byte);
        while let Some(byte) = peek(input)?.filter(is_blank) {
            self.advance(input, byte);
        }
        Ok(())
    }

    /// Returns the first value without consuming it.
    pub(super) fn peek_first<R: BufRead>(&mut self, input: &mut R) -> Result<Option<&[u8]>, String> {
        self.peeked = self.next(input)?;
        Ok(self.peeked.as_ref().map(|(_, value)| &**value))
    }

    /// Returns the next value, and the line where it begins.
    pub(super) fn next<R: BufRead>(&mut self, input: &mut R) -> Result<Option<(u64, Vec<u8>)>, String> {
        if let Some(peeked) = self.peeked.take() {
            return Ok(Some(peeked));
        }
        loop {
            let Some(byte) = peek(input)? else {
                let truncated = |line| {
                    format!("line {line}: the array that begins here never ends: is the file truncated?")
                };
                return self.array.map_or(Ok(None), |line| Err(truncated(line)));
            };
            match byte {
                b'[' if self.array.is_none() => self.array = Some(self.line),
                b']' if self.wrappers > 0 => {
                    self.advance(input, byte);
                    self.array = None;
                    return self.leave(input).map(|()| None);
                }
                b']' => self.array = None,
                _ if is_delimiter(byte) || BYTE_ORDER_MARK.as_bytes().contains(&byte) => {}
                _ => break,
            }
            self.advance(input, byte);
        }
        self.value(input).map(Some)
    }

    /// Reads the value that begins here, and returns it with its first line.
    fn value<R: BufRead>(&mut self, input: &mut R) -> Result<(u64, Vec<u8>), String> {
        let start_line = self.line;
        let mut value = Vec::new();
        let (mut depth, mut in_string, mut escaped) = (0_u32, false, false);
        while let Some(byte) = peek(input)? {
            let ends_scalar = is_delimiter(byte) || !value.is_empty() && matches!(byte, b':' | b'}');
            if depth == 0 && !in_string && ends_scalar {
                break;
            }
            self.advance(input, byte);
            value.push(byte);
            match byte {
                _ if in_string => (in_string, escaped) = (escaped || byte != b'"', !escaped && byte == b'\\'),
                b'"' => in_string = true,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth == 1 => return Ok((start_line, value)),
                b'}' | b']' => depth = depth.saturating_sub(1),
                _ => {}
            }
            if value.len() > ROW_BYTES_MAX {
                let hint = if self.array.is_none() && self.wrappers == 0 { ROWS_HINT } else { "" };
                return Err(format!(
                    "line {start_line}: the value that begins here is longer than {ROW_BYTES_MAX} bytes{hint}"
                ));
            }
        }
        match depth > 0 || in_string {
            true => Err(format!("line {start_line}: the value that begins here never ends")),
            false => Ok((start_line, value)),
        }
    }

    fn advance<R: BufRead>(&mut self, input: &mut R, byte: u8) {
        self.line += u64::from(byte == b'\n');
        input.consume(1);
    }
}

fn peek<R: BufRead>(input: &mut R) -> Result<Option<u8>, String> {
    Ok(input.fill_buf().map_err(unreadable)?.first().copied())
}

/// Returns whether this byte separates values, and so ends a number or literal.
fn is_delimiter(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b',' | b']')
}

/// The maximum number of field names that a message lists.
const NAMES_SHOWN_MAX: usize = 10;
