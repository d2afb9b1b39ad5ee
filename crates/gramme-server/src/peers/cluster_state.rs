//! The state that all shards need for their peer connections: this node's identity, and the ring. Shard 0 updates the ring whenever it
//! changes.

use super::channels::Channels;
use super::interests::{Audience, Interests};
use super::keyring::Keyring;
use super::scripts::Scripts;
use super::{Presence, Roster};
use crate::config::identity::Identity;
use crate::config::strict_file::StrictFile;
use crate::config::tls::Tls;
use crate::os::clock::wall_ms;
use crate::users::Users;
use gramme_core::context::Secret;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use gramme_core::secrets::Secrets;
use gramme_core::{Layout, Member, NodeId};
use gramme_node::{Peer, Ring, Timeouts};
use gramme_wire::hello::Hello;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use tokio::sync::watch;

pub(crate) struct ClusterState {
    /// The template of this node's handshake message. Each handshake sends a copy with the current layout, its shard and a new nonce.
    pub(crate) hello: Hello,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) identity: tokio::sync::Mutex<Identity>,
    pub(crate) roster: Arc<Roster>,
    pub(crate) tls: Option<Tls>,
    pub(crate) first: Arc<Layout>,
    pub(crate) strict_file: Arc<StrictFile>,
    /// Peer addresses that this node dials while some peer in the ring is not connected.
    pub(crate) seeds: Vec<String>,
    pub(crate) timeouts: Timeouts,
    ring: watch::Sender<Arc<Ring>>,
    is_large: AtomicBool,
    /// The state of this node and its peers that `/readyz` needs.
    pub(crate) presence: Arc<Presence>,
    pub(crate) users: Users,
    /// What the clients of this node have subscribed to.
    pub(crate) channels: Channels,
    /// The summary of those subscriptions that other nodes get.
    pub(crate) interests: Arc<Interests>,
    /// The summary of the other nodes' subscriptions.
    pub(super) audience: Audience,
    pub(crate) scripts: Scripts,
    pub(crate) changes: super::changes::RecentChanges,
    pub(crate) shard_counts: super::shard_counts::ShardCounts,
    pub(crate) regions: super::regions::RegionTraffic,
    /// How far this machine's clock is ahead of cluster time, in milliseconds.
    pub(crate) clock_ahead_ms: AtomicI64,
}

impl ClusterState {
    /// Starts with the ring that the cluster file describes.
    pub(crate) fn new(
        hello: Hello,
        secrets: Secrets,
        identity: Identity,
        tls: Option<Tls>,
        (first, strict_file): (Arc<Layout>, StrictFile),
        seeds: Vec<String>,
        timeouts: Timeouts,
    ) -> ClusterState {
        let ring = watch::Sender::new(Arc::new(first_ring(&first, hello.node)));
        let (identity, roster) = (tokio::sync::Mutex::new(identity), Arc::new(Roster::default()));
        ClusterState {
            hello,
            keyring: Keyring::new(secrets),
            identity,
            roster,
            tls,
            first,
            strict_file: Arc::new(strict_file),
            seeds,
            timeouts,
            ring,
            is_large: AtomicBool::new(false),
            presence: Arc::default(),
            users: Users::default(),
            channels: Channels::default(),
            interests: Interests::new(),
            audience: Audience::default(),
            scripts: Scripts::default(),
            changes: Default::default(),
            shard_counts: Default::default(),
            regions: Default::default(),
            clock_ahead_ms: AtomicI64::new(0),
        }
    }

    /// Resolves once a connection that has just opened must be replaced: when its secret is retired, or this node has a new certificate.
    pub(super) fn retirement(&self, secret: Secret) -> impl Future<Output = ()> + use<> {
        let (secret, certificate) =
            (self.keyring.retirement_of(secret), self.tls.as_ref().map(Tls::replacement));
        async move {
            match certificate {
                None => secret.await,
                Some(certificate) => tokio::select! {
                    () = secret => {}
                    () = certificate => {}
                },
            }
        }
    }

    /// Returns the cluster time, as Unix time in milliseconds.
    pub(crate) fn time_ms(&self) -> u64 {
        wall_ms().saturating_add_signed(-self.clock_ahead_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn secrets(&self) -> Secrets {
        self.keyring.secrets()
    }

    pub(crate) fn ring(&self) -> Arc<Ring> {
        self.ring.borrow().clone()
    }

    /// Returns a receiver for the current ring and later ones. After several quick changes, it may see only the last.
    pub(crate) fn rings(&self) -> watch::Receiver<Arc<Ring>> {
        let mut rings = self.ring.subscribe();
        rings.mark_changed();
        rings
    }

    pub(crate) fn set_ring(&self, ring: Arc<Ring>) {
        self.is_large.fetch_or(ring.peers.len() > SMALL_CLUSTER_PEERS_MAX, Ordering::Relaxed);
        self.ring.send_replace(ring);
    }

    /// Whether the shards share [trunks](super::trunks). Once they do, they keep doing so until the process ends, since a shard that
    /// stopped would have no way to its peers until it had dialled them.
    pub(super) fn is_large(&self) -> bool {
        self.is_large.load(Ordering::Relaxed)
    }

    /// Returns the members of the read layout and of the newest layout, sorted by id. A node that is in both appears once, as the newest
    /// layout describes it.
    pub(crate) fn members(&self) -> Vec<Member> {
        let ring = self.ring();
        let both = ring.reads.members().iter().chain(ring.newest.members());
        let members: BTreeMap<NodeId, &Member> = both.map(|member| (member.id, member)).collect();
        members.into_values().cloned().collect()
    }

    /// Returns the name of a node, or its id if the name is not known.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let ring = self.ring();
        let member = ring.newest.member(node).or_else(|| ring.reads.member(node));
        let name = member.map(|member| &member.name);
        name.or_else(|| ring.peers.get(&node).map(|peer| &peer.name))
            .map_or_else(|| node.to_string(), String::clone)
    }

    /// Returns the name of a node and the address at which this node reaches it, as far as they are known.
    pub(super) fn describe(&self, node: NodeId) -> String {
        let ring = self.ring();
        let advertised = ring.peers.get(&node).map(|peer| peer.address.clone());
        match self.roster.seed_of(node).or(advertised) {
            Some(address) => format!("{} at {address}", self.name_of(node)),
            None => self.name_of(node),
        }
    }
}

/// Builds the ring of the first layout: all other members are peers, and no node is decommissioned.
fn first_ring(first: &Arc<Layout>, me: NodeId) -> Ring {
    let others = first.members().iter().filter(|member| member.id != me);
    let peer =
        |member: &Member| (member.id, Peer { name: member.name.clone(), address: member.address.clone() });
    Ring {
        reads: first.clone(),
        newest: first.clone(),
        strict: first.strict_buckets().clone(),
        peers: others.map(peer).collect(),
        decommissioned: Default::default(),
        unheard: Default::default(),
        agreeing: Default::default(),
    }
}
