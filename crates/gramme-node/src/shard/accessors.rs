//! Accessors for a shard's settings, layouts, replicas and peers.

use crate::admission::Admission;
use crate::data_state::DataState;
use crate::live::LiveLayouts;
use crate::replica::{Replica, StoredWrite};
use crate::request::{Health, NodeKnown};
use crate::shard::Shard;
use gramme_core::bucket::BucketSettings;
use gramme_core::{Frontier, Key, Layout, NodeId, PartitionId, Seen, ring};
use gramme_wire::Generation;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

impl Shard {
    /// The settings of a bucket, with quorums of at most N.
    pub fn settings(&self, bucket: &str) -> BucketSettings {
        let settings = self.buckets.borrow().settings(bucket).within(self.live.borrow().reads().n());
        if self.is_strict(bucket) { settings.for_strict_bucket() } else { settings }
    }

    /// The settings of every configured or strict bucket, sorted by name.
    pub fn all_settings(&self) -> Vec<(String, BucketSettings)> {
        let (buckets, strict) = (self.buckets.borrow(), self.strict_buckets());
        let names =
            buckets.facts().map(|(name, _)| name).chain(strict.all().iter().map(|bucket| &*bucket.name));
        BTreeSet::from_iter(names).into_iter().map(|name| (name.to_string(), self.settings(name))).collect()
    }

    /// The layout that reads use.
    pub fn layout(&self) -> Arc<Layout> {
        self.live().reads().clone()
    }

    /// The layouts that reads and writes use.
    pub(crate) fn live(&self) -> Rc<LiveLayouts> {
        self.live.borrow().clone()
    }

    /// What each node has published about itself, in order of id; empty except on shard 0.
    pub fn nodes_known(&self) -> Vec<NodeKnown> {
        self.cluster.nodes(self.env.time_ms())
    }

    /// The home replica of a partition, if this node is a home of it in any live layout and this shard owns it.
    pub(crate) fn home(&self, partition: PartitionId) -> Option<Rc<Replica>> {
        self.homes.borrow().get(partition).cloned()
    }

    /// All home replicas of this shard, in order of partition.
    pub(crate) fn homes(&self) -> Vec<(PartitionId, Rc<Replica>)> {
        let homes = self.homes.borrow();
        homes.iter().map(|(partition, replica)| (partition, replica.clone())).collect()
    }

    /// The other homes of a partition in any live layout, except those declared lost.
    pub(crate) fn co_homes(&self, partition: PartitionId) -> Vec<NodeId> {
        let mut homes = self.live().homes(partition);
        homes.retain(|&home| home != self.id());
        homes
    }

    /// Returns the writes of a partition that this node has, as a home, or as a former home and in hints.
    pub(crate) fn held_writes(&self, partition: PartitionId) -> Option<Seen> {
        if let Some(home) = self.home(partition) {
            return Some(home.seen().clone());
        }
        let hints = self.hints.get(partition).map(|hints| hints.replica().clone());
        let all = hints.into_iter().chain(self.former_home(partition)).map(|replica| replica.seen().clone());
        all.reduce(|mut seen, other| {
            seen.join(&other);
            seen
        })
    }

    /// Whether a local home replica is complete and verified, so that its "not found" counts toward a quorum ([`crate::data_state`]).
    pub(crate) fn is_complete(&self, replica: &Replica) -> bool {
        self.is_verified(replica) && self.generation_of(replica).complete
    }

    /// Whether all other homes have reported what they remember of a local replica since the process started, or the wait has timed out.
    /// The reports are part of anti-entropy, so without it there is nothing to wait for.
    pub(crate) fn is_verified(&self, replica: &Replica) -> bool {
        let is_connected = |home| self.is_connected(home);
        !self.options.exchange
            || replica.is_verified(|| self.co_homes(replica.partition()), is_connected, self.options.is_copy)
    }

    /// The generation that this node reports with the seen clock of a home replica.
    pub(crate) fn generation_of(&self, replica: &Replica) -> Generation {
        replica.generation(self.directory.get())
    }

    /// Whether all home replicas here are complete and verified.
    pub(crate) fn all_complete(&self) -> bool {
        let all = self.homes.borrow().values().all(|replica| self.is_complete(replica));
        all && self.directory.get() != DataState::Unverified
    }

    /// Whether a home replica is complete by its own account, and is about to be verified.
    pub(crate) fn is_verifying(&self) -> bool {
        let homes = self.homes.borrow();
        homes.values().any(|replica| {
            self.generation_of(replica).complete
                && !self.is_verified(replica)
                && !replica.is_verification_stalled()
        })
    }

    /// The frontier of a home replica here, for use by other nodes; empty while the copy is not complete.
    pub(crate) fn vouched_frontier(&self, replica: &Replica) -> Frontier {
        if self.is_complete(replica) { replica.frontier() } else { Frontier::none() }
    }

    /// Like [`Self::vouched_frontier`], for the keys of one bucket.
    pub(crate) fn vouched_frontier_in(&self, replica: &Replica, bucket: &str) -> Frontier {
        if self.is_complete(replica) { replica.frontier_in(bucket) } else { Frontier::none() }
    }

    /// The frontier to send with a new write. Most writes need none, which saves 10 bytes for each incarnation that ever wrote.
    pub(crate) fn frontier_for(&self, replica: &Replica, minted: &StoredWrite) -> Frontier {
        if minted.has_old_sibling { self.vouched_frontier(replica) } else { Frontier::none() }
    }

    /// The controller that paces this shard's background work.
    pub fn admission(&self) -> &Rc<Admission> {
        &self.admission
    }

    pub(crate) fn partition_of(&self, key: &Key) -> PartitionId {
        ring::partition_of(key, self.options.layout.partitions())
    }

    /// Every other member of any live layout that is not lost, and removed nodes that still hand over their data.
    pub fn peers(&self) -> impl Iterator<Item = NodeId> + use<> {
        let others =
            self.live.borrow().participants().iter().copied().filter(|&id| id != self.id()).collect();
        Vec::into_iter(others)
    }

    /// Whether this node is connected to a majority of the other members of the layout that reads use. If so, they accept it as a member.
    pub(crate) fn sees_majority(&self) -> bool {
        let live = self.live();
        let others = live.reads().members().iter().map(|member| member.id).filter(|&id| id != self.id());
        let (seen, unseen): (Vec<_>, Vec<_>) = others.partition(|&id| self.is_connected(id));
        seen.len() > unseen.len()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.options.id
    }

    /// The name of a node, or its id if no layout names the node.
    pub(crate) fn name_of(&self, id: NodeId) -> String {
        self.live().member(id).map_or_else(|| id.to_string(), |member| member.name.clone())
    }

    /// The time by this node's hybrid clock, which follows cluster time, in milliseconds since 1970. It decides
    /// which values have expired.
    pub(crate) fn reading_ms(&self) -> u64 {
        let wall_ms = self.env.time_ms();
        self.hlc.borrow_mut().reading(wall_ms)
    }

    /// The cutoff up to which expired values count as deleted when records of several homes are joined or compared. It is later than the
    /// cutoff for reclaiming, so that a reclaimed value is never mistaken for a lost one.
    pub(crate) fn past_ms(&self) -> u64 {
        self.env.past_ms(self.options.upkeep.expiry_after_ms / 2)
    }

    /// Whether this node considers a node up, suspect or down. It always considers itself up.
    pub(crate) fn health(&self, node: NodeId) -> Health {
        if node == self.id() { Health::Up } else { self.detector.borrow().health(node, self.env.now()) }
    }
}
