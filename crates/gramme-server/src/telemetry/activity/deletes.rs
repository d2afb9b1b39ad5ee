//! Writes the deletes of buckets with `audit=deletes` to the audit log, and keeps the latest for `gramme audit`. Flushes are kept for all
//! buckets, since they are rare and have lines in the audit log anyway.

use super::logged::Matcher;
use super::{Activity, Logged, Sender, lock};
use crate::net::Door;
use crate::telemetry::audit;
use crate::telemetry::metrics::RequestResult;
use gramme_core::Key;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use std::collections::VecDeque;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Deletes {
    /// The oldest first.
    latest: VecDeque<Arc<Logged>>,
    bytes: usize,
    /// The time of the last delete that was forgotten.
    pub(super) forgotten_ms: u64,
}

impl Deletes {
    fn add(&mut self, delete: Logged) {
        self.bytes += delete.bytes();
        self.latest.push_back(Arc::new(delete));
        while let Some(oldest) = self.latest.pop_front_if(|_| self.bytes > BYTES_MAX) {
            (self.bytes, self.forgotten_ms) = (self.bytes - oldest.bytes(), oldest.at_ms);
        }
    }

    /// Returns the latest first. A flush matches every key pattern.
    pub(super) fn find(&self, matcher: &Matcher, since_ms: u64) -> impl Iterator<Item = &Arc<Logged>> {
        let is_flushed = |delete: &Logged| match &delete.bucket {
            Some(bucket) => matcher.accepts_bucket(bucket),
            None => BUCKETS_OF_DATABASES.iter().any(|bucket| matcher.accepts_bucket(bucket)),
        };
        self.latest.iter().rev().filter(move |delete| {
            delete.at_ms >= since_ms
                && match delete.keys.is_empty() {
                    true => is_flushed(delete) && matcher.accepts_user(&delete.sender.user),
                    false => matcher.accepts_logged(delete),
                }
        })
    }
}

impl Activity {
    /// Records that a command has deleted a key, or may have.
    pub(crate) fn note_delete(
        &self,
        from: (&Sender<'_>, Door),
        command: &[u8],
        key: &Key,
        result: RequestResult,
    ) {
        let delete = Logged::delete(from, command, (Some(key.bucket()), Some(key)), result, self.now_ms());
        let outcome = if result == RequestResult::Ok { "done" } else { "failed, perhaps applied" };
        audit::log_delete(&delete.sender, &String::from_utf8_lossy(&delete.words[0]), key, outcome);
        lock(&self.deletes).add(delete);
    }

    /// Records that a command has deleted the keys of a bucket, or else of all Redis databases.
    pub(crate) fn note_flush(
        &self,
        from: (&Sender<'_>, Door),
        command: &str,
        bucket: Option<&str>,
        result: RequestResult,
    ) {
        lock(&self.deletes).add(Logged::delete(
            from,
            command.as_bytes(),
            (bucket, None),
            result,
            self.now_ms(),
        ));
    }
}

/// Enough for about 10,000 deletes.
const BYTES_MAX: usize = 4 << 20;
