//! A shard's state as a primary: its locks and their waiters, its terms, and its writes that have not reached W.

use super::Holds;
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::replica::SnapshotGuard;
use crate::signal::Signal;
use gramme_core::limits::SLOW_ROUND_MS;
use gramme_core::locks::{LockTable, Owner};
use gramme_core::terms::{Primacy, Term};
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Locks {
    pub(crate) table: RefCell<LockTable>,
    /// The lease of each owner in `table`.
    pub(crate) leases: RefCell<BTreeMap<Owner, LockLease>>,
    pub(crate) holds: Rc<Holds>,
    /// Indexed by partition. Includes the partitions of other shards.
    primaries: RefCell<Vec<PrimaryState>>,
    /// Notified when this shard has become the primary of some partitions.
    pub(crate) took_over: Signal,
    /// How often this shard has stepped down because another primary may have been active.
    pub(crate) resignations: Cell<u64>,
    /// How often this shard has been frozen.
    pub(crate) thaws: Cell<u64>,
    /// The last number assigned to a run, a ticket or a round. It starts at a random value, so that a restarted process does not mistake a
    /// message to its predecessor for its own.
    last_number: Cell<u64>,
    /// Whether the task that enforces timeouts is awake.
    pub(crate) is_ticking: Cell<bool>,
    pub(crate) has_work: Signal,
}

/// The locks of one owner at this shard.
pub(crate) struct LockLease {
    /// Notified when the owner stops waiting.
    pub(crate) granted: Rc<Signal>,
    /// Lower than the number of any grant under this lease, and higher than that of any earlier grant.
    number: u64,
    /// Whether the owner is a single write of this shard, which ends by itself.
    pub(crate) is_local: bool,
    /// When the primary last heard from the executor, or asked it.
    pub(crate) heard_at: Mono,
    /// When the owner starts to count as slow, so that the rounds waiting for it are split.
    pub(crate) slow_from: Mono,
    /// When the locks expire, regardless of their executor.
    pub(crate) ends_at: Mono,
    /// Whether the owner's changes must pass the fence, because another primary may have granted the same locks, or a resent change has
    /// arrived.
    pub(crate) is_doubtful: bool,
    /// Whether the owner has waited for the recovery of a ledger, and its keys are still being read.
    pub(crate) awaits_first_grant: bool,
    /// Has further references while changes of the owner are at the fence. The locks do not expire meanwhile.
    pins: Rc<()>,
    /// What the owner has read of counters and collections.
    pub(crate) snapshots: Vec<SnapshotGuard>,
    /// Set between the steps in which a large transaction sends its entries: the snapshots that none of them has taken.
    pub(crate) preparing: Option<BTreeMap<Key, SnapshotGuard>>,
    /// Delays any ring change, so that this node is still a home of the keys when the commit arrives.
    _live: Rc<LiveLayouts>,
}

/// What a shard knows of the primary of one partition.
#[derive(Clone, Default)]
pub(crate) struct PrimaryState {
    pub(crate) primacy: Primacy,
    /// When this node started its term, or last yielded to another node's.
    pub(crate) changed_at: Option<Mono>,
    /// When this node last became the primary.
    pub(crate) serving_since: Mono,
    /// The last term in which this node has recovered the partition's ledger.
    pub(crate) recovered_in: Term,
    /// When this node last started a series of change ids in order to grant a key that an entry holds.
    hold_passed_at: Mono,
    /// The node whose term this one accepted last.
    pub(crate) last_accepted: Option<NodeId>,
    /// The writes that this node has made as the primary, and that have not reached W.
    pub(crate) writes: usize,
    /// The current series of change ids, and the number of the last id.
    pub(crate) series: u64,
    pub(crate) last_id: u64,
}

impl Locks {
    pub(crate) fn new(partitions: usize) -> Rc<Locks> {
        let primaries = RefCell::new(vec![PrimaryState::default(); partitions]);
        Rc::new(Locks { primaries, ..Locks::default() })
    }

