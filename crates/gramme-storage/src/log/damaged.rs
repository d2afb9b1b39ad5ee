//! Fuzz tests with damaged files: the log opens, and later writes survive the next start. It may refuse to open only if a segment's header
//! is lost.

use super::brittle::{Brittle, BrittleLog, SIZES};
use super::disk::Disk;
use super::format::{HEADER_BYTES, Header, group_head};
use super::recover::open;
use crate::committer::Log;
use crate::engine::{Batch, LOSS_ROW};
use crate::read_pool::Tables;
use gramme_damage::Samples;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use xxhash_rust::xxh3::xxh3_64;

/// How many times recovery may read each byte, on average.
const READ_TIMES_MAX: u64 = 8;

type Files = Vec<(String, Vec<u8>)>;

/// The files of a log with several segments, some with hint files.
fn files() -> Files {
    let mut log = BrittleLog::create();
    for round in 0..60u8 {
        let mut batch = Batch::new();
        for n in 0..3 {
            batch.set(vec![0, n, round % 13 * 3 + n], vec![round; usize::from(round)]);
        }
        batch.remove(vec![0, 1, round % 40]);
        log.append(&[&batch]);
        log.sync();
        log.compact();
    }
    log.disk.files().iter().map(|(name, state)| (name.clone(), state.visible.clone())).collect()
}

fn disk_of(files: &Files) -> Brittle {
    let disk = Brittle::default();
    for (name, bytes) in files {
        disk.save(name, bytes).expect("a file is made");
    }
    disk
}

/// Opens the log and writes to it. Returns whether it opened.
fn serves(disk: &Brittle) -> bool {
    let (key, value) = (vec![0, 9, 9], vec![7; 100]);
    let bytes: usize = disk.files().values().map(|state| state.visible.len()).sum();
    let opened = open(disk.clone(), 0, SIZES);
    let read = disk.read_bytes.load(Relaxed);
    assert!(read <= READ_TIMES_MAX * bytes as u64, "{read} bytes were read to open files of {bytes}");
    let Ok((shared, mut writer)) = opened else { return false };
    for key in shared.index.keys() {
        _ = shared.get(key.as_slice());
    }
    let mut batch = Batch::new();
    batch.set(key.clone(), value.clone());
    writer.append(&[&batch]).expect("the disk has room");
    writer.sync().expect("the disk does not fail");
    let (again, _) =
        open(disk.clone(), 0, SIZES).unwrap_or_else(|refusal| panic!("it opened before: {refusal:?}"));
    assert_eq!(again.get(&key).expect("a sound row").as_deref(), Some(&value[..]));
    true
}

/// Damages the first and the last file whose name has this ending. Calls `check` with the file's name, its damaged contents, and the disk
/// if the log opened.
fn damage(files: &Files, ending: &str, reseal: fn(&mut [u8]), check: impl Fn(&str, &[u8], Option<&Brittle>)) {
    let valid: Files = files.iter().filter(|(name, _)| name.ends_with(ending)).cloned().collect();
    assert!(!valid.is_empty(), "the log has files with the ending {ending}");
    for (damaged, bytes) in [&valid[0], &valid[valid.len() - 1]] {
        let allocated = |work: &mut dyn FnMut()| allocation_counter::measure(work).bytes_max;
        Samples { reseal, allocated, ..Samples::new(std::slice::from_ref(bytes)) }.damage(|input| {
            let bytes_of = |(name, bytes): &'_ (String, Vec<u8>)| {
                if name == damaged { input.to_vec() } else { bytes.clone() }
            };
            let all: Files = files.iter().map(|file| (file.0.clone(), bytes_of(file))).collect();
            let disk = disk_of(&all);
            let opens = serves(&disk);
            check(damaged, input, opens.then_some(&disk));
            opens
        });
    }
}

#[test]
fn damaged_segments() {
    damage(&files(), ".log", |_| {}, check_opened);
}

