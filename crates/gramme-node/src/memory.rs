//! Memory pressure levels, which decide what writes a node still accepts (`docs/storage.md#memory`).
//!
//! A node refuses client writes slightly earlier than replicated ones. So if all homes fill up together, the coordinator refuses a write
//! before anything is stored, and the client learns that it was not applied.
//!
//! The memory of caches does not count below the limit, because their own writes stop earlier ([`crate::caches`]). Even at the limit the
//! node refuses only client writes. If it refused replicated ones, its tombstones could never be reclaimed.

/// How close a node is to running out of memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    #[default]
    Normal,
    /// The node warns.
    High,
    /// The node refuses client writes and hints that need more memory.
    Full,
    /// The node also refuses replicated records that need more memory.
    Critical,
    /// The node also refuses deletes, since a tombstone takes memory until all homes have seen it.
    Exhausted,
}

impl Pressure {
    /// All levels, from the lowest.
    pub const ALL: [Pressure; 5] =
        [Pressure::Normal, Pressure::High, Pressure::Full, Pressure::Critical, Pressure::Exhausted];

    /// The name of the level, as shown in the status.
    pub fn as_str(self) -> &'static str {
        match self {
            Pressure::Normal => "normal",
            Pressure::High => "high",
            Pressure::Full => "full",
            Pressure::Critical => "critical",
            Pressure::Exhausted => "exhausted",
        }
    }
}

/// The memory of the whole process at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub pressure: Pressure,
    pub used_bytes: u64,
    /// The part of `used_bytes` that eviction can free.
    pub evictable_bytes: u64,
    /// The part of `used_bytes` that caches take, including what cannot be freed until an absent home returns.
    pub cache_bytes: u64,
    /// How much more the process may allocate before it comes too close to a system limit. Fragmentation lowers it.
    pub headroom_bytes: u64,
    pub limits: MemoryLimits,
}

impl Memory {
    /// The value for a node whose memory is not measured.
    pub const UNLIMITED: Memory = Memory {
        pressure: Pressure::Normal,
        used_bytes: 0,
        evictable_bytes: 0,
        cache_bytes: 0,
        headroom_bytes: u64::MAX,
        limits: MemoryLimits { limit_bytes: u64::MAX, ceiling_bytes: u64::MAX },
    };

