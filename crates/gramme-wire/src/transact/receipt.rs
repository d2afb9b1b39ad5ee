//! Receipts for WAIT: which writes a client has made, and how many nodes have confirmed them. WAIT asks the homes for the missing
//! confirmations.

use crate::Done;
use gramme_core::{Dot, Incarnation, PartitionId};

/// The writes of one incarnation with sequence numbers from `first` to `last`. The range may include other clients' writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub partition: PartitionId,
    pub incarnation: Incarnation,
    /// 0 if the coordinator no longer knew the write's dot.
    pub first: u64,
    pub last: u64,
    /// How many nodes have confirmed all these writes, and how many of them on disk.
    pub copies: u8,
    pub durable: u8,
}

impl Receipt {
    pub fn new(partition: PartitionId, done: &Done) -> Receipt {
        let (copies, incarnation, number) = (done.acks.total(), done.dot.incarnation, done.dot.n);
        let durable = if done.buffered { 0 } else { copies };
        Receipt { partition, incarnation, first: number, last: number, copies, durable }
    }

    /// Where the writes were coordinated.
    pub fn source(&self) -> (PartitionId, Incarnation) {
        (self.partition, self.incarnation)
    }

    /// The latest of the writes. Its number is 0 if the receipt names none.
    pub fn last_dot(&self) -> Dot {
        Dot { incarnation: self.incarnation, n: self.last }
    }

    /// Merges this receipt into a sorted list that has one receipt for each source.
    pub fn add_to(self, receipts: &mut Vec<Receipt>) {
        // A busy client soon has exactly one receipt for each partition.
        let guess = usize::from(self.partition.0);
        let is_guessed = receipts.get(guess).is_some_and(|known| known.source() == self.source());
        match if is_guessed {
            Ok(guess)
        } else {
            receipts.binary_search_by_key(&self.source(), Receipt::source)
        } {
            Ok(position) => {
                let known = &mut receipts[position];
                (known.first, known.last) = (known.first.min(self.first), known.last.max(self.last));
                (known.copies, known.durable) =
                    (known.copies.min(self.copies), known.durable.min(self.durable));
            }
            Err(position) => receipts.insert(position, self),
        }
    }
}