/// Without hint files, recovery must rely on the segments alone.
#[test]
fn rows_of_sound_groups_outlive_damage_to_others() {
    let files: Files = files().into_iter().filter(|(name, _)| name.ends_with(".log")).collect();
    let (intact, _) = open(disk_of(&files), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"));
    let rows = Cell::new(0);
    damage(
        &files,
        ".log",
        |_| {},
        |name, input, opened| {
            check_opened(name, input, opened);
            let before = &files.iter().find(|file| file.0 == name).expect("the file was damaged").1;
            // Skip inputs in which the damage has duplicated or moved a group.
            let Some(disk) = opened.filter(|_| keeps_order(input, before)) else { return };
            let (shared, _) = open(disk.clone(), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"));
            for key in intact.index.keys() {
                let place = intact.index.get(key.as_slice()).expect("the key was listed");
                let segment =
                    intact.segments.get(place.segment).expect("the index names segments that exist");
                let group = || group_of(before, place.at as usize);
                if segment.name != name || contains_bytes(input, group()) {
                    let (found, wanted) = (shared.get(key.as_slice()), intact.get(key.as_slice()));
                    // A group that has slid into the header's bytes is damaged too, so its loss must be reported.
                    if found != wanted
                        && segment.name == name
                        && !contains_bytes(&input[HEADER_BYTES..], group())
                    {
                        assert!(
                            matches!(shared.get(&LOSS_ROW), Ok(Some(_))),
                            "{:?} is lost silently",
                            key.as_slice()
                        );
                        continue;
                    }
                    assert_eq!(found, wanted, "{:?} in {}", key.as_slice(), segment.name);
                    rows.set(rows.get() + 1);
                }
            }
        },
    );
    assert!(rows.get() > 10_000, "{} rows", rows.get());
}

/// The groups after such a cut used to pass for a torn write, since their numbers were too high for their position.
#[test]
fn the_last_group_outlives_a_cut_through_those_before_it() {
    let mut files: Files = files().into_iter().filter(|(name, _)| name.ends_with(".log")).collect();
    let (intact, _) = open(disk_of(&files), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"));
    let key = [0, 0, 59 % 13 * 3];
    let place = intact.index.get(&key).expect("the last batch has written it");
    let name = intact.segments.get(place.segment).expect("the index names segments that exist").name.clone();
    let position = files.iter().position(|file| file.0 == name).expect("the segment has a file");
    let whole = files[position].1.clone();
    let last_group = group_of(&whole, place.at as usize);
    for kept_bytes in [HEADER_BYTES, HEADER_BYTES + 30] {
        files[position].1 = [&whole[..kept_bytes], last_group].concat();
        let (shared, _) = open(disk_of(&files), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"));
        assert_eq!(shared.get(&key), intact.get(&key));
    }
}

/// The repair of the header overwrites the group's first byte.
#[test]
fn a_group_that_slides_into_the_header_is_reported_as_lost() {
    let mut files: Files = files().into_iter().filter(|(name, _)| name.ends_with(".log")).collect();
    let in_use =
        |file: &&mut (String, Vec<u8>)| Header::decode(&file.1).is_some_and(|header| header.number > 0);
    files.iter_mut().rfind(in_use).expect("the log has a segment").1.remove(HEADER_BYTES - 1);
    let (shared, _) = open(disk_of(&files), 0, SIZES).unwrap_or_else(|refusal| panic!("{refusal:?}"));
    assert!(matches!(shared.get(&LOSS_ROW), Ok(Some(_))));
}

fn check_opened(_: &str, input: &[u8], opened: Option<&Brittle>) {
    let has_header = Header::decode(input).or_else(|| Header::mend(input)).is_some();
    assert!(opened.is_some() || !has_header, "only a lost header prevents a start");
}

/// Whether the groups of a damaged file are in their former order, each at most once.
fn keeps_order(damaged: &[u8], before: &[u8]) -> bool {
    let heads = damaged.windows(12).filter(|head| head.starts_with(b"GRPS"));
    let former_offsets = heads.filter_map(|head| before.windows(12).position(|former| former == head));
    former_offsets.is_sorted_by(|one, next| one < next)
}

/// Returns the group that contains the record at this offset.
fn group_of(segment: &[u8], record: usize) -> &[u8] {
    let mut at = HEADER_BYTES;
    loop {
        let len = group_head(&segment[at..]).expect("a group").len;
        if record < at + len {
            return &segment[at..at + len];
        }
        at += len;
    }
}

fn contains_bytes(bytes: &[u8], piece: &[u8]) -> bool {
    bytes.windows(piece.len()).any(|window| window == piece)
}

#[test]
fn damaged_hint_files() {
    let reseal = |bytes: &mut [u8]| {
        if let Some(body) = bytes.len().checked_sub(8) {
            let sum = xxh3_64(&bytes[..body]).to_le_bytes();
            bytes[body..].copy_from_slice(&sum);
        }
    };
    damage(&files(), ".hint", reseal, |_, _, _| {});
}
