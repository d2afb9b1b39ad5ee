//! The in-memory engine, for caches, for tests, and for measuring a node's speed without storage costs.
//!
//! As with a disk, a process has one store, and every shard's thread uses a clone of the handle. Rows are in one ordered map per partition
//! (modulo 256), each with its own lock. A partition belongs to one shard, so threads rarely contend. No lock is held across an await.
//! [`Engine::commit`] applies the batch during the call and returns a ready future, so a batch counts as durable immediately, although it
//! is lost when the process exits. The store refuses batches that would exceed its limit.

use crate::engine::{Batch, Change, Engine, EngineError, Page, Scan, Stats, touch};
use crate::key::Key;
use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use std::collections::BTreeSet;
use std::future::{Future, ready};
use std::ops::Bound;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A handle to one store in memory; clones share it.
#[derive(Clone)]
pub struct MemoryEngine {
    store: Arc<Store>,
}

struct Store {
    slots: Vec<Slot>,
    stored_bytes: AtomicU64,
    stored_bytes_max: u64,
}

/// Each slot has a cache line of its own, so that shards that work on neighbouring partitions do not slow each other.
#[repr(align(64))]
#[derive(Default)]
struct Slot {
    rows: Mutex<Rows>,
}

/// The rows of one slot, by key. The order of keys is stored separately: most batches overwrite existing rows, which
/// does not change the order.
#[derive(Default)]
struct Rows {
    by_key: HashMap<Key, Bytes, RandomState>,
    in_order: BTreeSet<Key>,
    batches: u64,
}

impl Rows {
    /// Large collections come and go in all partitions. Without this, each would keep the table for the most rows that it ever had.
    fn release_spare_capacity(&mut self) {
        if self.by_key.len() < self.by_key.capacity() / 4 {
            self.by_key.shrink_to(self.by_key.len() * 3 / 2);
        }
    }
}

impl MemoryEngine {
    /// Returns an empty store without a limit.
    pub fn new() -> MemoryEngine {
        MemoryEngine::with_limit(u64::MAX)
    }

    /// Returns an empty store that fails a batch with [`EngineError::Full`] if it would take the total size of keys and values past
    /// `stored_bytes_max`.
    pub fn with_limit(stored_bytes_max: u64) -> MemoryEngine {
        let slots = (0..SLOTS).map(|_| Slot::default()).collect();
        MemoryEngine { store: Arc::new(Store { slots, stored_bytes: AtomicU64::new(0), stored_bytes_max }) }
    }

    fn rows(&self, slot: usize) -> MutexGuard<'_, Rows> {
        // Ignores poisoning: each change of the map is a single call, so a panic between two calls leaves it consistent.
        self.store.slots[slot].rows.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, batch: &Batch) -> Result<(), EngineError> {
        let Some(first) = batch.changes.first() else { return Ok(()) };
        if self.store.stored_bytes_max != u64::MAX && !self.has_space_for(batch) {
            return Err(EngineError::Full);
        }
        let (mut grown, mut shrunk) = (0, 0);
        let mut slot = slot_of(first.key());
        let mut rows = self.rows(slot);
        rows.batches += 1;
        for change in &batch.changes {
            let next = slot_of(change.key());
            if next != slot {
                drop(rows);
                slot = next;
                rows = self.rows(slot);
            }
            match change {
                Change::Set(key, value) => {
                    grown += value.len();
                    match rows.by_key.get_mut(&key[..]) {
                        Some(old) => shrunk += std::mem::replace(old, value.clone()).len(),
                        None => {
                            grown += key.len();
                            rows.by_key.insert(Key::new(key), value.clone());
                            rows.in_order.insert(Key::new(key));
                        }
                    }
                }
                Change::Remove(key) => {
                    if let Some(old) = rows.by_key.remove(&key[..]) {
                        rows.in_order.remove(&Key::new(key));
                        shrunk += key.len() + old.len();
                        rows.release_spare_capacity();
                    }
                }
            }
        }
        drop(rows);
        // If the batch made the store smaller, the difference wraps around, so adding it has the effect of a subtraction.
        self.store.stored_bytes.fetch_add((grown as u64).wrapping_sub(shrunk as u64), Relaxed);
        Ok(())
    }

    fn has_space_for(&self, batch: &Batch) -> bool {
        let removes_only = batch.changes.iter().all(|change| matches!(change, Change::Remove(_)));
        let after = self.store.stored_bytes.load(Relaxed).saturating_add(batch.size_bytes() as u64);
        removes_only || after <= self.store.stored_bytes_max
    }

    fn page(&self, scan: &Scan) -> Page {
        let from = match &scan.after {
            Some(after) if *after >= scan.prefix => Bound::Excluded(Key::new(after)),
            _ => Bound::Included(Key::new(&scan.prefix)),
        };
        let rows = self.rows(slot_of(&scan.prefix));
        let mut page = Page::default();
        let mut page_bytes = 0;
        for key in rows.in_order.range((from, Bound::Unbounded)).map(Key::as_slice) {
            if !key.starts_with(&scan.prefix) {
                break;
            }
            let Some(value) = rows.by_key.get(key) else { continue };
            let is_full = page.rows.len() >= scan.rows_max || page_bytes >= scan.bytes_max;
            if is_full && !page.rows.is_empty() {
                page.more = true;
                break;
            }
            page_bytes += key.len() + value.len();
            page.rows.push((Bytes::copy_from_slice(key), value.clone()));
        }
        page
    }
}

