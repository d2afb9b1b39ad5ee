//! Measures what the evictable keys of a shard's partitions use, and picks candidates among the oldest of them.

use crate::caches::{self, CacheUsage, Space};
use crate::heal::{Healer, reclaim};
use crate::replica::{Lru, Replica, Rows};
use gramme_core::limits::EVICTED_TOGETHER_MAX;
use gramme_core::{Key, PartitionId};
use std::rc::Rc;

pub(super) struct Survey {
    pub(super) usage: CacheUsage,
    /// Whether the indexes have all evictable keys.
    pub(super) is_complete: bool,
    /// Whether an eviction frees memory even before its tombstone is reclaimed.
    pub(super) frees_at_once: bool,
    /// The partitions that have evictable keys.
    partitions: Vec<Partition>,
}

struct Partition {
    home: Rc<Replica>,
    /// Whether the tombstones of evicted keys must wait for a refill.
    is_blocked: bool,
    /// What evicting all its evictable keys would free.
    evictable: Space,
}

/// Keys of one partition that this node last saw used at or before `cutoff_ms`.
pub(super) struct Candidates {
    pub(super) home: Rc<Replica>,
    pub(super) keys: Vec<Key>,
    pub(super) cutoff_ms: u64,
}

impl Survey {
    pub(super) fn take(node: &Healer) -> Survey {
        let (hint_bytes, reserved_bytes) = (node.hints.bytes(), node.store.unfilled_cache_bytes());
        let view_bytes = node.store.view_bytes();
        let usage =
            CacheUsage { stored_bytes: hint_bytes, reserved_bytes, view_bytes, ..CacheUsage::default() };
        let mut survey = Survey { usage, is_complete: true, frees_at_once: false, partitions: Vec::new() };
        for (partition, home) in node.homes() {
            let summary = |lru: &mut Lru| {
                (lru.evictable(), lru.tombstones(), lru.cache_tombstones(), lru.is_complete())
            };
            let Some((rows, tombstones, of_caches, is_complete)) = home.with_lru(summary) else { continue };
            let is_waiting = home.has_absent()
                || !node.is_complete(&home)
                || !reclaim::blocked_by(node, partition, &home).is_empty();
            let is_blocked = home.is_incomplete();
            let evictable = freed_by(node, rows, is_blocked);
            let of_tombstones = tombstone_memory(node, Rows { keys: home.tombstones(), ..tombstones });
            let tombstone_bytes = match () {
                () if is_blocked => 0,
                () if is_waiting => tombstone_memory(node, of_caches).min(of_tombstones),
                () => of_tombstones,
            };
            let memory_bytes = freed_by(node, rows, false).memory_bytes + of_tombstones;
            let usage = CacheUsage {
                partitions: 1,
                evictable,
                tombstone_bytes,
                view_bytes: 0,
                blocked_bytes: memory_bytes - evictable.memory_bytes - tombstone_bytes,
                reserved_bytes: 0,
                is_catching_up: !is_complete || home.is_incomplete() || home.is_purging(),
                stored_bytes: stored_bytes(node, partition) + element_overhead_bytes(rows),
            };
            survey.usage = [survey.usage, usage].into_iter().sum();
            survey.frees_at_once |= freed_by(node, rows, true).memory_bytes > 0;
            survey.is_complete &= is_complete;
            survey.partitions.extend((rows.keys > 0).then_some(Partition { home, is_blocked, evictable }));
        }
        survey
    }

    pub(super) fn skip(&mut self, is_skipped: impl Fn(PartitionId) -> bool) {
        self.partitions.retain(|partition| !is_skipped(partition.home.partition()));
    }

    /// Returns how much to free on behalf of absent homes that have less memory than this node. The caches would otherwise outgrow them,
    /// and flood them when they return. If there is an excess, skips the partitions without one.
    pub(super) fn excess_for_absent_homes(&mut self, node: &Healer) -> Space {
        let (layout, own_bytes) = (node.layout(), node.env.memory().limits.limit_bytes);
        let is_smaller = |limit_bytes: u64| limit_bytes < own_bytes - own_bytes / 8;
        let capacities = node.capacities.borrow();
        let absent = capacities
            .limits_bytes
            .iter()
            .filter(|&(&peer, &limit_bytes)| is_smaller(limit_bytes) && !node.reaches(peer));
        let shares = Vec::from_iter(absent.filter_map(|(&peer, limit_bytes)| {
            Some((peer, limit_bytes.checked_div(layout.slots_of(peer) as u64)?))
        }));
        let excess = |partition: &Partition| {
            let homes = shares.iter().filter(|(peer, _)| layout.is_home(partition.home.partition(), *peer));
            homes
                .map(|&(_, share_bytes)| {
                    caches::excess_for_home(partition.evictable.memory_bytes, share_bytes)
                })
                .max()
                .unwrap_or(0)
        };
        let memory_bytes = self.partitions.iter().map(excess).sum();
        if memory_bytes > 0 {
            self.partitions.retain(|partition| excess(partition) > 0);
        }
        Space { memory_bytes, disk_bytes: 0 }
    }

