//! Decides which changes the store accepts while the disk, the write queue or memory is nearly full.
//!
//! The engine reports when only its reserve is left, and the environment when memory is full. From then on the store refuses every change
//! that grows a record. Deletes, expiry and TTL changes continue, as do the few rows that a node writes about itself. So the users of a
//! full cluster can still empty it. The changes of rounds are checked before their commit instead (`transact/primary/refusals.rs`).

use super::{Store, disk};
use crate::caches;
use crate::memory::Pressure;
use crate::probe::Probe;
use gramme_commands::round::{collection_memory, collection_too_large};
use gramme_core::Record;
use gramme_core::collection::Elements;
use gramme_core::limits::{SERVED_MAX, UNSYNCED_BYTES_MAX};
use gramme_core::reclaim::is_dead;
use gramme_storage::EngineError;
use gramme_wire::Reason;
use gramme_wire::transact::{Capacity, Shortage};

/// Whether limits may still refuse a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitCheck {
    Requested,
    /// A round has checked the limits and committed the change. Refusing it now would tear a transaction.
    Committed,
}

impl Store {
    /// Whether the disk has no space for more data.
    pub(crate) fn is_full(&self) -> bool {
        let is_full = self.state.borrow().full || self.env.engine().is_low_on_space();
        if std::mem::replace(&mut self.state.borrow_mut().was_full, is_full) != is_full {
            self.env.probe(if is_full { Probe::DiskFull } else { Probe::DiskHasRoom });
        }
        is_full
    }

    /// Whether the node needs the room of the tombstones that change feeds keep.
    pub(crate) fn is_short_of_room(&self) -> bool {
        let memory = self.env.memory();
        memory.pressure >= Pressure::High || caches::is_near_target(&memory) || self.is_full()
    }

    /// Whether the memory pressure is at this level or above, even after cached collections were evicted.
    pub(crate) fn is_under_pressure(&self, level: Pressure) -> bool {
        if self.env.memory().pressure < level {
            return false;
        }
        self.state.borrow_mut().large.evict(1, self.env.now());
        self.env.memory().pressure >= level
    }

    /// Returns an error if the store currently refuses a locally coordinated write that replaces `before` with `after`.
    pub(crate) fn check_change(&self, before: &Record, after: &Record) -> Result<(), EngineError> {
        self.check_merge(before, after, Pressure::Full)?;
        let Some(bytes) = after.large_collections().map(|elements| collection_memory(elements)).max() else {
            return Ok(());
        };
        let bytes_max = self.env.memory().limits.collection_bytes();
        if bytes <= bytes_max || !grows(before, after) {
            return Ok(());
        }
        Err(EngineError::OutOfMemory(collection_too_large(bytes_max)))
    }

    /// Returns an error if the store currently refuses to replace the record `before` with `after`. A record may grow only while the memory
    /// pressure is below `refused_from`.
    pub(crate) fn check_merge(
        &self,
        before: &Record,
        after: &Record,
        refused_from: Pressure,
    ) -> Result<(), EngineError> {
        self.check()?;
        let (level, message) = match grows(before, after) {
            true if self.is_full() => return Err(EngineError::Full),
            true => (refused_from, MEMORY_FULL),
            false => (Pressure::Exhausted, MEMORY_EXHAUSTED),
        };
        if self.is_under_pressure(level) { Err(EngineError::OutOfMemory(message.to_owned())) } else { Ok(()) }
    }

    /// Returns the store's cap on collections, and what it is currently short of.
    pub(crate) fn capacity(&self) -> Capacity {
        let is_memory_full = self.is_under_pressure(Pressure::Full);
        let memory = self.env.memory();
        let shortage = match memory.pressure {
            Pressure::Exhausted => Shortage::MemoryExhausted,
            _ if self.is_full() => Shortage::DiskFull,
            Pressure::Critical => Shortage::MemoryCritical,
            _ if is_memory_full => Shortage::MemoryFull,
            _ => Shortage::None,
        };
        Capacity {
            collection_bytes_max: memory.limits.collection_bytes(),
            shortage,
            caches: caches::room(&memory),
        }
    }

    /// Returns an error if the largest of these collections does not fit in memory, even after evicting all others.
    pub(crate) fn check_load<'a>(
        &self,
        summaries: impl Iterator<Item = &'a Elements>,
    ) -> Result<(), EngineError> {
        // The rows are still in memory while the collection is built from them.
        let bytes = summaries.map(collection_memory).max().unwrap_or(0) / 2 * 3;
        if self.make_room(bytes) {
            return Ok(());
        }
        Err(EngineError::OutOfMemory(format!(
            "a node has too little free memory to load this collection, which needs {} MiB: try again, delete other keys first, or give the node more memory",
            bytes.div_ceil(1 << 20)
        )))
    }

    /// Returns whether the process can allocate this many bytes. Evicts the cached collections if it cannot otherwise.
    pub(super) fn make_room(&self, bytes: u64) -> bool {
        if !self.env.memory().can_allocate(bytes) {
            self.state.borrow_mut().large.evict(0, self.env.now());
        }
        self.env.memory().can_allocate(bytes)
    }

    /// Marks the disk as full, so that the store refuses appends, and fails every waiting request.
    pub(super) fn mark_full(&self) {
        self.state.borrow_mut().full = true;
        self.is_full();
        self.notify_waiters();
    }

    /// Whether the store can queue more appends: `false` while too many bytes or requests are waiting for the disk.
    pub(crate) fn has_capacity(&self) -> bool {
        self.state.borrow().unsynced_bytes < UNSYNCED_BYTES_MAX && self.waiting.borrow().len() < SERVED_MAX
    }

    /// How close the bytes and the requests that wait for the disk are to their limits, in per cent.
    pub(crate) fn fill_percent(&self) -> u64 {
        let bytes = 100 * self.state.borrow().unsynced_bytes / UNSYNCED_BYTES_MAX;
        (100 * self.waiting.borrow().len() / SERVED_MAX).max(bytes) as u64
    }
}

/// Returns the error for a change that a shortage rules out.
pub(crate) fn shortage_reason(shortage: Shortage) -> Option<Reason> {
    match shortage {
        Shortage::None => None,
        Shortage::MemoryFull | Shortage::MemoryCritical => Some(Reason::OutOfMemory(MEMORY_FULL.to_owned())),
        Shortage::DiskFull => Some(disk(EngineError::Full)),
        Shortage::MemoryExhausted => Some(Reason::OutOfMemory(MEMORY_EXHAUSTED.to_owned())),
    }
}

/// Whether a change grows a record. A tombstone does not count, since it will be reclaimed.
fn grows(before: &Record, after: &Record) -> bool {
    if is_dead(after, 0) || before.is_empty() {
        return !is_dead(after, 0);
    }
    after.client_bytes() > before.client_bytes()
}

// These messages say "a node", because the client may be connected to a different one.
const MEMORY_FULL: &str = "a node has reached its memory limit and refuses writes that need more: delete keys or raise storage.memory_mb; `gramme status` names the node";
const MEMORY_EXHAUSTED: &str = "a node is out of memory and refuses even deletes until it has removed the tombstones of earlier ones: try again soon; `gramme status` names the node and what it waits for";
