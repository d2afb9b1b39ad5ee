//! Stores a write that this replica coordinates: assigns it a new dot, removes the siblings that its context covers, and stores the result
//! in one batch.
//!
//! Invariant: a replica takes each dot from its in-memory counter, and never derives it from a stored clock.

pub(super) mod apply;

pub(crate) use apply::overwrite_alone;

use crate::probe::Probe;
use crate::quotas::check_quota;
use crate::replica::announcements::{Announcement, events_of};
use crate::replica::attempts::InDoubt;
use crate::replica::committed::{has_arrived, overwritten_by};
use crate::replica::{Replica, Role, Sent, check_clock, union_of_homes};
use crate::store::{BatchId, LimitCheck, StoredRecord, disk};
use apply::PendingWrite;
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::collection::{Horizon, Retention, elements_of};
use gramme_core::limits::{
    COLLECTION_BYTES_MAX, COLLECTION_SIBLINGS_MAX, SIBLING_BYTES_VALUES_MAX, SIBLINGS_SOFT_MAX,
};
use gramme_core::notifications::Event;
use gramme_core::quota::Quota;
use gramme_core::{Content, Context, Dot, Key, NodeId, Record, RequestId, Sibling, Stamp, counter, lww};
use gramme_storage::EngineError;
use gramme_wire::transact::ChangeId;
use gramme_wire::{Expect, Op, Put, Reason};
use std::rc::Rc;

/// A write that was added to a batch of the store. The write is durable once `batch` is.
pub(crate) struct StoredWrite {
    pub(crate) dot: Dot,
    pub(crate) batch: BatchId,
    pub(crate) sent: Sent,
    pub(crate) standing: LimitCheck,
    /// The approximate size of a large collection's elements.
    pub(crate) element_bytes: usize,
    /// The size of the previous record, which every home must read.
    pub(crate) replaced_bytes: usize,
    /// The client's context after the write.
    pub(crate) context: Context,
    /// How many siblings the key has now.
    pub(crate) siblings: usize,
    /// Whether a sibling may lie below the frontier. Only then does a receiver need the frontier, to tell a repair from a late copy.
    pub(crate) has_old_sibling: bool,
    /// The counter's value after an increment.
    pub(crate) number: Option<i64>,
    /// The keyspace notifications of the write, which are published when this is dropped.
    pub(crate) announcement: Option<Box<Announcement>>,
    /// Only a client's edit of a collection has this: see [`StoredWrite::attempt`].
    pub(super) in_doubt: Option<InDoubt>,
}

/// What the executor of a round has decided about a write.
#[derive(Clone, Copy)]
pub(crate) struct CommitInfo {
    pub(crate) stamp: Stamp,
    /// The time at which the round's commands ran.
    pub(crate) now_ms: u64,
    /// Whether the record has the write already.
    pub(crate) is_stored: bool,
    pub(crate) id: Option<ChangeId>,
    /// The dot of the change's id, if the fence has dropped that.
    pub(crate) dropped_id: Option<Dot>,
    /// Whether the write has passed the fence, so another primary may have stored it too.
    pub(crate) is_fenced: bool,
    /// See [`Change::needs_majority`](gramme_wire::transact::Change::needs_majority).
    pub(crate) needs_majority: bool,
}

impl CommitInfo {
    pub(crate) fn new(stamp: Stamp, now_ms: u64) -> CommitInfo {
        CommitInfo {
            stamp,
            now_ms,
            is_stored: false,
            id: None,
            dropped_id: None,
            is_fenced: false,
            needs_majority: false,
        }
    }
}

