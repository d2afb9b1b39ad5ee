//! What an export prints at its end, and whether it has succeeded.

use super::{Export, Totals};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, remark};
use gramme_cli::progress::rate;
use serde_json::json;
use std::path::Path;
use std::time::Duration;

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
        if !totals.disputed_keys.is_empty() && self.to.is_none() && !self.older_redis {
            return Err(Failure::failed(format!(
                "Redis 8.8 and Valkey 9.1 would crash on the stream {}: use --to for them, or --older-redis for earlier releases",
                totals.disputed_keys.join(" or ")
            )));
        }
        Ok(())
    }

    /// Succeeds only if all keys are in the file. Rows may lack some of what a key has only if the user has asked for rows with a flag.
    pub(super) fn check_rows(&self, totals: &Totals) -> Result<(), Failure> {
        totals.check_complete()?;
        let is_lossy = totals.loses_keys || totals.lost_attributes + totals.collections > 0;
        if is_lossy && self.format.is_none() && self.columns.is_empty() {
            return Err(Failure::failed(
                "a table loses the names, types, TTLs or metadata of these keys: use a .jsonl file, or insist with --format csv or tsv",
            ));
        }
        Ok(())
    }

    pub(super) fn report(&self, totals: &Totals, elapsed: Duration, file: Option<&Path>) {
        if self.json {
            let report = json!({
                "keys": totals.keys, "written": totals.written, "conflicts": totals.conflicts, "failed": totals.failed,
                "bare": totals.lost_attributes, "collections": totals.collections, "formulas": totals.formulas,
                "bare_keys": totals.bare_keys, "field_ttls": totals.field_ttls, "field_ttl_keys": totals.field_ttl_keys,
                "disputed_keys": totals.disputed_keys, "reasons": totals.reasons, "unseen_columns": totals.missing_columns,
                "seconds": elapsed.as_secs_f64(), "file": file.map(Path::to_string_lossy),
                "snapshot": totals.snapshot_ms.map(gramme_text::time::iso), "keys_lost": totals.loses_keys,
            });
            remark(&report.to_string());
            return;
        }
        let destination = file.map(|out| format!(" to {}", out.display())).unwrap_or_default();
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
        totals.reasons.iter().for_each(|line| remark(line));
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
        if totals.loses_keys {
            remark("no column has the names of the keys: --format entries keeps them");
        }
        if totals.lost_attributes > 0 && self.is_for_redis() {
            remark(&format!(
                "{} a content type or metadata, which Redis cannot hold",
                counted(totals.lost_attributes, "key has", "keys have")
            ));
        } else if totals.lost_attributes > 0 {
            remark(&format!(
                "{} expire or have a content type or metadata, which rows cannot represent: --format entries keeps it",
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
