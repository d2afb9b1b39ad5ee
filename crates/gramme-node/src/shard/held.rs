//! Says whether a primary must wait for the entries of transactions before it uses a key (`docs/rounds.md#transactions`).

use super::state::Held;
use crate::env::Mono;
use crate::shard::Shard;
use gramme_core::{Key, PartitionId};
use std::time::Duration;

impl Shard {
    /// Whether this node is a partition's primary, and knows all its entries.
    pub(crate) fn has_ledger(&self, partition: PartitionId) -> bool {
        let (layout, state) = (self.layout_number(), self.locks.primary_state(partition));
        state.primacy.is_primary(layout) && state.recovered_in == state.primacy.term()
    }

    /// Returns since when this node has been a partition's primary, if it is still recovering the ledger.
    pub(crate) fn recovering_since(&self, partition: PartitionId) -> Option<Mono> {
        let is_recovering =
            !self.has_ledger(partition) && self.is_primary(partition) && self.reaches_majority(partition);
        is_recovering.then(|| self.locks.primary_state(partition).serving_since)
    }

    /// Returns since when an entry holds a key, or since when a ledger that may have such an entry is being recovered.
    pub(crate) fn held_since(&self, partition: PartitionId, key: &Key, held: Held) -> Option<Mono> {
        self.recovering_since(partition).or_else(|| self.locks.holds.since(key, held))
    }

    pub(crate) fn is_held(&self, partition: PartitionId, key: &Key, held: Held) -> bool {
        self.held_since(partition, key, held).is_some()
    }

    /// Whether no entry is about to change a key. The holds end with the term, although the next primary may still apply their entries.
    pub(crate) fn has_all_changes(&self, partition: PartitionId, key: &Key) -> bool {
        self.is_primary(partition) && !self.is_held(partition, key, Held::Unapplied)
    }

    /// Returns when a write that needs no old value stops waiting for a hold that began at `since`.
    pub(crate) fn hold_timeout(&self, partition: PartitionId, since: Mono) -> Mono {
        match self.reaches_majority(partition) {
            true => since + self.timeouts().held_key() + self.extra_time(),
            false => since,
        }
    }

    /// Waits until a key may be written without an entry, unless it has been held for too long.
    pub(crate) async fn await_settled(&self, partition: PartitionId, key: &Key) {
        while let Some(since) = self.held_since(partition, key, Held::Unsettled)
            && let until = self.hold_timeout(partition, since)
            && self.env.now() < until
        {
            let has_changed =
                || (self.held_since(partition, key, Held::Unsettled) != Some(since)).then_some(());
            let next_check = until.min(self.env.now() + MAJORITY_CHECK);
            Box::pin(self.wait_until(next_check, &self.locks.holds.changed, has_changed)).await;
        }
    }
}

/// How often a waiting write checks that the majority, which must settle its key, is still in reach.
const MAJORITY_CHECK: Duration = Duration::from_millis(10);
