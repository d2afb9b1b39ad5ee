//! Converts a store from one engine to the other and back, and checks that it keeps every row.
#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use bytes::Bytes;
use gramme_storage::convert::{ConvertError, Converted, convert};
use gramme_storage::directory::Kind;
use gramme_storage::fjall::FjallOptions;
use gramme_storage::log::LogOptions;
use gramme_storage::{AnyEngine, Batch, DiskEngine, NODE_ROWS, Scan};
use std::path::Path;

fn open(path: &Path, kind: Kind) -> Box<dyn AnyEngine> {
    match kind {
        Kind::Fjall => Box::new(
            DiskEngine::open_fjall(FjallOptions { reserve_bytes: 0, ..FjallOptions::new(path) }).unwrap(),
        ),
        Kind::Log => {
            Box::new(DiskEngine::open_log(LogOptions { reserve_bytes: 0, ..LogOptions::new(path) }).unwrap())
        }
    }
}

async fn rows(engine: &dyn AnyEngine) -> Vec<(Bytes, Bytes)> {
    let mut rows = Vec::new();
    for partition in [0, 1, 700, NODE_ROWS] {
        let prefix = Bytes::copy_from_slice(&partition.to_be_bytes());
        let scan = Scan { prefix, after: None, rows_max: usize::MAX, bytes_max: usize::MAX };
        rows.extend(engine.scan(scan).await.unwrap().rows);
    }
    rows
}

/// Creates a directory tree whose paths are too long to traverse, even for root. It stands in for `lost+found`, which only root can read.
fn make_unreadable(path: &Path) {
    let (first, second) = (path.join("lost+found"), path.join("rest"));
    let name = "d".repeat(250);
    for top in [&first, &second] {
        std::fs::create_dir_all((0..12).fold(top.clone(), |path, _| path.join(&name))).unwrap();
    }
    std::fs::rename(second, (0..12).fold(first, |path, _| path.join(&name)).join("rest")).unwrap();
}

/// A store at the root of its own file system is next to `lost+found`, which belongs to root.
#[test]
fn a_store_opens_beside_a_directory_that_it_must_not_read() {
    let dir = tempfile::tempdir().unwrap();
    make_unreadable(dir.path());
    open(dir.path(), Kind::Fjall);
}

#[tokio::test]
async fn a_store_keeps_every_row_when_its_engine_changes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    assert!(matches!(convert(path, Kind::Log, |_, _| None, |_| ()).await, Err(ConvertError::Missing)));
    make_unreadable(path);
    let written = {
        let engine = open(path, Kind::Fjall);
        for partition in [0u16, 1, 700, NODE_ROWS] {
            let mut batch = Batch::new();
            for row in 0..2500u32 {
                let key = [&partition.to_be_bytes()[..], &row.to_be_bytes()].concat();
                batch.set(key, vec![row as u8; row as usize % 700]);
            }
            engine.commit(batch).await.unwrap();
        }
        let mut removal = Batch::new();
        removal.remove(vec![0, 1, 0, 0, 0, 7]);
        engine.commit(removal).await.unwrap();
        rows(&*engine).await
    };
    assert_eq!(written.len(), 9999);
    // The leftovers of an interrupted conversion.
    std::fs::create_dir_all(path.join("new/log")).unwrap();
    std::fs::create_dir_all(path.join("log")).unwrap();
    std::fs::write(path.join("log/00000001.log"), b"half").unwrap();
    for kind in [Kind::Log, Kind::Fjall, Kind::Log] {
        let mut last = 0;
        let converted = convert(path, kind, |_, _| None, |rows| last = rows).await.unwrap();
        assert_eq!(converted, Converted { rows: 9999, damaged: 0 });
        assert_eq!((last, Kind::detect(path)), (9999, Some(kind)));
        assert!(matches!(convert(path, kind, |_, _| None, |_| ()).await, Err(ConvertError::Same(_))));
        assert!(rows(&*open(path, kind)).await == written, "{kind}");
    }
    assert!(!path.join("fjall").exists() && !path.join("new").exists());
}

/// One damaged row must not prevent the conversion of all others.
#[tokio::test]
async fn a_damaged_row_is_still_damaged_in_the_other_engine_and_all_others_are_right() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path();
    let key = |row: u8| vec![0, 7, b'k', row];
    {
        let engine = open(path, Kind::Log);
        for row in 0..50u8 {
            let mut batch = Batch::new();
            batch.set(key(row), vec![row; 300]);
            engine.commit(batch).await.unwrap();
        }
    }
    let file = path.join("log/00000001.log");
    let mut bytes = std::fs::read(&file).unwrap();
    let value_of = |row: u8| bytes.windows(300).position(|at| at == [row; 300]).unwrap();
    let (value, key_before) = (value_of(20) + 100, value_of(30) - 1);
    bytes[value] ^= 1;
    bytes[key_before] ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let converted = convert(path, Kind::Fjall, |_, _| None, |_| ()).await.unwrap();
    assert_eq!(converted, Converted { rows: 50, damaged: 1 });
    let engine = open(path, Kind::Fjall);
    for row in 0..50u8 {
        let value = if row == 20 { vec![] } else { vec![row; 300] };
        assert_eq!(engine.get(&key(row)).await.unwrap().unwrap()[..], value, "row {row}");
    }
}
