use super::*;
use crate::dir::tests::in_dir;
use crate::gzip::tests::noise;
use crate::keys::tests::new_identity;
use crate::manifest::Summary;
use crate::write::encode_row;
use bytes::Bytes;
use gramme_core::codec::encode_record;
use gramme_core::record::checksum;
use gramme_core::{Content, Context, Dot, Incarnation, Key, NodeId, Record, RequestId, Sibling, Stamp};
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Each value is a number followed by `filling`.
fn rows(values: &BTreeMap<u8, u8>, filling: &[u8]) -> Vec<Row> {
    let row = |(&key, &value): (&u8, &u8)| {
        let content = Content::Value(Bytes::from([&[value][..], filling].concat()));
        let sibling = Sibling {
            dot: Dot::new(Incarnation(1), 1),
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(1),
            request: RequestId(1),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        };
        (Key::new("b", &[key]).unwrap(), encode_record(&Record::new().put(&Context::blind(), sibling)))
    };
    values.iter().map(row).collect()
}

fn begin(backup_dir: &BackupDir, keys: &Keys) -> Target {
    Target::begin(backup_dir.clone(), "20260101T000000Z", ClusterId(7), 1, false, keys.clone()).unwrap()
}

/// Backs up a state, and checks that it reads back the same.
fn back_up_state(backup_dir: &BackupDir, rows: Vec<Row>, keys: &Keys) -> Part {
    let target = begin(backup_dir, keys);
    let part = target.save(0, || rows.iter().cloned().map(Ok), None).unwrap().part;
    target.backup.complete(&target.manifest(vec![part.clone()])).unwrap();
    let newest = backup_dir.newest_where(|_| true).unwrap().unwrap();
    let backup = OpenBackup::open(backup_dir.clone(), newest, keys.identity.clone()).unwrap();
    let read = PartitionRows::open(&backup, &backup.manifest.parts[0]).unwrap();
    assert!(read.map(Result::unwrap).eq(rows));
    part
}

fn back_up(states: &[BTreeMap<u8, u8>], filling: &[u8]) -> Part {
    let dir = tempfile::tempdir().unwrap();
    let parts =
        states.iter().map(|state| back_up_state(&in_dir(dir.path()), rows(state, filling), &Keys::default()));
    parts.collect::<Vec<_>>().pop().unwrap()
}

#[test]
fn a_backup_builds_only_on_one_with_the_same_recipients() {
    let dir = tempfile::tempdir().unwrap();
    let (plain, old) = (Keys::default(), Keys::new(Some(new_identity()), &[]).unwrap());
    let offline = Keys::new(Some(new_identity()), &[]).unwrap().recipients().pop_first().unwrap();
    let both = Keys::new(old.identity.clone(), &[&offline]).unwrap();
    let mut state: BTreeMap<u8, u8> = (0..20).map(|key| (key, 1)).collect();
    let steps =
        [(&plain, 0), (&old, 0), (&old, 1), (&old, 2), (&both, 0), (&both, 1), (&old, 0), (&plain, 0)];
    for (step, (keys, change_files)) in (0..).zip(steps) {
        state.insert(step, 2);
        let part = back_up_state(&in_dir(dir.path()), rows(&state, &[0; 9]), keys);
        assert_eq!(part.change_files().len(), change_files, "step {step}");
    }
}

/// Stores a backup with an uncompressed file, as in manifest format 1.
fn back_up_uncompressed(backup_dir: &BackupDir, rows: &[Row], keys: &Keys) {
    let target = begin(backup_dir, keys);
    let mut contents = encode_head(&target.head(0)).to_vec();
    let mut tally = Tally::new(&encode_head(&target.head(0)));
    for (key, record) in rows {
        tally.add(key, record);
        contents.extend_from_slice(&encode_row(key, record));
    }
    let Summary { records, bytes, checksum } = tally.summary();
    let file = Some(target.backup.write("p0000.rows", &contents).unwrap());
    let part = Part { file, records, bytes, checksum, ..Part::default() };
    target.backup.complete(&target.manifest(vec![part])).unwrap();
}

#[test]
fn compressed_changes_build_on_an_uncompressed_backup() {
    for keys in [Keys::default(), Keys::new(Some(new_identity()), &[]).unwrap()] {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        let mut state: BTreeMap<u8, u8> = (0..20).map(|key| (key, 1)).collect();
        back_up_uncompressed(&backup_dir, &rows(&state, &[0; 999]), &keys);
        for step in 1..=2 {
            state.insert(step, 2);
            let part = back_up_state(&backup_dir, rows(&state, &[0; 999]), &keys);
            assert_eq!(format_of(std::slice::from_ref(&part)), 4);
            assert_eq!((part.compressed_bytes, part.change_files().len()), (None, usize::from(step)));
            assert!(part.change_files().iter().all(|change| change.compressed_bytes.unwrap() < 500));
        }
    }
}

#[test]
fn a_file_is_not_decompressed_beyond_the_size_in_the_manifest() {
    let dir = tempfile::tempdir().unwrap();
    let (backup_dir, state) = (in_dir(dir.path()), (0..20).map(|key| (key, 1)).collect());
    let part = back_up_state(&backup_dir, rows(&state, &[0; 999]), &Keys::default());
    let backup =
        OpenBackup::open(backup_dir.clone(), backup_dir.newest_where(|_| true).unwrap().unwrap(), None)
            .unwrap();
    let refusal = Failure::from(PartitionRows::check(&backup, &Part { bytes: 5000, ..part }).unwrap_err());
    assert!(refusal.message().contains("more than the 5000 bytes"), "{refusal:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn every_backup_of_a_chain_reads_back_as_its_state(edits in prop::collection::vec(prop::collection::vec((0..12u8, 0..3u8), 0..4), 1..5)) {
        let mut state: BTreeMap<u8, u8> = (2..10).map(|key| (key, 1)).collect();
        let apply = |edits: Vec<(u8, u8)>| {
            state.extend(edits);
            state.retain(|_, value| *value > 0);
            state.clone()
        };
        back_up(&edits.into_iter().map(apply).collect::<Vec<_>>(), &[0; 9]);
    }
}

#[test]
fn files_of_several_pieces_are_written_and_read_in_full_and_as_changes() {
    let old: BTreeMap<u8, u8> = (0..8).map(|key| (key, 1)).collect();
    let new = (1..9).map(|key| (key, if key < 6 { 1 } else { 2 })).collect();
    let part = back_up(&[old, new], &noise(5 << 20));
    assert_eq!(part.change_files().iter().map(|change| change.summary.records).collect::<Vec<_>>(), [4]);
}

#[test]
fn a_chain_ends_when_it_gets_too_long_or_too_large() {
    let chain = |length, bytes| {
        let summary = Summary { records: 1, bytes, checksum: String::new() };
        let files = vec![
            ChangeFile { file: String::new(), summary: summary.clone(), compressed_bytes: None };
            length
        ];
        Part { bytes: 1000, changes: Some(Changes { files, result: summary }), ..Part::default() }
    };
    assert!(can_extend(&chain(29, 1), 1, 1000) && !can_extend(&chain(30, 1), 1, 1000));
    assert!(can_extend(&chain(9, 100), 100, 1000) && !can_extend(&chain(10, 100), 100, 1000));
    assert!(!can_extend(&chain(0, 0), 100, 400), "most keys are gone");
}
