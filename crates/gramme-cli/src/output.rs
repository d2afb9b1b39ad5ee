//! The output of commands: results go to stdout, and diagnostics to stderr. Text for people is fitted to the terminal. Files and pipes get
//! whole lines, for `grep`.

use crate::failure::Failure;
use crate::{fit, wrap};
use comfy_table::{Table, presets};
use gramme_text::escapes::{self, Escaping};
pub use gramme_text::figures::{counted, grouped};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::ioctl_fionread;
use serde_json::Value as Json;
use std::fs::File;
use std::io::{IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;

/// Returns stdout. Files and pipes get the bytes unchanged. On a terminal, control characters are escaped.
pub fn stdout() -> Box<dyn Write> {
    let out = std::io::stdout().lock();
    if out.is_terminal() { Box::new(Escaping::new(out)) } else { Box::new(out) }
}

/// If stdout is a file, makes it private. A command calls this before it prints a secret or the data of a bucket.
pub fn restrict_stdout() {
    if let Ok(file) = stdout_file() {
        gramme_files::restrict(&file);
    }
}

/// Waits until what was printed is on disk or, in a pipe, until the other end has read it.
pub fn await_delivery() -> std::io::Result<()> {
    let file = stdout_file()?;
    let kind = file.metadata()?.file_type();
    let mut is_closed = false;
    while kind.is_fifo() && ioctl_fionread(&file)? > 0 {
        if is_closed {
            return Err(std::io::ErrorKind::BrokenPipe.into());
        }
        let pause = Timespec { tv_sec: 0, tv_nsec: 2_000_000 };
        is_closed =
            poll(&mut [PollFd::new(&file, PollFlags::empty())], Some(&pause)).is_ok_and(|ready| ready > 0);
    }
    if kind.is_file() { file.sync_data() } else { Ok(()) }
}

fn stdout_file() -> std::io::Result<File> {
    std::io::stdout().as_fd().try_clone_to_owned().map(File::from)
}

/// Prints a message to stderr. Control characters are escaped, since it may quote keys, values or files.
pub fn remark(text: &str) {
    eprintln!("{}", wrap::text(&escapes::lines(text.as_bytes()), stderr_columns()));
}

/// Returns the width to which results are fitted: that of the terminal, or else `COLUMNS`, which `watch` sets for its command.
fn stdout_columns() -> Option<usize> {
    // Unit tests must not depend on the terminal that runs them.
    if cfg!(test) {
        return None;
    }
    let variable = || std::env::var("COLUMNS").ok()?.parse().ok().filter(|columns| *columns >= COLUMNS_MIN);
    terminal_columns(std::io::stdout()).or_else(variable)
}

/// Returns the width of the terminal on stderr, which is unlimited if there is none.
pub fn stderr_columns() -> usize {
    terminal_columns(std::io::stderr()).unwrap_or(usize::MAX)
}

fn terminal_columns(stream: impl AsFd) -> Option<usize> {
    let columns = usize::from(rustix::termios::tcgetwinsize(stream).ok()?.ws_col);
    (columns >= COLUMNS_MIN).then_some(columns)
}

/// Text is not fitted to fewer columns than this. A terminal that does not know its size reports 0.
const COLUMNS_MIN: usize = 20;

/// Pretty-prints a JSON document.
pub fn print_json(json: &Json) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(json).map_err(std::io::Error::from)?;
    print_line(&text)
}

/// Prints text for people, wrapped to the width of the terminal.
pub fn print_text(text: &str) -> Result<(), Failure> {
    print_line(&wrap::text(text, stdout_columns().unwrap_or(usize::MAX)))
}

/// Prints a line without wrapping it, as keys, tokens and JSON need.
pub fn print_line(text: &str) -> Result<(), Failure> {
    let mut out = stdout();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Prints a value. On a terminal it adds a missing final newline, so that the prompt starts on its own line.
pub fn print_value(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = stdout();
    out.write_all(bytes)?;
    if std::io::stdout().is_terminal() && !bytes.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    Ok(out.flush()?)
}

/// Returns a table without borders, as wide as its text.
pub fn table<S: ToString>(header: impl IntoIterator<Item = S>) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header.into_iter().map(|word| word.to_string()));
    table
}

/// Renders a table, fitted to the width of the terminal.
pub fn lines(table: &Table) -> String {
    lines_hiding(table, &[])
}

/// Like [`lines`], but a narrow terminal hides the `optional` columns, in this order.
pub fn lines_hiding(table: &Table, optional: &[&str]) -> String {
    stdout_columns().map_or_else(|| fit::unfitted(table), |columns| fit::fitted(table, optional, columns))
}

/// Prints to stderr which nodes were contacted, and which replied.
pub fn print_explanation(via: &gramme_client::Via) {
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
