//! Tracks whether a replica still holds every write that it has acknowledged. Only then does its "not found" count
//! (`docs/protocol/repair.md#refill`). This file has all the rules. Replicas and the server (or a simulated node) persist the state and
//! query the other nodes.
//!
//! The state of a replica is given by the first line that applies. "Metadata" is the row in which the node stores the replica's state:
//!
//! ```text
//! other homes have not yet reported what they remember of it since startup    Unverified; see `Verification`
//! metadata: became a home in a ring change, and has not pulled everything     Filling
//! metadata: has lost data, and has not pulled everything                      Refilling
//! metadata: has pulled everything from every other home                       Complete
//! metadata: has never lost data                                               the data directory's state
//! ```
//!
//! A data directory has a state too. It gets a [`StoreId`] when it is created. Every node remembers which store ids each peer has
//! presented, and reports them to that peer in every handshake. These reports determine the state:
//!
//! ```text
//! new, and some member has yet to say that it knows no other directory of this node    Unverified
//! all members have said so                                                             Complete
//! a member remembers another directory: the disk was lost, emptied or swapped          Refilling
//! all partitions were refilled since                                                   Complete
//! ```
//!
//! A replica has lost data, and starts a new generation with a refill, when
//! - its node's directory becomes Refilling,
//! - another home remembers more about it than it knows itself (`HomeCopy::has_forgotten`),
//! - a peer has a write from this replica's current incarnation that the replica does not know,
//! - a row that records what the replica has seen or reclaimed is corrupt, or
//! - it holds a write that the cluster has declared void.

use crate::env::Mono;
use gramme_core::limits::CHECK_MS;
use gramme_core::{Frontier, NodeId, StoreId};
use gramme_wire::Remembered;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Whether a replica or a data directory still holds every write that it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataState {
    /// It holds everything, so its "not found" counts.
    Complete,
    /// It holds everything as far as this node knows, but other nodes have not confirmed it yet.
    Unverified,
    /// Its node has become a home of the partition and pulls the data from the other homes.
    Filling,
    /// It has lost data, and is pulling everything again from the other homes.
    Refilling,
}

/// The state of a replica, as stored in its metadata row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HomeCopy {
    /// Grows with each loss. What the copy reported in earlier generations no longer counts.
    pub(crate) generation: u64,
    /// Never `Unverified`.
    pub(crate) state: DataState,
    /// The homes from which everything was pulled in this generation.
    pub(crate) pulled_from: BTreeSet<NodeId>,
}

impl HomeCopy {
    /// Starts a new generation, in which nothing has been pulled yet.
    pub(crate) fn begin(generation: u64, state: DataState) -> HomeCopy {
        HomeCopy { generation, state, pulled_from: BTreeSet::new() }
    }

    /// The state of the copy, given that of its node's data directory.
    pub(crate) fn state_in(&self, directory: DataState) -> DataState {
        if self.never_lost_anything() { directory } else { self.state }
    }

    /// Whether the copy is still in its first generation, and was complete from the beginning.
    pub(crate) fn never_lost_anything(&self) -> bool {
        self.state == DataState::Complete && self.pulled_from.is_empty()
    }

    /// The other homes from which this copy has not yet pulled everything; empty if the copy is complete.
    pub(crate) fn awaited(&self, co_homes: &[NodeId]) -> Vec<NodeId> {
        let is_awaited =
            |home: &&NodeId| self.state != DataState::Complete && !self.pulled_from.contains(home);
        co_homes.iter().filter(is_awaited).copied().collect()
    }

    /// Whether another home remembers more about this replica than the replica knows itself. `has_seen` checks whether the replica has
    /// durably seen everything up to a frontier.
    pub(crate) fn has_forgotten(
        &self,
        remembered: &Remembered,
        has_seen: impl Fn(&Frontier) -> bool,
    ) -> bool {
        match remembered.generation.cmp(&self.generation) {
            Ordering::Greater => true,
            Ordering::Equal => !has_seen(&remembered.bases),
            // An older generation is expected after a loss. But a replica that never lost anything has no older generation, so the other
            // home must remember a different directory.
            Ordering::Less => self.never_lost_anything(),
        }
    }
}

