//! Tests that a log on a full disk can be emptied by its users.

use super::*;

fn set(at: u32, bytes: usize) -> Batch {
    let mut batch = Batch::new();
    batch.set([&[0, 1][..], &at.to_be_bytes()].concat(), vec![1; bytes]);
    batch
}

/// Commits a batch as the committer does. Returns whether there was space.
fn commit(writer: &mut Writer<Brittle>, batch: &Batch) -> bool {
    let bytes = batch.size_bytes() + 64;
    if writer.available_bytes(bytes) < bytes {
        return false;
    }
    match writer.append(&[batch]) {
        Ok(()) => writer.sync().is_ok(),
        Err(NotAppended::NoSpace) => false,
        Err(NotAppended::Fault(fault)) => panic!("{fault:?}"),
    }
}

/// Compacts until there is nothing left to do, as the compaction thread does when there are no writes.
fn compact(shared: &Shared<Brittle>, writer: &mut Writer<Brittle>) {
    shared.create_spares();
    while let Some(segment) = shared.next_to_compact() {
        assert!(shared.queue_live_records(&segment).unwrap());
        writer.maintain(|| true).unwrap();
        assert!(shared.retire(&segment).unwrap());
        shared.create_spares();
    }
}

/// Simulates another program that takes all remaining disk space.
fn take_free_space(disk: &Brittle) {
    let other = disk.free_bytes().unwrap();
    disk.size.fetch_sub(other, Relaxed);
}

/// Fills the disk until the log is low on space, deletes all rows one by one, and writes again. Like a node, it deletes by overwriting with
/// short rows. `then` runs on the full disk before the deletes.
fn fill_and_empty(disk: &Brittle, then: impl Fn(&Brittle)) {
    disk.size.store(140_000, Relaxed);
    let opened = open(disk.clone(), 4 * SIZES.max, SIZES);
    let (shared, mut writer) = opened.unwrap_or_else(|refusal| panic!("{refusal:?}"));
    let mut rows = 0;
    shared.create_spares();
    while !writer.is_low_on_space() {
        assert!(commit(&mut writer, &set(rows, 500)), "row {rows}");
        shared.create_spares();
        rows += 1;
    }
    assert!((100..300).contains(&rows), "{rows}");
    then(disk);
    for at in 0..rows {
        assert!(commit(&mut writer, &set(at, 20)), "the deletion of row {at} of {rows}");
        compact(&shared, &mut writer);
    }
    assert!(!writer.is_low_on_space() && commit(&mut writer, &set(0, 500)), "there is room again");
    assert_eq!(shared.index.keys().len() as u32, rows);
}

/// A node deletes by overwriting a long row with a short one, so a full log must still accept those.
#[test]
fn a_full_log_can_be_emptied() {
    fill_and_empty(&Brittle::default(), |_| ());
}

/// Another program may take the reserve too. Then the log's own files are all that is left.
#[test]
fn a_full_log_can_be_emptied_without_its_reserve() {
    fill_and_empty(&Brittle::default(), take_free_space);
}

#[test]
fn a_log_that_has_used_up_its_quota_can_be_emptied() {
    let disk = Brittle::default();
    disk.has_quota.store(true, Relaxed);
    fill_and_empty(&disk, |_| ());
}

/// On btrfs and ZFS even an overwrite needs new blocks. On a full disk that must neither stop the node nor keep it from starting.
#[test]
fn a_log_opens_and_can_be_emptied_where_an_overwrite_takes_new_blocks() {
    let disk = Brittle::default();
    disk.copies_on_write.store(true, Relaxed);
    fill_and_empty(&disk, |_| ());
    take_free_space(&disk);
    let (shared, mut writer) = open_on(&disk);
    assert_eq!(shared.get(&[0, 1, 0, 0, 0, 0]), Ok(Some(vec![1; 500].into())));
    // The log gives up its spare files first.
    take_free_space(&disk);
    while commit(&mut writer, &set(0, 20)) {
        take_free_space(&disk);
    }
    assert!(!commit(&mut writer, &set(0, 20)));
    disk.size.fetch_add(10_000, Relaxed);
    assert!(commit(&mut writer, &set(0, 20)), "there is room, and the log goes on");
    let (shared, _) = open_on(&disk);
    assert_eq!(shared.get(&[0, 1, 0, 0, 0, 0]), Ok(Some(vec![1; 20].into())));
}
