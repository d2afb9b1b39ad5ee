//! What an export prints at its end, and whether it has succeeded.

use super::{Export, Totals};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, remark};
use gramme_cli::progress::rate;
use serde_json::json;

impl Export {
    /// Succeeds only if Redis gets all that the bucket has.
    pub(super) fn check_equal(&self, totals: &Totals) -> Result<(), Failure> {
        let of_all = format!("of {}", counted(totals.keys, "key", "keys"));
        if totals.failed > 0 {
            return Err(Failure::failed(format!(
                "the copy is incomplete or different for {} {of_all}",
                grouped(totals.failed)
            )));
        }
        totals.check_complete()?;
        if totals.lost_attributes > 0 && !self.drop_metadata {
            return Err(Failure::failed(format!(
                "{} {of_all} were copied without their content type or metadata, such as {}: --drop-metadata accepts that",
                grouped(totals.lost_attributes),
                totals.bare_keys.join(", ")
            )));
        }
        Ok(())
    }

    pub(super) fn report(&self, totals: &Totals, elapsed: std::time::Duration) {
        if self.json {
            let report = json!({
                "keys": totals.keys, "written": totals.written, "conflicts": totals.conflicts, "failed": totals.failed,
                "bare": totals.lost_attributes, "collections": totals.collections, "formulas": totals.formulas,
                "bare_keys": totals.bare_keys, "field_ttls": totals.field_ttls, "field_ttl_keys": totals.field_ttl_keys,
                "disputed_keys": totals.disputed_keys, "reasons": totals.reasons, "unseen_columns": totals.missing_columns, "seconds": elapsed.as_secs_f64(),
                "snapshot": totals.snapshot_ms.map(gramme_text::time::iso), "warning": totals.warning,
            });
            remark(&report.to_string());
            return;
        }
        let destination = self.out.as_ref().map(|out| format!(" to {}", out.display())).unwrap_or_default();
        let (rows, speed) = (
            if self.is_for_redis() {
                counted(totals.written, "key", "keys")
            } else {
                counted(totals.written, "row", "rows")
            },
            rate(totals.written, elapsed),
        );
        remark(&format!(
            "{rows} written{destination} in {:.1} s ({speed}), {} left out",
            elapsed.as_secs_f64(),
            grouped(totals.skipped())
        ));
        totals.warning.iter().chain(&totals.reasons).for_each(|line| remark(line));
        if totals.skipped() > totals.reasons.len() as u64 {
            remark(&format!("... and {} more", grouped(totals.skipped() - totals.reasons.len() as u64)));
        }
        if totals.field_ttls > 0 && self.to.is_none() {
            remark(&format!(
                "the file needs Redis 7.4 or later, for the TTLs of the fields of {}, such as {}: use --to for Valkey",
                counted(totals.field_ttls, "hash", "hashes"),
                totals.field_ttl_keys.join(", ")
            ));
        }
        if !totals.disputed_keys.is_empty() && self.to.is_none() {
            remark(&format!(
                "Redis 8.8 and Valkey 9.1 crash when they read the stream {} from this file, since they encode one of its lengths differently: use --to for them",
                totals.disputed_keys.join(" or ")
            ));
        }
        if totals.lost_attributes > 0 && self.is_for_redis() {
            remark(&format!(
                "{} a content type or metadata, which Redis cannot hold",
                counted(totals.lost_attributes, "key has", "keys have")
            ));
        } else if totals.lost_attributes > 0 {
            remark(&format!(
                "{} expire or have metadata, which rows cannot represent: --format entries keeps it",
                counted(totals.lost_attributes, "row", "rows")
            ));
        }
        if totals.collections > 0 {
            remark(&format!(
                "{} from hashes or sorted sets, and would be imported as strings: --format entries keeps the type",
                counted(totals.collections, "row is", "rows are")
            ));
        }
        if totals.formulas > 0 {
            let formulas = counted(totals.formulas, "formula", "formulas");
            remark(&format!(
                "{formulas} prefixed with an apostrophe, so that spreadsheets show text: --verbatim leaves it out"
            ));
        }
        if !totals.missing_columns.is_empty() {
            remark(&format!("no row has a column {}", totals.missing_columns.join(" or ")));
        }
    }
}
