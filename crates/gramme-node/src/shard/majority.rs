//! Says which requests need a majority of a key's homes, and whether this shard reaches one (`docs/guarantees.md#consistency`).

use crate::env::Mono;
use crate::shard::{Shard, within};
use gramme_core::PartitionId;
use gramme_core::bucket::{BucketSettings, Consistency, Level};
use gramme_core::limits::FALLBACK_AFTER_MS_MIN;
use gramme_wire::{Failure, Reason};
use std::pin::pin;
use std::time::Duration;

impl Shard {
    /// Whether a bucket is safe for a request with this quorum. A client that asks for less than a majority has chosen availability.
    pub(crate) fn is_safe(&self, settings: &BucketSettings, quorum: Level) -> bool {
        let n = self.live.borrow().reads().n();
        settings.consistency == Consistency::Safe && !self.options.is_eventual && quorum.count(n) > n / 2
    }

    /// Whether a request with this quorum must tell homes from fallbacks to be safe.
    pub(crate) fn needs_majority(&self, settings: &BucketSettings, quorum: Level) -> bool {
        self.live.borrow().has_fallbacks() && self.is_safe(settings, quorum)
    }

    /// Like [`Self::needs_majority`], for a write with this W, or else with that of its bucket.
    pub(crate) fn writes_need_majority(&self, bucket: &str, w: Option<Level>) -> bool {
        let settings = self.settings(bucket);
        self.needs_majority(&settings, w.unwrap_or(settings.w))
    }

    /// How many of the homes that reads use are a majority.
    pub(crate) fn majority(&self, partition: PartitionId) -> usize {
        let live = self.live.borrow();
        live.majority(live.reads(), partition)
    }

    pub(crate) fn reaches_majority(&self, partition: PartitionId) -> bool {
        self.live.borrow().is_majority(partition, |home| self.reaches(home))
    }

    /// Checks whether a partition's homes still reply. Returns when to look again.
    pub(crate) fn probe_homes(&self, partition: PartitionId) -> Mono {
        self.co_homes(partition).into_iter().for_each(|home| self.probe(home));
        self.env.now() + PROBE_AFTER
    }

    /// Waits for a read that needs a majority of the homes. Fails as soon as too many of them are lost.
    pub(crate) async fn unless_minority<T>(
        &self,
        partition: PartitionId,
        read: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let (mut read, mut until) = (pin!(read), self.env.now() + PROBE_AFTER);
        while self.reaches_majority(partition) {
            match within(self, until, read.as_mut()).await {
                Some(Err(_)) if !self.reaches_majority(partition) => {}
                Some(result) => return result,
                None => until = self.probe_homes(partition),
            }
        }
        Err(Failure::not_applied(Reason::Minority))
    }
}

const PROBE_AFTER: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MIN);
