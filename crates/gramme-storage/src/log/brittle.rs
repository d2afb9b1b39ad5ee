//! A log on an in-memory disk, for tests and simulators. A simulated power failure tears, drops and reorders unsynced writes. There are no
//! threads: the caller decides when the log is synced and when compaction takes a step.

use super::Shared;
use super::compact::SPARES_MAX;
use super::disk::{Append, Disk, DiskFile};
use super::format::RECORD_BYTES;
use super::index::Place;
use super::recover::open;
use super::segments::{Segment, Sizes};
use super::writer::Writer;
use crate::committer::Log;
use crate::engine::{Batch, EngineError};
use crate::read_pool::Tables;
use bytes::Bytes;
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub struct BrittleLog {
    pub(super) disk: Brittle,
    pub(super) shared: Arc<Shared<Brittle>>,
    writer: Writer<Brittle>,
    /// The segment that is being compacted.
    compacting: Option<Arc<Segment<BrittleFile>>>,
    /// The segment and offset at which the last group starts.
    last_group: (u32, u64),
}

/// Small segments, so that even a short test fills many of them.
pub(super) const SIZES: Sizes = Sizes { min: 2048, max: 8192, dead_min: 0 };

impl BrittleLog {
    pub fn create() -> BrittleLog {
        BrittleLog::open(Brittle::default())
    }

    fn open(disk: Brittle) -> BrittleLog {
        match open(disk.clone(), 0, SIZES) {
            Ok((shared, writer)) => {
                let last_group = (shared.segments.newest().unwrap_or(0), 0);
                BrittleLog { disk, shared, writer, compacting: None, last_group }
            }
            Err(refusal) => panic!("a log with no other fault than a crash was refused: {refusal:?}"),
        }
    }

    /// Appends these batches as one group. They are durable after the next [`BrittleLog::sync`].
    pub fn append(&mut self, batches: &[&Batch]) {
        let (segment, end) = self.end();
        self.writer.append(batches).expect("the disk has room");
        self.last_group = match self.end() {
            now if now == (segment, end) => self.last_group,
            (now, _) if now == segment => (segment, end),
            (now, _) => (now, 0),
        };
    }

    fn end(&self) -> (u32, u64) {
        let newest = self.shared.segments.newest().expect("a log has a segment");
        let segment = self.shared.segments.get(newest).expect("it has just been named");
        (newest, segment.used.load(Relaxed))
    }

    pub fn sync(&mut self) {
        self.writer.sync().expect("the disk does not fail");
    }

    /// Simulates a failed sync. Readers see the appended rows until the power fails, but they never reach the disk.
    pub fn fail_sync(&mut self) {
        self.disk.fails.store(true, Relaxed);
        self.writer.sync().expect_err("the disk fails");
    }

    /// Simulates a process restart without a power failure.
    pub fn restart(&mut self) {
        *self = BrittleLog::open(self.disk.clone());
    }

    /// Takes one compaction step, as the compaction thread does while the writer continues. Returns whether a segment was freed.
    pub fn compact(&mut self) -> bool {
        let mut is_done = false;
        match &self.compacting {
            None => {
                self.compacting = self.shared.next_to_compact();
                if let Some(segment) = &self.compacting {
                    assert!(
                        self.shared.queue_live_records(segment).expect("all records can be read"),
                        "the log is open"
                    );
                }
            }
            Some(segment) if self.shared.moves.is_empty() && self.writer.has_moved_all() => {
                is_done = self.shared.retire(segment).expect("the disk takes writes");
                self.compacting = self.compacting.take().filter(|_| !is_done);
            }
            Some(_) => {}
        }
        assert!(self.shared.segments.spares().len() <= SPARES_MAX, "spare files that nobody needs");
        self.shared.write_hints(false);
        is_done
    }

    /// Simulates a power failure and reopens the log. `coin` decides whether each unsynced sector survives.
    pub fn crash(&mut self, coin: impl FnMut() -> bool) {
        self.disk.crash(coin);
        *self = BrittleLog::open(self.disk.clone());
    }

    /// Simulates bit rot: flips a bit in this row's key, or at the end of its value. The log must have the row.
    pub fn flip(&mut self, key: &[u8], in_key: bool) {
        let (place, file) = self.find_old(key);
        let at = place.at as usize + if in_key { RECORD_BYTES } else { place.len as usize - 1 };
        file.with(|state| {
            state.visible[at] ^= 1;
            state.durable[at] ^= 1;
        });
    }

