//! Dials other nodes. Each shard dials every peer in the ring at its latest known address, for as long as it is a peer. While some peer is
//! not connected, the seeds are dialled too: all peers may have moved while this node was down, and a joining node may have an outdated
//! cluster file.
//!
//! Only shard 0 dials seeds, since they serve only to discover the peers and their addresses.

use super::meet::{self, MeetError};
use super::{Absence, MEET_TIME, Peers, prepare};
use gramme_core::NodeId;
use gramme_node::{Event, Fact, Ring};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The node that is expected at a dialled address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whom {
    /// Only this node is accepted.
    Node(NodeId),
    /// Any node of the cluster is accepted.
    Anyone,
}

impl Peers {
    /// Maintains a connection to every peer, following changes to the ring. Runs forever.
    pub(crate) async fn dial_for_ever(self: Rc<Self>) {
        if self.shard == 0 {
            for seed in self.cluster.seeds.clone() {
                tokio::task::spawn_local(self.clone().call_seed_for_ever(seed));
            }
        }
        let mut rings = self.cluster.rings();
        while rings.changed().await.is_ok() {
            let ring = rings.borrow_and_update().clone();
            self.follow(&ring);
        }
    }

    /// Dials new peers, and disconnects nodes that are no longer peers.
    fn follow(self: &Rc<Self>, ring: &Ring) {
        let before = self.bells.take();
        let mut bells = BTreeMap::new();
        for &node in ring.peers.keys() {
            let bell = before.get(&node).cloned().unwrap_or_else(|| {
                let bell = Rc::new(Notify::new());
                tokio::task::spawn_local(self.clone().keep_in_touch(node, bell.clone()));
                bell
            });
            bells.insert(node, bell);
        }
        for (node, bell) in before.iter().filter(|(node, _)| !bells.contains_key(node)) {
            bell.notify_one();
            self.links.sever(*node);
        }
        ring.decommissioned.iter().for_each(|node| self.links.sever(*node));
        self.bells.replace(bells);
    }

