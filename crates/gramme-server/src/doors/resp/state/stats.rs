//! The Redis-style statistics in INFO, for dashboards that were built for Redis.

use super::RespShard;
use crate::doors::resp::commands::keyspace;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::databases;
use crate::service::Service;
use crate::telemetry::redis::Count;
use crate::telemetry::tally::redis_sum;
use gramme_commands::table;
use gramme_core::limits::DATABASES;
use gramme_wire::Failure;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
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
    /// The accepted and the refused connections at the last CONFIG RESETSTAT.
    connections: [AtomicU64; 2],
}

/// A field of INFO: its name and value.
pub(crate) type Line = (&'static str, String);

impl InfoStats {
    /// Samples the number of commands in the last second. Called once a second.
    pub(super) fn sample(&self, commands: u64) {
        let before = self.commands.swap(commands, Relaxed);
        self.per_second.store(commands.saturating_sub(before), Relaxed);
    }

    /// `CONFIG RESETSTAT`.
    pub(crate) fn reset(shard: &RespShard) {
        shard.service.metrics.tallies().iter().for_each(|tally| tally.redis.reset());
        shard
            .redis
            .stats
            .connections
            .iter()
            .zip(connections(shard))
            .for_each(|(base, now)| base.store(now, Relaxed));
    }

    /// Returns the counters of the section Stats.
    pub(crate) fn counters(shard: &RespShard) -> Vec<Line> {
        let (tallies, stats) = (shard.service.metrics.tallies(), &shard.redis.stats);
        let sum = |count| redis_sum(&tallies, count);
        let [accepted, refused] =
            [0, 1].map(|at| connections(shard)[at].saturating_sub(stats.connections[at].load(Relaxed)));
        let [_, keys, prefixes] = shard.redis.tracking.sizes();
        let counters = [
            ("total_connections_received", accepted),
            ("total_commands_processed", sum(Count::Commands)),
            ("instantaneous_ops_per_sec", stats.per_second.load(Relaxed)),
            ("total_net_input_bytes", sum(Count::BytesIn)),
            ("total_net_output_bytes", sum(Count::BytesOut)),
            ("keyspace_hits", sum(Count::Hits)),
            ("keyspace_misses", sum(Count::Misses)),
            ("expired_keys", sum(Count::Expired)),
            ("evicted_keys", sum(Count::Evicted)),
            ("rejected_connections", refused),
            ("total_error_replies", sum(Count::Errors)),
            ("tracking_total_items", keys as u64),
            ("tracking_total_prefixes", prefixes as u64),
        ];
        counters.into_iter().map(|(name, count)| (name, count.to_string())).collect()
    }

    /// Returns the section Commandstats.
    pub(crate) fn commands(service: &Service) -> Vec<(String, String)> {
        let tallies = service.metrics.tallies();
        let line = |(position, entry): (usize, &&table::Entry)| {
            let sum =
                |at: usize| tallies.iter().map(|tally| tally.redis.of_command(position)[at]).sum::<u64>();
            let [calls, us, rejected, failed] = [0, 1, 2, 3].map(sum);
            let each = us as f64 / calls.max(1) as f64;
            let value = format!(
                "calls={calls},usec={us},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
            );
            (calls + rejected > 0).then(|| (format!("cmdstat_{}", entry.name), value))
        };
        table::all().iter().enumerate().filter_map(line).collect()
    }

    /// Returns the section Errorstats.
    pub(crate) fn errors(service: &Service) -> Vec<(String, String)> {
        let mut counts: BTreeMap<String, u64> = BTreeMap::new();
        for tally in service.metrics.tallies().iter() {
            tally
                .redis
                .errors()
                .iter()
                .for_each(|(code, count)| *counts.entry(code.clone()).or_default() += count);
        }
        counts
            .into_iter()
            .map(|(code, count)| (format!("errorstat_{code}"), format!("count={count}")))
            .collect()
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

fn connections(shard: &RespShard) -> [u64; 2] {
    [shard.redis.clients.total_connections() as u64, shard.service.connection_limit.refused() as u64]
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