impl Replica {
    /// Coordinates a write: assigns it a new dot, removes the siblings that its context covers, and adds the result to the current batch.
    ///
    /// - `read_context` comes from the coordinator's read before a conditional put, or before a delete without a context. If the client
    ///   sent no context, the write replaces what that read found.
    /// - If the record already has this write from an earlier attempt, nothing is written. The returned context then covers only the
    ///   client's context and the earlier attempt, not later writes.
    /// - A fallback keeps the record for the homes in `hint_for`.
    /// - If the stored record is unreadable and there is no other replica to restore it from, the write replaces it.
    /// - `precheck` is called after the last await, just before the write. If it or anything else fails, or if the caller drops the future
    ///   before it resolves, nothing is written.
    pub(crate) async fn put(
        &self,
        put: &Put,
        read_context: Option<Context>,
        settings: &BucketSettings,
        hint_for: &[NodeId],
        decided: Option<CommitInfo>,
        precheck: impl FnOnce() -> Result<(), Reason>,
    ) -> Result<StoredWrite, Reason> {
        let standing = CommitInfo::standing(decided);
        self.check_capacity_for(standing)?;
        let row = self.row(&put.key);
        let _lock = self.store.lock(&row).await;
        let stored = match self.store.latest(&row).await {
            Ok(local) => self.drop_if_void(&row, local).await,
            Err(cause) => Err(cause),
        };
        precheck()?;
        let is_lost = matches!(stored, Err(EngineError::Corrupt(_))) && self.alone.get();
        let local = if is_lost {
            self.discard_damaged(&row).await?
        } else {
            stored.map_err(|cause| self.refusal(cause))?
        };
        let now_ms = decided.map_or_else(|| self.env.time_ms(), |decided| decided.now_ms);
        let adopted = match decided {
            None => self.adopt(put, &row, &local, now_ms),
            Some(decided) => (decided.is_stored || has_arrived(put, decided, local.record())).then(|| {
                // A later write may have replaced this one. In that case it is enough for a home to have the later write.
                let sibling = local.record().sibling_of(put.request).or(local.record().last_written());
                self.as_stored(put, &row, &local, sibling.map(|sibling| sibling.dot).unwrap_or_default())
            }),
        };
        if let Some(minted) = adopted {
            self.env.probe(Probe::RetryAdopted);
            return Ok(StoredWrite { standing, ..minted });
        }
        if has_changed(put, local.record(), read_context.as_ref(), now_ms) {
            return Err(Reason::ConditionFailed);
        }
        if matches!(put.op, Op::Add { .. }) && !hint_for.is_empty() {
            // The homes may have increments that this fallback lacks.
            return Err(Reason::Unavailable);
        }
        let (id, is_fenced) = decided.map_or((None, false), |decided| (decided.id, decided.is_fenced));
        let seen = put
            .context
            .as_ref()
            .filter(|_| is_fenced && id.is_some() || needs_latest(&put.op, local.record(), now_ms));
        if seen.is_some_and(|seen| !self.knows(local.record(), seen)) {
            return Err(Reason::Stale);
        }
        let stamp = decided.map_or_else(|| self.hlc.borrow_mut().next(now_ms), |decided| decided.stamp);
        let frontier = self.reclaim.frontier();
        let (keeps_attempts, doubts) = (self.env.has_missed_a_peer_lately(), self.in_doubt.borrow());
        let horizon =
            Horizon { frontier: &frontier, dot: self.next_dot(), keeps_attempts, in_doubt: &doubts };
        let id = id.filter(|_| matches!(put.op, Op::Add { .. } | Op::Edit { .. }));
        // Every primary that stores a change must make the same choice.
        let runs = match id {
            Some(id) if is_fenced || !id.may_compact => id.may_compact.then_some(counter::RUNS_KEPT),
            _ => self.runs_kept(local.record()),
        };
        let attempt = self.kind_of_attempt(put, decided);
        let snapshot = decided.and_then(|_| self.snapshot_for(put, local.record()));
        let base = snapshot.as_ref().unwrap_or(&local).record();
        let rehearsal = self.store.rehearsal(&row, put.request, base).filter(|_| !is_fenced);
        let write = PendingWrite {
            put,
            stored: base,
            standing,
            settings,
            retention: Retention { runs, timed: Some(horizon), rehearsal: rehearsal.as_ref(), attempt },
            change_dot: id.map(|id| id.dot),
            stamp,
            now_ms,
            sibling: self.sibling(put, settings, put.op.kept_stamp().unwrap_or(stamp)),
            saw: replaced_by(put, read_context, base, settings.mode),
        };
        let (sibling, saw) = match write.apply() {
            Ok(applied) => applied,
            Err(reason) => {
                let later =
                    decided.and_then(|_| overwritten_by(put, local.record(), &reason)).ok_or(reason)?;
                return Ok(StoredWrite { standing, ..self.as_stored(put, &row, &local, later) });
            }
        };
        let dot = sibling.dot;
        // The values that a delete overwrites must stay deleted after its tombstone is removed. So the delete treats
        // them as if the client had read them.
        let mut record = match put.context.is_some() || put.op.is_delete() {
            true => local.record().put(&saw, sibling),
            false => local.record().put_without_read(&saw, sibling),
        };
        record.collapse_retries();
        if standing == LimitCheck::Requested {
            check_siblings(local.record(), &record, settings)?;
            check_quota(self.reached_quota(put, settings), put, local.record(), &record)?;
        }
        let hint_for = union_of_homes(&local.hint_for, hint_for);
        let number = if matches!(put.op, Op::Add { .. }) { counter_at(&record, dot) } else { None };
        let events = events_of(&self.env, put, [local.record(), &record], settings.mode, now_ms);
        let minted = self.mint_as(standing, row, &local, record, hint_for, (dot, saw))?;
        let in_doubt = attempt.and(put.op.edits()).map(|_| self.in_doubt.clone());
        Ok(StoredWrite { number, announcement: self.announce(&put.key, events), in_doubt, ..minted })
    }

