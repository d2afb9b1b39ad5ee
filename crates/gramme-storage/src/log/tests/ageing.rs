//! Tests the log on an ageing disk: damaged bytes, unreadable sectors and failed syncs.

use super::*;
use crate::engine::LOSS_ROW;
use std::collections::BTreeSet;

/// Writes, compacts and crashes at random on an ageing disk. Returns how many segments were compacted, and how many rows were lost.
fn ageing_run(seed: u64) -> (u32, usize) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut log = BrittleLog::create();
    let (mut rows, mut lost, mut compacted, mut all_lost) = (Rows::new(), BTreeSet::new(), 0, 0);
    for step in 0..200 {
        let batch = random_batch(&mut random);
        log.append(&[&batch]);
        log.sync();
        apply(&mut rows, &batch);
        batch.changes.iter().for_each(|change| _ = lost.remove(change.key()));
        compacted += u32::from(log.compact());
        if random.u8(0..10) == 0 && !rows.is_empty() {
            let key = rows.keys().nth(random.usize(0..rows.len())).expect("a row");
            match random.u8(0..3) {
                0 => log.lose_sector(key),
                kind => log.flip(key, kind == 1),
            }
            let found = log.damaged();
            all_lost += found.difference(&lost).count();
            lost.extend(found);
        }
        if random.u8(0..20) == 0 {
            log.crash(|| random.bool());
            let found = log.rows();
            let is_right = |(key, value): (&Bytes, &Bytes)| rows.get(key) == Some(value);
            assert!(found.iter().all(is_right), "seed {seed}, step {step}: an old value, or a removed row");
            let missing = rows.keys().filter(|key| !found.contains_key(*key));
            assert!(
                missing.into_iter().all(|key| lost.contains(key)),
                "seed {seed}, step {step}: a sound row"
            );
            assert!(log.damaged().is_subset(&lost), "seed {seed}, step {step}");
        }
    }
    (compacted, all_lost)
}

/// Damage that compaction finds must neither stop the store nor keep it from reopening.
#[test]
fn damage_costs_the_rows_that_it_hits_also_when_their_segment_is_cleaned() {
    let results: Vec<_> = (0..60).map(ageing_run).collect();
    let (compacted, lost) = results.iter().fold((0, 0), |all, result| (all.0 + result.0, all.1 + result.1));
    assert!(compacted > 60 && lost > 60, "{compacted} segments were cleaned, and {lost} rows lost");
}

/// Garbles keys that hint files may lack. Returns how many rows were lost.
fn garbled_keys_run(seed: u64) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut log = BrittleLog::create();
    let (mut rows, mut garbled, mut lost) = (Rows::new(), BTreeSet::new(), 0);
    for step in 0..200 {
        let batch = random_batch(&mut random);
        log.append(&[&batch]);
        log.sync();
        apply(&mut rows, &batch);
        batch.changes.iter().for_each(|change| _ = garbled.remove(change.key()));
        if random.u8(0..4) == 0 {
            log.compact();
        }
        if random.u8(0..10) == 0 && !rows.is_empty() {
            let (key, value) = rows.iter().nth(random.usize(0..rows.len())).expect("a row");
            if !value.is_empty() && !garbled.contains(key) && log.garble_key(key) {
                garbled.insert(key.clone());
            }
        }
        if random.u8(0..20) == 0 {
            log.crash(|| random.bool());
            let mut found = log.rows();
            let loss_report = found.remove(&LOSS_ROW[..]);
            let keys: BTreeSet<&Bytes> = rows.keys().chain(found.keys()).collect();
            let wrong: Vec<&Bytes> =
                keys.into_iter().filter(|key| rows.get(*key) != found.get(*key)).collect();
            assert!(wrong.iter().all(|key| garbled.contains(*key)), "seed {seed}, step {step}: {wrong:?}");
            assert!(wrong.is_empty() || loss_report.is_some(), "seed {seed}, step {step}: nobody was told");
            lost += wrong.len();
            (rows, garbled) = (found, BTreeSet::new());
        }
    }
    lost
}

/// The log must still open at the next start.
#[test]
fn a_garbled_key_costs_its_row_at_most_and_the_store_tells() {
    let lost: usize = (0..100).map(garbled_keys_run).sum();
    assert!(lost > 20, "only {lost} rows were lost");
}

fn set(writer: &mut Writer<Brittle>, row: u8) -> Result<(), NotAppended> {
    let mut batch = Batch::new();
    batch.set(vec![0, 1, row], vec![row; 200]);
    writer.append(&[&batch])?;
    writer.sync().map_err(NotAppended::Fault)
}

/// After a failed sync the group is in the page cache but not on disk. Unless it is rewritten, a power failure leaves a hole in the log.
#[test]
fn what_is_written_after_a_failed_sync_survives_a_power_cut() {
    for before in 0..30 {
        let disk = Brittle::default();
        let (_, mut writer) = open_on(&disk);
        (0..before).for_each(|row| set(&mut writer, row).unwrap());
        disk.fails.store(true, Relaxed);
        assert!(set(&mut writer, 100).is_err());
        let (_, mut writer) = open_on(&disk);
        set(&mut writer, 101).unwrap();
        disk.crash(|| false);
        let (shared, _) = open_on(&disk);
        for row in (0..before).chain([101]) {
            assert_eq!(shared.get(&[0, 1, row]).unwrap().as_deref(), Some(&[row; 200][..]), "{before}");
        }
    }
}

