//! What a merge must know of a collection's recent writes, beyond their elements (`docs/protocol/data-types.md#removals`): why a field is
//! missing, and which writes are attempts at the same request.
//!
//! A mark is stored among the removed totals, as one that no run can have, so release 0.3.0 keeps it and ignores it.

use super::{Checkpoint, RemovedTotal, RemovedTotals};
use crate::clock::Clock;
use crate::collection::{Attempt, Edit, EditOp, Horizon, Version};
use crate::id::{Dot, Incarnation, RequestId};
use alloc::vec::Vec;
use core::cmp::Reverse;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::collection) enum Mark {
    /// A client has deleted the field with this hash.
    Deleted = 1,
    DeletedAll = 2,
    /// It has deleted more fields than there are marks.
    DeletedOthers = 3,
    /// Some fields were removed because they had expired.
    Expired = 4,
    /// A write that may be repeated, with the hash of its request id and edits.
    Attempt = 5,
    /// A write that repeats one whose outcome is unknown.
    Retry = 6,
    /// A first attempt whose client got `maybe_applied` or no reply.
    InDoubt = 7,
}

impl RemovedTotal {
    pub(super) fn is_mark(&self) -> bool {
        self.checkpoint.n == 0
    }

    fn is(&self, mark: Mark) -> bool {
        self.is_mark() && self.checkpoint.total == mark as i64
    }

    fn is_attempt(&self) -> bool {
        self.is(Mark::Attempt) || self.is_likely_doubled()
    }

    pub(super) fn is_likely_doubled(&self) -> bool {
        self.is(Mark::Retry) || self.is(Mark::InDoubt)
    }
}

impl RemovedTotals {
    /// Adds a mark that says all that an earlier one of its kind has said.
    pub(in crate::collection) fn mark(&mut self, mark: Mark, by: Dot) {
        self.replace(mark, 0, by);
    }

    fn replace(&mut self, mark: Mark, id: u64, by: Dot) {
        self.0.retain(|other| !other.is(mark) || other.run != id);
        self.push(mark, id, by);
    }

    fn push(&mut self, mark: Mark, id: u64, removed_by: Dot) {
        self.0.push(RemovedTotal {
            run: id,
            checkpoint: Checkpoint { n: 0, total: mark as i64 },
            removed_by,
        });
    }

    /// Drops the oldest marks of a kind beyond a limit. Returns whether there were any.
    fn limit(&mut self, mark: Mark, max: usize) -> bool {
        let excess = self.0.iter().filter(|other| other.is(mark)).count().saturating_sub(max);
        self.0.extract_if(.., |other| other.is(mark)).take(excess).count() > 0
    }

    /// Marks the fields that some edits delete. A hash without TTLs keeps few marks, since it hardly needs any.
    pub(in crate::collection) fn mark_deleted(&mut self, edits: &[Edit], has_ttls: bool, by: Dot) {
        let max = if has_ttls { DELETED_MAX } else { DELETED_WITHOUT_TTLS_MAX };
        let is_removal = |edit: &&Edit| edit.to == EditOp::Remove;
        let before = self.0.iter().filter(|other| other.is(Mark::Deleted)).count();
        for edit in edits.iter().filter(is_removal).take(max + 1) {
            self.replace(Mark::Deleted, xxh3_64(&edit.name), by);
        }
        if self.limit(Mark::Deleted, max.max(before.min(DELETED_MAX)))
            || edits.iter().filter(is_removal).nth(max + 1).is_some()
        {
            self.mark(Mark::DeletedOthers, by);
        }
    }

    /// Whether a field is missing because a client has deleted it, as opposed to an expiry, in a write that is not among those `seen`.
    pub(in crate::collection) fn is_deleted(&self, name: &[u8], seen: &Clock) -> bool {
        let has = |mark: Mark, id: u64| {
            self.0.iter().any(|other| other.is(mark) && other.run == id && !seen.covers(other.removed_by))
        };
        has(Mark::Deleted, xxh3_64(name))
            || has(Mark::DeletedAll, 0)
            || has(Mark::DeletedOthers, 0) && !has(Mark::Expired, 0)
    }

    /// Marks a write that adds elements as an attempt at its request.
    pub(in crate::collection) fn mark_attempt(
        &mut self,
        request: RequestId,
        edits: &[Edit],
        attempt: Attempt,
        by: Dot,
    ) {
        let Some(id) = attempt_id(request, edits) else { return };
        if attempt == Attempt::Retry {
            self.push(Mark::Retry, id, by);
            self.limit(Mark::Retry, RETRIES_MAX);
        } else {
            self.push(Mark::Attempt, id, by);
            self.limit_first_attempts(by.incarnation, attempt == Attempt::FirstDuringOutage);
        }
    }

