//! The in-memory index: an ordered map from every key to the location of its latest value.

use crate::key::Key;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A record's location in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) segment: u32,
    pub(super) at: u32,
    pub(super) len: u32,
}

type Keys = BTreeMap<Key, Place>;

/// The index, split into slots with a lock each. All keys of a partition are in the same slot, so two shards rarely contend for a lock.
pub(super) struct Index {
    slots: Vec<Slot>,
}

#[repr(align(64))]
#[derive(Default)]
struct Slot(Mutex<Keys>);

/// The memory that a short key takes in the index, including unused space in the tree's nodes.
pub(super) const BYTES_PER_KEY: u64 = 100;
/// The default number of partitions in a cluster.
const SLOTS: usize = 256;

/// The keys of one slot, locked.
pub(super) struct Locked<'a> {
    slot: usize,
    keys: MutexGuard<'a, Keys>,
}

impl Index {
    pub(super) fn new() -> Index {
        Index { slots: (0..SLOTS).map(|_| Slot::default()).collect() }
    }

    /// Locks the keys of the slot that has this key.
    pub(super) fn lock(&self, key: &[u8]) -> Locked<'_> {
        let slot = slot_of(key);
        // Each change is a single call, so the map is consistent even after a panic.
        Locked { slot, keys: self.slots[slot].0.lock().unwrap_or_else(PoisonError::into_inner) }
    }

    #[cfg(any(test, feature = "brittle"))]
    pub(super) fn keys(&self) -> Vec<Key> {
        let slot_keys = |slot: &Slot| -> Vec<Key> {
            slot.0.lock().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect()
        };
        self.slots.iter().flat_map(slot_keys).collect()
    }

    /// Returns the keys whose latest value is in this segment. Scans the whole index.
    pub(super) fn keys_in_segment(&self, segment: u32) -> Vec<(Key, Place)> {
        let slot_keys = |slot: &Slot| -> Vec<(Key, Place)> {
            let keys = slot.0.lock().unwrap_or_else(PoisonError::into_inner);
            let found = keys.iter().filter(|(_, place)| place.segment == segment);
            found.map(|(key, place)| (key.clone(), *place)).collect()
        };
        self.slots.iter().flat_map(slot_keys).collect()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Place> {
        self.lock(key).keys.get(&Key::new(key)).copied()
    }
}

impl Locked<'_> {
    /// Whether the key belongs to this slot.
    pub(super) fn has(&self, key: &[u8]) -> bool {
        slot_of(key) == self.slot
    }

    /// Sets the location of a key's latest value, or removes the key for `None`. Returns the previous location.
    pub(super) fn set(&mut self, key: &[u8], place: Option<Place>) -> Option<Place> {
        let key = Key::new(key);
        match place {
            Some(place) => self.keys.insert(key, place),
            None => self.keys.remove(&key),
        }
    }

    /// Returns the keys in this range, in order.
    pub(super) fn range<'a>(
        &'a self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Place)> + use<'a> {
        self.keys.range((from.map(Key::new), to.map(Key::new))).map(|(key, place)| (key.as_slice(), *place))
    }
}

fn slot_of(key: &[u8]) -> usize {
    match key {
        [high, low, ..] => usize::from(u16::from_be_bytes([*high, *low])) % SLOTS,
        _ => 0,
    }
}
