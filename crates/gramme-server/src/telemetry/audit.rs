//! The audit log: who changed the cluster, its buckets or its users, or deleted an audited key, from where, and with what outcome. Its lines
//! begin with `audit:` and have the target `audit`. [`crate::telemetry::logs`] also writes them to `log.audit_file`.

use gramme_api::activity::Sender;
use gramme_core::Key;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Logs an admin command. `what` must not contain a token.
pub(crate) fn log(who: &str, from: impl Display, what: &str, outcome: impl Display) {
    tracing::info!(target: TARGET, who, %from, what, %outcome, "audit: admin command");
}

/// Logs the delete of a key. One that is not UTF-8 is in `key_base64`.
pub(crate) fn log_delete(sender: &Sender, what: &str, key: &Key, outcome: &str) {
    let (name, client_name) = (super::activity::key_name(key), &*sender.client_name);
    let (who, from, bucket) = (&*sender.user, &sender.client, &*name.bucket);
    let (key, key_base64) = (name.key.as_deref(), name.key_base64.as_deref());
    tracing::info!(target: TARGET, who, %from, client_name, what, bucket, key, key_base64, %outcome, "audit: delete");
}

/// The users who are creating a backup, so that the many requests of one backup get one line.
#[derive(Debug, Default)]
pub(crate) struct Backups(Mutex<BTreeMap<String, Instant>>);

impl Backups {
    /// Notes that a user reads records. Returns whether that begins a backup.
    pub(crate) fn note_read(&self, who: &str, now: Instant) -> bool {
        let mut last_reads = self.last_reads();
        last_reads.retain(|_, last| now.saturating_duration_since(*last) < BACKUP_PAUSE_MAX);
        last_reads.insert(who.to_owned(), now).is_none()
    }

    /// Notes that a user has read the users, which is the last part of a backup.
    pub(crate) fn note_end(&self, who: &str) {
        self.last_reads().remove(who);
    }

    fn last_reads(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// After a pause of this length, a read of records belongs to another backup.
const BACKUP_PAUSE_MAX: Duration = Duration::from_secs(300);
/// Stands for the user in the changes that a node makes by itself.
pub(crate) const THIS_NODE: &str = "this node";
pub(crate) const TARGET: &str = "audit";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_lasts_until_it_reads_the_users_or_pauses() {
        let (backups, now) = (Backups::default(), Instant::now());
        assert_eq!(["ada", "ada", "bob"].map(|who| backups.note_read(who, now)), [true, false, true]);
        backups.note_end("ada");
        assert_eq!(["ada", "bob"].map(|who| backups.note_read(who, now)), [true, false]);
        assert!(backups.note_read("bob", now + BACKUP_PAUSE_MAX));
    }
}
