//! Decides by the free space on the store's file system what may still be written there.
//!
//! If the database meets a full disk while it writes a table, the store is lost until a restart. So the engine asks its
//! callers to write nothing but what makes room while there is still some free space, the *reserve*. Merging needs more
//! space at first and then frees some. Both may use the reserve down to the *floor*.

use std::path::{Path, PathBuf};

/// The file system under a store.
#[derive(Clone, Debug)]
pub(crate) struct Space {
    path: PathBuf,
    reserve_bytes: u64,
    /// Free bytes that merging must leave, so that rows which the store has already accepted can be written out as
    /// tables.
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

    /// Returns how many bytes of rows there is room for. If the system does not say how much is free, there is room for
    /// all: a disk that is really full fails the write itself.
    pub(crate) fn room(&self) -> u64 {
        self.free_bytes().map_or(u64::MAX, |free| free.saturating_sub(self.floor_bytes))
    }

    /// Whether there is room only in the reserve.
    pub(crate) fn is_short(&self) -> bool {
        self.free_bytes().is_some_and(|free| free < self.reserve_bytes)
    }
}

/// The floor is at most this: room for five memtables that wait to be written out, and a little more.
const FLOOR_BYTES_MAX: u64 = 64 << 20;
