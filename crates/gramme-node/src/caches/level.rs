//! Keeps the size of a node's caches level, although its other uses of memory fluctuate.
//!
//! Scripts, buffers and the caches of records come and go, and an eviction takes memory before it frees any. Caches that followed the usage
//! would grow into every dip, and lose those keys at the next peak. So they stop growing when the usage reaches the target, and shrink only
//! when it is well above. Between the two they grow back slowly, so that a single peak has no lasting effect.

use super::{
    CacheUsage, MEMORY_TARGET_PERCENT, OTHERS_WAIT_PERCENT, STEP_MAX_DIVISOR, excess_memory, is_fragmented,
    is_half_full, step,
};
use crate::env::Mono;
use crate::memory::{FULL_PERCENT, Memory};
use std::time::Duration;

/// The memory that the evictable keys of all shards may take.
#[derive(Debug, Default)]
pub(crate) struct Level {
    bytes: u64,
    /// The caches may grow again from then on.
    until: Mono,
    /// When the usage was last close to what makes the caches shrink.
    peaked_at: Mono,
    checked_at: Mono,
}

impl Level {
    /// Returns how much memory all shards together should free in their next step.
    pub(crate) fn excess(&mut self, all: &CacheUsage, memory: &Memory, now: Mono) -> u64 {
        let elapsed_ms = now.since(std::mem::replace(&mut self.checked_at, now)).as_millis() as u64;
        let (size_bytes, above_target) = (all.evictable.memory_bytes, excess_memory(all, memory));
        let used_percent = memory.used_bytes / memory.limits.percent(1).max(1);
        if is_fragmented(memory) || above_target > 0 && used_percent >= OTHERS_WAIT_PERCENT {
            (self.bytes, self.until) = (size_bytes, now + HOLD);
            return memory.limits.percent(MEMORY_TARGET_PERCENT) / STEP_MAX_DIVISOR;
        }
        // Tombstones and views count only once writes wait. Evicting adds to them, so the level would fall for as long as they stay.
        let lasting_percent =
            memory.used_bytes.saturating_sub(all.transient_bytes()) / memory.limits.percent(1).max(1);
        let excess_percent = lasting_percent
            .saturating_sub(TOLERATED_PERCENT)
            .max((used_percent + 1).saturating_sub(FULL_PERCENT));
        if used_percent >= TOLERATED_PERCENT - 1 {
            self.peaked_at = now;
        }
        if above_target > 0 {
            if now >= self.until {
                self.bytes = size_bytes;
            }
            self.until = now + HOLD;
            self.lower(size_bytes, excess_percent, elapsed_ms);
        } else if !is_half_full(memory) {
            self.until = now;
        } else if now.since(self.peaked_at) >= HOLD {
            self.raise(size_bytes, elapsed_ms);
        }
        // The keys that appear are not new. Holding the level would evict as many from all homes.
        if all.is_catching_up && (excess_percent == 0 || lasting_percent >= FULL_PERCENT) {
            self.bytes = self.bytes.max(size_bytes);
            return if excess_percent > 0 { above_target } else { 0 };
        }
        // Nor is a leap in size growth: a short scan can begin and end between two checks.
        self.bytes = self.bytes.max(size_bytes - size_bytes / 16);
        if now < self.until { step(size_bytes, self.bytes) } else { 0 }
    }

    /// Raises the level by 0.1 % a second, but not far beyond what the caches have.
    fn raise(&mut self, size_bytes: u64, elapsed_ms: u64) {
        if self.bytes < size_bytes + size_bytes / 32 {
            self.bytes += (self.bytes * elapsed_ms).div_ceil(1_000_000);
        }
    }

    fn lower(&mut self, size_bytes: u64, percent_per_s: u64, elapsed_ms: u64) {
        if percent_per_s > 0 {
            // The caches may be far smaller already, after a flush for example. The margin is for the steps of several homes at once.
            let from = self.bytes.min(size_bytes + size_bytes / 32);
            self.bytes = from.saturating_sub((from * percent_per_s * elapsed_ms).div_ceil(100_000));
        }
    }
}

/// For how long after a peak the caches do not grow.
const HOLD: Duration = Duration::from_secs(30);
/// Caches shrink by 1 % a second for each percent of the memory limit that is used beyond this.
const TOLERATED_PERCENT: u64 = MEMORY_TARGET_PERCENT + 5;

#[cfg(test)]
mod tests {
    use super::super::tests::{memory, usage};
    use super::*;

