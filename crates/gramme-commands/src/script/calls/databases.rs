//! SELECT, FLUSHDB and FLUSHALL in scripts. The door checks the permissions and lists the keys; the deletes go into the draft, so they
//! commit with the script's other writes.

use super::{Calls, READS_ONLY, failed};
use crate::numbers::integer;
use crate::script::watchdog::Abort;
use crate::{Draft, are_flush_options};
use bytes::Bytes;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_wire::resp::Reply;

impl Calls<'_> {
    /// Changes the database for the rest of the script, but not for its connection.
    pub(super) fn select(&mut self, draft: &mut Draft<'_>, number: &Bytes) -> Result<Reply, Abort> {
        let bucket = match integer(number).map(|number| BUCKETS_OF_DATABASES.get(number as usize)) {
            Ok(Some(bucket)) => *bucket,
            Ok(None) => return Ok(Reply::err("DB index is out of range")),
            Err(refusal) => return Ok(refusal),
        };
        if bucket != self.bucket {
            self.bucket = bucket;
            let Reply::Integer(default_ttl_ms) = self.query_door(draft, "select", &[])? else {
                return Err(failed("select", "the database cannot be opened"));
            };
            draft.ttl_ms = default_ttl_ms as u64;
        }
        Ok(Reply::Ok)
    }

    /// Runs FLUSHDB or FLUSHALL.
    pub(super) fn flush(
        &mut self,
        draft: &mut Draft<'_>,
        name: &str,
        options: &[Bytes],
    ) -> Result<Reply, Abort> {
        if self.rules.reads_only {
            return Ok(Reply::err(READS_ONLY));
        }
        if !are_flush_options(options) {
            return Ok(Reply::err("syntax error"));
        }
        if name == "flushdb" {
            return self.delete_all_keys(draft).map(|()| Reply::Ok);
        }
        let Reply::Array(are_open) = self.query_door(draft, "flushall", &[])? else {
            return Err(failed(name, "the databases cannot be listed"));
        };
        let selected = self.bucket;
        for (bucket, is_open) in BUCKETS_OF_DATABASES.into_iter().zip(are_open) {
            // The script itself may have written to a database that the door did not list as open.
            if is_open == Reply::Boolean(true) || draft.changed_keys().any(|(key, _)| key.bucket() == bucket)
            {
                self.bucket = bucket;
                self.delete_all_keys(draft)?;
            }
        }
        self.bucket = selected;
        Ok(Reply::Ok)
    }

    fn delete_all_keys(&mut self, draft: &mut Draft<'_>) -> Result<(), Abort> {
        for name in self.all_keys(draft, true)? {
            if let Reply::Value(name) = name {
                draft.without_events(|draft| self.call(draft, &["del".into(), name]))?;
            }
        }
        Ok(())
    }
}
