//! Decides what may still be written, from the free space on the store's file system.
//!
//! If the disk fills up while the database writes a table, the store is unusable until a restart. So once free space drops below the
//! *reserve*, the engine asks its callers to make only writes that free space. Those writes, and compaction, which needs space before it
//! frees any, may use up the reserve until only the *floor* is left.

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

    /// Returns how many bytes of rows may be written. If the free space is unknown there is no limit, and a full disk shows up as a failed
    /// write.
    pub(crate) fn available_bytes(&self) -> u64 {
        self.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(self.floor_bytes))
    }

    /// Returns the space that a store of this size may fill without using the reserve.
    pub(crate) fn total_bytes(&self, stored_bytes: u64) -> Option<u64> {
        Some((self.free_bytes()? + stored_bytes).saturating_sub(self.reserve_bytes))
    }

    /// Whether only the reserve is free.
    pub(crate) fn is_low(&self) -> bool {
        self.free_bytes().is_some_and(|free| free < self.reserve_bytes)
    }
}

/// The upper limit of the floor: a little more than five memtables that are waiting to be flushed.
const FLOOR_BYTES_MAX: u64 = 64 << 20;