    /// Garbles this row's key on disk. If the key is in no hint file yet, the next start loses the row. Returns `false` if the row is in
    /// the last group, where damage looks like a torn write.
    pub fn garble_key(&mut self, key: &[u8]) -> bool {
        let Some(place) = self.shared.index.get(key) else { return false };
        if (place.segment, u64::from(place.at)) >= self.last_group {
            return false;
        }
        let segment = self.shared.segments.get(place.segment).expect("the index names segments that exist");
        let at = place.at as usize + RECORD_BYTES;
        segment.file.with(|state| {
            state.visible[at..at + key.len()].iter_mut().for_each(|byte| *byte ^= 0x5a);
            state.durable[at..at + key.len()].iter_mut().for_each(|byte| *byte ^= 0x5a);
        });
        true
    }

    /// Makes the row's first sector unreadable. Does nothing if the row is in the newest segment, or if the sector holds a header and
    /// another segment has already lost its header.
    pub fn lose_sector(&mut self, key: &[u8]) {
        let (place, file) = self.find_old(key);
        let sector = place.at as usize / SECTOR;
        let is_second = sector == 0 && self.disk.files().values().any(|state| state.unreadable.contains(&0));
        if !is_second && self.shared.segments.newest() != Some(place.segment) {
            file.with(|state| state.unreadable.insert(sector));
        }
    }

    /// Finds a row on disk. Bit rot affects old data, so this first writes all hint files.
    fn find_old(&self, key: &[u8]) -> (Place, BrittleFile) {
        self.shared.write_hints(true);
        let place = self.shared.index.get(key).expect("the log has the row");
        let segment = self.shared.segments.get(place.segment).expect("the index names segments that exist");
        (place, segment.file.clone())
    }

    /// Returns all rows that can be read.
    pub fn rows(&self) -> BTreeMap<Bytes, Bytes> {
        self.read_all().into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// Returns the keys of all rows that cannot be read.
    pub fn damaged(&self) -> BTreeSet<Bytes> {
        self.read_all().into_iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key).collect()
    }

    fn read_all(&self) -> BTreeMap<Bytes, Option<Bytes>> {
        let value = |key: &[u8]| match self.shared.get(key) {
            Ok(value) => Some(value.expect("the index has it")),
            Err(EngineError::Corrupt(_)) => None,
            Err(other) => panic!("{other}"),
        };
        let keys = self.shared.index.keys();
        keys.iter().map(|key| (Bytes::copy_from_slice(key.as_slice()), value(key.as_slice()))).collect()
    }
}

/// A disk that loses any part of what was not synced when the power fails.
#[derive(Clone, Default)]
pub(super) struct Brittle {
    pub(super) files: Arc<Mutex<BTreeMap<String, FileState>>>,
    /// The limit on the total size of all files; 0 for no limit.
    pub(super) size: Arc<AtomicU64>,
    /// Whether `size` is a quota, which the reported free space does not reflect.
    pub(super) has_quota: Arc<AtomicBool>,
    /// Whether the disk copies on write, so that even an overwrite needs new blocks.
    pub(super) copies_on_write: Arc<AtomicBool>,
    /// Whether the next sync fails. As on Linux, readers then still see the data, but it is never written back.
    pub(super) fails: Arc<AtomicBool>,
    pub(super) read_bytes: Arc<AtomicU64>,
    salt: Arc<AtomicU64>,
}

/// A file's durable bytes, the bytes that readers see, and the unsynced writes.
#[derive(Clone, Default)]
pub(super) struct FileState {
    pub(super) durable: Vec<u8>,
    pub(super) visible: Vec<u8>,
    unsynced: Vec<(usize, Vec<u8>)>,
    unreadable: BTreeSet<usize>,
    is_removed: bool,
}

#[derive(Clone)]
pub(super) struct BrittleFile(Brittle, String);

const SECTOR: usize = 512;

impl Brittle {
    pub(super) fn files(&self) -> MutexGuard<'_, BTreeMap<String, FileState>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn check_space(&self, len: u64) -> io::Result<()> {
        let is_full = self.remaining_bytes().is_some_and(|left| left < len);
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    /// Returns how many bytes may still be written, if there is a limit.
    fn remaining_bytes(&self) -> Option<u64> {
        let size = Some(self.size.load(Relaxed)).filter(|&size| size > 0)?;
        let files = self.files();
        let used = files.values().filter(|state| !state.is_removed).map(|state| state.visible.len() as u64);
        Some(size.saturating_sub(used.sum()))
    }

