//! The parts of a walk: writes with their causal histories, stores, nodes, and messages.

use super::{HOMES, KEYS, PAST_WORDS};
use gramme_core::closed::Closed;
use gramme_core::reclaim::Settling;
use gramme_core::seen::SeenRow;
use gramme_core::{Context, Dot, Frontier, Incarnation, Record, Seen, Stamp};
use std::rc::Rc;

/// A causal history: a bit set of writes, indexed by their numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::model) struct Past([u64; PAST_WORDS]);

impl Past {
    pub(in crate::model) fn has(&self, write: usize) -> bool {
        self.0[write / 64] >> (write % 64) & 1 == 1
    }

    pub(in crate::model) fn add(&mut self, write: usize) {
        self.0[write / 64] |= 1 << (write % 64);
    }

    pub(in crate::model) fn join(&mut self, other: &Past) {
        self.0.iter_mut().zip(other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }
}

/// One client write, with facts about it that no node knows.
pub(in crate::model) struct Write {
    pub(in crate::model) key: usize,
    pub(in crate::model) delete: bool,
    /// What the write adds to a counter, or 0 if it is not an addition.
    pub(in crate::model) adds: i64,
    /// The TTL in ticks, or 0 for none.
    pub(in crate::model) ttl: u64,
    /// Every write that this write's client had seen, and the causal histories of those writes.
    pub(in crate::model) past: Past,
    pub(in crate::model) context: Rc<Context>,
    /// The dots of the write: one for each attempt that a coordinator accepted.
    pub(in crate::model) dots: Vec<Dot>,
    /// A bitmask of the nodes that coordinated an attempt. `holders` is a bitmask of the nodes that ever had the write on disk.
    pub(in crate::model) coordinators: u8,
    pub(in crate::model) holders: u8,
    pub(in crate::model) acked: bool,
}

/// The data of a partition replica or a hint store, in memory or on disk.
#[derive(Clone)]
pub(in crate::model) struct Store {
    pub(in crate::model) incarnation: Incarnation,
    pub(in crate::model) n: u64,
    pub(in crate::model) records: [Rc<Record>; KEYS],
    pub(in crate::model) seen: Rc<Seen>,
    /// A bitmask of the homes from which this store must still pull everything, because it has lost its data. Until then no other home can
    /// pull from this store, and its frontier is ignored.
    pub(in crate::model) awaits: u8,
    /// The generation of the data, which grows with each loss.
    pub(in crate::model) generation: u64,
    /// The frontier: the writes that, as far as this store knows, all homes have seen.
    pub(in crate::model) frontier: Frontier,
    /// The writes that each home last reported as durable, with the generation of that home.
    pub(in crate::model) reported: [Option<(u64, Frontier)>; HOMES.len()],
    pub(in crate::model) closed: Rc<Closed>,
    pub(in crate::model) settling: Settling,
    /// For each key, the latest timestamp among the tombstones that were reclaimed.
    pub(in crate::model) reclaimed_stamp: [Stamp; KEYS],
}

impl Store {
    pub(in crate::model) fn new(incarnation: Incarnation) -> Store {
        Store {
            incarnation,
            n: 0,
            records: Default::default(),
            seen: Rc::default(),
            awaits: 0,
            generation: 0,
            frontier: Frontier::none(),
            reported: Default::default(),
            closed: Rc::default(),
            settling: Settling::default(),
            reclaimed_stamp: Default::default(),
        }
    }

    pub(in crate::model) fn is_joining(&self) -> bool {
        self.awaits != 0
    }

    /// Returns the frontier that other nodes may rely on.
    pub(in crate::model) fn vouched(&self) -> Frontier {
        if self.is_joining() { Frontier::none() } else { self.frontier.clone() }
    }

    /// Returns the writes of an incarnation that the store has seen.
    pub(in crate::model) fn row(&self, incarnation: Incarnation) -> SeenRow {
        self.seen.row(incarnation).cloned().unwrap_or_default()
    }
}

pub(in crate::model) struct Node {
    pub(in crate::model) alive: bool,
    pub(in crate::model) live: Store,
    pub(in crate::model) durable: Store,
    pub(in crate::model) backup: Option<Store>,
}

#[derive(Clone)]
pub(in crate::model) enum Message {
    /// A record to be merged, and the frontier of its sender.
    Record { to: usize, key: usize, record: Rc<Record>, sender_frontier: Frontier },
    /// The request of a pull session: `from` asks `to` for everything that is not in `seen`.
    Pull { to: usize, from: usize, life: Incarnation, seen: Rc<Seen>, closed: Rc<Closed> },
    /// The reply in a pull session. It is valid only if the requesting node still has the incarnation `life`.
    Pulled { to: usize, from: usize, life: Incarnation, session: Rc<Session> },
    /// The writes that a home has durably seen without a gap.
    Report { to: usize, from: usize, life: u64, base: Frontier },
    /// The final set of writes of a closed incarnation.
    Close { to: usize, incarnation: Incarnation, set: SeenRow },
}

/// A snapshot of the source's data, taken when a pull session began.
pub(in crate::model) struct Session {
    pub(in crate::model) seen: Rc<Seen>,
    pub(in crate::model) frontier: Frontier,
    pub(in crate::model) closed: Rc<Closed>,
    /// The keys with writes that the requesting node has not seen.
    pub(in crate::model) news: Vec<usize>,
    pub(in crate::model) records: [Rc<Record>; KEYS],
}

/// A context that some client holds.
#[derive(Clone)]
pub(in crate::model) struct ClientContext {
    pub(in crate::model) key: usize,
    pub(in crate::model) context: Rc<Context>,
    pub(in crate::model) past: Past,
    /// Whether the context comes from the response to a put.
    pub(in crate::model) from_put: bool,
}
