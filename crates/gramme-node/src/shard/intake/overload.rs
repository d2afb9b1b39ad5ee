//! Tracks whether a shard is overloaded, by which bucket, and how much it may still resend. Callers pass in the current time.

use crate::env::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Overload {
    /// When the queueing delay first reached its limit, and when it last did.
    episode: Option<(Mono, Mono)>,
    /// The requests that have queued lately, by bucket.
    queued: BTreeMap<String, u64>,
    queued_total: u64,
    /// The bucket of the last request that has queued, and when one last followed that of another bucket.
    last_bucket: String,
    contended_at: Option<Mono>,
    /// Each resend adds [`RESEND_COST`], and each request that starts subtracts 1.
    resend_debt: usize,
}

impl Overload {
    /// Records that a request has queued for too long.
    pub(super) fn note_delay(&mut self, now: Mono) {
        let began = self.episode.filter(|_| self.is_active(now)).map_or(now, |(began, _)| began);
        self.episode = Some((began, now));
    }

    pub(super) fn is_active(&self, now: Mono) -> bool {
        self.episode.is_some_and(|(_, last)| now.since(last) < AFTERMATH)
    }

    /// Whether the overload is more than a burst, so that operators should know of it.
    pub(super) fn is_lasting(&self, now: Mono) -> bool {
        self.is_active(now) && self.episode.is_some_and(|(began, last)| last.since(began) >= BURST_MAX)
    }

    pub(super) fn count_queued(&mut self, bucket: &str, now: Mono) {
        if self.last_bucket != bucket {
            self.contended_at = (self.queued_total > 0).then_some(now);
            bucket.clone_into(&mut self.last_bucket);
        }
        match self.queued.get_mut(bucket) {
            Some(count) => *count += 1,
            None => _ = self.queued.insert(bucket.to_owned(), 1),
        }
        self.queued_total += 1;
        if self.queued_total.is_multiple_of(HALVED_AFTER) {
            self.queued.values_mut().for_each(|count| *count /= 2);
            self.queued.retain(|_, count| *count > 0);
        }
    }

    /// Whether several buckets have lately had to queue.
    pub(super) fn is_contended(&self, now: Mono) -> bool {
        self.contended_at.is_some_and(|at| now.since(at) < CONTENTION_LASTS)
    }

    pub(super) fn busiest_bucket(&self) -> Option<String> {
        self.queued.iter().max_by_key(|(_, count)| **count).map(|(bucket, _)| bucket.clone())
    }

    pub(super) fn count_start(&mut self) {
        self.resend_debt = self.resend_debt.saturating_sub(1);
    }

    /// Returns whether the budget allows so many more resends, and charges for them if so.
    pub(super) fn try_resend(&mut self, count: usize) -> bool {
        let is_allowed = self.resend_debt + (count.max(1) - 1) * RESEND_COST < RESEND_BURST * RESEND_COST;
        self.resend_debt += if is_allowed { count * RESEND_COST } else { 0 };
        is_allowed
    }
}

/// How long an overload counts after its queue is gone. The requests of clients that have left may still be in the sockets.
const AFTERMATH: Duration = Duration::from_secs(1);
const CONTENTION_LASTS: Duration = Duration::from_secs(10);
const BURST_MAX: Duration = Duration::from_secs(2);
const HALVED_AFTER: u64 = 1024;
/// One request in this many may be sent again.
const RESEND_COST: usize = 10;
const RESEND_BURST: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resends_add_at_most_a_tenth() {
        let mut overload = Overload::default();
        let resend = |_: &u32| {
            overload.count_start();
            overload.try_resend(1)
        };
        assert_eq!((0..1000).filter(resend).count(), 110);
    }

    #[test]
    fn the_busiest_bucket_is_that_of_the_recent_requests() {
        let mut overload = Overload::default();
        (0..100_000).for_each(|_| overload.count_queued("yesterday", Mono(0)));
        (0..3000).for_each(|_| overload.count_queued("today", Mono(0)));
        assert_eq!(overload.busiest_bucket().as_deref(), Some("today"));
    }
}
