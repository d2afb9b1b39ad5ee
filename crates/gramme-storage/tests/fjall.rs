//! Tests the fjall engine on a real directory: conformance, durability, and refusal of damaged stores.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use bytes::Bytes;
use gramme_storage::fjall::{FjallOptions, OpenError};
use gramme_storage::{Batch, DiskEngine, Engine, EngineError, conformance};
use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn options(path: &Path) -> FjallOptions {
    // The tests' machine may have little space; only one test is about that.
    FjallOptions { reserve_bytes: 0, ..FjallOptions::new(path) }
}

fn open(path: &Path) -> DiskEngine {
    DiskEngine::open_fjall(options(path)).unwrap()
}

fn set(key: &[u8], value: impl Into<Bytes>) -> Batch {
    let mut batch = Batch::new();
    batch.set(key.to_vec(), value);
    batch
}

/// Returns 600 bytes that do not compress.
fn value(number: u8) -> Bytes {
    let mut rng = fastrand::Rng::with_seed(number.into());
    (0..600).map(|_| rng.u8(1..)).collect()
}

/// Each batch in a sync of its own, so that the journal holds them one by one.
fn write_batches(engine: &DiskEngine, numbers: std::ops::Range<u8>) {
    for number in numbers {
        block_on(engine.commit(set(&[0, 1, number], value(number)))).unwrap();
    }
}

fn journal(path: &Path) -> PathBuf {
    path.join("fjall/0.jnl")
}

/// The offset of the journal's last nonzero byte.
fn journal_end(path: &Path) -> usize {
    gramme_damage::written_len(&fs::read(journal(path)).unwrap()) - 1
}

/// Leaves only a little of the zeros after the groups, which saves most of the test's time.
fn change_journal(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(journal(path)).unwrap();
    bytes.truncate(journal_end(path) + 100_000);
    change(&mut bytes);
    fs::write(journal(path), bytes).unwrap();
}

/// As if the process had been killed: the clean mark was never written.
fn forget_clean_close(path: &Path) {
    fs::remove_file(path.join("CLEAN")).unwrap();
}

fn damage_of(path: &Path) -> String {
    match DiskEngine::open_fjall(options(path)) {
        Err(OpenError::Corrupt { cause, .. }) => cause,
        Err(other) => panic!("refused for another reason: {other}"),
        Ok(_) => panic!("a damaged store opened"),
    }
}

#[test]
fn the_fjall_engine_conforms() {
    for seed in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let stores = std::cell::Cell::new(0);
        let fresh = async || {
            stores.set(stores.get() + 1);
            open(&dir.path().join(stores.get().to_string()))
        };
        block_on(conformance::check_all(fresh, seed));
    }
}

#[test]
fn the_fjall_engine_conforms_when_every_few_rows_become_a_table() {
    let dir = tempfile::tempdir().unwrap();
    let small = FjallOptions { memtable_bytes: 4 << 10, cache_bytes: 64 << 10, ..options(dir.path()) };
    let engine = DiskEngine::open_fjall(small).unwrap();
    block_on(conformance::check_random_walk(&engine, 99, 1500));
}

#[test]
fn a_store_closed_and_opened_again_has_every_row() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_batches(&engine, 0..50);
    block_on(engine.commit(set(b"\0\x02gone", "v"))).unwrap();
    let mut removal = Batch::new();
    removal.remove(&b"\0\x02gone"[..]);
    block_on(engine.commit(removal)).unwrap();
    drop(engine);

    let engine = open(dir.path());
    assert!(engine.journal_check().was_clean);
    for number in 0..50u8 {
        assert_eq!(block_on(engine.get(&[0, 1, number])), Ok(Some(value(number))));
    }
    assert_eq!(block_on(engine.get(b"\0\x02gone")), Ok(None));
}

#[test]
fn a_closed_store_refuses_work_and_its_directory_is_free() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let other_handle = engine.clone();
    engine.close();
    engine.close();
    assert_eq!(block_on(other_handle.get(b"\0\x01k")), Err(EngineError::Closed));
    assert_eq!(block_on(other_handle.commit(set(b"\0\x01k", "v"))), Err(EngineError::Closed));
    open(dir.path());
}

#[test]
fn a_second_open_of_a_store_is_refused_in_one_sentence() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let refusal = DiskEngine::open_fjall(options(dir.path())).err().expect("it is in use");
    assert!(matches!(refusal, OpenError::InUse { .. }));
    let text = refusal.to_string();
    assert!(text.contains("is open in another process") && text.contains("directory of its own"), "{text}");
    write_batches(&engine, 0..1);
}

