//! Evicts the least recently used keys of caches while this node is short of memory or disk space (`docs/caches.md#how-it-works`).
//!
//! ```text
//! survey   measures what each partition's evictable keys use, and picks old ones
//! quota    evicts from the caches that exceed their quotas
//! scan     adds the keys that a cache already has to the LRU indexes
//! uses     asks the other homes and regions when they last saw these keys used
//! ```

mod quota;
mod scan;
mod survey;
mod uses;

pub(crate) use uses::{last_used, last_used_in_region};

use crate::caches::{self, CacheUsage, Space};
use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Policies;
use crate::shard::Layer;
use crate::transact;
use futures_util::future::join_all;
use gramme_core::bucket::Evict;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{PeerReply, PeerRequest};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use survey::{Candidates, Survey};

/// Starts the tasks that evict, if they are needed and not running. Called ten times a second.
pub(crate) fn start_if_needed(node: &Healer) {
    if !node.eviction.is_enabled() && follow_settings(node) {
        node.spawn("evict", async |node| run(&node).await);
    }
    quota::start_if_needed(node);
}

/// Checks the node's usage and evicts as needed, until no bucket allows eviction any more.
async fn run(node: &Healer) {
    let (env, mut evictor) = (&node.env, Evictor::default());
    while follow_settings(node) {
        match evictor.step(node).await {
            Duration::ZERO => env.yield_now().await,
            pause => env.sleep_until(env.now() + pause).await,
        }
    }
    env.share_cache_usage(CacheUsage::default());
    node.store.set_collections_displace_keys(false);
}

#[derive(Default)]
struct Evictor {
    /// The [turn](survey::turn) at which the next search for candidates begins.
    next: u16,
    /// Partitions whose primary has failed to evict, and until when they are skipped.
    failed: BTreeMap<PartitionId, Mono>,
    /// Until when the usage is checked more often, because the node has just been short or its usage changes quickly.
    alert_until: Mono,
    /// The memory in use at the last check.
    used_bytes: u64,
    level: caches::Level,
}

impl Evictor {
    /// Evicts a little if the node is short. Returns how long to pause.
    async fn step(&mut self, node: &Healer) -> Duration {
        let (env, state) = (&node.env, &node.eviction);
        let mut survey = Survey::take(node);
        let (all, memory) = (env.share_cache_usage(survey.usage), env.memory());
        let memory_excess = self.level.excess(&all, &memory, env.now());
        let mut wanted = caches::shortage(&survey.usage, &all, memory_excess, env.engine().usable_bytes());
        if wanted.is_empty() {
            wanted = survey.excess_for_absent_homes(node);
        }
        state.has_evictable_keys.set(!all.evictable.is_empty());
        let has_keys = !all.evictable.is_empty() || all.is_catching_up;
        node.store.set_collections_displace_keys(has_keys && caches::is_half_full(&memory));
        state.is_short.set(!wanted.is_empty() || caches::excess_memory(&all, &memory) > 0);
        // The other homes must learn quickly that their writes must wait.
        transact::report_capacity(node);
        // An eviction takes memory before it frees any, so a backlog from one idle pause could push the node over its limit.
        let before = std::mem::replace(&mut self.used_bytes, memory.used_bytes);
        if state.is_short.get()
            || before.abs_diff(memory.used_bytes) >= memory.limits.percent(1)
            || caches::is_behind(&memory, true)
        {
            self.alert_until = env.now() + ALERT_FOR;
        }
        if wanted.is_empty() {
            return if env.now() < self.alert_until { ALERT_PAUSE } else { IDLE_PAUSE };
        }
        node.note_shortage();
        // Until the indexes are complete, the oldest keys may not be in them.
        if !survey.is_complete && !node.is_eviction_behind(true) {
            return ALERT_PAUSE;
        }
        if wanted.disk_bytes == 0 && !survey.frees_at_once && caches::has_too_many_tombstones(&all, &memory) {
            return ALERT_PAUSE;
        }
        self.failed.retain(|_, until| env.now() < *until);
        survey.skip(|partition| self.failed.contains_key(&partition));
        let has_evicted = self.evict(node, survey, wanted).await;
        match has_evicted {
            // The system's figures for the process are sampled less often.
            _ if caches::is_fragmented(&memory) && caches::excess_memory(&all, &memory) == 0 => IDLE_PAUSE,
            true => Duration::ZERO,
            false => ALERT_PAUSE,
        }
    }

