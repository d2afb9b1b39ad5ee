//! Writes rows to a file, with the columns that the user chose. By default JSON Lines has all columns, and TSV and CSV have those of the
//! first row.

use super::lines::BYTE_ORDER_MARK;
use super::object::{self, Object};
use super::{Format, formulas};
use indexmap::IndexMap;
use std::io::{self, Write};

/// A file that is being written.
pub(crate) struct Writer<W: Write> {
    output: W,
    format: Format,
    columns: Vec<String>,
    /// Whether the user chose the columns, so that others are omitted.
    chosen: bool,
    /// Chosen columns that no row has had so far.
    missing: Vec<String>,
    /// The columns that have had the key of every row so far. `None` before the first.
    key_columns: Option<Vec<String>>,
    header_pending: bool,
    verbatim: bool,
    /// How many fields were prefixed with an apostrophe.
    pub(crate) formulas: u64,
}

impl<W: Write> Writer<W> {
    /// If `columns` is empty, the rows determine the columns.
    pub(crate) fn new(output: W, format: Format, columns: Vec<String>) -> Writer<W> {
        let (chosen, missing) = (!columns.is_empty(), columns.clone());
        Writer {
            output,
            format,
            columns,
            chosen,
            missing,
            key_columns: None,
            header_pending: true,
            verbatim: false,
            formulas: 0,
        }
    }

    /// Sets whether [`formulas`] are written unescaped.
    pub(crate) fn verbatim(self, verbatim: bool) -> Writer<W> {
        Writer { verbatim, ..self }
    }

    /// Writes the value of a key as a row, or returns why this format cannot represent it. The outer error is an I/O failure.
    pub(crate) fn row(&mut self, key: &[u8], value: &[u8]) -> io::Result<Result<(), String>> {
        let text = std::str::from_utf8(value).map(str::trim).unwrap_or_default();
        let Ok(row) = object::object(text) else {
            return Ok(Err("its value is not a JSON object: use --format entries".to_string()));
        };
        let key_columns = self.key_columns.get_or_insert_with(|| row.keys().cloned().collect());
        key_columns.retain(|column| object::key(&row, column).is_ok_and(|text| text.as_bytes() == key));
        self.missing.retain(|column| !row.contains_key(column));
        if self.format == Format::Jsonl {
            let line = if self.chosen { self.choose(&row)? } else { object::on_one_line(text) };
            writeln!(self.output, "{line}")?;
            return Ok(Ok(()));
        }
        if self.columns.is_empty() {
            self.columns = row.keys().cloned().collect();
        }
        let fields = match self.fields(&row) {
            Ok(fields) => fields,
            Err(reason) => return Ok(Err(reason)),
        };
        if std::mem::take(&mut self.header_pending) {
            self.header()?;
        }
        self.line(fields, false)?;
        Ok(Ok(()))
    }

    /// Whether an import could take the keys from no column.
    pub(crate) fn loses_keys(&self) -> bool {
        self.key_columns.as_ref().is_some_and(Vec::is_empty)
    }

    /// Finishes the file. Returns the output, and the chosen columns that no row had.
    pub(crate) fn finish(mut self) -> io::Result<(W, Vec<String>)> {
        if self.header_pending && self.format != Format::Jsonl && !self.columns.is_empty() {
            self.header()?;
        }
        self.output.flush()?;
        Ok((self.output, self.missing))
    }

    fn choose(&self, row: &Object<'_>) -> io::Result<String> {
        let present = self.columns.iter().filter_map(|column| Some((column, row.get(column)?)));
        Ok(object::on_one_line(&serde_json::to_string(&present.collect::<IndexMap<_, _>>())?))
    }

    fn fields(&self, row: &Object<'_>) -> Result<Vec<String>, String> {
        if let Some(unknown) = row.keys().find(|column| !self.chosen && !self.columns.contains(column)) {
            return Err(format!(
                "it has a column {unknown:?} that the header lacks: choose columns with --columns, or use --format jsonl"
            ));
        }
        let mut fields = Vec::with_capacity(self.columns.len());
        for column in &self.columns {
            let field = match row.get(column).map(|value| (value, value.get().as_bytes()[0])) {
                None | Some((_, b'n')) => String::new(),
                Some((value, b'"')) => object::text(value)?,
                Some((_, b'[' | b'{')) => {
                    return Err(format!("its {column:?} is a list or an object: use --format jsonl"));
                }
                Some((value, _)) => value.get().to_string(),
            };
            if self.format == Format::Tsv
                && [column, &field].iter().any(|text| text.contains(['\t', '\n', '\r']))
            {
                return Err(format!(
                    "its {column:?} has a tab or a line break, which TSV cannot hold: use --format csv or jsonl"
                ));
            }
            fields.push(field);
        }
        let line_starts = [self.columns.first(), fields.first()];
        if self.format == Format::Tsv
            && line_starts.into_iter().flatten().any(|text| text.starts_with(BYTE_ORDER_MARK))
        {
            return Err("it begins with a byte-order mark, which TSV cannot hold: use --format csv or jsonl"
                .to_string());
        }
        Ok(fields)
    }

    /// Writes the header. Names are quoted if any has surrounding spaces, which a reader would otherwise trim. If a name contains a NUL, a
    /// byte-order mark comes first, so that the file is not mistaken for UTF-16.
    fn header(&mut self) -> io::Result<()> {
        let columns = self.columns.clone();
        if columns.iter().any(|name| name.contains('\0')) {
            write!(self.output, "{BYTE_ORDER_MARK}")?;
        }
        let spaced = columns.iter().any(|name| name.trim() != name);
        let quoted = spaced || columns.last().is_some_and(String::is_empty);
        self.line(columns, quoted)
    }

    fn line(&mut self, mut fields: Vec<String>, quoted: bool) -> io::Result<()> {
        for field in fields.iter_mut().filter(|_| !self.verbatim) {
            if let Some(escaped) = formulas::escaped(field) {
                *field = escaped;
                self.formulas += 1;
            }
        }
        if self.format == Format::Tsv {
            return writeln!(self.output, "{}", fields.join("\t"));
        }
        // A reader would skip a byte-order mark or a blank line, unless it is quoted.
        let would_be_skipped =
            fields[0].starts_with(BYTE_ORDER_MARK) || fields.len() == 1 && fields[0].trim().is_empty();
        let style =
            if quoted || would_be_skipped { csv::QuoteStyle::Always } else { csv::QuoteStyle::Necessary };
        let mut record = csv::WriterBuilder::new().quote_style(style).from_writer(&mut self.output);
        record.write_record(fields)?;
        record.flush()
    }
}
