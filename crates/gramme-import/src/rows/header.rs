//! Detects a table's header and dialect. Users put titles above their tables, and save "CSV" with semicolons or tabs. So this module tries
//! the likely separators on each line, and takes the first line that splits into fields which include the key column's name.

use super::fields::{Dialect, Field, SyntaxError};
use super::lines::{Line, Lines};
use super::{Format, Options, formulas, not_utf8};
use gramme_core::limits::HEADER_LINES_MAX;
use std::io::BufRead;

/// A table's header and dialect.
#[derive(Debug)]
pub(super) struct Header {
    pub(super) dialect: Dialect,
    /// The column names. In CSV, spaces around a name are trimmed unless it is quoted.
    pub(super) columns: Vec<String>,
    /// The number of unnamed columns at the end of the header.
    pub(super) nameless: usize,
    pub(super) key_index: usize,
    /// The line where the header starts, or 0 if it comes from `--columns`. `is_first` is true if there are no rows above it.
    pub(super) line: u64,
    pub(super) is_first: bool,
}

impl Header {
    /// Builds the header from `--columns`, for a file without one.
    pub(super) fn from_options(
        format: Format,
        options: &Options,
        key: Option<&str>,
    ) -> Result<Header, String> {
        let columns = options.columns.clone();
        let names = columns.join(", ");
        let key = key.ok_or_else(|| format!("choose the key column with --key: the columns are {names}"))?;
        let key_index = columns.iter().position(|column| column == key);
        Ok(Header {
            dialect: dialects(format, options)[0],
            key_index: key_index.ok_or_else(|| format!("--key is {key:?}, but --columns names {names}"))?,
            columns,
            nameless: 0,
            line: 0,
            is_first: true,
        })
    }

    /// Reads the file up to the end of the header. Returns `None` if the file is empty.
    pub(super) fn find<R: BufRead>(
        lines: &mut Lines<R>,
        format: Format,
        options: &Options,
        key: Option<&str>,
    ) -> Result<Option<Header>, String> {
        let mut dialects = dialects(format, options);
        // The bytes read so far.
        let mut head = Vec::new();
        let mut skipped = 0;
        for _ in 0..HEADER_LINES_MAX {
            let Some(mut line) = lines.next()? else { break };
            if head.is_empty() {
                line.strip_bom();
            }
            let is_blank =
                line.text.is_empty() || line.is_blank() && key.is_none_or(|key| !key.trim().is_empty());
            if head.is_empty() && (is_blank || apply_sep_line(&line, key, &mut dialects)) {
                skipped = lines.number;
                continue;
            }
            head.extend_from_slice(&line.text);
            head.extend_from_slice(line.end.as_bytes());
            let Some(key) = key else { break };
            for dialect in &dialects {
                match header(&head, *dialect, key) {
                    Ok(Some((row, dialect))) => {
                        return Header::from_row(row, dialect, skipped, options.verbatim).map(Some);
                    }
                    // The next line may close this quote. A less likely separator would find only part of the header.
                    Err(SyntaxError::UnclosedQuote(_)) => break,
                    Ok(None) | Err(SyntaxError::Invalid(_)) => {}
                }
            }
        }
        if head.is_empty() { Ok(None) } else { Err(missing_key_error(&head, &dialects, key)) }
    }

    fn from_row(mut row: Row, dialect: Dialect, skipped: u64, verbatim: bool) -> Result<Header, String> {
        let line = skipped + row.line;
        let is_space = |byte: &u8| dialect.quotes && *byte == b' ';
        let is_nameless = |field: &Field| !field.quoted && field.text.iter().all(is_space);
        let named = row.fields.iter().rposition(|field| !is_nameless(field)).map_or(0, |last| last + 1);
        let nameless = row.fields.len() - named;
        row.fields.truncate(named);
        if !verbatim {
            formulas::unescape(&mut row.fields);
        }
        let names = row.fields.into_iter().map(|field| name(field, dialect));
        let columns =
            names.collect::<Option<Vec<String>>>().ok_or_else(|| format!("line {line}: {}", not_utf8()))?;
        for (index, column) in columns.iter().enumerate() {
            if columns[..index].contains(column) {
                return Err(format!(
                    "line {line}: the header names the column {column:?} twice: rename one of them"
                ));
            }
        }
        Ok(Header { dialect, columns, nameless, key_index: row.key_index, line, is_first: row.is_first })
    }
}

/// A row that names the key column.
struct Row {
    fields: Vec<Field>,
    key_index: usize,
    line: u64,
    is_first: bool,
}

