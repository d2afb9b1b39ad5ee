//! The conformance tests that every engine must pass. They run on any async executor.
//!
//! The checks are plain futures. The caller provides the engine and runs them, on tokio or in the simulator. A check
//! that fails panics and says what it expected. The checks never sleep, and take all randomness from their seed. They
//! cannot crash a process, so each engine's own tests check that batches are durable, and atomic when the process is
//! killed.

use crate::engine::{Batch, Engine, Page, Scan};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Runs every check, each on a fresh engine.
pub async fn check_all<E: Engine>(fresh: impl AsyncFn() -> E, seed: u64) {
    check_empty(&fresh().await).await;
    check_order(&fresh().await).await;
    check_last_change_of_a_batch_wins(&fresh().await).await;
    check_get_many(&fresh().await).await;
    check_page_bounds(&fresh().await).await;
    check_edge_keys(&fresh().await).await;
    check_sizes(&fresh().await).await;
    check_random_walk(&fresh().await, seed, 400).await;
}

/// An empty engine returns nothing, and takes an empty batch.
pub async fn check_empty<E: Engine>(engine: &E) {
    assert_eq!(engine.get(b"\0\0k").await, Ok(None));
    assert_eq!(engine.scan(everything(b"\0\0")).await, Ok(Page::default()));
    assert_eq!(engine.commit(Batch::new()).await, Ok(()));
}

/// The engine applies batches in the order of the calls, in whatever order their futures are polled, and even if the
/// futures are dropped.
pub async fn check_order<E: Engine>(engine: &E) {
    let writes: Vec<_> = (0..50u8).map(|i| Box::pin(engine.commit(single_set(b"\0\x01k", &[i])))).collect();
    for write in writes.into_iter().rev() {
        assert_eq!(write.await, Ok(()));
    }
    let read = engine.get(b"\0\x01k").await;
    assert_eq!(read, Ok(Some(Bytes::from_static(&[49]))), "the last call wins, though it was polled first");

    drop(engine.commit(single_set(b"\0\x01k", b"dropped")));
    assert_eq!(engine.commit(Batch::new()).await, Ok(()), "an empty batch waits for those before it");
    let read = engine.get(b"\0\x01k").await;
    assert_eq!(read, Ok(Some(Bytes::from_static(b"dropped"))), "a dropped future abandons nothing");
}

/// A read of many keys returns their values in order, and ends with the value that reaches its limit.
pub async fn check_get_many<E: Engine>(engine: &E) {
    let keys = [&b"\0\x02b"[..], b"\0\x01missing", b"\0\x01a"].map(Bytes::from_static);
    let values = [Some(Bytes::from_static(b"two")), None, Some(Bytes::from_static(b"one"))];
    assert_eq!(engine.commit(single_set(&keys[0], b"two")).await, Ok(()));
    assert_eq!(engine.commit(single_set(&keys[2], b"one")).await, Ok(()));
    assert_eq!(engine.get_many(&keys, 4).await, Ok(values.to_vec()));
    assert_eq!(engine.get_many(&keys, 3).await, Ok(values[..1].to_vec()));
    assert_eq!(engine.get_many(&[], 3).await, Ok(Vec::new()));
}

/// If a batch changes a key twice, the later change wins, whether it is a set or a remove.
pub async fn check_last_change_of_a_batch_wins<E: Engine>(engine: &E) {
    let mut batch = Batch::new();
    batch.set(&b"\0\x01a"[..], &b"first"[..]);
    batch.set(&b"\0\x01b"[..], &b"first"[..]);
    batch.remove(&b"\0\x01c"[..]);
    batch.set(&b"\0\x01a"[..], &b"second"[..]);
    batch.remove(&b"\0\x01b"[..]);
    batch.set(&b"\0\x01c"[..], &b"second"[..]);
    assert_eq!(engine.commit(batch).await, Ok(()));
    assert_eq!(engine.get(b"\0\x01a").await, Ok(Some(Bytes::from_static(b"second"))));
    assert_eq!(engine.get(b"\0\x01b").await, Ok(None));
    assert_eq!(engine.get(b"\0\x01c").await, Ok(Some(Bytes::from_static(b"second"))));
}

