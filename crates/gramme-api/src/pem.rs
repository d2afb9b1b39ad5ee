//! Parses every PEM file that Gramme reads. It accepts any [encoding](crate::text_file), indentation and line length, blocks that share a
//! line, and explanatory text between blocks. A line that begins with `#` is a comment.
//!
//! Invariant: a file is read whole, or refused. A skipped certificate could be a revocation that silently has no effect. No error quotes a
//! block's contents, which may be a private key.

use crate::text_file;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use std::fmt;

/// The text from a BEGIN marker to its END marker.
pub struct Block {
    /// The number of the line with the BEGIN marker, from 1.
    pub line: usize,
    pub der: Vec<u8>,
    label: String,
}

/// Why a file is refused. It is displayed as the rest of a sentence that begins with the file's name.
#[derive(Debug, PartialEq, Eq)]
pub struct BadPem(String);

impl fmt::Display for BadPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BadPem {}

/// Returns a file's certificates, of which there is at least one. The file may also have a private key.
pub fn certificates(file: &[u8]) -> Result<Vec<Block>, BadPem> {
    let mut blocks = blocks(&text_file::decode(file))?;
    blocks.retain(|block| !block.is_key() && !block.label.ends_with(" PARAMETERS"));
    only_certificates(blocks)
}

/// Returns the certificates in a list of revoked ones. The list may be empty, and has no other kind of block.
pub fn revoked_certificates(file: &[u8]) -> Result<Vec<Block>, BadPem> {
    let text = text_file::decode(file);
    if text.lines().all(|line| line.trim().is_empty() || is_comment(line)) {
        return Ok(Vec::new());
    }
    only_certificates(blocks(&text)?)
}

/// Returns a file's only private key. The file may also have certificates.
pub fn private_key(file: &[u8]) -> Result<Block, BadPem> {
    let mut keys = blocks(&text_file::decode(file))?.into_iter().filter(Block::is_key);
    match (keys.next(), keys.next()) {
        (None, _) => Err(BadPem("contains no private key".to_owned())),
        (_, Some(second)) => Err(in_line(second.line, "a second private key", "keep only one")),
        (Some(key), None) if key.label.starts_with("ENCRYPTED") => Err(encrypted(key.line)),
        (Some(key), None) => Ok(key),
    }
}

/// Encodes a block in the form that all programs read.
pub fn to_text(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(BYTES_PER_LINE).map(|chunk| STANDARD.encode(chunk) + "\n").collect();
    format!("{BEGIN}{label}{DASHES}\n{lines}{END}{label}{DASHES}\n")
}

impl Block {
    /// Returns the error for a block whose contents cannot be used.
    pub fn invalid(&self, cause: impl fmt::Display) -> BadPem {
        let kind = if self.is_key() { "private key" } else { "certificate" };
        BadPem(format!("has an invalid {kind} in line {} ({cause}): {COPY_AGAIN}", self.line))
    }

    fn is_key(&self) -> bool {
        self.label.ends_with("PRIVATE KEY")
    }
}

fn only_certificates(blocks: Vec<Block>) -> Result<Vec<Block>, BadPem> {
    match blocks.iter().find(|block| block.label != "CERTIFICATE") {
        Some(other) => Err(in_line(
            other.line,
            &format!("a block of the type {}", other.label),
            "remove it, or replace it with one that begins with BEGIN CERTIFICATE",
        )),
        None if blocks.is_empty() => Err(BadPem("contains no certificates".to_owned())),
        None => Ok(blocks),
    }
}

/// A block whose END marker has not been read yet.
struct OpenBlock<'t> {
    line: usize,
    label: &'t str,
    base64: String,
}

