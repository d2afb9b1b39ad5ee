//! Decides when a node must evict, and how much each shard contributes (`docs/caches.md`). A *cache* is a bucket that allows eviction.
//!
//! An evicted key leaves a tombstone, which takes memory until all homes have seen it. That memory already counts as free here, or the node
//! would empty its caches while it waits. So does the memory of a snapshot's views. They keep every evicted key, so evicting for their sake
//! would free nothing.
//!
//! Writes to caches wait, and are refused, before those to other buckets are.

mod level;

pub(crate) use level::Level;

use crate::memory::Memory;
use gramme_wire::transact::CacheRoom;
use std::iter::Sum;

/// What the caches of a shard, or of all shards, use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheUsage {
    /// The partitions of which the node is a home.
    pub partitions: u64,
    /// What evicting every evictable key would free.
    pub evictable: Space,
    /// The memory of tombstones that will soon be reclaimed.
    pub tombstone_bytes: u64,
    /// The memory of the open views.
    pub view_bytes: u64,
    /// The memory of keys and tombstones that cannot be freed for now, for example because a home is down.
    pub blocked_bytes: u64,
    /// The memory that the cache of records has yet to fill, or has given up for the moment. Keys that took it would have to be evicted again.
    pub reserved_bytes: u64,
    /// The disk space that the live data of all buckets needs.
    pub stored_bytes: u64,
    /// Whether the node is still indexing or fetching keys that the caches already have.
    pub is_catching_up: bool,
}

impl CacheUsage {
    /// See [`Memory::evictable_bytes`].
    pub fn evictable_memory_bytes(&self) -> u64 {
        self.evictable.memory_bytes + self.tombstone_bytes
    }

    /// See [`Memory::cache_bytes`].
    pub fn memory_bytes(&self) -> u64 {
        self.evictable_memory_bytes() + self.blocked_bytes
    }

    /// The memory that will be freed without an eviction.
    fn transient_bytes(&self) -> u64 {
        self.tombstone_bytes + self.view_bytes
    }
}

impl Sum for CacheUsage {
    fn sum<I: Iterator<Item = CacheUsage>>(all: I) -> CacheUsage {
        all.fold(CacheUsage::default(), |sum, usage| CacheUsage {
            partitions: sum.partitions + usage.partitions,
            evictable: Space {
                memory_bytes: sum.evictable.memory_bytes + usage.evictable.memory_bytes,
                disk_bytes: sum.evictable.disk_bytes + usage.evictable.disk_bytes,
            },
            tombstone_bytes: sum.tombstone_bytes + usage.tombstone_bytes,
            view_bytes: sum.view_bytes + usage.view_bytes,
            blocked_bytes: sum.blocked_bytes + usage.blocked_bytes,
            reserved_bytes: sum.reserved_bytes + usage.reserved_bytes,
            stored_bytes: sum.stored_bytes + usage.stored_bytes,
            is_catching_up: sum.is_catching_up || usage.is_catching_up,
        })
    }
}

/// An amount of memory and an amount of disk space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    pub memory_bytes: u64,
    pub disk_bytes: u64,
}

impl Space {
    pub(crate) fn is_empty(self) -> bool {
        self == Space::default()
    }

    /// Returns what is still wanted once `freed` is free.
    pub(crate) fn minus(self, freed: Space) -> Space {
        Space {
            memory_bytes: self.memory_bytes.saturating_sub(freed.memory_bytes),
            disk_bytes: self.disk_bytes.saturating_sub(freed.disk_bytes),
        }
    }

    /// Whether freeing `freed` brings this amount any closer to zero.
    pub(crate) fn is_reduced_by(self, freed: Space) -> bool {
        self.minus(freed) != self
    }
}