#[test]
fn a_garbled_format_file_is_refused_and_nothing_is_changed() {
    let dir = tempfile::tempdir().unwrap();
    drop(open(dir.path()));
    let format = dir.path().join("FORMAT");
    let mut bytes = fs::read(&format).unwrap();
    bytes[9] ^= 1;
    fs::write(&format, &bytes).unwrap();
    let refusal = DiskEngine::open_fjall(options(dir.path())).err().expect("it is garbled");
    assert!(matches!(refusal, OpenError::Garbled { cause: "fails its checksum", .. }), "{refusal}");
    assert_eq!(fs::read(&format).unwrap(), bytes);
}

#[test]
fn a_file_in_place_of_the_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    fs::write(&path, b"not a directory").unwrap();
    let refusal = DiskEngine::open_fjall(options(&path)).err().expect("it is a file");
    assert!(matches!(refusal, OpenError::Io { .. }), "{refusal}");
}

/// A node deletes by overwriting a long row with a short one.
#[test]
fn a_disk_that_is_short_of_room_says_so_and_takes_what_makes_room() {
    let dir = tempfile::tempdir().unwrap();
    let engine =
        DiskEngine::open_fjall(FjallOptions { reserve_bytes: u64::MAX, ..options(dir.path()) }).unwrap();
    assert!(engine.is_low_on_space());
    write_batches(&engine, 0..2);
    assert_eq!(block_on(engine.get(&[0, 1, 1])), Ok(Some(value(1))));
    engine.close();
    assert!(!open(dir.path()).is_low_on_space());
}

/// Freeing the space of deleted values must not depend on further writes, which a full disk would refuse.
#[test]
fn on_a_disk_that_is_short_of_room_deleted_values_make_room() {
    let dir = tempfile::tempdir().unwrap();
    let small = FjallOptions { memtable_bytes: 64 << 10, reserve_bytes: u64::MAX, ..options(dir.path()) };
    let engine = DiskEngine::open_fjall(small).unwrap();
    let mut random = fastrand::Rng::with_seed(1);
    for number in 0..100u8 {
        let value: Vec<u8> = (0..20_000).map(|_| random.u8(..)).collect();
        block_on(engine.commit(set(&[0, 1, number], value))).unwrap();
    }
    let tables = || -> u64 {
        let entries = fs::read_dir(dir.path().join("fjall/keyspaces/1/tables")).unwrap();
        entries.map(|entry| entry.unwrap().metadata().map_or(0, |about| about.len())).sum()
    };
    while tables() < 1_000_000 {
        write_batches(&engine, 200..201);
    }
    while tables() > 100_000 {
        (0..100u8).for_each(|number| block_on(engine.commit(set(&[0, 1, number], "gone"))).unwrap());
    }
    assert_eq!(block_on(engine.get(&[0, 1, 7])), Ok(Some(Bytes::from_static(b"gone"))));
}

#[test]
fn a_torn_last_group_after_a_crash_is_cut_and_all_before_it_stays() {
    // Every way in which the pages of the last group may have reached the disk or not.
    let tears: [fn(&mut [u8]); 4] = [
        |group| group.fill(0),
        |group| group[300..].fill(0),
        |group| group[..300].fill(0),
        |group| group[200..400].fill(0),
    ];
    for (case, tear) in tears.into_iter().enumerate() {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        write_batches(&engine, 0..5);
        engine.close();
        let synced = journal_end(dir.path()) + 1;
        let engine = open(dir.path());
        write_batches(&engine, 5..6);
        engine.close();
        forget_clean_close(dir.path());
        change_journal(dir.path(), |bytes| tear(&mut bytes[synced..]));

        let engine = open(dir.path());
        assert!(!engine.journal_check().was_clean);
        assert_eq!(engine.journal_check().truncated_bytes > 0, case != 0, "case {case}");
        for number in 0..5u8 {
            let read = block_on(engine.get(&[0, 1, number]));
            assert_eq!(read, Ok(Some(value(number))), "case {case}");
        }
        assert_eq!(block_on(engine.get(&[0, 1, 5])), Ok(None), "case {case}: whole or absent");
        write_batches(&engine, 6..8);
        engine.close();
        assert_eq!(block_on(open(dir.path()).get(&[0, 1, 7])), Ok(Some(value(7))));
    }
}

#[test]
fn a_journal_cut_short_by_a_crash_opens_with_a_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_batches(&engine, 0..6);
    engine.close();
    forget_clean_close(dir.path());
    let end = journal_end(dir.path());
    change_journal(dir.path(), |bytes| bytes.truncate(end - 100));
    let engine = open(dir.path());
    assert_eq!(block_on(engine.get(&[0, 1, 4])), Ok(Some(value(4))));
    assert_eq!(block_on(engine.get(&[0, 1, 5])), Ok(None));
}

