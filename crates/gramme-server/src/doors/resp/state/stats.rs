//! The figures that INFO tells in the words of Redis, for dashboards that were made for it.

use super::RespShard;
use crate::doors::resp::commands::keyspace;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::databases;
use crate::service::Service;
use crate::telemetry::tally::RedisTally;
use gramme_core::limits::{DATABASES, REQUEST_MS};
use gramme_wire::Failure;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::task::spawn_local;
use tokio::time::timeout;

/// What INFO remembers between two calls.
#[derive(Default)]
pub(crate) struct Figures {
    /// The sizes of the databases, as they were counted last.
    sizes: Mutex<Vec<Line>>,
    /// Until when the node does not count again. Locked while it counts.
    rests_until: tokio::sync::Mutex<Option<Instant>>,
    /// The number of commands a second ago, and how many came in that second.
    commands: AtomicU64,
    per_second: AtomicU64,
}

/// A name and a value of INFO.
pub(crate) type Line = (&'static str, String);

impl Figures {
    /// Notes how many commands there were in the last second. Called once a second.
    pub(super) fn sample(&self, tally: &RedisTally) {
        let before = self.commands.swap(tally.commands, Relaxed);
        self.per_second.store(tally.commands.saturating_sub(before), Relaxed);
    }

    /// Returns how many commands came in the last second.
    pub(crate) fn per_second(&self) -> u64 {
        self.per_second.load(Relaxed)
    }

    /// Returns the sizes of all databases that have keys. Some clients ask for INFO whenever they connect, so the node
    /// spends at most a fiftieth of its time on counting. If that takes long, returns what it knew before.
    pub(crate) async fn sizes(shard: &RespShard) -> Vec<Line> {
        let counting = spawn_local({
            let shard = shard.clone();
            async move { shard.redis.figures.count_again(&shard.service).await }
        });
        // Ignores that the time may be over: the node goes on counting, for the next who ask.
        let _ = timeout(Duration::from_millis(REQUEST_MS), counting).await;
        shard.redis.figures.sizes_known().clone()
    }

    async fn count_again(&self, service: &Service) {
        let mut rests_until = self.rests_until.lock().await;
        let began = Instant::now();
        if rests_until.is_some_and(|until| began < until) {
            return;
        }
        if let Ok(lines) = count(service).await {
            *self.sizes_known() = lines;
        }
        *rests_until = Some(Instant::now() + began.elapsed() * REST);
    }

    fn sizes_known(&self) -> MutexGuard<'_, Vec<Line>> {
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
/// How many times as long as it took to count, the node does not count again.
const REST: u32 = 50;