/// Returns what a shard should free in its next step. `memory_excess` is the memory that all shards together should free, and
/// `usable_bytes` the disk space that the store may fill, if it has a disk.
pub(crate) fn shortage(
    own: &CacheUsage,
    all: &CacheUsage,
    memory_excess: u64,
    usable_bytes: Option<u64>,
) -> Space {
    // The last third is for garbage that awaits compaction.
    let disk_excess = usable_bytes.map_or(0, |usable| step(all.stored_bytes, usable / 3 * 2));
    // Each shard keeps a share in proportion to its partitions. Otherwise the least busy shard would do all the evicting, and lose its keys.
    let own_part = |excess: u64, own_bytes: u64, all_bytes: u64| {
        let kept = u128::from(all_bytes.saturating_sub(excess)) * u128::from(own.partitions);
        own_bytes.saturating_sub((kept / u128::from(all.partitions.max(1))) as u64).min(excess)
    };
    Space {
        memory_bytes: own_part(memory_excess, own.evictable.memory_bytes, all.evictable.memory_bytes),
        disk_bytes: own_part(disk_excess, own.evictable.disk_bytes, all.evictable.disk_bytes),
    }
}

/// Returns how much of the excess to free at once. Several homes evict from the same partitions at the same time, so each takes a small
/// step and then measures again.
fn step(used_bytes: u64, target_bytes: u64) -> u64 {
    match used_bytes.saturating_sub(target_bytes) {
        0 => 0,
        excess => excess.max(target_bytes / STEP_MIN_DIVISOR).min(target_bytes / STEP_MAX_DIVISOR).max(1),
    }
}

/// Returns how much memory all shards together should free in their next step, to get back to the target.
pub(crate) fn excess_memory(all: &CacheUsage, memory: &Memory) -> u64 {
    let lasting_bytes =
        memory.used_bytes.saturating_add(all.reserved_bytes).saturating_sub(all.transient_bytes());
    step(lasting_bytes, memory.limits.percent(MEMORY_TARGET_PERCENT))
}

/// Returns how much to free in the next step from a partition whose evictable keys take `evictable_bytes`, so that they fit a home that has
/// `share_bytes` of its memory limit for the partition.
pub(crate) fn excess_for_home(evictable_bytes: u64, share_bytes: u64) -> u64 {
    step(evictable_bytes, share_bytes / 100 * MEMORY_TARGET_PERCENT)
}

/// Whether the process is close to a system limit. Eviction then continues below the target, until whole pages become free.
pub(crate) fn is_fragmented(memory: &Memory) -> bool {
    memory.headroom_bytes < memory.limits.percent(HEADROOM_PERCENT)
}

/// Whether eviction has begun or is about to, so that tombstones should be reclaimed as soon as possible.
pub(crate) fn is_near_target(memory: &Memory) -> bool {
    memory.used_bytes >= memory.limits.percent(MEMORY_TARGET_PERCENT - 10) || is_fragmented(memory)
}

/// Whether expired values should be removed early, so that eviction need not begin.
pub(crate) fn is_half_full(memory: &Memory) -> bool {
    memory.used_bytes >= memory.limits.percent(50)
}

/// Whether tombstones have taken so much memory that writes will soon have to wait.
pub(crate) fn is_pressed(memory: &Memory) -> bool {
    memory.used_bytes >= memory.limits.percent(MEMORY_TARGET_PERCENT + 3)
}

/// Whether writes have outrun eviction, so that further ones should wait: those to caches, or those to other buckets.
pub(crate) fn is_behind(memory: &Memory, is_cache: bool) -> bool {
    let is_tight = memory.headroom_bytes < memory.limits.percent(HEADROOM_PERCENT / 2);
    let from = if is_cache { memory.limits.full_bytes() } else { memory.limits.percent(OTHERS_WAIT_PERCENT) };
    memory.evictable_bytes > 0 && (memory.used_bytes >= from || is_tight)
}

/// Whether views of this size must be dropped, because the node has to evict, and cannot free memory that way while they are open.
pub(crate) fn must_drop_views(memory: &Memory, view_bytes: u64) -> bool {
    let must_evict = is_behind(memory, true) || memory.evictable_bytes > 0 && is_fragmented(memory);
    must_evict && view_bytes >= memory.limits.percent(VIEWS_TOLERATED_PERCENT)
}

/// Whether more tombstones could push the node over its limit, while enough earlier ones are about to be reclaimed.
pub(crate) fn has_too_many_tombstones(all: &CacheUsage, memory: &Memory) -> bool {
    (memory.limits.percent(94)..memory.limits.limit_bytes).contains(&memory.used_bytes)
        && all.tombstone_bytes >= memory.limits.percent(NOTICEABLE_PERCENT)
}