    pub(crate) fn start_numbers(&self, random: u64) {
        assert_eq!(self.last_number.replace(random >> 16), 0, "no number was assigned yet");
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    /// Wakes the task that enforces timeouts, if it is asleep.
    pub(crate) fn keep_ticking(&self) {
        if !self.is_ticking.replace(true) {
            self.has_work.notify();
        }
    }

    pub(crate) fn primary_state(&self, partition: PartitionId) -> RefMut<'_, PrimaryState> {
        RefMut::map(self.primaries.borrow_mut(), |primaries| &mut primaries[usize::from(partition.0)])
    }

    /// Requests locks. `lease` becomes the owner's lease if it has none. Returns the owners to wound.
    pub(crate) fn request<'k>(
        &self,
        owner: Owner,
        exclusive: bool,
        keys: impl Iterator<Item = (PartitionId, &'k Key)>,
        lease: LockLease,
    ) -> Vec<Owner> {
        let (mut table, mut leases, mut wounded) =
            (self.table.borrow_mut(), self.leases.borrow_mut(), Vec::new());
        keys.for_each(|(partition, key)| table.request(partition, key, owner, exclusive, &mut wounded));
        leases.entry(owner).or_insert_with(|| LockLease { number: self.next_number(), ..lease });
        wounded.sort_unstable();
        wounded.dedup();
        wounded.retain(|holder| !leases[holder].is_local);
        wounded
    }

    /// Resolves once an owner waits for no lock, or has been released.
    pub(crate) async fn granted(&self, owner: Owner) {
        let signal = self.leases.borrow().get(&owner).map(|lease| lease.granted.clone());
        let Some(signal) = signal else { return };
        signal.wait_for(|| (!self.table.borrow().is_waiting(owner)).then_some(())).await;
    }

    /// Whether a slow round other than this owner holds the lock of a key.
    pub(crate) fn has_slow_holder(&self, partition: PartitionId, key: &Key, owner: Owner, now: Mono) -> bool {
        let (table, leases) = (self.table.borrow(), self.leases.borrow());
        let holders = table.holders(partition, key);
        !holders.contains(&owner) && holders.iter().any(|holder| now >= leases[holder].slow_from)
    }

    /// Keeps an owner's locks from expiring until the result is dropped.
    pub(crate) fn pin(&self, owner: Owner) -> Option<Rc<()>> {
        self.leases.borrow().get(&owner).map(|lease| lease.pins.clone())
    }

    pub(crate) fn has(&self, owner: Owner) -> bool {
        self.leases.borrow().contains_key(&owner)
    }

    /// Whether an owner has held its locks ever since the grant with this number.
    pub(crate) fn has_since(&self, owner: Owner, grant: u64) -> bool {
        self.leases
            .borrow()
            .get(&owner)
            .is_some_and(|lease| (lease.number..=self.last_number.get()).contains(&grant))
    }

    /// Releases all locks and requests of an owner.
    pub(crate) fn release(&self, owner: Owner) {
        let Some(lease) = self.leases.borrow_mut().remove(&owner) else { return };
        let ready = self.table.borrow_mut().release(owner);
        lease.granted.notify();
        ready.iter().for_each(|next| self.leases.borrow()[next].granted.notify());
    }

    /// Releases the locks of an owner whose changes may be stored by another primary.
    pub(crate) fn abandon(&self, owner: Owner) {
        for partition in self.table.borrow().partitions_locked_by(owner) {
            self.start_series(partition);
        }
        self.release(owner);
    }

    /// Starts a new series of change ids, because another primary may store a change that this one lacks.
    pub(crate) fn start_series(&self, partition: PartitionId) {
        self.primary_state(partition).series += 1;
    }

    /// The same, if this node grants a key in spite of an entry that has held it `since` then. One series serves all later grants.
    pub(crate) fn start_series_after(&self, partition: PartitionId, since: Mono, now: Mono) {
        let mut state = self.primary_state(partition);
        if state.hold_passed_at <= since {
            (state.series, state.hold_passed_at) = (state.series + 1, now);
        }
    }

