//! The changes that wait at a primary's fence, by key.
//!
//! Rounds do not wait for each other's writes to be replicated. So a lost primary may leave several changes of one key, each built on
//! the one before. They pass the fence in the order of their stamps, and no new round comes between them.

use crate::shard::state::LocalLock;
use crate::signal::Signal;
use gramme_core::{Clock, Key, Stamp};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct Fences {
    queues: RefCell<BTreeMap<Key, KeyQueue>>,
    /// Notified when a change has left its queue.
    pub(crate) moved: Signal,
}

#[derive(Default)]
struct KeyQueue {
    /// The stamps of the waiting changes. A change that several nodes have sent is here several times.
    waiting: Vec<Stamp>,
    passed: Vec<Passed>,
    /// The key's lock, held from when a change acquires it until the queue is empty.
    lock: Option<LocalLock>,
}

struct Passed {
    stamp: Stamp,
    /// The key's clock as the change's round read it.
    read: Clock,
    /// The key's clock after the change was stored.
    written: Clock,
}

/// A change's place in its key's queue, which it leaves on drop.
pub(crate) struct FenceTicket {
    fences: Rc<Fences>,
    key: Key,
    stamp: Stamp,
}

impl Fences {
    pub(crate) fn enqueue(self: &Rc<Self>, key: &Key, stamp: Stamp) -> FenceTicket {
        self.queues.borrow_mut().entry(key.clone()).or_default().waiting.push(stamp);
        FenceTicket { fences: self.clone(), key: key.clone(), stamp }
    }
}

impl FenceTicket {
    pub(crate) fn is_first(&self) -> bool {
        self.with_queue(|queue| queue.waiting.iter().all(|&other| self.stamp <= other))
    }

    pub(crate) fn has_lock(&self) -> bool {
        self.with_queue(|queue| queue.lock.is_some())
    }

    pub(crate) fn keep_lock(&self, lock: LocalLock) {
        self.with_queue(|queue| queue.lock = Some(lock));
    }

    /// Returns the writes of earlier changes that this change's round had seen at the lost primary. They have got new dots at the fence, so
    /// `read` does not cover them. An earlier change is excluded if this round read nothing beyond what that change's round read: the lost
    /// primary then never stored it.
    pub(crate) fn earlier_writes(&self, read: &Clock) -> Clock {
        let mut all = Clock::default();
        self.with_queue(|queue| {
            let is_seen = |passed: &&Passed| passed.stamp < self.stamp && !passed.read.contains(read);
            queue.passed.iter().filter(is_seen).for_each(|passed| all.join(&passed.written));
        });
        all
    }

    pub(crate) fn passed(&self, read: Clock, written: Clock) {
        self.with_queue(|queue| queue.passed.push(Passed { stamp: self.stamp, read, written }));
    }

    /// Records that the fence refused this change because its round missed a write. Later changes may be built on this one, and so have
    /// missed that write too.
    pub(crate) fn refused(&self) {
        self.with_queue(|queue| queue.passed.clear());
    }

    fn with_queue<T>(&self, work: impl FnOnce(&mut KeyQueue) -> T) -> T {
        work(
            self.fences
                .queues
                .borrow_mut()
                .get_mut(&self.key)
                .expect("a queue stays while a change waits in it"),
        )
    }
}

impl Drop for FenceTicket {
    fn drop(&mut self) {
        let is_empty = self.with_queue(|queue| {
            let position = queue.waiting.iter().position(|&stamp| stamp == self.stamp);
            queue.waiting.swap_remove(position.expect("a ticket stays in its queue until it is dropped"));
            queue.waiting.is_empty()
        });
        if is_empty {
            self.fences.queues.borrow_mut().remove(&self.key);
        }
        self.fences.moved.notify();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::{Dot, Incarnation};

    fn clock(incarnation: u64) -> Clock {
        let mut clock = Clock::default();
        clock.add_dot(Dot::new(Incarnation(incarnation), 1));
        clock
    }

    #[test]
    fn changes_pass_by_their_stamps_and_see_only_what_earlier_ones_wrote() {
        let (fences, key) = (Rc::<Fences>::default(), Key::new("default", b"k").expect("a sound key"));
        let [later, earlier, copy] = [2, 1, 1].map(|stamp| fences.enqueue(&key, Stamp(stamp)));
        assert!(earlier.is_first() && !later.is_first());
        let (nothing, at_lost_primary, here) = (Clock::default(), clock(1), clock(2));
        earlier.passed(nothing.clone(), here.clone());
        drop(earlier);
        assert_eq!(copy.earlier_writes(&at_lost_primary), nothing, "an addition must not count twice");
        drop(copy);
        assert!(later.is_first());
        assert_eq!(later.earlier_writes(&at_lost_primary), here);
        assert_eq!(later.earlier_writes(&nothing), nothing, "this round has not seen the earlier change");
        later.refused();
        assert_eq!(later.earlier_writes(&at_lost_primary), nothing);
        drop(later);
        assert!(fences.queues.borrow().is_empty());
    }
}
