//! The LRU index of one partition: its evictable keys, each with its size and the time of its last use (`docs/caches.md`).
//!
//! The index is only in memory, and only a hint: a primary checks the bucket's settings and the record before it evicts a key. Like Redis,
//! it keeps no order and finds old keys by sampling, so a read costs one lookup.

use foldhash::fast::FixedState;
use gramme_core::Key;
use gramme_core::bucket::Evict;
use gramme_core::quota;
use indexmap::IndexMap;
use std::collections::BTreeMap;
use std::ops::{Add, Sub};
use std::rc::Rc;

/// The buckets that allow eviction.
pub(crate) type Policies = Rc<BTreeMap<String, Evict>>;

pub(crate) struct Lru {
    policies: Policies,
    keys: IndexMap<Key, Usage, FixedState>,
    /// The sum of `keys`.
    evictable: Rows,
    /// The same for each cache with `volatile-lru`, whose quota depends on it.
    volatile: BTreeMap<String, Rows>,
    /// The records of any bucket that have become tombstones since the index was created, and are not reclaimed yet.
    tombstones: Rows,
    /// Those of them that are in caches.
    cache_tombstones: Rows,
    /// For each cache: when the newest of its evicted values was written, in milliseconds since 1970.
    newest_evicted_ms: BTreeMap<String, u64>,
    /// The buckets whose older keys a scan has yet to add.
    unscanned: Vec<String>,
    /// The position at which the next search for old keys begins.
    hand: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The cluster time of the last read or write, in milliseconds since 1970.
    pub(crate) used_ms: u64,
    /// The size of the key and its value.
    pub(crate) bytes: u32,
    /// How many elements have rows of their own.
    pub(crate) elements: u32,
}

/// A number of records, with the total size of their keys, and of their keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rows {
    pub(crate) keys: u64,
    pub(crate) key_bytes: u64,
    pub(crate) bytes: u64,
    /// The number of their element rows, and the total size of the records' keys that those rows repeat.
    pub(crate) elements: u64,
    pub(crate) element_key_bytes: u64,
}

impl Rows {
    fn single(key: &Key, usage: Usage) -> Rows {
        let (key_bytes, elements) = (key.as_bytes().len() as u64, u64::from(usage.elements));
        Rows {
            keys: 1,
            key_bytes,
            bytes: usage.bytes.into(),
            elements,
            element_key_bytes: elements * key_bytes,
        }
    }

    /// Adds or subtracts other rows, field by field.
    fn apply(&mut self, operation: impl Fn(u64, u64) -> u64, other: Rows) {
        *self = Rows {
            keys: operation(self.keys, other.keys),
            key_bytes: operation(self.key_bytes, other.key_bytes),
            bytes: operation(self.bytes, other.bytes),
            elements: operation(self.elements, other.elements),
            element_key_bytes: operation(self.element_key_bytes, other.element_key_bytes),
        };
    }

    /// Counts a tombstone that comes or goes.
    fn count(&mut self, key: &Key, comes: bool) {
        self.apply(if comes { u64::add } else { u64::saturating_sub }, Rows::single(key, Usage::default()));
    }
}

impl Lru {
    /// Estimates the memory that these keys take in the index. Long ones are on the heap.
    pub(crate) fn memory_bytes(Rows { keys, key_bytes, .. }: Rows) -> u64 {
        let heap_bytes = if key_bytes >= keys * size_of::<Key>() as u64 { key_bytes } else { 0 };
        keys * (size_of::<(u64, Key, Usage)>() + 2 * size_of::<usize>()) as u64 + heap_bytes
    }

    pub(crate) fn new(seed: u64) -> Lru {
        let keys = IndexMap::with_hasher(FixedState::with_seed(seed));
        let (policies, evictable, volatile, tombstones, cache_tombstones) = Default::default();
        Lru {
            policies,
            keys,
            evictable,
            volatile,
            tombstones,
            cache_tombstones,
            newest_evicted_ms: BTreeMap::new(),
            unscanned: Vec::new(),
            hand: 0,
        }
    }

    /// Switches to other policies. A bucket whose policy has changed must be scanned again.
    pub(crate) fn set_policies(&mut self, policies: &Policies) {
        if Rc::ptr_eq(&self.policies, policies) {
            return;
        }
        let before = std::mem::replace(&mut self.policies, policies.clone());
        let is_unchanged = |bucket: &str| before.get(bucket) == policies.get(bucket);
        self.unscanned.retain(|bucket| is_unchanged(bucket));
        self.unscanned.extend(policies.keys().filter(|bucket| !is_unchanged(bucket)).cloned());
        self.keys.retain(|key, _| is_unchanged(key.bucket()));
        self.keys.shrink_to_fit();
        self.volatile.retain(|bucket, _| is_unchanged(bucket));
        self.newest_evicted_ms.retain(|bucket, _| policies.contains_key(bucket));
        for (bucket, _) in policies.iter().filter(|(_, evict)| **evict == Evict::VolatileLru) {
            self.volatile.entry(bucket.clone()).or_default();
        }
        self.evictable = Rows::default();
        self.keys.iter().for_each(|(key, &usage)| self.evictable.apply(u64::add, Rows::single(key, usage)));
        // Those of a former cache would never be subtracted.
        if before.keys().any(|bucket| !policies.contains_key(bucket)) {
            self.cache_tombstones = Rows::default();
        }
    }

