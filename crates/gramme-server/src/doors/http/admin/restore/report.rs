//! Sums up what has happened to the rows of a request.

use super::{RestoreMode, Written};
use crate::doors::http::problem::Problem;
use crate::telemetry::activity::key_name;
use axum::http::StatusCode;
use gramme_api::restore::{FailedRow, RestoreReport, SkipReason, SkippedKey};
use gramme_node::request::RowResult;

/// With `has_names`, the report names all keys that have changed.
pub(super) fn report(written: Vec<Written>, mode: RestoreMode, has_names: bool) -> RestoreReport {
    let (mut report, mut changed, mut kept_keys) = (RestoreReport::default(), 0, Vec::new());
    for (key, result) in written {
        if let Some(reason) = skip_reason(&result, mode) {
            report.skipped_keys.push(SkippedKey { key: key_name(&key), reason });
        }
        match result.and_then(refuse_conflict) {
            Ok(RowResult::Kept) => {
                report.kept += 1;
                kept_keys.extend((kept_keys.len() < LISTED_MAX).then(|| key_name(&key)));
            }
            Ok(result) => {
                report.stored += 1;
                report.empty += u64::from(result == RowResult::Empty);
                changed += u64::from(result == RowResult::Changed);
                report
                    .changed_keys
                    .extend((has_names && result == RowResult::Changed).then(|| key_name(&key)));
                report.deleted_keys.extend((result == RowResult::Removed).then(|| key_name(&key)));
            }
            Err(problem) => {
                report.failures += 1;
                if report.failed.len() < LISTED_MAX {
                    report.failed.push(FailedRow { key: key_name(&key), problem: problem.body() });
                }
            }
        }
    }
    RestoreReport { changed, kept_keys: (mode == RestoreMode::Follow).then_some(kept_keys), ..report }
}

fn skip_reason(result: &Result<RowResult, Problem>, mode: RestoreMode) -> Option<SkipReason> {
    Some(match result {
        _ if mode == RestoreMode::Follow => return None,
        Ok(RowResult::Changed | RowResult::Removed | RowResult::Same | RowResult::Empty) => return None,
        Ok(RowResult::Deleted) => SkipReason::Deleted,
        Ok(RowResult::Overwritten) => SkipReason::Overwritten,
        Ok(RowResult::Kept) if mode == RestoreMode::Anew => SkipReason::HasValue,
        Ok(RowResult::Kept) => SkipReason::NoSavedValue,
        Ok(RowResult::Conflict) => SkipReason::Conflict,
        Err(_) => SkipReason::Failed,
    })
}

/// A conflict is a failure, since nobody has deleted or overwritten the saved value.
fn refuse_conflict(result: RowResult) -> Result<RowResult, Problem> {
    let detail = "clients have begun this collection or counter anew while it was lost, and a strict bucket cannot merge the two: --overwrite replaces it with the saved one";
    match result {
        RowResult::Conflict => Err(Problem::refused(StatusCode::CONFLICT, "declined", detail)),
        result => Ok(result),
    }
}

/// The maximum number of failures and of kept keys that a response lists.
const LISTED_MAX: usize = 100;
