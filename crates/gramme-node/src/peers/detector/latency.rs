//! Tracks a peer's latency for one kind of request: percentiles over the last few thousand replies, and a moving average for replica
//! selection.

use crate::env::Mono;
use crate::window::{micros, new_histogram};
use hdrhistogram::Histogram;
use std::time::Duration;

/// The latencies of the last few thousand requests, in two alternating histograms so that old samples age out.
pub(super) struct Latency {
    young: Histogram<u32>,
    old: Histogram<u32>,
    average_us: u64,
    replied_at: Mono,
    pub(super) p95_us: u64,
    pub(super) p99_us: u64,
}

impl Default for Latency {
    fn default() -> Latency {
        let (young, old) = (new_histogram(), new_histogram());
        Latency { young, old, average_us: 0, replied_at: Mono(0), p95_us: 0, p99_us: 0 }
    }
}

impl Latency {
    pub(super) fn record(&mut self, took: Duration, now: Mono) {
        let us = micros(took);
        self.average_us = if self.average_us == 0 { us } else { (7 * self.average_us + us) / 8 };
        self.replied_at = now;
        self.young.saturating_record(us);
        let count = self.young.len();
        if count.is_multiple_of(REFRESH_EVERY) {
            (self.p95_us, self.p99_us) = (self.at(0.95), self.at(0.99));
        }
        if count >= GENERATION {
            std::mem::swap(&mut self.young, &mut self.old);
            self.young.reset();
        }
    }

    /// A percentile, in microseconds; 0 if nothing was measured.
    pub(super) fn at(&self, quantile: f64) -> u64 {
        let fuller = if self.old.len() > self.young.len() { &self.old } else { &self.young };
        if fuller.is_empty() { 0 } else { fuller.value_at_quantile(quantile) }
    }

    /// The expected latency of the next reply, in microseconds. It halves with every second without a reply, so that a slow peer is
    /// eventually tried again.
    pub(super) fn expected_us(&self, now: Mono) -> u64 {
        let quiet_s = now.since(self.replied_at).as_secs().min(63);
        (self.average_us >> quiet_s).max(1)
    }
}

const REFRESH_EVERY: u64 = 64;
const GENERATION: u64 = 4096;
