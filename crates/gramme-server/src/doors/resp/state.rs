//! The state that the Redis connections of all shards share.

pub(crate) mod clients;
pub(super) mod inbox;
pub(super) mod remainders;
pub(crate) mod stats;

use super::session::config::Encodings;
use super::session::sentinel::failover::Failover;
use crate::keys::ShardHandle;
use crate::service::{Service, readiness};
use crate::telemetry::redis::Count;
use crate::telemetry::tally::redis_sum;
use clients::Clients;
use stats::InfoStats;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// A shard, together with the Redis door's shared state.
#[derive(Clone)]
pub(crate) struct RespShard {
    pub(crate) shard: ShardHandle,
    pub(crate) redis: Arc<Shared>,
}

impl Deref for RespShard {
    type Target = ShardHandle;

    fn deref(&self) -> &ShardHandle {
        &self.shard
    }
}

#[derive(Default)]
pub(crate) struct Shared {
    pub(super) clients: Clients,
    pub(super) hot_keys: super::commands::frequency::HotKeys,
    pub(super) remainders: remainders::Remainders,
    pub(super) stats: InfoStats,
    /// Locked while SCRIPT LOAD compiles a long script on another thread.
    pub(super) compiling: tokio::sync::Mutex<()>,
    pub(super) encodings: Encodings,
    pub(super) failover: Failover,
    pub(super) tracking: super::tracking::Tracking,
    pub(super) monitors: super::session::monitor::Monitors,
    /// Each blocked client holds a clone, so the reference count is the number of blocked clients plus one.
    pub(super) blocked: Arc<()>,
    /// Whether this node has been ready at any time since it started.
    has_served: AtomicBool,
}

impl Shared {
    /// Samples the number of commands in the last second. Called once a second.
    pub(crate) fn sample(&self, service: &Service) {
        self.stats.sample(redis_sum(&service.metrics.tallies(), Count::Commands));
    }

    /// Publishes the events for Sentinel clients. Never returns.
    pub(crate) async fn watch_master(&self, service: &Service) {
        self.failover.watch(service).await;
    }

    /// Returns what this node is waiting for before it first becomes ready, or `None` if it has already been ready.
    pub(super) async fn loading_reason(&self, service: &Service) -> Option<String> {
        if self.has_served.load(Relaxed) {
            return None;
        }
        let status = readiness::evaluate(service).await;
        let lacking = status.unavailable_reason().map(str::to_owned);
        self.has_served.store(lacking.is_none(), Relaxed);
        lacking
    }
}
