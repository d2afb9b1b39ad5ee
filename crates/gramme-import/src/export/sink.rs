//! Writes one key in the chosen format, or reports why the format cannot represent it.

use crate::rows::{Writer, entry_values, may_be_collection};
use gramme_cli::failure::Failure;
use gramme_client::{Client, Entry};
use gramme_text::exact::ExactValue;
use std::io::{self, Write};

/// The output, with or without columns.
pub(super) enum Sink {
    Rows(Writer<Box<dyn Write>>),
    Entries(Box<dyn Write>),
}

/// The result of exporting one key.
pub(super) enum Outcome {
    /// The key was written. The flags say what was lost.
    Written {
        loses_attributes: bool,
        loses_type: bool,
    },
    /// The key has this many siblings, and a row holds one value.
    Siblings(usize),
    Refused(String),
    /// The key was listed by a node of an earlier release, which did not return it losslessly.
    Inexact(String),
}

impl Sink {
    pub(super) async fn write_entry(
        &mut self,
        client: &Client,
        bucket: &str,
        entry: &Entry,
    ) -> Result<Outcome, Failure> {
        let values = match entry_values(&entry.line) {
            Ok(values) => values,
            Err(reason) => return Ok(Outcome::Refused(reason)),
        };
        for value in values.iter().filter(|value| !value.is_typed()) {
            if let Some(reason) = self.loss_by_earlier_release(client, bucket, entry, value).await? {
                return Ok(Outcome::Inexact(reason));
            }
        }
        match (self, values.as_slice()) {
            (Sink::Entries(output), _) => {
                output.write_all(&entry.line)?;
                output.write_all(b"\n")?;
                Ok(Outcome::Written { loses_attributes: false, loses_type: false })
            }
            (Sink::Rows(rows), [value]) => Ok(write_row(rows, value)?),
            (Sink::Rows(_), siblings) => Ok(Outcome::Siblings(siblings.len())),
        }
    }

    /// Returns why a value is inexact, if a node of an earlier release listed it lossily. Such nodes list a collection as JSON text without
    /// its type, with U+FFFD for invalid UTF-8 and `null` for infinite scores. Only a read of the key can distinguish that text from a
    /// string.
    async fn loss_by_earlier_release(
        &self,
        client: &Client,
        bucket: &str,
        entry: &Entry,
        value: &ExactValue<'_>,
    ) -> Result<Option<String>, Failure> {
        let is_replaced = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains('\u{fffd}');
        let needs_check = match self {
            Sink::Entries(_) => {
                let meta = value.metadata().unwrap_or_default();
                if is_replaced(value.content_type().as_bytes())
                    || meta.iter().any(|(_, text)| is_replaced(text))
                {
                    return Ok(Some("its node has replaced bytes of its metadata with U+FFFD".to_string()));
                }
                true
            }
            Sink::Rows(_) => {
                let text = value.view().ok().flatten().unwrap_or_default();
                is_replaced(&text) || text.windows(5).any(|part| part == b":null")
            }
        };
        if !needs_check || !may_be_collection(value) {
            return Ok(None);
        }
        let kind = client.collection_type(bucket, &entry.key).await?;
        Ok(kind.map(|kind| format!("it is a {kind}, which its node cannot list exactly")))
    }

    /// Returns how many fields were prefixed with an apostrophe because they look like formulas.
    pub(super) fn formulas(&self) -> u64 {
        match self {
            Sink::Rows(rows) => rows.formulas,
            Sink::Entries(_) => 0,
        }
    }

    /// Finishes the output. Returns the requested columns that no row has.
    pub(super) fn finish(self) -> io::Result<Vec<String>> {
        match self {
            Sink::Rows(rows) => rows.finish().map(|(_, missing)| missing),
            Sink::Entries(mut output) => output.flush().map(|()| Vec::new()),
        }
    }
}

fn write_row(rows: &mut Writer<Box<dyn Write>>, value: &ExactValue<'_>) -> io::Result<Outcome> {
    let written = match value.view() {
        Ok(Some(text)) => rows.row(&text)?,
        Ok(None) => Err("it has bytes that are not UTF-8: use --format entries".to_string()),
        Err(reason) => Err(reason),
    };
    Ok(written.map_or_else(Outcome::Refused, |()| Outcome::Written {
        loses_attributes: value.has_expiry() || value.metadata().is_ok_and(|meta| !meta.is_empty()),
        loses_type: value.kind().is_ok_and(|kind| kind.is_some()),
    }))
}
