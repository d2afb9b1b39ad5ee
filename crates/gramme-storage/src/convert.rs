//! Converts a store to another engine, in place.
//!
//! The new files are written beside the old ones. Then the `FORMAT` file is replaced, which switches over atomically, and the old files are
//! removed. If the process is killed before the switch, the store is unchanged.
//!
//! A damaged row stays damaged: its value becomes `LOST`, which no node can decode. If the row were omitted, its node would treat it as
//! deleted.

use crate::directory::{Kind, OpenError, io_error, sync_directories, sync_directory, write_format};
use crate::disk_engine::DiskEngine;
use crate::engine::{Batch, Engine, EngineError, Outliner, Scan};
use crate::fjall::FjallOptions;
use crate::fjall::journal::remove_clean_mark;
use crate::log::LogOptions;
use bytes::Bytes;
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::Path;
use std::{fmt, fs};

/// Why a conversion failed. The store is unchanged.
#[derive(Debug)]
pub enum ConvertError {
    /// The directory holds no store in a known format.
    Missing,
    /// The store already uses this engine.
    Same(Kind),
    /// The old or the new store cannot be opened.
    Open(OpenError),
    /// Rows cannot be read or written.
    Rows(EngineError),
}

impl fmt::Display for ConvertError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConvertError::Missing => write!(f, "there is no store"),
            ConvertError::Same(kind) => write!(f, "this store already uses the {kind} engine"),
            ConvertError::Open(cause) => cause.fmt(f),
            ConvertError::Rows(cause) => write!(f, "{cause}; the store is unchanged"),
        }
    }
}

impl std::error::Error for ConvertError {}

impl From<OpenError> for ConvertError {
    fn from(cause: OpenError) -> ConvertError {
        ConvertError::Open(cause)
    }
}

impl From<EngineError> for ConvertError {
    fn from(cause: EngineError) -> ConvertError {
        ConvertError::Rows(cause)
    }
}

/// How many rows a store had when it was rewritten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Converted {
    pub rows: u64,
    /// The rows that cannot be read.
    pub damaged: u64,
}

/// The value of a row that cannot be read.
const LOST: &[u8] = &[];
/// Where the new store is written.
const NEW: &str = "new";
const PAGE_ROWS: usize = 1000;
const PAGE_BYTES: usize = 1 << 20;
/// How many pages are written concurrently.
const PAGES_IN_FLIGHT: usize = 8;

/// Converts the store in this directory to the engine `to`. Calls `progress` with the number of rows written so far. The disk must have
/// space for both stores.
pub async fn convert(
    path: &Path,
    to: Kind,
    outliner: Outliner,
    mut progress: impl FnMut(u64),
) -> Result<Converted, ConvertError> {
    let from = Kind::detect(path).ok_or(ConvertError::Missing)?;
    if from == to {
        return Err(ConvertError::Same(to));
    }
    let (new, database) = (path.join(NEW), path.join(to.database()));
    let old = open(path, from, outliner)?;
    // Remove the leftovers of an interrupted conversion.
    remove(&new)?;
    remove(&database)?;
    let target = open(&new, to, outliner)?;
    let copied = copy(&old, &target, &mut progress).await?;
    target.close();
    fs::rename(new.join(to.database()), &database).map_err(|e| io_error(&database, &e))?;
    if to == Kind::Fjall {
        let mark = path.join("CLEAN");
        fs::rename(new.join("CLEAN"), &mark).map_err(|e| io_error(&mark, &e))?;
    }
    sync_directories(&database)?;
    sync_directory(path)?;
    write_format(path, to).map_err(|e| io_error(path, &e))?;
    sync_directory(path)?;
    old.close();
    if from == Kind::Fjall {
        remove_clean_mark(path)?;
    }
    remove(&path.join(from.database()))?;
    remove(&new)?;
    Ok(copied)
}

fn remove(path: &Path) -> Result<(), OpenError> {
    match fs::remove_dir_all(path) {
        Err(e) if e.kind() != ErrorKind::NotFound => Err(io_error(path, &e)),
        _ => Ok(()),
    }
}

async fn copy(
    from: &DiskEngine,
    to: &DiskEngine,
    progress: &mut dyn FnMut(u64),
) -> Result<Converted, EngineError> {
    let mut copied = Converted::default();
    let mut in_flight = VecDeque::new();
    for partition in 0..=u16::MAX {
        let prefix = Bytes::copy_from_slice(&partition.to_be_bytes());
        let mut after = None;
        loop {
            let scan = Scan { prefix: prefix.clone(), after, rows_max: PAGE_ROWS, bytes_max: PAGE_BYTES };
            let page = from.scan(scan).await?;
            if page.damaged && from.kind() == Kind::Fjall {
                return Err(EngineError::Corrupt(format!(
                    "rows of partition {partition}, whose keys are unknown"
                )));
            }
            after = page.rows.last().map(|(key, _)| key).max(page.damaged_keys.last()).cloned();
            copied.rows += (page.rows.len() + page.damaged_keys.len()) as u64;
            copied.damaged += page.damaged_keys.len() as u64;
            let mut batch = Batch::new();
            page.rows.into_iter().for_each(|(key, value)| batch.set(key, value));
            page.damaged_keys.into_iter().for_each(|key| batch.set(key, LOST));
            if !batch.changes.is_empty() {
                in_flight.push_back(to.commit(batch));
                progress(copied.rows);
            }
            if in_flight.len() > PAGES_IN_FLIGHT
                && let Some(first) = in_flight.pop_front()
            {
                first.await?;
            }
            if to.is_low_on_space() {
                return Err(EngineError::Full);
            }
            if !page.more {
                break;
            }
        }
    }
    for last in in_flight {
        last.await?;
    }
    Ok(copied)
}

fn open(path: &Path, kind: Kind, outliner: Outliner) -> Result<DiskEngine, OpenError> {
    match kind {
        Kind::Fjall => DiskEngine::open_fjall(FjallOptions { outliner, ..FjallOptions::new(path) }),
        Kind::Log => DiskEngine::open_log(LogOptions { outliner, ..LogOptions::new(path) }),
    }
}
