//! The rows of a file, one at a time: `import` reads them, and `export` writes them.
//!
//! A row is a JSON object with its columns in the order of the file. TSV is the plain form (IANA
//! text/tab-separated-values): it has no quoting, so a quote is an ordinary character, and a field can contain neither
//! a tab nor an end of line. CSV follows RFC 4180. JSON lines have one object each, which is kept byte for byte. In
//! the format `entries`, each line has a key with everything that is stored under it.
//!
//! Invariant: if a format writes rows, the same format reads the same rows back. A row that a format cannot hold is
//! refused with its key, never changed to fit. A file that could be read in two ways is refused as well.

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

pub(crate) use decode::named as encoding;
pub(crate) use entry::{entry_values, may_be_collection};
pub(crate) use read::Reader;
pub(crate) use write::Writer;

use bytes::Bytes;
use clap::ValueEnum;
use encoding_rs::Encoding;
use std::collections::BTreeMap;
use std::path::Path;

/// The format of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Tab-separated values with a header line, without quoting
    Tsv,
    /// Comma-separated values with a header line, quoted as RFC 4180 says
    Csv,
    /// One JSON object a line, as it was stored; one array of them is read too
    Jsonl,
    /// One line for each key, of any type, with all its siblings, bytes, metadata and expiry
    Entries,
}

impl Format {
    /// Returns the format of a file that is read. Behind the format its name may say more, as in `rows.csv.gz`.
    pub(crate) fn promised(path: &Path) -> Option<Format> {
        Format::of(path).or_else(|| Format::of(Path::new(path.file_stem()?)))
    }

    /// Returns the format that belongs to a file's name.
    pub(crate) fn of(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "tsv" | "tab" => Some(Format::Tsv),
            "csv" => Some(Format::Csv),
            "jsonl" | "ndjson" | "json" => Some(Format::Jsonl),
            _ => None,
        }
    }
}

/// What the user says about a file, because the file itself does not show it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) encoding: Option<&'static Encoding>,
    pub(crate) separator: Option<u8>,
    /// Whether a backslash makes the next character an ordinary one.
    pub(crate) backslashes: bool,
    /// Whether an apostrophe before a formula belongs to its field.
    pub(crate) verbatim: bool,
    /// The names of the columns, if the file has no header.
    pub(crate) columns: Vec<String>,
    /// The member that holds the rows, if the file is one JSON object around them.
    pub(crate) rows: Option<String>,
}

/// One key, and the values to store under it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// The line where the row begins; the first line is 1.
    pub(crate) line: u64,
    pub(crate) key: Vec<u8>,
    /// The values; several are siblings.
    pub(crate) values: Vec<Stored>,
}

/// A value and its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stored {
    pub(crate) bytes: Vec<u8>,
    pub(crate) content_type: Option<String>,
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) life: Life,
    /// The same value in the exact form, if it comes from an entry.
    pub(crate) exact: Option<Exact>,
}

/// A value of an entry, as nodes take it under `Gramme-Exact`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exact {
    pub(crate) json: Bytes,
    pub(crate) is_collection: bool,
    /// See [`may_be_collection`].
    pub(crate) may_be_collection: bool,
    /// Whether a plain PUT, which is all that earlier releases take, would store something else.
    pub(crate) is_required: bool,
}

impl Stored {
    pub(crate) fn is_collection(&self) -> bool {
        self.exact.as_ref().is_some_and(|exact| exact.is_collection)
    }

    pub(crate) fn may_be_collection(&self) -> bool {
        self.exact.as_ref().is_some_and(|exact| exact.may_be_collection)
    }
}

/// How long a value lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Life {
    /// As long as the bucket's settings say.
    Usual,
    Forever,
    /// Until this time, in milliseconds since 1970.
    Until(u64),
}

/// A row that cannot be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BadRow {
    pub(crate) line: u64,
    pub(crate) why: String,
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