    /// Maintains a connection to a node for as long as it is a peer. If it later becomes a peer again, it gets a new `wakeup` and a new
    /// task. This task then exits, because its own `wakeup` is no longer registered.
    async fn keep_in_touch(self: Rc<Self>, node: NodeId, bell: Rc<Notify>) {
        let mut pause = PAUSE_MIN;
        loop {
            let is_peer = self.bells.borrow().get(&node).is_some_and(|latest| Rc::ptr_eq(latest, &bell));
            let peer = self.cluster.ring().peers.get(&node).cloned();
            let Some(peer) = peer.filter(|_| is_peer) else { return };
            let dialed = self.call(node, &peer.address).await;
            let absence = dialed.as_ref().err().and_then(MeetError::absence);
            if absence == Some(Absence::Unstarted) {
                self.inbox.push(Event::Fact(Fact::Stopped(node)));
            }
            if self.shard == 0 {
                self.cluster.presence.called(node, absence);
            }
            match dialed {
                Ok(()) => pause = PAUSE_MIN,
                Err(e) => {
                    self.was_refused(&format!("{} at {}", peer.name, peer.address), &e);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
            sleep(PAUSE_MIN).await;
            tokio::select! {
                () = sleep(pause.saturating_sub(PAUSE_MIN) + jitter()) => {}
                () = bell.notified() => {}
            }
        }
    }

    /// Dials the peer's advertised address. If that fails, tries the seed address at which it was last reached: it may have moved without
    /// advertising the new address.
    async fn call(self: &Rc<Self>, node: NodeId, told: &str) -> Result<(), MeetError> {
        let dialed = self.dial(told, Whom::Node(node)).await;
        match self.cluster.roster.seed_of(node) {
            Some(seed) if seed != told && dialed.is_err() => self.dial(&seed, Whom::Node(node)).await,
            _ => dialed,
        }
    }

    /// Dials a seed while some peer is not connected. Stops if the seed turns out to be this node.
    async fn call_seed_for_ever(self: Rc<Self>, seed: String) {
        let mut pause = PAUSE_MIN;
        loop {
            if self.may_help(&seed) {
                match self.dial(&seed, Whom::Anyone).await {
                    Ok(()) => pause = PAUSE_MIN,
                    Err(e) if e.is_yourself() => return,
                    Err(e) => {
                        self.was_refused(&format!("the seed {seed}"), &e);
                        pause = (pause * 2).min(PAUSE_MAX);
                    }
                }
            }
            sleep(pause + jitter()).await;
        }
    }

    /// Returns whether a peer is missing, and the seed may be that peer or know where it is.
    fn may_help(&self, seed: &str) -> bool {
        let is_there = |node: NodeId| self.links.is_connected(node);
        let ring = self.cluster.ring();
        let is_missing = ring.peers.is_empty() || !ring.peers.keys().all(|&node| is_there(node));
        is_missing && !self.cluster.roster.at_seed(seed).is_some_and(is_there)
    }

    /// Opens a connection to a node and uses it until it ends. Returns `Ok` if the handshake succeeded.
    pub(super) async fn dial(self: &Rc<Self>, address: &str, whom: Whom) -> Result<(), MeetError> {
        let socket = connect(address).await?;
        prepare(&socket);
        match &self.cluster.tls {
            None => {
                let mut socket = socket;
                let met = timeout(MEET_TIME, meet::dial(self, &mut socket, whom)).await;
                let met = met.map_err(|_| MeetError::Late)??;
                if !self.still_wants(whom, address, met.peer.node) {
                    return Ok(());
                }
                let (reader, writer) = socket.into_split();
                self.run(&met.peer, true, reader, writer, met.read, met.seat).await;
            }
            Some(tls) => {
                let met = timeout(MEET_TIME, async {
                    let mut socket = tls.connect(address, socket).await?;
                    let met = meet::dial(self, &mut socket, whom).await?;
                    Ok::<_, MeetError>((socket, met))
                });
                let (socket, met) = met.await.map_err(|_| MeetError::Late)??;
                if !self.still_wants(whom, address, met.peer.node) {
                    return Ok(());
                }
                let (reader, writer) = tokio::io::split(socket);
                self.run(&met.peer, true, reader, writer, met.read, met.seat).await;
            }
        }
        Ok(())
    }

    /// Returns whether this node still wants the connection, since the ring may have changed during the handshake. A connection to a seed
    /// is kept even if there is another by now, because the seed may already have sent on it.
    fn still_wants(&self, whom: Whom, address: &str, met: NodeId) -> bool {
        match whom {
            Whom::Node(node) => self.bells.borrow().contains_key(&node),
            Whom::Anyone => {
                self.cluster.roster.met_at(address, met);
                true
            }
        }
    }
}

/// Opens a connection to `host:port`. The lookup is a separate step so that the error distinguishes a DNS failure from an unreachable
/// address: resolvers report failures in many ways, and some never respond.
async fn connect(address: &str) -> Result<TcpStream, MeetError> {
    let found = timeout(LOOKUP_TIME, lookup_host(address)).await;
    let found = found.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "no resolver answers")));
    let found: Vec<SocketAddr> = found.map_err(MeetError::Nameless)?.collect();
    Ok(timeout(CONNECT_TIME, TcpStream::connect(&found[..])).await.map_err(|_| MeetError::Late)??)
}

/// Returns a random delay, so that shards that lost a peer at the same time do not all redial at once.
fn jitter() -> Duration {
    Duration::from_millis(crate::os::random::word() % PAUSE_MIN.as_millis() as u64)
}

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Resolvers try a second server after five seconds.
const LOOKUP_TIME: Duration = Duration::from_secs(6);
const CONNECT_TIME: Duration = Duration::from_secs(1);
