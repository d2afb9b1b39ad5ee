//! Tests the value log on a real store, and runs its garbage collector by hand.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::collector::Urgency::{Busy, LowOnSpace, Quiet};
use super::collector::{Collector, Task, choose};
use super::files::Usage;
use super::*;
use crate::committer::Log;
use crate::engine::Batch;
use crate::fjall::FjallOptions;
use crate::fjall::compaction::Compaction;
use crate::fjall::rows::open_rows;
use crate::fjall::space::Space;
use crate::fjall::writer::Writer;
use crate::packed::Packer;
use crate::read_pool::Tables;
use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const VALUE_BYTES: usize = 100_000;

struct Store {
    rows: Rows,
    writer: Writer,
    collector: Collector,
}

fn value(row: u8, version: u64) -> Bytes {
    let mut bytes = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(version << 8 | u64::from(row)).fill(&mut bytes);
    bytes.into()
}

fn first_file(path: &Path) -> PathBuf {
    path.join("bodies/00000000.bodies")
}

impl Store {
    fn open(path: &Path) -> Store {
        let compaction = Arc::new(Compaction::new(Space::new(path, 0), u64::MAX));
        let rows = open_rows(&FjallOptions::new(path), path, &compaction).unwrap();
        let writer = Writer::new(rows.clone(), compaction.clone());
        Store { collector: Collector::new(compaction, rows.clone()), rows, writer }
    }

    /// Returns a store whose first file has the rows 0 to 29, of which only the first ten are left.
    fn mostly_deleted(path: &Path) -> Store {
        let mut store = Store::open(path);
        store.set(0..30, 0);
        let mut removals = Batch::new();
        (10..30).for_each(|row| removals.remove(vec![0, 1, row]));
        store.commit(removals);
        store
    }

    fn set(&mut self, rows: Range<u8>, version: u64) {
        let mut batch = Batch::new();
        rows.for_each(|row| batch.set(vec![0, 1, row], value(row, version)));
        self.commit(batch);
    }

    fn commit(&mut self, mut batch: Batch) {
        Packer::new(|_, value| Some(value[..4].to_vec())).pack_all(&mut batch);
        self.writer.append(&[&batch]).unwrap();
        self.writer.sync().unwrap();
    }

    fn has(&self, mut rows: Range<u8>, version: u64) -> bool {
        rows.all(|row| self.rows.get(&[0, 1, row]) == Ok(Some(value(row, version))))
    }

    fn is_corrupt(&self, row: u8) -> bool {
        matches!(self.rows.get(&[0, 1, row]), Err(EngineError::Corrupt(_)))
    }

    /// Returns how many bodies the files hold afterwards.
    fn collect(&mut self) -> usize {
        while self.collector.step().unwrap() {}
        self.rows.value_log.bytes() as usize / VALUE_BYTES
    }
}

#[test]
fn the_golden_locator_is_read_and_written() {
    let golden = include_bytes!("../../../tests/golden/locator-1");
    let locator = Locator { file: 7, offset: 4096, len: 16_384, checksum: 0x0102_0304_0506_0708 };
    assert_eq!((Locator::decode(golden), &locator.encode()[..]), (Ok(locator), &golden[..]));
    assert!((0..golden.len()).all(|len| Locator::decode(&golden[..len]).is_err()));
}

#[test]
fn overwritten_and_removed_bodies_are_collected() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::mostly_deleted(dir.path());
    store.set(0..4, 1);
    let mut shrunk = Batch::new();
    shrunk.set(vec![0, 1, 9], &b"small"[..]);
    store.commit(shrunk);

    assert_eq!(store.collect(), 9);
    assert!(store.has(0..4, 1) && store.has(4..9, 0) && !first_file(dir.path()).exists());
    assert_eq!(store.rows.get(&[0, 1, 9]).unwrap().unwrap(), b"small"[..]);
    assert_eq!(store.rows.keyspace.prefix(PARTITION).count(), 2 * 9, "no locator is left over");
}

#[test]
fn garbage_from_before_a_restart_is_collected_and_so_is_a_torn_end() {
    let dir = tempfile::tempdir().unwrap();
    drop(Store::mostly_deleted(dir.path()));
    fs::write(dir.path().join("bodies/00000001.bodies"), value(0, 9)).unwrap();

    let mut store = Store::open(dir.path());
    assert_eq!(store.collect(), 10);
    drop(store);
    let mut store = Store::open(dir.path());
    assert_eq!(store.collect(), 10);
    assert!(store.has(0..10, 0));
}

