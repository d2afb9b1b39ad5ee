//! Tests the log on a real disk, and on a simulated one that tears, drops and reorders unsynced writes.

use super::brittle::{Brittle, SIZES};
use super::disk::Disk;
use super::recover::{Refusal, open};
use super::segments::Sizes;
use super::writer::Writer;
use super::*;
use crate::committer::{Log, NotAppended};
use crate::conformance;
use crate::engine::{Batch, Change, Engine};
use crate::read_pool::Tables;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

mod ageing;
mod full;
mod gaps;
mod headers;
mod hints;
mod salvage;

type Rows = BTreeMap<Bytes, Bytes>;

fn open_on(disk: &Brittle) -> (Arc<Shared<Brittle>>, Writer<Brittle>) {
    open(disk.clone(), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"))
}

fn random_batch(random: &mut fastrand::Rng) -> Batch {
    skewed_batch(random, 0)
}

/// So many of ten changes go to a few hot rows, which makes compaction leave gaps.
fn skewed_batch(random: &mut fastrand::Rng, hot_tenths: u8) -> Batch {
    let mut batch = Batch::new();
    for _ in 0..random.usize(1..4) {
        let keys = if random.u8(0..10) < hot_tenths { 2 } else { 20 };
        let key = vec![0, random.u8(0..3), random.u8(0..keys)];
        if random.u8(0..4) == 0 {
            batch.remove(key);
        } else {
            batch.set(key, vec![random.u8(..); random.usize(0..300)]);
        }
    }
    batch
}

fn apply(rows: &mut Rows, batch: &Batch) {
    for change in &batch.changes {
        match change {
            Change::Set(key, value) => _ = rows.insert(key.clone(), value.clone()),
            Change::Remove(key) => _ = rows.remove(key),
        }
    }
}

/// Writes, compacts and crashes at random. Returns how many segments were compacted.
fn random_run(seed: u64) -> u32 {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut log = BrittleLog::create();
    let (mut durable, mut compacted) = (Rows::new(), 0);
    for life in 0..6 {
        let mut visible = durable.clone();
        for _ in 0..random.usize(0..120) {
            let batches: Vec<Batch> =
                (0..random.usize(0..3)).map(|_| skewed_batch(&mut random, seed as u8 % 2 * 9)).collect();
            if random.u8(0..3) == 0 {
                compacted += u32::from(log.compact());
            }
            log.append(&batches.iter().collect::<Vec<_>>());
            batches.iter().for_each(|batch| apply(&mut visible, batch));
            if random.u8(0..3) == 0 {
                compacted += u32::from(log.compact());
            }
            if random.u8(0..20) == 0 {
                break; // The power fails before the sync.
            }
            log.sync();
            durable = visible.clone();
        }
        log.crash(|| random.bool());
        let found = log.rows();
        assert!(
            found == durable || found == visible,
            "seed {seed}, life {life}: half a group, or an old one"
        );
        durable = found;
    }
    compacted
}

/// Two groups start with the same record, and both are torn. The remains of the second must not complete the first.
#[test]
fn a_torn_group_does_not_come_back() {
    let group = |last: u8| {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, 1], vec![1; 1200]);
        batch.set(vec![0, 1, 2], vec![last; 500]);
        batch
    };
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..2_000 {
        let mut log = BrittleLog::create();
        log.append(&[&group(1)]);
        log.crash(|| random.bool());
        let before = log.rows();
        let mut after = before.clone();
        log.append(&[&group(2)]);
        apply(&mut after, &group(2));
        log.crash(|| random.bool());
        let found = log.rows();
        assert!(found == before || found == after, "round {round}: the first group is back");
    }
}

