//! Tests compaction that takes segments from the middle of the log.

use super::*;
use crate::log::manifest::{self, COPIES};

fn commit(log: &mut BrittleLog, row: [u8; 2], value: Option<u8>) {
    let (mut batch, key) = (Batch::new(), vec![0, row[0], row[1]]);
    match value {
        Some(byte) => batch.set(key, vec![byte; 200]),
        None => batch.remove(key),
    }
    log.append(&[&batch]);
    log.sync();
    log.compact();
}

fn overwrite_hot_rows(log: &mut BrittleLog, times: usize) {
    (0..times).for_each(|n| commit(log, [2, (n % 3) as u8], Some(n as u8)));
}

/// Returns a log whose oldest segments hold 100 rows that never change, one of which is removed, and which has gaps after them.
fn log_with_gaps() -> BrittleLog {
    let mut log = BrittleLog::create();
    (0..100).for_each(|n| commit(&mut log, [1, n], Some(n)));
    overwrite_hot_rows(&mut log, 50);
    commit(&mut log, [1, 0], None);
    overwrite_hot_rows(&mut log, 500);
    log
}

fn numbers(log: &BrittleLog) -> Vec<u32> {
    log.shared.segments.all().iter().map(|segment| segment.number).collect()
}

/// Ten hot keys once made a node write five times as much as its clients.
#[test]
fn rows_that_never_change_are_not_copied_and_a_removed_one_stays_away() {
    let mut log = log_with_gaps();
    let (rows, numbers) = (log.rows(), numbers(&log));
    assert!(
        numbers.starts_with(&[1, 2, 3]) && numbers.len() < 16 && numbers.last() > Some(&30),
        "{numbers:?}"
    );
    assert_eq!(log.shared.index.get(&[0, 1, 1]).map(|place| place.segment), Some(1));
    log.crash(|| false);
    assert!(log.rows() == rows && rows.len() == 102);
}

#[test]
fn removal_records_do_not_pile_up_behind_cold_rows() {
    let mut log = log_with_gaps();
    for n in 0..8000u16 {
        let row = [3 + (n >> 8) as u8, n as u8];
        commit(&mut log, row, Some(1));
        commit(&mut log, row, None);
    }
    let (live, dead) = log.shared.segments.bytes();
    assert!(dead < 2 * live, "{live} bytes are live, and {dead} dead");
}

#[test]
fn either_copy_of_the_manifest_explains_the_gaps() {
    let log = log_with_gaps();
    let (rows, intact) = (log.rows(), log.disk.files().clone());
    for lost in [&COPIES[..1], &COPIES[1..], &COPIES[..]] {
        *log.disk.files() = intact.clone();
        lost.iter().for_each(|name| log.disk.save(name, b"garbage").unwrap());
        match open(log.disk.clone(), 0, SIZES) {
            Ok((shared, _)) => assert!(lost.len() == 1 && shared.index.keys().len() == rows.len()),
            Err(refusal) => assert!(lost.len() == 2 && matches!(refusal, Refusal::Damaged(_))),
        }
    }
}

#[test]
fn beside_gaps_a_missing_segment_is_noticed_and_a_lost_header_is_restored() {
    let log = log_with_gaps();
    log.shared.write_hints(true);
    let (rows, intact, segments) = (log.rows(), log.disk.files().clone(), log.shared.segments.all());
    for segment in &segments[1..segments.len() - 1] {
        *log.disk.files() = intact.clone();
        log.disk.files().get_mut(&segment.name).unwrap().visible[..40].fill(7);
        let (shared, _) = open_on(&log.disk);
        assert!(rows.iter().all(|(key, value)| shared.get(key).unwrap().as_ref() == Some(value)));
        log.disk.files().remove(&segment.name);
        assert!(matches!(open(log.disk.clone(), 0, SIZES), Err(Refusal::Damaged(_))), "{}", segment.number);
    }
}

/// Otherwise a power failure would lose the new value and the acknowledged one before it.
#[test]
fn a_segment_stays_until_the_writes_that_have_emptied_it_are_durable() {
    let disk = Brittle::default();
    let (shared, mut writer) = open_on(&disk);
    let write = |writer: &mut Writer<Brittle>, byte: u8| {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, 1], vec![byte; 1500]);
        writer.append(&[&batch]).unwrap();
    };
    write(&mut writer, 1);
    writer.sync().unwrap();
    write(&mut writer, 2);
    let emptied = shared.segments.oldest().unwrap();
    assert!(shared.queue_live_records(&emptied).unwrap() && shared.moves.is_empty());
    let is_retired = shared.retire(&emptied).unwrap();
    disk.crash(|| false);
    assert_eq!((is_retired, open_on(&disk).0.get(&[0, 1, 1]).unwrap()), (false, Some(vec![1; 1500].into())));
}

#[test]
fn the_golden_manifest_is_read() {
    let disk = Brittle::default();
    disk.save(COPIES[0], include_bytes!("../../../tests/golden/manifest-1")).unwrap();
    let listed = manifest::read(&disk)
        .into_values()
        .map(|listed| (listed.header.number, listed.next_group, listed.next_segment));
    assert_eq!(Vec::from_iter(listed), [(1, 130, 3), (3, 170, 4)]);
}
