//! Shows the progress of long commands: a bar with the rate on a terminal, and an occasional line otherwise.

use crate::output::{grouped, remark, stderr_columns};
use crate::wrap::sentence_lines;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// The progress of one import or export, on stderr.
pub struct Progress {
    bar: Option<ProgressBar>,
    quiet: bool,
    started: Instant,
    last_printed: Instant,
    /// The number of rows at the last update.
    rows: u64,
}

impl Progress {
    /// Starts showing progress. `bytes` is the total size, if known. With `quiet`, nothing is printed.
    pub fn begin(bytes: Option<u64>, quiet: bool) -> Progress {
        let bar = (!quiet && std::io::stderr().is_terminal()).then(|| bar(bytes));
        let now = Instant::now();
        Progress { bar, quiet, started: now, last_printed: now, rows: 0 }
    }

    /// Records that `rows` rows are done, and `bytes` bytes have been read.
    pub fn at(&mut self, rows: u64, bytes: u64) {
        // Reading the clock for every row would be too slow.
        if self.quiet || rows.abs_diff(self.rows) < ROWS_PER_UPDATE {
            return;
        }
        self.rows = rows;
        match &self.bar {
            Some(bar) => {
                bar.set_position(bytes);
                bar.set_message(format!("{} rows, {}", grouped(rows), self.rate()));
            }
            None if self.last_printed.elapsed() >= LINE_INTERVAL => {
                self.last_printed = Instant::now();
                eprintln!("{} rows, {}", grouped(rows), self.rate());
            }
            None => {}
        }
    }

    /// Removes the bar, and returns the elapsed time.
    pub fn end(self) -> Duration {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        self.started.elapsed()
    }

    /// Prints a line above the bar.
    pub fn remark(&self, text: &str) {
        match &self.bar {
            Some(bar) => bar.suspend(|| remark(text)),
            None => remark(text),
        }
    }

    fn rate(&self) -> String {
        rate(self.rows, self.started.elapsed())
    }
}

/// The progress of a command that describes each step with a message, on stderr.
pub struct Steps {
    bar: Option<ProgressBar>,
    quiet: bool,
    started: Instant,
    last_message: String,
}

impl Steps {
    /// Starts showing progress towards `steps` steps. With `quiet`, nothing is printed.
    pub fn begin(steps: u64, quiet: bool) -> Steps {
        let bar = (!quiet && std::io::stderr().is_terminal()).then(|| {
            let style = ProgressStyle::with_template("{bar:16} {percent:>3}%  {msg}");
            ProgressBar::new(steps).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        });
        Steps { bar, quiet, started: Instant::now(), last_message: String::new() }
    }

    /// Records how many steps are done, and what is happening now. Without a terminal, the message is printed only when it changes.
    pub fn at(&mut self, steps: u64, message: &str) {
        match &self.bar {
            Some(bar) => {
                bar.set_position(steps);
                bar.set_message(beside_bar(message, STEPS_BAR_COLUMNS));
            }
            None if !self.quiet && self.last_message != message => {
                eprintln!("{message}");
                self.last_message = message.to_string();
            }
            None => {}
        }
    }

    /// Removes the bar, and returns the elapsed time.
    pub fn end(self) -> Duration {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
        self.started.elapsed()
    }
}

/// Wraps a message into the space to the right of a bar that takes `bar_columns`.
pub fn beside_bar(message: &str, bar_columns: usize) -> String {
    let lines = sentence_lines(message, stderr_columns().saturating_sub(bar_columns));
    lines.join(&format!("\n{}", " ".repeat(bar_columns)))
}

/// Returns the rows per second as text.
pub fn rate(rows: u64, elapsed: Duration) -> String {
    format!("{}/s", grouped((rows as f64 / elapsed.as_secs_f64().max(0.001)) as u64))
}

fn bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:24} {percent:>3}%  {msg}  {eta} left"),
        None => (ProgressBar::new_spinner(), "{spinner} {msg}"),
    };
    // The templates are constant and valid. If one were not, a default bar would do.
    bar.with_style(ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// The columns before the message in the template of [`Steps`].
const STEPS_BAR_COLUMNS: usize = 23;
const ROWS_PER_UPDATE: u64 = 64;
const LINE_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_advances_when_rows_arrive_a_partition_at_a_time() {
        let bar = ProgressBar::hidden();
        let mut progress = Progress { bar: Some(bar.clone()), ..Progress::begin(None, false) };
        progress.at(3907, 1);
        progress.at(7811, 2);
        assert_eq!(bar.position(), 2);
    }
}
