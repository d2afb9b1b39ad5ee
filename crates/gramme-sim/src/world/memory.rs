//! A model of the memory and the disk space that a host's caches may use. Only the rows of cache buckets count, so that the other clients
//! of a run need no room of their own.

use crate::world::disk::Disk;
use gramme_node::rows::{KIND_DATA, KIND_DUE, KIND_HINT};
use gramme_node::{CacheUsage, Memory, MemoryLimits, Pressure};
use std::collections::BTreeMap;

/// The buckets that may evict: two Redis databases, and one with siblings.
pub const CACHE_BUCKETS: [&str; 3] = ["redis-db-1", "redis-db-2", "pages"];

#[derive(Default)]
pub(crate) struct HostMemory {
    /// `None` if the memory is unlimited.
    pub(crate) limit_bytes: Option<u64>,
    /// Whether values take memory, as with the engine `memory`, or only keys, as with `log`.
    pub(crate) holds_values: bool,
    /// Rows take two to the power of this times their size. A node with room for a hundred rows would otherwise be too small for the
    /// collections of other clients.
    pub(crate) scale_bits: u32,
    /// The disk space that the store may fill, if that is limited.
    pub(crate) usable_disk_bytes: Option<u64>,
    /// The latest report of each shard, and the boot of the process that made it.
    reports: BTreeMap<usize, (u32, CacheUsage)>,
    pressure: Pressure,
}

impl HostMemory {
    /// See [`gramme_storage::Engine::memory_bytes`].
    pub(crate) fn row_bytes(&self, rows: u64, bytes: u64) -> u64 {
        (rows * ROW_BYTES + if self.holds_values { bytes } else { 0 }) << self.scale_bits
    }

    pub(crate) fn read(&mut self, disk: &Disk, boot: u32) -> Memory {
        let Some(limit_bytes) = self.limit_bytes else { return Memory::UNLIMITED };
        let rows = disk.rows().iter().filter(|(row, _)| is_cache_row(row));
        let used_bytes = rows.map(|(row, value)| self.row_bytes(1, (row.len() + value.len()) as u64)).sum();
        let limits = MemoryLimits { limit_bytes, ceiling_bytes: 2 * limit_bytes };
        let evictable_bytes = self.usage(boot).evictable_memory_bytes().min(used_bytes);
        let cache_bytes = self.usage(boot).memory_bytes();
        self.pressure = limits.pressure(used_bytes, cache_bytes, u64::MAX, self.pressure);
        Memory {
            pressure: self.pressure,
            used_bytes,
            evictable_bytes,
            cache_bytes,
            limits,
            ..Memory::UNLIMITED
        }
    }

    /// See [`gramme_node::Runtime::share_cache_usage`].
    pub(crate) fn share(&mut self, boot: u32, shard: usize, usage: CacheUsage) -> CacheUsage {
        self.reports.insert(shard, (boot, usage));
        self.usage(boot)
    }

    fn usage(&self, boot: u32) -> CacheUsage {
        self.reports.values().filter(|report| report.0 == boot).map(|report| report.1).sum()
    }
}

fn is_cache_row(row: &bytes::Bytes) -> bool {
    let is_cache = |bucket: &[u8]| CACHE_BUCKETS.iter().any(|name| name.as_bytes() == bucket);
    match row[2..] {
        [KIND_DATA | KIND_HINT, len, ref rest @ ..] | [KIND_DUE, _, _, _, _, len, ref rest @ ..] => {
            rest.get(..usize::from(len)).is_some_and(is_cache)
        }
        _ => false,
    }
}

const ROW_BYTES: u64 = 200;
