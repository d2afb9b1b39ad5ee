//! The records that a round reads, and the rows by which it changes them. A record has one sibling, whose dot is the group's incarnation
//! and the index of the round's entry. It has a row in the expiry queue while it is a tombstone or has a TTL.

mod bulk;

use super::restore::marker::is_marker;
use super::time::RoundTime;
use crate::probe::Probe;
use crate::quotas::check_quota;
use crate::replica::{events_of, overwrite_alone};
use crate::store::rows::{self, KIND_DATA};
use crate::store::{LimitCheck, SMALL_BYTES_MAX, StoredRecord, disk, shortage_reason};
use crate::strict::Strict;
use crate::transact::grant_from_record;
use bytes::Bytes;
use gramme_commands::Change;
use gramme_commands::round::{Locked, Locks, StoreLimits};
use gramme_core::bucket::Mode;
use gramme_core::collection::{Edits, field_ttls};
use gramme_core::limits::DRAFT_BYTES_MAX;
use gramme_core::notifications::Event;
use gramme_core::quota::{Quota, Usage};
use gramme_core::size::Size;
use gramme_core::strict::{GroupId, StrictBucket};
use gramme_core::{Clock, Content, Context, Dot, Key, PartitionId, Record, RequestId, Sibling};
use gramme_storage::EngineError;
use gramme_wire::pubsub::Subject;
use gramme_wire::strict::{BucketRow, Stage};
use gramme_wire::transact::{Capacity, Grant, Read, Refused};
use gramme_wire::{Failure, Op, Put, Reason};
use std::collections::BTreeMap;
use std::rc::Rc;

pub(super) struct Records<'r> {
    pub(super) node: &'r Strict,
    pub(super) bucket: &'r StrictBucket,
    pub(super) now_ms: u64,
    time: RoundTime,
    /// The values for the commands. A leader takes no real locks, since it runs one round at a time.
    pub(super) locks: Locks,
    /// As of the round's beginning, when the leader has decided against a handover.
    capacity: Capacity,
    /// The limits of its quota that the bucket had reached before the round, and those whose reserve it had used up.
    reached: Quota,
    exhausted: Quota,
    loaded: BTreeMap<Key, Loaded>,
    /// The rows of the records that could not be read.
    pub(super) damaged: Vec<Bytes>,
    value_bytes: usize,
    element_bytes: usize,
    /// How long the bucket's feed keeps a tombstone, and whether the node needs the room of those that it keeps.
    retention_ms: u64,
    pub(super) releases_tombstones: bool,
}

struct Loaded {
    row: Bytes,
    before: Rc<StoredRecord>,
    /// The record that the round writes, with its keyspace notifications.
    after: Option<(Record, Vec<Event>)>,
}

/// The effects of a round.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) removed_prefixes: Vec<Bytes>,
    /// How many elements those prefixes remove.
    pub(super) removed_elements: usize,
    pub(super) records: Vec<(Bytes, Rc<StoredRecord>)>,
    pub(super) other_rows: Vec<(Bytes, Option<Bytes>)>,
    /// The bucket's new stage, and the sizes of the values that are replaced and of those that replace them.
    pub(super) stage: Option<Stage>,
    pub(super) removed: Size,
    pub(super) added: Size,
    /// The latest delete whose tombstone is removed.
    pub(super) horizon: Option<Dot>,
    /// What is published after the commit.
    pub(super) messages: Vec<(Subject, Bytes, Bytes)>,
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

    async fn replace(
        &mut self,
        records: &Records<'_>,
        key: &Key,
        Loaded { row, before, .. }: &Loaded,
        after: &Record,
    ) {
        let group = records.bucket.group;
        let elements =
            |record: &Record| record.large_collections().map(|elements| elements.len()).sum::<usize>();
        // Naming each removed element could exceed the limit of an entry.
        if elements(before.record()) > 2 * elements(after) + NAMED_REMOVALS_MAX {
            self.removed_prefixes.push(rows::element_row(row, &[]));
            self.removed_elements += elements(before.record());
            self.other_rows.extend(records.element_rows(row, &StoredRecord::default(), after).await);
        } else {
            self.other_rows.extend(records.element_rows(row, before, after).await);
        }
        let (old_due, new_due) = (due_row(group, key, before.record()), due_row(group, key, after));
        if old_due != new_due {
            self.other_rows.extend(old_due.map(|row| (row, None)));
            self.other_rows.extend(new_due.map(|row| (row, Some(Bytes::new()))));
        }
        if after.is_empty() {
            let deletes = before.record().siblings().iter().map(|tombstone| tombstone.dot);
            self.horizon =
                deletes.filter(|dot| dot.incarnation == group.incarnation).chain(self.horizon).max();
        }
        let stored = if after.is_empty() { Rc::default() } else { Rc::new(StoredRecord::new(after)) };
        for (sum, record, encoded) in
            [(&mut self.removed, before.record(), &before.encoded), (&mut self.added, after, &stored.encoded)]
        {
            let size = Size::from_record(key, record, encoded);
            (sum.keys, sum.bytes) = (sum.keys + size.keys, sum.bytes + size.bytes);
        }
        self.removed.bytes += u64::from(before.omitted_bytes);
        self.records.push((row.clone(), stored));
    }
}

