//! Connections to other nodes. Each shard dials its own connection to every peer in the ring ([`dial`]), and accepts those that other nodes
//! open. After a handshake in which the two nodes check each other's identity, they exchange messages ([`connection`]). A node that asks to
//! join is not in the ring yet, so this node accepts its connections but does not dial it. A node that leaves the ring is disconnected.
//!
//! Each pair of shards has two connections, one dialled by each side. The one dialled by the node with the smaller id carries all messages
//! while it is up, and the other is a spare. So each wake-up ends in one write per peer, and replies are batched with requests.
//!
//! Invariant: a shard receives messages only from peers that have proved that they know the cluster's secret, and that are not
//! decommissioned. At most one process per node may be connected at a time ([`super::net::roster`]).

pub(crate) mod channels;
mod cluster_state;
mod connection;
mod deliveries;
mod dial;
mod links;
mod meet;
mod presence;
mod relay;
mod scripts;
pub(crate) mod sentinel_events;

pub(crate) use super::net::roster::{Roster, Seat};
pub(crate) use cluster_state::ClusterState;
pub(crate) use deliveries::Delivery;
pub(crate) use links::Links;
pub(crate) use presence::{Absence, Presence};
pub(crate) use relay::Relay;

use crate::config::tls::{HANDSHAKE, Secured};
use crate::runtime::inbox::Inbox;
use crate::runtime::mailbox::{Handed, Letter, Shards};
use crate::telemetry::metrics::ShardMetrics;
use crate::text::plain_address;
use bytes::BytesMut;
use gramme_core::NodeId;
use gramme_node::Fact;
use gramme_wire::hello::Hello;
use meet::{Acquaintance, MeetError};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

/// The peer connections of one shard.
pub(crate) struct Peers {
    cluster: Arc<ClusterState>,
    shard: usize,
    shards: Shards,
    links: Rc<Links>,
    relay: Rc<Relay>,
    inbox: Rc<Inbox>,
    metrics: Rc<ShardMetrics>,
    /// Wakes the dial task of each peer. It is notified when the peer has connected to this node, since dialling back is then likely to
    /// succeed, and when the node is no longer a peer.
    bells: RefCell<BTreeMap<NodeId, Rc<Notify>>>,
    complaints: RefCell<BTreeMap<String, (String, Instant)>>,
}

impl Peers {
    pub(crate) fn new(
        cluster: Arc<ClusterState>,
        shard: usize,
        shards: Shards,
        links: Rc<Links>,
        relay: Rc<Relay>,
        inbox: Rc<Inbox>,
        metrics: Rc<ShardMetrics>,
    ) -> Rc<Peers> {
        Rc::new(Peers {
            cluster,
            shard,
            shards,
            links,
            relay,
            inbox,
            metrics,
            bells: RefCell::default(),
            complaints: RefCell::default(),
        })
    }

    /// Accepts a connection at the peer door.
    pub(crate) fn accept(self: &Rc<Self>, socket: std::net::TcpStream) {
        let peers = self.clone();
        tokio::task::spawn_local(async move {
            let from = socket
                .peer_addr()
                .map_or_else(|_| "an unknown address".into(), |addr| plain_address(addr).to_string());
            // If this node has dialled itself, the dialling side knows whether that is an error, and logs it.
            if let Err(e) = peers.serve_stranger(socket).await
                && !e.is_yourself()
            {
                // Leaves out the port, which differs for each connection, so that the log names each machine only once.
                let machine = from.rsplit_once(':').map_or(&*from, |(host, _)| host);
                peers.complain(&format!("a connection from {machine}"), &e);
            }
        });
    }

    /// Takes over a connection whose handshake another shard has completed.
    pub(crate) fn keep(self: &Rc<Self>, handed: Handed) {
        let peers = self.clone();
        tokio::task::spawn_local(async move {
            let peer = handed.peer.node;
            if let Err(e) = peers.keep_handed(handed).await {
                tracing::debug!(%peer, "a peer's connection cannot change hands: {e}");
            }
        });
    }

    async fn keep_handed(&self, handed: Handed) -> io::Result<()> {
        let Handed { socket, secured, peer, read, seat } = handed;
        match secured {
            None => {
                let (reader, writer) = TcpStream::from_std(socket)?.into_split();
                self.run(&peer, false, reader, writer, read, seat).await;
            }
            Some(mut secured) => {
                secured.put_socket(socket)?;
                let (reader, writer) = tokio::io::split(secured);
                self.run(&peer, false, reader, writer, read, seat).await;
            }
        }
        Ok(())
    }

    async fn serve_stranger(&self, socket: std::net::TcpStream) -> Result<(), MeetError> {
        let mut socket = TcpStream::from_std(socket)?;
        prepare(&socket);
        check_kind(&socket, self.cluster.tls.is_some()).await?;
        let Some(tls) = &self.cluster.tls else {
            let met = timeout(MEET_TIME, meet::accept(self, &mut socket)).await;
            let met = met.map_err(|_| MeetError::Late)??;
            self.has_called(met.peer.node);
            if self.is_home_of(&met.peer) {
                let (reader, writer) = socket.into_split();
                self.run(&met.peer, false, reader, writer, met.read, met.seat).await;
            } else {
                self.hand_on(socket.into_std()?, None, met);
            }
            return Ok(());
        };
        let met = timeout(MEET_TIME, async {
            let mut socket = tls.accept(socket).await?;
            let met = meet::accept(self, &mut socket).await?;
            Ok::<_, MeetError>((socket, met))
        });
        let (mut secured, met) = met.await.map_err(|_| MeetError::Late)??;
        self.has_called(met.peer.node);
        if self.is_home_of(&met.peer) {
            let (reader, writer) = tokio::io::split(secured);
            self.run(&met.peer, false, reader, writer, met.read, met.seat).await;
        } else {
            let socket = secured.take_socket()?;
            self.hand_on(socket, Some(secured), met);
        }
        Ok(())
    }

