//! Transient states of large collections, which stay in memory briefly: those that a change has replaced, and those received from or sent
//! to another node. Each takes little memory while the current state is cached, since the two share most elements. The states of
//! other collections take their full size, so they are [swept](Transient::sweep).

use crate::env::Mono;
use crate::store::rows;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::collection::Elements;
use gramme_core::limits::{BULK_FROM, COLLECTION_STATE_MS, COLLECTION_STATES_MAX};
use hashbrown::HashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Transient {
    /// Each state, with its number of entries in `order`.
    states: HashMap<StateId, (Arc<Elements>, u32), FixedState>,
    /// The states in the order in which they were kept, with the times. A state that is kept again gets another entry.
    order: VecDeque<(Mono, StateId)>,
    /// How many entries `order` has got since the last sweep.
    unswept: usize,
    /// The released states that may take long to free.
    pub(super) garbage: Vec<Arc<Elements>>,
}

/// The key and the checksum of a state. The key is the same in the row of a home and in that of a hint.
type StateId = (Bytes, u64);

impl Transient {
    pub(super) fn keep(&mut self, row: &Bytes, elements: &Arc<Elements>, now: Mono) {
        let name = (rows::rest(row), elements.checksum());
        self.states.entry(name.clone()).or_insert_with(|| (elements.clone(), 0)).1 += 1;
        self.order.push_back((now, name));
        self.unswept += 1;
        self.expire(now);
    }

    pub(super) fn find(&self, row: &Bytes, checksum: u64) -> Option<&Arc<Elements>> {
        self.states.get(&(rows::rest(row), checksum)).map(|(elements, _)| elements)
    }

    pub(super) fn expire(&mut self, now: Mono) {
        self.expire_after(Duration::from_millis(COLLECTION_STATE_MS), now);
    }

    pub(super) fn expire_after(&mut self, age: Duration, now: Mono) {
        let is_old = |(at, _): &(Mono, StateId)| now.since(*at) >= age;
        while self.order.len() > COLLECTION_STATES_MAX || self.order.front().is_some_and(is_old) {
            let (_, name) = self.order.pop_front().expect("the order has one");
            self.release(&name);
        }
    }

    /// Drops the states whose keys are not cached, unless they were kept since the last sweep.
    pub(super) fn sweep(&mut self, is_cached: impl Fn(&Bytes) -> bool) {
        let swept = self.order.len().saturating_sub(std::mem::take(&mut self.unswept));
        for (position, (at, name)) in std::mem::take(&mut self.order).into_iter().enumerate() {
            if position >= swept || is_cached(&name.0) {
                self.order.push_back((at, name));
            } else {
                self.release(&name);
            }
        }
    }

    /// Accounts for an entry that has left `order`.
    fn release(&mut self, name: &StateId) {
        let (_, count) = self.states.get_mut(name).expect("a state stays while it stands in the order");
        *count -= 1;
        if *count == 0 {
            let released = self.states.remove(name).map(|(elements, _)| elements);
            self.garbage.extend(released.filter(|elements| elements.len() >= BULK_FROM));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::collection::Kind;

    /// A node that served a peer's catch-up used to hold every collection that it had sent in the last seconds.
    #[test]
    fn the_state_of_a_collection_that_is_not_cached_survives_only_one_sweep() {
        let (mut transient, state) = (Transient::default(), Arc::new(Elements::new(Kind::Hash)));
        let all = ["cached", "sent", "being sent"].map(|key| rows::row(0, rows::KIND_DATA, key.as_bytes()));
        let kept =
            |transient: &Transient| all.each_ref().map(|row| transient.find(row, state.checksum()).is_some());
        all.iter().for_each(|row| transient.keep(row, &state, Mono(0)));
        transient.sweep(|key| key == "cached");
        assert_eq!(kept(&transient), [true, true, true]);
        transient.keep(&all[2], &state, Mono(0));
        transient.sweep(|key| key == "cached");
        assert_eq!(kept(&transient), [true, false, true]);
    }
}
