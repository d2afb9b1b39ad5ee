//! Tests the compaction thread on a real store, with and without free space.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::*;
use crate::fjall::FjallOptions;
use crate::fjall::rows::open_rows;
use std::path::Path;
use std::thread;

/// Returns a compactor for a store with this many level 0 tables, all with the same keys.
fn store(path: &Path, space: Space, tables: u8) -> Compactor {
    let compaction = Arc::new(Compaction::new(space, u64::MAX));
    let rows = open_rows(&FjallOptions::new(path), &path.join("fjall"), &compaction).unwrap();
    for table in 0..tables {
        for key in 0..100u8 {
            rows.keyspace.insert([0, 1, key], [table; 500]).unwrap();
        }
        rows.keyspace.rotate_memtable_and_wait().unwrap();
    }
    Compactor::new(compaction, rows)
}

/// Regression test: the node neither wrote nor exited, not even on SIGTERM.
#[test]
fn a_halted_write_fails_when_the_flush_that_it_waits_for_fails() {
    let dir = tempfile::tempdir().unwrap();
    let options = FjallOptions { memtable_bytes: 1_000, ..FjallOptions::new(dir.path()) };
    let compaction = Arc::new(Compaction::new(Space::new(dir.path(), 0), u64::MAX));
    let rows = open_rows(&options, &dir.path().join("fjall"), &compaction).unwrap();
    std::fs::remove_dir_all(dir.path().join("fjall/keyspaces/1/tables")).unwrap();
    for key in 0..4u8 {
        rows.keyspace.insert([0, 1, key], "v").unwrap();
        rows.keyspace.tree.rotate_memtable().unwrap();
    }
    let mut batch = rows.database.batch();
    batch.insert(&rows.keyspace, "k", [0; 2_000]);
    assert!(matches!(rows.commit(batch), Err(::fjall::Error::Poisoned)));
}

/// Runs `work` on a thread with the name that identifies our own compactions.
fn on_compaction_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    thread::Builder::new().name(COMPACTION_THREAD.to_owned()).spawn(work).unwrap().join().unwrap()
}

fn files(path: &Path) -> usize {
    std::fs::read_dir(path.join("fjall/keyspaces/1/tables")).unwrap().count()
}

#[test]
fn merged_tables_are_gone_though_nobody_writes() {
    let dir = tempfile::tempdir().unwrap();
    let mut compactor = store(dir.path(), Space::new(dir.path(), 0), L0_THRESHOLD + 1);
    let compactor = on_compaction_thread(move || {
        compactor.compact().unwrap();
        compactor
    });
    // The committer does this each second.
    let supervisor = &compactor.rows.database.supervisor;
    supervisor.snapshot_tracker.publish(supervisor.seqno.next());
    compactor.rows.remove_obsolete_tables();
    assert_eq!((compactor.rows.keyspace.table_count(), files(dir.path())), (1, 1));
    assert_eq!(&*compactor.rows.keyspace.get([0, 1, 7]).unwrap().unwrap(), [L0_THRESHOLD; 500]);
}

#[test]
fn a_merge_without_room_is_dropped_and_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let mut full = Space::new(dir.path(), 0);
    full.floor_bytes = u64::MAX;
    let mut compactor = store(dir.path(), full, L0_THRESHOLD + 1);
    let tables = compactor.rows.keyspace.table_count();
    let compactor = on_compaction_thread(move || {
        compactor.compact().unwrap();
        compactor
    });
    assert!(compactor.compaction.waits_for_space() && !compactor.may_compact());
    assert!(files(dir.path()) > tables, "the merge had begun a table");
    while !compactor.rows.remove_leftovers(compactor.leftovers.as_ref().unwrap()) {
        thread::yield_now();
    }
    assert_eq!((compactor.rows.keyspace.table_count(), files(dir.path())), (tables, tables));
    compactor.rows.keyspace.insert("k", "v").unwrap();
    assert_eq!(&*compactor.rows.keyspace.get([0, 1, 7]).unwrap().unwrap(), [L0_THRESHOLD; 500]);
}

#[test]
fn only_what_may_be_found_later_puts_a_merge_off() {
    let classify = |error: io::Error| missing_resource(&LsmError::Io(error));
    assert_eq!(classify(ErrorKind::StorageFull.into()), Some(ErrorKind::StorageFull));
    assert_eq!(classify(rustix::io::Errno::MFILE.into()), Some(ErrorKind::Other));
    assert_eq!(classify(rustix::io::Errno::IO.into()), None);
    assert_eq!(classify(ErrorKind::UnexpectedEof.into()), None, "a table that is cut short is damaged");
    assert_eq!(missing_resource(&LsmError::Unrecoverable), None);
}

#[test]
fn tables_that_are_flushed_during_a_purge_stay_above_the_older_ones() {
    let dir = tempfile::tempdir().unwrap();
    let mut compactor = store(dir.path(), Space::new(dir.path(), 0), 2);
    let rows = compactor.rows.clone();
    let flush = |value: &str| {
        rows.keyspace.insert([0, 1, 7], value).unwrap();
        rows.keyspace.rotate_memtable_and_wait().unwrap();
    };
    let levels = || Vec::from_iter((0..7).filter_map(|level| rows.first_level_with_tables(level..level + 1)));
    compactor.merge_all_down().unwrap();
    flush("before");
    rows.drain_level_0(6).unwrap();
    assert_eq!(levels(), [5, 6]);

    for value in ["during", "later"] {
        flush(value);
        rows.drain_level_0(5).unwrap();
    }
    rows.pull_down(5).unwrap();
    assert_eq!(levels(), [4, 6]);
    rows.close_level_gap().unwrap();
    assert_eq!(levels(), [5, 6]);
    assert_eq!(&*rows.keyspace.get([0, 1, 7]).unwrap().unwrap(), b"later");
    compactor.merge_all_down().unwrap();
    assert_eq!((levels(), &*rows.keyspace.get([0, 1, 7]).unwrap().unwrap()), (vec![6], &b"later"[..]));
}

#[test]
fn writes_slow_down_long_before_the_database_would_stop_them() {
    let delay_ms = |tables, bytes| write_delay(tables, bytes).as_millis();
    assert_eq!([9, 10, 14, 20].map(|tables| delay_ms(tables, 330_000)), [0, 10, 41, 330]);
    assert_eq!([delay_ms(29, 8 << 20), delay_ms(usize::MAX, 0)], [400, 0]);
}
