//! Measures the memory of this process against its limit (`docs/storage.md#memory`).
//!
//! [`allowance`] reads the system's limits, and [`budget`] divides the memory. `gramme-node` decides what to refuse at each pressure level.

mod allowance;
mod budget;

pub(crate) use allowance::status_bytes;
pub(crate) use budget::Budget;

use crate::config::settings::Settings;
use allowance::Allowance;
use gramme_api::status;
use gramme_node::{CacheUsage, Memory, MemoryLimits, Pressure};
use gramme_text::figures::bytes;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// The allocator of the program that runs the server.
pub trait Heap: Send + Sync {
    /// Returns the bytes that are in use. Every write calls this, so it must be cheap.
    fn allocated_bytes(&self) -> u64;

    /// Returns free pages to the operating system.
    fn release_free_pages(&self);
}

/// The memory use of this process, shared by all its threads.
pub(crate) struct MemoryGauge {
    /// The budget at startup, which sizes caches and buffers.
    pub(crate) budget: Budget,
    /// The budget under the cgroup's present limit, which sets the pressure.
    current: Mutex<Budget>,
    /// The limits of `current`, for reading without a lock.
    limit_bytes: AtomicU64,
    ceiling_bytes: AtomicU64,
    settings: Settings,
    /// The system's limits at startup.
    allowance: Allowance,
    /// See [`Budget::script_threads`].
    pub(crate) script_threads: Arc<Semaphore>,
    /// The allocator's statistics. Without them, the resident memory counts as used.
    heap: Option<Arc<dyn Heap>>,
    /// The resident memory at the last sample.
    resident_bytes: AtomicU64,
    /// The usage at which the process would come too close to a system limit, as of the last sample. Fragmentation lowers it.
    capacity_bytes: AtomicU64,
    peak_bytes: AtomicU64,
    /// What each shard has last reported about its caches.
    cache_usage: Mutex<Vec<CacheUsage>>,
    evictable_bytes: AtomicU64,
    cache_bytes: AtomicU64,
    /// The last pressure level, as an index into [`Pressure::ALL`].
    pressure: AtomicU8,
}

impl MemoryGauge {
    /// Derives the memory limit from the system's limits and the settings, and logs it.
    pub(crate) fn new(settings: &Settings, heap: Option<Arc<dyn Heap>>) -> Arc<MemoryGauge> {
        let allowance = allowance::read();
        let budget = Budget::new(settings, &allowance);
        log_limit(&budget);
        let gauge = MemoryGauge {
            script_threads: Arc::new(Semaphore::new(budget.script_threads())),
            current: Mutex::new(budget.clone()),
            limit_bytes: AtomicU64::new(budget.limits.limit_bytes),
            ceiling_bytes: AtomicU64::new(budget.limits.ceiling_bytes),
            budget,
            settings: settings.clone(),
            allowance,
            heap,
            resident_bytes: AtomicU64::new(0),
            capacity_bytes: AtomicU64::new(u64::MAX),
            peak_bytes: AtomicU64::new(0),
            cache_usage: Mutex::new(vec![CacheUsage::default(); settings.shards]),
            evictable_bytes: AtomicU64::new(0),
            cache_bytes: AtomicU64::new(0),
            pressure: AtomicU8::new(0),
        };
        gauge.sample();
        Arc::new(gauge)
    }

    /// Returns the current usage and pressure. Costs a few atomic loads and no system call.
    pub(crate) fn read(&self) -> Memory {
        let used_bytes = self.used_bytes();
        let (limits, before) = (self.limits(), Pressure::ALL[usize::from(self.pressure.load(Relaxed))]);
        let evictable_bytes = self.evictable_bytes.load(Relaxed).min(used_bytes);
        let (cache_bytes, capacity_bytes) =
            (self.cache_bytes.load(Relaxed), self.capacity_bytes.load(Relaxed));
        let pressure = limits.pressure(used_bytes, cache_bytes, capacity_bytes, before);
        if pressure != before {
            self.pressure.store(pressure as u8, Relaxed);
        }
        Memory {
            pressure,
            used_bytes,
            evictable_bytes,
            cache_bytes,
            headroom_bytes: capacity_bytes.saturating_sub(used_bytes),
            limits,
        }
    }

    pub(crate) fn limits(&self) -> MemoryLimits {
        MemoryLimits {
            limit_bytes: self.limit_bytes.load(Relaxed),
            ceiling_bytes: self.ceiling_bytes.load(Relaxed),
        }
    }

    fn current(&self) -> MutexGuard<'_, Budget> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Derives the memory limit again, since a container can be resized while it runs.
    fn follow_cgroup(&self, cgroup: Option<u64>) {
        let budget = Budget::new(&self.settings, &Allowance { cgroup, ..self.allowance });
        if self.limit_bytes.swap(budget.limits.limit_bytes, Relaxed) != budget.limits.limit_bytes {
            log_limit(&budget);
        }
        self.ceiling_bytes.store(budget.limits.ceiling_bytes, Relaxed);
        *self.current() = budget;
    }

    /// Records what a shard's caches use, and returns the sum for all shards.
    pub(crate) fn share_cache_usage(&self, shard: usize, usage: CacheUsage) -> CacheUsage {
        let mut shards = self.cache_usage.lock().unwrap_or_else(PoisonError::into_inner);
        shards[shard] = usage;
        let all: CacheUsage = shards.iter().copied().sum();
        self.evictable_bytes.store(all.evictable_memory_bytes(), Relaxed);
        self.cache_bytes.store(all.memory_bytes(), Relaxed);
        all
    }

    fn used_bytes(&self) -> u64 {
        self.heap.as_ref().map_or_else(|| self.resident_bytes.load(Relaxed), |heap| heap.allocated_bytes())
    }