    /// Coordinates a tombstone that replaces the expired siblings of a key, if there are any. It covers only those siblings and takes the
    /// latest of their stamps, so that reads return the same result as before.
    pub(crate) async fn tombstone_expired(
        &self,
        key: &Key,
        mode: Mode,
        now_ms: u64,
        request: RequestId,
        precheck: impl FnOnce() -> Result<(), Reason>,
    ) -> Result<Option<StoredWrite>, Reason> {
        self.check_capacity()?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(|cause| self.refusal(cause))?;
        precheck()?;
        let Some((saw, stamp)) = local.record().expired(now_ms) else { return Ok(None) };
        let has_event = self.env.notifications().owes_expired(local.record(), mode, now_ms);
        let request = RequestId::for_removal(has_event, self.env.time_ms(), request.0 as u32);
        let dot = self.next_dot();
        let mut tombstone = Sibling::tombstone(dot, stamp, request, self.node);
        lww::tombstone_expired(local.record(), &mut tombstone, &self.reclaim.frontier());
        let record = local.record().put(&saw, tombstone);
        let minted = self.mint(row, &local, record, Vec::new(), dot, saw)?;
        self.env.probe(Probe::Expired);
        let announcement = self.announce(key, Vec::from_iter(has_event.then_some(Event::Expired)));
        Ok(Some(StoredWrite { announcement, ..minted }))
    }

    /// Adds the record with the new write to the current batch, and marks the write's dot as used.
    pub(super) fn mint(
        &self,
        row: Bytes,
        local: &StoredRecord,
        record: Record,
        hint_for: Vec<NodeId>,
        dot: Dot,
        saw: Context,
    ) -> Result<StoredWrite, Reason> {
        self.mint_as(LimitCheck::Requested, row, local, record, hint_for, (dot, saw))
    }