    pub(crate) fn policy(&self, bucket: &str) -> Evict {
        self.policies.get(bucket).copied().unwrap_or_default()
    }

    /// Returns a bucket that must be scanned, with the policies that the scan applies.
    pub(crate) fn next_to_scan(&self) -> Option<(String, Policies)> {
        Some((self.unscanned.first()?.clone(), self.policies.clone()))
    }

    /// Records that a bucket was scanned, unless the policies have changed since the scan began.
    pub(crate) fn mark_scanned(&mut self, bucket: &str, policies: &Policies) {
        if Rc::ptr_eq(&self.policies, policies) {
            self.unscanned.retain(|unscanned| unscanned != bucket);
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.unscanned.is_empty()
    }

    /// Adds or updates an evictable key. The time of its last use never goes back.
    pub(crate) fn insert(&mut self, key: &Key, usage: Usage) {
        self.count(u64::add, key, usage);
        if let Some(known) = self.keys.get_mut(key) {
            let before = *known;
            *known = Usage { used_ms: known.used_ms.max(usage.used_ms), ..usage };
            return self.count(u64::sub, key, before);
        }
        // Grow in small steps: all partitions are about the same size, so doubling would allocate much memory at once.
        if self.keys.len() == self.keys.capacity() {
            self.keys.reserve_exact(self.keys.len() / 16 + SPARE_KEYS_MIN);
        }
        self.keys.insert(key.clone(), usage);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        let Some(usage) = self.keys.swap_remove(key) else { return };
        self.count(u64::sub, key, usage);
        if self.keys.capacity() > self.keys.len() + self.keys.len() / 4 + 4 * SPARE_KEYS_MIN {
            self.keys.shrink_to(self.keys.len() + self.keys.len() / 16);
        }
    }

    /// Adds a key to the sums, or subtracts it.
    fn count(&mut self, operation: impl Fn(u64, u64) -> u64, key: &Key, usage: Usage) {
        let rows = Rows::single(key, usage);
        self.evictable.apply(&operation, rows);
        if !self.volatile.is_empty()
            && let Some(sum) = self.volatile.get_mut(key.bucket())
        {
            sum.apply(&operation, rows);
        }
    }

    /// Records a use of a key, if the index has it.
    pub(crate) fn touch(&mut self, key: &Key, used_ms: u64) {
        if let Some(usage) = self.keys.get_mut(key) {
            usage.used_ms = usage.used_ms.max(used_ms);
        }
    }

    pub(crate) fn last_used_ms(&self, key: &Key) -> Option<u64> {
        self.keys.get(key).map(|usage| usage.used_ms)
    }

    /// Counts a record that becomes a tombstone, or stops being one.
    pub(crate) fn count_tombstone(&mut self, key: &Key, was_tombstone: bool, is_tombstone: bool) {
        if was_tombstone != is_tombstone {
            self.tombstones.count(key, is_tombstone);
            if self.policies.contains_key(key.bucket()) {
                self.cache_tombstones.count(key, is_tombstone);
            }
        }
    }

    pub(crate) fn note_eviction(&mut self, bucket: &str, written_ms: u64) {
        if let Some(newest_ms) = self.newest_evicted_ms.get_mut(bucket) {
            *newest_ms = written_ms.max(*newest_ms);
        } else if self.policies.contains_key(bucket) {
            self.newest_evicted_ms.insert(bucket.to_owned(), written_ms);
        }
    }

    pub(crate) fn newest_evicted_ms(&self, bucket: &str) -> Option<u64> {
        self.newest_evicted_ms.get(bucket).copied()
    }

    pub(crate) fn tombstones(&self) -> Rows {
        self.tombstones
    }

    pub(crate) fn cache_tombstones(&self) -> Rows {
        self.cache_tombstones
    }

    pub(crate) fn evictable(&self) -> Rows {
        self.evictable
    }

    /// Returns the size of the keys with a TTL in a cache with `volatile-lru`, once the index has them all.
    pub(crate) fn evictable_in(&self, bucket: &str) -> Option<quota::Usage> {
        let rows = self.volatile.get(bucket).filter(|_| !self.unscanned.iter().any(|name| name == bucket))?;
        Some(quota::Usage { keys: rows.keys, bytes: rows.bytes })
    }

    /// Returns each key once, beginning at a random one.
    pub(crate) fn keys_from(&self, random: u64) -> impl Iterator<Item = (&Key, &Usage)> {
        let start = random.checked_rem(self.keys.len() as u64).unwrap_or(0) as usize;
        let (before, after) = self.keys.as_slice().split_at(start);
        after.iter().chain(before)
    }

    /// Returns when a random key was last used.
    pub(crate) fn sample(&self, random: u64) -> Option<u64> {
        let position = random.checked_rem(self.keys.len() as u64)?;
        Some(self.keys[position as usize].used_ms)
    }

    /// Continues the search for keys that were last used at or before `cutoff_ms`. Looks at no more than `count` keys, and at none twice.
    pub(crate) fn older_than(&mut self, cutoff_ms: u64, count: usize) -> impl Iterator<Item = (&Key, Rows)> {
        let (keys, hand) = (&self.keys, &mut self.hand);
        (0..count.min(keys.len())).filter_map(move |_| {
            *hand = (*hand + 1) % keys.len();
            let (key, usage) = keys.get_index(*hand)?;
            (usage.used_ms <= cutoff_ms).then(|| (key, Rows::single(key, *usage)))
        })
    }
}

const SPARE_KEYS_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn key(bucket: &str, n: u64) -> Key {
        Key::new(bucket, n.to_string().as_bytes()).expect("the key is valid")
    }