    /// Whether the process can briefly allocate this many bytes without being killed by the system.
    pub fn can_allocate(&self, bytes: u64) -> bool {
        self.used_bytes.saturating_add(bytes) <= self.limits.ceiling_bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimits {
    /// `storage.memory_mb`: stored data never pushes the node beyond this.
    pub limit_bytes: u64,
    /// A little less than the system allows. Reads and deletes may use the memory between the limit and this.
    pub ceiling_bytes: u64,
}

impl MemoryLimits {
    /// Returns the pressure with `used_bytes` allocated out of `capacity_bytes`, which shrinks as the heap fragments. The level reached
    /// `before` persists until usage is clearly below it, so that the node does not flap.
    pub fn pressure(
        &self,
        used_bytes: u64,
        cache_bytes: u64,
        capacity_bytes: u64,
        before: Pressure,
    ) -> Pressure {
        let fixed_bytes = used_bytes.saturating_sub(cache_bytes);
        let has_reached = |level: Pressure, percent: u64| {
            fixed_bytes >= self.percent(if before >= level { percent - HYSTERESIS_PERCENT } else { percent })
        };
        if used_bytes >= self.ceiling_bytes {
            Pressure::Exhausted
        } else if used_bytes >= capacity_bytes || has_reached(Pressure::Critical, CRITICAL_PERCENT) {
            Pressure::Critical
        } else if used_bytes >= self.limit_bytes || has_reached(Pressure::Full, FULL_PERCENT) {
            Pressure::Full
        } else if has_reached(Pressure::High, HIGH_PERCENT) {
            Pressure::High
        } else {
            Pressure::Normal
        }
    }

    /// The usage at which client writes are refused.
    pub fn full_bytes(&self) -> u64 {
        self.percent(FULL_PERCENT)
    }

    /// The most memory that one collection may take. A full node must still be able to load it, to read or delete it.
    pub const fn collection_bytes(&self) -> u64 {
        self.limit_bytes / COLLECTIONS_PER_LIMIT
    }

    /// The size of each of a shard's two caches of large collections, not counting collections in use.
    pub(crate) fn collection_cache_bytes(&self, shards: usize) -> u64 {
        self.limit_bytes / 16 / shards as u64
    }

    /// The size of the large values that a shard reads at once, and of those that its requests hold. Each may be copied several times.
    pub(crate) fn read_bytes(&self, shards: usize) -> usize {
        (self.limit_bytes / 32 / shards as u64).clamp(1 << 20, 256 << 20) as usize
    }

    /// The size of the strings that rounds work on at once. A single value may be larger.
    pub(crate) fn round_bytes(&self) -> usize {
        usize::try_from(self.limit_bytes / 8).unwrap_or(usize::MAX).max(4 << 20)
    }

    /// The memory for the long keys in a shard's log of recent writes.
    pub(crate) fn recent_rows_bytes(&self, shards: usize) -> usize {
        (self.limit_bytes / 64 / shards as u64).clamp(256 << 10, 16 << 20) as usize
    }

    /// The memory that the engine may take for the rows in which a shard lists the keys that absent nodes miss.
    pub(crate) fn missed_keys_bytes(&self, shards: usize) -> u64 {
        self.limit_bytes / 64 / shards as u64
    }

    /// The memory in which a shard's view of a snapshot keeps old values. Further ones go to the disk.
    pub(crate) fn view_bytes(&self, shards: usize) -> usize {
        usize::try_from(self.limit_bytes / 32 / shards as u64).unwrap_or(usize::MAX)
    }

    /// The memory for the keys that a shard has changed since the last restore point.
    pub(crate) fn changed_rows_bytes(&self, shards: usize) -> u64 {
        self.limit_bytes / 8 / shards as u64
    }

    pub(crate) fn percent(&self, percent: u64) -> u64 {
        self.limit_bytes / 100 * percent
    }
}

/// How many collections of the maximum size fit into the memory limit.
pub(crate) const COLLECTIONS_PER_LIMIT: u64 = 6;
const HIGH_PERCENT: u64 = 75;
pub(crate) const FULL_PERCENT: u64 = 90;
const CRITICAL_PERCENT: u64 = 96;
const HYSTERESIS_PERCENT: u64 = 2;

#[cfg(test)]
mod tests {
    use super::Pressure::*;
    use super::*;

    const LIMITS: MemoryLimits = MemoryLimits { limit_bytes: 1000, ceiling_bytes: 1200 };

    #[test]
    fn memory_pressure_rises_with_use_and_falls_a_little_later() {
        let mut pressure = Normal;
        let rising =
            [(749, Normal), (750, High), (899, High), (900, Full), (960, Critical), (1199, Critical)];
        let falling =
            [(1199, Critical), (940, Critical), (939, Full), (880, Full), (879, High), (729, Normal)];
        for (used, expected) in rising.into_iter().chain([(1200, Exhausted)]).chain(falling) {
            pressure = LIMITS.pressure(used, 0, u64::MAX, pressure);
            assert_eq!(pressure, expected, "with {used} bytes");
        }
    }

    #[test]
    fn the_memory_of_caches_counts_only_at_the_limit_and_never_stops_replication() {
        let pressure = |used, caches| LIMITS.pressure(used, caches, u64::MAX, Normal);
        assert_eq!([pressure(800, 500), pressure(800, 50), pressure(950, 50)], [Normal, High, Full]);
        assert_eq!([pressure(999, 500), pressure(1199, 500), pressure(1200, 500)], [Normal, Full, Exhausted]);
    }

    #[test]
    fn fragmented_memory_stops_growth_but_not_deletes() {
        assert_eq!(LIMITS.pressure(500, 0, 501, Normal), Normal);
        assert_eq!(LIMITS.pressure(500, 0, 500, Normal), Critical);
        assert_eq!(LIMITS.pressure(500, 0, 600, Critical), Normal);
    }
}
