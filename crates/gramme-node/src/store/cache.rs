//! A bounded record cache. It evicts one record at a time, deterministically: the least recently used of a sample.
//!
//! A plain string is kept only in its encoded form, which takes a third of the memory. Most requests never decode it.

use crate::store::StoredRecord;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::SmallBytes;
use gramme_storage::engine::touch;
use hashbrown::HashMap;
use indexmap::IndexMap;
use std::hash::BuildHasher;
use std::rc::Rc;

/// A hash map from row keys. Its hash function is seeded, so that clients cannot choose keys that collide.
pub(crate) type ByRow<T> = HashMap<Bytes, T, FixedState>;

/// Short row keys are stored inline, which saves each lookup a cache miss.
type Segment = IndexMap<SmallBytes, Entry, FixedState>;

/// A bounded cache of records by row.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// One large map would stall every request while it grows. There are none if the cache is disabled.
    segments: Vec<Segment>,
    /// Chooses a row's segment.
    hasher: FixedState,
    /// Counts reads and insertions, and wraps around.
    uses: u32,
    evictions: usize,
    bytes: usize,
    bytes_max: usize,
    /// Readers get small strings in these, in turn, which saves each an allocation.
    wrappers: Vec<Rc<StoredRecord>>,
}

#[derive(Debug)]
struct Entry {
    record: CachedRecord,
    cost: u32,
    /// [`Cache::uses`] at its last use.
    used: u32,
}

#[derive(Debug)]
enum CachedRecord {
    Encoded(Bytes),
    Whole(Rc<StoredRecord>),
}

impl Cache {
    /// Creates an empty cache that holds about `bytes_max` bytes at most. With 0 it keeps nothing.
    pub(crate) fn new(bytes_max: usize, seed: u64) -> Cache {
        let segment = |_| Segment::with_hasher(FixedState::with_seed(seed));
        let segments = (0..bytes_max.div_ceil(SEGMENT_BYTES)).map(segment).collect();
        let wrappers = (0..if bytes_max > 0 { WRAPPERS } else { 0 }).map(|_| Rc::default()).collect();
        Cache { segments, hasher: FixedState::with_seed(!seed), bytes_max, wrappers, ..Cache::default() }
    }

    /// Whether the cache may hold anything.
    pub(crate) fn is_enabled(&self) -> bool {
        self.bytes_max > 0
    }

    /// How much the cache will still grow, if it reaches no more than `expected_bytes`.
    pub(crate) fn unfilled_bytes(&self, expected_bytes: usize) -> usize {
        self.bytes_max.min(expected_bytes).saturating_sub(self.bytes)
    }

    /// Copies a value that the engine has read, so that the cache does not keep the buffer around it in memory: its key, or a whole block.
    pub(super) fn unpinned(&self, value: Bytes) -> Bytes {
        if self.is_enabled() && value.len() <= COPIED_BYTES_MAX {
            Bytes::copy_from_slice(&value)
        } else {
            value
        }
    }

    fn segment_of(&self, row: &[u8]) -> Option<usize> {
        self.is_enabled().then(|| self.hasher.hash_one(row) as usize % self.segments.len())
    }

    pub(crate) fn get(&mut self, row: &[u8]) -> Option<Rc<StoredRecord>> {
        let segment = self.segment_of(row)?;
        let entry = self.segments[segment].get_mut(row)?;
        self.uses = self.uses.wrapping_add(1);
        entry.used = self.uses;
        let stored = match &entry.record {
            CachedRecord::Encoded(encoded) => StoredRecord::from_valid_bytes(encoded.clone()),
            CachedRecord::Whole(stored) => return Some(stored.clone()),
        };
        let wrapper = &mut self.wrappers[self.uses as usize % WRAPPERS];
        match Rc::get_mut(wrapper).filter(|_| stored.encoded.len() <= WRAPPED_BYTES_MAX) {
            Some(unused) => *unused = stored,
            None => return Some(Rc::new(stored)),
        }
        Some(wrapper.clone())
    }

    /// Loads these rows' records into the CPU cache. Each pass has independent loads, whose cache misses overlap.
    pub(crate) fn prefetch(&self, rows: &[&[u8]]) {
        let entries = rows.iter().filter_map(|&row| self.segments[self.segment_of(row)?].get(row));
        let values = Vec::from_iter(entries.map(|entry| match &entry.record {
            CachedRecord::Encoded(encoded) => &encoded[..],
            CachedRecord::Whole(stored) => &stored.encoded[..],
        }));
        touch(&values);
    }

