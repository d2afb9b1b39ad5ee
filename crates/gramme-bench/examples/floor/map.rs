//! One node's store: a sharded hash map.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;

use bytes::Bytes;

const SHARDS: usize = 64;

pub(crate) struct Map {
    hasher: RandomState,
    shards: Vec<Mutex<HashMap<Bytes, Bytes>>>,
}

impl Map {
    pub(crate) fn new() -> Self {
        Self { hasher: RandomState::new(), shards: (0..SHARDS).map(|_| Mutex::default()).collect() }
    }

    fn shard(&self, key: &[u8]) -> &Mutex<HashMap<Bytes, Bytes>> {
        &self.shards[self.hasher.hash_one(key) as usize % SHARDS]
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.shard(key).lock().expect("no holder panics").get(key).cloned()
    }

    /// Copies the arguments, because they are slices of network buffers, which must not be kept alive.
    pub(crate) fn put(&self, key: &[u8], value: &[u8]) {
        let value = Bytes::copy_from_slice(value);
        let mut shard = self.shard(key).lock().expect("no holder panics");
        match shard.get_mut(key) {
            Some(old) => *old = value,
            None => drop(shard.insert(Bytes::copy_from_slice(key), value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_put_wins() {
        let map = Map::new();
        assert_eq!(map.get(b"a"), None);
        map.put(b"a", b"1");
        map.put(b"a", b"2");
        map.put(b"b", b"3");
        assert_eq!(map.get(b"a").as_deref(), Some(&b"2"[..]));
        assert_eq!(map.get(b"b").as_deref(), Some(&b"3"[..]));
    }
}