/// Tracks which other homes have reported, since the process started, what they remember of a replica. Their reports reveal whether the
/// data directory was replaced with an older backup of itself.
///
/// A replica waits without a limit until it reaches one other home, or all of them if its directory is known to be a copy. It never waits
/// for all after an ordinary restart, or one home that is down would take the others with it. Homes that it reaches get a timeout, since
/// one whose disk is full does not report.
#[derive(Debug)]
pub(crate) struct Verification {
    started_at: Mono,
    /// Since when it has reached the homes that it needs; `None` while it does not.
    reached_at: Option<Mono>,
    heard: BTreeSet<NodeId>,
    is_over: bool,
}

impl Verification {
    pub(crate) fn begin(now: Mono) -> Verification {
        Verification { started_at: now, reached_at: Some(now), heard: BTreeSet::new(), is_over: false }
    }

    /// Records that another home has reported what it remembers, or that everything was pulled from it.
    pub(crate) fn heard(&mut self, home: NodeId) {
        self.heard.insert(home);
    }

    /// Whether all other homes have reported, or the wait has timed out. The timeout is shorter if none of the missing homes is connected.
    pub(crate) fn is_over(
        &mut self,
        now: impl FnOnce() -> Mono,
        co_homes: impl FnOnce() -> Vec<NodeId>,
        is_connected: impl Fn(NodeId) -> bool,
        is_copy: bool,
    ) -> bool {
        if self.is_over {
            return true;
        }
        let (now, homes) = (now(), co_homes());
        let missing = || homes.iter().filter(|home| !self.heard.contains(home));
        let (missing, absent) = (missing().count(), missing().filter(|&&home| !is_connected(home)).count());
        if absent > 0 && (is_copy || absent == homes.len()) {
            self.reached_at = None;
            return false;
        }
        let waited = now.since(*self.reached_at.get_or_insert(now));
        self.is_over = missing == 0
            || waited >= Duration::from_millis(CHECK_MS)
            || absent == missing && now.since(self.started_at) >= CONNECT_TIME;
        self.is_over
    }

    /// Whether the last call of [`Verification::is_over`] has found that homes are down, without which it will not end.
    pub(crate) fn is_stalled(&self, now: Mono) -> bool {
        self.reached_at.is_none() && now.since(self.started_at) >= CONNECT_TIME
    }
}

/// How long after a start the homes that are running have connected.
const CONNECT_TIME: Duration = Duration::from_millis(CHECK_MS / 4);

/// A node's data directory.
///
/// A Complete directory becomes Refilling when a peer reports a different store id for this node, because the writes acknowledged from that
/// other directory are missing here. The node remembers such store ids, so hearing one again does not trigger another refill.
///
/// A new directory waits for all members to confirm it, since empty nodes cannot tell a new cluster from one whose data is on the members
/// that are down. Only a node that was told that its cluster is new gets a [`Hearsay`] that lets it start without some members: if a
/// majority has seen this directory, and nobody in that majority has heard from the missing members. The node always waits for a member
/// that has run, even if it is down: that member may be the only one that knows what this node had before it lost its disk.
///
/// The node does not wait for removed members. A Complete directory stays Complete when members join, because new members cannot have known
/// an earlier directory of this node.
#[derive(Clone, Debug)]
pub struct Directory {
    store: StoreId,
    state: DataState,
    /// The other members, by the newest layout that this node knows.
    others: BTreeSet<NodeId>,
    /// Members that have confirmed, since the process started, that they know no other directory of this node.
    agreed: BTreeSet<NodeId>,
    hearsay: Hearsay,
    /// The other store ids that peers have reported for this node, oldest first.
    former_stores: Vec<StoreId>,
    /// The shards that have pulled everything again since this directory became Refilling.
    refilled: BTreeSet<usize>,
    peers: BTreeMap<NodeId, KnownStores>,
}

/// What this node knows of members that may never have started.
#[derive(Clone, Debug, Default)]
pub struct Hearsay {
    /// Members of which this node has never heard anything, with their names.
    pub unheard: BTreeMap<NodeId, String>,
    /// Connected peers that have not heard of the `unheard` members either.
    pub agreeing: BTreeSet<NodeId>,
}