    /// Adds a row, unless it takes more than a quarter of the cache.
    pub(crate) fn insert(&mut self, row: &[u8], stored: Rc<StoredRecord>) {
        let Some(segment) = self.segment_of(row) else { return };
        let is_plain =
            stored.hint_for.is_empty() && (stored.encoded.is_empty() || stored.as_bare_string().is_some());
        let (cost, record) = match is_plain {
            true => (stored.encoded.len(), CachedRecord::Encoded(stored.encoded.clone())),
            false => (stored.cost_bytes(), CachedRecord::Whole(stored)),
        };
        let cost = u32::try_from(cost + row.len() + ENTRY_OVERHEAD_BYTES).ok();
        let Some(cost) = cost.filter(|&cost| cost as usize <= self.bytes_max / 4) else {
            return self.remove(row);
        };
        while self.bytes + cost as usize > self.bytes_max {
            self.evict_one();
        }
        let segment = &mut self.segments[segment];
        // Grow in small steps, since spare capacity is not counted.
        if segment.len() == segment.capacity() {
            segment.reserve_exact(segment.len() / 8 + SPARE_ENTRIES_MIN);
        }
        self.uses = self.uses.wrapping_add(1);
        let replaced = segment.insert(SmallBytes::new(row), Entry { record, cost, used: self.uses });
        self.bytes = self.bytes + cost as usize - replaced.map_or(0, |entry| entry.cost as usize);
    }

    /// Evicts from the next segment, unless that is empty.
    fn evict_one(&mut self) {
        self.evictions = self.evictions.wrapping_add(1);
        let (start, number) =
            (self.hasher.hash_one(self.evictions) as usize, self.evictions % self.segments.len());
        let segment = &mut self.segments[number];
        // Neighbours are often of the same age, so the sample is spread over the segment.
        let (len, samples) = (segment.len(), SAMPLES.min(segment.len()));
        let sample = (0..samples).map(|nth| (start % len + nth * len / samples) % len);
        let oldest = sample.max_by_key(|&position| self.uses.wrapping_sub(segment[position].used));
        if let Some((_, victim)) = oldest.and_then(|position| segment.swap_remove_index(position)) {
            self.bytes -= victim.cost as usize;
            shrink(segment);
        }
    }

    /// Adds a row that has become durable. Removals are not cached, or the memory of many expired records would never be freed.
    pub(crate) fn became_durable(&mut self, row: &[u8], stored: Rc<StoredRecord>) {
        if !stored.encoded.is_empty() && !stored.is_large {
            self.insert(row, stored);
        }
    }

    pub(crate) fn remove(&mut self, row: &[u8]) {
        let Some(segment) = self.segment_of(row) else { return };
        if let Some(entry) = self.segments[segment].swap_remove(row) {
            self.bytes -= entry.cost as usize;
            shrink(&mut self.segments[segment]);
        }
    }

    /// Removes all rows that begin with these bytes.
    pub(crate) fn remove_all(&mut self, prefix: &[u8]) {
        for segment in &mut self.segments {
            let removed = segment.extract_if(.., |row, _| row.starts_with(prefix));
            self.bytes -= removed.map(|(_, entry)| entry.cost as usize).sum::<usize>();
            shrink(segment);
        }
    }
}

fn shrink(segment: &mut Segment) {
    if segment.capacity() > 2 * (segment.len() + SPARE_ENTRIES_MIN) {
        segment.shrink_to(segment.len() + segment.len() / 8);
    }
}

/// The share of the cache's size for which there is one segment.
const SEGMENT_BYTES: usize = 2 << 20;
/// A record's entry and slot with their spare capacity, the header of its buffer, and rounding by the allocator.
const ENTRY_OVERHEAD_BYTES: usize = 176;
/// A larger value takes most of its buffer.
const COPIED_BYTES_MAX: usize = 16 << 10;
const SPARE_ENTRIES_MIN: usize = 64;
const SAMPLES: usize = 5;
const WRAPPERS: usize = 256;
/// A wrapper keeps its record in memory until it is used again.
const WRAPPED_BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests;
