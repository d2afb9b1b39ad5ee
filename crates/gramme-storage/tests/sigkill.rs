//! Repeatedly kills a writing process at random moments, on one store. Each time, every batch that was reported durable must be complete in
//! the store. Any other batches must be complete too, and form a prefix of the commit order.
//!
//! The writer is this test binary itself, started with the store's directory in its environment. It prints which batches are durable.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use bytes::Bytes;
use gramme_storage::fjall::FjallOptions;
use gramme_storage::log::LogOptions;
use gramme_storage::{AnyEngine, Batch, DiskEngine, Scan};
use std::collections::VecDeque;
use std::future::Future;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

const DIRECTORY: &str = "GRAMME_SIGKILL_DIRECTORY";
const ENGINE: &str = "GRAMME_SIGKILL_ENGINE";
const ROUNDS: u64 = 10;
/// Batches in flight in the child.
const WINDOW: usize = 24;
/// Rows per batch, each in a different partition.
const ROWS: u16 = 3;

#[test]
fn the_child_that_writes_until_it_is_killed() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let engine = open(Path::new(&directory), &std::env::var(ENGINE).unwrap());
    let mut next = block_on(count_complete_batches(&*engine));
    let mut out = std::io::stdout();
    block_on(async {
        let mut waiting = VecDeque::new();
        loop {
            while waiting.len() < WINDOW {
                waiting.push_back((next, engine.commit(numbered(next))));
                next += 1;
            }
            let Some((number, done)) = waiting.pop_front() else { return };
            done.await.unwrap();
            // If the parent has closed the pipe, it is about to kill us.
            if writeln!(out, "durable {number}").and_then(|()| out.flush()).is_err() {
                return;
            }
        }
    });
}

#[test]
fn killed_at_random_moments_a_store_keeps_every_synced_batch_and_a_prefix_of_the_rest() {
    write_and_kill_often("fjall");
}

#[test]
fn killed_at_random_moments_a_log_keeps_every_synced_batch_and_a_prefix_of_the_rest() {
    write_and_kill_often("log");
}

#[test]
fn killed_while_it_collects_garbage_a_value_log_keeps_every_synced_batch() {
    write_and_kill_often("value log");
}

fn write_and_kill_often(kind: &str) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = fastrand::Rng::with_seed(0x5eed_0000_cafe_f00d);
    let mut durable = 0;
    for round in 0..ROUNDS {
        let acks = rng.u64(..400);
        durable = durable.max(write_and_kill(dir.path(), kind, acks));

        assert!(!dir.path().join("CLEAN").exists(), "the child was killed");
        let engine = open(dir.path(), kind);
        let complete = block_on(count_complete_batches(&*engine));
        assert!(complete >= durable, "round {round}: {durable} batches were durable, {complete} are left");
        durable = complete;
    }
    assert!(durable > ROUNDS, "the children wrote hardly anything: {durable}");
}

/// Starts the child and kills it after `acks` acknowledgements. Returns how many batches were acknowledged, counted from the store's first.
fn write_and_kill(directory: &Path, kind: &str, acks: u64) -> u64 {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "the_child_that_writes_until_it_is_killed", "--nocapture"])
        .env(DIRECTORY, directory)
        .env(ENGINE, kind)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut durable = 0;
    let mut seen = 0;
    let mut is_killed = false;
    // Lines still in the pipe after the kill count too: the child printed them only after the sync.
    for line in BufReader::new(child.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        if let Some(number) = line.strip_prefix("durable ").and_then(|text| text.parse::<u64>().ok()) {
            durable = number + 1;
            seen += 1;
        }
        if seen > acks && !is_killed {
            child.kill().unwrap();
            is_killed = true;
        }
    }
    let status = child.wait().unwrap();
    assert!(is_killed && !status.success(), "the child ended by itself: {status}");
    durable
}

/// Checks that the store's batches are complete and numbered from 0 without gaps. Returns their count.
async fn count_complete_batches(engine: &dyn AnyEngine) -> u64 {
    let mut counts = Vec::new();
    for partition in 0..ROWS {
        let mut expected = 0u64;
        let mut after = None;
        loop {
            let prefix = Bytes::copy_from_slice(&partition.to_be_bytes());
            let scan = Scan { prefix, after: after.take(), rows_max: 1000, bytes_max: usize::MAX };
            let page = engine.scan(scan).await.unwrap();
            for (key, value) in &page.rows {
                assert_eq!(key[2..], expected.to_be_bytes(), "batch {expected} is missing");
                assert!(*value == value_of(expected), "batch {expected} is not whole");
                expected += 1;
            }
            after = page.rows.last().map(|(key, _)| key.clone());
            if !page.more {
                break;
            }
        }
        counts.push(expected);
    }
    assert!(counts.iter().all(|count| *count == counts[0]), "a batch is there in part: {counts:?}");
    counts[0]
}

fn numbered(number: u64) -> Batch {
    let mut batch = Batch::new();
    for partition in 0..ROWS {
        let key = [&partition.to_be_bytes()[..], &number.to_be_bytes()].concat();
        batch.set(key, value_of(number));
    }
    // Later batches overwrite this row, so that there is garbage to collect.
    batch.set([&ROWS.to_be_bytes()[..], &[number as u8 % 32]].concat(), noise(number, 20_000));
    batch
}

/// Sizes from nothing to some pages, so that groups end anywhere in the journal's buffer.
fn value_of(number: u64) -> Bytes {
    let size = (number.wrapping_mul(2_654_435_761) >> 7) % 6000;
    noise(number, size as usize)
}

fn noise(seed: u64, len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(seed).fill(&mut bytes);
    bytes.into()
}

fn open(path: &Path, kind: &str) -> Box<dyn AnyEngine> {
    if kind == "log" {
        return Box::new(
            DiskEngine::open_log(LogOptions { reserve_bytes: 0, dead_bytes_min: 0, ..LogOptions::new(path) })
                .unwrap(),
        );
    }
    let mut options = FjallOptions { memtable_bytes: 256 << 10, reserve_bytes: 0, ..FjallOptions::new(path) };
    if kind == "value log" {
        options.outliner = |_, value| Some(value[..4].to_vec());
    }
    Box::new(DiskEngine::open_fjall(options).unwrap())
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}
