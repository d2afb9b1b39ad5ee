//! Determines the primary of a partition, and what this shard may do without a round.

use super::state::{Held, LocalLock, LockLease};
use crate::env::Mono;
use crate::live::fence_of;
use crate::memory::Pressure;
use crate::shard::Shard;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Mode};
use gramme_core::limits::PING_MS;
use gramme_core::locks::{Address, Owner};
use gramme_core::{Key, NodeId, PartitionId, RegionId, Stamp};
use gramme_wire::PeerRequest;
use gramme_wire::transact::Waits;
use std::time::Duration;

impl Shard {
    pub(crate) fn address(&self) -> Address {
        Address { node: self.id(), shard: self.options.shard as u8 }
    }

    /// Whether a node is connected, and has not been silent for long.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        node == self.id() || self.is_connected(node) && !self.reach.borrow().is_silent(node)
    }

    /// The settings under which Redis commands run. A door opens a database by giving its bucket the mode `lww`, and its commands can
    /// arrive here before those settings.
    pub(crate) fn database_settings(&self, bucket: &str) -> BucketSettings {
        let settings = self.settings(bucket);
        let is_opening = settings.mode == Mode::Siblings
            && BUCKETS_OF_DATABASES.contains(&bucket)
            && !self.buckets.borrow().is_configured(bucket);
        if is_opening { BucketSettings { mode: Mode::Lww, ..settings } } else { settings }
    }

    pub fn keeps_siblings(&self, bucket: &str) -> bool {
        self.database_settings(bucket).mode == Mode::Siblings
    }

    pub fn audits_deletes(&self, bucket: &str) -> bool {
        self.buckets.borrow().get(bucket).is_some_and(|fact| fact.settings.audits_deletes)
    }

    /// Returns the region that runs a bucket's Redis commands, unless that is this one.
    pub fn commands_region(&self, bucket: &str) -> Option<RegionId> {
        let region = self.has_regions().then(|| self.settings(bucket).commands_in)??;
        (region != self.region_id()).then_some(region)
    }

    /// Checks whether a peer that this shard has been waiting for still replies.
    pub(crate) fn probe(&self, peer: NodeId) {
        if peer != self.id() && self.reaches(peer) && self.reach.borrow_mut().probe(peer) {
            self.ping_own_shard(peer);
            self.locks.keep_ticking();
        }
    }

    /// Pings the peer's shard with the same number as this one, which owns most of the same partitions.
    pub(crate) fn ping_own_shard(&self, peer: NodeId) {
        let deadline = self.env.now() + Duration::from_millis(PING_MS);
        self.routes.send(peer, PartitionId(self.options.shard as u16), PeerRequest::Ping, deadline);
    }

    /// Returns the node that should be a partition's primary: its first reachable home, or else its first reachable fallback. Skips the
    /// nodes in `avoided`, and homes whose disks are much slower than most others'.
    pub(crate) fn first_reachable(&self, partition: PartitionId, avoided: &[NodeId]) -> Option<NodeId> {
        let live = self.live.borrow();
        let is_eligible =
            |node: &NodeId| !live.is_lost(*node) && !avoided.contains(node) && self.reaches(*node);
        let (homes, slow_disks) =
            (live.reads().homes(partition).iter().copied().filter(is_eligible), self.slow_disks.borrow());
        let home = homes.clone().find(|&home| !slow_disks.is_slower(home, homes.clone()));
        home.or_else(|| live.reads().fallbacks(partition).into_iter().find(is_eligible))
    }

    /// The number of the layout that reads use, in the form that a primary's term carries.
    pub(crate) fn layout_number(&self) -> u64 {
        fence_of(self.live.borrow().reads_decree())
    }

    pub(crate) fn is_primary(&self, partition: PartitionId) -> bool {
        self.locks.primary_state(partition).primacy.is_primary(self.layout_number())
    }

    /// Whether this node can store writes. Otherwise it leaves its partitions to their next homes.
    pub(crate) fn is_fit(&self) -> bool {
        // An announced large commit delays the disks of all its homes alike.
        self.takes_writes()
            && (self.store.stalls_for() < self.timeouts().silence() || !self.extra_time().is_zero())
    }

    /// How much longer than usual a Redis command may take, because it may queue for the disks behind a large commit.
    pub(crate) fn extra_time(&self) -> Duration {
        self.reach.borrow().busy_for(self.env.now())
    }

    /// Whether this node keeps serving a partition despite a recent disk stall. It does if it is the last reachable home, since the next
    /// primary would be a fallback, which accepts no increments. Disks on shared storage stall together.
    pub(crate) fn is_last_resort(&self, partition: PartitionId) -> bool {
        let live = self.live();
        let mut homes = live.reads().homes(partition).iter().copied();
        homes.rfind(|&home| !live.is_lost(home) && self.reaches(home)) == Some(self.id())
            && self.takes_writes()
            && !self.store.is_stalled()
    }

    fn takes_writes(&self) -> bool {
        let store = &self.store;
        store.check().is_ok()
            && !store.is_full()
            && !store.is_under_pressure(Pressure::Full)
            && !self.is_leaving()
    }

    /// Whether a GET may rely on this node's copy of a key: it lacks no acknowledged write, and no transaction is about to change it.
    pub(crate) fn may_read_unlocked(&self, partition: PartitionId, key: &Key) -> bool {
        usize::from(partition.0) < self.live.borrow().partitions()
            && self.has_all_changes(partition, key)
            && !self.locks.table.borrow().is_locked_exclusively(partition, key)
            && self.members_ahead(partition).is_empty()
    }

    /// Whether this node is a home and has all writes that earlier primaries acknowledged.
    pub(crate) fn has_caught_up(&self, partition: PartitionId) -> bool {
        let Some(home) = self.home(partition).filter(|home| self.is_complete(home)) else { return false };
        self.locks.primary_state(partition).primacy.has_caught_up(|owed| home.seen().contains(owed))
    }

    /// Returns the reachable nodes that may have acknowledged writes which this primary lacks. A read quorum is not enough to find those:
    /// fallbacks may have acknowledged them in place of all the homes in that quorum.
    pub(crate) fn members_ahead(&self, partition: PartitionId) -> Vec<NodeId> {
        let primacy = &mut self.locks.primary_state(partition).primacy;
        primacy.has_caught_up(|theirs| self.home(partition).is_some_and(|home| home.seen().contains(theirs)));
        let mut ahead: Vec<NodeId> = primacy.members_ahead().collect();
        // A member that is lost may have passed its writes on.
        if ahead.iter().any(|&member| !self.reaches(member)) || self.may_have_rival(partition) {
            ahead.extend(self.co_homes(partition));
            ahead.retain(|&member| self.reaches(member));
            ahead.sort_unstable();
            ahead.dedup();
        }
        ahead
    }

    /// Whether a lost home may be another side's primary, while a majority does not include all homes of this side. Across a one-way cut,
    /// its writes can arrive at any one of them.
    fn may_have_rival(&self, partition: PartitionId) -> bool {
        let live = self.live.borrow();
        if live
            .fast_path_homes(partition)
            .is_some_and(|homes| homes.len() <= 3 || homes.iter().all(|&home| self.reaches(home)))
        {
            return false;
        }
        let (reached, lost): (Vec<NodeId>, Vec<NodeId>) =
            live.homes(partition).into_iter().partition(|&home| self.reaches(home));
        reached.len() > live.reads().n() / 2 + 1
            && lost.iter().any(|&home| !self.reach.borrow().has_stopped(home))
    }

    /// Whether a SET may overwrite a key here without a round.
    pub(crate) fn may_overwrite(&self, partition: PartitionId, key: &Key) -> bool {
        self.may_read_unlocked(partition, key)
            && !self.locks.table.borrow().is_locked(partition, key)
            && !self.is_held(partition, key, Held::Unsettled)
            && self.has_caught_up(partition)
    }

    /// Returns the next stamp of this shard's hybrid logical clock.
    pub(crate) fn next_stamp(&self) -> Stamp {
        self.hlc.borrow_mut().next(self.env.time_ms())
    }

    /// Advances the hybrid clock past a stamp from another node.
    pub(crate) fn observe(&self, stamp: Stamp) {
        if stamp > self.hlc.borrow().last() {
            self.hlc.borrow_mut().observe(stamp, self.env.time_ms());
        }
    }

    /// Locks a key for a single write. Such a write holds no other lock, so it never needs to wound a round. Waiters with a lower `age` go
    /// first.
    pub(crate) async fn lock_locally(&self, partition: PartitionId, key: &Key, age: Stamp) -> LocalLock {
        let owner = Owner { age, executor: self.address(), round: self.locks.next_number(), attempt: 0 };
        let mut lease = LockLease::new(self.env.now(), Mono(u64::MAX), self.live());
        lease.is_local = true;
        self.locks.request(owner, true, [(partition, key)].into_iter(), lease);
        let lock = LocalLock(self.locks.clone(), owner);
        self.locks.granted(owner).await;
        self.await_settled(partition, key).await;
        lock
    }

    /// Like [`Shard::lock_locally`], for the client's write that has this ticket.
    pub(crate) async fn lock_for_client(&self, partition: PartitionId, key: &Key, ticket: u64) -> LocalLock {
        let began = self.env.now();
        let lock = self.lock_locally(partition, key, self.next_stamp()).await;
        self.report_waits(
            ticket,
            Waits { lock_us: Waits::us(self.env.now().since(began)), ..Waits::default() },
        );
        lock
    }
}