    /// Returns whether any key may have been evicted.
    async fn evict(&mut self, node: &Healer, survey: Survey, wanted: Space) -> bool {
        let candidates = survey.candidates(node, wanted, self.next);
        self.next =
            candidates.last().map_or(self.next, |last| survey::turn(last.home.partition()).wrapping_add(1));
        let results = join_all(candidates.iter().map(|candidates| evict_unused(node, candidates))).await;
        for (candidates, _) in candidates.iter().zip(&results).filter(|(_, result)| result.is_none()) {
            self.failed.insert(candidates.home.partition(), node.env.now() + FAILURE_PAUSE);
        }
        // The memory of the evicted values is free once their tombstones are committed.
        node.store.wait_all().await.is_ok() && results.contains(&Some(true))
    }
}

/// Makes the homes' LRU indexes follow the buckets' settings. Returns whether any bucket allows eviction.
fn follow_settings(node: &Healer) -> bool {
    let state = &node.eviction;
    let was_enabled = state.is_enabled();
    let policies = {
        let buckets = node.buckets.borrow();
        let all = || buckets.facts().map(|(name, fact)| (name, fact.settings.evict));
        let caches = || all().filter(|(_, evict)| *evict != Evict::None);
        let mut policies = state.policies.borrow_mut();
        if !caches().eq(policies.iter().map(|(name, evict)| (name.as_str(), *evict))) {
            *policies = Rc::new(caches().map(|(name, evict)| (name.to_owned(), evict)).collect());
        }
        Policies::clone(&policies)
    };
    if was_enabled || state.is_enabled() {
        node.homes.borrow().values().for_each(|home| home.set_eviction_policies(&policies));
        scan::start_if_needed(node);
    }
    state.is_enabled()
}

/// Has the primary evict those candidates that no home has seen used since the cutoff. Returns whether that may have freed anything, or
/// `None` if the primary has failed.
async fn evict_unused(node: &Healer, Candidates { home, keys, cutoff_ms }: &Candidates) -> Option<bool> {
    let (partition, cutoff_ms) = (home.partition(), *cutoff_ms);
    let last_used_ms = |key: &Key| home.with_lru(|lru| lru.last_used_ms(key)).flatten();
    let mut unknown = uses::learn(node, home, keys).await;
    // If this home was absent, the others may have evicted these keys long ago. A read then purges them.
    let is_behind = node.exchange.behind.borrow().keys().any(|(lagging, _)| *lagging == partition);
    unknown.retain(|key| is_behind && last_used_ms(key).is_some());
    let deadline = node.env.now() + FAILURE_PAUSE;
    join_all(unknown.iter().map(|key| transact::read_majority(node, partition, key, deadline))).await;
    let (unused, used): (Vec<&Key>, Vec<&Key>) = keys
        .iter()
        .filter(|key| last_used_ms(key).is_some())
        .partition(|key| last_used_ms(key) <= Some(cutoff_ms));
    used.iter().for_each(|_| node.env.probe(Probe::EvictionAverted));
    if unused.is_empty() {
        return Some(unknown.iter().any(|key| last_used_ms(key).is_none()));
    }
    let keys: Vec<Key> = unused.iter().copied().cloned().collect();
    let (primary, asked) = (primary(node, partition)?, keys.len());
    if primary == node.id() {
        transact::evict(node, partition, &keys, cutoff_ms).await.ok()?;
    } else {
        let (request, timeout) = (PeerRequest::Evict { keys, cutoff_ms }, node.timeouts().request());
        let reply = node.routes.ask(primary, partition, request, timeout).await;
        reply.filter(|reply| *reply == PeerReply::Evicted)?;
    }
    // A key that is still here was locked, is unreadable, or differs at the primary. It must not keep its place as the oldest.
    let remaining: Vec<&Key> = unused.into_iter().filter(|key| last_used_ms(key).is_some()).collect();
    join_all(remaining.iter().map(|key| home.reindex(key))).await;
    remaining.iter().for_each(|key| home.touch(key));
    // The tombstones of another primary may still be on their way.
    Some(remaining.len() < asked || primary != node.id())
}

/// Returns the home that last became the partition's primary if it is reachable, or else the first reachable home.
fn primary(node: &Healer, partition: PartitionId) -> Option<NodeId> {
    let (layout, last) = (node.layout(), node.locks.primary_state(partition).primacy.term());
    let is_usable = |home: &NodeId| node.reaches(*home) && !node.live().is_lost(*home);
    let mut homes = layout.homes(partition).iter().copied().filter(is_usable);
    homes
        .clone()
        .find(|&home| home == last.node && last.layout == node.layout_number())
        .or_else(|| homes.next())
}

const IDLE_PAUSE: Duration = Duration::from_millis(100);
const ALERT_PAUSE: Duration = Duration::from_millis(10);
const ALERT_FOR: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_millis(250);