    /// Sets the marks of attempts in doubt apart, so that acknowledged ones do not push them out. Those without room stay first attempts.
    pub(super) fn mark_in_doubt(&mut self, horizon: Horizon<'_>) {
        let is_unsettled =
            |mark: &&RemovedTotal| mark.is(Mark::InDoubt) && !horizon.frontier.covers(mark.removed_by);
        let room = IN_DOUBT_MAX.saturating_sub(self.0.iter().filter(is_unsettled).count());
        let is_in_doubt =
            |mark: &&mut RemovedTotal| mark.is(Mark::Attempt) && horizon.in_doubt.contains(&mark.removed_by);
        for mark in self.0.iter_mut().filter(is_in_doubt).take(room) {
            mark.checkpoint.total = Mark::InDoubt as i64;
        }
        self.limit(Mark::InDoubt, IN_DOUBT_MAX);
    }

    /// Keeps the newest first attempts, those from the beginning of an outage, and the last ones of other coordinators. Their replies may
    /// have been lost, and their retries arrive only when the outage ends. So it is the marks in between that are dropped.
    fn limit_first_attempts(&mut self, coordinator: Incarnation, is_outage: bool) {
        let spared = self.last_attempts_of_others(coordinator);
        let may_go = |mark: &RemovedTotal| mark.is(Mark::Attempt) && !spared.contains(&mark.removed_by);
        let older = self.0.iter().filter(|mark| may_go(mark)).count().saturating_sub(NEWEST_ATTEMPTS_MAX);
        let kept = older.saturating_sub(usize::from(!is_outage)).min(OLDER_ATTEMPTS_MAX - spared.len());
        let mut position = 0;
        self.0.retain(|mark| {
            position += usize::from(may_go(mark));
            !may_go(mark) || position <= kept || position > older
        });
    }

    /// Returns the last first attempt of each other coordinator, then the one before that, and so on.
    fn last_attempts_of_others(&self, coordinator: Incarnation) -> Vec<Dot> {
        let attempts = self.0.iter().filter(|mark| mark.is(Mark::Attempt)).map(|mark| mark.removed_by);
        let mut dots = Vec::from_iter(attempts.filter(|dot| dot.incarnation != coordinator));
        dots.sort_unstable_by_key(|dot| (dot.incarnation, Reverse(dot.n)));
        let by_coordinator = dots.chunk_by(|one, other| one.incarnation == other.incarnation);
        let mut ranked = Vec::from_iter(by_coordinator.flat_map(|dots| dots.iter().enumerate()));
        ranked.sort_unstable();
        ranked.into_iter().take(OTHERS_ATTEMPTS_MAX).map(|(_, dot)| *dot).collect()
    }

    /// Whether another attempt has made these additions already.
    pub(in crate::collection) fn has_attempt(&self, request: RequestId, edits: &[Edit]) -> bool {
        attempt_id(request, edits)
            .is_some_and(|id| self.0.iter().any(|mark| mark.is_attempt() && mark.run == id))
    }

    /// Returns the pairs of writes that are attempts at the same request, in both orders.
    pub(in crate::collection) fn twins(&self) -> Twins {
        let attempts = || self.0.iter().filter(|mark| mark.is_attempt());
        let pairs = attempts().flat_map(|one| attempts().map(move |other| (one, other)));
        let twins = pairs.filter(|(one, other)| one.run == other.run && one.removed_by != other.removed_by);
        Twins(twins.map(|(one, other)| (one.removed_by, other.removed_by)).collect())
    }
}

/// Returns `None` if the edits add nothing. A client may reuse a request id, so the edits count too.
fn attempt_id(request: RequestId, edits: &[Edit]) -> Option<u64> {
    let mut id = None;
    for Edit { name, to } in edits {
        if let EditOp::Value(value) = to {
            let seed = id.unwrap_or_else(|| xxh3_64(&request.0.to_le_bytes()));
            id = Some(xxh3_64_with_seed(value, xxh3_64_with_seed(name, seed)));
        }
    }
    id
}

#[derive(Default)]
pub(in crate::collection) struct Twins(Vec<(Dot, Dot)>);

impl Twins {
    /// Whether a side has removed the copy of `version` that another attempt at its write had added.
    pub(in crate::collection) fn is_removed(
        &self,
        version: &Version,
        versions: &[Version],
        seen: &Clock,
    ) -> bool {
        let twins = || self.0.iter().filter(|(own, _)| *own == version.dot).map(|(_, twin)| *twin);
        let is_there = |dot: Dot| versions.iter().any(|other| other.dot == dot && !other.adds);
        !version.adds && twins().any(|twin| seen.covers(twin)) && !twins().any(is_there)
    }
}

/// Every write of the key carries the marks until all homes have seen them.
const DELETED_MAX: usize = 64;
const DELETED_WITHOUT_TTLS_MAX: usize = 8;
const NEWEST_ATTEMPTS_MAX: usize = 24;
const OLDER_ATTEMPTS_MAX: usize = 40;
/// These count among the older ones.
const OTHERS_ATTEMPTS_MAX: usize = 12;
const RETRIES_MAX: usize = 32;
const IN_DOUBT_MAX: usize = 20;