    /// Returns the highest usage sampled so far.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Relaxed).max(self.read().used_bytes)
    }

    /// Returns the `memory` part of the status.
    pub(crate) fn status(&self) -> status::Memory {
        let memory = self.read();
        status::Memory {
            used_bytes: memory.used_bytes,
            evictable_bytes: memory.evictable_bytes,
            resident_bytes: allowance::footprint().map(|footprint| footprint.resident),
            limit_bytes: memory.limits.limit_bytes,
            full_bytes: memory.limits.full_bytes(),
            limit_source: self.current().source.to_owned(),
            pressure: memory.pressure.as_str().into(),
        }
    }

    /// Samples the resident memory and the cgroup's limit forever, and logs changes in pressure.
    pub(crate) async fn monitor(&self) {
        let (mut logged, mut logged_at) = (Pressure::Normal, None::<Instant>);
        let mut followed_at = Instant::now();
        loop {
            if followed_at.elapsed() >= CGROUP_PERIOD {
                followed_at = Instant::now();
                // A file that cannot be read, as when the process is out of descriptors, must not lift the limit.
                if let Ok(cgroup) = allowance::cgroup() {
                    self.follow_cgroup(cgroup);
                }
            }
            let resident_bytes = self.sample();
            let memory = self.read();
            let may_log = logged_at.is_none_or(|at| at.elapsed() >= LOG_PAUSE);
            if memory.pressure > logged || (memory.pressure < logged && may_log) {
                log_change(logged, &memory, resident_bytes);
                (logged, logged_at) = (memory.pressure, Some(Instant::now()));
            }
            let is_far_below = resident_bytes < memory.limits.limit_bytes / 2;
            tokio::time::sleep(if is_far_below { IDLE_SAMPLE_PERIOD } else { SAMPLE_PERIOD }).await;
        }
    }

    /// Measures the process, and returns its resident memory.
    fn sample(&self) -> u64 {
        let mut footprint = allowance::footprint().unwrap_or_default();
        let limit_bytes = self.limits().limit_bytes;
        let is_tight = footprint.resident > limit_bytes || self.current().headroom_bytes(footprint) == 0;
        if let Some(heap) = self.heap.as_ref().filter(|_| is_tight) {
            heap.release_free_pages();
            footprint = allowance::footprint().unwrap_or_default();
        }
        self.resident_bytes.store(footprint.resident, Relaxed);
        let used_bytes = self.used_bytes();
        // With no headroom, set the capacity to 0. Otherwise the few bytes that are freed before the next sample would look like free
        // capacity.
        let capacity_bytes = match self.current().headroom_bytes(footprint) {
            0 => 0,
            headroom => used_bytes.saturating_add(headroom),
        };
        self.capacity_bytes.store(capacity_bytes, Relaxed);
        self.peak_bytes.fetch_max(used_bytes, Relaxed);
        footprint.resident
    }
}

fn log_limit(budget: &Budget) {
    budget.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    tracing::info!("the memory limit is {}, set by {}", bytes(budget.limits.limit_bytes), budget.source);
}

fn log_change(before: Pressure, memory: &Memory, resident_bytes: u64) {
    let usage = format!(
        "{} of {} in use, {} resident",
        bytes(memory.used_bytes),
        bytes(memory.limits.limit_bytes),
        bytes(resident_bytes)
    );
    match memory.pressure {
        Pressure::Normal | Pressure::High if before >= Pressure::Full => {
            tracing::info!("memory is free again ({usage}): this node accepts all writes");
        }
        Pressure::Normal => tracing::info!("memory is no longer low ({usage})"),
        Pressure::High => tracing::warn!(
            "memory is low ({usage}): above {} this node refuses writes that need more; delete keys, raise storage.memory_mb or add nodes",
            bytes(memory.limits.full_bytes())
        ),
        Pressure::Full => tracing::error!(
            "memory is full ({usage}): this node refuses clients' writes that need more, and serves reads and deletes; delete keys, raise storage.memory_mb or add nodes"
        ),
        Pressure::Critical => tracing::error!(
            "memory is full ({usage}): this node also refuses new data from other nodes, and catches up once memory is free"
        ),
        Pressure::Exhausted => tracing::error!(
            "memory is exhausted ({usage}): this node refuses deletes too, until tombstones are removed; give it more memory if this lasts"
        ),
    }
}

const SAMPLE_PERIOD: Duration = Duration::from_millis(100);
const IDLE_SAMPLE_PERIOD: Duration = Duration::from_secs(1);
const CGROUP_PERIOD: Duration = Duration::from_secs(5);
/// A drop in pressure is logged at most this often, so that a node at its limit does not flood the log.
const LOG_PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    struct FixedHeap(u64);

    impl Heap for FixedHeap {
        fn allocated_bytes(&self) -> u64 {
            self.0
        }

        fn release_free_pages(&self) {}
    }

    #[test]
    fn the_limit_and_the_pressure_follow_a_resized_cgroup() {
        let flags = [("node.id", "00c0ffee00c0ffee".to_owned()), ("server.shards", "1".to_owned())];
        let settings = Settings::load(None, [], &flags).unwrap();
        let gauge = MemoryGauge::new(&settings, Some(Arc::new(FixedHeap(140 * MIB))));
        for (cgroup_mb, limit_mb, pressure) in [(256, 150, Pressure::Full), (512, 341, Pressure::Normal)] {
            gauge.follow_cgroup(Some(cgroup_mb * MIB));
            let memory = gauge.read();
            assert_eq!((memory.limits.limit_bytes / MIB, memory.pressure), (limit_mb, pressure));
            assert_eq!(gauge.status().limit_source, "the cgroup's limit");
        }
    }
}