/// Returns the last row of `head` if it is a header: it names the key column, and every row above it has fewer non-empty fields. A title
/// has fewer, whereas a data row would have as many.
fn header(head: &[u8], dialect: Dialect, key: &str) -> Result<Option<(Row, Dialect)>, SyntaxError> {
    let mut rows = rows(head, dialect)?;
    let Some((line, mut fields)) = rows.pop() else { return Ok(None) };
    let mut dialect = dialect;
    let mut after_separators = fields.iter().skip(1).filter(|field| !field.text.is_empty()).peekable();
    if dialect.quotes && after_separators.peek().is_some() && after_separators.all(|field| field.indented) {
        dialect.spaced = true;
        fields = self::rows(head, dialect)?.pop().map_or(fields, |(_, fields)| fields);
    }
    let Some(key_index) = position(&fields, key) else { return Ok(None) };
    let filled = |fields: &[Field]| fields.iter().filter(|field| !field.text.trim_ascii().is_empty()).count();
    let below_titles = rows.iter().all(|(_, above)| filled(above) < filled(&fields));
    let is_first = rows.is_empty();
    Ok(below_titles.then_some((Row { fields, key_index, line, is_first }, dialect)))
}

/// Splits lines into rows, each with its line number.
fn rows(head: &[u8], dialect: Dialect) -> Result<Vec<(u64, Vec<Field>)>, SyntaxError> {
    let mut lines = Lines::new(head);
    let mut rows = Vec::new();
    while let Some(line) = lines.next()? {
        let number = lines.number;
        rows.push((number, dialect.row(line, &mut lines)?));
    }
    Ok(rows)
}

/// Returns the index of the key column: the one with exactly this name, or else the only one that differs just in case or surrounding
/// spaces.
fn position(fields: &[Field], key: &str) -> Option<usize> {
    let exactly = |name: &str| fields.iter().position(|field| field.text == name.as_bytes());
    if let Some(at) = formulas::escaped(key).and_then(|name| exactly(&name)).or_else(|| exactly(key)) {
        return Some(at);
    }
    let normalize = |text: &str| text.trim().to_lowercase();
    let wanted = normalize(key);
    let is_match =
        |field: &Field| std::str::from_utf8(&field.text).is_ok_and(|text| normalize(text) == wanted);
    let mut candidates = fields.iter().enumerate().filter(|(_, field)| is_match(field));
    let (at, _) = candidates.next()?;
    candidates.next().is_none().then_some(at)
}

fn name(field: Field, dialect: Dialect) -> Option<String> {
    let text = String::from_utf8(field.text).ok()?;
    Some(if field.quoted || !dialect.quotes { text } else { text.trim().to_string() })
}

/// Returns the possible dialects of this format, most likely first.
fn dialects(format: Format, options: &Options) -> Vec<Dialect> {
    let dialect =
        |separator, quotes| Dialect { separator, quotes, spaced: false, backslashes: options.backslashes };
    match (options.separator, format) {
        (Some(separator), _) => vec![dialect(separator, true)],
        (None, Format::Tsv) => vec![
            Dialect { backslashes: false, ..dialect(b'\t', false) },
            dialect(b'\t', true),
            dialect(b',', true),
            dialect(b';', true),
            dialect(b'|', true),
        ],
        (None, _) => b",;\t|".map(|separator| dialect(separator, true)).into(),
    }
}

/// Returns whether this is Excel's separator line, such as `sep=;`. If so, only that separator is tried. The line may have trailing
/// separators, added by a program that treated it as a row.
fn apply_sep_line(line: &Line, key: Option<&str>, dialects: &mut Vec<Dialect>) -> bool {
    let (separator, rest) = match &*line.text {
        [b's', b'e', b'p', b'=', separator, rest @ ..] => (*separator, rest),
        [b'"', b's', b'e', b'p', b'=', separator, b'"', rest @ ..] => (*separator, rest),
        _ => return false,
    };
    let only_separators = rest.iter().all(|byte| b",;\t|".contains(byte));
    let is_key = key.is_some_and(|key| key.starts_with("sep="));
    if !only_separators || is_key || separator == b'"' || separator.is_ascii_alphanumeric() {
        return false;
    }
    // If the user named a separator, there is only one dialect, and the `sep=` line does not change it.
    if dialects.len() > 1 {
        dialects.retain(|dialect| dialect.quotes);
        dialects.truncate(1);
        dialects[0].separator = separator;
    }
    true
}

/// Returns the error for a file in which no line names the key column.
fn missing_key_error(head: &[u8], dialects: &[Dialect], key: Option<&str>) -> String {
    let first = dialects.iter().filter_map(|dialect| rows(head, *dialect).ok()?.into_iter().next());
    let Some((_, fields)) = first.max_by_key(|(_, fields)| fields.len()) else {
        return "its first line must name the columns, and has a quote that is never closed".to_string();
    };
    let names = fields.iter().map(|field| String::from_utf8_lossy(&field.text).trim().to_string());
    let mut names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
    let more = names.len().saturating_sub(NAMES_MAX);
    names.truncate(NAMES_MAX);
    let may_be_several = names.len() == 1 && names[0].contains(|c: char| !c.is_alphanumeric() && c != '_');
    let names = names.join(", ");
    let more = match more {
        0 if may_be_several => "; if that is several columns, set the delimiter with --separator".to_string(),
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    match key {
        Some(key) => format!("there is no column {key:?} to take keys from: the file has {names}{more}"),
        None => format!("choose the key column with --key: the file has {names}{more}"),
    }
}

/// The maximum number of column names that the error lists.
const NAMES_MAX: usize = 20;
