//! Tells the operator what a restore has done and what it has skipped, and decides its exit code.

use super::settings::{RestoredSettings, SkippedSetting};
use crate::users::RestoredUsers;
use gramme_api::restore::{RestoreReport, SkipReason, SkippedKey};
use gramme_cli::failure::Failure;
use gramme_cli::keys::key_name;
use gramme_cli::output::{counted, grouped, print_json, print_text};
use gramme_client::Back;
use gramme_text::time::iso;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// What has happened to the selected rows.
#[derive(Default)]
pub(super) struct Count {
    pub(super) read: u64,
    stored: u64,
    changed: u64,
    kept: u64,
    empty: u64,
    failed: u64,
    reasons: Vec<String>,
    /// In a dry run, the first keys that would change.
    changed_keys: Vec<String>,
    /// For each reason, how many keys were skipped, and the first of them.
    skipped: BTreeMap<String, (u64, Vec<SkippedKey>)>,
}

impl Count {
    pub(super) fn add(&mut self, report: RestoreReport) {
        self.stored += report.stored;
        self.changed += report.changed;
        self.kept += report.kept;
        self.empty += report.empty;
        self.failed += report.failures;
        let reasons =
            report.failed.iter().map(|row| format!("{}: {}", key_name(&row.key), row.problem.detail));
        self.reasons.extend(reasons.take(PRINTED_MAX - self.reasons.len()));
        self.changed_keys
            .extend(report.changed_keys.iter().map(key_name).take(PRINTED_MAX - self.changed_keys.len()));
        for key in report.skipped_keys {
            let (count, keys) = self.skipped.entry(key.reason.to_string()).or_default();
            *count += 1;
            keys.extend((keys.len() < LISTED_MAX).then_some(key));
        }
    }

    /// Returns the end of a line that names the keys that would change.
    fn examples(&self) -> String {
        match &self.changed_keys[..] {
            [] => String::new(),
            keys if keys.len() as u64 == self.changed => format!(": {}", keys.join(", ")),
            keys => format!(", such as {}", keys.join(", ")),
        }
    }

    /// Counts a row of a bucket whose settings were refused.
    pub(super) fn add_withheld(&mut self) {
        self.failed += 1;
    }
}

pub(super) struct Summary<'s> {
    pub(super) backup: &'s str,
    /// The moment of the snapshot, if it is one.
    pub(super) time_ms: Option<u64>,
    /// Whether that moment names it better than the backup does.
    pub(super) is_point: bool,
    pub(super) mode: Back,
    pub(super) count: Count,
    /// With `--exact`, the keys that have no row.
    pub(super) deleted: Option<Count>,
    pub(super) settings: RestoredSettings,
    pub(super) users: RestoredUsers,
    pub(super) seconds: f64,
}