fn blocks(text: &str) -> Result<Vec<Block>, BadPem> {
    let mut blocks = Vec::new();
    let mut open: Option<OpenBlock<'_>> = None;
    for (mut rest, line) in text.lines().zip(1..) {
        if rest.contains(|c: char| c.is_control() && !c.is_whitespace()) {
            return Err(in_line(line, "binary data", "save it as PEM text, or copy it again"));
        }
        while !rest.is_empty() {
            rest = match open.take() {
                None if is_comment(rest) => "",
                None => {
                    let (before, begun) = split_at_marker(rest, BEGIN);
                    check_explanation(before, line)?;
                    open = begun.map(|(label, _)| OpenBlock { line, label, base64: String::new() });
                    begun.map_or("", |(_, after)| after)
                }
                Some(mut block) => {
                    let (before, ended) = split_at_marker(rest, END);
                    block.append(before, line)?;
                    match ended {
                        Some((label, _)) => blocks.push(block.close(label)?),
                        None => open = Some(block),
                    }
                    ended.map_or("", |(_, after)| after)
                }
            };
        }
    }
    open.map_or(Ok(blocks), |block| Err(block.unfinished()))
}

/// Returns the text before the first marker with this prefix and, if there is one, its label and the text after it.
fn split_at_marker<'t>(text: &'t str, prefix: &str) -> (&'t str, Option<(&'t str, &'t str)>) {
    let is_label = |label: &str| label.bytes().all(|b| matches!(b, b'A'..=b'Z' | b'0'..=b'9' | b' ' | b'.'));
    match text.split_once(prefix).and_then(|(before, rest)| Some((before, rest.split_once(DASHES)?))) {
        Some((before, (label, after))) if is_label(label) => (before, Some((label, after))),
        _ => (text, None),
    }
}

fn is_comment(text: &str) -> bool {
    text.trim_start().starts_with('#')
}

/// Refuses text between blocks if it looks like the remains of a block.
fn check_explanation(text: &str, line: usize) -> Result<(), BadPem> {
    let upper = text.to_uppercase();
    let has_marker =
        ["-BEGIN", "--END", "BEGIN CERTIFICATE", "END CERTIFICATE"].iter().any(|word| upper.contains(word));
    // In base64, every certificate begins like this.
    let text = text.trim();
    let has_contents = text.starts_with("MI") && text.len() >= 40 && text.chars().all(is_base64);
    if has_marker || has_contents {
        return Err(in_line(line, "part of a block without an intact BEGIN line", COPY_AGAIN));
    }
    Ok(())
}

impl OpenBlock<'_> {
    fn append(&mut self, text: &str, line: usize) -> Result<(), BadPem> {
        if text.contains(BEGIN) {
            return Err(self.unfinished());
        }
        if text.contains("Proc-Type:") {
            return Err(encrypted(self.line));
        }
        if !text.chars().all(|c| is_base64(c) || c.is_whitespace()) {
            return Err(in_line(line, "a character that is not base64", COPY_AGAIN));
        }
        self.base64.extend(text.split_whitespace());
        Ok(())
    }

    fn close(self, label: &str) -> Result<Block, BadPem> {
        if label != self.label {
            return Err(self.unfinished());
        }
        let der = STANDARD_NO_PAD.decode(self.base64.trim_end_matches('='));
        let der = der.map_err(|_| in_line(self.line, "a block with invalid base64", COPY_AGAIN))?;
        Ok(Block { line: self.line, der, label: label.to_owned() })
    }

    fn unfinished(&self) -> BadPem {
        in_line(self.line, "a BEGIN without a matching END", COPY_AGAIN)
    }
}

fn is_base64(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '+' | '/' | '=')
}

fn encrypted(line: usize) -> BadPem {
    in_line(line, "an encrypted private key", "decrypt it with `openssl pkey`")
}

fn in_line(line: usize, problem: &str, remedy: &str) -> BadPem {
    BadPem(format!("has {problem} in line {line}: {remedy}"))
}

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const BYTES_PER_LINE: usize = 48;
const COPY_AGAIN: &str = "copy it again from the original";

#[cfg(test)]
mod tests;
