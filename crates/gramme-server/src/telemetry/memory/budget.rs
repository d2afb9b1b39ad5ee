//! Derives a node's memory limit from its settings and from what the system allows, and sizes caches and buffers to fit.

use super::allowance::{Allowance, Footprint, is_small_ulimit};
use crate::config::settings::Settings;
use gramme_core::limits::{
    ARRIVING_BYTES_MAX, LARGE_REQUESTS_BYTES_MAX, PEER_QUEUE_BYTES_MAX, RESP_COMMAND_BYTES_MAX,
    RESTORE_BYTES_MAX, SCRIPT_MEMORY_BYTES_MAX, UNREAD_BYTES_MAX, UNREAD_PAUSE_BYTES,
    VALUE_BYTES_DEFAULT_MAX,
};
use gramme_node::{MemoryLimits, Pressure};
use gramme_text::figures::bytes;

/// How a node divides its memory.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    pub(crate) limits: MemoryLimits,
    /// Where the limit comes from, for messages.
    pub(crate) source: &'static str,
    /// The combined size of the record cache and the block cache.
    pub(crate) cache_bytes: usize,
    /// The settings that had to be lowered, one sentence each.
    pub(crate) warnings: Vec<String>,
    /// The maximum size of the process, including memory that the allocator holds but that is not in use.
    footprint_max: Footprint,
    shards: usize,
}

impl Budget {
    pub(super) fn new(settings: &Settings, allowance: &Allowance) -> Budget {
        let (usable, mut source) = usable_bytes(allowance, settings.nodes_on_machine, settings.shards);
        let percent = |percent: u64| (usable / 100 * percent) & !(MIB - 1);
        let mut warnings = Vec::new();
        let limit_bytes = match settings.memory_mb.map(|mb| u64::from(mb) * MIB) {
            None => percent(DEFAULT_PERCENT),
            Some(wanted) if wanted <= percent(SETTING_PERCENT_MAX) => {
                source = "storage.memory_mb";
                wanted
            }
            Some(wanted) => {
                warnings.push(format!(
                    "storage.memory_mb is {}, more than {source} safely allows: the node uses {} instead",
                    wanted / MIB,
                    percent(SETTING_PERCENT_MAX) / MIB
                ));
                percent(SETTING_PERCENT_MAX)
            }
        };
        let needed_mb = settings.engine.memory_mb_min();
        if limit_bytes < u64::from(needed_mb) * MIB {
            warnings.push(format!(
                "{source} leaves a memory limit of only {}, and this node needs {needed_mb} MiB to be safe: give it more memory",
                bytes(limit_bytes)
            ));
        }
        let cache_bytes = match settings.cache_mb.map(|mb| u64::from(mb) * MIB) {
            None => CACHE_BYTES_DEFAULT.min(limit_bytes / 8),
            Some(wanted) if wanted <= limit_bytes / 2 => wanted,
            Some(wanted) => {
                warnings.push(format!(
                    "storage.cache_mb is {}, more than half of the memory limit of {}: the node uses {} instead",
                    wanted / MIB,
                    bytes(limit_bytes),
                    limit_bytes / 2 / MIB
                ));
                limit_bytes / 2
            }
        };
        let limits = MemoryLimits { limit_bytes, ceiling_bytes: percent(CEILING_PERCENT) };
        let cache_bytes = usize::try_from(cache_bytes).unwrap_or(usize::MAX);
        let footprint_max = footprint_max(allowance, settings.nodes_on_machine);
        Budget { limits, source, cache_bytes, warnings, footprint_max, shards: settings.shards }
    }

    /// Returns by how many bytes a process of this size may still grow.
    pub(super) fn headroom_bytes(&self, footprint: Footprint) -> u64 {
        let max = self.footprint_max;
        let resident = max.resident.saturating_sub(footprint.resident);
        let address_space = max.address_space.saturating_sub(footprint.address_space);
        resident.min(address_space).min(max.data.saturating_sub(footprint.data))
    }

    /// Returns the limit for one kind of buffer: `bytes_max`, or an eighth of the memory limit if that is less.
    pub(crate) fn buffer_bytes(&self, bytes_max: usize) -> usize {
        self.fraction(8, bytes_max)
    }

    /// The memory limit for all requests that are being received.
    pub(crate) fn arriving_bytes(&self) -> usize {
        self.buffer_bytes(ARRIVING_BYTES_MAX)
    }

    /// The total size of the large requests that the node processes at once. The limit is low because each request is copied several times
    /// along the way.
    pub(crate) fn processing_bytes(&self) -> usize {
        self.fraction(32, LARGE_REQUESTS_BYTES_MAX)
    }

    /// The maximum size of one Redis command, transaction or reply.
    pub(crate) fn command_bytes(&self) -> usize {
        self.buffer_bytes(RESP_COMMAND_BYTES_MAX)
    }

    /// The limit on the keys that SCAN keeps between calls.
    pub(crate) fn scan_bytes(&self) -> usize {
        self.buffer_bytes(64 << 20) / 4
    }

