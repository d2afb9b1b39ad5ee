//! Evicts from the caches that exceed their quotas (`docs/quotas.md`). Each shard frees its share of the excess, in the partitions that it
//! counts.
//!
//! Invariant: a shard evicts again only once the totals show its last eviction. Otherwise it would free the same excess twice.

use super::evict_unused;
use super::survey::Candidates;
use crate::heal::Healer;
use crate::quotas::Pace;
use crate::shard::Layer;
use futures_util::future::join_all;
use gramme_core::limits::EVICTED_TOGETHER_MAX;
use gramme_core::quota::{Quota, Usage};
use gramme_core::{Key, PartitionId};
use std::collections::BTreeMap;

pub(super) fn start_if_needed(node: &Healer) {
    let state = &node.eviction;
    if !state.is_enabled() || state.is_meeting_quotas.get() {
        return;
    }
    let mut shares = excess_shares(node, 1);
    if shares.is_empty() {
        return;
    }
    // Expired keys go first, but a lasting backlog of them must not let a cache grow without bound.
    if node.homes.borrow().values().any(|home| home.is_behind_on_expiry()) {
        shares = excess_shares(node, 2);
    }
    state.is_meeting_quotas.set(true);
    node.spawn("meet quotas", async move |node| {
        join_all(shares.iter().map(|(bucket, share)| free(&node, bucket, *share))).await;
        let delay = Pace::for_members(node.live().members().len()).delay();
        node.env.sleep_until(node.env.now() + delay).await;
        node.eviction.is_meeting_quotas.set(false);
    });
}

/// Returns how much this shard must evict from each cache, to bring it down to a `multiple` of its quota. It keeps its partitions' part of
/// that whatever the totals say: a late report of a peer could otherwise make it empty the cache.
fn excess_shares(node: &Healer, multiple: u64) -> Vec<(String, Usage)> {
    let (quotas, partitions) = (node.env.quotas(), node.live().partitions() as u128);
    let shares = quotas.measured.iter().filter_map(|own| {
        let Quota { keys_max, bytes_max } = node.settings(&own.bucket).quota();
        let quota = Quota {
            keys_max: keys_max.saturating_mul(multiple),
            bytes_max: bytes_max.saturating_mul(multiple),
        };
        let share = quotas.totals.get(&own.bucket)?.excess_share(quota, own.evictable);
        let part = |max: u64| (u128::from(max) * u128::from(own.partitions) / partitions) as u64;
        let surplus = own.used.minus(Usage { keys: part(quota.keys_max), bytes: part(quota.bytes_max) });
        let share = Usage { keys: share.keys.min(surplus.keys), bytes: share.bytes.min(surplus.bytes) };
        (!share.is_zero()).then(|| (own.bucket.clone(), share))
    });
    shares.collect()
}

/// Evicts old keys until `wanted` is free, the quota changes, or a step frees nothing.
async fn free(node: &Healer, bucket: &str, mut wanted: Usage) {
    let quota = node.settings(bucket).quota();
    while !wanted.is_zero() && node.settings(bucket).quota() == quota {
        let (victims, cutoff_ms) = choose(sample(node, bucket), wanted);
        let mut by_partition: BTreeMap<PartitionId, Vec<Key>> = BTreeMap::new();
        for victim in &victims {
            by_partition.entry(victim.partition).or_default().push(victim.key.clone());
        }
        let candidates = Vec::from_iter(by_partition.into_iter().filter_map(|(partition, mut keys)| {
            keys.truncate(EVICTED_TOGETHER_MAX);
            Some(Candidates { home: node.home(partition)?, keys, cutoff_ms })
        }));
        join_all(candidates.iter().map(|candidates| evict_unused(node, candidates))).await;
        let is_gone = |victim: &Sampled| {
            let home = node.home(victim.partition);
            home.and_then(|home| home.with_lru(|lru| lru.last_used_ms(&victim.key))) == Some(None)
        };
        if !victims.iter().any(is_gone) {
            return;
        }
        // The tombstones of the others may be on their way from their primary. If they are not, the next round makes up for them.
        wanted = victims.iter().fold(wanted, |wanted, victim| wanted.minus(victim.size));
        node.env.yield_now().await;
    }
}

struct Sampled {
    partition: PartitionId,
    key: Key,
    size: Usage,
    used_ms: u64,
}

/// Returns some of a cache's keys, from the partitions that this shard counts. An index has the keys of all caches, so the search is
/// bounded by the keys that it visits too.
fn sample(node: &Healer, bucket: &str) -> Vec<Sampled> {
    let mut partitions = node.env.quotas().counted.clone();
    let first = node.env.random().checked_rem(partitions.len() as u64).unwrap_or(0);
    partitions.rotate_left(first as usize);
    let (mut sampled, mut visits) = (Vec::new(), 0);
    for (partition, home) in
        partitions.into_iter().filter_map(|partition| Some((partition, node.home(partition)?)))
    {
        home.with_lru(|lru| {
            let visited = lru.keys_from(node.env.random()).take(VISITS_MAX - visits).inspect(|_| visits += 1);
            let found =
                visited.filter(|(key, _)| key.bucket() == bucket).take(OLDEST_DIVISOR * EVICTED_TOGETHER_MAX);
            sampled.extend(found.map(|(key, usage)| {
                let size = Usage { keys: 1, bytes: usage.bytes.into() };
                Sampled { partition, key: key.clone(), size, used_ms: usage.used_ms }
            }));
        });
        if sampled.len() >= SAMPLES || visits == VISITS_MAX {
            break;
        }
    }
    sampled
}

/// Returns the oldest keys that free `wanted`, but at most a quarter of the sample. Also returns the time since which none of that quarter
/// was used.
fn choose(mut sampled: Vec<Sampled>, mut wanted: Usage) -> (Vec<Sampled>, u64) {
    sampled.sort_by_key(|key| key.used_ms);
    sampled.truncate(sampled.len().div_ceil(OLDEST_DIVISOR));
    let cutoff_ms = sampled.last().map_or(0, |key| key.used_ms);
    sampled.retain(|key| {
        let is_needed = !wanted.is_zero();
        wanted = wanted.minus(key.size);
        is_needed
    });
    (sampled, cutoff_ms)
}

const OLDEST_DIVISOR: usize = 4;
const SAMPLES: usize = 4096;
const VISITS_MAX: usize = 1 << 17;
