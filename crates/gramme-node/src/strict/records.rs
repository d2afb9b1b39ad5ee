//! The records that a round reads, and the rows by which it changes them. A record has one sibling, whose dot is the group's incarnation
//! and the index of the round's entry. It has a row in the expiry queue while it is a tombstone or has a TTL.

use super::StrictBucket;
use crate::replica::overwrite_alone;
use crate::shard::Node;
use crate::store::large::changed_elements;
use crate::store::rows::{self, KIND_DATA};
use crate::store::{StoredRecord, disk, shortage_reason};
use crate::transact::grant_from_record;
use bytes::Bytes;
use gramme_commands::Change;
use gramme_commands::round::{Locked, Locks, StoreLimits};
use gramme_core::limits::DRAFT_BYTES_MAX;
use gramme_core::{Clock, Content, Dot, Key, Record, RequestId, Sibling, Stamp};
use gramme_storage::EngineError;
use gramme_wire::transact::{Grant, Read, Refused};
use gramme_wire::{Failure, Reason};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) struct Records<'r> {
    node: &'r Node,
    bucket: &'r StrictBucket,
    pub(super) now_ms: u64,
    /// The values for the commands. A leader takes no real locks, since it runs one round at a time.
    pub(super) locks: Locks,
    stored: BTreeMap<Key, Rc<StoredRecord>>,
    /// The rows of the records that could not be read.
    pub(super) damaged: Vec<Bytes>,
    value_bytes: usize,
    element_bytes: usize,
}

/// The rows that a round changes.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) records: Vec<(Bytes, Rc<StoredRecord>)>,
    pub(super) other_rows: Vec<(Bytes, Option<Bytes>)>,
}

impl Changes {
    pub(super) fn bytes(&self) -> usize {
        let records = self.records.iter().map(|(row, stored)| row.len() + stored.encoded.len());
        records
            .chain(
                self.other_rows.iter().map(|(row, value)| row.len() + value.as_ref().map_or(0, Bytes::len)),
            )
            .sum()
    }
}

