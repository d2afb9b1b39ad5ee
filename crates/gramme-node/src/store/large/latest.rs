//! An LRU cache of the latest state of each large collection.
//!
//! It may exceed its size for collections in active use: if those evicted each other, every command would load an entire collection from
//! disk. Where that memory would displace the keys of evicting buckets, only a few collections that keep being reloaded get it. A scan,
//! such as a backup or the catch-up of a peer, does not.

use super::busy::ChangeRate;
use crate::env::Mono;
use crate::store::cache::ByRow;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::limits::COLLECTIONS_IN_USE_TIMES;
use std::collections::{BTreeMap, VecDeque};

pub(super) struct Latest<T> {
    rows: ByRow<CacheEntry<T>>,
    /// The rows in order of last use.
    used: BTreeMap<u64, Bytes>,
    uses: u64,
    /// The value of `uses` at the last two calls of [`Latest::age`]. A row that was not used since the earlier call is idle.
    aged: [u64; 2],
    /// The value of `uses` at the last call of [`Latest::take_was_used`].
    checked: u64,
    bytes: u64,
    bytes_max: u64,
    /// The part of `bytes` that reloaded collections take.
    reloaded_bytes: u64,
    /// The latest evicted rows since the last call of [`Latest::age`], with their sizes, newest first.
    evicted: VecDeque<(Bytes, u64)>,
    /// Whether extra memory would cost the node's evicting buckets their keys.
    pub(super) displaces_keys: bool,
    /// The evicted states, which the owner must take and free.
    pub(super) garbage: Vec<T>,
}

pub(super) struct CacheEntry<T> {
    pub(super) state: T,
    /// When the collection last changed; `None` if it has not changed since it was cached.
    pub(super) changed_at: Option<Mono>,
    pub(super) rate: ChangeRate,
    bytes: u64,
    used: u64,
    /// Whether the collection was needed again after it had been evicted twice in a short time.
    is_reloaded: bool,
}

