//! Tests the compaction thread on a real store, with and without free space.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use super::*;
use crate::fjall::FjallOptions;
use crate::fjall::rows::open_rows;
use std::path::Path;

/// Returns a compactor for a store with this many level 0 tables, all with the same keys.
fn store(path: &Path, space: Space, tables: u8) -> Merger {
    let merging = Arc::new(Merging::new(space));
    let rows = open_rows(&FjallOptions::new(path), &path.join("fjall"), &merging).unwrap();
    for table in 0..tables {
        for key in 0..100u8 {
            rows.keyspace.insert([0, 1, key], [table; 500]).unwrap();
        }
        rows.keyspace.rotate_memtable_and_wait().unwrap();
    }
    Merger::new(merging, rows)
}

/// Runs `work` on a thread with the name that identifies our own compactions.
fn on_merging_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    thread::Builder::new().name(MERGING_THREAD.to_owned()).spawn(work).unwrap().join().unwrap()
}

fn files(path: &Path) -> usize {
    std::fs::read_dir(path.join("fjall/keyspaces/1/tables")).unwrap().count()
}

#[test]
fn merged_tables_are_gone_though_nobody_writes() {
    let place = tempfile::tempdir().unwrap();
    let mut merger = store(place.path(), Space::new(place.path(), 0), MERGES_FROM + 1);
    let merger = on_merging_thread(move || {
        merger.merge().unwrap();
        merger
    });
    // The committer does this each second.
    let supervisor = &merger.rows.database.supervisor;
    supervisor.snapshot_tracker.publish(supervisor.seqno.next());
    merger.rows.let_go_of_merged_tables();
    assert_eq!((merger.rows.keyspace.table_count(), files(place.path())), (1, 1));
    assert_eq!(&*merger.rows.keyspace.get([0, 1, 7]).unwrap().unwrap(), [MERGES_FROM; 500]);
}

#[test]
fn a_merge_without_room_is_dropped_and_leaves_nothing_behind() {
    let place = tempfile::tempdir().unwrap();
    let mut full = Space::new(place.path(), 0);
    full.floor_bytes = u64::MAX;
    let mut merger = store(place.path(), full, MERGES_FROM + 1);
    let tables = merger.rows.keyspace.table_count();
    let merger = on_merging_thread(move || {
        merger.merge().unwrap();
        merger
    });
    assert!(merger.merging.waits_for_room() && !merger.may_merge());
    assert!(files(place.path()) > tables, "the merge had begun a table");
    while !merger.rows.remove_leftovers(merger.leftovers.as_ref().unwrap()) {
        thread::yield_now();
    }
    assert_eq!((merger.rows.keyspace.table_count(), files(place.path())), (tables, tables));
    merger.rows.keyspace.insert("k", "v").unwrap();
    assert_eq!(&*merger.rows.keyspace.get([0, 1, 7]).unwrap().unwrap(), [MERGES_FROM; 500]);
}

#[test]
fn only_what_may_be_found_later_puts_a_merge_off() {
    let of = |error: io::Error| lack(&LsmError::Io(error));
    assert_eq!(of(ErrorKind::StorageFull.into()), Some(ErrorKind::StorageFull));
    assert_eq!(of(rustix::io::Errno::MFILE.into()), Some(ErrorKind::Other));
    assert_eq!(of(rustix::io::Errno::IO.into()), None);
    assert_eq!(of(ErrorKind::UnexpectedEof.into()), None, "a table that is cut short is damaged");
    assert_eq!(lack(&LsmError::Unrecoverable), None);
}
