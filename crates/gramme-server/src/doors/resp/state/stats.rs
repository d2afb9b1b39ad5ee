//! The Redis-style statistics in INFO, for dashboards that were built for Redis.

use super::RespShard;
use crate::doors::resp::commands::keyspace;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::databases;
use crate::service::Service;
use crate::telemetry::tally::RedisTally;
use gramme_core::limits::DATABASES;
use gramme_wire::Failure;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::task::spawn_local;
use tokio::time::timeout;

/// The state that INFO keeps between calls.
#[derive(Default)]
pub(crate) struct InfoStats {
    /// The database sizes from the last count.
    sizes: Mutex<Vec<Line>>,
    /// The earliest time of the next count. Locked while counting.
    next_count_at: tokio::sync::Mutex<Option<Instant>>,
    /// The command total at the last sample, and the number of commands in the second before it.
    commands: AtomicU64,
    per_second: AtomicU64,
}

/// A field of INFO: its name and value.
pub(crate) type Line = (&'static str, String);

impl InfoStats {
    /// Samples the number of commands in the last second. Called once a second.
    pub(super) fn sample(&self, tally: &RedisTally) {
        let before = self.commands.swap(tally.commands, Relaxed);
        self.per_second.store(tally.commands.saturating_sub(before), Relaxed);
    }

    /// Returns how many commands arrived in the last second.
    pub(crate) fn per_second(&self) -> u64 {
        self.per_second.load(Relaxed)
    }

    /// Returns the sizes of all non-empty databases. Some clients send INFO on every connect, so the node spends at most 2% of its time
    /// counting. If counting is slow, returns the previous result.
    pub(crate) async fn sizes(shard: &RespShard) -> Vec<Line> {
        let counting = spawn_local({
            let shard = shard.clone();
            async move { shard.redis.stats.recount(&shard.service).await }
        });
        // On timeout, the count continues in the background for later callers.
        let _ = timeout(shard.service.cluster.timeouts.request(), counting).await;
        shard.redis.stats.cached_sizes().clone()
    }

    async fn recount(&self, service: &Service) {
        let mut next_count_at = self.next_count_at.lock().await;
        let began = Instant::now();
        if next_count_at.is_some_and(|until| began < until) {
            return;
        }
        if let Ok(lines) = count(service).await {
            *self.cached_sizes() = lines;
        }
        *next_count_at = Some(Instant::now() + began.elapsed() * PAUSE_FACTOR);
    }

    fn cached_sizes(&self) -> MutexGuard<'_, Vec<Line>> {
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn count(service: &Service) -> Result<Vec<Line>, Box<Failure>> {
    let mut lines = Vec::new();
    for (database, name) in NAMES.into_iter().enumerate() {
        if database > 0 && !databases::is_open(service, database).await? {
            continue;
        }
        let size = keyspace::size(service, Scope { database, ..Scope::default() }).await?;
        if size.keys > 0 {
            let value = format!("keys={},expires={},avg_ttl={}", size.keys, size.expires, size.ttl_ms);
            lines.push((name, value));
        }
    }
    Ok(lines)
}

const NAMES: [&str; DATABASES] = [
    "db0", "db1", "db2", "db3", "db4", "db5", "db6", "db7", "db8", "db9", "db10", "db11", "db12", "db13",
    "db14", "db15",
];
/// The pause between counts, as a multiple of the last count's duration.
const PAUSE_FACTOR: u32 = 50;