impl<'r> Records<'r> {
    pub(super) fn new(node: &'r Strict, bucket: &'r StrictBucket, state: &BucketRow) -> Records<'r> {
        let (locks, loaded, damaged, value_bytes, element_bytes) = Default::default();
        let settings = node.settings(&bucket.name);
        let retention_ms = u64::from(settings.feed_s) * 1000;
        let (time, used) = (RoundTime::read(node), Usage { keys: state.keys, bytes: state.bytes });
        Records {
            retention_ms,
            releases_tombstones: retention_ms > 0 && node.store.is_short_of_room(),
            node,
            bucket,
            now_ms: time.now_ms,
            time,
            locks,
            capacity: node.store.capacity(),
            reached: settings.quota().reached_by(used),
            exhausted: node.env.quotas().exhausted(&bucket.name, Some(used)),
            loaded,
            damaged,
            value_bytes,
            element_bytes,
        }
    }

    /// Reads those of the keys that the round has not read yet. Fails if their values are too large together.
    pub(super) async fn load(&mut self, keys: &[&Key]) -> Result<(), Reason> {
        self.load_for(keys, |_| true).await
    }

    /// Like [`Records::load`], but keeps only the outline of a large string, unless the commands need its value.
    pub(super) async fn load_for(
        &mut self,
        keys: &[&Key],
        needs_value: impl Fn(&Key) -> bool,
    ) -> Result<(), Reason> {
        let bytes_max = DRAFT_BYTES_MAX.min(self.node.env.memory().limits.round_bytes());
        let (store, partition) = (&self.node.store, self.bucket.group.partition);
        let new = keys.iter().filter(|&&key| !self.locks.contains_key(key));
        let new: Vec<(&Key, Key)> = new.map(|&key| (key, stored_key(self.node, key))).collect();
        store.preload(new.iter().map(|(_, stored_key)| (partition, stored_key))).await;
        for (nth, (key, stored_key)) in new.into_iter().enumerate() {
            self.pause_before(nth).await;
            if self.locks.contains_key(key) {
                continue;
            }
            let row = rows::key_row(partition, KIND_DATA, &stored_key);
            let stored = match key.bucket() == self.bucket.name {
                true => store.latest(&row).await.map_err(|cause| {
                    self.damaged.extend(matches!(cause, EngineError::Corrupt(_)).then(|| row.clone()));
                    Failure::not_applied(disk(cause))
                }),
                false => Err(Failure::invalid(OTHER_DATABASE)),
            };
            let bytes = stored.as_ref().map_or(0, |stored| stored.encoded.len());
            let read =
                if bytes <= SMALL_BYTES_MAX || needs_value(key) { Read::Value } else { Read::Presence };
            self.insert(key, row, stored, read);
            if self.value_bytes > bytes_max && self.locks.len() > 1 {
                return Err(Reason::Invalid(format!(
                    "the values exceed {bytes_max} bytes in total: use fewer keys at once"
                )));
            }
        }
        Ok(())
    }

    fn insert(&mut self, key: &Key, row: Bytes, stored: Result<Rc<StoredRecord>, Failure>, read: Read) {
        let capacity = self.capacity;
        let refusal = shortage_reason(capacity.shortage).map(|reason| Box::new((Refused::Growth, reason)));
        let grant = stored.map_err(Box::new).map(|before| {
            let grant = Grant { refusal, ..self.grant(key, before.record(), read) };
            let before = if read == Read::Value { before } else { before.without_large_value() };
            self.value_bytes += before.encoded.len();
            self.element_bytes += before.element_bytes();
            self.loaded.insert(key.clone(), Loaded { row, before, after: None });
            grant
        });
        let limits = StoreLimits {
            collection_bytes_max: capacity.collection_bytes_max,
            shortage: Some(capacity.shortage),
            is_at_fallback: false,
            reached: self.reached,
            exhausted: self.exhausted,
        };
        let (partition, primary) = (self.bucket.group.partition, self.node.address());
        self.locks.insert(key.clone(), Locked { partition, primary, grant, limits });
    }

    /// Returns the record of a key that the round has loaded, as of the round's base.
    pub(super) fn stored(&self, key: &Key) -> Result<&StoredRecord, Box<Failure>> {
        self.locks[key].grant.as_ref().map(|_| &*self.loaded[key].before).map_err(Clone::clone)
    }

    /// The size of the records that the round has read, with the elements of large collections.
    pub(super) fn bytes(&self) -> usize {
        self.value_bytes + self.element_bytes
    }

    /// Returns a key's value if it is in memory.
    pub(super) fn peek(&self, key: &Key) -> Option<Grant> {
        let stored = self.node.store.cached(&data_row(self.node, self.bucket.group, key));
        stored
            .filter(|_| key.bucket() == self.bucket.name)
            .map(|stored| self.grant(key, stored.record(), Read::Value))
    }

    fn grant(&self, key: &Key, record: &Record, read: Read) -> Grant {
        grant_from_record(self.node, key, record, read, self.now_ms)
    }

    pub(super) fn is_written(&self, key: &Key) -> bool {
        self.loaded.get(key).is_some_and(|loaded| loaded.after.is_some())
    }

    /// Makes a client's put part of the round with this index, unless it exceeds a limit. Returns its dot and the new record.
    pub(super) fn stage(&mut self, put: &Put, index: u64) -> Result<(Dot, &Record), Reason> {
        self.write(put, index, LimitCheck::Requested)
    }

    /// Makes the commands' changes part of the round. The commands have checked the limits.
    pub(super) async fn stage_changes(
        &mut self,
        changes: BTreeMap<Key, Change>,
        mut events: Option<BTreeMap<Key, Vec<Event>>>,
        index: u64,
    ) -> Result<(), Reason> {
        for (nth, (key, change)) in changes.into_iter().enumerate() {
            self.pause_before(nth).await;
            let events = events.as_mut().map(|events| events.remove(&key).unwrap_or_default().into());
            let edited = change.edited_elements();
            if edited > 0 && edited >= self.rehearses_from() && !self.time.is_in_doubt() {
                Box::pin(self.write_on_thread(key, change, events, index)).await?;
            } else {
                self.write(
                    &Put { events, ..change.into_put(key, NO_REQUEST, Clock::new()) },
                    index,
                    LimitCheck::Committed,
                )?;
            }
        }
        Ok(())
    }

    fn write(&mut self, put: &Put, index: u64, standing: LimitCheck) -> Result<(Dot, &Record), Reason> {
        let (node, dot) = (self.node, Dot::new(self.bucket.group.incarnation, index));
        let Loaded { before, after, .. } =
            self.loaded.get_mut(&put.key).expect("only keys that were read are written");
        let (before, rules) =
            (before.record(), (&node.settings(&self.bucket.name).for_strict_bucket(), standing));
        let record = with_history(
            before,
            overwrite_alone(
                before,
                put,
                rules,
                (dot, self.time.stamp_for(node, put), node.id()),
                self.now_ms,
            )?,
        );
        self.time.check(put, before, &record)?;
        if standing == LimitCheck::Requested {
            check_quota(self.reached, put, before, &record)?;
            node.store.check_change(before, &record).map_err(disk)?;
        }
        let events = events_of(&node.env, put, [before, &record], Mode::Lww, self.now_ms);
        Ok((dot, &after.insert((record, events)).0))
    }

    /// Turns the staged writes into rows. Also deletes the expired values that the round has read, so that a leader with a slower clock
    /// cannot show them again, and removes the old tombstones among them.
    pub(super) async fn into_changes(mut self, index: u64) -> Changes {
        let (mut changes, flags) = (Changes::default(), self.node.env.notifications().flags);
        for (nth, (key, mut loaded)) in std::mem::take(&mut self.loaded).into_iter().enumerate() {
            self.pause_before(nth).await;
            let written = loaded.after.take();
            let (current, mut events) = match &written {
                Some((record, events)) => (record, events.clone()),
                None => (loaded.before.record(), Vec::new()),
            };
            let after = match self.remove_expired_fields(&key, current, index) {
                Some(after) => {
                    events.insert(0, Event::Hexpired);
                    events.extend(is_tombstone(&after).then_some(Event::Del));
                    Some((after, events))
                }
                None => written.or_else(|| self.expire(loaded.before.record(), index)),
            };
            let Some((after, events)) = after else { continue };
            changes.replace(&self, &key, &loaded, &retained(after, self.retention_ms)).await;
            let messages = events.into_iter().flat_map(|event| flags.messages(&key, event));
            changes.messages.extend(messages.map(|(channel, message)| (Subject::Channel, channel, message)));
        }
        changes
    }

    /// Returns a hash without its expired fields, if it has any.
    fn remove_expired_fields(&self, key: &Key, record: &Record, index: u64) -> Option<Record> {
        field_ttls::next_expiry_ms(record).filter(|&at_ms| at_ms <= self.now_ms)?;
        record.values(self.now_ms).next()?;
        let (node, dot) = (self.node, Dot::new(self.bucket.group.incarnation, index));
        let put = Put::with_op(key.clone(), Op::edit(Edits::remove_expired()), NO_REQUEST);
        let rules = (&node.settings(&self.bucket.name).for_strict_bucket(), LimitCheck::Committed);
        let sibling =
            overwrite_alone(record, &put, rules, (dot, self.time.value_stamp(node), node.id()), self.now_ms)
                .ok()?;
        Some(with_history(record, sibling))
    }

    /// Returns what replaces a record that is due.
    fn expire(&self, record: &Record, index: u64) -> Option<(Record, Vec<Event>)> {
        let is_released = self.releases_tombstones && is_tombstone(record) && !is_marker(record);
        let released = record.siblings().first().filter(|_| is_released);
        let released_ms = released.map(|tombstone| tombstone.stamp.ms() + TOMBSTONE_MS);
        released_ms.or_else(|| due_ms(record)).filter(|&at_ms| at_ms <= self.now_ms)?;
        if is_tombstone(record) {
            return Some((Record::new(), Vec::new()));
        }
        let (node, dot) = (self.node, Dot::new(self.bucket.group.incarnation, index));
        node.env.probe(Probe::Expired);
        let has_event = node.env.notifications().owes_expired(record, Mode::Lww, self.now_ms);
        let tombstone = Sibling::tombstone(dot, self.time.tombstone_stamp(node), NO_REQUEST, node.id());
        Some((with_history(record, tombstone), Vec::from_iter(has_event.then_some(Event::Expired))))
    }
}