    /// Whether the next primary of a partition may begin: no lock is left, and all writes have reached W or have failed.
    pub(crate) fn is_drained(&self, partition: PartitionId) -> bool {
        self.primary_state(partition).writes == 0 && self.table.borrow().owners_in(partition).next().is_none()
    }

    /// Counts a write of the primary as unconfirmed until the returned guard is dropped.
    pub(crate) fn count_write(self: &Rc<Self>, partition: PartitionId) -> Unconfirmed {
        let mut state = self.primary_state(partition);
        state.writes += 1;
        Unconfirmed(self.clone(), partition, state.primacy.served())
    }

    /// Stops serving all partitions. Returns those of which this node was the primary.
    pub(crate) fn resign(&self) -> Vec<PartitionId> {
        self.resign_if(|_| true)
    }

    pub(crate) fn resign_if(&self, is_due: impl Fn(&PrimaryState) -> bool) -> Vec<PartitionId> {
        self.resignations.set(self.resignations.get() + 1);
        let mut primaries = self.primaries.borrow_mut();
        let served = primaries
            .iter_mut()
            .zip(0..)
            .filter_map(|(state, number)| (is_due(state) && state.primacy.resign()).then_some(number));
        served.map(PartitionId).collect()
    }

    /// Stops serving a partition, because a home has promised this term. The writes in flight stay valid: that home may be alone.
    pub(crate) fn yield_ledger(&self, partition: PartitionId, promised: Term) {
        self.resignations.set(self.resignations.get() + 1);
        let primacy = &mut self.primary_state(partition).primacy;
        primacy.follow(promised);
        primacy.give_up_ledger();
    }

    /// Records that a term has started without this node. Returns whether it had been the primary.
    pub(crate) fn depose(&self, partition: PartitionId, by: Term) -> bool {
        let was_primary = self.primary_state(partition).primacy.depose(by);
        if was_primary {
            self.resignations.set(self.resignations.get() + 1);
            let mut leases = self.leases.borrow_mut();
            for owner in self.table.borrow().owners_in(partition) {
                leases.get_mut(&owner).expect("each owner has a lease").is_doubtful = true;
            }
        }
        was_primary
    }

    pub(crate) fn is_deposed(&self, partition: PartitionId) -> bool {
        let state = self.primary_state(partition);
        !state.primacy.is_valid(state.primacy.served())
    }

    /// Called when this shard was frozen, so that other nodes may have continued without it.
    pub(crate) fn thawed(&self) {
        self.thaws.set(self.thaws.get() + 1);
        self.resign();
        self.leases.borrow_mut().values_mut().for_each(|lease| lease.is_doubtful = true);
    }
}

impl LockLease {
    pub(crate) fn new(now: Mono, ends_at: Mono, live: Rc<LiveLayouts>) -> LockLease {
        LockLease {
            granted: Rc::default(),
            number: 0,
            is_local: false,
            heard_at: now,
            slow_from: now + Duration::from_millis(SLOW_ROUND_MS),
            ends_at,
            is_doubtful: false,
            awaits_first_grant: false,
            pins: Rc::default(),
            snapshots: Vec::new(),
            preparing: None,
            _live: live,
        }
    }

    pub(crate) fn is_pinned(&self) -> bool {
        Rc::strong_count(&self.pins) > 1
    }
}

/// A write of the primary that has not reached W, with the term in which it began.
pub(crate) struct Unconfirmed(Rc<Locks>, PartitionId, Term);

impl Unconfirmed {
    /// Fails a write that W nodes have, if another primary has taken over without it. That primary may have missed the write.
    pub(crate) fn check_term(&self) -> Result<(), Failure> {
        let is_valid = self.0.primary_state(self.1).primacy.is_valid(self.2);
        if is_valid { Ok(()) } else { Err(Failure::maybe_applied(Reason::ConditionFailed)) }
    }
}

impl Drop for Unconfirmed {
    fn drop(&mut self) {
        self.0.primary_state(self.1).writes -= 1;
    }
}

/// The lock of a single write of this shard, released on drop.
pub(crate) struct LocalLock(pub(crate) Rc<Locks>, pub(crate) Owner);

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.0.release(self.1);
    }
}