    /// The limit on unread replies across all Redis clients. A reply that is still being built counts at the maximum size.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.fraction(3, UNREAD_BYTES_MAX).max(4 * UNREAD_PAUSE_BYTES)
    }

    /// The maximum size of an HTTP request body. It is lower while memory is full, because the node could not decode a large body.
    pub(crate) fn body_bytes(&self, pressure: Pressure) -> usize {
        self.fraction(if pressure < Pressure::Full { 4 } else { 32 }, RESTORE_BYTES_MAX)
    }

    /// How many slow scripts the node runs at once. They may take a third of the limit, with their garbage and their writes.
    pub(crate) fn script_threads(&self) -> usize {
        (self.fraction(3, usize::MAX) / (3 * SCRIPT_MEMORY_BYTES_MAX)).max(1)
    }

    /// The bytes that one shard may queue for one peer.
    pub(crate) fn peer_queue_bytes(&self) -> usize {
        self.fraction(8 * self.shards as u64, PEER_QUEUE_BYTES_MAX).max(2 * self.processing_bytes())
    }

    /// Returns a fraction of the limit, capped at `bytes_max`. A value of the default maximum size always fits.
    fn fraction(&self, divisor: u64, bytes_max: usize) -> usize {
        let part = usize::try_from(self.limits.limit_bytes / divisor).unwrap_or(usize::MAX);
        part.max(2 * VALUE_BYTES_DEFAULT_MAX).min(bytes_max)
    }
}

/// Returns the maximum heap size for one of `nodes` processes, and which limit determines it.
fn usable_bytes(allowance: &Allowance, nodes: u32, shards: usize) -> (u64, &'static str) {
    let share = |bytes: u64| bytes / u64::from(nodes.max(1));
    let overhead = PROCESS_BYTES + SHARD_BYTES * shards as u64;
    let without_overhead = |bytes: u64| bytes - overhead.min(bytes / 2);
    let reserved = RESERVED_BYTES + SHARD_RESERVED_BYTES * shards as u64;
    let without = |reserved: u64| move |bytes: u64| bytes.saturating_sub(reserved).max(bytes / 8);
    let limits = [
        (allowance.machine.map(share).map(without_overhead), "the machine's memory"),
        (allowance.cgroup.map(share).map(without_overhead), "the cgroup's limit"),
        (allowance.data.map(without(reserved)), "ulimit -d"),
        (allowance.address_space.map(without(reserved + MAPPED_BYTES)), "ulimit -v"),
    ];
    let known = limits.into_iter().filter_map(|(bytes, source)| Some((bytes?, source)));
    known.min().unwrap_or((UNKNOWN_BYTES, "the default for an unknown machine"))
}

/// Returns the system's limits minus a margin. Large `ulimit`s are ignored: under those the allocator reserves address space in advance, so
/// the size of the address space says nothing about memory use.
fn footprint_max(allowance: &Allowance, nodes: u32) -> Footprint {
    let within = |limit: Option<u64>| {
        limit.map_or(u64::MAX, |bytes| (bytes / 100 * CEILING_PERCENT).saturating_sub(MARGIN_BYTES))
    };
    let ram = allowance.machine.into_iter().chain(allowance.cgroup).min();
    Footprint {
        resident: within(ram.map(|bytes| bytes / u64::from(nodes.max(1)))),
        data: within(allowance.data.filter(|&bytes| is_small_ulimit(bytes))),
        address_space: within(allowance.address_space.filter(|&bytes| is_small_ulimit(bytes))),
    }
}