impl Default for MemoryEngine {
    fn default() -> MemoryEngine {
        MemoryEngine::new()
    }
}

impl Engine for MemoryEngine {
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        ready(Ok(self.rows(slot_of(key)).by_key.get(key).cloned()))
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        Some(self.rows(slot_of(key)).by_key.get(key).cloned())
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        for keys in keys.chunks(PREFETCHED_AT_ONCE) {
            // Taking a lock waits for all earlier loads, so the locks come first. A slot that is locked already is skipped.
            let slots: Vec<_> =
                keys.iter().map(|key| self.store.slots[slot_of(key)].rows.try_lock().ok()).collect();
            let values = keys.iter().zip(&slots).filter_map(|(&key, rows)| rows.as_ref()?.by_key.get(key));
            touch(&values.map(|value| &value[..]).collect::<Vec<_>>());
        }
    }

    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static {
        ready(self.apply(&batch))
    }

    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        ready(Ok(self.page(&scan)))
    }

    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        let rows = self.rows(slot_of(prefix));
        let key = rows.in_order.range(Key::new(prefix)..).nth(position)?.as_slice();
        key.starts_with(prefix).then(|| Bytes::copy_from_slice(key))
    }

    fn is_volatile(&self) -> bool {
        true
    }

    fn is_low_on_space(&self) -> bool {
        self.store.stored_bytes.load(Relaxed) >= self.store.stored_bytes_max
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, value_bytes: u64) -> u64 {
        // Each table has its own copy of a long key.
        rows * ROW_OVERHEAD_BYTES + key_bytes + crate::key::heap_bytes(rows, key_bytes) + value_bytes
    }

    fn stats(&self) -> Stats {
        let batches = (0..SLOTS).map(|slot| self.rows(slot).batches).sum();
        Stats { stored_bytes: self.store.stored_bytes.load(Relaxed), batches, ..Stats::default() }
    }
}

/// Returns the slot of a key's partition. A key with fewer than two bytes belongs to the first slot.
fn slot_of(key: &[u8]) -> usize {
    match key {
        [high, low, ..] => usize::from(u16::from_be_bytes([*high, *low])) % SLOTS,
        _ => 0,
    }
}

/// As many slots as a cluster has partitions by default. If there are more partitions, they share slots.
const SLOTS: usize = 256;
/// The memory that a row with a short key takes beyond its bytes: its entries in both tables, and the header of its value's buffer.
const ROW_OVERHEAD_BYTES: u64 = 200;
const PREFETCHED_AT_ONCE: usize = 16;

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;
    use crate::conformance;

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
    }

    #[test]
    fn the_memory_engine_conforms() {
        for seed in 1..=20 {
            block_on(conformance::check_all(async || MemoryEngine::new(), seed));
        }
    }

    #[test]
    fn a_commit_has_taken_effect_before_its_future_is_polled() {
        let engine = MemoryEngine::new();
        let mut batch = Batch::new();
        batch.set(&b"\0\x01key"[..], &b"value"[..]);
        let unpolled = engine.commit(batch);
        assert_eq!(block_on(engine.get(b"\0\x01key")), Ok(Some(Bytes::from_static(b"value"))));
        drop(unpolled);
    }

    /// A cache of large collections used to lose two thirds of its keys to empty tables.
    #[test]
    fn the_memory_of_removed_rows_comes_back() {
        let (engine, row) = (MemoryEngine::new(), |n: u32| format!("\0\x01{n}"));
        let left = allocation_counter::measure(|| {
            let (mut writes, mut removals) = (Batch::new(), Batch::new());
            (0..5000).for_each(|n| writes.set(row(n), &b"value"[..]));
            (10..5000).for_each(|n| removals.remove(row(n)));
            [writes, removals].into_iter().for_each(|batch| engine.apply(&batch).unwrap());
        });
        assert!(left.bytes_current < 10_000, "{} bytes are left", left.bytes_current);
    }

    #[test]
    fn a_full_store_refuses_writes_and_takes_removals() {
        let engine = MemoryEngine::with_limit(10);
        let set = |value: &'static [u8]| {
            let mut batch = Batch::new();
            batch.set(&b"\0\x01k"[..], value);
            batch
        };
        assert_eq!(block_on(engine.commit(set(b"1234567"))), Ok(()));
        assert_eq!(block_on(engine.commit(set(b"12345678"))), Err(EngineError::Full));
        assert_eq!(block_on(engine.get(b"\0\x01k")), Ok(Some(Bytes::from_static(b"1234567"))));
        let mut removal = Batch::new();
        removal.remove(&b"\0\x01k"[..]);
        assert_eq!(block_on(engine.commit(removal)), Ok(()));
        assert_eq!(engine.stats().stored_bytes, 0);
    }
}
