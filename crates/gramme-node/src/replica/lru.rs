//! The LRU index of one partition: its evictable keys, each with its size and the time of its last use (`docs/caches.md`).
//!
//! The index is only in memory, and only a hint: a primary checks the bucket's settings and the record before it evicts a key. Like Redis,
//! it keeps no order and finds old keys by sampling, so a read costs one lookup.

use foldhash::fast::FixedState;
use gramme_core::Key;
use gramme_core::bucket::Evict;
use indexmap::IndexMap;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The buckets that allow eviction.
pub(crate) type Policies = Rc<BTreeMap<String, Evict>>;

pub(crate) struct Lru {
    policies: Policies,
    keys: IndexMap<Key, Usage, FixedState>,
    /// The total size of `keys`.
    bytes: u64,
    /// The records of any bucket that have become tombstones since the index was created, and are not reclaimed yet.
    tombstones: u64,
    /// The buckets whose older keys a scan has yet to add.
    unscanned: Vec<String>,
    /// The position at which the next search for old keys begins.
    hand: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The cluster time of the last read or write, in milliseconds since 1970.
    pub(crate) used_ms: u64,
    pub(crate) bytes: u64,
}

impl Lru {
    /// The memory that one key takes in the index.
    pub(crate) const BYTES_PER_KEY: u64 = (size_of::<(u64, Key, Usage)>() + 2 * size_of::<usize>()) as u64;

    pub(crate) fn new(seed: u64) -> Lru {
        let keys = IndexMap::with_hasher(FixedState::with_seed(seed));
        Lru { policies: Policies::default(), keys, bytes: 0, tombstones: 0, unscanned: Vec::new(), hand: 0 }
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
        self.bytes = self.keys.values().map(|usage| usage.bytes).sum();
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
        self.bytes += usage.bytes;
        if let Some(known) = self.keys.get_mut(key) {
            self.bytes -= known.bytes;
            *known = Usage { used_ms: known.used_ms.max(usage.used_ms), ..usage };
            return;
        }
        // Grow in small steps: all partitions are about the same size, so doubling would allocate much memory at once.
        if self.keys.len() == self.keys.capacity() {
            self.keys.reserve_exact(self.keys.len() / 16 + SPARE_KEYS_MIN);
        }
        self.keys.insert(key.clone(), usage);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.bytes -= self.keys.swap_remove(key).map_or(0, |usage| usage.bytes);
        if self.keys.capacity() > self.keys.len() + self.keys.len() / 4 + 4 * SPARE_KEYS_MIN {
            self.keys.shrink_to(self.keys.len() + self.keys.len() / 16);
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
    pub(crate) fn count_tombstone(&mut self, was_tombstone: bool, is_tombstone: bool) {
        self.tombstones =
            (self.tombstones + u64::from(is_tombstone)).saturating_sub(u64::from(was_tombstone));
    }

    pub(crate) fn tombstones(&self) -> u64 {
        self.tombstones
    }

    /// Returns the number of evictable keys, and their total size.
    pub(crate) fn size(&self) -> (u64, u64) {
        (self.keys.len() as u64, self.bytes)
    }

    /// Returns when a random key was last used.
    pub(crate) fn sample(&self, random: u64) -> Option<u64> {
        let position = random.checked_rem(self.keys.len() as u64)?;
        Some(self.keys[position as usize].used_ms)
    }

    /// Continues the search for keys that were last used at or before `cutoff_ms`. Looks at no more than `count` keys, and at none twice.
    pub(crate) fn older_than(&mut self, cutoff_ms: u64, count: usize) -> impl Iterator<Item = (&Key, u64)> {
        let (keys, hand) = (&self.keys, &mut self.hand);
        (0..count.min(keys.len())).filter_map(move |_| {
            *hand = (*hand + 1) % keys.len();
            let (key, usage) = keys.get_index(*hand)?;
            (usage.used_ms <= cutoff_ms).then_some((key, usage.bytes))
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

    fn policies(all: &[(&str, Evict)]) -> Policies {
        Rc::new(all.iter().map(|(bucket, evict)| (bucket.to_string(), *evict)).collect())
    }

    /// Returns an index in which key `n` was last used at time `n`.
    fn index(keys: u64) -> Lru {
        let mut lru = Lru::new(7);
        (0..keys).for_each(|n| lru.insert(&key("pages", n), Usage { used_ms: n, bytes: 10 }));
        lru
    }

    #[test]
    fn the_search_finds_each_old_key_once_and_skips_those_used_since() {
        let mut lru = index(100);
        lru.touch(&key("pages", 1), 500);
        lru.insert(&key("pages", 2), Usage { used_ms: 500, bytes: 30 });
        lru.insert(&key("pages", 2), Usage { used_ms: 0, bytes: 20 });
        let mut found = Vec::new();
        (0..4).for_each(|_| found.extend(lru.older_than(3, 25).map(|(key, _)| key.clone())));
        assert_eq!(found, [key("pages", 3), key("pages", 0)]);
        assert_eq!(lru.size(), (100, 1010));
    }

    #[test]
    fn only_buckets_with_a_new_policy_are_dropped_and_scanned() {
        let (mut lru, first) = (Lru::new(7), policies(&[("pages", Evict::Lru), ("users", Evict::Lru)]));
        lru.set_policies(&first);
        for bucket in ["pages", "users"] {
            lru.insert(&key(bucket, 1), Usage { used_ms: 1, bytes: 10 });
            lru.mark_scanned(bucket, &first);
        }
        assert!(lru.is_complete());
        lru.set_policies(&policies(&[("pages", Evict::Lru), ("users", Evict::VolatileLru)]));
        assert_eq!((lru.size(), lru.last_used_ms(&key("users", 1))), ((1, 10), None));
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
            let (taken, counted) = (taken.bytes_current as u64, kept * Lru::BYTES_PER_KEY);
            assert!((counted * 9 / 10..counted * 14 / 10).contains(&taken), "{taken} bytes for {kept} keys");
        }
    }
}
