//! Reads rows from a file. An invalid row is reported with its line number and skipped. Only an invalid header, a corrupt file or ambiguous
//! quoting is fatal.

use super::decode::Text;
use super::fields::Field;
use super::header::Header;
use super::lines::{Line, Lines};
use super::remarks::{RemarkKind, Remarks};
use super::values::Values;
use super::{BadRow, Format, Options, Row, RowValue, entry, formulas, object, unreadable, utf8};
use gramme_core::limits::ENTRY_BYTES_MAX;
use serde::Serializer;
use std::io::BufRead;

/// A file that is being read.
pub(crate) struct Reader<R> {
    lines: Lines<Text<R>>,
    key: String,
    rows: Rows,
    /// The reader for JSON input that is not laid out as one value per line.
    values: Option<Values>,
    /// A line that was read ahead, to see whether the first object is an entry.
    peeked: Option<Line>,
    remarks: Remarks,
    verbatim: bool,
}

enum Rows {
    Table(Header),
    Objects,
    Entries,
}

impl<R: BufRead> Reader<R> {
    /// Opens a file and reads its header, if the format has one. `key` names the key column. It is not needed for a file of entries (the
    /// output of `gramme export --format entries`).
    pub(crate) fn new(
        input: R,
        format: Format,
        options: &Options,
        key: Option<&str>,
    ) -> Result<Reader<R>, String> {
        let lines = Lines::new(Text::new(input, options.encoding)?);
        let key_name = key.unwrap_or_default().to_string();
        let rows = Rows::Entries;
        let mut reader = Reader {
            lines,
            key: key_name,
            rows,
            values: None,
            peeked: None,
            remarks: Remarks::default(),
            verbatim: options.verbatim,
        };
        reader.rows = match format {
            Format::Tsv | Format::Csv if options.rows.is_some() => {
                return Err("--rows is for JSON: leave it out, or add --format jsonl".to_string());
            }
            Format::Tsv | Format::Csv if !options.columns.is_empty() => {
                Rows::Table(Header::from_options(format, options, key)?)
            }
            Format::Tsv | Format::Csv => match Header::find(&mut reader.lines, format, options, key)? {
                Some(header) => {
                    header.check_names(&mut reader.remarks);
                    Rows::Table(header)
                }
                // The file is empty, and nothing follows.
                None => Rows::Objects,
            },
            Format::Jsonl | Format::Entries if !options.columns.is_empty() => {
                return Err("JSON names its own columns: leave --columns out".to_string());
            }
            Format::Jsonl | Format::Entries => {
                // Without a key column, the file must hold entries. Apply the size limit for entries before reading the first one, which
                // may be that long.
                if format == Format::Entries || key.is_none() {
                    reader.lines.set_max_bytes(ENTRY_BYTES_MAX);
                }
                if reader.begins_with_entry(options.rows.as_deref())? || format == Format::Entries {
                    reader.lines.set_max_bytes(ENTRY_BYTES_MAX);
                    Rows::Entries
                } else {
                    key.ok_or("choose the key column with --key")?;
                    Rows::Objects
                }
            }
        };
        Ok(reader)
    }

    /// Whether the first object of the file is an entry. If the file has no objects, the result is true unless a key column was given.
    fn begins_with_entry(&mut self, member: Option<&str>) -> Result<bool, String> {
        let is_keyless = self.key.is_empty();
        if member.is_some() || Values::is_needed(self.lines.input.fill_buf().map_err(unreadable)?) {
            let values = self.values.insert(Values::new());
            if let Some(member) = member {
                values.enter(&mut self.lines.input, member)?;
            }
            return Ok(values.peek_first(&mut self.lines.input)?.map_or(is_keyless, entry::is_entry));
        }
        self.peeked = next_non_blank(&mut self.lines)?;
        Ok(self.peeked.as_ref().map_or(is_keyless, |line| entry::is_entry(&line.text)))
    }

    /// Whether the file has entries, which have keys of their own.
    pub(crate) fn has_keys(&self) -> bool {
        matches!(self.rows, Rows::Entries)
    }