/// `GRAMME_LOG_SEEDS=100000` runs that many seeds.
#[test]
fn after_a_crash_a_log_has_all_that_was_synced_and_no_half_a_group() {
    let seeds = std::env::var("GRAMME_LOG_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(300);
    let compacted: u32 = (0..seeds).map(random_run).sum();
    assert!(u64::from(compacted) > seeds, "only {compacted} segments were cleaned");
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn shared(engine: &DiskEngine) -> &Shared<disk::Directory> {
    &engine.log().unwrap().0
}

fn options(dir: &tempfile::TempDir) -> LogOptions {
    LogOptions { reserve_bytes: 0, dead_bytes_min: 0, ..LogOptions::new(dir.path()) }
}

/// Returns a value that does not compress.
fn noise(seed: u8, len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(seed.into()).fill(&mut bytes);
    bytes
}

#[test]
fn the_log_engine_conforms() {
    let mut dirs = Vec::new();
    let mut fresh = || {
        dirs.push(tempfile::tempdir().unwrap());
        DiskEngine::open_log(options(dirs.last().unwrap())).unwrap()
    };
    let engines: Vec<DiskEngine> = (0..8).map(|_| fresh()).collect();
    let next = std::cell::RefCell::new(engines.into_iter());
    block_on(conformance::check_all(async || next.borrow_mut().next().unwrap(), 1));
}

#[test]
fn a_log_knows_without_a_read_that_a_row_is_absent() {
    let dir = tempfile::tempdir().unwrap();
    let (engine, row) = (DiskEngine::open_log(options(&dir)).unwrap(), &b"\0\0row"[..]);
    assert_eq!(Engine::get_cached(&engine, row), Some(None));
    let (mut set, mut remove) = (Batch::new(), Batch::new());
    set.set(row, &b"value"[..]);
    remove.remove(row);
    block_on(Engine::commit(&engine, set)).unwrap();
    assert_eq!(Engine::get_cached(&engine, row), None);
    block_on(Engine::commit(&engine, remove)).unwrap();
    assert_eq!(Engine::get_cached(&engine, row), Some(None));
}

#[test]
fn a_log_that_is_overwritten_for_long_stays_short() {
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open_log(options(&dir)).unwrap();
    let row = |at: u32| [&b"\0\x01"[..], &at.to_be_bytes()].concat();
    block_on(async {
        for round in 0..40u8 {
            let mut batch = Batch::new();
            (0..500).for_each(|at| batch.set(row(at), noise(round, 1000)));
            engine.commit(batch).await.unwrap();
        }
        // Wait until there is nothing left to compact.
        while shared(&engine).next_to_compact().is_some() {
            engine.commit(Batch::new()).await.unwrap();
            tokio::task::yield_now().await;
        }
        for at in 0..500 {
            assert_eq!(engine.get(&row(at)).await.unwrap(), Some(noise(39, 1000).into()));
        }
    });
    engine.close();
    let files = std::fs::read_dir(dir.path().join("log"))
        .unwrap()
        .map(|file| file.unwrap().metadata().unwrap().len());
    assert!(files.sum::<u64>() < 10 << 20, "20 MB were written, and half a megabyte counts");
    let engine = DiskEngine::open_log(options(&dir)).unwrap();
    assert_eq!(block_on(engine.get(&row(7))).unwrap(), Some(noise(39, 1000).into()));
}

#[test]
fn a_small_log_is_cleaned_only_once_enough_was_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open_log(LogOptions { dead_bytes_min: 8 << 20, ..options(&dir) }).unwrap();
    let overwrite = |times| {
        for _ in 0..times {
            let mut batch = Batch::new();
            batch.set(&b"\0\x01k"[..], noise(7, 1 << 20));
            block_on(engine.commit(batch)).unwrap();
        }
    };
    overwrite(7);
    assert!(shared(&engine).next_to_compact().is_none(), "6 MiB do not count any more");
    assert!(
        shared(&engine).segments.count() > 4,
        "a log this long is cleaned if it need not leave 8 MiB alone"
    );
    overwrite(20);
    while shared(&engine).next_to_compact().is_some() {
        block_on(engine.commit(Batch::new())).unwrap();
    }
    let (live, dead) = shared(&engine).segments.bytes();
    assert!(live > 1 << 20 && dead <= 8 << 20, "{live} bytes count, and {dead} do not");
}

/// Sizing segments by live data alone would give a hundred files to a store of a few constantly overwritten rows.
#[test]
fn a_tiny_store_has_few_files() {
    let dir = tempfile::tempdir().unwrap();
    let engine = DiskEngine::open_log(LogOptions { dead_bytes_min: 128 << 20, ..options(&dir) }).unwrap();
    for _ in 0..60 {
        let mut batch = Batch::new();
        batch.set(&b"\0\x01k"[..], noise(7, 1 << 20));
        block_on(engine.commit(batch)).unwrap();
    }
    let count = shared(&engine).segments.count();
    assert!(count < 30, "{count} segments");
}

#[test]
fn a_log_is_refused_if_a_segment_is_missing() {
    let disk = Brittle::default();
    let (_, mut writer) = open_on(&disk);
    for at in 0..60u8 {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, at], vec![at; 200]);
        writer.append(&[&batch]).unwrap();
        writer.sync().unwrap();
    }
    let second = disk.names().unwrap().remove(1);
    disk.files().remove(&second);
    assert!(matches!(open(disk, 0, SIZES), Err(Refusal::Damaged(_))));
}

/// On a full disk, compaction must start early, however high `dead_min` is.
#[test]
fn on_a_full_disk_a_log_is_cleaned_before_half_of_it_is_overwritten() {
    let disk = Brittle::default();
    let sizes = Sizes { dead_min: 1 << 20, ..SIZES };
    let (shared, mut writer) = open(disk.clone(), 0, sizes).unwrap_or_else(|refusal| panic!("{refusal:?}"));
    for at in (0..50u8).chain(0..21) {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, at], vec![at; 200]);
        writer.append(&[&batch]).unwrap();
    }
    assert!(shared.next_to_compact().is_none(), "there is room");
    disk.size.store(1, std::sync::atomic::Ordering::Relaxed);
    assert!(shared.next_to_compact().is_some());
}

/// Otherwise a compaction with much to move would stall all writes for a tenth of a second, every second.
#[test]
fn while_a_batch_waits_the_writer_does_not_go_on_moving() {
    let (shared, mut writer) = open_on(&Brittle::default());
    for at in 0..60u8 {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, at], vec![at; 200]);
        writer.append(&[&batch]).unwrap();
        writer.sync().unwrap();
    }
    assert!(shared.queue_live_records(&shared.segments.oldest().expect("the first segment")).unwrap());
    writer.maintain(|| false).unwrap();
    assert!(!shared.moves.is_empty(), "the batch comes first");
    writer.maintain(|| true).unwrap();
    assert!(shared.moves.is_empty());
}

/// If the writer created a spare file that it does not need yet, all writes would wait for its zeros to reach the disk.
#[test]
fn a_group_that_fits_does_not_wait_for_a_spare_file() {
    let (shared, mut writer) = open_on(&Brittle::default());
    shared.segments.spares().clear();
    assert_eq!(writer.available_bytes(100), 100);
    assert!(shared.segments.spares().is_empty(), "the cleaner makes one");
}