impl<T> Latest<T> {
    /// Creates an empty cache of about `bytes_max` bytes.
    pub(super) fn new(seed: u64, bytes_max: u64) -> Latest<T> {
        let rows = ByRow::with_hasher(FixedState::with_seed(seed));
        Latest {
            rows,
            used: BTreeMap::new(),
            uses: 0,
            aged: [0; 2],
            checked: 0,
            bytes: 0,
            bytes_max,
            reloaded_bytes: 0,
            evicted: VecDeque::new(),
            displaces_keys: false,
            garbage: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns a row's entry without counting that as a use.
    pub(super) fn peek(&self, row: &Bytes) -> Option<&CacheEntry<T>> {
        self.rows.get(row)
    }

    pub(super) fn get(&mut self, row: &[u8]) -> Option<&T> {
        let entry = self.rows.get_mut(row)?;
        let row = self.used.remove(&entry.used).expect("each row has its last use");
        self.uses += 1;
        entry.used = self.uses;
        self.used.insert(self.uses, row);
        Some(&entry.state)
    }

    /// Returns all rows, most recently used first.
    pub(super) fn all(&self) -> impl Iterator<Item = (&Bytes, &CacheEntry<T>)> {
        self.used.values().rev().map(|row| (row, &self.rows[row]))
    }

    /// Inserts a state that takes `bytes` bytes of memory. Returns the one that it replaces.
    pub(super) fn insert(&mut self, row: &Bytes, state: T, bytes: u64) -> Option<T> {
        let before = self.take(row);
        let (changed_at, rate) =
            before.as_ref().map(|entry| (entry.changed_at, entry.rate)).unwrap_or_default();
        let is_reloaded =
            before.as_ref().map_or_else(|| self.was_evicted_twice(row), |entry| entry.is_reloaded);
        self.uses += 1;
        self.bytes += bytes;
        self.reloaded_bytes += if is_reloaded { bytes } else { 0 };
        self.used.insert(self.uses, row.clone());
        self.rows
            .insert(row.clone(), CacheEntry { state, changed_at, rate, bytes, used: self.uses, is_reloaded });
        self.trim();
        before.map(|entry| entry.state)
    }

    /// Looks back over two rounds through a working set of the greatest allowed size.
    fn was_evicted_twice(&self, row: &Bytes) -> bool {
        let mut total_bytes = 0;
        let recent = self.evicted.iter().take_while(|(_, bytes)| {
            total_bytes += bytes;
            total_bytes <= 2 * COLLECTIONS_IN_USE_TIMES * self.bytes_max
        });
        recent.filter(|(evicted, _)| evicted == row).count() >= 2
    }

    pub(super) fn count_change(&mut self, row: &Bytes, now: Mono) {
        if let Some(entry) = self.rows.get_mut(row) {
            entry.rate.count(now);
            entry.changed_at = Some(now);
        }
    }

    pub(super) fn take(&mut self, row: &Bytes) -> Option<CacheEntry<T>> {
        let entry = if self.is_empty() { None } else { self.rows.remove(row) }?;
        self.used.remove(&entry.used);
        self.bytes -= entry.bytes;
        self.reloaded_bytes -= if entry.is_reloaded { entry.bytes } else { 0 };
        Some(entry)
    }

    /// Whether any collection was used since the last call.
    pub(super) fn take_was_used(&mut self) -> bool {
        std::mem::replace(&mut self.checked, self.uses) != self.uses
    }

    /// Drops all collections except the `kept` most recently used.
    pub(super) fn evict(&mut self, kept: usize) {
        while let Some((_, oldest)) = self.used.first_key_value().filter(|_| self.rows.len() > kept) {
            let evicted = self.take(&oldest.clone());
            self.garbage.extend(evicted.map(|entry| entry.state));
        }
    }

    pub(super) fn age(&mut self) {
        self.aged = [self.aged[1], self.uses];
        self.trim();
        self.evicted.clear();
    }

    /// Evicts the least recently used collections. Idle ones never get extra memory.
    fn trim(&mut self) {
        let extra_bytes_max = (COLLECTIONS_IN_USE_TIMES - 1) * self.bytes_max;
        while let Some((&used, oldest)) = self.used.first_key_value().filter(|_| self.rows.len() > 1) {
            let extra_bytes = match () {
                () if used <= self.aged[0] => 0,
                () if self.displaces_keys => self.reloaded_bytes.min(extra_bytes_max),
                () => extra_bytes_max,
            };
            if self.bytes <= self.bytes_max + extra_bytes {
                return;
            }
            let oldest = oldest.clone();
            let CacheEntry { bytes, state, .. } = self.take(&oldest).expect("each last use has its row");
            self.garbage.push(state);
            self.evicted.push_front((oldest, bytes));
            self.evicted.truncate(2 * RELOADED_COLLECTIONS_MAX);
        }
    }
}

/// The largest working set that may displace keys. The collections of a larger one are small, and so quick to reload.
const RELOADED_COLLECTIONS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn row(number: u8) -> Bytes {
        Bytes::from(vec![number])
    }

    fn beside_a_full_bucket(bytes_max: u64) -> Latest<()> {
        Latest { displaces_keys: true, ..Latest::new(1, bytes_max) }
    }

    /// Uses collections of 1000 bytes. Returns how many had to be loaded.
    fn use_each(cache: &mut Latest<()>, numbers: impl IntoIterator<Item = u8>) -> usize {
        let loads = |number: &u8| {
            cache.get(&row(*number)).is_none() && cache.insert(&row(*number), (), 1000).is_none()
        };
        numbers.into_iter().filter(loads).count()
    }

    #[test]
    fn collections_in_use_do_not_push_each_other_out() {
        let mut cache = Latest::new(1, 1000);
        use_each(&mut cache, 0..6);
        assert_eq!(cache.rows.len() as u64, COLLECTIONS_IN_USE_TIMES);
        cache.age();
        use_each(&mut cache, [3, 4]);
        cache.age();
        assert_eq!(cache.used.into_values().collect::<Vec<_>>(), [row(3), row(4)]);
    }

    /// The catch-up of a returning node used to cost a cache a third of its keys, and a backup a seventh.
    #[test]
    fn repeated_scans_do_not_displace_keys() {
        let mut cache = beside_a_full_bucket(20_000);
        use_each(&mut cache, (0..40).cycle().take(500));
        assert_eq!(cache.bytes, 20_000);
    }

    #[test]
    fn occasional_scans_of_few_collections_do_not_displace_keys() {
        let mut cache = beside_a_full_bucket(3000);
        for _ in 0..5 {
            use_each(&mut cache, 0..9);
            assert_eq!(cache.bytes, 3000);
            cache.age();
        }
    }

    #[test]
    fn collections_that_keep_being_reloaded_displace_keys_up_to_the_limit() {
        let mut cache = beside_a_full_bucket(1000);
        assert_eq!([(); 4].map(|()| use_each(&mut cache, 0..4)), [4, 4, 3, 0]);
        cache.insert(&row(0), (), 2000);
        assert_eq!((cache.bytes, cache.rows.len()), (4000, 3));
    }
}