    /// Returns whether this shard owns the connections from the peer's shard. If both nodes have the same number of shards, the peer's
    /// shard sends requests only for partitions that this shard owns. Node-wide messages go between the two nodes' first shards.
    fn is_home_of(&self, peer: &Hello) -> bool {
        self.home_of(peer) == self.shard
    }

    fn home_of(&self, peer: &Hello) -> usize {
        usize::from(peer.shard) % self.shards.count()
    }

    fn hand_on(&self, socket: std::net::TcpStream, secured: Option<Secured>, met: Acquaintance) {
        let home = self.home_of(&met.peer);
        let handed = Handed { socket, secured, peer: met.peer, read: met.read, seat: met.seat };
        self.shards.post(home, Letter::Peer(Box::new(handed)));
    }

    /// Sends and receives messages until the connection ends.
    async fn run(
        &self,
        peer: &Hello,
        dialed: bool,
        reader: impl AsyncRead + Unpin,
        writer: impl AsyncWrite + Unpin + 'static,
        read: BytesMut,
        seat: Seat,
    ) {
        // Checks whether the peer has been decommissioned, since the ring may have changed during the handshake.
        if self.cluster.ring().decommissioned.contains(&peer.node) {
            return;
        }
        let dialer = if dialed { self.cluster.hello.node } else { peer.node };
        let is_preferred = dialer < self.cluster.hello.node.max(peer.node);
        let connection = self.links.add(peer.node, peer.features, is_preferred);
        tokio::task::spawn_local(connection::write_for_ever(connection.clone(), writer));
        if self.shard == 0 {
            self.relay.compare_scripts(&connection);
        }
        let ended = tokio::select! {
            biased;
            () = connection.severed() => Ok(()),
            ended = connection::read_to_end(self, &connection, reader, read) => ended,
        };
        self.links.remove(&connection);
        drop(seat);
        if let Err(e) = ended {
            self.complain(&format!("the connection to node {}", peer.node), &e);
        }
    }

    fn has_called(&self, node: NodeId) {
        if let Some(bell) = self.bells.borrow().get(&node) {
            bell.notify_one();
        }
    }

    /// Logs why dialling failed. If the peer says that this node was removed, notifies all shards.
    fn was_refused(&self, who: &str, why: &MeetError) {
        if why.is_removed() {
            self.shards.tell(&Fact::Removed, None);
        }
        self.complain(who, why);
    }

    /// Logs why a connection failed: once per peer and cause, and again after a while.
    fn complain(&self, who: &str, why: &MeetError) {
        let text = why.to_string();
        let mut complaints = self.complaints.borrow_mut();
        if complaints.len() > COMPLAINTS_MAX {
            complaints.clear();
        }
        let now = Instant::now();
        let is_known =
            complaints.get(who).is_some_and(|(before, at)| *before == text && now - *at < COMPLAIN_AGAIN);
        if is_known {
            return;
        }
        complaints.insert(who.to_owned(), (text.clone(), now));
        if why.is_ordinary() || self.shard != 0 && why.is_of_the_process() {
            tracing::debug!(peer = who, "{text}");
        } else {
            tracing::warn!(peer = who, "{text}");
        }
    }
}

/// Checks from the first byte that the other side uses TLS if and only if this node does.
async fn check_kind(socket: &TcpStream, is_secured: bool) -> Result<(), MeetError> {
    let mut first = [0];
    let peeked = timeout(MEET_TIME, socket.peek(&mut first)).await;
    match peeked.map_err(|_| MeetError::Late)?? {
        // The other side has closed the connection.
        0 => Ok(()),
        _ if is_secured == (first[0] == HANDSHAKE) => Ok(()),
        _ if is_secured => Err(MeetError::Plain),
        _ => Err(MeetError::Secured),
    }
}

/// Configures a peer's socket: small messages are sent immediately, and the OS detects a peer that has vanished without closing its
/// connection.
fn prepare(socket: &TcpStream) {
    let keepalive = socket2::TcpKeepalive::new().with_time(SILENCE_MAX).with_interval(Duration::from_secs(1));
    let options = socket2::SockRef::from(socket);
    let set = socket
        .set_nodelay(true)
        .and_then(|()| options.set_tcp_keepalive(&keepalive))
        .and_then(|()| options.set_tcp_user_timeout(Some(SILENCE_MAX)));
    if let Err(e) = set {
        tracing::debug!("a peer's socket does not take its options: {e}");
    }
}

/// The handshake timeout. It covers two round trips, a durable write on each side, and the time that [`super::net::roster`] waits for an
/// old process's connections to close.
const MEET_TIME: Duration = Duration::from_secs(5);
/// How long sent bytes may stay unacknowledged before the system closes the connection.
const SILENCE_MAX: Duration = Duration::from_secs(5);
const COMPLAIN_AGAIN: Duration = Duration::from_secs(60);
const COMPLAINTS_MAX: usize = 256;

#[cfg(test)]
mod tests;