/// The store ids that this node remembers for a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownStores {
    pub first: StoreId,
    /// The most recent store id that differs from `first`.
    pub other: Option<StoreId>,
}

impl Directory {
    /// Restores the stored state when the process starts. `others` are the other members.
    pub fn new(
        store: StoreId,
        state: DataState,
        former_stores: Vec<StoreId>,
        peers: BTreeMap<NodeId, KnownStores>,
        others: BTreeSet<NodeId>,
    ) -> Directory {
        let (agreed, refilled, hearsay) = (BTreeSet::new(), BTreeSet::new(), Hearsay::default());
        let mut directory =
            Directory { store, state, others, agreed, hearsay, former_stores, refilled, peers };
        directory.verify();
        directory
    }

    pub fn store(&self) -> StoreId {
        self.store
    }

    pub fn state(&self) -> DataState {
        self.state
    }

    /// The other store ids that peers have reported for this node, oldest first.
    pub fn former_stores(&self) -> &[StoreId] {
        &self.former_stores
    }

    /// The other members, by the newest layout that this node knows.
    pub fn others(&self) -> &BTreeSet<NodeId> {
        &self.others
    }

    /// What this node remembers of a peer's directories.
    pub fn stores_of(&self, peer: NodeId) -> Option<KnownStores> {
        self.peers.get(&peer).copied()
    }

    /// Handles a handshake in which a peer presents the store id `shown`. Returns two values:
    ///
    /// - What to remember about the peer. The caller passes this to [`Directory::remember`] once it is durable.
    /// - The store id to report back: a remembered id that differs from `shown` if there is one, and otherwise `shown`. It is `None` if the
    ///   peer is new to this node.
    pub fn meet(&self, peer: NodeId, shown: StoreId) -> (KnownStores, Option<StoreId>) {
        match self.stores_of(peer) {
            None => (KnownStores { first: shown, other: None }, None),
            Some(known @ KnownStores { first, other: None }) if first == shown => (known, Some(first)),
            Some(known @ KnownStores { first, other: Some(other) }) if first == shown => (known, Some(other)),
            Some(KnownStores { first, .. }) => (KnownStores { first, other: Some(shown) }, Some(first)),
        }
    }

    /// Notes what this node durably remembers of a peer.
    pub fn remember(&mut self, peer: NodeId, known: KnownStores) {
        self.peers.insert(peer, known);
    }

    /// Records the store id that a peer remembers for this node. Returns whether the caller must persist the new state.
    pub fn on_peer_report(&mut self, peer: NodeId, remembered: Option<StoreId>) -> bool {
        let before = (self.state, self.former_stores.len());
        match remembered {
            Some(other) if other != self.store && !self.former_stores.contains(&other) => {
                self.state = DataState::Refilling;
                self.former_stores.push(other);
                self.former_stores.drain(..self.former_stores.len().saturating_sub(FORMER_STORES_MAX));
                self.refilled.clear();
                self.agreed.remove(&peer);
            }
            // This store id is already known, and the refill for it has finished or is in progress.
            Some(other) if other != self.store => {}
            _ => {
                self.agreed.insert(peer);
                self.verify();
            }
        }
        before != (self.state, self.former_stores.len())
    }

    /// Updates the other members of the ring, and what is known about them. Returns whether the caller must persist the new state.
    pub fn set_members(&mut self, others: BTreeSet<NodeId>, hearsay: Hearsay) -> bool {
        (self.others, self.hearsay) = (others, hearsay);
        self.verify()
    }

    /// Notes that a shard has refilled all its partitions. Returns whether it was the last shard to do so. If so, the
    /// caller must store the new state.
    pub fn mark_shard_refilled(&mut self, shard: usize, shards: usize) -> bool {
        if self.state != DataState::Refilling {
            return false;
        }
        self.refilled.insert(shard);
        let is_last = self.refilled.len() >= shards;
        if is_last {
            self.state = DataState::Complete;
        }
        is_last
    }

