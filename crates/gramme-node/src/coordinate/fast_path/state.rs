//! A shard's in-flight gets on the fast path ([`crate::coordinate`]), in the order in which they started. Such a get has no task, timer
//! or queue of its own, only a small entry here, which is found by its correlation id.

use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::peers::PendingReplies;
use crate::signal::Signal;
use crate::store::StoredRecord;
use gramme_core::limits::N_MAX;
use gramme_core::{NodeId, PartitionId};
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
    /// Whether this node's own copy is durable.
    pub(crate) is_local_done: bool,
    /// Set once the request is about to continue on the general path: the replies that it has received or still expects.
    pub(crate) gather: Option<PendingReplies>,
    /// Wakes the client's task.
    pub(crate) client: Option<Waker>,
    /// The record that this node holds.
    pub(crate) own: Rc<StoredRecord>,
}

/// A peer that was asked.
#[derive(Clone, Copy)]
pub(crate) struct AskedPeer {
    pub(crate) peer: NodeId,
    /// Whether the peer has the record: it has stored the write, or holds the same record as the reader.
    pub(crate) has_record: bool,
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
        open.get_mut(self.index_of(number)?)?.as_mut().map(f)
    }

    /// Removes and returns the request that has this id.
    pub(crate) fn take(&self, number: u64) -> Option<FastRequest> {
        let mut open = self.open.borrow_mut();
        let taken = open.get_mut(self.index_of(number)?)?.take();
        while let Some(None) = open.front() {
            open.pop_front();
            self.first.set(self.first.get() + 1);
        }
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
}

/// The maximum number of peers that a fast-path request asks.
pub(crate) const PEERS_MAX: usize = N_MAX - 1;
/// Distinguishes the correlation ids of fast-path requests from others.
const FAST_PATH_BIT: u64 = 1 << 55;