    /// Whether the file begins with an entry from a bucket of mode `lww`. Ask before reading a row.
    pub(crate) fn is_from_lww(&self) -> bool {
        self.has_keys() && self.peeked.as_ref().is_some_and(|line| entry::is_from_lww(&line.text))
    }

    /// Returns warnings about lines that may not have been read as intended.
    pub(crate) fn remarks(&self) -> Vec<String> {
        self.remarks.render()
    }

    /// Returns the next row, or `None` at the end. An error in the outer `Result` is fatal; a `BadRow` affects only that row.
    pub(crate) fn next(&mut self) -> Result<Option<Result<Row, BadRow>>, String> {
        if let Some(values) = &mut self.values {
            let Some((line, value)) = values.next(&mut self.lines.input)? else { return Ok(None) };
            return Ok(Some(row(line, self.object(line, value))));
        }
        loop {
            let peeked = self.peeked.take();
            let Some(mut line) = peeked.map_or_else(|| self.lines.next(), |line| Ok(Some(line)))? else {
                return Ok(None);
            };
            let had_bom = line.strip_bom();
            let number = self.lines.number;
            let parsed = match &self.rows {
                Rows::Table(header) => {
                    if line.text.is_empty() || header.columns.len() > 1 && line.is_blank() {
                        continue;
                    }
                    let mut fields = header.dialect.row(line, &mut self.lines)?;
                    if !self.verbatim && formulas::unescape(&mut fields) {
                        self.remarks.add(RemarkKind::Formula, number);
                    }
                    let is_empty = fields.len() > 1 && fields.iter().all(|field| field.text.is_empty());
                    let is_header = header.is_repeated_by(&fields);
                    if is_empty || had_bom && is_header {
                        continue;
                    }
                    if is_header {
                        self.remarks.add(RemarkKind::HeaderAgain, number);
                    }
                    header.check_fields(&fields, number, &mut self.remarks);
                    header.row(fields).map(|(key, json)| (key.into_bytes(), vec![as_json(json)]))
                }
                _ if line.text.trim_ascii().is_empty() => continue,
                Rows::Objects | Rows::Entries => self.object(number, line.text),
            };
            return Ok(Some(row(number, parsed)));
        }
    }

    fn object(&mut self, line: u64, text: Vec<u8>) -> ParsedRow {
        let text = utf8(text)?;
        if !matches!(self.rows, Rows::Entries) {
            return keyed(&text, &self.key);
        }
        let (key, values) = entry::entry(&text)?;
        if values.iter().any(RowValue::may_be_collection) {
            self.remarks.add(RemarkKind::UntypedJson, line);
        }
        Ok((key, values))
    }
}

impl Header {
    /// Returns the key of a row, and the row as a JSON object.
    fn row(&self, fields: Vec<Field>) -> Result<(String, String), String> {
        if fields.len() != self.columns.len() + self.nameless {
            let (actual, expected) = (fields.len(), self.columns.len() + self.nameless);
            let word = if actual == 1 { "field" } else { "fields" };
            let header = if self.line == 0 { "--columns names" } else { "the header" };
            return Err(format!("it has {actual} {word}, {header} {expected}"));
        }
        let mut texts = fields.into_iter().map(|field| utf8(field.text)).collect::<Result<Vec<_>, _>>()?;
        let nameless = texts.split_off(self.columns.len());
        let mut columns: Vec<&str> = self.columns.iter().map(String::as_str).collect();
        for text in nameless.into_iter().filter(|text| !text.is_empty()) {
            if columns.contains(&"") {
                return Err("it has fields in unnamed columns: name those columns in the header".to_string());
            }
            columns.push("");
            texts.push(text);
        }
        let key = object::non_empty(texts[self.key_index].clone())?;
        let mut json = Vec::new();
        let written = serde_json::Serializer::new(&mut json).collect_map(columns.into_iter().zip(&texts));
        written.map_err(|error| error.to_string())?;
        Ok((key, utf8(json)?))
    }

