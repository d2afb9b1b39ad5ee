//! Writes one key in the chosen format, or reports why the format cannot represent it.

use super::redis::RedisValue;
use crate::rows::{Writer, entry_values};
use gramme_cli::failure::Failure;
use gramme_client::Entry;
use gramme_text::exact::ExactValue;
use std::io::{self, Write};

/// The output, with or without columns.
pub(super) enum Sink {
    Rows(Writer<Box<dyn Write>>),
    /// With whether the bucket's mode is `lww`, which its counters and collections need in their next bucket too.
    Entries(Box<dyn Write>, bool),
    Rdb(gramme_rdb::FileWriter<Box<dyn Write>>),
}

/// The result of exporting one key.
pub(super) enum Outcome {
    /// The key was written. The flags say what was lost.
    Written {
        loses_attributes: bool,
        loses_type: bool,
        has_field_ttls: bool,
        /// Whether releases of Redis disagree on how to encode it.
        is_disputed: bool,
    },
    /// The key has this many siblings, and a row holds one value.
    Siblings(usize),
    Refused(String),
}

impl Sink {
    pub(super) fn write_entry(&mut self, entry: &Entry) -> Result<Outcome, Failure> {
        let values = match entry_values(&entry.line) {
            Ok(values) => values,
            Err(reason) => return Ok(Outcome::Refused(reason)),
        };
        match (self, values.as_slice()) {
            (Sink::Entries(output, is_lww), _) => {
                output.write_all(entry.line.strip_suffix(b"}").unwrap_or(&entry.line))?;
                output.write_all(if *is_lww { b",\"mode\":\"lww\"}\n" } else { b"}\n" })?;
                Ok(Outcome::Written {
                    loses_attributes: false,
                    loses_type: false,
                    has_field_ttls: false,
                    is_disputed: false,
                })
            }
            (Sink::Rdb(file), values) => Ok(match RedisValue::new(values) {
                Ok(value) => {
                    file.add(&entry.key, &value.content, value.expires_ms).map(|()| value.outcome())?
                }
                Err(outcome) => outcome,
            }),
            (Sink::Rows(rows), [value]) => Ok(write_row(rows, &entry.key, value)?),
            (Sink::Rows(_), siblings) => Ok(Outcome::Siblings(siblings.len())),
        }
    }

    /// Returns how many fields were prefixed with an apostrophe because they look like formulas.
    pub(super) fn formulas(&self) -> u64 {
        match self {
            Sink::Rows(rows) => rows.formulas,
            Sink::Entries(..) | Sink::Rdb(_) => 0,
        }
    }

    pub(super) fn loses_keys(&self) -> bool {
        matches!(self, Sink::Rows(rows) if rows.loses_keys())
    }

    /// Finishes the output. Returns the requested columns that no row has.
    pub(super) fn finish(self) -> io::Result<Vec<String>> {
        match self {
            Sink::Rows(rows) => rows.finish().map(|(_, missing)| missing),
            Sink::Rdb(file) => file.finish().map(|()| Vec::new()),
            Sink::Entries(mut output, _) => output.flush().map(|()| Vec::new()),
        }
    }
}

fn write_row(rows: &mut Writer<Box<dyn Write>>, key: &[u8], value: &ExactValue<'_>) -> io::Result<Outcome> {
    let written = match value.view() {
        Ok(Some(text)) => rows.row(key, &text)?,
        Ok(None) => Err("it has bytes that are not UTF-8: use --format entries".to_string()),
        Err(reason) => Err(reason),
    };
    Ok(written.map_or_else(Outcome::Refused, |()| Outcome::Written {
        loses_attributes: value.has_expiry()
            || !["", "application/json"].contains(&value.content_type())
            || value.metadata().is_ok_and(|meta| !meta.is_empty()),
        loses_type: value.kind().is_ok_and(|kind| kind.is_some()),
        has_field_ttls: false,
        is_disputed: false,
    }))
}