/// Returns the record that a sibling makes of `before`. It remembers the request ids of overwritten puts, which clients may retry.
fn with_history(before: &Record, sibling: Sibling) -> Record {
    let has_history = before.siblings().iter().any(|old| old.request != NO_REQUEST)
        || before.spent().iter().next().is_some();
    if !has_history {
        return Record::with_only(sibling);
    }
    let overwritten = before.put_without_read(&Context::from_record(before, None), sibling.clone());
    let spent = overwritten.spent().iter().filter(|spent| spent.request != NO_REQUEST).collect();
    let mut clock = Clock::new();
    clock.add_dot(sibling.dot);
    Record::from_parts(clock, vec![sibling], spent).expect("the clock has the sibling's dot")
}

/// Gives a tombstone its retention as a TTL, so that its place in the expiry queue does not depend on the bucket's settings.
fn retained(record: Record, retention_ms: u64) -> Record {
    let [tombstone] = record.siblings() else { return record };
    if retention_ms == 0 || !is_tombstone(&record) || is_marker(&record) {
        return record;
    }
    let tombstone = Sibling { ttl_ms: retention_ms, ..tombstone.clone() };
    Record::from_parts(record.clock.clone(), vec![tombstone], record.spent().iter().collect())
        .expect("only a TTL has changed")
}

