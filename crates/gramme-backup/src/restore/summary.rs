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
    /// How many keys are named for each outcome.
    names_max: usize,
    pub(super) read: u64,
    stored: u64,
    kept: u64,
    empty: u64,
    failed: u64,
    reasons: Vec<String>,
    changed: Keys<String>,
    /// `None` if the restore deletes nothing.
    deleted: Option<Keys<String>>,
    /// The counters of strict buckets that go down.
    lowered: Keys<String>,
    skipped: BTreeMap<String, Keys<SkippedKey>>,
}

/// A number of keys, and the first of them.
#[derive(Default)]
struct Keys<T> {
    count: u64,
    first: Vec<T>,
}

impl<T> Keys<T> {
    fn add(&mut self, count: u64, keys: impl IntoIterator<Item = T>, names_max: usize) {
        self.count += count;
        self.first.extend(keys.into_iter().take(names_max - self.first.len()));
    }
}

impl Keys<String> {
    /// Returns the end of a line that names them.
    fn examples(&self) -> String {
        match &self.first[..] {
            [] => String::new(),
            keys if keys.len() as u64 == self.count => format!(": {}", keys.join(", ")),
            keys => format!(", such as {} (--json lists all)", keys.join(", ")),
        }
    }
}

impl Count {
    pub(super) fn new(is_json: bool) -> Count {
        Count { names_max: if is_json { usize::MAX } else { PRINTED_MAX }, ..Count::default() }
    }

    pub(super) fn add(&mut self, report: RestoreReport) {
        self.stored += report.stored;
        self.kept += report.kept;
        self.empty += report.empty;
        self.failed += report.failures;
        let reasons =
            report.failed.iter().map(|row| format!("{}: {}", key_name(&row.key), row.problem.detail));
        self.reasons.extend(reasons.take(PRINTED_MAX - self.reasons.len()));
        self.changed.add(report.changed, report.changed_keys.iter().map(key_name), self.names_max);
        for (keys, names) in [
            (self.deleted.get_or_insert_default(), &report.deleted_keys),
            (&mut self.lowered, &report.lowered_keys),
        ] {
            keys.add(names.len() as u64, names.iter().map(key_name), self.names_max);
        }
        for key in report.skipped_keys {
            self.skipped.entry(key.reason.to_string()).or_default().add(1, [key], self.names_max);
        }
    }

    /// Counts a row of a bucket whose settings were refused.
    pub(super) fn add_withheld(&mut self) {
        (self.read, self.failed) = (self.read + 1, self.failed + 1);
    }

    /// Counts a row without a value that need not be sent.
    pub(super) fn add_empty(&mut self) {
        (self.read, self.stored, self.empty) = (self.read + 1, self.stored + 1, self.empty + 1);
    }

    /// Adds the outcome of the pass that has deleted keys, if there was one. Its rows are not among the saved ones.
    pub(super) fn with_deletes(mut self, deletes: Option<Count>) -> Count {
        let Some(deletes) = deletes else { return Count { deleted: None, ..self } };
        let (deleted, lowered, names_max) =
            (deletes.deleted.unwrap_or_default(), deletes.lowered, self.names_max);
        self.deleted.get_or_insert_default().add(deleted.count, deleted.first, names_max);
        self.lowered.add(lowered.count, lowered.first, names_max);
        for (reason, keys) in deletes.skipped {
            self.skipped.entry(reason).or_default().add(keys.count, keys.first, names_max);
        }
        self.failed += deletes.failed;
        self.reasons.extend(deletes.reasons);
        self
    }
}

pub(super) struct Summary<'s> {
    /// Names what was restored.
    pub(super) title: String,
    pub(super) backup: &'s str,
    /// The moment of the snapshot, if it is one.
    pub(super) time_ms: Option<u64>,
    /// With `--undo`, the end of the window.
    pub(super) until_ms: Option<u64>,
    /// The flag that chooses the same state again, unless the user's own do.
    pub(super) again: Option<String>,
    pub(super) mode: Back,
    pub(super) count: Count,
    pub(super) settings: RestoredSettings,
    pub(super) users: RestoredUsers,
    pub(super) seconds: f64,
}

