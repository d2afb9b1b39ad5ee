//! Tests the compaction thread on a real store, with and without free space.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::*;
use crate::fjall::FjallOptions;
use crate::fjall::rows::open_rows;
use std::path::Path;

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
