//! Warnings about lines that are valid in their format, but may not have been read as intended. They are printed at the end, one per kind.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RemarkKind {
    /// There are titles above the header.
    LateHeader,
    /// A row repeats the header.
    HeaderAgain,
    /// A field of a TSV file has quotes, as spreadsheets write them.
    QuotesKept,
    /// A row has only dashes.
    RuleKept,
    /// A field is `\N`, which some databases write for NULL.
    NullKept,
    /// The names of columns in a TSV file have spaces around them.
    SpacesInNames,
    SpacesInKey,
    /// The apostrophe before a formula was removed.
    Formula,
    /// A quoted field continues over lines that look like rows.
    RowsInField,
    /// An entry has JSON text and no type, which is how earlier releases exported collections.
    UntypedJson,
}

/// For each kind of remark, the number of the first such line, and how many such lines there are.
#[derive(Debug, Default)]
pub(super) struct Remarks(BTreeMap<RemarkKind, (u64, u64)>);

impl Remarks {
    pub(super) fn add(&mut self, kind: RemarkKind, line: u64) {
        self.0.entry(kind).or_insert((line, 0)).1 += 1;
    }

    pub(super) fn render(&self) -> Vec<String> {
        let format_remark = |(kind, (line, times)): (&RemarkKind, &(u64, u64))| {
            let more = if *times > 1 { format!(" (and {} more)", times - 1) } else { String::new() };
            format!("line {line}{more}: {}", kind.as_str())
        };
        self.0.iter().map(format_remark).collect()
    }
}

impl RemarkKind {
    fn as_str(self) -> &'static str {
        match self {
            RemarkKind::LateHeader => "the header is here; the lines above it are not rows",
            RemarkKind::HeaderAgain => {
                "it repeats the header, and was treated as a row: were two files concatenated?"
            }
            RemarkKind::QuotesKept => {
                "quotes around a field are part of it in TSV: if a spreadsheet wrote the file, add --format csv"
            }
            RemarkKind::Formula => {
                "an apostrophe before a formula, as export writes it, was left out: --verbatim keeps it"
            }
            RemarkKind::UntypedJson => {
                "JSON without a type is imported as a string: if it was a collection that an earlier release exported, export it again with this one"
            }
            RemarkKind::RuleKept => "a line of dashes was treated as a row",
            RemarkKind::NullKept => "\\N is kept as text: some databases write it for NULL",
            RemarkKind::SpacesInNames => "spaces around the names of columns are part of them in TSV",
            RemarkKind::SpacesInKey => "spaces around the key are part of it: lookups must include them",
            RemarkKind::RowsInField => {
                "a quoted field spans lines that look like rows: if they are, a closing quote is missing here"
            }
        }
    }
}