    fn mint_as(
        &self,
        standing: LimitCheck,
        row: Bytes,
        local: &StoredRecord,
        record: Record,
        hint_for: Vec<NodeId>,
        (dot, saw): (Dot, Context),
    ) -> Result<StoredWrite, Reason> {
        assert!(dot == self.next_dot(), "no other write has taken the dot {dot}");
        let record = self.prune_clock(record, local.record());
        check_clock(&record)?;
        match standing {
            LimitCheck::Requested => self.store.check_change(local.record(), &record).map_err(disk)?,
            LimitCheck::Committed => self.store.check().map_err(disk)?,
        }
        if record.siblings().len() > SIBLINGS_SOFT_MAX {
            self.env.probe(Probe::SiblingsMany);
        }
        self.counter.set(self.counter.get() + 1);
        self.note_seen([dot]);
        self.store.recent().note(dot, &row);
        let mut stored = StoredRecord::new(&record);
        stored.hint_for = hint_for;
        if self.has_regions.get() && self.role == Role::Home {
            self.store.note_push_base(&row, local, &stored);
        }
        let stored = Rc::new(stored);
        let batch = self.append(row, local, stored.clone(), &record, [dot.incarnation]).map_err(disk)?;
        let (sent, context) = (Sent::new(&stored, local), self.context_after(&saw, &record, dot));
        let (element_bytes, siblings) = (stored.element_bytes(), record.siblings().len());
        let is_old = |sibling: &Sibling| sibling.dot != dot && self.reclaim.covers(sibling.dot);
        let has_old_sibling = record.siblings().iter().any(is_old);
        Ok(StoredWrite {
            dot,
            batch,
            sent,
            standing,
            element_bytes,
            replaced_bytes: local.encoded.len(),
            context,
            siblings,
            has_old_sibling,
            number: None,
            announcement: None,
            in_doubt: None,
        })
    }

    /// Returns the limits of its quota that the bucket of a put has reached.
    #[inline]
    pub(super) fn reached_quota(&self, put: &Put, settings: &BucketSettings) -> Quota {
        match settings.quota() {
            Quota::NONE => Quota::NONE,
            quota => self.env.quotas().reached(put.key.bucket(), || quota),
        }
    }

    /// Whether this replica has every write of the key that `context` covers.
    pub(crate) async fn has_seen(&self, key: &Key, context: &Context) -> bool {
        let local = self.store.latest(&self.row(key)).await;
        local.map_or(true, |local| self.knows(local.record(), context))
    }

    /// Whether this replica has everything that `context` covers, judged by the last dot of each interval. A home also consults its seen
    /// clock, for dots pruned from the record. A fallback cannot, because the hints that it has seen may be gone.
    fn knows(&self, record: &Record, context: &Context) -> bool {
        let seen = self.seen();
        context.clock.intervals().iter().all(|run| {
            let last = Dot::new(run.incarnation, run.hi);
            record.clock.covers(last) || self.role == Role::Home && seen.has(last)
        })
    }

    fn adopt(&self, put: &Put, row: &Bytes, local: &StoredRecord, now_ms: u64) -> Option<StoredWrite> {
        let name = matches!(put.op, Op::Add { named: true, .. }).then_some(put.request);
        let number = name.and_then(|name| counter::already_applied(local.record(), name, now_ms));
        let dot = if number.is_some() { Dot::default() } else { put.find_in(local.record())? };
        Some(StoredWrite { number, ..self.as_stored(put, row, local, dot) })
    }

    /// Returns the result of a put that the record already contains.
    fn as_stored(&self, put: &Put, row: &Bytes, local: &StoredRecord, dot: Dot) -> StoredWrite {
        let saw = put.context.clone().unwrap_or_default();
        let record = local.record();
        let (context, siblings) = (self.context_after(&saw, record, dot), record.siblings().len());
        let (sent, batch) = (Sent::without_delta(local.encoded.clone()), self.store.batch_of(row));
        StoredWrite {
            dot,
            batch,
            sent,
            standing: LimitCheck::Requested,
            element_bytes: local.element_bytes(),
            replaced_bytes: local.encoded.len(),
            context,
            siblings,
            has_old_sibling: true,
            number: None,
            announcement: None,
            in_doubt: None,
        }
    }

    /// Returns the client's context after a write that produced `record`. `saw` is the write's own context: the client's, or the one that
    /// the coordinator chose because the client sent none.
    fn context_after(&self, saw: &Context, record: &Record, dot: Dot) -> Context {
        match record.sibling(dot) {
            Some(written) => saw.after_put(written, self.node),
            // The write was overwritten before this retry, so there is no sibling that the context would have to cover.
            None => saw.clone(),
        }
    }