#[test]
fn damage_before_a_synced_group_is_refused_wherever_it_lies() {
    // The steps hit the start, the sequence number, the head, the key, the value or the end of some group.
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_batches(&engine, 0..4);
    engine.close();
    forget_clean_close(dir.path());
    change_journal(dir.path(), |_| {});
    let intact = fs::read(journal(dir.path())).unwrap();
    let end = journal_end(dir.path());
    let group = (end + 1) / 4;
    for at in (0..3 * group).step_by(7) {
        change_journal(dir.path(), |bytes| bytes[at] ^= 0x80);
        let cause = damage_of(dir.path());
        assert!(cause.contains("0.jnl"), "byte {at}: {cause}");
        fs::write(journal(dir.path()), &intact).unwrap();
    }
    let engine = open(dir.path());
    assert_eq!(block_on(engine.get(&[0, 1, 3])), Ok(Some(value(3))));
}

#[test]
fn damage_in_a_journal_is_refused_if_a_later_journal_holds_anything() {
    for (is_damaged, is_later_empty) in [(false, false), (true, false), (true, true)] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        write_batches(&engine, 0..4);
        engine.close();
        forget_clean_close(dir.path());
        // As if the database had begun its second journal after the third batch.
        let bytes = fs::read(journal(dir.path())).unwrap();
        let third_end = (journal_end(dir.path()) + 1) / 4 * 3;
        let (mut first, second) = (bytes[..third_end].to_vec(), bytes[third_end..third_end + 5000].to_vec());
        if is_damaged {
            first[third_end - 100] ^= 1;
        }
        fs::write(journal(dir.path()), first).unwrap();
        let later = if is_later_empty { vec![0; 5000] } else { second };
        fs::write(dir.path().join("fjall/1.jnl"), later).unwrap();

        if is_damaged && !is_later_empty {
            let cause = damage_of(dir.path());
            assert!(cause.contains("with a journal after it"), "{cause}");
            continue;
        }
        let engine = open(dir.path());
        assert_eq!(block_on(engine.get(&[0, 1, 1])), Ok(Some(value(1))));
        assert_eq!(block_on(engine.get(&[0, 1, 2])).unwrap().is_some(), !is_damaged);
        assert_eq!(block_on(engine.get(&[0, 1, 3])).unwrap().is_some(), !is_later_empty);
    }
}

#[test]
fn after_a_clean_close_damage_to_the_very_last_group_is_refused() {
    for at_from_end in [0, 3, 10, 100, 500] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path());
        write_batches(&engine, 0..3);
        engine.close();
        let end = journal_end(dir.path());
        change_journal(dir.path(), |bytes| bytes[end - at_from_end] ^= 1);
        let cause = damage_of(dir.path());
        assert!(cause.contains("should be intact"), "{cause}");
    }
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_batches(&engine, 0..3);
    engine.close();
    let end = journal_end(dir.path());
    change_journal(dir.path(), |bytes| bytes[end / 2..].fill(0));
    damage_of(dir.path());
}

#[test]
fn a_row_damaged_in_its_table_is_an_error_and_never_not_found() {
    let dir = tempfile::tempdir().unwrap();
    let small = FjallOptions { memtable_bytes: 64 << 10, cache_bytes: 0, ..options(dir.path()) };
    let engine = DiskEngine::open_fjall(small.clone()).unwrap();
    // Enough rows that tables are written out while the store is open.
    for round in 0..20u8 {
        write_batches(&engine, 0..255);
        let tables = dir.path().join("fjall/keyspaces/1/tables");
        if round > 3 && fs::read_dir(&tables).is_ok_and(|entries| entries.count() > 0) {
            break;
        }
    }
    engine.close();
    let mut damaged = 0;
    for entry in fs::read_dir(dir.path().join("fjall/keyspaces/1/tables")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        // Values are runs of one byte; a change inside such a run is under the checksum of a data block.
        for at in (1000..bytes.len().min(20_000)).step_by(1000) {
            bytes[at] ^= 0x55;
        }
        fs::write(&path, bytes).unwrap();
        damaged += 1;
    }
    assert!(damaged > 0, "no table was written");
    let engine = match DiskEngine::open_fjall(small) {
        Ok(engine) => engine,
        Err(OpenError::Corrupt { .. }) => return,
        Err(other) => panic!("{other}"),
    };
    let mut errors = 0;
    for number in 0..255u8 {
        match block_on(engine.get(&[0, 1, number])) {
            Ok(Some(read)) => assert_eq!(read, value(number)),
            Ok(None) => panic!("row {number} is damaged and was reported as not found"),
            Err(EngineError::Corrupt(_)) => errors += 1,
            Err(other) => panic!("{other}"),
        }
    }
    assert!(errors > 0, "the damage was in no row that is read");
}

#[test]
fn figures_count_batches_and_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    write_batches(&engine, 0..10);
    let stats = engine.stats();
    assert_eq!((stats.batches, stats.syncs), (10, 10));
    assert!(stats.sync_nanos >= stats.sync_nanos_max && stats.sync_nanos_max > 0);
    assert_eq!(engine.take_sync_nanos().len(), 10);
    assert_eq!(engine.take_sync_nanos().len(), 0);
}