/// After a failed sync the file looks like a spare in the page cache, but on disk it is still the old segment.
#[test]
fn a_segment_does_not_come_back_after_a_failed_sync() {
    let disk = Brittle::default();
    let compact = |shared: &Shared<Brittle>, writer: &mut Writer<Brittle>| {
        let segment = shared.segments.oldest().expect("the first segment");
        assert!(shared.queue_live_records(&segment).unwrap());
        writer.maintain(|| true).unwrap();
        shared.retire(&segment)
    };
    let (shared, mut writer) = open_on(&disk);
    (0..60).for_each(|row| set(&mut writer, row).unwrap());
    // Move the records first, so that the failing sync is not the writer's.
    assert!(shared.queue_live_records(&shared.segments.oldest().expect("the first segment")).unwrap());
    writer.maintain(|| true).unwrap();
    disk.fails.store(true, Relaxed);
    assert!(compact(&shared, &mut writer).is_err());
    let (shared, mut writer) = open_on(&disk);
    assert!(compact(&shared, &mut writer).unwrap());
    disk.crash(|| false);
    let (shared, _) = open_on(&disk);
    assert!((0..60).all(|row| shared.get(&[0, 1, row]).unwrap().is_some()));
}

/// A spare file with a damaged header must not prevent the start.
#[test]
fn a_log_opens_without_the_headers_of_a_segment_and_of_the_spare_files() {
    let disk = Brittle::default();
    let (shared, mut writer) = open_on(&disk);
    (0..60).for_each(|row| set(&mut writer, row).unwrap());
    shared.create_spares();
    shared.write_hints(true);
    let spares: Vec<String> = shared.segments.spares().iter().map(|spare| spare.name.clone()).collect();
    assert!(!spares.is_empty());
    for number in 1..=shared.segments.newest().expect("the last segment") {
        let name = shared.segments.get(number).expect("a segment").name.clone();
        let before = disk.files().clone();
        for name in spares.iter().chain([&name]) {
            let mut files = disk.files();
            let state = files.get_mut(name).expect("a file");
            state.visible[9] ^= 1;
            state.durable[9] ^= 1;
        }
        for _ in 0..2 {
            let (shared, _) = open_on(&disk);
            assert!((0..60).all(|row| shared.get(&[0, 1, row]).unwrap().is_some()), "{name}");
        }
        *disk.files() = before;
    }
}

/// A hint file with a forged checksum must not make a read allocate as much memory as the file claims.
#[test]
fn a_hint_file_that_claims_too_much_is_not_believed() {
    let disk = Brittle::default();
    let (shared, mut writer) = open_on(&disk);
    set(&mut writer, 1).unwrap();
    shared.write_hints(true);
    let name = "00000001.hint".to_owned();
    let intact = disk.files()[&name].visible.clone();
    let body = intact.len() - 8;
    for at in 16..body {
        let mut forged = intact.clone();
        forged[at] ^= 0x40;
        let sum = xxhash_rust::xxh3::xxh3_64(&forged[..body]);
        forged[body..].copy_from_slice(&sum.to_le_bytes());
        disk.save(&name, &forged).unwrap();
        if let Ok((shared, _)) = open(disk.clone(), 0, SIZES) {
            for (_, place) in shared.index.keys_in_segment(1) {
                assert!(u64::from(place.at) + u64::from(place.len) <= 2048, "byte {at}");
            }
        }
    }
}

/// Old values remain after the last group. One that consists of group heads must not make the next start take minutes.
#[test]
fn a_value_that_looks_like_groups_does_not_hold_up_a_start() {
    let (segment_len, claimed) = (4u64 << 20, 2u32 << 20);
    let disk = Brittle::default();
    let sizes = Sizes { min: segment_len, max: segment_len, dead_min: 0 };
    let (shared, mut writer) = open(disk.clone(), 0, sizes).unwrap_or_else(|refusal| panic!("{refusal:?}"));
    set(&mut writer, 1).unwrap();
    let segment = shared.segments.oldest().expect("the only segment");
    for later in [1, u64::MAX / 2] {
        let number = segment.synced().next + later;
        let head = [&claimed.to_le_bytes()[..], b"GRPS", &number.to_le_bytes(), &[7; 8]].concat();
        disk::DiskFile::write_at(&segment.file, &head.repeat(20_000), 4096).unwrap();
        disk.read_bytes.store(0, Relaxed);
        assert!(open(disk.clone(), 0, sizes).is_ok());
        let read = disk.read_bytes.load(Relaxed);
        assert!(read < 8 * segment_len, "{read} bytes were read");
    }
}

/// The first groups of a log, and a hint file, as an early release wrote them.
#[test]
fn the_golden_files_of_version_1_are_read() {
    let disk = Brittle::default();
    disk.save("00000001.log", include_bytes!("../../../tests/golden/log-1")).unwrap();
    let (shared, _) = open_on(&disk);
    let keys = shared.index.keys();
    assert_eq!(keys.len(), 10);
    assert!(keys.iter().all(|key| shared.get(key.as_slice()).unwrap().is_some()));
    disk.save("00000002.hint", include_bytes!("../../../tests/golden/hint-1")).unwrap();
    let (_, hints) = hint::read_any(&disk, "00000002.log", 1_048_914).expect("a hint file");
    let lens: Vec<_> = hints.records().map(|hinted| hinted.len).collect();
    assert_eq!((lens, hints.end.next), (vec![Some(1_048_709), Some(41)], 557));
}
