//! A bounded record cache with two generations. A record that is used moves to the young generation. When that exceeds half of the size
//! limit, the old generation is dropped and the young one takes its place. Eviction is deterministic. Dropped records are freed a few at a
//! time, because freeing a hundred thousand at once would stall every request for milliseconds.

use crate::store::StoredRecord;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::SmallBytes;
use gramme_storage::engine::touch;
use hashbrown::HashMap;
use hashbrown::hash_map::IntoIter;
use std::rc::Rc;

/// A hash map from row keys. Its hash function is seeded, so that clients cannot choose keys that collide.
pub(crate) type ByRow<T> = HashMap<Bytes, T, FixedState>;

/// Records with their costs. Short row keys are stored inline, which saves each lookup a cache miss.
type Generation = HashMap<SmallBytes, (Rc<StoredRecord>, usize), FixedState>;

/// A bounded cache of records by row.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    young: Generation,
    young_bytes: usize,
    old: Generation,
    /// Dropped records whose memory is not yet free.
    dropped: IntoIter<SmallBytes, (Rc<StoredRecord>, usize)>,
    bytes_max: usize,
}

impl Cache {
    /// Creates an empty cache that holds about `bytes_max` bytes at most. With 0 it keeps nothing.
    pub(crate) fn new(bytes_max: usize, seed: u64) -> Cache {
        let empty = || Generation::with_hasher(FixedState::with_seed(seed));
        Cache { young: empty(), young_bytes: 0, old: empty(), dropped: empty().into_iter(), bytes_max }
    }

    /// Whether the cache may hold anything.
    pub(crate) fn is_enabled(&self) -> bool {
        self.bytes_max > 0
    }

    /// How much the cache will grow before it drops a generation. Until it has filled one, it is expected to reach only `expected_bytes`.
    pub(crate) fn unfilled_bytes(&self, expected_bytes: usize) -> usize {
        let bytes = if self.old.is_empty() { self.bytes_max.min(expected_bytes) } else { self.bytes_max / 2 };
        bytes.saturating_sub(self.young_bytes)
    }

    /// Returns the record of a row, if the cache has it, and moves it to the young generation.
    pub(crate) fn get(&mut self, row: &[u8]) -> Option<Rc<StoredRecord>> {
        if let Some((stored, _)) = self.young.get(row) {
            return Some(stored.clone());
        }
        let (stored, cost) = self.old.remove(row)?;
        self.insert(row, stored.clone(), cost);
        Some(stored)
    }

    /// Loads these rows' records into the CPU cache. Each pass has independent loads, whose cache misses overlap.
    pub(crate) fn prefetch(&self, rows: &[&[u8]]) {
        let entries = rows.iter().filter_map(|&row| self.young.get(row).or_else(|| self.old.get(row)));
        let records: Vec<&StoredRecord> = entries.map(|(stored, _)| &**stored).collect();
        let values: Vec<&[u8]> = records.iter().map(|stored| &stored.encoded[..]).collect();
        touch(&values);
    }

    /// Adds a row that takes about `cost` bytes of memory. Does not keep a row that takes more than a quarter of the
    /// cache.
    pub(crate) fn insert(&mut self, row: &[u8], stored: Rc<StoredRecord>, cost: usize) {
        if cost > self.bytes_max / 4 {
            self.remove(row);
            return;
        }
        self.free_some();
        self.old.remove(row);
        self.young_bytes += cost;
        if let Some((_, replaced)) = self.young.insert(SmallBytes::new(row), (stored, cost)) {
            self.young_bytes -= replaced;
        }
        if self.young_bytes > self.bytes_max / 2 {
            // Preallocated to the previous generation's size, so that it need not grow while requests wait.
            let next = Generation::with_capacity_and_hasher(self.young.len(), self.young.hasher().clone());
            let old = std::mem::replace(&mut self.young, next);
            self.dropped = std::mem::replace(&mut self.old, old).into_iter();
            self.young_bytes = 0;
        }
    }

    /// Adds a row that has become durable. Removals are not cached, or the memory of many expired records would never be freed.
    pub(crate) fn became_durable(&mut self, row: &[u8], stored: Rc<StoredRecord>) {
        if self.is_enabled() && !stored.encoded.is_empty() && !stored.is_large {
            let cost = stored.cost_bytes(row);
            self.insert(row, stored, cost);
        }
    }

    pub(crate) fn remove(&mut self, row: &[u8]) {
        // This is called for every change, even if the engine keeps its rows in memory and the cache is disabled.
        if !self.is_enabled() {
            return;
        }
        self.free_some();
        if let Some((_, cost)) = self.young.remove(row) {
            self.young_bytes -= cost;
        }
        self.old.remove(row);
        let (entries, slots) =
            (self.young.len() + self.old.len(), self.young.capacity() + self.old.capacity());
        if slots > SLOTS_KEPT && entries < slots / 16 {
            self.young.shrink_to(2 * entries);
            self.old.shrink_to(2 * entries);
        }
    }

    fn free_some(&mut self) {
        if self.dropped.len() == 0 {
            return;
        }
        self.dropped.by_ref().take(FREED_PER_CALL).for_each(drop);
        if self.dropped.len() == 0 {
            // Frees the table's memory too.
            self.dropped = Generation::default().into_iter();
        }
    }