impl<'r> Records<'r> {
    pub(super) fn new(node: &'r Node, bucket: &'r StrictBucket) -> Records<'r> {
        Records {
            node,
            bucket,
            now_ms: node.reading_ms(),
            locks: Locks::new(),
            stored: BTreeMap::new(),
            damaged: Vec::new(),
            value_bytes: 0,
            element_bytes: 0,
        }
    }

    /// Reads those of the keys that the round has not read yet. Fails if their values are too large together.
    pub(super) async fn load(&mut self, keys: &[&Key]) -> Result<(), Reason> {
        let (store, partition) = (&self.node.0.store, self.bucket.partition());
        store.preload(keys.iter().map(|&key| (partition, key))).await;
        for &key in keys {
            if self.locks.contains_key(key) {
                continue;
            }
            let stored = match key.bucket() == self.bucket.name {
                true => store.latest(&self.row(key)).await.map_err(|cause| {
                    self.damaged.extend(matches!(cause, EngineError::Corrupt(_)).then(|| self.row(key)));
                    Failure::not_applied(disk(cause))
                }),
                false => Err(Failure::invalid(OTHER_DATABASE)),
            };
            self.value_bytes += stored.as_ref().map_or(0, |stored| stored.encoded.len());
            if self.value_bytes > DRAFT_BYTES_MAX {
                return Err(Reason::Invalid(format!(
                    "the values exceed {DRAFT_BYTES_MAX} bytes in total: use fewer keys at once"
                )));
            }
            self.insert(key, stored);
        }
        Ok(())
    }

    fn insert(&mut self, key: &Key, stored: Result<Rc<StoredRecord>, Failure>) {
        let capacity = self.node.0.store.capacity();
        let refusal = shortage_reason(capacity.shortage).map(|reason| Box::new((Refused::Growth, reason)));
        let grant = stored.map_err(Box::new).map(|stored| {
            let grant = Grant { refusal, ..self.grant(key, stored.record()) };
            self.element_bytes += stored.element_bytes();
            self.stored.insert(key.clone(), stored);
            grant
        });
        let limits = StoreLimits {
            collection_bytes_max: capacity.collection_bytes_max,
            shortage: Some(capacity.shortage),
            is_at_fallback: false,
        };
        self.locks.insert(
            key.clone(),
            Locked { partition: self.bucket.partition(), primary: self.node.address(), grant, limits },
        );
    }

    /// The size of the records that the round has read, with the elements of large collections.
    pub(super) fn bytes(&self) -> usize {
        self.value_bytes + self.element_bytes
    }

    /// Returns a key's value if it is in memory.
    pub(super) fn peek(&self, key: &Key) -> Option<Grant> {
        self.node.0.store.cached(&self.row(key)).map(|stored| self.grant(key, stored.record()))
    }

    fn grant(&self, key: &Key, record: &Record) -> Grant {
        grant_from_record(self.node, key, record, Read::Value, self.now_ms)
    }

    /// Turns the commands' changes into rows. Also deletes the expired values that the round has read, so that a leader with a slower
    /// clock cannot show them again, and removes the old tombstones among them.
    pub(super) fn change(
        &self,
        index: u64,
        mut by_commands: BTreeMap<Key, Change>,
    ) -> Result<Changes, Reason> {
        let (dot, stamp) = (Dot::new(self.bucket.incarnation, index), self.node.next_stamp());
        let mut changes = Changes::default();
        for (key, before) in &self.stored {
            let is_due = due_ms(before.record()).is_some_and(|at_ms| at_ms <= self.now_ms);
            let after = match by_commands.remove(key) {
                Some(change) => Record::with_only(self.apply(key, before.record(), change, dot, stamp)?),
                None if !is_due => continue,
                None if is_tombstone(before.record()) => Record::new(),
                None => {
                    Record::with_only(Sibling::tombstone(dot, stamp, RequestId::default(), self.node.id()))
                }
            };
            self.replace(key, before, &after, &mut changes);
        }
        assert!(by_commands.is_empty(), "commands change only keys that were read");
        Ok(changes)
    }

    fn apply(
        &self,
        key: &Key,
        before: &Record,
        change: Change,
        dot: Dot,
        stamp: Stamp,
    ) -> Result<Sibling, Reason> {
        let put = change.into_put(key.clone(), self.node.0.env.new_request_id(), Clock::new());
        overwrite_alone(
            before,
            &put,
            &self.bucket.settings(self.node),
            (dot, stamp, self.node.id()),
            self.now_ms,
        )
    }

    fn replace(&self, key: &Key, before: &StoredRecord, after: &Record, changes: &mut Changes) {
        let (row, old_due, new_due) =
            (self.row(key), self.due_row(key, before.record()), self.due_row(key, after));
        changes.other_rows.extend(changed_elements(&row, before, after));
        if old_due != new_due {
            changes.other_rows.extend(old_due.map(|row| (row, None)));
            changes.other_rows.extend(new_due.map(|row| (row, Some(Bytes::new()))));
        }
        changes
            .records
            .push((row, if after.is_empty() { Rc::default() } else { Rc::new(StoredRecord::new(after)) }));
    }

    fn row(&self, key: &Key) -> Bytes {
        rows::key_row(self.bucket.partition(), KIND_DATA, key)
    }

    fn due_row(&self, key: &Key, record: &Record) -> Option<Bytes> {
        let at_s = due_ms(record)?.div_ceil(1000).try_into().unwrap_or(u32::MAX);
        Some(rows::due_row(self.bucket.partition(), at_s, key.as_bytes()))
    }
}

fn is_tombstone(record: &Record) -> bool {
    record.siblings().iter().all(|sibling| sibling.content == Content::Tombstone)
}

/// When a record's value expires, or its tombstone may be removed.
fn due_ms(record: &Record) -> Option<u64> {
    let sibling = record.siblings().first()?;
    if is_tombstone(record) { Some(sibling.stamp.ms() + TOMBSTONE_MS) } else { sibling.expires_ms() }
}

/// How long a tombstone stays, so that WATCH notices a key that was created and deleted.
const TOMBSTONE_MS: u64 = 60_000;
const OTHER_DATABASE: &str =
    "commands on a strict database cannot use keys of another database: send them separately";
