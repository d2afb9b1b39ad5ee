//! The requests that wait for a slot, and the order in which they start. It is FIFO unless clients [time out](super::timeouts).

use super::timeouts::Risk;
use crate::env::Mono;
use std::collections::BTreeMap;

/// When a request arrived, and its ticket.
pub(super) type Place = (Mono, u64);

pub(super) struct Queue<T> {
    requests: BTreeMap<Place, T>,
    /// The earlier requests have been spared by [`Queue::drop_late`].
    spared_until: Mono,
    /// Each request that starts adds 1, and each refusal takes [`REFUSAL_COST`].
    credit: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Queue<T> {
        Queue { requests: BTreeMap::new(), spared_until: Mono(0), credit: CREDIT_MAX }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn insert(&mut self, place: Place, request: T) {
        self.requests.insert(place, request);
    }

    pub(super) fn remove(&mut self, place: Place) {
        self.requests.remove(&place);
    }

    pub(super) fn oldest(&self) -> Option<Place> {
        self.requests.keys().next().copied()
    }

    /// Takes the oldest request whose client will probably wait for its reply, or else the newest.
    pub(super) fn pop_next(&mut self, now: Mono, risk: Option<&Risk>) -> Option<(Place, T)> {
        let oldest = self.oldest()?;
        self.credit = CREDIT_MAX.min(self.credit + 1);
        let Some(risk) = risk.filter(|risk| risk.waits.contains(&now.since(oldest.0))) else {
            return self.requests.pop_first();
        };
        let (&next, _) = self
            .requests
            .range((now - *risk.waits.start(), 0)..)
            .next()
            .or(self.requests.last_key_value())?;
        self.requests.remove_entry(&next)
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
            let late = self
                .requests
                .extract_if((from, 0)..(until, 0), |(_, ticket), _| !ticket.is_multiple_of(SPARED_ONE_IN));
            self.credit -= REFUSAL_COST * late.take(self.credit / REFUSAL_COST).count();
            self.spared_until = until;
        }
    }
}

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
        tickets.iter().for_each(|&ticket| queue.insert((NOW - ticket * MS, ticket.into()), ticket));
        queue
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
