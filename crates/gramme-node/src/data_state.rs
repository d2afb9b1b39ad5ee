//! Does a copy of data still hold every write that it ever acknowledged? Only then does its "not found" count
//! (`docs/protocol.md#refill`). All the rules are in this file. Replicas and the server store the state that the
//! rules need, and send the questions to other nodes. In the simulator, simulated nodes do the server's part.
//!
//! The state of a home's copy of a partition. The first line that applies decides. "Its row" is the row in which the
//! node stores what it knows of the copy:
//!
//! ```text
//! since the start, other homes have yet to say what they remember of it    Unverified, for 2 s at most
//! its row: a home since a change of the ring, not everything pulled yet    Filling
//! its row: it has lost something, not everything pulled yet                Refilling
//! its row: everything was pulled from every other home                     Complete
//! its row: it never lost anything                                          as the node's data directory is
//! ```
//!
//! The state of a data directory. Each directory has a [`StoreId`], chosen when the directory is created. Every node
//! remembers which directories each peer has shown, and tells the peer at each handshake. These answers decide:
//!
//! ```text
//! new, and some member has yet to say that it knows no other directory of this node    Unverified
//! all members have said so                                                             Complete
//! a member remembers another directory: the disk was lost, emptied or swapped          Refilling
//! all partitions were refilled since                                                   Complete
//! ```
//!
//! A copy has lost something, and begins a new generation to be refilled, when
//! - its node's directory becomes Refilling,
//! - another home remembers more of the copy than the copy itself knows (`HomeCopy::has_forgotten`),
//! - a peer shows a write that this home has named under its present incarnation and does not know,
//! - a row that stores what the copy has seen or removed is garbled, or
//! - the copy holds a write that the cluster has declared void.

use crate::env::Mono;
use gramme_core::limits::CHECK_MS;
use gramme_core::{Frontier, NodeId, StoreId};
use gramme_wire::Remembered;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Whether a copy of data holds everything that it ever acknowledged. The copy is a home's copy of a partition,
/// or a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataState {
    /// It holds everything, so its "not found" counts.
    Complete,
    /// It holds everything as far as this node knows, but other nodes have not confirmed it yet.
    Unverified,
    /// Its node has become a home of the partition and pulls the data from the other homes.
    Filling,
    /// It has lost something, and pulls everything again from the other homes.
    Refilling,
}

/// The state of a home's copy of one partition, as stored in its row.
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
    /// Begins a generation of a copy. The copy has not yet pulled anything in it.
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

    /// Whether another home remembers more of this copy than the copy knows itself. `has_seen` says whether the copy
    /// has durably seen everything up to a frontier.
    pub(crate) fn has_forgotten(
        &self,
        remembered: &Remembered,
        has_seen: impl Fn(&Frontier) -> bool,
    ) -> bool {
        match remembered.generation.cmp(&self.generation) {
            Ordering::Greater => true,
            Ordering::Equal => !has_seen(&remembered.bases),
            // A copy that began this generation because of a loss knows of the earlier one. A copy that never
            // lost anything has no earlier one, so the other home remembers another directory.
            Ordering::Less => self.never_lost_anything(),
        }
    }
}

/// Which other homes have said, since the start of the process, what they remember of a copy. Their answers show if
/// somebody has replaced the data directory by an older copy of the same directory.
#[derive(Debug)]
pub(crate) struct Verification {
    started_at: Mono,
    heard: BTreeSet<NodeId>,
    is_over: bool,
}

impl Verification {
    pub(crate) fn begin(now: Mono) -> Verification {
        Verification { started_at: now, heard: BTreeSet::new(), is_over: false }
    }

    /// Notes that another home has said what it remembers, or that everything was pulled from it.
    pub(crate) fn heard(&mut self, home: NodeId) {
        self.heard.insert(home);
    }

    /// Whether all other homes have said what they remember, or this copy has waited long enough for them. It waits
    /// less long for homes that are not connected.
    pub(crate) fn is_over(
        &mut self,
        now: Mono,
        co_homes: impl FnOnce() -> Vec<NodeId>,
        is_connected: impl Fn(NodeId) -> bool,
    ) -> bool {
        if !self.is_over {
            let waited = now.since(self.started_at);
            let missing: Vec<NodeId> =
                co_homes().into_iter().filter(|home| !self.heard.contains(home)).collect();
            self.is_over = missing.is_empty()
                || waited >= Duration::from_millis(CHECK_MS)
                || waited >= Duration::from_millis(CHECK_MS / 4) && !missing.into_iter().any(is_connected);
        }
        self.is_over
    }
}

/// A node's data directory.
///
/// A Complete directory becomes Refilling when a peer says that it knows this node by another directory: this one
/// lacks the writes that the other has acknowledged. After a refill the node remembers the other directories, so if a
/// peer names one of them again, nothing changes.
///
/// A new cluster may begin without machines that never started. Most members must have met the directory, and
/// none of them may have heard anything from the missing ones. The node waits for a member that has run, even if
/// that member is down: it may be the only one that knows what this node had before its disk was lost.
///
/// Members change with the ring. The node does not wait for removed members. A Complete directory stays so when
/// members join: they cannot have known an earlier one.
#[derive(Clone, Debug)]
pub struct Directory {
    store: StoreId,
    state: DataState,
    /// The other members, by the newest layout that this node knows.
    others: BTreeSet<NodeId>,
    /// Members that have said since the start of the process that they know no other directory of this node.
    agreed: BTreeSet<NodeId>,
    hearsay: Hearsay,
    /// The other directories by which peers have known this node, oldest first.
    elsewhere: Vec<StoreId>,
    /// The shards that have pulled everything again since this directory became Refilling.
    refilled: BTreeSet<usize>,
    peers: BTreeMap<NodeId, KnownStores>,
}