/// A page respects its limits, always includes at least one row, and says whether more may follow.
pub async fn check_page_bounds<E: Engine>(engine: &E) {
    let mut batch = Batch::new();
    for row in 0..10u8 {
        batch.set(vec![0, 2, row], vec![row; 100]);
    }
    assert_eq!(engine.commit(batch).await, Ok(()));
    let page = async |rows_max, bytes_max| {
        let scan = Scan { prefix: Bytes::from_static(b"\0\x02"), after: None, rows_max, bytes_max };
        let page = engine.scan(scan).await.expect("a sound engine scans");
        (page.rows.len(), page.more)
    };
    assert_eq!(page(3, usize::MAX).await, (3, true));
    assert_eq!(page(11, usize::MAX).await, (10, false));
    assert_eq!(page(10, 1).await, (1, true), "the first row is returned whole");
    assert_eq!(page(10, 0).await, (1, true), "the first row is returned whole");
    assert_eq!(page(10, 103).await, (1, true), "one row is 103 bytes");
    assert_eq!(page(10, 104).await, (2, true), "the row that crosses the bound is the last");
}

/// Scans are correct for adjacent prefixes, a prefix of all ones, a key that equals the prefix, and an `after` outside the prefix.
pub async fn check_edge_keys<E: Engine>(engine: &E) {
    let keys: [&[u8]; 7] =
        [b"\0\xff", b"\0\xff\xff", b"\x01\0", b"\x01\0\0", b"\xff\xfe\xff", b"\xff\xff", b"\xff\xff\xff\xff"];
    let mut batch = Batch::new();
    for key in keys {
        batch.set(key.to_vec(), b"v".to_vec());
    }
    assert_eq!(engine.commit(batch).await, Ok(()));
    let keys_of = async |prefix: &'static [u8], after: Option<&'static [u8]>| {
        let after = after.map(Bytes::from_static);
        let page = engine.scan(Scan { after, ..everything(prefix) }).await.expect("a sound engine scans");
        page.rows.into_iter().map(|(key, _)| key.to_vec()).collect::<Vec<_>>()
    };
    assert_eq!(keys_of(b"\0\xff", None).await, [&b"\0\xff"[..], b"\0\xff\xff"]);
    assert_eq!(keys_of(b"\0\xff", Some(b"\0\xff")).await, [&b"\0\xff\xff"[..]]);
    assert_eq!(keys_of(b"\x01\0", Some(b"\0\0")).await, [&b"\x01\0"[..], b"\x01\0\0"]);
    assert_eq!(keys_of(b"\x01\0", Some(b"\x02")).await, Vec::<Vec<u8>>::new());
    assert_eq!(keys_of(b"\xff\xff", None).await, [&b"\xff\xff"[..], b"\xff\xff\xff\xff"]);
    assert_eq!(keys_of(b"\xff\xff\xff\xff", None).await, [&b"\xff\xff\xff\xff"[..]]);
}

/// Values are read back unchanged at every size, from 0 bytes to more than clients may write. So is a very long key.
pub async fn check_sizes<E: Engine>(engine: &E) {
    let sizes = [0, 1, 4095, 4096, 16 << 10, (16 << 10) + 1, 1 << 20, (16 << 20) + 100];
    let value = |size: usize| Bytes::from((0..size).map(|at| (at % 251) as u8).collect::<Vec<u8>>());
    let key = |size: usize| [&b"\0\x03"[..], &(size as u64).to_be_bytes()].concat();
    let mut batch = Batch::new();
    for size in sizes {
        batch.set(key(size), value(size));
    }
    assert_eq!(engine.commit(batch).await, Ok(()));
    for size in sizes {
        let read = engine.get(&key(size)).await.expect("a sound engine reads");
        assert!(read == Some(value(size)), "a value of {size} bytes");
    }
    let long_key = [&b"\0\x04"[..], &[7; 4000]].concat();
    assert_eq!(engine.commit(single_set(&long_key, b"v")).await, Ok(()));
    assert_eq!(engine.get(&long_key).await, Ok(Some(Bytes::from_static(b"v"))));
}

/// Random operations on a few keys give the same results as on a `BTreeMap`. Several batches are committed at once, to exercise group
/// commit.
pub async fn check_random_walk<E: Engine>(engine: &E, seed: u64, steps: u32) {
    let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut model = BTreeMap::new();
    for step in 0..steps {
        let context = format!("seed {seed}, step {step}");
        match random.below(10) {
            0..=4 => commit_some(engine, &mut model, &mut random, &context).await,
            5..=6 => {
                let key = random.key();
                assert_eq!(engine.get(&key).await, Ok(model.get(&key).cloned()), "{context}: get {key:?}");
            }
            7..=8 => scan_all(engine, &model, &mut random, &context).await,
            _ => assert_eq!(engine.commit(Batch::new()).await, Ok(()), "{context}"),
        }
    }
}

