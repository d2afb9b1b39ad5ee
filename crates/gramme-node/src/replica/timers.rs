//! Timers for the keys of a partition that expire soon, for the notifications `expired` and `hexpired`, for client-side caches, and for
//! quotas. They exist only while one of these needs them.
//!
//! The [reclaim queue](super::due) on disk has an entry for each expiring value, and the primary reads it a few seconds ahead. But when a
//! TTL is extended, the entry does not move until [`crate::heal::reclaim`] reaches it, up to a minute later. So a key whose entry is too
//! early gets a timer as soon as its expiry is within that lag.

use crate::replica::Replica;
use crate::store::{DueEntry, rows};
use bytes::Bytes;
use gramme_core::collection::field_ttls;
use gramme_core::limits::{EXPIRY_AFTER_MS, RECLAIM_AGAIN_MS};
use gramme_core::notifications::database_of;
use gramme_core::{Key, NodeId, Record};
use gramme_storage::EngineError;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Timers {
    by_key: BTreeMap<Key, u64>,
    by_time: BTreeSet<(u64, Key)>,
    capacity: usize,
    /// Which keys get timers: those of all Redis databases, and those of these buckets, which are close to their quotas.
    has_databases: bool,
    buckets: Vec<String>,
    /// Whether the keys of `buckets` that have expired long ago have yet to be looked for.
    is_new: bool,
    /// The queue has been read up to this expiry time; 0 if it must be reread.
    read_until_ms: u64,
    /// The earliest timer that was dropped for lack of capacity.
    dropped_ms: Option<u64>,
    /// The last such time for which the queue is reread.
    reread_from_ms: Option<u64>,
    /// The keys whose expired value a merge has replaced before their timer fired, each with the author of that write.
    replaced: Vec<(Key, NodeId)>,
}

impl Timers {
    fn covers(&self, key: &Key) -> bool {
        self.has_databases && database_of(key).is_some()
            || self.buckets.iter().any(|name| name == key.bucket())
    }

    /// Sets a timer for the key, unless it has an earlier one. If that exceeds the capacity, drops the timer that would fire last.
    fn set(&mut self, key: Key, at_ms: u64) {
        match self.by_key.get(&key) {
            Some(&earlier) if earlier <= at_ms => return,
            Some(&later) => _ = self.by_time.remove(&(later, key.clone())),
            None => {}
        }
        self.by_key.insert(key.clone(), at_ms);
        self.by_time.insert((at_ms, key));
        if self.by_time.len() > self.capacity
            && let Some((latest_ms, key)) = self.by_time.pop_last()
        {
            self.by_key.remove(&key);
            self.dropped_ms = Some(self.dropped_ms.map_or(latest_ms, |dropped_ms| dropped_ms.min(latest_ms)));
        }
    }

    fn pop_due(&mut self, now_ms: u64) -> Option<Key> {
        self.by_time.first().filter(|(at_ms, _)| *at_ms <= now_ms)?;
        let (_, key) = self.by_time.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }

    /// Returns the range of expiry times to read from the queue now, and marks it as read.
    fn next_to_read(&mut self, now_ms: u64) -> Option<(u64, u64)> {
        let has_capacity = self.by_time.len() <= self.capacity / 2;
        if let Some(at_ms) = self.dropped_ms.take_if(|at_ms| has_capacity && *at_ms <= now_ms + AHEAD_MS) {
            (self.read_until_ms, self.reread_from_ms) = (0, Some(at_ms));
        }
        let until_ms = now_ms + AHEAD_MS;
        (self.read_until_ms < until_ms - AHEAD_MS / 2)
            .then(|| (std::mem::replace(&mut self.read_until_ms, until_ms), until_ms))
    }
}

impl Replica {
    /// Keeps up to `capacity` timers, for the keys of the Redis databases if `has_databases`, and for those of `buckets`.
    pub(crate) fn keep_timers(&self, capacity: usize, has_databases: bool, buckets: &[String]) {
        let mut timers = self.timers.borrow_mut();
        if !has_databases && buckets.is_empty() {
            return *timers = None;
        }
        let timers = timers.get_or_insert_with(|| Box::new(Timers { capacity, ..Timers::default() }));
        if timers.has_databases != has_databases || timers.buckets != buckets {
            timers.is_new |= buckets.iter().any(|bucket| !timers.buckets.contains(bucket));
            (timers.has_databases, timers.buckets, timers.read_until_ms) =
                (has_databases, buckets.to_vec(), 0);
        }
    }

    /// Whether values that expired a while ago may still count against a quota.
    pub(crate) fn is_behind_on_expiry(&self) -> bool {
        let is_late = |(at_ms, _): &(u64, Key)| *at_ms < self.env.past_ms(LATE_MS);
        self.timers
            .borrow()
            .as_ref()
            .is_some_and(|timers| timers.is_new || timers.by_time.first().is_some_and(is_late))
    }

    /// Sets a timer, unless the reclaim queue will supply it in time.
    pub(crate) fn set_timer(&self, key: &Key, at_ms: u64) {
        if let Some(timers) = &mut *self.timers.borrow_mut()
            && at_ms <= self.env.time_ms() + self.entry_lag_ms()
            && timers.covers(key)
        {
            timers.set(key.clone(), at_ms);
        }
    }