/// What this node knows of members that may never have started.
#[derive(Clone, Debug, Default)]
pub struct Hearsay {
    /// Members of which this node has never heard anything, with their names.
    pub unheard: BTreeMap<NodeId, String>,
    /// Connected peers that have not heard of them either.
    pub agreeing: BTreeSet<NodeId>,
}

/// The directories of a peer that this node remembers: the first that it showed, and the last one that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownStores {
    pub first: StoreId,
    /// The last directory that differs from the first.
    pub other: Option<StoreId>,
}

impl Directory {
    /// Restores the stored state when the process starts. `others` are the other members.
    pub fn new(
        store: StoreId,
        state: DataState,
        elsewhere: Vec<StoreId>,
        peers: BTreeMap<NodeId, KnownStores>,
        others: BTreeSet<NodeId>,
    ) -> Directory {
        let (agreed, refilled, hearsay) = (BTreeSet::new(), BTreeSet::new(), Hearsay::default());
        let mut directory = Directory { store, state, others, agreed, hearsay, elsewhere, refilled, peers };
        directory.verify();
        directory
    }

    pub fn store(&self) -> StoreId {
        self.store
    }

    pub fn state(&self) -> DataState {
        self.state
    }

    /// The other directories by which peers have known this node, oldest first.
    pub fn elsewhere(&self) -> &[StoreId] {
        &self.elsewhere
    }

    /// The other members, by the newest layout that this node knows.
    pub fn others(&self) -> &BTreeSet<NodeId> {
        &self.others
    }

    /// What this node remembers of a peer's directories.
    pub fn stores_of(&self, peer: NodeId) -> Option<KnownStores> {
        self.peers.get(&peer).copied()
    }

    /// Handles a handshake in which a peer shows the directory `shown`. Returns what to remember of the peer, which
    /// the caller passes to [`Directory::remember`] once it is durable. Also returns the directory by which the
    /// caller then tells the peer that this node knows it: another than `shown` if there is one, or else `shown`.
    /// `None` if this node has never met the peer.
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

    /// Notes by which directory a peer knows this node. Returns whether the caller must store the new state.
    pub fn told(&mut self, peer: NodeId, remembered: Option<StoreId>) -> bool {
        let before = (self.state, self.elsewhere.len());
        match remembered {
            Some(other) if other != self.store && !self.elsewhere.contains(&other) => {
                self.state = DataState::Refilling;
                self.elsewhere.push(other);
                self.elsewhere.drain(..self.elsewhere.len().saturating_sub(ELSEWHERE_MAX));
                self.refilled.clear();
                self.agreed.remove(&peer);
            }
            // This node has heard of that directory before. It has pulled everything since, or will do so before it
            // is Complete again.
            Some(other) if other != self.store => {}
            _ => {
                self.agreed.insert(peer);
                self.verify();
            }
        }
        before != (self.state, self.elsewhere.len())
    }

    /// Takes the other members of the ring, and what is known of them. Returns whether the caller must store the new
    /// state.
    pub fn members_are(&mut self, others: BTreeSet<NodeId>, hearsay: Hearsay) -> bool {
        (self.others, self.hearsay) = (others, hearsay);
        self.verify()
    }

    /// Notes that a shard has refilled all its partitions. Returns whether it was the last shard to do so. If so, the
    /// caller must store the new state.
    pub fn shard_is_refilled(&mut self, shard: usize, shards: usize) -> bool {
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

    /// Goes back to the stored state `before`, because the disk has refused to store a change to Complete. Any
    /// other state is safe even if it was not stored.
    pub fn was_not_stored(&mut self, before: DataState) {
        if self.state == DataState::Complete {
            self.state = before;
        }
    }

    /// The names of the members that have not met this directory.
    pub fn missing(&self) -> Vec<&str> {
        let name = |node| self.hearsay.unheard.get(node).map_or("another member", String::as_str);
        self.others.difference(&self.agreed).map(name).collect()
    }

    /// Makes a new directory Complete once enough members have met it. Returns whether it did so.
    fn verify(&mut self) -> bool {
        let is_verified =
            self.state == DataState::Unverified && (self.others.is_subset(&self.agreed) || self.may_begin());
        if is_verified {
            self.state = DataState::Complete;
        }
        is_verified
    }

    /// Whether most members are connected and have met this directory, and neither they nor this node have ever heard
    /// anything from the others.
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
const ELSEWHERE_MAX: usize = 64;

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
            verification.is_over(at(ms), || HOMES.to_vec(), |home| connected.contains(&home))
        };
        assert!(is_over(0, &HOMES, &HOMES));
        assert!(!is_over(CHECK_MS / 4 - 1, &HOMES[1..], &[]));
        assert!(is_over(CHECK_MS / 4, &HOMES[1..], &[]));
        assert!(!is_over(CHECK_MS - 1, &HOMES[1..], &HOMES));
        assert!(is_over(CHECK_MS, &[], &HOMES));
    }
}
