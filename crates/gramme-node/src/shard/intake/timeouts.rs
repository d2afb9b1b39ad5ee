//! Estimates the timeouts of clients from how long they have waited before they left. Redis clients do not send theirs.
//!
//! In a FIFO queue that is longer than the timeout, every request starts just before its client leaves, so none succeeds. LIFO avoids that,
//! but then the clients that time out reconnect, and a new connection costs nearly as much as a request. So the intake starts the oldest
//! request that can still finish in time, and refuses those that cannot before their clients leave.

use crate::env::Mono;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct ClientTimeouts {
    /// How long some of the last clients that left had waited. The sample spans about one timeout, because clients that have arrived
    /// together also leave together, and their timeout may not be the usual one.
    departures: VecDeque<Duration>,
    last_sampled: Mono,
    last_departure: Mono,
    /// How many clients have left lately, and how many have waited longer than any of those, and stayed.
    impatient: u32,
    patient: u32,
}

/// What to do with the requests in the queue while clients time out.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Risk {
    /// After these waits a client would probably leave before its reply. One that has waited even longer has proved to be patient.
    pub(super) waits: RangeInclusive<Duration>,
    /// Whether most clients do leave then. If not, a refusal would be an error that most of them need not have seen.
    pub(super) is_common: bool,
}

impl ClientTimeouts {
    pub(super) fn record_departure(&mut self, now: Mono, waited: Duration) {
        if waited < WAIT_MIN {
            return;
        }
        self.expire(now);
        if now.since(self.last_sampled) >= waited / DEPARTURES_MAX as u32 {
            self.departures.truncate(DEPARTURES_MAX - 1);
        }
        if self.departures.len() < DEPARTURES_MAX {
            self.departures.push_front(waited);
            self.last_sampled = now;
        }
        self.last_departure = now;
        self.count(1, 0);
    }

    /// Records that a request starts, and its client is still there.
    pub(super) fn record_start(&mut self, waited: Duration) {
        if !self.departures.is_empty() && self.departures.iter().all(|timeout| waited > *timeout * 5 / 4) {
            self.count(0, 1);
        }
    }

    fn count(&mut self, impatient: u32, patient: u32) {
        let divisor = if self.impatient + self.patient >= 2 * DEPARTURES_MAX as u32 { 2 } else { 1 };
        (self.impatient, self.patient) =
            (self.impatient / divisor + impatient, self.patient / divisor + patient);
    }

    fn expire(&mut self, now: Mono) {
        if now.since(self.last_departure) > MEMORY {
            *self = ClientTimeouts::default();
        }
    }

    /// Records that a client has left before its connection was served.
    pub(super) fn confirm(&mut self, now: Mono) {
        self.expire(now);
        self.last_departure = now;
    }

    pub(super) fn are_known(&self, now: Mono) -> bool {
        self.departures.len() >= DEPARTURES_MIN && now.since(self.last_departure) <= MEMORY
    }

    /// Returns `None` while few clients leave. `latency` is the time from a request's start to its reply.
    pub(super) fn risk(&self, now: Mono, latency: Duration) -> Option<Risk> {
        if !self.are_known(now) {
            return None;
        }
        let mut waits = Vec::from_iter(self.departures.iter().copied());
        waits.sort_unstable();
        // A client may have spent part of its timeout before the node read its request, so the shorter waits mislead.
        let (usual, longest) = (waits[waits.len() * 3 / 4], waits[waits.len() - 1]);
        let margin = (usual / 8 + 2 * latency).min(usual * 4 / 5);
        Some(Risk { waits: usual - margin..=2 * longest, is_common: self.impatient > self.patient })
    }
}

const DEPARTURES_MIN: usize = 8;
const DEPARTURES_MAX: usize = 64;
const MEMORY: Duration = Duration::from_secs(3);
/// A client that is gone sooner had left before the node read its request.
const WAIT_MIN: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn only_many_recent_departures_count_as_a_timeout() {
        let mut timeouts = ClientTimeouts::default();
        (1..DEPARTURES_MIN).for_each(|_| timeouts.record_departure(Mono(0), 800 * MS));
        timeouts.record_departure(Mono(0), MS);
        assert_eq!(timeouts.risk(Mono(0), 25 * MS), None);
        timeouts.record_departure(Mono(0), 1000 * MS);
        assert_eq!(
            timeouts.risk(Mono(0), 25 * MS),
            Some(Risk { waits: 650 * MS..=2000 * MS, is_common: true })
        );
        assert_eq!(timeouts.risk(Mono(1) + MEMORY, 25 * MS), None);
    }

    /// Regression test: the estimate doubled for a moment, and the shard started hundreds of requests just before their clients left.
    #[test]
    fn a_burst_of_clients_with_another_timeout_does_not_change_the_estimate() {
        let mut timeouts = ClientTimeouts::default();
        let mut leave = |from_ms: u32, for_ms: u32, timeout_ms: u32| {
            let times = (from_ms..from_ms + for_ms).map(|ms| Mono(0) + ms * MS);
            times.for_each(|now| timeouts.record_departure(now, timeout_ms * MS));
            *timeouts.risk(Mono(0) + (from_ms + for_ms) * MS, Duration::ZERO).expect("known").waits.start()
        };
        assert_eq!(leave(0, 1000, 400), 350 * MS);
        assert_eq!(leave(1000, 100, 800), 350 * MS);
        assert_eq!(leave(1100, 400, 800), 700 * MS);
    }

    #[test]
    fn a_few_impatient_clients_cause_no_refusals_for_many_patient_ones() {
        let mut timeouts = ClientTimeouts::default();
        for _ in 0..1000 {
            timeouts.record_departure(Mono(0), 100 * MS);
            (0..3).for_each(|_| timeouts.record_start(800 * MS));
            assert!(timeouts.risk(Mono(0), MS).is_none_or(|risk| !risk.is_common));
        }
    }
}
