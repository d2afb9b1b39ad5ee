//! The queue of live records that compaction moves from a segment to the end of the log. The writer appends them along with the
//! clients' writes.

use super::index::Place;
use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveKind {
    /// The latest record of its key, unless the index no longer points to this place.
    Live(Place),
    /// A removal record, unless the key has been written again.
    Removal,
    /// The report of a loss.
    New,
}

/// A record that is waiting to be moved.
pub(super) struct Move {
    pub(super) key: Box<[u8]>,
    pub(super) kind: MoveKind,
    /// The whole record, as it was stored. A damaged value stays damaged.
    pub(super) record: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Moves {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<Move>,
    waiting_bytes: usize,
    /// How many records the writer has taken but not yet made durable at their new locations.
    taken: usize,
    is_closed: bool,
}

/// How many bytes may wait for the writer.
const WAITING_BYTES_MAX: usize = 4 << 20;

impl Moves {
    /// Queues a record, blocking while the queue is full. Returns `false` if the store is closed.
    pub(super) fn add(&self, record: Move) -> bool {
        let mut state = self.state();
        while state.waiting_bytes >= WAITING_BYTES_MAX && !state.is_closed {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.waiting_bytes += record.record.len();
        state.waiting.push_back(record);
        !state.is_closed
    }

    /// Takes records until they add up to at least `bytes`, without exceeding `bytes_max`.
    pub(super) fn take(&self, bytes: usize, bytes_max: usize) -> Vec<Move> {
        let mut state = self.state();
        let (mut taken, mut taken_bytes) = (Vec::new(), 0);
        while taken_bytes < bytes
            && let Some(next) =
                state.waiting.pop_front_if(|next| taken_bytes + next.record.len() <= bytes_max)
        {
            taken_bytes += next.record.len();
            taken.push(next);
        }
        state.waiting_bytes -= taken_bytes;
        state.taken += taken.len();
        taken
    }

    /// Requeues records that could not be written. `count` is how many had been taken.
    pub(super) fn requeue(&self, records: Vec<Move>, count: usize) {
        let mut state = self.state();
        state.taken -= count;
        state.waiting_bytes += records.iter().map(|record| record.record.len()).sum::<usize>();
        records.into_iter().rev().for_each(|record| state.waiting.push_front(record));
        drop(state);
        self.changed.notify_all();
    }

    /// Records that `count` taken records are now durable at their new locations.
    pub(super) fn done(&self, count: usize) {
        if count > 0 {
            self.state().taken -= count;
            self.changed.notify_all();
        }
    }

    pub(super) fn next_len(&self) -> Option<usize> {
        self.state().waiting.front().map(|next| next.record.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.state().waiting.is_empty()
    }

    /// Waits until all records are durable at their new places. Returns `false` if the store is closed before that.
    pub(super) fn wait_for_all(&self) -> bool {
        let mut state = self.state();
        while (state.taken > 0 || !state.waiting.is_empty()) && !state.is_closed {
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        !state.is_closed
    }

    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.changed.notify_all();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