    /// Simulates a power failure: each unsynced sector may be left in any of its versions.
    pub(super) fn crash(&self, mut coin: impl FnMut() -> bool) {
        let mut files = self.files();
        for state in files.values_mut() {
            for (at, bytes) in std::mem::take(&mut state.unsynced) {
                let mut from = at;
                while from < at + bytes.len() {
                    let to = ((from / SECTOR + 1) * SECTOR).min(at + bytes.len());
                    if coin() {
                        state.durable[from..to].copy_from_slice(&bytes[from - at..to - at]);
                    }
                    from = to;
                }
            }
            state.visible = state.durable.clone();
            state.is_removed &= coin();
        }
        files.retain(|_, state| !state.is_removed);
    }
}

impl BrittleFile {
    fn with<T>(&self, work: impl FnOnce(&mut FileState) -> T) -> T {
        work(self.0.files().get_mut(&self.1).expect("an open file"))
    }
}

impl Disk for Brittle {
    type File = BrittleFile;

    fn names(&self) -> io::Result<Vec<String>> {
        Ok(self.files().iter().filter(|(_, state)| !state.is_removed).map(|(name, _)| name.clone()).collect())
    }

    fn open(&self, name: &str) -> io::Result<BrittleFile> {
        let is_there = self.files().get(name).is_some_and(|state| !state.is_removed);
        let file = is_there.then(|| BrittleFile(self.clone(), name.to_owned()));
        file.ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn save_streamed(
        &self,
        name: &str,
        fill: impl FnOnce(Append<'_>) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let mut bytes = Vec::new();
        let is_filled = fill(&mut |piece| bytes.write_all(piece))?;
        if is_filled {
            let state = FileState { durable: bytes.clone(), visible: bytes, ..FileState::default() };
            self.files().insert(name.to_owned(), state);
        }
        Ok(is_filled)
    }

    fn create(&self, name: &str, len: u64) -> io::Result<BrittleFile> {
        self.check_space(len)?;
        let zeros = vec![0; len as usize];
        let state = FileState { durable: zeros.clone(), visible: zeros, ..FileState::default() };
        self.files().insert(name.to_owned(), state);
        self.open(name)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut files = self.files();
        let state = files.get_mut(name).filter(|state| !state.is_removed).ok_or(io::ErrorKind::NotFound)?;
        state.is_removed = true;
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        self.files().retain(|_, state| !state.is_removed);
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        self.remaining_bytes().filter(|_| !self.has_quota.load(Relaxed))
    }

    fn salt(&self) -> u64 {
        (self.salt.fetch_add(1, Relaxed) + 1).wrapping_mul(0x9e37_79b9)
    }
}

impl DiskFile for BrittleFile {
    const BLOCK_BYTES: u64 = SECTOR as u64;

    fn len(&self) -> io::Result<u64> {
        Ok(self.with(|state| state.visible.len() as u64))
    }

    fn read_at(&self, bytes: &mut [u8], at: u64) -> io::Result<()> {
        self.0.read_bytes.fetch_add(bytes.len() as u64, Relaxed);
        self.with(|state| {
            let sectors = at as usize / SECTOR..(at as usize + bytes.len()).div_ceil(SECTOR);
            if state.unreadable.range(sectors).next().is_some() {
                return Err(Errno::IO.into());
            }
            let visible = state.visible.get(at as usize..at as usize + bytes.len());
            bytes.copy_from_slice(visible.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        })
    }

    fn read_cached(&self, _: &mut [u8], _: u64) -> bool {
        false
    }

    fn write_at(&self, bytes: &[u8], at: u64) -> io::Result<()> {
        if self.0.copies_on_write.load(Relaxed) {
            self.0.check_space(bytes.len() as u64)?;
        }
        self.with(|state| {
            let (at, end) = (at as usize, at as usize + bytes.len());
            let sectors = at / SECTOR..end.div_ceil(SECTOR);
            let sector_end = |sector: usize| ((sector + 1) * SECTOR).min(state.visible.len());
            let is_part = |sector: &usize| sector * SECTOR < at || sector_end(*sector) > end;
            if state.unreadable.range(sectors.clone()).any(is_part) {
                return Err(Errno::IO.into()); // A partial write must first read the rest of the sector.
            }
            state.unreadable.retain(|sector| !sectors.contains(sector));
            state.visible[at..end].copy_from_slice(bytes);
            state.unsynced.push((at, bytes.to_vec()));
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        let fails = self.0.fails.swap(false, Relaxed);
        self.with(|state| {
            for (at, bytes) in state.unsynced.drain(..).filter(|_| !fails) {
                state.durable[at..at + bytes.len()].copy_from_slice(&bytes);
            }
        });
        if fails { Err(Errno::IO.into()) } else { Ok(()) }
    }
}