    fn is_repeated_by(&self, fields: &[Field]) -> bool {
        fields.len() > 1
            && fields.len() == self.columns.len() + self.nameless
            && fields
                .iter()
                .zip(&self.columns)
                .all(|(field, name)| field.text.trim_ascii() == name.as_bytes())
    }

    /// Notes what is unusual about the header.
    fn check_names(&self, remarks: &mut Remarks) {
        if !self.is_first {
            remarks.add(RemarkKind::LateHeader, self.line);
        }
        if !self.dialect.quotes && self.columns.iter().any(|name| is_spreadsheet_quoted(name.as_bytes())) {
            remarks.add(RemarkKind::QuotesKept, self.line);
        }
        if !self.dialect.quotes && self.columns.iter().any(|name| name.trim() != name) {
            remarks.add(RemarkKind::SpacesInNames, self.line);
        }
    }

    /// Notes fields that parse, but may not be read as intended.
    fn check_fields(&self, fields: &[Field], line: u64, remarks: &mut Remarks) {
        let dialect = self.dialect;
        let key = fields.get(self.key_index).filter(|field| !field.quoted);
        if key.is_some_and(|field| field.text.trim_ascii() != field.text) {
            remarks.add(RemarkKind::SpacesInKey, line);
        }
        if !dialect.quotes && fields.iter().any(|field| is_spreadsheet_quoted(&field.text)) {
            remarks.add(RemarkKind::QuotesKept, line);
        }
        let is_rule = |field: &Field| field.text.iter().all(|byte| b"-:= ".contains(byte));
        if fields.iter().all(is_rule) && fields.iter().any(|field| field.text.starts_with(b"---")) {
            remarks.add(RemarkKind::RuleKept, line);
        }
        if fields.iter().any(|field| !field.quoted && field.text == b"\\N") {
            remarks.add(RemarkKind::NullKept, line);
        }
        let separators = |text: &[u8]| text.iter().filter(|byte| **byte == dialect.separator).count();
        let is_row = |text: &[u8]| separators(text) + 1 == fields.len();
        let holds_rows = |field: &Field| field.text.split(|byte| *byte == b'\n').skip(1).any(is_row);
        if fields.len() > 1 && fields.iter().any(|field| field.quoted && holds_rows(field)) {
            remarks.add(RemarkKind::RowsInField, line);
        }
    }
}

/// Returns whether the quotes around this TSV field look like a spreadsheet's rather than part of the value. Spreadsheets quote a field
/// that contains a comma, a quote or a line break.
fn is_spreadsheet_quoted(text: &[u8]) -> bool {
    let Some(rest) = text.strip_prefix(b"\"") else { return false };
    match rest.strip_suffix(b"\"") {
        None => !rest.contains(&b'"'),
        Some(within) => {
            let quotes = within.iter().filter(|byte| **byte == b'"').count();
            let doubled = within.windows(2).filter(|pair| pair == b"\"\"").count();
            within.contains(&b',') && quotes == 0 || quotes > 0 && 2 * doubled == quotes
        }
    }
}

type ParsedRow = Result<(Vec<u8>, Vec<RowValue>), String>;

fn row(line: u64, parsed: ParsedRow) -> Result<Row, BadRow> {
    parsed.map(|(key, values)| Row { line, key, values }).map_err(|reason| BadRow { line, reason })
}

/// Parses a JSON object, and extracts its key.
fn keyed(text: &str, column: &str) -> ParsedRow {
    let key = object::key(&object::object(text)?, column)?;
    Ok((key.into_bytes(), vec![as_json(object::on_one_line(text.trim()))]))
}

fn as_json(json: String) -> RowValue {
    RowValue { bytes: json.into_bytes(), exact: None }
}

fn next_non_blank<R: BufRead>(lines: &mut Lines<R>) -> Result<Option<Line>, String> {
    while let Some(mut line) = lines.next()? {
        line.strip_bom();
        if !line.text.trim_ascii().is_empty() {
            return Ok(Some(line));
        }
    }
    Ok(None)
}
