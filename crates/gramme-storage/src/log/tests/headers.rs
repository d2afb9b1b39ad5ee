//! Tests files that have neither a header nor a hint file. None may be removed as a spare file if it could be a segment.

use super::*;
use crate::engine::LOSS_ROW;
use crate::log::format::HEADER_BYTES;

/// Returns a log with one group for each of these value lengths. A segment has room for 2,008 bytes.
fn log_with(value_lens: &[usize]) -> Brittle {
    let disk = Brittle::default();
    let (_, mut writer) = open_on(&disk);
    for (key, len) in (0..).zip(value_lens) {
        let mut batch = Batch::new();
        batch.set(vec![0, 1, key], vec![key; *len]);
        writer.append(&[&batch]).expect("the disk has room");
        writer.sync().expect("the disk does not fail");
    }
    disk
}

fn damage(disk: &Brittle, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = disk.files()[name].visible.clone();
    change(&mut bytes);
    disk.save(name, &bytes).expect("the disk has room");
}

fn assert_refused_and_unchanged(disk: &Brittle, name: &str) {
    let contents = || Vec::from_iter(disk.files().values().map(|state| state.visible.clone()));
    let before = contents();
    let refusal = open(disk.clone(), 0, SIZES).err();
    assert_eq!(format!("{refusal:?}"), format!("Some(Damaged(\"{name} has no header\"))"));
    assert!(disk.open(name).is_ok() && contents() == before, "the files are as they were");
}

/// Its second group did not count, because it ended beyond the file. So the first passed for a torn write, and the file was removed.
#[test]
fn a_truncated_segment_without_a_header_is_not_taken_for_a_spare_file() {
    let disk = log_with(&[1200, 1000, 500]);
    damage(&disk, "00000002.log", |bytes| {
        bytes.truncate(HEADER_BYTES + 1300);
        bytes[..HEADER_BYTES].fill(0xee);
    });
    assert_refused_and_unchanged(&disk, "00000002.log");
}

/// The number of the remaining group was too high for its position.
#[test]
fn a_segment_that_is_cut_up_to_its_last_group_is_not_taken_for_a_spare_file() {
    let disk = log_with(&[1500, 600, 100, 100, 100]);
    let last_head = disk.files()["00000002.log"].visible.windows(4).rposition(|bytes| bytes == b"GRPS");
    damage(&disk, "00000002.log", |bytes| drop(bytes.drain(16..last_head.unwrap() - 4)));
    assert_refused_and_unchanged(&disk, "00000002.log");
}

#[test]
fn a_segment_with_one_group_and_no_header_is_not_taken_for_a_spare_file() {
    let disk = log_with(&[1200, 1000]);
    damage(&disk, "00000002.log", |bytes| bytes[..HEADER_BYTES].fill(0xee));
    assert_refused_and_unchanged(&disk, "00000002.log");
}

#[test]
fn a_segment_whose_first_sector_is_zeroed_is_not_taken_for_an_unfinished_file() {
    for (value_lens, name) in [(&[1200, 1000, 500][..], "00000002.log"), (&[1000, 500], "00000001.log")] {
        let disk = log_with(value_lens);
        damage(&disk, name, |bytes| bytes[..512].fill(0));
        assert_refused_and_unchanged(&disk, name);
    }
}

#[test]
fn a_file_whose_creation_was_interrupted_is_removed() {
    for value_lens in [&[][..], &[1200, 1000]] {
        let disk = if value_lens.is_empty() { Brittle::default() } else { log_with(value_lens) };
        disk.save("00000009.log", &[0; 2048]).unwrap();
        let (shared, _) = open_on(&disk);
        assert_eq!(shared.index.keys().len(), value_lens.len(), "all rows, and no loss row");
        assert!(disk.open("00000009.log").is_err());
    }
}

/// It looks like the spare file that compaction has freed last, so the log opens.
#[test]
fn the_loss_of_the_oldest_segment_is_reported() {
    for byte in [0, 0xee] {
        let disk = log_with(&[1200, 500, 1000]);
        damage(&disk, "00000001.log", |bytes| bytes[..512].fill(byte));
        for _ in 0..2 {
            let (shared, _) = open_on(&disk);
            assert!(shared.get(&[0, 1, 2]).unwrap().is_some());
            assert!(shared.get(&LOSS_ROW).unwrap().is_some());
            assert!(disk.open("00000001.log").is_err());
        }
    }
}

/// Otherwise the next start would know nothing of the loss.
#[test]
fn on_a_full_disk_the_oldest_segment_stays_until_its_loss_is_stored() {
    let disk = log_with(&[1200, 500, 1000]);
    damage(&disk, "00000001.log", |bytes| bytes[..512].fill(0xee));
    disk.copies_on_write.store(true, Relaxed);
    for (size, stays) in [(1, true), (1, true), (0, false), (0, false)] {
        disk.size.store(size, Relaxed);
        let (shared, _) = open_on(&disk);
        assert!(shared.get(&LOSS_ROW).unwrap().is_some());
        assert_eq!(disk.open("00000001.log").is_ok(), stays);
    }
}
