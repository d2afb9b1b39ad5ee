//! Tests how both engines on disk compress values and store outlines.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use bytes::Bytes;
use gramme_storage::convert::convert;
use gramme_storage::directory::Kind;
use gramme_storage::fjall::FjallOptions;
use gramme_storage::log::LogOptions;
use gramme_storage::{Batch, DiskEngine, Engine, EngineError, Scan, conformance};
use std::path::Path;

fn outliner(_: &[u8], value: &Bytes) -> Option<Vec<u8>> {
    Some(value[..4].to_vec())
}

fn open(path: &Path, kind: Kind) -> DiskEngine {
    match kind {
        Kind::Log => DiskEngine::open_log(LogOptions { reserve_bytes: 0, outliner, ..LogOptions::new(path) }),
        Kind::Fjall => {
            DiskEngine::open_fjall(FjallOptions { reserve_bytes: 0, outliner, ..FjallOptions::new(path) })
        }
    }
    .unwrap()
}

fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(len as u64).fill(&mut bytes);
    bytes.into()
}

async fn set(engine: &DiskEngine, row: u8, value: &Bytes) {
    let mut batch = Batch::new();
    batch.set(vec![0, 1, row], value.clone());
    engine.commit(batch).await.unwrap();
}

fn scan(bytes_max: usize) -> Scan {
    Scan { prefix: Bytes::from_static(&[0, 1]), after: None, rows_max: 100, bytes_max }
}

async fn lengths(engine: &DiskEngine) -> [Vec<usize>; 2] {
    let pages = [engine.scan(scan(1 << 30)).await, engine.scan_outlines(scan(1 << 30)).await];
    pages.map(|page| page.unwrap().rows.iter().map(|(_, value)| value.len()).collect())
}

fn version(path: &Path) -> u8 {
    std::fs::read(path.join("FORMAT")).unwrap()[11]
}

#[tokio::test]
async fn engines_with_outlines_conform() {
    for kind in [Kind::Log, Kind::Fjall] {
        let (dir, count) = (tempfile::tempdir().unwrap(), std::cell::Cell::new(0));
        let fresh = async || open(&dir.path().join(count.replace(count.get() + 1).to_string()), kind);
        conformance::check_all(fresh, 1).await;
    }
}

#[tokio::test]
async fn a_bounded_read_reports_the_unpacked_size_of_a_larger_value() {
    for kind in [Kind::Log, Kind::Fjall] {
        let dir = tempfile::tempdir().unwrap();
        let engine = open(dir.path(), kind);
        set(&engine, 0, &noise(10)).await;
        let half_noise = [noise(200_000), vec![0; 200_000].into()].concat();
        for value in [noise(3000), noise(300_000), vec![7; 300_000].into(), half_noise.into()] {
            set(&engine, 1, &value).await;
            let rows = [0, 1].map(|row| Bytes::from(vec![0, 1, row]));
            for bytes_max in [100, value.len() - 1] {
                assert_eq!(
                    engine.get_within(&rows[1], bytes_max).await,
                    Err(EngineError::TooLarge(value.len()))
                );
                assert_eq!(engine.get_many(&rows, bytes_max).await, Ok(vec![Some(noise(10))]));
            }
            assert!(engine.get_within(&rows[1], value.len()).await == Ok(Some(value)));
        }
    }
}

#[tokio::test]
async fn packed_rows_survive_overwrites_a_restart_and_a_conversion() {
    for (kind, other, versions) in [(Kind::Log, Kind::Fjall, [6, 5]), (Kind::Fjall, Kind::Log, [5, 6])] {
        let dir = tempfile::tempdir().unwrap();
        let (path, text) = (dir.path(), Bytes::from("text ".repeat(20_000)));
        let engine = open(path, kind);
        set(&engine, 0, &noise(9000)).await;
        for (row, value) in
            [(1, noise(50_000)), (2, text.clone()), (3, noise(50_000)), (3, text.slice(..1000))]
        {
            set(&engine, row, &value).await;
        }
        engine.close();

        let engine = open(path, kind);
        assert_eq!(version(path), versions[0]);
        assert_eq!(lengths(&engine).await, [[9000, 50_000, 100_000, 1000], [4, 4, 4, 1000]]);
        let page = engine.scan(scan(100_000)).await.unwrap();
        assert!(
            page.more && page.rows.len() == 3,
            "a page is bounded by what it holds, not by what was stored"
        );
        engine.close();

        assert_eq!(convert(path, other, outliner, |_| ()).await.unwrap().rows, 4);
        let engine = open(path, other);
        assert_eq!(version(path), versions[1]);
        assert_eq!(lengths(&engine).await, [[9000, 50_000, 100_000, 1000], [4, 4, 4, 1000]]);
        assert_eq!(engine.get(&[0, 1, 1]).await, Ok(Some(noise(50_000))));
        assert_eq!(engine.get(&[0, 1, 2]).await, Ok(Some(text)));
    }
}

/// After FLUSHDB, the tables once stayed as large as they were.
#[tokio::test]
async fn fjall_returns_the_space_of_deleted_rows() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path(), Kind::Fjall);
    let (value, mut removals) = (noise(200_000), Batch::new());
    for row in 0..200 {
        set(&engine, row, &value).await;
    }
    (10..200).for_each(|row| removals.remove(vec![0, 1, row]));
    engine.commit(removals).await.unwrap();
    let bytes = || {
        let directories = ["fjall/keyspaces/1/tables", "fjall/bodies"].map(|name| dir.path().join(name));
        let files = directories.into_iter().flat_map(std::fs::read_dir).flatten();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>()
    };
    gramme_testing::until(|| (1..4 << 20).contains(&bytes())).unwrap();
    assert_eq!(lengths(&engine).await[0], [200_000; 10]);
}
