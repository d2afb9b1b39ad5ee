//! The output of commands: results go to stdout, and diagnostics to stderr.

use crate::support::failure::Failure;
use comfy_table::{Table, presets};
use gramme_server::escapes::{self, Escaping};
pub(crate) use gramme_server::figures::{counted, grouped};
use serde_json::Value as Json;
use std::io::{IsTerminal, Write};

/// Returns stdout. Files and pipes get the bytes unchanged. On a terminal, control characters are escaped.
pub(crate) fn stdout() -> Box<dyn Write> {
    let out = std::io::stdout().lock();
    if out.is_terminal() { Box::new(Escaping::new(out)) } else { Box::new(out) }
}

/// Prints a message to stderr. Control characters are escaped, since it may quote keys, values or files.
pub(crate) fn remark(text: &str) {
    eprintln!("{}", escapes::lines(text.as_bytes()));
}

/// Pretty-prints a JSON document.
pub(crate) fn print_json(json: &Json) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(json).map_err(std::io::Error::from)?;
    print_line(&text)
}

pub(crate) fn print_line(text: &str) -> Result<(), Failure> {
    let mut out = stdout();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Prints a value. On a terminal it adds a missing final newline, so that the prompt starts on its own line.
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

/// Renders a table, without the padding that comfy-table puts around it.
pub(crate) fn lines(table: &Table) -> String {
    let text = table.to_string();
    let lines = text.lines().map(|line| line.strip_prefix(' ').unwrap_or(line).trim_end());
    lines.collect::<Vec<_>>().join("\n")
}

/// Prints to stderr which nodes were contacted, and which replied.
pub(crate) fn print_explanation(via: &gramme_client::Via) {
    if via.retried {
        eprintln!("a first attempt on another node got no response");
    }
    eprintln!(
        "answered by {}{}",
        via.node,
        via.acks.as_deref().map(|a| format!("; acks {a}")).unwrap_or_default()
    );
    via.explain.iter().for_each(|line| remark(line));
}
