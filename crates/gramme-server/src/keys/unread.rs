//! Limits the memory for replies that clients have not read. A client that exceeds its own limit is disconnected. If the total exceeds the
//! shared limit, the client with the largest backlog is disconnected.

use crate::telemetry::memory::Budget;
use crate::telemetry::metrics::ShardMetrics;
use gramme_core::limits::{ARRIVING_SMALL_BYTES, UNREAD_BYTES_MAX, UNREAD_CLIENT_BYTES_MAX};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// A client that may leave its replies unread.
pub(crate) trait SlowReader: Send + Sync {
    fn id(&self) -> i64;
    fn is_leaving(&self) -> bool;
    /// Disconnects the client, which has `bytes` unread. `all_max` is the limit for all clients together.
    fn disconnect(&self, metrics: &ShardMetrics, bytes: usize, all_max: usize);
}

/// A client and its unread bytes.
type Backlog = (Arc<dyn SlowReader>, usize);

pub(crate) struct Unread {
    /// The clients with a large backlog of replies, by id.
    waiting: Mutex<BTreeMap<i64, Backlog>>,
    /// The limit on unread bytes for all clients together.
    bytes_max: usize,
}

impl Default for Unread {
    fn default() -> Unread {
        Unread { waiting: Mutex::default(), bytes_max: UNREAD_BYTES_MAX }
    }
}

impl Unread {
    /// Lowers the limits to what a node's memory allows.
    pub(crate) fn within(budget: &Budget) -> Unread {
        Unread { bytes_max: budget.unread_bytes(), ..Unread::default() }
    }

    /// Records how many bytes of replies are waiting for a client. Disconnects a client if a limit is exceeded.
    pub(crate) fn note(&self, metrics: &ShardMetrics, client: Arc<dyn SlowReader>, bytes: usize) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if bytes <= ARRIVING_SMALL_BYTES || client.is_leaving() {
            waiting.remove(&client.id());
            return;
        }
        waiting.insert(client.id(), (client, bytes));
        let evicted = self.evict(&mut waiting);
        drop(waiting);
        if let Some((client, bytes)) = evicted {
            client.disconnect(metrics, bytes, self.bytes_max);
        }
    }

    fn evict(&self, waiting: &mut BTreeMap<i64, Backlog>) -> Option<Backlog> {
        let all = waiting.iter().map(|(id, (_, bytes))| (*id, *bytes));
        let victim = pick_victim(all, self.bytes_max)?;
        waiting.remove(&victim)
    }

    pub(crate) fn forget(&self, client: &dyn SlowReader) {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).remove(&client.id());
    }
}

/// If a limit is exceeded, returns the client to disconnect: the one with the most unread bytes.
fn pick_victim(waiting: impl Iterator<Item = (i64, usize)> + Clone, all_max: usize) -> Option<i64> {
    let all: usize = waiting.clone().map(|(_, bytes)| bytes).sum();
    let (id, most) = waiting.max_by_key(|(_, bytes)| *bytes)?;
    (most > UNREAD_CLIENT_BYTES_MAX || all > all_max).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_with_the_most_unread_answers_goes_when_there_are_too_many() {
        let victim = |waiting: &[(i64, usize)]| pick_victim(waiting.iter().copied(), UNREAD_BYTES_MAX);
        assert_eq!(victim(&[]), None);
        assert_eq!(victim(&[(1, UNREAD_CLIENT_BYTES_MAX), (2, 1)]), None);
        assert_eq!(
            victim(&[(1, 7), (2, UNREAD_CLIENT_BYTES_MAX + 1)]),
            Some(2),
            "more than one client may have"
        );
        let third = UNREAD_BYTES_MAX / 3;
        assert_eq!(victim(&[(1, third), (2, third), (3, third)]), None);
        assert_eq!(victim(&[(1, third), (2, third + 2), (3, third)]), Some(2), "more than all may have");
    }
}
