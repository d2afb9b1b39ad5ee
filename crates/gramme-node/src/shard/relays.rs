//! Searches for a path to a peer that does not reply, by probing it through other nodes, as SWIM does.

use crate::env::Fact;
use crate::paths::envelope;
use crate::shard::Shard;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Relay, Relayed};

impl Shard {
    /// Probes a peer through the relays. The first echo chooses the path. Returns the relays that were asked.
    pub(crate) fn search_path(&self, peer: NodeId, is_suspicious: bool) -> Vec<NodeId> {
        let mut relays = self.choose_relays(peer);
        relays.retain(|&relay| self.search_through(relay, peer, is_suspicious));
        relays
    }

    pub(crate) fn choose_relays(&self, peer: NodeId) -> Vec<NodeId> {
        let mut relays: Vec<NodeId> =
            self.peers().filter(|&relay| relay != peer && self.may_relay(relay)).collect();
        if relays.len() > SMALL_CLUSTER_PEERS_MAX {
            self.keep_random(&mut relays, RELAYS_ASKED);
        }
        relays
    }

    /// Probes a peer through one relay. Returns whether the probe was sent.
    pub(crate) fn search_through(&self, relay: NodeId, peer: NodeId, is_suspicious: bool) -> bool {
        self.env.paths().to(peer).is_searching = true;
        self.send_envelope(relay, peer, self.address().shard, Relayed::Probe { is_suspicious })
    }

    /// Asks a peer for an echo by way of `hop`, which may be the peer itself.
    pub(crate) fn test_path(&self, hop: NodeId, peer: NodeId) {
        self.send_envelope(hop, peer, self.address().shard, Relayed::Probe { is_suspicious: false });
    }

    /// Sends an envelope to a shard of `to`, by way of `hop`.
    pub(crate) fn send_envelope(&self, hop: NodeId, to: NodeId, shard: u8, content: Relayed) -> bool {
        let (env, relay) = (&self.env, Relay { from: self.id(), shard: self.address().shard, to, content });
        env.send_directly(hop, &envelope(PartitionId(shard.into()), relay, env.now()))
    }

    /// Makes all shards ping a peer that has not answered some shard in the cluster.
    pub(crate) fn spread_suspicion(&self, peer: NodeId) {
        self.suspect(peer);
        self.env.notify_shards(Fact::Suspected(peer));
    }

    pub(crate) fn suspect(&self, peer: NodeId) {
        self.probe(peer);
        self.reach.borrow_mut().suspected(peer);
    }

    /// Called ten times a second. Tests whether broken links work again, and searches paths to a few of the peers that are quiet or lost.
    pub(crate) fn maintain_paths(&self) {
        let (env, now) = (&self.env, self.env.now());
        env.paths().expire(now);
        let relayed = env.paths().relayed();
        for (peer, _) in relayed {
            self.test_path(peer, peer);
        }
        let mut missing = self.detector.borrow().missing(self.timeouts().missed_ping(), now);
        self.keep_random(&mut missing, SEARCHES_PER_BEAT);
        for peer in missing {
            let mut relays = self.peers().filter(|&relay| relay != peer && self.may_relay(relay)).collect();
            self.keep_random(&mut relays, 1);
            relays.into_iter().for_each(|relay| _ = self.search_through(relay, peer, false));
        }
    }

    fn may_relay(&self, peer: NodeId) -> bool {
        self.reaches(peer) && !self.env.paths().is_indirect(peer)
    }

    fn keep_random(&self, nodes: &mut Vec<NodeId>, count: usize) {
        if nodes.len() > count {
            let first = self.env.random() as usize % nodes.len();
            nodes.rotate_left(first);
            nodes.truncate(count);
        }
    }
}

/// How many relays a shard asks at once in a large cluster. In a small one it asks all.
const RELAYS_ASKED: usize = 3;
const SEARCHES_PER_BEAT: usize = 2;
