//! Transient states of large collections, which stay in memory briefly: those that a change has replaced, and those received from or sent
//! to another node. Each takes little memory, since it shares most elements with the current state.

use crate::env::Mono;
use crate::store::rows;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::collection::Elements;
use gramme_core::limits::{COLLECTION_STATE_MS, COLLECTION_STATES_MAX};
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
}

/// The key and the checksum of a state. The key is the same in the row of a home and in that of a hint.
type StateId = (Bytes, u64);

impl Transient {
    pub(super) fn keep(&mut self, row: &Bytes, elements: &Arc<Elements>, now: Mono) {
        let name = (rows::rest(row), elements.checksum());
        self.states.entry(name.clone()).or_insert_with(|| (elements.clone(), 0)).1 += 1;
        self.order.push_back((now, name));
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
            let (_, count) = self.states.get_mut(&name).expect("a state stays while it stands in the order");
            *count -= 1;
            if *count == 0 {
                self.states.remove(&name);
            }
        }
    }
}
