//! The elements that blocking pops are delivering: this shard's own, and the copies that it keeps for other doors.

use crate::signal::Signal;
use crate::store::rows::DoorId;
use bytes::Bytes;
use gramme_core::limits::DELIVERIES_BYTES_MAX;
use gramme_core::locks::Address;
use gramme_wire::transact::Taken;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct Deliveries {
    /// Distinguishes this shard from those that had its address before a restart.
    pub(crate) boot: OnceCell<u64>,
    /// The next number for a delivery or a copy.
    next: Cell<u64>,
    pub(crate) open: RefCell<BTreeMap<u64, OpenDelivery>>,
    /// The deliveries of the claims that are being granted.
    pub(crate) claimed: RefCell<Vec<u64>>,
    /// The deliveries that have failed, and whose put-back has yet to start.
    pub(crate) failed: RefCell<Vec<u64>>,
    /// The deliveries that a door in another region has yet to confirm, by the id of their run.
    pub(crate) handed_over: RefCell<BTreeMap<u64, u64>>,
    /// Every shard that was sent a copy.
    pub(crate) keepers: RefCell<BTreeSet<Address>>,
    /// The numbers whose acknowledgement a task waits for.
    pub(crate) unacknowledged: RefCell<BTreeSet<u64>>,
    pub(crate) acknowledged: Signal,
    pub(crate) has_failures: Signal,
    pub(crate) kept: RefCell<KeptCopies>,
}

impl Deliveries {
    pub(crate) fn next_number(&self) -> u64 {
        self.next.replace(self.next.get() + 1)
    }
}

/// Elements that this shard must either deliver or put back.
pub(crate) struct OpenDelivery {
    pub(crate) taken: Taken,
    pub(crate) copy: Option<RemoteCopy>,
    /// The row in which this node has stored the elements as their keeper.
    pub(crate) row: Option<Bytes>,
}

#[derive(Clone, Copy)]
pub(crate) struct RemoteCopy {
    pub(crate) keeper: Address,
    pub(crate) number: u64,
}

/// The copies that this shard keeps for other doors.
#[derive(Default)]
pub(crate) struct KeptCopies {
    pub(crate) doors: BTreeMap<DoorId, WatchedDoor>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct WatchedDoor {
    pub(crate) copies: BTreeMap<u64, KeptCopy>,
    /// Whether the door has yet to answer the last poll.
    pub(crate) is_asked: bool,
    /// The polls for which the door has been known to be gone.
    pub(crate) absent_polls: u32,
}

pub(crate) struct KeptCopy {
    pub(crate) taken: Taken,
    /// The row that has the copy, if it is stored.
    pub(crate) row: Option<Bytes>,
}

impl KeptCopies {
    /// Keeps a copy, unless the limit is reached. One that is stored already is kept in any case.
    pub(crate) fn insert(&mut self, door: DoorId, number: u64, KeptCopy { taken, row }: KeptCopy) {
        let (copies, bytes) = (&mut self.doors.entry(door).or_default().copies, taken.bytes());
        if (self.bytes + bytes <= DELIVERIES_BYTES_MAX || row.is_some()) && !copies.contains_key(&number) {
            self.bytes += bytes;
            copies.insert(number, KeptCopy { taken: taken.detached(), row });
        }
    }

    pub(crate) fn remove(&mut self, door: DoorId, number: u64) -> Option<KeptCopy> {
        let removed = self.doors.get_mut(&door)?.copies.remove(&number)?;
        self.bytes -= removed.taken.bytes();
        Some(removed)
    }

    /// Removes the copies of a door whose numbers are selected, and returns them.
    pub(crate) fn extract(&mut self, door: DoorId, is_selected: impl Fn(u64) -> bool) -> Vec<KeptCopy> {
        let Some(door) = self.doors.get_mut(&door) else { return Vec::new() };
        let copies = door.copies.extract_if(.., |number, _| is_selected(*number));
        copies.map(|(_, copy)| copy).inspect(|copy| self.bytes -= copy.taken.bytes()).collect()
    }
}
