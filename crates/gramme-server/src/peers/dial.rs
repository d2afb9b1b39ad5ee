//! Dials other nodes. A shard dials a peer at its latest known address, whenever it [needs](super::Links::should_dial) a connection. While
//! some peer is not connected, the seeds are dialled too: all peers may have moved while this node was down, and a joining node may have an
//! outdated cluster file.
//!
//! Only shard 0 dials seeds, since they serve only to discover the peers and their addresses.

use super::handshake::{Established, PeerError};
use super::{Absence, Peers, handshake, prepare, within_handshake_timeout};
use gramme_core::NodeId;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use gramme_node::{Event, Fact, Ring};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The node that is expected at a dialled address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpectedPeer {
    /// Only this node is accepted.
    Node(NodeId),
    /// Any node of the cluster is accepted.
    Anyone,
}

impl Peers {
    /// Maintains the connections to the peers, following changes to the ring. Runs forever.
    pub(crate) async fn dial_loop(self: Rc<Self>) {
        if self.shard == 0 {
            for seed in self.cluster.seeds.clone() {
                tokio::task::spawn_local(self.clone().seed_loop(seed));
            }
        }
        let mut rings = self.cluster.rings();
        while rings.changed().await.is_ok() {
            let ring = rings.borrow_and_update().clone();
            if self.cluster.is_large() && !self.links.is_large() {
                self.links.become_large();
                tokio::task::spawn_local(self.clone().close_idle_loop());
            }
            // Skips the ring of a large cluster file, for which every shard would dial every peer. Shard 0 is about to set the real one.
            if self.links.is_large() || ring.peers.len() <= SMALL_CLUSTER_PEERS_MAX {
                self.follow(&ring);
            }
        }
    }

    async fn close_idle_loop(self: Rc<Self>) {
        loop {
            sleep(IDLE_INTERVAL).await;
            self.links.close_idle();
            self.forget_audience();
        }
    }

    /// Dials new peers, and disconnects nodes that are no longer peers.
    fn follow(self: &Rc<Self>, ring: &Ring) {
        let before = self.links.dial_wakeups.take();
        let mut wakeups = BTreeMap::new();
        for &node in ring.peers.keys() {
            let wakeup = before.get(&node).cloned().unwrap_or_else(|| {
                let wakeup = Rc::new(Notify::new());
                tokio::task::spawn_local(self.clone().peer_loop(node, wakeup.clone()));
                wakeup
            });
            wakeups.insert(node, wakeup);
        }
        for (node, wakeup) in before.iter().filter(|(node, _)| !wakeups.contains_key(node)) {
            wakeup.notify_one();
            self.links.sever(*node);
        }
        ring.decommissioned.iter().for_each(|node| self.links.sever(*node));
        self.links.dial_wakeups.replace(wakeups);
    }

