//! Counts and reports the results of an import. A row counts as stored only once the cluster has acknowledged it.

use crate::rows::BadRow;
use gramme_cli::failure::Failure;
use gramme_cli::keys::readable;
use gramme_cli::output::{counted, grouped, print_json, print_text, remark};
use gramme_cli::progress::rate;
use serde_json::json;
use std::time::Duration;

use super::reasons::Reasons;
use super::store::{RowOutcome, RowResult};

/// How many rows were stored, skipped and rejected.
#[derive(Debug, Default)]
pub(super) struct Totals {
    /// Rows read, including invalid ones.
    pub(super) rows: u64,
    stored: u64,
    /// Rows that failed on the first node, and succeeded on a second.
    retried: u64,
    /// Rows whose key already appeared earlier in the file.
    pub(super) repeated: u64,
    /// Entries that were skipped because all their values had expired.
    expired: u64,
    reasons: Reasons,
    /// Failed rows that are invalid in the file, so that a retry cannot help.
    pub(super) invalid: u64,
    /// How many rows have failed since the last stored one.
    pub(super) failed_in_a_row: u64,
    /// Remarks about unusual lines in the file.
    pub(super) remarks: Vec<String>,
}

impl Totals {
    pub(super) fn add_result(&mut self, result: RowResult) {
        match result.outcome {
            Ok(RowOutcome::Stored { retried }) => {
                self.stored += 1;
                self.retried += u64::from(retried);
                self.failed_in_a_row = 0;
            }
            Ok(RowOutcome::Expired) => self.expired += 1,
            Err(reason) => {
                self.failed_in_a_row += 1;
                self.fail(format!("line {} ({}): {reason}", result.line, readable(&result.key)));
            }
        }
    }

    pub(super) fn add_invalid(&mut self, add_invalid: &BadRow) {
        self.invalid += 1;
        self.fail(format!("line {}: {}", add_invalid.line, add_invalid.reason));
    }

    pub(super) fn fail(&mut self, reason: String) {
        self.reasons.add(reason);
    }

    /// Prints the results, as text or JSON.
    pub(super) fn report(&self, bucket: &str, elapsed: Duration, json: bool) -> Result<(), Failure> {
        if json {
            return print_json(&json!({
                "rows": self.rows,
                "stored": self.stored,
                "retried": self.retried,
                "repeated": self.repeated,
                "expired": self.expired,
                "failed": self.reasons.failed,
                "reasons": self.reasons.first,
                "remarks": self.remarks,
                "seconds": elapsed.as_secs_f64(),
            }));
        }
        let mut summary = format!("{} stored in bucket {bucket}", counted(self.stored, "row", "rows"));
        summary.push_str(&format!(" in {:.1} s ({})", elapsed.as_secs_f64(), rate(self.stored, elapsed)));
        if self.retried > 0 {
            summary.push_str(&format!(", {} of them after a retry on a second node", grouped(self.retried)));
        }
        summary.push_str(&format!(", {} failed", grouped(self.reasons.failed)));
        print_text(&summary)?;
        if self.repeated > 0 {
            let verb = if self.repeated == 1 { "has" } else { "have" };
            print_text(&format!(
                "{} {verb} the key of an earlier row, which the later one replaced",
                counted(self.repeated, "row", "rows")
            ))?;
        }
        if self.expired > 0 {
            print_text(&format!("{} skipped as expired", counted(self.expired, "row", "rows")))?;
        }
        self.remarks.iter().for_each(|text| remark(text));
        self.reasons.print();
        Ok(())
    }

    /// Fails if any row was not stored.
    pub(super) fn exit_status(&self) -> Result<(), Failure> {
        if self.reasons.failed == 0 {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "not stored: {} of {}; {}",
            grouped(self.reasons.failed),
            counted(self.rows, "row", "rows"),
            if self.invalid > 0 {
                "correct the reported rows, and import the file again"
            } else {
                "import the file again to store what is missing"
            }
        )))
    }
}
