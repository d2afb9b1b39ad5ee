//! What client requests contribute to eviction: reads record the use of their keys, and writes wait if they have outrun it.

use super::Node;
use crate::caches;
use crate::env::Mono;
use crate::probe::Probe;
use gramme_core::limits::EVICTION_WAIT_MS;
use gramme_core::{Key, PartitionId};
use std::time::Duration;

impl Node {
    /// Records that a client reads a key, if this node is one of its homes.
    #[inline]
    pub(crate) fn touch(&self, partition: PartitionId, key: &Key) {
        if self.0.eviction.is_enabled()
            && let Some(home) = self.home(partition)
        {
            home.touch(key);
        }
    }

    /// Whether a client's write should call [`Node::wait_for_eviction`] first.
    #[inline]
    pub(crate) fn is_eviction_behind(&self) -> bool {
        self.0.eviction.is_enabled()
            && (caches::is_behind(&self.0.env.memory())
                || self.0.eviction.has_evictable_keys.get() && self.0.store.is_full())
    }

    /// Delays a client's write until eviction has caught up, but leaves it at least half of its time.
    pub(crate) async fn wait_for_eviction(&self, deadline: Mono) {
        let env = &self.0.env;
        let until = env.now() + (deadline.since(env.now()) / 2).min(Duration::from_millis(EVICTION_WAIT_MS));
        env.probe(Probe::WaitedForEviction);
        let _in_flight = self.track_in_flight();
        while self.is_eviction_behind() && env.now() < until {
            // The jitter keeps all waiting writes from resuming at once.
            self.sleep_with_jitter(POLL_MS).await;
        }
    }
}

const POLL_MS: u64 = 8;
