//! Chooses the requests of a shard that `top` counts. A request is chosen in proportion to its share of the last second's requests, bytes
//! or time, whichever is largest, and then stands for all that were skipped in its place (Horvitz and Thompson, 1952). So a huge reply
//! among many small ones is always counted, and a busy shard pays for at most one request in [`ONE_IN_MAX`], plus a hundred a second.

use super::Finished;
use std::time::{Duration, Instant};

#[derive(Default)]
pub(in crate::telemetry) struct Sampler {
    number: u64,
    second_ends: Option<Instant>,
    /// The requests, bytes and microseconds of the previous second and of this one.
    previous: [u64; 3],
    current: [u64; 3],
}

impl Sampler {
    /// Returns for how many requests this one stands, or `None` if it is skipped.
    pub(in crate::telemetry) fn weigh(&mut self, request: &Finished<'_>) -> Option<u64> {
        if self.second_ends.is_none_or(|end| request.ended >= end) {
            let is_adjacent = self.second_ends.is_some_and(|end| request.ended < end + SECOND);
            self.previous = if is_adjacent { self.current } else { [0; 3] };
            (self.current, self.second_ends) = ([0; 3], Some(request.ended + SECOND));
        }
        let own = [1, request.received_bytes + request.sent_bytes, request.took.as_micros() as u64];
        let mut one_in = ONE_IN_MAX;
        for ((own, current), previous) in own.into_iter().zip(&mut self.current).zip(self.previous) {
            *current = current.saturating_add(own);
            one_in = one_in
                .min(previous.max(*current).checked_div(own * SAMPLES_PER_SECOND).unwrap_or(ONE_IN_MAX));
        }
        // The numbers are scrambled, or a client that alternates between keys would always be sampled at the same one.
        self.number = self.number.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let one_in = one_in.max(1);
        self.number.checked_mul(one_in).map(|_| one_in)
    }
}

const SECOND: Duration = Duration::from_secs(1);
/// How many requests are chosen for each of the three measures.
const SAMPLES_PER_SECOND: u64 = 32;
const ONE_IN_MAX: u64 = 256;
