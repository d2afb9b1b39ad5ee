//! The elements that blocking pops are delivering: this shard's own, and the copies that it keeps for other doors.

use crate::signal::Signal;
use gramme_core::NodeId;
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
}

#[derive(Clone, Copy)]
pub(crate) struct RemoteCopy {
    pub(crate) keeper: Address,
    pub(crate) number: u64,
}

/// A door's shard, and its boot.
pub(crate) type DoorId = (Address, u64);

/// The copies that this shard keeps for other doors.
#[derive(Default)]
pub(crate) struct KeptCopies {
    pub(crate) doors: BTreeMap<DoorId, WatchedDoor>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct WatchedDoor {
    pub(crate) copies: BTreeMap<u64, Taken>,
    /// The polls since the door last replied.
    pub(crate) unanswered_polls: u32,
    /// The polls in which a majority could not reach the door, since any node last could.
    pub(crate) absent_polls: u32,
    /// The witnesses of the current poll that cannot reach the door.
    pub(crate) witnesses: BTreeSet<NodeId>,
}

impl WatchedDoor {
    pub(crate) fn mark_alive(&mut self) {
        self.absent_polls = 0;
        self.witnesses.clear();
    }
}

impl KeptCopies {
    /// Keeps a copy, unless the limit is reached.
    pub(crate) fn insert(&mut self, door: DoorId, number: u64, taken: Taken) {
        let (copies, bytes) = (&mut self.doors.entry(door).or_default().copies, taken.bytes());
        if self.bytes + bytes <= DELIVERIES_BYTES_MAX && !copies.contains_key(&number) {
            self.bytes += bytes;
            copies.insert(number, taken.detached());
        }
    }

    pub(crate) fn remove(&mut self, door: DoorId, number: u64) {
        let removed = self.doors.get_mut(&door).and_then(|door| door.copies.remove(&number));
        self.bytes -= removed.map_or(0, |taken| taken.bytes());
    }

    /// Removes the copies of a door whose numbers are selected, and returns them.
    pub(crate) fn extract(&mut self, door: DoorId, is_selected: impl Fn(u64) -> bool) -> Vec<Taken> {
        let Some(door) = self.doors.get_mut(&door) else { return Vec::new() };
        let copies = door.copies.extract_if(.., |number, _| is_selected(*number));
        copies.map(|(_, taken)| taken).inspect(|taken| self.bytes -= taken.bytes()).collect()
    }
}