/// Caches are full once tombstones that cannot be reclaimed for now have taken their memory.
pub(crate) fn room(memory: &Memory) -> CacheRoom {
    let fixed = |bytes: u64| bytes.saturating_sub(memory.evictable_bytes);
    let has_blocked = fixed(memory.cache_bytes) >= memory.limits.percent(NOTICEABLE_PERCENT);
    match is_behind(memory, true) {
        _ if has_blocked && fixed(memory.used_bytes) >= memory.limits.full_bytes() => CacheRoom::Full,
        // If other buckets fill the node, waiting would not help.
        true if fixed(memory.used_bytes) < memory.limits.percent(MEMORY_TARGET_PERCENT) => CacheRoom::Behind,
        _ => CacheRoom::Enough,
    }
}

/// A partition's tombstones wait for an absent home until there is one for this many evictable keys.
pub(crate) const KEYS_PER_WAITING_TOMBSTONE: u64 = 64;
/// The share of the memory limit at which caches stop growing.
const MEMORY_TARGET_PERCENT: u64 = 80;
const OTHERS_WAIT_PERCENT: u64 = 96;
const NOTICEABLE_PERCENT: u64 = 5;
/// Smaller views are not the cause of a shortage, and outlast a short peak.
const VIEWS_TOLERATED_PERCENT: u64 = 2;
/// The distance that eviction keeps from the system's limits, as a share of the memory limit.
const HEADROOM_PERCENT: u64 = 20;
const STEP_MIN_DIVISOR: u64 = 400;
const STEP_MAX_DIVISOR: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::MemoryLimits;

    pub(super) fn memory(used_bytes: u64) -> Memory {
        let limits = MemoryLimits { limit_bytes: 100_000, ceiling_bytes: 120_000 };
        Memory { used_bytes, limits, ..Memory::UNLIMITED }
    }

    pub(super) fn usage(partitions: u64, bytes: u64) -> CacheUsage {
        let evictable = Space { memory_bytes: bytes, disk_bytes: bytes };
        CacheUsage { partitions, evictable, stored_bytes: bytes, ..CacheUsage::default() }
    }

    #[test]
    fn memory_above_the_target_is_freed_in_small_steps() {
        let own = usage(8, 50_000);
        let wanted = |used| excess_memory(&own, &memory(used));
        assert_eq!([80_000, 80_001, 80_500, 95_000].map(wanted), [0, 200, 500, 800]);
    }

    #[test]
    fn tombstones_that_will_be_reclaimed_count_as_free() {
        let own = CacheUsage { tombstone_bytes: 5_000, ..usage(8, 50_000) };
        let wanted = |used| excess_memory(&own, &memory(used));
        assert_eq!([85_000, 85_500].map(wanted), [0, 500]);
    }

    /// They used to stay until the caches were empty, while writes to those waited and timed out.
    #[test]
    fn views_are_dropped_once_writes_to_caches_wait() {
        let is_dropped = |(used_bytes, evictable_bytes, view_bytes)| {
            must_drop_views(&Memory { evictable_bytes, ..memory(used_bytes) }, view_bytes)
        };
        assert!(is_dropped((90_000, 50_000, 8_000)));
        assert_eq!(
            [(89_000, 50_000, 8_000), (90_000, 50_000, 1_000), (90_000, 0, 8_000)].map(is_dropped),
            [false; 3]
        );
    }

    #[test]
    fn the_shard_with_more_than_its_share_evicts() {
        let shards = [usage(2, 21_000), usage(4, 39_000)];
        let all = shards.into_iter().sum();
        assert_eq!(shards.map(|own| shortage(&own, &all, 600, None).memory_bytes), [600, 0]);
    }

    #[test]
    fn live_data_may_fill_two_thirds_of_the_disk() {
        let own = usage(8, 60_500);
        let wanted = |usable| shortage(&own, &own, 0, usable).disk_bytes;
        assert_eq!([None, Some(91_000), Some(90_000), Some(0)].map(wanted), [0, 0, 500, 1]);
    }
}