const MIB: u64 = 1 << 20;
/// Percentages of the usable memory: the default limit, the highest limit that may be set, and the ceiling. The gap between limit and
/// ceiling is for fragmentation, reads and tombstones.
const DEFAULT_PERCENT: u64 = 75;
const SETTING_PERCENT_MAX: u64 = 85;
const CEILING_PERCENT: u64 = 92;
const MARGIN_BYTES: u64 = 8 * MIB;
/// A process's memory outside the heap: thread stacks, and the allocator's metadata and partly used pages.
const PROCESS_BYTES: u64 = 48 * MIB;
const SHARD_BYTES: u64 = 8 * MIB;
/// The corresponding overhead under a `ulimit`, which also counts memory that is reserved but untouched: entire stacks, and a page of up to
/// 4 MiB for each size class that a thread uses.
const RESERVED_BYTES: u64 = 80 * MIB;
const SHARD_RESERVED_BYTES: u64 = 24 * MIB;
/// The address space of the program's code and libraries.
const MAPPED_BYTES: u64 = 96 * MIB;
/// The usable memory if the system reports no limit: so large that only `storage.memory_mb` matters.
const UNKNOWN_BYTES: u64 = 1 << 50;
/// Enough for a few hundred thousand small values. The cache allocates only what it uses.
const CACHE_BYTES_DEFAULT: u64 = 128 * MIB;

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: Allowance =
        Allowance { machine: Some(16384 * MIB), cgroup: None, data: None, address_space: None };

    fn settings(flags: &[(&str, &str)]) -> Settings {
        let base = [("node.id", "00c0ffee00c0ffee"), ("server.shards", "1")];
        let flags: Vec<_> =
            base.iter().chain(flags).map(|(key, value)| (*key, (*value).to_owned())).collect();
        Settings::load(None, [], &flags).unwrap()
    }

    fn limit(settings: &Settings, allowance: Allowance) -> (u64, &'static str) {
        let budget = Budget::new(settings, &allowance);
        assert!(budget.limits.limit_bytes < budget.limits.ceiling_bytes);
        (budget.limits.limit_bytes / MIB, budget.source)
    }

    #[test]
    fn the_default_memory_limit_follows_the_tightest_allowance() {
        let default = settings(&[]);
        let container = Allowance { cgroup: Some(2048 * MIB), ..MACHINE };
        assert_eq!(limit(&default, MACHINE), (12245, "the machine's memory"));
        assert_eq!(limit(&default, container), (1493, "the cgroup's limit"));
        assert_eq!(limit(&default, Allowance { data: Some(300 * MIB), ..container }), (146, "ulimit -d"));
        assert_eq!(
            limit(&default, Allowance { address_space: Some(500 * MIB), ..container }),
            (225, "ulimit -v")
        );
    }

    #[test]
    fn nodes_on_one_machine_share_its_memory_but_not_their_process_limits() {
        let three = Settings { nodes_on_machine: 3, ..settings(&[]) };
        assert_eq!(limit(&three, Allowance { cgroup: Some(900 * MIB), ..MACHINE }).0, 182);
        assert_eq!(limit(&three, Allowance { data: Some(300 * MIB), ..MACHINE }).0, 146);
    }

    #[test]
    fn memory_settings_that_do_not_fit_are_lowered_with_a_warning() {
        let container = Allowance { cgroup: Some(1056 * MIB), ..MACHINE };
        let fitting = settings(&[("storage.memory_mb", "800"), ("storage.cache_mb", "400")]);
        assert_eq!(limit(&fitting, container), (800, "storage.memory_mb"));
        assert_eq!(Budget::new(&fitting, &container).warnings, [""; 0]);
        let budget =
            Budget::new(&settings(&[("storage.memory_mb", "2000"), ("storage.cache_mb", "500")]), &container);
        assert_eq!(
            budget.warnings,
            [
                "storage.memory_mb is 2000, more than the cgroup's limit safely allows: the node uses 850 instead",
                "storage.cache_mb is 500, more than half of the memory limit of 850 MiB: the node uses 425 instead"
            ]
        );
    }

    #[test]
    fn a_node_warns_if_the_system_allows_too_little_memory_for_its_engine() {
        let small = Allowance { data: Some(204 * MIB), ..MACHINE };
        assert_eq!(Budget::new(&settings(&[]), &small).warnings, [""; 0]);
        assert_eq!(
            Budget::new(&settings(&[("storage.engine", "fjall")]), &small).warnings,
            [
                "ulimit -d leaves a memory limit of only 75 MiB, and this node needs 96 MiB to be safe: give it more memory"
            ]
        );
    }

    #[test]
    fn the_headroom_ends_before_the_nearest_limit_of_the_system() {
        let headroom = |allowance: Allowance, resident: u64, data: u64| {
            let footprint = Footprint { resident: resident * MIB, data: data * MIB, address_space: 0 };
            Budget::new(&settings(&[]), &allowance).headroom_bytes(footprint) / MIB
        };
        let both = Allowance { cgroup: Some(1000 * MIB), data: Some(1500 * MIB), ..MACHINE };
        assert_eq!(
            [headroom(both, 900, 1000), headroom(both, 950, 1000), headroom(both, 500, 1350)],
            [12, 0, 22]
        );
        let reserves_ahead = Allowance { data: Some(4000 * MIB), ..both };
        assert_eq!(headroom(reserves_ahead, 900, 3990), 12);
    }

    #[test]
    fn a_node_whose_memory_is_full_takes_only_small_bodies() {
        let budget = Budget::new(&settings(&[("storage.memory_mb", "128")]), &MACHINE);
        assert_eq!([Pressure::High, Pressure::Full].map(|level| budget.body_bytes(level) >> 20), [32, 4]);
    }

    #[test]
    fn caches_and_buffers_shrink_only_under_a_small_memory_limit() {
        let sizes = |budget: Budget| {
            let buffers = [
                budget.arriving_bytes(),
                budget.command_bytes(),
                budget.peer_queue_bytes(),
                budget.unread_bytes(),
            ];
            (budget.cache_bytes >> 20, budget.processing_bytes() >> 20, buffers.map(|bytes| bytes >> 20))
        };
        assert_eq!(sizes(Budget::new(&settings(&[]), &MACHINE)), (128, 32, [256, 64, 192, 256]));
        assert_eq!(
            sizes(Budget::new(&settings(&[("storage.memory_mb", "128")]), &MACHINE)),
            (16, 4, [16, 16, 16, 42])
        );
    }
}
