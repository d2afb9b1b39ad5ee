//! The keys that SCAN has read from a partition but not yet returned. With them, a full scan reads each key once.
//!
//! Invariant: a remainder serves only the scan that has read it, since it lacks the keys that were added before a later scan began. Any
//! number between the hashes of two keys is a valid cursor, so a random one of them identifies the scan.

use bytes::Bytes;
use gramme_core::bucket::Level;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// What selects the keys of a scan.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) database: usize,
    pub(crate) r: Option<Level>,
    pub(crate) pattern: Bytes,
    pub(crate) kind: Option<String>,
}

/// The next keys of a partition, in hash order.
pub(crate) struct Remainder {
    from: u64,
    /// Keys are left out once there are more than this many, and they take more than `bytes_max`.
    keys_min: usize,
    bytes_max: usize,
    keys: BTreeSet<(u64, Box<[u8]>)>,
    bytes: usize,
    /// The smallest hash whose keys were left out.
    cutoff: Option<u64>,
}

impl Remainder {
    /// Starts to collect the keys whose hash is at least `from`.
    pub(crate) fn new(from: u64, keys_min: usize, bytes_max: usize) -> Remainder {
        Remainder { from, keys_min, bytes_max, keys: BTreeSet::new(), bytes: 0, cutoff: None }
    }

    pub(crate) fn insert(&mut self, hash: u64, key: &[u8]) {
        if hash < self.from || self.cutoff.is_some_and(|cutoff| hash >= cutoff) {
            return;
        }
        self.keys.insert((hash, key.into()));
        self.bytes += memory(key);
        // Keys with the same hash stay together, since a cursor cannot tell them apart.
        while self.keys.len() > self.keys_min
            && self.bytes > self.bytes_max
            && let Some(&(last, _)) = self.keys.last().filter(|(last, _)| *last > self.from)
        {
            let left_out = self.keys.split_off(&(last, Box::default()));
            self.bytes -= left_out.iter().map(|(_, key)| memory(key)).sum::<usize>();
            self.cutoff = Some(last);
        }
    }

    /// Removes about `count` keys. Also returns the hash from which the scan continues, or `None` at the end of the partition.
    pub(crate) fn take_page(&mut self, count: usize, random: u64) -> (Vec<Bytes>, Option<u64>) {
        let mut page = Vec::new();
        while let Some((hash, key)) = self.keys.pop_first() {
            self.bytes -= memory(&key);
            page.push(Bytes::from(key));
            let gap = self.keys.first().map_or(0, |(next, _)| next - hash);
            if page.len() >= count && gap >= GAP_MIN {
                return (page, Some(hash + 1 + random % gap));
            }
        }
        (page, self.cutoff)
    }
}

fn memory(key: &[u8]) -> usize {
    key.len() + KEY_OVERHEAD_BYTES
}

/// The remainders of a node's scans, oldest first.
#[derive(Default)]
pub(crate) struct Remainders(Mutex<VecDeque<Kept>>);

struct Kept {
    query: Query,
    cursor: u64,
    remainder: Remainder,
    since: Instant,
}

impl Remainders {
    pub(crate) fn take(&self, query: &Query, cursor: u64) -> Option<Remainder> {
        let mut all = self.lock();
        let position = all.iter().position(|kept| kept.cursor == cursor && kept.query == *query)?;
        all.remove(position).map(|kept| kept.remainder)
    }

    /// Keeps a remainder for the call with this cursor, and drops the oldest ones that exceed `bytes_max`.
    pub(crate) fn keep(&self, query: Query, cursor: u64, remainder: Remainder, bytes_max: usize) {
        if remainder.keys.is_empty() {
            return;
        }
        let mut all = self.lock();
        all.push_back(Kept { query, cursor, remainder, since: Instant::now() });
        let bytes = |kept: &Kept| kept.remainder.bytes + kept.query.pattern.len();
        while all.len() > SCANS_MAX || all.iter().map(bytes).sum::<usize>() > bytes_max {
            all.pop_front();
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Kept>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while all.front().is_some_and(|kept| kept.since.elapsed() > AGE_MAX) {
            all.pop_front();
        }
        all
    }
}

/// A page ends only where there are this many cursors to choose from. With 40,000 keys in a partition, the usual gap is 400 times larger.
const GAP_MIN: u64 = 1 << 16;
const KEY_OVERHEAD_BYTES: usize = 48;
const SCANS_MAX: usize = 256;
const AGE_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    /// Scans a partition of 1,000 keys in pages of 64. Returns how often it was read.
    fn reads_of_scan(bytes_max: usize) -> usize {
        let all: Vec<(u64, String)> =
            (0..1000).map(|n| ((n * 7919 % 500) << 20, format!("key{n}"))).collect();
        let (remainders, mut cursor, mut returned, mut reads) =
            (Remainders::default(), Some(0), Vec::new(), 0);
        while let Some(from) = cursor {
            let mut remainder = remainders.take(&Query::default(), from).unwrap_or_else(|| {
                reads += 1;
                let mut remainder = Remainder::new(from, 64, bytes_max / 2);
                all.iter().for_each(|(hash, key)| remainder.insert(*hash, key.as_bytes()));
                remainder
            });
            let (keys, next) = remainder.take_page(64, 12_345);
            assert!(keys.len() <= 64);
            remainders.keep(Query::default(), next.unwrap_or(0), remainder, bytes_max);
            returned.extend(keys);
            cursor = next;
        }
        assert_eq!((returned.len(), BTreeSet::from_iter(returned).len()), (1000, 1000));
        reads
    }

    #[test]
    fn a_scan_returns_each_key_once_and_reads_again_only_what_exceeds_its_memory() {
        assert_eq!([1 << 20, 60_000, 0].map(reads_of_scan), [1, 2, 16]);
    }

    #[test]
    fn another_scan_does_not_get_an_abandoned_remainder() {
        let first_page = |random| {
            let mut remainder = Remainder::new(0, 1, 1 << 20);
            (0..3).for_each(|n| remainder.insert(n << 20, &[n as u8]));
            (remainder.take_page(1, random).1.expect("more keys follow"), remainder)
        };
        let (remainders, (cursor, abandoned)) = (Remainders::default(), first_page(1));
        remainders.keep(Query::default(), cursor, abandoned, 1 << 20);
        assert!(remainders.take(&Query::default(), first_page(2).0).is_none());
        assert!(remainders.take(&Query { database: 1, ..Query::default() }, cursor).is_none());
        assert!(remainders.take(&Query::default(), cursor).is_some());
    }
}