impl Summary<'_> {
    /// Prints it, and then fails unless all is restored.
    pub(super) fn report(&self, as_json: bool) -> Result<(), Failure> {
        if as_json { self.print_json() } else { self.print_text() }?;
        self.check()
    }

    fn print_json(&self) -> Result<(), Failure> {
        let Summary { count, settings, users, .. } = self;
        print_json(&json!({
            "backup": self.backup,
            "snapshot": self.time_ms.map(iso),
            "until": self.until_ms.map(iso),
            "records": count.read,
            "stored": count.stored,
            "changed": count.changed.count,
            "changed_keys": count.changed.first,
            "deleted": count.deleted.as_ref().map(|deleted| deleted.count),
            "deleted_keys": count.deleted.as_ref().map(|deleted| &deleted.first),
            "lowered_counters": count.lowered.first,
            "written": self.mode != Back::Look,
            "kept": count.kept,
            "empty": count.empty,
            "failed": count.failed,
            "skipped": BTreeMap::from_iter(count.skipped.iter().map(|(reason, keys)| (reason, keys.count))),
            "skipped_keys": Vec::from_iter(count.skipped.values().flat_map(|keys| &keys.first)),
            "settings_restored": settings.restored,
            "settings_skipped": settings.skipped,
            "buckets_refused": settings.refused,
            "users_added": users.added,
            "users_kept": users.kept,
            "users_not_selected": users.not_selected,
            "reasons": count.reasons,
            "seconds": self.seconds,
        }))
    }

    fn print_text(&self) -> Result<(), Failure> {
        let (count, is_dry_run) = (&self.count, self.mode == Back::Look);
        let verb = |planned, done| if is_dry_run { planned } else { done };
        let line = |keys: &Keys<String>, what| {
            format!("{} {what}{}", counted(keys.count, "key", "keys"), keys.examples())
        };
        let mut lines = vec![format!(
            "{}: {} of {} {}, in {:.1} s",
            self.title,
            grouped(count.changed.count),
            counted(count.read - count.empty, "key", "keys"),
            verb("would change", "changed"),
            self.seconds
        )];
        if !count.changed.first.is_empty() {
            lines.push(line(&count.changed, "to overwrite"));
        }
        lines.extend(count.deleted.iter().map(|deleted| line(deleted, verb("to delete", "deleted"))));
        lines.extend(
            count.skipped.values().filter_map(|keys| skipped_keys_line(keys, self.until_ms.is_some())),
        );
        if count.lowered.count > 0 {
            lines.push(format!(
                "Fencing tokens will repeat, since {} in strict buckets {}{}",
                counted(count.lowered.count, "counter", "counters"),
                verb("would go down", "went down"),
                count.lowered.examples()
            ));
        }
        if !self.settings.restored.is_empty() {
            lines.push(format!(
                "settings {}: {}",
                verb("to restore", "restored"),
                self.settings.restored.join(", ")
            ));
        }
        lines.extend(
            self.settings
                .skipped
                .chunk_by(|one, other| one.bucket == other.bucket)
                .map(skipped_settings_line),
        );
        lines.extend(self.users.lines(is_dry_run));
        if is_dry_run && count.changed.count + count.deleted.as_ref().map_or(0, |deleted| deleted.count) > 0 {
            lines.push(match &self.again {
                Some(flag) => format!("Nothing was written: to go back, repeat this with {flag} --yes"),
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
    fn check(&self) -> Result<(), Failure> {
        let mut problems = Vec::from_iter(self.settings.refused.iter().map(|refused| {
            format!(
                "the bucket {0} was not restored, since the cluster refuses its settings: {1}\n  Then run the restore again. To restore its keys under other settings, first make those with `gramme bucket set {0}`.",
                refused.bucket, refused.reason
            )
        }));
        if !self.count.reasons.is_empty() {
            problems.push(format!(
                "{} could not be restored; it is safe to run the restore again:\n  {}",
                counted(self.count.failed, "record", "records"),
                self.count.reasons.join("\n  ")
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

fn skipped_keys_line(&Keys { count, ref first }: &Keys<SkippedKey>, is_undo: bool) -> Option<String> {
    let cause = cause_of(&first.first()?.reason)
        .map(|cause| if is_undo { "written since the window" } else { cause })?;
    let names = Vec::from_iter(first.iter().map(|skipped| key_name(&skipped.key)));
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

/// How many keys the text names for each outcome.
const PRINTED_MAX: usize = 10;
