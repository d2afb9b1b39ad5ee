//! The acknowledged writes of one connection, with how many nodes have confirmed them, for WAIT.

use gramme_core::limits::RECEIPTS_MAX;
use gramme_core::{Dot, Incarnation, PartitionId};
use gramme_wire::resp::RequestResult;
use gramme_wire::transact::{Deleted, Receipt};
use std::collections::VecDeque;

#[derive(Default)]
pub(crate) struct Receipts {
    /// One receipt for each partition and incarnation, sorted by these.
    list: Vec<Receipt>,
    /// The lowest copy counts among the writes that homes cannot be asked about, because the dot is unknown or `list` was full.
    unnamed: Option<Receipt>,
    /// How many homes have replied to a WAIT on a connection that has written nothing. In that case Redis, too, just counts its connected
    /// replicas.
    homes: u8,
    /// Whether a write has been added since [`Receipts::take_has_written`].
    has_written: bool,
    /// For CLIENT TRACKING with NOLOOP, the latest writes that include no other client's.
    pub(crate) own: Option<VecDeque<Dot>>,
    /// For quotas, how many more commands [follow a take](gramme_wire::transact::Run::follows_take).
    pub(crate) after_take: usize,
    /// For the audit log, the deletes that it lacks yet, each with the result of its command.
    pub(crate) deleted: Vec<(Deleted, RequestResult)>,
}

impl Receipts {
    /// Like [`Receipts::add`], for a write that no other client has shared.
    pub(crate) fn add_own(&mut self, receipt: Receipt) {
        // A range may include the writes of others.
        if let Some(own) = self.own.as_mut().filter(|_| receipt.first == receipt.last && receipt.last > 0) {
            own.truncate(OWN_MAX - 1);
            own.push_front(receipt.last_dot());
        }
        self.add(receipt);
    }

    pub(crate) fn take_has_written(&mut self) -> bool {
        std::mem::take(&mut self.has_written)
    }

    pub(crate) fn add(&mut self, receipt: Receipt) {
        self.has_written = true;
        if receipt.first > 0 && (self.list.len() < RECEIPTS_MAX || self.position(receipt).is_some()) {
            return receipt.add_to(&mut self.list);
        }
        let unnamed = self.unnamed.get_or_insert(receipt);
        (unnamed.copies, unnamed.durable) =
            (unnamed.copies.min(receipt.copies), unnamed.durable.min(receipt.durable));
    }

    /// If nothing was written, returns a blank receipt that every home confirms. Resets the previous confirmation count.
    pub(crate) fn blank_if_unwritten(&mut self) -> Option<Receipt> {
        self.homes = 0;
        (self.list.is_empty() && self.unnamed.is_none()).then(|| self.blank())
    }

    /// Returns the lowest value of `count` over the receipts of all writes.
    pub(crate) fn fewest(&self, count: impl Fn(&Receipt) -> u8) -> u8 {
        self.list.iter().chain(&self.unnamed).map(&count).min().unwrap_or_else(|| count(&self.blank()))
    }

    /// Returns the receipts that homes can confirm.
    pub(crate) fn to_confirm(&self) -> Vec<Receipt> {
        if self.list.is_empty() && self.unnamed.is_none() { vec![self.blank()] } else { self.list.clone() }
    }

    /// Records that `homes` homes have a receipt's writes on disk.
    pub(super) fn confirmed(&mut self, receipt: Receipt, homes: u8) {
        match self.position(receipt) {
            Some(position) => {
                let known = &mut self.list[position];
                (known.copies, known.durable) = (known.copies.max(homes), known.durable.max(homes));
            }
            None => self.homes = homes,
        }
    }

    fn position(&self, receipt: Receipt) -> Option<usize> {
        self.list.binary_search_by_key(&receipt.source(), Receipt::source).ok()
    }

    fn blank(&self) -> Receipt {
        let (partition, incarnation) = (PartitionId(0), Incarnation::default());
        Receipt { partition, incarnation, first: 0, last: 0, copies: self.homes, durable: self.homes }
    }
}

const OWN_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_write_with_the_fewest_copies_decides() {
        let mut receipts = Receipts::default();
        let write = |partition, number, copies| Receipt {
            partition: PartitionId(partition),
            incarnation: Incarnation(7),
            first: number,
            last: number,
            copies,
            durable: 0,
        };
        [write(2, 5, 3), write(1, 9, 3), write(2, 8, 2)]
            .into_iter()
            .for_each(|receipt| receipts.add(receipt));
        let both = Receipt { first: 5, ..write(2, 8, 2) };
        assert_eq!(receipts.to_confirm(), [write(1, 9, 3), both]);
        receipts.confirmed(both, 3);
        assert_eq!(
            (receipts.fewest(|receipt| receipt.copies), receipts.fewest(|receipt| receipt.durable)),
            (3, 0)
        );
        receipts.add(write(2, 0, 2));
        receipts.confirmed(both, 3);
        assert_eq!(receipts.fewest(|receipt| receipt.copies), 2, "no home can confirm a write without a dot");
    }
}