    /// Reverts to the persisted state `before` after a failure to persist Complete. Any other state is safe without being persisted.
    pub fn roll_back(&mut self, before: DataState) {
        if self.state == DataState::Complete {
            self.state = before;
        }
    }

    /// The names of the members that have not yet confirmed this directory.
    pub fn missing(&self) -> Vec<&str> {
        let name = |node| self.hearsay.unheard.get(node).map_or("another member", String::as_str);
        self.others.difference(&self.agreed).map(name).collect()
    }

    /// Makes a new directory Complete once enough members have confirmed it. Returns whether it did so.
    fn verify(&mut self) -> bool {
        let is_verified =
            self.state == DataState::Unverified && (self.others.is_subset(&self.agreed) || self.may_begin());
        if is_verified {
            self.state = DataState::Complete;
        }
        is_verified
    }

    /// Whether a majority of the members is connected and has seen this directory, and neither they nor this node have ever heard from the
    /// rest.
    fn may_begin(&self) -> bool {
        let is_here = |node: &&NodeId| self.agreed.contains(node) && self.hearsay.agreeing.contains(node);
        let (here, missing): (Vec<_>, Vec<_>) = self.others.iter().partition(is_here);
        let never_ran =
            |node: &&NodeId| self.hearsay.unheard.contains_key(node) && !self.peers.contains_key(node);
        here.len() + 1 > missing.len() && missing.iter().all(never_ran)
    }
}

/// The number of other directories that a node remembers. If a peer names one that the node has forgotten, the node
/// refills its data once more.
const FORMER_STORES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    const HOMES: [NodeId; 2] = [NodeId(2), NodeId(3)];

    fn copy(state: DataState, pulled_from: &[NodeId]) -> HomeCopy {
        HomeCopy { pulled_from: pulled_from.iter().copied().collect(), ..HomeCopy::begin(7, state) }
    }

    #[test]
    fn only_a_copy_that_never_lost_anything_goes_by_its_directory() {
        use DataState::{Complete, Filling, Refilling, Unverified};
        for directory in [Complete, Unverified, Refilling] {
            assert_eq!(copy(Complete, &[]).state_in(directory), directory);
            assert_eq!(copy(Complete, &HOMES).state_in(directory), Complete);
            assert_eq!(copy(Filling, &HOMES[1..]).state_in(directory), Filling);
            assert_eq!(copy(Refilling, &[]).state_in(directory), Refilling);
        }
    }

    #[test]
    fn a_copy_knows_its_own_earlier_generations_and_no_others() {
        let remembered = |generation| Remembered { generation, bases: Frontier::none() };
        let (original, refilled) = (copy(DataState::Complete, &[]), copy(DataState::Complete, &HOMES));
        for known in [&original, &refilled] {
            assert!(known.has_forgotten(&remembered(8), |_| true), "a later generation");
            assert!(!known.has_forgotten(&remembered(7), |_| true));
            assert!(known.has_forgotten(&remembered(7), |_| false), "more than it has seen");
        }
        assert!(!refilled.has_forgotten(&remembered(6), |_| true), "it gave that one up itself");
        assert!(original.has_forgotten(&remembered(6), |_| true), "another directory's");
    }

    #[test]
    fn homes_that_are_not_connected_are_waited_for_less_long() {
        let at = |ms| Mono::default() + Duration::from_millis(ms);
        let is_over = |ms, heard: &[NodeId], connected: &[NodeId]| {
            let mut verification = Verification::begin(Mono::default());
            heard.iter().for_each(|&home| verification.heard(home));
            verification.is_over(|| at(ms), || HOMES.to_vec(), |home| connected.contains(&home), false)
        };
        assert!(is_over(0, &HOMES, &HOMES));
        assert!(!is_over(CHECK_MS / 4 - 1, &HOMES[1..], &[]));
        assert!(is_over(CHECK_MS / 4, &HOMES[1..], &[]));
        assert!(!is_over(CHECK_MS - 1, &HOMES[1..], &HOMES));
        assert!(is_over(CHECK_MS, &[], &HOMES));
        assert!(!is_over(1000 * CHECK_MS, &[], &[]), "no other home can tell what it has lost");
    }
}