    /// Returns old keys whose eviction frees about `wanted`, or less if one step cannot find enough. Visits the partitions by their
    /// [`turn`], beginning at `first`.
    pub(super) fn candidates(mut self, node: &Healer, mut wanted: Space, first: u16) -> Vec<Candidates> {
        self.partitions.retain(|partition| wanted.is_reduced_by(partition.evictable));
        let Some(cutoff_ms) = self.cutoff_ms(node) else { return Vec::new() };
        self.partitions
            .sort_unstable_by_key(|partition| turn(partition.home.partition()).wrapping_sub(first));
        let mut all = Vec::new();
        for Partition { home, is_blocked, .. } in self.partitions {
            let mut keys = Vec::new();
            home.with_lru(|lru| {
                for (key, rows) in lru.older_than(cutoff_ms, EVICTED_TOGETHER_MAX * OLDEST_DIVISOR) {
                    keys.push(key.clone());
                    wanted = wanted.minus(freed_by(node, rows, is_blocked));
                    if wanted.is_empty() || keys.len() == EVICTED_TOGETHER_MAX {
                        break;
                    }
                }
            });
            all.extend((!keys.is_empty()).then_some(Candidates { home, keys, cutoff_ms }));
            if wanted.is_empty() || all.len() == PARTITIONS_PER_STEP {
                break;
            }
        }
        all
    }

    /// Estimates the time since which the oldest eighth of the keys has not been used.
    fn cutoff_ms(&self, node: &Healer) -> Option<u64> {
        let sample = |_| {
            let random = node.env.random();
            let position = (random >> 32).checked_rem(self.partitions.len() as u64)?;
            self.partitions[position as usize]
                .home
                .with_lru(|lru| lru.sample(random & u64::from(u32::MAX)))?
        };
        let mut times: Vec<u64> = (0..SAMPLES).filter_map(sample).collect();
        times.sort_unstable();
        times.get(times.len() / OLDEST_DIVISOR).copied()
    }
}

/// Returns a partition's place in the order of visits. A visit takes up to an eighth of its keys, so neighbors are far apart in this
/// order. Otherwise DBSIZE, which counts only the first partitions, would swing by as much.
pub(super) fn turn(partition: PartitionId) -> u16 {
    partition.0.reverse_bits()
}

/// Estimates what evicting keys of this total size frees. In a blocked partition their tombstones stay, so it may free no memory at all.
fn freed_by(node: &Healer, rows: Rows, is_blocked: bool) -> Space {
    let (engine, record_bytes) = (node.env.engine(), rows.bytes + rows.keys * RECORD_OVERHEAD_BYTES);
    let in_engine =
        engine.memory_bytes(rows.keys, rows.key_bytes, record_bytes.saturating_sub(rows.key_bytes))
            + engine.memory_bytes(
                rows.elements,
                rows.element_key_bytes,
                rows.elements * ELEMENT_OVERHEAD_BYTES,
            );
    let disk_bytes = record_bytes + element_overhead_bytes(rows);
    let kept_bytes = if is_blocked { tombstone_memory(node, rows) } else { 0 };
    Space { memory_bytes: (in_engine + Lru::memory_bytes(rows)).saturating_sub(kept_bytes), disk_bytes }
}

/// Estimates the disk space of element rows beyond the names and values in them.
fn element_overhead_bytes(rows: Rows) -> u64 {
    rows.element_key_bytes + rows.elements * ELEMENT_OVERHEAD_BYTES
}

/// Each tombstone has two rows: its record, and its entry in the reclaim queue.
fn tombstone_memory(node: &Healer, Rows { keys, key_bytes, .. }: Rows) -> u64 {
    node.env.engine().memory_bytes(2 * keys, 2 * key_bytes, keys * RECORD_OVERHEAD_BYTES)
}

/// Estimates the disk space that a partition's live data needs. The engine's own figure would include data that awaits compaction.
fn stored_bytes(node: &Healer, partition: PartitionId) -> u64 {
    let sum = node.trees.with(partition, |state| {
        Some(state.sizes()?.iter().map(|(_, size)| size.bytes + size.keys * RECORD_OVERHEAD_BYTES).sum())
    });
    sum.flatten().unwrap_or(0)
}

/// The bytes of a stored record beyond its key and value: its bucket, clock, stamp and checksums.
const RECORD_OVERHEAD_BYTES: u64 = 112;
/// The same for an element row.
const ELEMENT_OVERHEAD_BYTES: u64 = 48;
const SAMPLES: usize = 128;
const OLDEST_DIVISOR: usize = 8;
const PARTITIONS_PER_STEP: usize = 32;
