//! A shard's in-flight requests on the fast path ([`crate::coordinate`]), in the order in which they started. Such a request has no task,
//! timer or queue of its own, only a small entry here, which is found by its correlation id.

use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::PendingReplies;
use crate::replica::StoredWrite;
use crate::signal::Signal;
use crate::store::StoredRecord;
use gramme_core::bucket::Level;
use gramme_core::limits::N_MAX;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{Acks, Done};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

/// The fast-path requests of one shard.
pub(crate) struct FastPath {
    /// The correlation id of the first request in `open`. The others follow without gaps.
    first: Cell<u64>,
    /// `None` for a finished request.
    open: RefCell<VecDeque<Option<FastRequest>>>,
    /// Notified when a request starts while there are no others.
    pub(crate) begun: Signal,
}

/// One request on the fast path.
pub(crate) struct FastRequest {
    pub(crate) partition: PartitionId,
    /// The layouts that the request uses. A ring change cannot proceed while a request holds them.
    pub(crate) live: Rc<LiveLayouts>,
    pub(crate) began: Mono,
    pub(crate) deadline: Mono,
    pub(crate) asked: [Option<AskedPeer>; PEERS_MAX],
    /// How many peer replies the client still needs.
    pub(crate) missing: usize,
    /// Whether this node's own copy is durable, or need not be.
    pub(crate) is_local_done: bool,
    pub(crate) stage: Stage,
    /// Wakes the client's task.
    pub(crate) client: Option<Waker>,
    pub(crate) op: FastOp,
}

/// A peer that was asked.
#[derive(Clone, Copy)]
pub(crate) struct AskedPeer {
    pub(crate) peer: NodeId,
    /// Whether the peer has the record: it has stored the write, or holds the same record as the reader.
    pub(crate) has_record: bool,
}

pub(crate) enum Stage {
    /// The client is waiting.
    Waiting,
    /// The client has its response, or has disconnected. Some homes may not have stored the write yet.
    Responded,
    /// The request is about to continue on the general path, with the replies that it has received or still expects.
    General(PendingReplies),
}

pub(crate) enum FastOp {
    /// A get, with the record that this node holds.
    Get(Rc<StoredRecord>),
    Put(Box<Written>),
}

/// A write that this node has stored and sent to the other homes.
pub(crate) struct Written {
    pub(crate) key: Key,
    pub(crate) minted: StoredWrite,
    pub(crate) w: Level,
    /// How many nodes must have the write.
    pub(crate) need: usize,
    /// How many of them must be homes.
    pub(crate) pw: usize,
    pub(crate) buffered: bool,
}

impl Written {
    /// Builds the client's response. Call this only once.
    pub(crate) fn done(&mut self, coordinator: NodeId, acks: Acks) -> Done {
        assert!(usize::from(acks.homes) >= self.need, "a write succeeds only once W distinct homes have it");
        self.minted.announcement = None;
        Done {
            dot: self.minted.dot,
            context: std::mem::take(&mut self.minted.context),
            acks,
            buffered: self.buffered,
            siblings: self.minted.siblings as u32,
            coordinator,
            explain: Vec::new(),
            number: None,
            regions: 0,
        }
    }
}

impl FastRequest {
    /// The peers that have not replied.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.asked.iter().flatten().filter(|asked| !asked.has_record).map(|asked| asked.peer)
    }

    /// Whether the client's quorum has been reached.
    pub(crate) fn has_quorum(&self) -> bool {
        self.missing == 0 && self.is_local_done
    }

    /// Returns the client's waker, if the quorum has been reached and the client has not been woken yet.
    pub(crate) fn waker_if_ready(&mut self) -> Option<Waker> {
        if self.has_quorum() { self.client.take() } else { None }
    }

    fn is_over(&self) -> bool {
        let is_get = matches!(self.op, FastOp::Get(_));
        matches!(self.stage, Stage::Responded)
            && (is_get || self.is_local_done && self.awaited().next().is_none())
    }
}

impl FastPath {
    /// Correlation ids start at a random number in each process, as in [`crate::peers::Routes`].
    pub(crate) fn new(shard: usize, random: u64) -> FastPath {
        let first = (shard as u64) << 56 | FAST_PATH_BIT | random >> 10;
        FastPath { first: Cell::new(first), open: RefCell::default(), begun: Signal::default() }
    }

    /// The length of the queue: the requests in flight, plus finished ones that are queued behind an unfinished one.
    pub(crate) fn len(&self) -> usize {
        self.open.borrow().len()
    }

    /// Adds a request, and returns its correlation id.
    pub(crate) fn begin(&self, request: FastRequest) -> u64 {
        let mut open = self.open.borrow_mut();
        if open.is_empty() {
            self.begun.notify();
        }
        open.push_back(Some(request));
        self.first.get() + open.len() as u64 - 1
    }

    /// Calls `f` with the request that has this id. `None` if it has finished, or is not on the fast path.
    pub(crate) fn with<T>(&self, number: u64, f: impl FnOnce(&mut FastRequest) -> T) -> Option<T> {
        let mut open = self.open.borrow_mut();
        let request = open.get_mut(self.index_of(number)?)?;
        let result = f(request.as_mut()?);
        if request.as_ref().is_some_and(FastRequest::is_over) {
            *request = None;
            self.trim(&mut open);
        }
        Some(result)
    }

    /// Removes and returns the request that has this id.
    pub(crate) fn take(&self, number: u64) -> Option<FastRequest> {
        let mut open = self.open.borrow_mut();
        let taken = open.get_mut(self.index_of(number)?)?.take();
        self.trim(&mut open);
        taken
    }

    /// Returns the ids of the requests that match `is_wanted`, oldest first, among those that started no later than `until`.
    pub(crate) fn find(&self, until: Mono, is_wanted: impl Fn(&FastRequest) -> bool) -> Vec<u64> {
        let open = self.open.borrow();
        let numbered = (self.first.get()..).zip(open.iter());
        let old =
            numbered.take_while(|(_, request)| request.as_ref().is_none_or(|entry| entry.began <= until));
        old.filter(|(_, request)| request.as_ref().is_some_and(&is_wanted))
            .map(|(number, _)| number)
            .collect()
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first.get())?).ok()
    }

    fn trim(&self, open: &mut VecDeque<Option<FastRequest>>) {
        while let Some(None) = open.front() {
            open.pop_front();
            self.first.set(self.first.get() + 1);
        }
    }
}

/// The maximum number of peers that a fast-path request asks.
pub(crate) const PEERS_MAX: usize = N_MAX - 1;
/// Distinguishes the correlation ids of fast-path requests from others.
const FAST_PATH_BIT: u64 = 1 << 55;