#[test]
fn a_write_during_the_copy_wins() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::mostly_deleted(dir.path());
    let bodies = store.collector.count(0).unwrap();
    let copies = store.collector.copy(&bodies).unwrap();
    store.set(0..3, 1);
    let mut removal = Batch::new();
    removal.remove(vec![0, 1, 9]);
    store.commit(removal);

    store.collector.relocate(&bodies, &copies).unwrap();
    fs::remove_file(first_file(dir.path())).unwrap();
    assert!(store.has(0..3, 1) && store.has(3..9, 0));
    assert_eq!((store.rows.get(&[0, 1, 9]), store.rows.locator(&[0, 1, 9])), (Ok(None), Ok(None)));
}

#[test]
fn a_file_outlasts_the_reads_that_began_before_its_bodies_moved() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::mostly_deleted(dir.path());
    let (rows, key) = (store.rows.clone(), [0, 1, 9]);
    let (pin, snapshot) = (rows.value_log.pin(), rows.database.snapshot());
    let collecting = std::thread::spawn(move || store.collect());

    // The collector has begun a new epoch, and waits for the old one.
    gramme_testing::until(|| !Arc::ptr_eq(&pin, &rows.value_log.pin())).unwrap();
    let head = snapshot.get(&rows.keyspace, key).unwrap().unwrap();
    assert_eq!(rows.unpack(&snapshot, &key, head.into(), Detail::Values), Ok(value(9, 0)));
    drop(pin);
    assert_eq!(collecting.join().unwrap(), 10);
}

#[test]
fn a_corrupt_body_stays_corrupt_when_it_moves() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::mostly_deleted(dir.path());
    let mut bytes = fs::read(first_file(dir.path())).unwrap();
    bytes[VALUE_BYTES / 2] ^= 1;
    fs::write(first_file(dir.path()), bytes).unwrap();

    assert_eq!(store.collect(), 10);
    assert!(store.is_corrupt(0) && store.has(1..10, 0));
}

#[test]
fn a_truncated_file_is_kept_until_its_rows_are_repaired() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::mostly_deleted(dir.path());
    let file = fs::File::options().write(true).open(first_file(dir.path())).unwrap();
    file.set_len(8 * VALUE_BYTES as u64 + 1).unwrap();
    store.collect();
    assert!(store.has(0..8, 0) && store.is_corrupt(8) && store.is_corrupt(9));

    store.set(8..10, 1);
    store.rows.value_log.update(0, |usage| usage.retry_at = None);
    assert_eq!(store.collect(), 10);
    assert!(store.has(0..8, 0) && store.has(8..10, 1));
}

#[test]
fn the_emptiest_file_is_chosen_once_that_pays() {
    let now = Instant::now();
    let file = |garbage_bytes| Usage { bytes: 100, garbage_bytes, is_counted: true, ..Usage::default() };
    let chosen = |files: &[Usage], urgency, copy_bytes_max| {
        let files: BTreeMap<u64, Usage> = (0..).zip(files.iter().copied()).collect();
        choose(&files, urgency, copy_bytes_max, now)
    };
    assert_eq!(chosen(&[file(49), file(0)], Busy, 100), None);
    assert_eq!(chosen(&[file(0), file(50), file(0)], Busy, 100), Some(Task::Collect(1)));
    assert_eq!(chosen(&[file(24), file(0)], Quiet, 100), None);
    assert_eq!(chosen(&[file(30), file(40)], Quiet, 100), Some(Task::Collect(1)));
    assert_eq!(chosen(&[file(13), file(0)], LowOnSpace, 100), Some(Task::Collect(0)));
    assert_eq!(chosen(&[file(60)], LowOnSpace, 39), None, "its copies would not fit");
    assert_eq!(chosen(&[file(100)], LowOnSpace, 0), Some(Task::Collect(0)));
    assert_eq!(chosen(&[file(100), Usage { is_counted: false, ..file(0) }], Busy, 0), Some(Task::Count(1)));
    let (open, failed) = (
        Usage { is_open: true, ..file(100) },
        Usage { retry_at: Some(now + Duration::from_secs(1)), ..file(100) },
    );
    assert_eq!(chosen(&[open, failed], Busy, 100), None);
}