    pub(super) fn sibling(&self, put: &Put, settings: &BucketSettings, stamp: Stamp) -> Sibling {
        apply::new_sibling(put, settings, (self.next_dot(), stamp, self.node))
    }
}

/// Whether a put would corrupt data at a replica that lacks what its client has read. At such a replica:
///
/// - a new TTL would be stored with an old value;
/// - an increment would overwrite other increments without counting them;
/// - a removal would miss the elements that it should remove;
/// - an edit would treat the collection as expired and start a new one, although its TTL had been extended.
fn needs_latest(op: &Op, local: &Record, now_ms: u64) -> bool {
    let has_expired = || local.expires_ms().is_some_and(|at| at <= now_ms);
    op.kept_stamp().is_some()
        || matches!(op, Op::Add { .. })
        || op.removes_elements()
        || op.is_for_collection() && has_expired()
}

/// Whether another client has written since the coordinator checked the put's condition against `read_context`.
fn has_changed(put: &Put, local: &Record, context: Option<&Context>, now_ms: u64) -> bool {
    let is_new = |sibling: &Sibling| context.is_some_and(|context| !context.clock.covers(sibling.dot));
    match put.expect {
        None => false,
        Some(Expect::Elements(expected)) => !put.finds_elements(expected, local, now_ms),
        // Ignore tombstones: the read omits one that another home has already reclaimed, so it would look like a new write.
        Some(Expect::Absent) => local.values(now_ms).any(is_new),
        Some(_) => local.siblings().iter().any(is_new),
    }
}

/// Returns the context that covers the least that a put must replace: what its client or its coordinator has read.
fn replaced_by(put: &Put, read_context: Option<Context>, local: &Record, mode: Mode) -> Context {
    // In an `lww` bucket, a put that expects no value replaces the whole local record, including any tombstone that the read omitted.
    let read_context = read_context.filter(|_| (put.expect, mode) != (Some(Expect::Absent), Mode::Lww));
    // A collection edit replaces only the state that it builds on, because its client may have seen elements that are not here.
    let given = put.context.clone().filter(|_| !put.op.is_for_collection());
    given.or(read_context).unwrap_or_else(|| blind_context(local, mode))
}

/// Returns the counter value that the write with this dot has stored.
pub(crate) fn counter_at(record: &Record, dot: Dot) -> Option<i64> {
    match &record.sibling(dot)?.content {
        Content::Value(text) => counter::parse_integer(text),
        Content::Tombstone | Content::Elements(_) => None,
    }
}

/// Returns the context for a put that came without one. In a `siblings` bucket the context is empty, so the put
/// replaces nothing. In an `lww` bucket it covers the whole stored record.
fn blind_context(local: &Record, mode: Mode) -> Context {
    match mode {
        Mode::Siblings => Context::blind(),
        Mode::Lww => Context::from_record(local, None),
    }
}

/// Refuses a put that exceeds the sibling limits, unless it reduces the number or size of the siblings. Merges have no such limits, because
/// a replica that refused a merge would never converge.
fn check_siblings(before: &Record, after: &Record, settings: &BucketSettings) -> Result<(), Reason> {
    let bytes_max = match after.siblings().iter().any(|sibling| elements_of(sibling).is_some()) {
        true => COLLECTION_BYTES_MAX as usize * COLLECTION_SIBLINGS_MAX,
        false => settings.value_bytes_max as usize * SIBLING_BYTES_VALUES_MAX,
    };
    let too_many = after.siblings().len() as u64 > settings.siblings_max
        && after.siblings().len() >= before.siblings().len();
    let too_large = after.client_bytes() > bytes_max && after.client_bytes() >= before.client_bytes();
    if too_many || too_large { Err(Reason::TooManySiblings(before.siblings().len() as u32)) } else { Ok(()) }
}
