//! The requests that wait for a slot, and the order in which they start.
//!
//! Buckets take turns by start-time fair queueing: each request that starts moves its bucket's turn back, by its cost divided by the
//! bucket's shares. Within a bucket the order is FIFO, unless clients [time out](super::timeouts).

use super::timeouts::Risk;
use crate::env::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// When a request arrived, and its ticket.
pub(super) type Place = (Mono, u64);

/// Whose turn a request takes, and how much of it.
#[derive(Clone, Copy)]
pub(super) struct Charge<'a> {
    pub(super) bucket: &'a str,
    pub(super) shares: u16,
    /// 1 for a simple request.
    pub(super) cost: u64,
}

pub(super) struct Queue<T> {
    requests: BTreeMap<Place, Waiting<T>>,
    /// The buckets that have waiting requests, or whose turn is still ahead.
    buckets: BTreeMap<Rc<str>, BTreeSet<Place>>,
    /// The same buckets, by their next turn.
    turns: BTreeSet<(u64, Rc<str>)>,
    /// The turn of the last request that has started.
    current_turn: u64,
    /// The earlier requests have been spared by [`Queue::drop_late`].
    spared_until: Mono,
    /// Each request that starts adds 1, and each refusal takes [`REFUSAL_COST`].
    credit: usize,
}

struct Waiting<T> {
    bucket: Rc<str>,
    /// By how much it moves its bucket's turn back.
    delay: u64,
    request: T,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        let (requests, buckets, turns) = Default::default();
        Queue { requests, buckets, turns, current_turn: 0, spared_until: Mono(0), credit: CREDIT_MAX }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether another request of a bucket may wait. Beyond `len_max`, that is left to the buckets that have few requests waiting.
    pub(super) fn has_room(&self, bucket: &str, len_max: usize) -> bool {
        let is_light = || self.buckets.get(bucket).is_none_or(|places| places.len() < len_max / 16);
        self.len() < len_max || self.len() < len_max + len_max / 4 && is_light()
    }

    pub(super) fn insert(&mut self, place: Place, charge: Charge<'_>, request: T) {
        let known = self.buckets.get_key_value(charge.bucket).map(|(bucket, _)| bucket.clone());
        let bucket = known.unwrap_or_else(|| charge.bucket.into());
        let places = self.buckets.entry(bucket.clone()).or_insert_with(|| {
            self.turns.insert((self.current_turn, bucket.clone()));
            BTreeSet::new()
        });
        places.insert(place);
        let delay = charge.cost.min(COST_MAX) * TURN / u64::from(charge.shares.max(1));
        self.requests.insert(place, Waiting { bucket, delay, request });
    }

    pub(super) fn remove(&mut self, place: Place) {
        if let Some(waiting) = self.requests.remove(&place) {
            self.buckets.get_mut(&waiting.bucket).expect("it had a request").remove(&place);
        }
    }

    pub(super) fn oldest(&self) -> Option<Place> {
        self.requests.keys().next().copied()
    }

    /// Takes a request of the bucket whose turn it is: the oldest whose client will probably wait for its reply, or else the newest.
    pub(super) fn pop_next(&mut self, now: Mono, risk: Option<&Risk>) -> Option<(Place, T)> {
        loop {
            let (turn, bucket) = self.turns.pop_first()?;
            let places = self.buckets.get_mut(&bucket).expect("it has a turn");
            let Some(&oldest) = places.first() else {
                self.buckets.remove(&bucket);
                continue;
            };
            let risk = risk.filter(|risk| risk.waits.contains(&now.since(oldest.0)));
            let in_time = |risk: &Risk| {
                places.range((now - *risk.waits.start(), 0)..).next().or(places.last()).copied()
            };
            let place = risk.and_then(in_time).unwrap_or(oldest);
            places.remove(&place);
            let waiting = self.requests.remove(&place).expect("it had a place");
            self.current_turn = turn;
            self.turns.insert((turn + waiting.delay, bucket));
            self.credit = CREDIT_MAX.min(self.credit + 1);
            return Some((place, waiting.request));
        }
    }