    /// Maintains a connection to a node for as long as it is a peer. If the node leaves and becomes a peer again, it gets a new `wakeup`
    /// and a new task. The old task notices that its own `wakeup` is no longer registered, and exits.
    async fn peer_loop(self: Rc<Self>, node: NodeId, wakeup: Rc<Notify>) {
        let mut pause = PAUSE_MIN;
        loop {
            let is_peer =
                self.links.dial_wakeups.borrow().get(&node).is_some_and(|latest| Rc::ptr_eq(latest, &wakeup));
            let peer = self.cluster.ring().peers.get(&node).cloned();
            let Some(peer) = peer.filter(|_| is_peer) else { return };
            if !self.links.should_dial(node) {
                pause = PAUSE_MIN;
                self.record_presence(node, None);
                wakeup.notified().await;
                continue;
            }
            let dialed = self.dial_peer(node, &peer.address).await;
            self.record_presence(node, dialed.as_ref().err().and_then(PeerError::absence));
            match dialed {
                Ok(()) => pause = PAUSE_MIN,
                Err(e) => {
                    self.handle_dial_error(&format!("{} at {}", peer.name, peer.address), &e);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
            sleep(PAUSE_MIN).await;
            tokio::select! {
                () = sleep(pause.saturating_sub(PAUSE_MIN) + jitter()) => {}
                () = wakeup.notified() => {}
            }
        }
    }

    /// Records whether a peer seems to be running. In a large cluster, shard 0 tells the other shards, which do not dial a peer that is
    /// down.
    fn record_presence(&self, node: NodeId, absence: Option<Absence>) {
        if absence == Some(Absence::Unstarted) {
            self.inbox.push(Event::Fact(Fact::Stopped(node)));
            if self.shard == 0 && self.links.is_large() {
                self.shards.broadcast(&Fact::Stopped(node), Some(0));
            }
        }
        if self.shard == 0 {
            self.cluster.presence.record_dial(node, absence);
        }
    }

    /// Dials the peer's advertised address. If that fails, tries the seed address at which it was last reached: it may have moved without
    /// advertising the new address.
    async fn dial_peer(self: &Rc<Self>, node: NodeId, advertised: &str) -> Result<(), PeerError> {
        let dialed = self.dial(advertised, ExpectedPeer::Node(node)).await;
        match self.cluster.roster.seed_of(node) {
            Some(seed) if seed != advertised && dialed.is_err() => {
                self.dial(&seed, ExpectedPeer::Node(node)).await
            }
            _ => dialed,
        }
    }

    /// Dials a seed while some peer is not connected. Stops if the seed turns out to be this node.
    async fn seed_loop(self: Rc<Self>, seed: String) {
        let mut pause = PAUSE_MIN;
        loop {
            if self.should_dial_seed(&seed) {
                match self.dial(&seed, ExpectedPeer::Anyone).await {
                    Ok(()) => pause = PAUSE_MIN,
                    Err(e) if e.is_self_connection() => return,
                    Err(e) => {
                        self.handle_dial_error(&format!("the seed {seed}"), &e);
                        pause = (pause * 2).min(PAUSE_MAX);
                    }
                }
            }
            sleep(pause + jitter()).await;
        }
    }

    /// Returns whether a peer is missing, and the seed may be that peer or know where it is.
    fn should_dial_seed(&self, seed: &str) -> bool {
        let is_connected = |node: NodeId| self.links.is_connected(node);
        let ring = self.cluster.ring();
        let is_missing = ring.peers.is_empty() || !ring.peers.keys().all(|&node| is_connected(node));
        is_missing && !self.cluster.roster.at_seed(seed).is_some_and(is_connected)
    }

    /// Opens a connection to a node and uses it until it ends, or needs a replacement. Returns `Ok` if the handshake succeeded.
    pub(super) async fn dial(
        self: &Rc<Self>,
        address: &str,
        expected: ExpectedPeer,
    ) -> Result<(), PeerError> {
        let socket = connect(address).await?;
        prepare(&socket);
        match &self.cluster.tls {
            None => {
                let mut socket = socket;
                let met = within_handshake_timeout(handshake::dial(self, &mut socket, expected)).await?;
                if !self.still_wants(expected, address, met.peer.node) {
                    return Ok(());
                }
                let (reader, writer) = socket.into_split();
                self.run_dialed(met, reader, writer).await;
            }
            Some(tls) => {
                let met = within_handshake_timeout(async {
                    let mut socket = tls.connect(address, socket).await?;
                    let met = handshake::dial(self, &mut socket, expected).await?;
                    Ok((socket, met))
                });
                let (socket, met) = met.await?;
                if !self.still_wants(expected, address, met.peer.node) {
                    return Ok(());
                }
                let (reader, writer) = tokio::io::split(socket);
                self.run_dialed(met, reader, writer).await;
            }
        }
        Ok(())
    }

    /// Runs a connection, and returns when it ends or needs a replacement. In that case it stays open while the caller dials again.
    async fn run_dialed(
        self: &Rc<Self>,
        met: Established,
        reader: impl AsyncRead + Unpin + 'static,
        writer: impl AsyncWrite + Unpin + 'static,
    ) {
        let (peers, redial) = (self.clone(), Rc::new(Notify::new()));
        let to_notify = Some(redial.clone());
        let running =
            tokio::task::spawn_local(async move { peers.run(met, to_notify, reader, writer).await });
        tokio::select! {
            _ = running => {}
            () = redial.notified() => {}
        }
    }

    /// Returns whether this node still wants the connection, since the ring may have changed during the handshake. A connection to a seed
    /// is kept even if another connection to that node exists by now, because the seed may already have sent messages on this one.
    fn still_wants(&self, expected: ExpectedPeer, address: &str, met: NodeId) -> bool {
        match expected {
            ExpectedPeer::Node(node) => self.links.dial_wakeups.borrow().contains_key(&node),
            ExpectedPeer::Anyone => {
                self.cluster.roster.met_at(address, met);
                true
            }
        }
    }
}

/// Opens a connection to `host:port`. The lookup is a separate step so that the error distinguishes a DNS failure from an unreachable
/// address: resolvers report failures in many ways, and some never respond.
pub(super) async fn connect(address: &str) -> Result<TcpStream, PeerError> {
    let resolved = timeout(LOOKUP_TIMEOUT, lookup_host(address)).await;
    let resolved = resolved.unwrap_or_else(|_| {
        Err(io::Error::new(io::ErrorKind::TimedOut, "the DNS resolver does not respond"))
    });
    let resolved: Vec<SocketAddr> = resolved.map_err(PeerError::Unresolved)?.collect();
    Ok(timeout(CONNECT_TIMEOUT, TcpStream::connect(&resolved[..]))
        .await
        .map_err(|_| PeerError::Timeout)??)
}

/// Returns a random delay, so that shards that lost a peer at the same time do not all redial at once.
fn jitter() -> Duration {
    Duration::from_millis(crate::os::random::word() % PAUSE_MIN.as_millis() as u64)
}

/// In a large cluster, a connection closes after a whole interval without traffic.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The DNS timeout. It allows for a resolver that tries its second server after five seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