    /// Removes all rows that begin with these bytes.
    pub(crate) fn remove_all(&mut self, prefix: &[u8]) {
        self.old.retain(|row, _| !row.starts_with(prefix));
        self.young.retain(|row, _| !row.starts_with(prefix));
        self.young_bytes = self.young.values().map(|(_, cost)| cost).sum();
    }
}

/// How many dropped records are freed whenever a record is added or removed.
const FREED_PER_CALL: usize = 4;
/// How many slots the tables keep even if they are nearly empty.
const SLOTS_KEPT: usize = 1 << 12;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::record::checksum;
    use gramme_core::{Content, Context, Dot, Incarnation, NodeId, Record, RequestId, Sibling, Stamp};

    fn row(name: &str) -> Bytes {
        Bytes::copy_from_slice(name.as_bytes())
    }

    fn session(n: u64) -> Rc<StoredRecord> {
        let content = Content::Value(Bytes::from(vec![b'x'; 30]));
        let sibling = Sibling {
            checksum: checksum(&content),
            content,
            dot: Dot::new(Incarnation(1), n),
            stamp: Stamp::from_ms(1_760_000_000_000),
            request: RequestId(n.into()),
            author: NodeId(1),
            ttl_ms: 3_000,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        Rc::new(StoredRecord::new(&Record::new().put(&Context::blind(), sibling)))
    }

    #[test]
    fn what_is_used_stays_and_what_is_not_is_forgotten() {
        let mut cache = Cache::new(1000, 7);
        cache.insert(&row("used"), Rc::default(), 100);
        for n in 0..100 {
            cache.insert(&row(&format!("passing {n}")), Rc::default(), 100);
            assert!(cache.get(&row("used")).is_some(), "after {n} others");
        }
        assert!(cache.get(&row("passing 0")).is_none());
    }

    #[test]
    fn it_never_holds_more_than_it_may() {
        let mut cache = Cache::new(1000, 7);
        for n in 0..1000 {
            cache.insert(&row(&n.to_string()), Rc::default(), 90);
            let bytes: usize = cache.young.values().chain(cache.old.values()).map(|entry| entry.1).sum();
            assert!(bytes <= 1100, "{bytes} bytes after {n}");
        }
    }

    /// Beside a cache of large collections this one fills only slowly, and used to displace a seventh of their keys meanwhile.
    #[test]
    fn memory_that_was_never_filled_counts_as_unfilled() {
        let mut cache = Cache::new(1000, 7);
        assert_eq!([600, 5000].map(|expected| cache.unfilled_bytes(expected)), [600, 1000]);
        let unfilled = [1, 2, 3, 4, 5, 6, 7].map(|n| {
            cache.insert(&row(&n.to_string()), Rc::default(), 200);
            cache.unfilled_bytes(5000)
        });
        assert_eq!(unfilled, [800, 600, 500, 300, 100, 500, 300]);
    }

    /// If the overhead is undercounted, 30-byte sessions take nearly twice the configured memory.
    #[test]
    fn small_records_count_as_much_as_they_take() {
        let mut cache = Cache::new(1 << 30, 7);
        let taken = allocation_counter::measure(|| {
            for n in 1..=10_000 {
                let stored = session(n);
                // Decodes the record, as a reader would.
                assert_eq!(stored.record().siblings().len(), 1);
                cache.became_durable(&row(&format!("00dsession:{n}")), stored);
            }
        });
        let (taken, counted) = (taken.bytes_current as usize, cache.young_bytes);
        assert!((taken..taken * 3 / 2).contains(&counted), "{taken} bytes taken, {counted} counted");
    }

    /// Otherwise a node that has served many short sessions keeps their memory even when it has no keys left.
    #[test]
    fn the_memory_of_removed_rows_comes_back() {
        let mut cache = Cache::new(1 << 20, 7);
        let left = allocation_counter::measure(|| {
            let rows: Vec<Bytes> = (0..40_000).map(|n| row(&format!("session {n}"))).collect();
            rows.iter().for_each(|row| cache.insert(row, Rc::default(), 100));
            rows.iter().for_each(|row| cache.remove(row));
        });
        assert!(left.bytes_current < 500_000, "{} bytes are left", left.bytes_current);
    }

    #[test]
    fn rows_that_are_gone_take_no_memory() {
        let mut cache = Cache::new(10_000, 7);
        cache.became_durable(&row("there"), session(1));
        cache.became_durable(&row("gone"), Rc::default());
        assert!(cache.get(&row("there")).is_some() && cache.get(&row("gone")).is_none());
        assert_eq!(cache.young.len(), 1);
    }

    #[test]
    fn a_row_too_large_to_keep_is_not_kept_and_its_older_state_goes() {
        let mut cache = Cache::new(1000, 7);
        cache.insert(&row("k"), Rc::default(), 10);
        cache.insert(&row("k"), Rc::default(), 900);
        assert!(cache.get(&row("k")).is_none());
    }

    #[test]
    fn a_removed_row_is_gone_from_both_generations() {
        let mut cache = Cache::new(1000, 7);
        cache.insert(&row("old"), Rc::default(), 200);
        cache.insert(&row("turns"), Rc::default(), 200);
        cache.insert(&row("over"), Rc::default(), 200);
        cache.remove(&row("old"));
        cache.remove(&row("over"));
        assert!(cache.get(&row("old")).is_none() && cache.get(&row("over")).is_none());
        cache.remove_all(b"tu");
        assert!(cache.get(&row("turns")).is_none());
        assert_eq!(cache.young_bytes, 0);
    }
}
