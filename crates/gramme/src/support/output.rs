//! What commands print: results to stdout, remarks to stderr.

use crate::support::failure::Failure;
use comfy_table::{Table, presets};
use gramme_server::escapes::{self, Escaping};
pub(crate) use gramme_server::figures::{counted, grouped};
use serde_json::Value as Json;
use std::io::{IsTerminal, Write};

/// Returns stdout. Files and pipes get every byte as it is. A terminal gets control characters as escapes, since it would obey them.
pub(crate) fn stdout() -> Box<dyn Write> {
    let out = std::io::stdout().lock();
    if out.is_terminal() { Box::new(Escaping::new(out)) } else { Box::new(out) }
}

/// Prints to stderr a text that may quote keys, values or files.
pub(crate) fn remark(text: &str) {
    eprintln!("{}", escapes::lines(text.as_bytes()));
}

/// Prints a JSON document, indented so that people can read it.
pub(crate) fn print_json(json: &Json) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(json).map_err(std::io::Error::from)?;
    print_line(&text)
}

pub(crate) fn print_line(text: &str) -> Result<(), Failure> {
    let mut out = stdout();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Prints a value. On a terminal it adds an end of line if there is none, so that the prompt begins on its
/// own line.
pub(crate) fn print_value(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = stdout();
    out.write_all(bytes)?;
    if std::io::stdout().is_terminal() && !bytes.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

/// Returns a table without borders, as wide as its text.
pub(crate) fn table<S: ToString>(header: impl IntoIterator<Item = S>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header.into_iter().map(|word| word.to_string()));
    table
}

/// Returns a table as text, without the blanks that comfy-table puts around it.
pub(crate) fn lines(table: &Table) -> String {
    let text = table.to_string();
    let lines = text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end());
    lines.collect::<Vec<_>>().join("\n")
}

/// Prints to stderr which nodes were asked and answered.
pub(crate) fn remark_explanation(via: &gramme_client::Via) {
    if via.retried {
        eprintln!("a first attempt at another node was not answered");
    }
    eprintln!(
        "answered by {}{}",
        via.node,
        via.acks.as_deref().map(|a| format!("; acks {a}")).unwrap_or_default()
    );
    via.explain.iter().for_each(|line| remark(line));
}
