//! Tests salvaging damaged groups in segments that have no hint file.

use super::*;
use crate::engine::LOSS_ROW;
use crate::log::brittle::BrittleFile;
use crate::log::disk::DiskFile;
use crate::log::format::{GROUP_BYTES, RECORD_BYTES, write_record};
use crate::log::segments::FIRST_GROUP_AT;

fn row(key: u8, value: &[u8]) -> Change {
    Change::Set(Bytes::copy_from_slice(&[0, 1, key]), Bytes::copy_from_slice(value))
}

/// Returns a log with a group of these rows, and one more group.
fn log_of(rows: &[Change]) -> Brittle {
    let disk = Brittle::default();
    let (_, mut writer) = open_on(&disk);
    writer.append(&[&Batch { changes: rows.to_vec() }]).unwrap();
    writer.sync().unwrap();
    writer.append(&[&Batch { changes: vec![row(200, b"last")] }]).unwrap();
    writer.sync().unwrap();
    disk
}

/// Changes bytes of the first segment.
fn change(disk: &Brittle, change: impl FnOnce(&mut [u8])) {
    let file: BrittleFile = disk.open("00000001.log").unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    change(&mut bytes);
    file.write_at(&bytes, 0).unwrap();
    file.sync().unwrap();
}

fn keys(shared: &Shared<Brittle>) -> Vec<Vec<u8>> {
    shared.index.keys().iter().map(|key| key.as_slice().to_vec()).collect()
}

/// The log must open even if a key is damaged that is in no hint file.
#[test]
fn a_changed_byte_costs_at_most_the_value_that_it_hits() {
    let disk = Brittle::default();
    let (_, mut writer) = open_on(&disk);
    for at in 0..10u8 {
        writer.append(&[&Batch { changes: vec![row(at, &[at; 50])] }]).unwrap();
        writer.sync().unwrap();
    }
    let intact = disk.files().clone();
    let (mut damaged, mut cut) = (0, 0);
    for at in 0..1000 {
        *disk.files() = intact.clone();
        change(&disk, |bytes| bytes[at] ^= 0x11);
        let (shared, _) = open_on(&disk);
        assert_eq!(shared.get(&LOSS_ROW), Ok(None), "byte {at}");
        for key in 0..10u8 {
            match shared.get(&[0, 1, key]) {
                Ok(Some(value)) => assert_eq!(value[..], [key; 50], "byte {at}"),
                Err(EngineError::Corrupt(_)) => damaged += 1,
                // Rot in the last group looks like a torn write.
                Ok(None) if key == 9 => cut += 1,
                other => panic!("byte {at}, row {key}: {other:?}"),
            }
        }
    }
    assert_eq!((damaged, cut), (9 * 54, 91), "values with their checksums, and the last group");
}

#[test]
fn a_lost_key_costs_its_row_alone_and_the_store_tells() {
    let disk = log_of(&[row(1, b"one"), row(2, b"two"), row(3, b"three")]);
    let second = FIRST_GROUP_AT as usize + GROUP_BYTES + RECORD_BYTES + 3 + 3;
    change(&disk, |bytes| bytes[second + RECORD_BYTES..][..3].fill(0xee));
    let mut reports = Vec::new();
    for _ in 0..3 {
        let (shared, _) = open_on(&disk);
        assert_eq!(keys(&shared), [&[0, 1, 1][..], &[0, 1, 3], &[0, 1, 200], &LOSS_ROW]);
        reports.push(shared.get(&LOSS_ROW).unwrap().expect("the store tells"));
    }
    assert!(reports[1..].iter().all(|again| *again == reports[0]), "one loss is told as one");
}

/// A client may store a value that consists of records. Damage must never turn them into rows.
#[test]
fn a_value_never_becomes_rows() {
    let mut forged = Vec::new();
    (0..100).for_each(|_| write_record(&mut forged, &row(66, b"")));
    let rows = [row(1, b"one"), Change::Remove(Bytes::from_static(&[0, 1, 9])), row(2, b""), row(3, &forged)];
    let disk = log_of(&rows);
    let intact = disk.files().clone();
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..20_000 {
        *disk.files() = intact.clone();
        let at = FIRST_GROUP_AT as usize + random.usize(0..120);
        let len = random.usize(1..12);
        change(&disk, |bytes| bytes[at..at + len].iter_mut().for_each(|byte| *byte = random.u8(..)));
        let (shared, _) = open_on(&disk);
        let known = |key: &Vec<u8>| matches!(key[..], [0, 1, 1 | 2 | 3 | 200] | [0xff, 0xff, 4]);
        assert!(keys(&shared).iter().all(known), "round {round}: {:?}", keys(&shared));
    }
}

/// Segment files are recycled, and early releases left the old bytes right after the last group.
#[test]
fn old_records_behind_the_last_group_of_a_segment_do_not_come_back() {
    let disk = Brittle::default();
    let (shared, mut writer) = open_on(&disk);
    for at in 0..20u8 {
        writer.append(&[&Batch { changes: vec![row(at, &[at; 200])] }]).unwrap();
        writer.sync().unwrap();
    }
    let end = shared.segments.get(1).expect("the first segment").synced().at as usize;
    let mut old = Vec::new();
    write_record(&mut old, &row(66, b"old"));
    change(&disk, |bytes| bytes[end..end + old.len()].copy_from_slice(&old));
    let intact = disk.files().clone();
    for at in end - GROUP_BYTES - RECORD_BYTES - 203..end {
        *disk.files() = intact.clone();
        change(&disk, |bytes| bytes[at] ^= 0x11);
        let (shared, _) = open_on(&disk);
        let found = keys(&shared);
        assert_eq!(found.len(), 20, "byte {at}: {found:?}");
        assert!(!found.contains(&vec![0, 1, 66]), "byte {at}");
    }
}

/// If the disk has no space for the loss row, the next start must still find the loss.
#[test]
fn on_a_full_disk_a_loss_is_told_until_there_is_room() {
    let disk = log_of(&[row(1, b"one"), row(2, b"two")]);
    change(&disk, |bytes| bytes[FIRST_GROUP_AT as usize + GROUP_BYTES + RECORD_BYTES..][..3].fill(0xee));
    disk.copies_on_write.store(true, Relaxed);
    disk.size.store(1, Relaxed);
    for _ in 0..2 {
        let (shared, _) = open_on(&disk);
        assert!(shared.get(&LOSS_ROW).unwrap().is_some());
        disk.size.store(0, Relaxed);
        shared.write_hints(true);
        disk.size.store(1, Relaxed);
    }
    disk.size.store(0, Relaxed);
    let (shared, _) = open_on(&disk);
    shared.write_hints(true);
    let (shared, _) = open_on(&disk);
    assert!(shared.get(&LOSS_ROW).unwrap().is_some(), "it is on the disk");
}