impl Summary<'_> {
    fn counts(&self) -> impl Iterator<Item = &Count> {
        [&self.count].into_iter().chain(&self.deleted)
    }

    fn reasons(&self) -> Vec<&str> {
        self.counts().flat_map(|count| &count.reasons).map(String::as_str).collect()
    }

    pub(super) fn print_json(&self) -> Result<(), Failure> {
        let Summary { count, settings, users, .. } = self;
        print_json(&json!({
            "backup": self.backup,
            "snapshot": self.time_ms.map(iso),
            "records": count.read,
            "stored": count.stored,
            "changed": count.changed,
            "changed_keys": count.changed_keys,
            "deleted": self.deleted.as_ref().map(|deleted| deleted.changed),
            "written": self.mode != Back::Look,
            "kept": count.kept,
            "empty": count.empty,
            "failed": self.counts().map(|count| count.failed).sum::<u64>(),
            "skipped": BTreeMap::from_iter(count.skipped.iter().map(|(reason, (count, _))| (reason, count))),
            "skipped_keys": Vec::from_iter(count.skipped.values().flat_map(|(_, keys)| keys)),
            "settings_restored": settings.restored,
            "settings_skipped": settings.skipped,
            "buckets_refused": settings.refused,
            "users_added": users.added,
            "users_kept": users.kept,
            "users_not_selected": users.not_selected,
            "reasons": self.reasons(),
            "seconds": self.seconds,
        }))
    }

    pub(super) fn print_text(&self) -> Result<(), Failure> {
        let (count, is_dry_run) = (&self.count, self.mode == Back::Look);
        let point = self.time_ms.filter(|_| self.is_point).map(iso);
        let mut lines = vec![format!(
            "{}: {} of {} {}, in {:.1} s",
            point.as_ref().map_or(format!("backup {}", self.backup), |time| format!("restore point {time}")),
            grouped(count.changed),
            counted(count.read - count.empty, "key", "keys"),
            if is_dry_run { "would change" } else { "changed" },
            self.seconds
        )];
        if !count.changed_keys.is_empty() {
            lines.push(format!("{} to overwrite{}", counted(count.changed, "key", "keys"), count.examples()));
        }
        lines.extend(self.deleted.iter().map(|deleted| {
            let (keys, verb) = (
                counted(deleted.changed, "newer key", "newer keys"),
                if is_dry_run { "to delete" } else { "deleted" },
            );
            format!("{keys} {verb}{}", deleted.examples())
        }));
        lines.extend(count.skipped.values().filter_map(|(count, keys)| skipped_keys_line(*count, keys)));
        if !self.settings.restored.is_empty() {
            let verb = if is_dry_run { "to restore" } else { "restored" };
            lines.push(format!("settings {verb}: {}", self.settings.restored.join(", ")));
        }
        lines.extend(
            self.settings
                .skipped
                .chunk_by(|one, other| one.bucket == other.bucket)
                .map(skipped_settings_line),
        );
        lines.extend(self.users.lines());
        if is_dry_run && self.counts().any(|count| count.changed != 0) {
            lines.push(match point {
                // A relative time, or none, may lead to another point by then.
                Some(time) => format!("Nothing was written: to go back, repeat this with --at {time} --yes"),
                None => "Nothing was written: add --yes to overwrite them.".to_owned(),
            });
        } else if self.mode == Back::Joined
            && count.skipped.keys().any(|reason| cause_of(&reason[..].into()).is_some())
        {
            lines.push(
                "To bring back deleted keys, add --anew; to undo later writes too, --overwrite.".to_owned(),
            );
        }
        print_text(&lines.join("\n"))
    }

    /// Fails if a key that nobody has deleted is missing, or a bucket is no longer strict.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let mut problems = Vec::from_iter(self.settings.refused.iter().map(|refused| {
            format!(
                "the bucket {0} was not restored, since the cluster refuses its settings: {1}\n  Then run the restore again. To restore its keys under other settings, first make those with `gramme bucket set {0}`.",
                refused.bucket, refused.reason
            )
        }));
        if !self.reasons().is_empty() {
            problems.push(format!(
                "{} could not be restored; it is safe to run the restore again:\n  {}",
                counted(self.counts().map(|count| count.failed).sum(), "record", "records"),
                self.reasons().join("\n  ")
            ));
        }
        problems.extend(self.settings.no_longer_strict().filter(|_| self.mode != Back::Look).map(|bucket| {
            format!(
                "the bucket {bucket} was strict, but an administrator has made other settings here, so its keys are now in an ordinary bucket: to make it strict, run `gramme bucket set {bucket} consistency=strict`"
            )
        }));
        if problems.is_empty() { Ok(()) } else { Err(Failure::failed(problems.join("\n"))) }
    }
}

fn skipped_keys_line(count: u64, keys: &[SkippedKey]) -> Option<String> {
    let cause = cause_of(&keys.first()?.reason)?;
    let names: Vec<String> = keys.iter().take(PRINTED_MAX).map(|skipped| key_name(&skipped.key)).collect();
    let more = match count - names.len() as u64 {
        0 => String::new(),
        more => format!(" and {} more, which --json lists", grouped(more)),
    };
    Some(format!("{} skipped, {cause}: {}{more}", counted(count, "key", "keys"), names.join(", ")))
}

/// Returns `None` for a failure, which the error message explains.
fn cause_of(reason: &SkipReason) -> Option<&'static str> {
    Some(match reason {
        SkipReason::Deleted => "deleted since the backup",
        SkipReason::Overwritten => "written since the backup",
        SkipReason::HasValue => "with a value here",
        SkipReason::NoSavedValue => "without a value in the backup",
        SkipReason::Unknown(_) => "for a reason that only --json shows",
        SkipReason::Conflict | SkipReason::Failed => return None,
    })
}

/// Describes the skipped settings of one bucket.
fn skipped_settings_line(skipped: &[SkippedSetting]) -> String {
    let text = |value: &Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let list = |value_of: fn(&SkippedSetting) -> &Json| {
        Vec::from_iter(skipped.iter().map(|one| format!("{}={}", one.setting, text(value_of(one))))).join(" ")
    };
    format!(
        "settings of {} skipped: {} (here: {})",
        skipped[0].bucket,
        list(|one| &one.saved),
        list(|one| &one.current)
    )
}

/// How many keys are named for each reason: in the text, and in JSON.
const PRINTED_MAX: usize = 10;
const LISTED_MAX: usize = 100_000;
