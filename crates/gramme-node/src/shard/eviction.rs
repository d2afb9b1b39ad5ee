//! What client requests contribute to eviction: reads record the use of their keys, and writes wait or are refused if they have outrun it.

use crate::caches;
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Shard;
use gramme_core::limits::EVICTION_WAIT_MS;
use gramme_core::{Key, PartitionId};
use gramme_wire::Reason;
use gramme_wire::transact::CacheRoom;
use std::time::Duration;

impl Shard {
    /// Records that a client reads a key, if this node is one of its homes.
    #[inline]
    pub(crate) fn touch(&self, partition: PartitionId, key: &Key) {
        if self.eviction.is_enabled()
            && let Some(home) = self.home(partition)
        {
            home.touch(key);
        }
    }

    pub(crate) fn is_cache(&self, bucket: &str) -> bool {
        self.eviction.policies.borrow().contains_key(bucket)
    }

    /// Records that this node or another home evicts, for lack of memory or disk space.
    pub(crate) fn note_shortage(&self) {
        self.eviction.short_until.set(self.env.now() + SHORT_FOR);
    }

    /// Whether this node or another home has just evicted, or this node is about to.
    pub(crate) fn is_short_of_space(&self) -> bool {
        caches::is_near_target(&self.env.memory()) || self.env.now() < self.eviction.short_until.get()
    }

    /// Whether another home of a key has reported this `room`. Without a key, any peer counts.
    fn is_reported(&self, room: CacheRoom, key: Option<&Key>) -> bool {
        let (capacities, now) = (self.capacities.borrow(), self.env.now());
        let has_reported = |peer| capacities.get(peer, now).is_some_and(|capacity| capacity.caches == room);
        capacities.may_have_shortage(now)
            && match key {
                Some(key) => self.co_homes(self.partition_of(key)).into_iter().any(has_reported),
                None => self.peers().any(has_reported),
            }
    }

    /// Returns an error if a key is in a cache that must not grow. Every home has a say, since it cannot refuse the tombstones.
    pub(crate) fn check_cache_room(&self, key: &Key) -> Result<(), Reason> {
        let is_full = self.is_cache(key.bucket())
            && (caches::room(&self.env.memory()) == CacheRoom::Full
                || self.is_reported(CacheRoom::Full, Some(key)));
        if is_full { Err(Reason::OutOfMemory(CACHES_FULL.to_owned())) } else { Ok(()) }
    }

    /// Whether writes to caches, or those to other buckets, have outrun this node's eviction.
    pub(crate) fn is_eviction_behind(&self, is_cache: bool) -> bool {
        self.eviction.is_enabled()
            && (caches::is_behind(&self.env.memory(), is_cache)
                || self.eviction.has_evictable_keys.get() && self.store.is_full())
    }

    /// Whether a client's write must wait for eviction, at this node or at a home of its key.
    pub(crate) fn must_wait_for_eviction(&self, is_cache: bool, key: Option<&Key>) -> bool {
        self.is_eviction_behind(is_cache) || is_cache && self.is_reported(CacheRoom::Behind, key)
    }

    /// Delays a write that must wait until eviction has caught up, but leaves it at least half of its time.
    pub(crate) async fn wait_for_eviction(&self, is_cache: bool, key: Option<&Key>, deadline: Mono) {
        let env = &self.env;
        let until = env.now() + (deadline.since(env.now()) / 2).min(Duration::from_millis(EVICTION_WAIT_MS));
        env.probe(Probe::WaitedForEviction);
        let _in_flight = self.track_in_flight();
        while self.must_wait_for_eviction(is_cache, key) && env.now() < until {
            // The jitter keeps all waiting writes from resuming at once.
            self.sleep_with_jitter(POLL_MS).await;
        }
    }
}

const SHORT_FOR: Duration = Duration::from_secs(10);
const POLL_MS: u64 = 8;
const CACHES_FULL: &str = "a node has no memory left for caches because the tombstones of evicted keys wait for another node: `gramme status` names it";
