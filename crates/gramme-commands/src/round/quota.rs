//! Decides what a bucket at its quota still accepts (`docs/quotas.md#at-the-quota`).
//!
//! The consumers of a queue write a little before they free much, so they may use a reserve beyond the quota. They send the same commands
//! as producers, and are told apart by what an atomic group does as a whole.

use super::limits::{StoreLimits, Transition};
use crate::Replaces;
use gramme_core::collection::{EditOp, Kind, difference, elements_of};
use gramme_core::quota::{Growth, Quota, is_number, only_updates};
use gramme_core::{Content, Sibling};
use gramme_wire::Reason;

/// What an atomic group of commands does to one bucket.
#[derive(Default)]
pub(super) struct Tally {
    growth: Growth,
    /// The limits that the bucket has reached, and those whose reserve is used up too.
    reached: Quota,
    exhausted: Quota,
    /// Whether a key has yet to be locked. The group then runs again, and is judged on that key's real value.
    is_incomplete: bool,
    /// Whether the group takes elements out of a collection that is no hash.
    pub(super) takes: bool,
    /// Whether it appends to a list or a stream, or adds to a set or a sorted set.
    appends: bool,
    enrols: bool,
    /// Whether it writes a string that is no counter.
    writes_string: bool,
    /// Whether it sets an expiring string depending on what it has read, as `SET NX` does.
    locks: bool,
    /// Whether it writes a short-lived hash that exists, or is too fleeting to be a session.
    beats: bool,
    /// Whether it creates any other short-lived hash, which is a worker's record if the group also enrols it in a set.
    registers: bool,
}

impl Tally {
    /// `current` is the key's value, which the transition omits if it adds a sibling. `limits` is `None` until the key is locked.
    pub(super) fn add(
        &mut self,
        transition: &Transition<'_>,
        current: Option<&Sibling>,
        limits: Option<&StoreLimits>,
        now_ms: u64,
    ) {
        let Some(limits) = limits else { return self.is_incomplete = true };
        let (change, after) = (transition.change, &transition.change.sibling);
        if limits.reached.is_set() {
            (self.reached, self.exhausted) = (limits.reached, limits.exhausted);
        }
        let is_free = limits.reached.bytes_max > 0 && (transition.only_consumes() || is_update(transition));
        self.growth.bytes += if is_free { transition.growth().min(0) } else { transition.growth() };
        let keys = |sibling: &Sibling| i64::from(sibling.content != Content::Tombstone);
        self.growth.keys += keys(after) - current.map_or(0, keys);

        let expires_within = |ms: u64| after.expires_ms().is_some_and(|at_ms| at_ms <= now_ms + ms);
        let is_short_lived = expires_within(HEARTBEAT_MS_MAX);
        if matches!(after.content, Content::Value(_)) && change.sum.is_none() {
            self.writes_string = true;
            self.locks |= expires_within(LOCK_MS_MAX) && change.replaces == Replaces::ReadValue;
        }
        let Some((edits, _)) = &change.edits else { return };
        let len = |sibling: &Sibling| elements_of(sibling).map_or(0, |elements| elements.len());
        let (had, has) = (current.map_or(0, len), len(after));
        match edits.kind {
            Kind::Hash if had > 0 || expires_within(FLEETING_MS_MAX) => self.beats |= is_short_lived,
            Kind::Hash => self.registers |= is_short_lived,
            // XADD may trim more entries than it adds.
            Kind::Stream if !transition.only_consumes() => self.appends = true,
            _ if has < had => self.takes = true,
            // A worker may put one job back and take the next from the same collection.
            _ if has == had && edits.list.iter().any(|edit| edit.to == EditOp::Remove) => self.takes = true,
            Kind::List => self.appends |= has > had,
            Kind::Set | Kind::Sorted => self.enrols |= has > had,
            Kind::Stream => {}
        }
    }

    /// Returns an error if the bucket's quota refuses the group. `follows_take` is whether its client has just taken an element.
    pub(super) fn check(&self, bucket: &str, follows_take: bool) -> Result<(), Reason> {
        let is_lease = self.locks || self.beats || self.registers && self.enrols;
        let is_consumer = self.takes
            || follows_take && !self.writes_string
            || is_lease && !self.appends && self.growth.bytes <= LEASE_BYTES_MAX;
        match is_consumer {
            _ if self.is_incomplete => Ok(()),
            true => self.exhausted.check(bucket, self.growth).map_err(Reason::Quota),
            false => self.reached.check(bucket, self.growth).map_err(Reason::Quota),
        }
    }
}

/// Whether a change only gives an existing string, or existing elements, a new number or TTL, or a value that is no longer.
fn is_update(Transition { before, change, .. }: &Transition<'_>) -> bool {
    let Some(before) = before else { return false };
    match (&before.content, &change.sibling.content) {
        (Content::Value(_), Content::Value(after)) => is_number(after),
        (Content::Elements(old), Content::Elements(new)) if !old.is_summary() && !new.is_summary() => {
            old.len() >= new.len()
                && difference(before, &change.sibling).is_some_and(|edits| only_updates(old, &edits))
        }
        _ => false,
    }
}

/// The longest TTL of a lock. rq's workers mark a job that may be stuck for a day, and quit if that is refused.
const LOCK_MS_MAX: u64 = 24 * 3600 * 1000;
const HEARTBEAT_MS_MAX: u64 = 3600 * 1000;
const FLEETING_MS_MAX: u64 = 120 * 1000;
/// The most that a lock or a heartbeat may add.
const LEASE_BYTES_MAX: i64 = 4096;
