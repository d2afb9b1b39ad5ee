//! Counts the rows or keys that were not stored, and keeps the first few reasons.

use gramme_cli::output::{grouped, remark};

#[derive(Debug, Default)]
pub(super) struct Reasons {
    /// How many failed.
    pub(super) failed: u64,
    pub(super) first: Vec<String>,
}

impl Reasons {
    pub(super) fn add(&mut self, reason: String) {
        self.failed += 1;
        if self.first.len() < REASONS_MAX {
            self.first.push(reason);
        }
    }

    pub(super) fn print(&self) {
        self.first.iter().for_each(|reason| remark(reason));
        if self.failed > self.first.len() as u64 {
            eprintln!("... and {} more", grouped(self.failed - self.first.len() as u64));
        }
    }
}

/// The maximum number of reasons that are printed.
const REASONS_MAX: usize = 10;