/// The row of a key's record.
pub(super) fn data_row(node: &Strict, group: GroupId, key: &Key) -> Bytes {
    rows::key_row(group.partition, KIND_DATA, &stored_key(node, key))
}

/// In a row, the key's partition on the ring takes the place of its bucket's name. So a listing can go partition by partition.
fn stored_key(node: &Strict, key: &Key) -> Key {
    Key::new(&stored_bucket(node.partition_of(key)), key.key()).expect("digits are a valid name")
}

pub(super) fn stored_bucket(partition: PartitionId) -> String {
    let digit = |shift: u16| char::from(b"0123456789abcdef"[usize::from(partition.0 >> shift & 15)]);
    String::from_iter([12, 8, 4, 0].map(digit))
}

pub(super) fn due_row(group: GroupId, key: &Key, record: &Record) -> Option<Bytes> {
    let at_s = due_ms(record)?.div_ceil(1000).try_into().unwrap_or(u32::MAX);
    Some(rows::due_row(group.partition, at_s, key.as_bytes()))
}

fn is_tombstone(record: &Record) -> bool {
    record.siblings().iter().all(|sibling| sibling.content == Content::Tombstone)
}

/// When a record's value or one of its fields expires, or its tombstone may be removed.
fn due_ms(record: &Record) -> Option<u64> {
    let sibling = record.siblings().first()?;
    if is_tombstone(record) {
        return Some(sibling.stamp.ms() + TOMBSTONE_MS.max(sibling.ttl_ms));
    }
    sibling.expires_ms().into_iter().chain(field_ttls::next_expiry_ms(record)).min()
}

/// How long a tombstone stays, so that WATCH notices a key that was created and deleted.
const TOMBSTONE_MS: u64 = 60_000;
const OTHER_DATABASE: &str =
    "commands on a strict database cannot use keys of another database: send them separately";
/// The request id of Redis commands. Sessions deduplicate those.
const NO_REQUEST: RequestId = RequestId(0);
/// If a collection loses more than half of its elements and this many, they are removed by their prefix.
const NAMED_REMOVALS_MAX: usize = 1024;
