//! Coordinates a write: the replica names it with a new dot, removes the siblings that the write's context covers, and
//! stores the result in one batch.
//!
//! Invariant: a replica takes each dot from a live counter and never from a stored clock.

use crate::probe::Probe;
use crate::replica::{Replica, Role, Sent, check_clock, united};
use crate::store::{BatchId, StoredRecord, disk};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::collection::{self, Edit, To, Unchanged, elements_of};
use gramme_core::counter::{self, Change};
use gramme_core::limits::{
    COLLECTION_BYTES_MAX, COLLECTION_SIBLINGS_MAX, SIBLING_BYTES_VALUES_MAX, SIBLINGS_SOFT_MAX,
};
use gramme_core::record::checksum;
use gramme_core::{Content, Context, Dot, Key, NodeId, Record, RequestId, Sibling, Stamp};
use gramme_storage::EngineError;
use gramme_wire::{Expect, Put, Reason};
use std::rc::Rc;

/// A write that was added to a batch of the store. The write is durable once `batch` is.
pub(crate) struct Minted {
    pub(crate) dot: Dot,
    pub(crate) batch: BatchId,
    pub(crate) sent: Sent,
    /// About how many bytes the elements of a large collection have.
    pub(crate) element_bytes: usize,
    /// The client's context after the write.
    pub(crate) context: Context,
    /// How many siblings the key has now.
    pub(crate) siblings: usize,
    /// The number after an addition.
    pub(crate) number: Option<i64>,
}

impl Replica {
    /// Coordinates a write: gives it a new dot, removes the siblings that its context covers, and adds the result to
    /// the batch being filled.
    ///
    /// - `found` is the context of the read that the coordinator made before a conditional put, or before a delete
    ///   without a context. If the client sent no context, the write replaces what that read found.
    /// - If the record already has this write from an earlier attempt, nothing is written. The context in the answer
    ///   then covers only the client's context and the earlier attempt, not later writes.
    /// - A fallback keeps the record for the homes `hint_for`.
    /// - If the stored record cannot be read and there is no other copy, the write replaces the record, since nobody
    ///   can restore it.
    /// - `may` is called after the last wait, just before the write. If `may` refuses, if anything else fails, or if
    ///   the caller drops the future before it resolves, the write is not made.
    pub(crate) async fn put(
        &self,
        put: &Put,
        found: Option<Context>,
        settings: &BucketSettings,
        hint_for: &[NodeId],
        may: impl FnOnce() -> Result<(), Reason>,
    ) -> Result<Minted, Reason> {
        self.check_room()?;
        let row = self.row(&put.key);
        let _lock = self.store.lock(&row).await;
        let stored = match self.store.latest(&row).await {
            Ok(local) => self.rid_of_void(&row, local).await,
            Err(cause) => Err(cause),
        };
        may()?;
        let is_lost = matches!(stored, Err(EngineError::Corrupt(_))) && self.alone.get();
        let local =
            if is_lost { self.give_up(&row).await? } else { stored.map_err(|cause| self.refusal(cause))? };
        if let Some(minted) = self.adopt(put, &row, &local) {
            self.env.probe(Probe::RetryAdopted);
            return Ok(minted);
        }
        let is_new = |sibling: &Sibling| found.as_ref().is_some_and(|it| !it.clock.covers(sibling.dot));
        // Another client may have written since the coordinator compared the value for a conditional put.
        let has_changed = match put.expect {
            None => false,
            Some(Expect::Elements(_)) => {
                !put.finds_as_expected(local.record(), settings.mode, self.env.time_ms())
            }
            // The read has left out a tombstone that another home has reclaimed already.
            Some(Expect::Absent) => local.record().values(self.env.time_ms()).any(is_new),
            Some(_) => local.record().siblings().iter().any(is_new),
        };
        if has_changed {
            return Err(Reason::Unexpected);
        }
        // In an `lww` bucket the write replaces such a tombstone too.
        let found = found.filter(|_| (put.expect, settings.mode) != (Some(Expect::Absent), Mode::Lww));
        if put.adds.is_some() && !hint_for.is_empty() {
            // The homes may have counted further.
            return Err(Reason::Unavailable);
        }
        let seen = put.context.as_ref().filter(|_| needs_latest(put, local.record(), self.env.time_ms()));
        if seen.is_some_and(|seen| !self.knows(local.record(), seen)) {
            return Err(Reason::Stale);
        }
        // A change of a collection replaces only what it builds on. Its client may have seen elements that are not here.
        let given = put.context.clone().filter(|_| put.edits.is_none()).or(found);
        let mut saw = given.unwrap_or_else(|| blindly(local.record(), settings.mode));
        let mut sibling = self.sibling(put, settings);
        if put.adds.is_some() && collection::shown(local.record(), self.env.time_ms()).is_some() {
            return Err(Reason::Invalid(WRONG_KIND.to_string()));
        }
        if settings.mode == Mode::Lww && (put.adds.is_some() || counter::has_runs(local.record())) {
            self.count(local.record(), change_of(put, &sibling, self.env.time_ms()), &mut sibling, &mut saw)?;
        }
        if put.edits.is_some() && settings.mode != Mode::Lww {
            return Err(Reason::Invalid("hashes, sets and lists live in buckets of mode lww".to_string()));
        }
        if settings.mode == Mode::Lww && (put.edits.is_some() || collection::has_seen(local.record())) {
            let until = |from: u64| expiry_of(put, &sibling, from);
            let now_ms = self.env.time_ms();
            let change = match (&put.edits, extended(put), &put.content) {
                (Some(edits), _, Content::Value(_)) => collection::Change::Edit {
                    edits,
                    first: until(now_ms),
                    expiry: put.extends.map(|_| until(now_ms)),
                },
                (None, Some(stamp), Content::Value(_)) => collection::Change::Extend(until(stamp.ms())),
                _ => collection::Change::Replace,
            };
            self.collect(local.record(), change, &mut sibling, &mut saw)?;
            check_size(put, &sibling, settings)?;
        }
        let dot = sibling.dot;
        // The values that a delete overwrites must stay deleted after its tombstone is removed. So the delete treats
        // them as if the client had read them.
        let mut record = match put.context.is_some() || put.content == Content::Tombstone {
            true => local.record().put(&saw, sibling),
            false => local.record().put_over_found(&saw, sibling),
        };
        record.collapse_retries();
        check_siblings(local.record(), &record, settings)?;
        let hint_for = united(&local.hint_for, hint_for);
        let number = put.adds.and_then(|_| match &record.sibling(dot)?.content {
            Content::Value(text) => counter::whole(text),
            Content::Tombstone | Content::Elements(_) => None,
        });
        Ok(Minted { number, ..self.mint(row, &local, record, hint_for, dot, saw)? })
    }