    fn usage(used_ms: u64, bytes: u32) -> Usage {
        Usage { used_ms, bytes, elements: 0 }
    }

    fn policies(all: &[(&str, Evict)]) -> Policies {
        Rc::new(all.iter().map(|(bucket, evict)| (bucket.to_string(), *evict)).collect())
    }

    /// Returns an index in which key `n` was last used at time `n`.
    fn index(keys: u64) -> Lru {
        let mut lru = Lru::new(7);
        (0..keys).for_each(|n| lru.insert(&key("pages", n), usage(n, 10)));
        lru
    }

    #[test]
    fn the_search_finds_each_old_key_once_and_skips_those_used_since() {
        let mut lru = index(100);
        lru.touch(&key("pages", 1), 500);
        lru.insert(&key("pages", 2), usage(500, 30));
        lru.insert(&key("pages", 2), usage(0, 20));
        let mut found = Vec::new();
        (0..4).for_each(|_| found.extend(lru.older_than(3, 25).map(|(key, _)| key.clone())));
        assert_eq!(found, [key("pages", 3), key("pages", 0)]);
        assert_eq!(lru.evictable(), Rows { keys: 100, key_bytes: 790, bytes: 1010, ..Rows::default() });
    }

    /// Without them, a cache of collections looked like other buckets' data, and filled the node.
    #[test]
    fn the_rows_of_elements_count_while_a_collection_has_them() {
        let mut lru = index(3);
        let elements = |lru: &Lru| (lru.evictable().elements, lru.evictable().element_key_bytes);
        lru.insert(&key("pages", 1), Usage { elements: 500, ..usage(9, 20_000) });
        lru.insert(&key("pages", 2), Usage { elements: 300, ..usage(9, 10_000) });
        assert_eq!(elements(&lru), (800, 800 * 7));
        lru.insert(&key("pages", 1), usage(10, 10));
        lru.remove(&key("pages", 2));
        assert_eq!(elements(&lru), (0, 0));
    }

    #[test]
    fn only_buckets_with_a_new_policy_are_dropped_and_scanned() {
        let (mut lru, first) = (Lru::new(7), policies(&[("pages", Evict::Lru), ("users", Evict::Lru)]));
        lru.set_policies(&first);
        for bucket in ["pages", "users"] {
            lru.insert(&key(bucket, 1), usage(1, 10));
            lru.mark_scanned(bucket, &first);
        }
        assert!(lru.is_complete());
        lru.set_policies(&policies(&[("pages", Evict::Lru), ("users", Evict::VolatileLru)]));
        assert_eq!(lru.evictable(), Rows::single(&key("pages", 1), usage(1, 10)));
        assert_eq!(lru.last_used_ms(&key("users", 1)), None);
        lru.mark_scanned("users", &first);
        assert_eq!(lru.next_to_scan().map(|(bucket, _)| bucket).as_deref(), Some("users"));
    }

    /// With the engine `fjall`, this is all the memory that eviction can free.
    #[test]
    fn its_memory_follows_the_number_of_keys() {
        for (inserted, kept) in [(5_000, 5_000), (5_000, 3_000), (5_000, 500), (4_100, 4_100)] {
            let mut built = None;
            let taken = allocation_counter::measure(|| {
                let lru = built.insert(index(inserted));
                (kept..inserted).for_each(|n| lru.remove(&key("pages", n)));
            });
            let rows = built.expect("the index was built").evictable();
            let (taken, counted) = (taken.bytes_current as u64, Lru::memory_bytes(rows));
            assert!((counted * 9 / 10..counted * 14 / 10).contains(&taken), "{taken} bytes for {kept} keys");
        }
    }
}