    /// Runs a cache for some minutes. It starts at 40 % of the memory limit, and its clients add 1 % a second. `other_bytes` returns what the
    /// rest of the node uses in a given second. Returns the size of the cache after each second.
    fn sizes(seconds: u64, other_bytes: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut level, mut size) = (Level::default(), 40_000);
        let second = |second: u64| {
            for tick in 0..100 {
                let now = Mono(0) + Duration::from_millis(second * 1000 + tick * 10);
                size += 10;
                size -= level.excess(&usage(8, size), &memory(size + other_bytes(second)), now).min(size);
            }
            size
        };
        (0..seconds).map(second).collect()
    }

    fn range(sizes: &[u64]) -> (u64, u64) {
        (
            sizes.iter().min().expect("there are sizes") / 1000,
            sizes.iter().max().expect("there are sizes") / 1000,
        )
    }

    #[test]
    fn a_cache_does_not_grow_into_the_dips_of_other_memory() {
        let sawtooth = |second| 10_000 + second % 20 * 1_000;
        assert_eq!(range(&sizes(300, sawtooth)[20..]), (54, 55));
    }

    #[test]
    fn a_cache_does_not_shrink_for_a_small_rise_or_a_short_peak() {
        let small_rise = |second| if second < 30 { 20_000 } else { 25_000 };
        assert_eq!(range(&sizes(300, small_rise)[25..]), (59, 60));
        let short_peak = |second| if second == 30 { 28_000 } else { 20_000 };
        assert_eq!(range(&sizes(300, short_peak)[25..]), (58, 60));
    }

    #[test]
    fn a_cache_grows_back_after_a_peak_although_other_memory_keeps_touching_the_target() {
        let other = |second| if second == 30 { 34_000 } else { 18_000 + second % 4 * 2_000 };
        let sizes = sizes(300, other);
        assert!(sizes[31] < sizes[29] - 2_000 && sizes[299] >= sizes[29], "{sizes:?}");
    }

    /// Tombstones wait for a home that returns, and used to cost the cache an eighth of its keys.
    #[test]
    fn tombstones_lower_the_level_only_if_writes_wait_for_them() {
        let excess_after_a_second = |tombstone_bytes| {
            let (mut level, all) = (Level::default(), CacheUsage { tombstone_bytes, ..usage(8, 60_000) });
            let now = |seconds| Mono(0) + Duration::from_secs(seconds);
            [0, 1].map(|seconds| level.excess(&all, &memory(82_000 + tombstone_bytes), now(seconds)))[1]
        };
        assert_eq!([7_000, 8_000].map(|bytes| excess_after_a_second(bytes) > 0), [false, true]);
    }

    /// A backup once cost a cache a third of its keys.
    #[test]
    fn a_cache_does_not_shrink_for_a_view() {
        let (mut level, all) = (Level::default(), CacheUsage { view_bytes: 8_000, ..usage(8, 60_000) });
        let now = |seconds| Mono(0) + Duration::from_secs(seconds);
        assert!((0..20).all(|seconds| level.excess(&all, &memory(89_000), now(seconds)) == 0));
    }

    #[test]
    fn a_cache_makes_room_for_other_data_and_takes_it_back() {
        let sizes = sizes(200, |second| if (30..100).contains(&second) { 50_000 } else { 20_000 });
        assert_eq!([29, 30, 99, 125, 199].map(|second| sizes[second] / 1000), [59, 43, 35, 35, 60]);
    }

    #[test]
    fn a_cache_grows_at_once_when_half_of_the_memory_is_free() {
        let sizes = sizes(40, |second| if second < 30 { 45_000 } else { 0 });
        assert_eq!([29, 39].map(|second| sizes[second] / 1000), [40, 50]);
    }

    /// A node that returned used to hold the size that it had when it crossed the target, and so cost the cache a fifth of its keys.
    #[test]
    fn keys_that_a_node_indexes_or_fetches_are_not_growth() {
        let mut level = Level::default();
        let mut excess = |size_bytes, used_bytes, is_catching_up| {
            level.excess(&CacheUsage { is_catching_up, ..usage(8, size_bytes) }, &memory(used_bytes), Mono(0))
        };
        assert_eq!([excess(1_000, 82_000, true), excess(60_000, 84_000, true)], [0, 0]);
        assert_eq!(excess(60_000, 87_000, true), 0, "a passing peak lowers the level only with time");
        assert_eq!(excess(60_000, 90_000, true), 800, "memory that is really short is still freed");
        assert_eq!([excess(60_000, 82_000, false), excess(60_500, 82_500, false)], [0, 500]);
    }

    #[test]
    fn a_full_node_whose_bucket_becomes_a_cache_keeps_most_keys() {
        let (mut level, mut size) = (Level::default(), 60_000);
        level.excess(&usage(8, 0), &memory(82_000), Mono(0));
        (0..100).for_each(|_| size -= level.excess(&usage(8, size), &memory(22_000 + size), Mono(0)));
        assert_eq!(size / 1000, 56);
    }

    #[test]
    fn a_fragmented_heap_makes_the_node_evict_below_the_target() {
        let fragmented = Memory { headroom_bytes: 19_000, ..memory(60_000) };
        assert_eq!(Level::default().excess(&usage(8, 50_000), &fragmented, Mono(0)), 800);
    }
}