    /// Returns whether the budget allows another refusal, and charges for it if so.
    pub(super) fn try_refuse(&mut self) -> bool {
        self.credit.checked_sub(REFUSAL_COST).map(|rest| self.credit = rest).is_some()
    }

    /// Drops the requests that are too late to start. It spares a few, which show whether their clients still time out, and
    /// all beyond a budget, since a refused client retries at once.
    pub(super) fn drop_late(&mut self, now: Mono, risk: &Risk) {
        let (from, until) = (self.spared_until.max(now - *risk.waits.end()), now - *risk.waits.start());
        if risk.is_common && from < until {
            let late = self.requests.range((from, 0)..(until, 0)).map(|(place, _)| *place);
            let dropped = late
                .filter(|(_, ticket)| !ticket.is_multiple_of(SPARED_ONE_IN))
                .take(self.credit / REFUSAL_COST);
            for place in Vec::from_iter(dropped) {
                self.remove(place);
                self.credit -= REFUSAL_COST;
            }
            self.spared_until = until;
        }
    }
}

/// The delay of a simple request in a bucket with one share.
const TURN: u64 = 1 << 12;
/// However large a request was, its bucket then waits for no more than this many of each other bucket.
const COST_MAX: u64 = 1 << 12;
const SPARED_ONE_IN: u64 = 32;
const REFUSAL_COST: usize = 4;
const CREDIT_MAX: usize = 256 * REFUSAL_COST;

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const MS: Duration = Duration::from_millis(1);
    const NOW: Mono = Mono(10_000_000_000);

    /// Returns a queue of these tickets, each of which has waited for as many milliseconds.
    fn queue(tickets: &[u32]) -> Queue<u32> {
        let mut queue = Queue::default();
        tickets.iter().for_each(|&ticket| {
            queue.insert((NOW - ticket * MS, ticket.into()), charge("only", 1, 1), ticket)
        });
        queue
    }

    fn charge(bucket: &str, shares: u16, cost: u64) -> Charge<'_> {
        Charge { bucket, shares, cost }
    }

    #[test]
    fn a_light_bucket_does_not_wait_behind_a_heavy_one() {
        let mut queue = queue(&Vec::from_iter(100..1100));
        (0..500).for_each(|_| _ = queue.pop_next(NOW, None));
        assert!(!queue.has_room("only", 500) && queue.has_room("light", 500));
        queue.insert((NOW, 1), charge("light", 1, 1), 1);
        assert_eq!(queue.pop_next(NOW, None).map(|(_, ticket)| ticket), Some(1));
    }

    #[test]
    fn busy_buckets_get_work_in_proportion_to_their_shares() {
        let (mut queue, mut started) = (Queue::default(), [0; 3]);
        let charges = [charge("plain", 1, 1), charge("preferred", 3, 1), charge("pipelined", 1, 10)];
        (0..3000).for_each(|ticket| queue.insert((NOW, ticket as u64), charges[ticket % 3], ticket % 3));
        (0..410).for_each(|_| started[queue.pop_next(NOW, None).expect("requests wait").1] += 1);
        assert!(matches!(started, [99..=101, 299..=301, 10..=11]), "{started:?}");
    }

    fn order(mut queue: Queue<u32>, risk: Option<&Risk>) -> Vec<u32> {
        std::iter::from_fn(|| Some(queue.pop_next(NOW, risk)?.1)).collect()
    }

    #[test]
    fn patient_clients_go_first_and_those_that_will_leave_last() {
        let (tickets, risk) =
            ([10, 300, 450, 480, 1500], Risk { waits: 400 * MS..=1000 * MS, is_common: false });
        assert_eq!(order(queue(&tickets), None), [1500, 480, 450, 300, 10]);
        assert_eq!(order(queue(&tickets), Some(&risk)), [1500, 300, 10, 450, 480]);
    }

    #[test]
    fn late_requests_are_dropped_only_if_most_clients_time_out_and_a_sample_stays() {
        for (is_common, kept) in [(false, &[1500, 480, 450, 300][..]), (true, &[1500, 480, 300])] {
            let mut queue = queue(&[300, 450, 480, 1500]);
            queue.drop_late(NOW, &Risk { waits: 400 * MS..=1000 * MS, is_common });
            assert_eq!(order(queue, None), kept);
        }
    }
}
