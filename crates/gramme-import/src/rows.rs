//! File formats for rows, which `import` reads and `export` writes one row at a time.
//!
//! A row is a JSON object with its columns in file order. TSV follows IANA's text/tab-separated-values: it has no quoting, so a quote is an
//! ordinary character, and a field cannot contain a tab or a line break. CSV follows RFC 4180. JSON Lines has one object per line, which is
//! kept byte for byte. In the `entries` format, each line has a key and everything stored under it.
//!
//! Invariant: every format reads back exactly the rows that it wrote. A row that a format cannot represent is rejected and reported by key,
//! never altered to fit. An ambiguous file is rejected too.

mod decode;
mod entry;
mod fields;
mod formulas;
mod header;
mod lines;
mod object;
mod read;
mod remarks;
mod values;
mod write;

pub(crate) use decode::by_label as encoding;
pub(crate) use entry::entry_values;
pub(crate) use object::NOT_JSON;
pub(crate) use read::Reader;
pub(crate) use write::Writer;

use clap::ValueEnum;
use encoding_rs::Encoding;
use std::path::Path;

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Tab-separated values with a header line, without quoting
    Tsv,
    /// Comma-separated values with a header line, quoted as in RFC 4180
    Csv,
    /// One JSON object per line, as it was stored, without its key; import also accepts an array of objects
    Jsonl,
    /// One line per key of any type, with all its siblings, bytes, metadata and expiry
    Entries,
}

impl Format {
    /// Infers the format of an input file, whose name may have one more extension, as in `rows.csv.gz`.
    pub(crate) fn infer(path: &Path) -> Option<Format> {
        Format::from_extension(path).or_else(|| Format::from_extension(Path::new(path.file_stem()?)))
    }

    /// Returns the format for a file's extension.
    pub(crate) fn from_extension(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "tsv" | "tab" => Some(Format::Tsv),
            "csv" => Some(Format::Csv),
            "jsonl" | "ndjson" | "json" => Some(Format::Jsonl),
            _ => None,
        }
    }
}

/// Parsing options that the user supplies, because they cannot be detected from the file.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) encoding: Option<&'static Encoding>,
    pub(crate) separator: Option<u8>,
    /// Whether a backslash escapes the next character.
    pub(crate) backslashes: bool,
    /// Whether an apostrophe before a formula is part of the field.
    pub(crate) verbatim: bool,
    /// The names of the columns, if the file has no header.
    pub(crate) columns: Vec<String>,
    /// The field that holds the rows, if the file is a single JSON object.
    pub(crate) rows: Option<String>,
}

/// One key, and the values to store under it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The line where the row begins; the first line is 1.
    pub(crate) line: u64,
    pub(crate) key: Vec<u8>,
    /// The values; several are siblings.
    pub(crate) values: Vec<RowValue>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RowValue {
    /// JSON: a row, or an entry's value in the lossless form that nodes accept with the `Gramme-Exact` header.
    pub(crate) bytes: Vec<u8>,
    /// `None` for a row.
    pub(crate) exact: Option<Exact>,
}

/// What an import must know about an entry's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Exact {
    pub(crate) is_collection: bool,
    /// Whether it may be the JSON text that earlier releases exported in place of a collection.
    pub(crate) may_be_collection: bool,
    pub(crate) expires_ms: Option<u64>,
}

impl RowValue {
    pub(crate) fn is_collection(&self) -> bool {
        self.exact.is_some_and(|exact| exact.is_collection)
    }

    pub(crate) fn may_be_collection(&self) -> bool {
        self.exact.is_some_and(|exact| exact.may_be_collection)
    }
}

/// A row that cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BadRow {
    pub(crate) line: u64,
    pub(crate) reason: String,
}

fn utf8(text: Vec<u8>) -> Result<String, String> {
    String::from_utf8(text).map_err(|_| not_utf8())
}

fn not_utf8() -> String {
    "it is not UTF-8: name the file's encoding, such as --encoding windows-1252".to_string()
}

fn unreadable(error: std::io::Error) -> String {
    format!("the file could not be read: {error}")
}

#[cfg(test)]
mod tests;
