//! Decides what may still be written, from the free space on the store's file system.
//!
//! If the disk fills up while the database writes a table, the store is unusable until a restart. So once only the *reserve* is free, the
//! engine asks its callers to make only writes that free space. Compaction also needs space before it frees any. Both may use the reserve
//! down to the *floor*.

use std::path::{Path, PathBuf};

/// The file system under a store.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    path: PathBuf,
    reserve_bytes: u64,
    /// Free bytes that compaction must leave, so that rows which the store has already accepted can be flushed.
    pub(crate) floor_bytes: u64,
}

impl Space {
    pub(crate) fn new(path: &Path, reserve_bytes: u64) -> Space {
        Space { path: path.to_owned(), reserve_bytes, floor_bytes: (reserve_bytes / 4).min(FLOOR_BYTES_MAX) }
    }

    /// Returns the free bytes; `None` if the operating system does not say.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        let space = rustix::fs::statvfs(&self.path).ok()?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    /// Returns how many bytes of rows may be written. If the free space is unknown there is no limit: on a really full disk the write
    /// itself fails.
    pub(crate) fn available_bytes(&self) -> u64 {
        self.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(self.floor_bytes))
    }

    /// Whether only the reserve is free.
    pub(crate) fn is_low(&self) -> bool {
        self.free_bytes().is_some_and(|free| free < self.reserve_bytes)
    }
}

/// The highest floor: space for five memtables that wait to be flushed, and a little more.
const FLOOR_BYTES_MAX: u64 = 64 << 20;