    /// Called for each change of a row. `has_entry` is whether the reclaim queue gets an entry for the new expiry time.
    pub(super) fn watch_expiry(
        &self,
        row: &Bytes,
        expires_ms: impl FnOnce() -> Option<u64>,
        has_entry: bool,
    ) {
        let Some(read_until_ms) = self.timers.borrow().as_ref().map(|timers| timers.read_until_ms) else {
            return;
        };
        if let Some(at_ms) = expires_ms().filter(|&at_ms| !has_entry || at_ms <= read_until_ms)
            && let Ok(key) = Key::from_joined(rows::rest(row))
        {
            self.set_timer(&key, at_ms);
        }
    }

    /// Called for each merge. If it ends an expired value with a write of another region, this region has not sent the event yet.
    pub(super) fn watch_merge(&self, key: &Key, before: &Record, after: &Record) {
        let mut timers = self.timers.borrow_mut();
        let Some(timers) = timers.as_mut().filter(|_| self.has_regions.get()) else { return };
        let new = self.env.notifications().expired_by_merge(before, after, self.env.past_ms(0));
        // A refill brings back tombstones whose events have been sent.
        if let Some(new) = new.filter(|_| !self.is_incomplete() && timers.replaced.len() < timers.capacity) {
            timers.replaced.push((key.clone(), new.author));
        }
    }

    /// Takes the keys that [`Replica::watch_merge`] has found.
    pub(crate) fn take_replaced(&self) -> Vec<(Key, NodeId)> {
        self.timers
            .borrow_mut()
            .as_mut()
            .map(|timers| std::mem::take(&mut timers.replaced))
            .unwrap_or_default()
    }

    /// Pops the next key whose timer has fired.
    pub(crate) fn pop_timer(&self, now_ms: u64) -> Option<Key> {
        self.timers.borrow_mut().as_mut()?.pop_due(now_ms)
    }

    /// Loads the timers for the next few seconds from the reclaim queue, unless they are already set.
    pub(crate) async fn load_timers(&self) {
        let now_ms = self.env.time_ms();
        let next = self.timers.borrow_mut().as_mut().and_then(|timers| {
            Some((timers.next_to_read(now_ms)?, timers.is_new, timers.reread_from_ms.take()))
        });
        let Some(((from_ms, until_ms), is_new, dropped_ms)) = next else { return };
        let oldest_ms = dropped_ms.unwrap_or(now_ms).min(now_ms);
        let from_s = match from_ms {
            _ if is_new => Some(0),
            0 => Some((oldest_ms.saturating_sub(self.entry_lag_ms()) / 1000) as u32),
            _ => self.due.due_s_for_expiry(from_ms),
        };
        let postponed_ms = if is_new { POSTPONED_MS_MAX } else { 0 };
        let Some((from_s, until_s)) = from_s.zip(self.due.due_s_for_expiry(until_ms + postponed_ms)) else {
            return;
        };
        let result = self.read_entries(from_s, until_s).await;
        // If the buckets have changed meanwhile, everything is read again.
        if let Some(timers) = self.timers.borrow_mut().as_mut().filter(|timers| timers.read_until_ms > 0) {
            timers.is_new = false;
            if result.is_err() {
                timers.read_until_ms = from_ms;
            }
        }
    }

    async fn read_entries(&self, from_s: u32, until_s: u32) -> Result<(), EngineError> {
        self.store.wait_all().await?;
        let mut entries =
            self.store.due_entries(self.partition, Some(rows::due_row(self.partition, from_s, &[])), until_s);
        while let Some(page) = entries.next_page().await? {
            for DueEntry { key, .. } in page {
                // A damaged row gets its timer when it is repaired.
                let is_covered = self.timers.borrow().as_ref().is_some_and(|timers| timers.covers(&key));
                if is_covered && let Ok(stored) = self.store.latest(&self.row(&key)).await {
                    let times = stored
                        .record()
                        .expires_ms()
                        .into_iter()
                        .chain(field_ttls::next_expiry_ms(stored.record()));
                    times.for_each(|at_ms| self.set_timer(&key, at_ms));
                }
            }
            self.env.yield_now().await;
        }
        Ok(())
    }

    /// The longest time until a reclaim queue entry is rescheduled after its key's TTL was extended.
    fn entry_lag_ms(&self) -> u64 {
        self.due.expiry_after_ms.max(RECLAIM_AGAIN_MS) + 3 * AHEAD_MS
    }
}

/// How far ahead the reclaim queue is read.
const AHEAD_MS: u64 = 4000;
/// By how much [`crate::heal::reclaim`] may have postponed the entry of an expired value.
const POSTPONED_MS_MAX: u64 = 8 * EXPIRY_AFTER_MS;
/// Timers are checked ten times a second, so one that is this late is part of a backlog.
const LATE_MS: u64 = 300;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_without_room_are_read_again_once_the_earlier_ones_have_run_out() {
        let key = |name: &str| Key::new("default", name.as_bytes()).expect("it is a key");
        let mut timers = Timers { capacity: 2, ..Timers::default() };
        assert_eq!(timers.next_to_read(1000), Some((0, 5000)));
        for (name, at_ms) in [("a", 1300), ("b", 1400), ("c", 1200), ("a", 1100), ("c", 1500)] {
            timers.set(key(name), at_ms);
        }
        assert_eq!((timers.pop_due(1099), timers.next_to_read(1099)), (None, None));
        let due: Vec<Key> = std::iter::from_fn(|| timers.pop_due(2000)).collect();
        assert_eq!(due, [key("a"), key("c")]);
        assert_eq!(timers.next_to_read(2000), Some((0, 6000)), "b was dropped");
        assert_eq!(timers.next_to_read(4500), Some((6000, 8500)));
    }
}