/// Commits one to eight batches at once, and awaits them in any order.
async fn commit_some<E: Engine>(
    engine: &E,
    model: &mut BTreeMap<Bytes, Bytes>,
    random: &mut Random,
    context: &str,
) {
    let mut waiting = Vec::new();
    for _ in 0..=random.below(8) {
        let mut batch = Batch::new();
        for _ in 0..random.below(5) {
            let key = random.key();
            if random.below(3) == 0 {
                batch.remove(key.clone());
                model.remove(&key);
            } else {
                let value = Bytes::from(vec![random.below(256) as u8; random.below(200)]);
                batch.set(key.clone(), value.clone());
                model.insert(key, value);
            }
        }
        waiting.push(Box::pin(engine.commit(batch)));
    }
    while !waiting.is_empty() {
        let next = waiting.swap_remove(random.below(waiting.len()));
        assert_eq!(next.await, Ok(()), "{context}: commit");
    }
}

/// Scans in pages of a random size, and checks that the pages together hold exactly the model's rows.
async fn scan_all<E: Engine>(engine: &E, model: &BTreeMap<Bytes, Bytes>, random: &mut Random, context: &str) {
    let mut prefix = (random.below(PARTITIONS) as u16).to_be_bytes().to_vec();
    if random.below(3) == 0 {
        prefix.push(random.below(KEY_LETTERS) as u8);
    }
    let prefix = Bytes::from(prefix);
    let (rows_max, bytes_max) = (1 + random.below(7), random.below(500));
    let mut after = (random.below(3) == 0).then(|| random.key());
    let is_wanted = |key: &Bytes, after: &Option<Bytes>| {
        key.starts_with(&prefix) && after.as_ref().is_none_or(|after| key > after)
    };
    let expected: Vec<(Bytes, Bytes)> = model
        .iter()
        .filter(|(key, _)| is_wanted(key, &after))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    let mut read = Vec::new();
    loop {
        let scan = Scan { prefix: prefix.clone(), after: after.clone(), rows_max, bytes_max };
        let page = engine.scan(scan).await.expect("a sound engine scans");
        assert!(page.rows.len() <= rows_max, "{context}: {} rows of {rows_max}", page.rows.len());
        let bytes = |rows: &[(Bytes, Bytes)]| -> usize { rows.iter().map(|(k, v)| k.len() + v.len()).sum() };
        if let [_, .., _] = &page.rows[..] {
            let before_last = bytes(&page.rows[..page.rows.len() - 1]);
            assert!(before_last < bytes_max, "{context}: {before_last} bytes were enough of {bytes_max}");
        }
        assert!(!page.more || !page.rows.is_empty(), "{context}: a page that is empty ends the scan");
        after = page.rows.last().map(|(key, _)| key.clone()).or(after);
        read.extend(page.rows);
        if !page.more {
            break;
        }
    }
    assert_eq!(read, expected, "{context}: scan of {prefix:?}");
}

fn single_set(key: &[u8], value: &[u8]) -> Batch {
    let mut batch = Batch::new();
    batch.set(key.to_vec(), value.to_vec());
    batch
}

fn everything(prefix: &'static [u8]) -> Scan {
    Scan { prefix: Bytes::from_static(prefix), after: None, rows_max: usize::MAX, bytes_max: usize::MAX }
}

/// Marsaglia's xorshift64: good enough for random test cases, and the same on every machine.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        // Skip the low bits, which are less random.
        ((self.0 >> 16) % bound.max(1) as u64) as usize
    }

    /// Returns a key made of a partition and up to three letters. There are few such keys, so operations often hit the same one.
    fn key(&mut self) -> Bytes {
        let mut key = (self.below(PARTITIONS) as u16).to_be_bytes().to_vec();
        for _ in 0..self.below(4) {
            key.push(self.below(KEY_LETTERS) as u8);
        }
        Bytes::from(key)
    }
}

const PARTITIONS: usize = 3;
const KEY_LETTERS: usize = 4;
