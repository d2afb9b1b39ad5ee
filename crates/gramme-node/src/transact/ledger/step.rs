//! Bounds how much of a transaction is under way at once, so that it fits the queues between nodes, and other requests get their turn.

use crate::transact::Transactor;
use gramme_core::limits::{BULK_STEP_KEYS, COMMIT_BYTES_MAX, elements_ms};
use gramme_wire::transact::Transaction;

pub(super) struct StepSize {
    keys: usize,
    keys_max: usize,
    bytes: usize,
}

impl StepSize {
    pub(super) fn new(node: &Transactor, transaction: &Transaction) -> StepSize {
        let large = BULK_STEP_KEYS.min(node.options.large_from_keys);
        StepSize { keys: 0, keys_max: if transaction.is_large { large } else { usize::MAX }, bytes: 0 }
    }

    pub(super) fn add(&mut self, keys: usize, bytes: usize) {
        (self.keys, self.bytes) = (self.keys + keys, self.bytes + bytes);
    }

    /// Begins the next step if this one is full, and returns whether it was.
    pub(super) fn next_if_full(&mut self) -> bool {
        let is_full = self.keys >= self.keys_max || self.bytes >= COMMIT_BYTES_MAX;
        if is_full {
            (self.keys, self.bytes) = (0, 0);
        }
        is_full
    }

    /// How many milliseconds a slow cluster may take for a step, apart from the change that fills it.
    pub(super) fn work_ms() -> u64 {
        elements_ms(BULK_STEP_KEYS, COMMIT_BYTES_MAX as u64)
    }
}