    /// Coordinates a tombstone that replaces the expired siblings of a key, if there are any. The tombstone replaces
    /// only the expired siblings and has the latest of their stamps, so that readers get the same answer as before.
    pub(crate) async fn bury(
        &self,
        key: &Key,
        now_ms: u64,
        request: RequestId,
        may: impl FnOnce() -> Result<(), Reason>,
    ) -> Result<Option<Minted>, Reason> {
        self.check_room()?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(|cause| self.refusal(cause))?;
        may()?;
        let Some((saw, stamp)) = local.record().expired(now_ms) else { return Ok(None) };
        let dot = self.next_dot();
        let mut tombstone = Sibling {
            dot,
            checksum: checksum(&Content::Tombstone),
            content: Content::Tombstone,
            stamp,
            request,
            author: self.node,
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        if counter::has_runs(local.record()) {
            counter::bury(local.record(), &mut tombstone);
        }
        if collection::has_seen(local.record()) {
            collection::bury(local.record(), &mut tombstone);
        }
        let record = local.record().put(&saw, tombstone);
        self.mint(row, &local, record, Vec::new(), dot, saw).map(Some)
    }

    /// Completes a write of a key that is a number, or was one: see [`counter`]. The write replaces all that is stored.
    fn count(
        &self,
        local: &Record,
        change: Change,
        sibling: &mut Sibling,
        saw: &mut Context,
    ) -> Result<(), Reason> {
        let written = counter::write(local, sibling, change, self.runs_kept(local), self.env.time_ms());
        if written.map_err(|no_sum| Reason::Invalid(no_sum.to_string()))? {
            cover(local, saw);
        }
        Ok(())
    }

    /// Completes a write of a key that is a collection, or was one: see [`collection`].
    fn collect(
        &self,
        local: &Record,
        change: collection::Change<'_>,
        sibling: &mut Sibling,
        saw: &mut Context,
    ) -> Result<(), Reason> {
        let written = collection::write(local, sibling, change, self.runs_kept(local), self.env.time_ms());
        let is_over_all = written.map_err(|unchanged| {
            Reason::Invalid(match unchanged {
                Unchanged::WrongKind => WRONG_KIND.to_string(),
                Unchanged::NoSum(no_sum) => no_sum.to_string(),
            })
        })?;
        if is_over_all {
            cover(local, saw);
        }
        Ok(())
    }

    /// Adds the record with the new write to the batch being filled, and marks the write's dot as used.
    pub(super) fn mint(
        &self,
        row: Bytes,
        local: &StoredRecord,
        record: Record,
        hint_for: Vec<NodeId>,
        dot: Dot,
        saw: Context,
    ) -> Result<Minted, Reason> {
        let record = self.leaner(record, local.record());
        check_clock(&record)?;
        self.store.check_change(local.record(), &record).map_err(disk)?;
        if record.siblings().len() > SIBLINGS_SOFT_MAX {
            self.env.probe(Probe::SiblingsMany);
        }
        self.counter.set(self.counter.get() + 1);
        self.note_seen([dot]);
        self.store.recent().note(dot, &row);
        let mut stored = StoredRecord::new(&record);
        stored.hint_for = hint_for;
        let stored = Rc::new(stored);
        let batch = self.append(row, local, stored.clone(), &record, [dot.incarnation]).map_err(disk)?;
        let (sent, context) = (Sent::of(&stored, local), self.context_after(&saw, &record, dot));
        let (element_bytes, siblings) = (stored.element_bytes(), record.siblings().len());
        Ok(Minted { dot, batch, sent, element_bytes, context, siblings, number: None })
    }

    /// Whether this copy has all that the client of a context has seen of the key.
    pub(crate) async fn has_seen(&self, key: &Key, context: &Context) -> bool {
        let local = self.store.latest(&self.row(key)).await;
        local.map_or(true, |local| self.knows(local.record(), context))
    }

    /// Looks for the last write of each run. A home's seen clock has those that its record no longer names; the hints that a
    /// fallback has seen may be gone.
    fn knows(&self, record: &Record, context: &Context) -> bool {
        let seen = self.seen();
        context.clock.intervals().iter().all(|run| {
            let last = Dot::new(run.incarnation, run.hi);
            record.clock.covers(last) || self.role == Role::Home && seen.has(last)
        })
    }

    fn adopt(&self, put: &Put, row: &Bytes, local: &StoredRecord) -> Option<Minted> {
        let name = put.is_named.then_some(put.request);
        let number = name.and_then(|name| counter::counted(local.record(), name, self.env.time_ms()));
        let dot = if number.is_some() { Dot::default() } else { put.made_in(local.record())? };
        let saw = put.context.clone().unwrap_or_default();
        let record = local.record();
        let (context, siblings) = (self.context_after(&saw, record, dot), record.siblings().len());
        let (sent, batch) = (Sent::as_it_is(local.encoded.clone()), self.store.batch_of(row));
        Some(Minted { dot, batch, sent, element_bytes: local.element_bytes(), context, siblings, number })
    }

    /// Returns the client's context after a write, which left `record`. `saw` is the context of the write: the client's,
    /// or the one that the coordinator chose because the client sent none.
    fn context_after(&self, saw: &Context, record: &Record, dot: Dot) -> Context {
        match record.sibling(dot) {
            Some(written) => saw.after_put_of(written, self.node),
            // The write was overwritten before this retry, so there is no sibling that the context would have to cover.
            None => saw.clone(),
        }
    }

    fn sibling(&self, put: &Put, settings: &BucketSettings) -> Sibling {
        let stamp = extended(put).unwrap_or_else(|| self.hlc.borrow_mut().next(self.env.time_ms()));
        let until = |at: u64| at.saturating_sub(stamp.ms()).max(1);
        Sibling {
            dot: self.next_dot(),
            checksum: checksum(&put.content),
            content: put.content.clone(),
            stamp,
            request: put.request,
            author: self.node,
            ttl_ms: put.expires_ms.map(until).or(put.ttl_ms).unwrap_or(settings.ttl_ms),
            content_type: put.content_type.clone(),
            meta: put.meta.clone(),
        }
    }
}

/// Whether a put would do harm at a replica that lacks what its client has read. A new time to live would be stored with an old
/// value, a removal would miss its elements, and an edit would start a collection anew whose expiry was postponed.
fn needs_latest(put: &Put, local: &Record, now_ms: u64) -> bool {
    let has_expired = || local.expires_ms().is_some_and(|at| at <= now_ms);
    extended(put).is_some() || put.removes() || put.edits.is_some() && has_expired()
}

/// Refuses an element that is larger than a value may be, and a collection that has grown too large.
fn check_size(put: &Put, sibling: &Sibling, settings: &BucketSettings) -> Result<(), Reason> {
    let edits = put.edits.iter().flat_map(|edits| &edits.list);
    // The siblings of a collection may be too large together. Then clients must be able to remove elements.
    let only_removes = edits.clone().all(|edit| edit.to == To::Gone);
    let bytes_of = |edit: &Edit| match &edit.to {
        To::Value(value) => edit.name.len().max(value.len()),
        To::Sum(_) => edit.name.len(),
        To::Gone => 0,
    };
    let largest = edits.map(|edit| bytes_of(edit) as u64).max();
    if let Some(bytes) = largest.filter(|&bytes| bytes > settings.value_bytes_max) {
        return Err(Reason::ValueTooLarge { bytes, max: settings.value_bytes_max });
    }
    match &sibling.content {
        Content::Elements(elements) if !only_removes => elements
            .check_size()
            .map_err(|too_large| Reason::Invalid(format!("{too_large}: remove some elements"))),
        _ => Ok(()),
    }
}

/// Makes a write replace all that a record has.
fn cover(local: &Record, saw: &mut Context) {
    let all = Context::of(local, None);
    saw.clock.join(&all.clock);
    saw.requests.extend(all.requests);
}

/// The words of Redis, by which its clients know the error.
const WRONG_KIND: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Returns what a put does to a number. The sibling has its time to live.
fn change_of(put: &Put, sibling: &Sibling, now_ms: u64) -> Change {
    let until = |from: u64| expiry_of(put, sibling, from);
    match (put.adds, extended(put), &put.content) {
        (Some(by), ..) => {
            let name = put.is_named.then_some(put.request);
            Change::Add { by, first: until(now_ms), expiry: put.extends.map(|_| until(now_ms)), name }
        }
        (None, Some(stamp), Content::Value(_)) => Change::Extend(stamp, until(stamp.ms())),
        _ => Change::Replace,
    }
}

/// Returns the stamp of the earlier value, if a put changes no more than its time to live.
fn extended(put: &Put) -> Option<Stamp> {
    put.extends.filter(|_| put.adds.is_none() && put.edits.is_none())
}

/// Returns when the value of a put expires that lives from this time on; 0 means never.
fn expiry_of(put: &Put, sibling: &Sibling, from_ms: u64) -> u64 {
    let counted = if sibling.ttl_ms == 0 { 0 } else { from_ms.saturating_add(sibling.ttl_ms) };
    put.expires_ms.unwrap_or(counted)
}

/// Returns the context for a put that came without one. In a `siblings` bucket the context is empty, so the put
/// replaces nothing. In an `lww` bucket it covers the whole stored record.
fn blindly(local: &Record, mode: Mode) -> Context {
    match mode {
        Mode::Siblings => Context::blind(),
        Mode::Lww => Context::of(local, None),
    }
}

/// Refuses a put that goes beyond the sibling limits, unless the put leaves fewer or smaller siblings than before.
/// Merges have no such limits: a replica that refused a merge would never become equal to the others.
fn check_siblings(before: &Record, after: &Record, settings: &BucketSettings) -> Result<(), Reason> {
    let bytes_max = match after.siblings().iter().any(|sibling| elements_of(sibling).is_some()) {
        true => COLLECTION_BYTES_MAX as usize * COLLECTION_SIBLINGS_MAX,
        false => settings.value_bytes_max as usize * SIBLING_BYTES_VALUES_MAX,
    };
    let too_many = after.siblings().len() as u64 > settings.siblings_max
        && after.siblings().len() >= before.siblings().len();
    let too_large = after.content_bytes() > bytes_max && after.content_bytes() >= before.content_bytes();
    if too_many || too_large { Err(Reason::TooManySiblings(before.siblings().len() as u32)) } else { Ok(()) }
}
