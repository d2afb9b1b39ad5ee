//! Connections to other nodes. Each shard dials its own connections to the peers in the ring ([`dial`]), and accepts those that other nodes
//! open. After a handshake in which the two nodes check each other's identity, they exchange messages ([`connection`]). A node that asks to
//! join is not in the ring yet, so this node accepts its connections but does not dial it. A node that leaves the ring is disconnected.
//!
//! In a small cluster, each pair of shards has two connections, one dialled by each side. The one dialled by the node with the smaller id
//! carries all messages while it is up, and the other is a spare. Using a single connection lets requests and replies share one socket
//! write per peer and wake-up.
//!
//! In a large cluster, two idle nodes have one connection, which all their shards share ([`trunks`]). Others open under load, and close
//! when idle.
//!
//! When the secret that has authenticated a connection is rotated out ([`keyring`]), or the node gets a new certificate, a new connection
//! replaces it ([`renewal`]).
//!
//! Nodes of other regions use the same port, but are no peers ([`regions`]).
//!
//! Invariant: a shard receives messages only from peers that have proved that they know the cluster's secret, and that are not
//! decommissioned. At most one process per node may be connected at a time ([`super::net::roster`]).

mod changes;
pub(crate) mod channels;
mod cluster_state;
mod connection;
mod dial;
pub(crate) mod founding;
mod handshake;
mod interests;
mod keyring;
mod links;
mod presence;
mod regions;
mod relay;
mod renewal;
mod scripts;
pub(crate) mod sentinel_events;
mod shard_counts;
mod trunks;

pub(crate) use super::net::roster::{Registration, Roster};
pub(crate) use cluster_state::ClusterState;
pub(crate) use interests::Interest;
pub(crate) use links::Links;
pub(crate) use presence::{Absence, Presence};
pub(crate) use regions::RegionSender;
pub(crate) use relay::Relay;

use crate::config::tls::{HANDSHAKE, Secured};
use crate::runtime::inbox::Inbox;
use crate::runtime::mailbox::{Envelope, MovedConnection, Shards};
use crate::telemetry::metrics::ShardMetrics;
use connection::Origin;
use gramme_node::Fact;
use gramme_text::canonical_address;
use gramme_wire::hello::Hello;
use handshake::{Accepted, Established, PeerError};
use renewal::Renewal;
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
    pub(crate) shard: usize,
    shards: Shards,
    pub(crate) links: Rc<Links>,
    pub(crate) relay: Rc<Relay>,
    pub(crate) inbox: Rc<Inbox>,
    pub(crate) metrics: Rc<ShardMetrics>,
    logged_errors: RefCell<BTreeMap<String, (String, Instant)>>,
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
            logged_errors: RefCell::default(),
        })
    }

    /// Accepts a connection at the peer door.
    pub(crate) fn accept(self: &Rc<Self>, socket: std::net::TcpStream) {
        let peers = self.clone();
        tokio::task::spawn_local(async move {
            let from = socket
                .peer_addr()
                .map_or_else(|_| "an unknown address".into(), |addr| canonical_address(addr).to_string());
            // If this node has dialled itself, the dialling side knows whether that is an error, and logs it.
            if let Err(e) = peers.serve_inbound(socket).await
                && !e.is_self_connection()
            {
                // Leaves out the port, which differs for each connection, so that the log names each machine only once.
                let machine = from.rsplit_once(':').map_or(&*from, |(host, _)| host);
                peers.log_error(&format!("a connection from {machine}"), &e);
            }
        });
    }

    /// Takes over a connection whose handshake another shard has completed.
    pub(crate) fn adopt(self: &Rc<Self>, connection: MovedConnection) {
        let peers = self.clone();
        tokio::task::spawn_local(async move {
            let peer = connection.peer.node;
            if let Err(e) = peers.run_adopted(connection).await {
                tracing::debug!(%peer, "a peer's connection cannot be moved to another thread: {e}");
            }
        });
    }

    async fn run_adopted(&self, connection: MovedConnection) -> io::Result<()> {
        let MovedConnection { socket, secured, peer, read, registration, secret } = connection;
        let met = Established { peer, read, registration, secret };
        match secured {
            None => {
                let (reader, writer) = TcpStream::from_std(socket)?.into_split();
                self.run(met, None, reader, writer).await;
            }
            Some(mut secured) => {
                secured.put_socket(socket)?;
                let (reader, writer) = tokio::io::split(secured);
                self.run(met, None, reader, writer).await;
            }
        }
        Ok(())
    }

    async fn serve_inbound(&self, socket: std::net::TcpStream) -> Result<(), PeerError> {
        let mut socket = TcpStream::from_std(socket)?;
        prepare(&socket);
        check_tls_matches(&socket, self.cluster.tls.is_some()).await?;
        let Some(tls) = &self.cluster.tls else {
            let met = match within_handshake_timeout(handshake::accept(self, &mut socket)).await? {
                Accepted::Peer(met) => *met,
                Accepted::Region(peer, read) => return regions::receive(self, socket, peer, read).await,
            };
            self.links.wake_dialer(met.peer.node);
            if self.owns_connection(&met.peer) {
                let (reader, writer) = socket.into_split();
                self.run(met, None, reader, writer).await;
            } else {
                self.hand_over(socket.into_std()?, None, met);
            }
            return Ok(());
        };
        let met = within_handshake_timeout(async {
            let mut socket = tls.accept(socket).await?;
            let met = handshake::accept(self, &mut socket).await?;
            Ok((socket, met))
        });
        let (mut secured, met) = met.await?;
        let met = match met {
            Accepted::Peer(met) => *met,
            Accepted::Region(peer, read) => return regions::receive(self, secured, peer, read).await,
        };
        self.links.wake_dialer(met.peer.node);
        if self.owns_connection(&met.peer) {
            let (reader, writer) = tokio::io::split(secured);
            self.run(met, None, reader, writer).await;
        } else {
            let socket = secured.take_socket()?;
            self.hand_over(socket, Some(secured), met);
        }
        Ok(())
    }

    /// Returns whether this shard owns the connections from the peer's shard. If both nodes have the same number of shards, the peer's
    /// shard sends requests only for partitions that this shard owns. Node-wide messages go between the two nodes' first shards.
    fn owns_connection(&self, peer: &Hello) -> bool {
        self.owning_shard(peer) == self.shard
    }

    fn owning_shard(&self, peer: &Hello) -> usize {
        usize::from(peer.shard) % self.shards.count()
    }

    fn hand_over(&self, socket: std::net::TcpStream, secured: Option<Secured>, met: Established) {
        let shard = self.owning_shard(&met.peer);
        let connection = MovedConnection {
            socket,
            secured,
            peer: met.peer,
            read: met.read,
            registration: met.registration,
            secret: met.secret,
        };
        self.shards.post(shard, Envelope::Peer(Box::new(connection)));
    }

    /// Sends and receives messages until the connection ends. If this node has dialled it, `redial` is notified when it needs a
    /// replacement.
    async fn run(
        &self,
        met: Established,
        redial: Option<Rc<Notify>>,
        reader: impl AsyncRead + Unpin,
        writer: impl AsyncWrite + Unpin + 'static,
    ) {
        let (Established { peer, read, registration, secret }, dialed) = (met, redial.is_some());
        // Checks whether the peer has been decommissioned, since the ring may have changed during the handshake.
        let decommissioned = self.cluster.ring().decommissioned.clone();
        if decommissioned.contains(&peer.node) {
            return;
        }
        self.cluster.shard_counts.record(peer.node, peer.shards, |node| decommissioned.contains(node));
        let dialer = if dialed { self.cluster.hello.node } else { peer.node };
        let is_preferred = dialer < self.cluster.hello.node.max(peer.node);
        let is_trunk = self.shard == 0 && (dialed || peer.shard == 0);
        let origin = Origin { is_dialed: dialed, is_trunk, is_preferred };
        self.forget_audience();
        let connection = self.links.add(peer.node, origin);
        tokio::task::spawn_local(connection::write_loop(connection.clone(), writer));
        if self.shard == 0 {
            self.relay.compare_scripts(&connection);
        }
        let (keyring, links) = (&self.cluster.keyring, self.links.clone());
        let _admission = keyring.admit(secret);
        let renewal = Renewal { links, connection: connection.clone(), redial };
        let retirement =
            tokio::task::spawn_local(renewal.clone().close_after(self.cluster.retirement(secret)));
        let read_all = async {
            connection::read_to_end(self, &connection, registration.session, reader, read).await?;
            // The peer may have retired the secret before this node. If so, it still reads.
            if keyring.secrets().for_peers().next_back() != Some(secret) {
                renewal.await_replacement().await;
            }
            Ok(())
        };
        let ended: Result<(), PeerError> = tokio::select! {
            biased;
            () = connection.severed() => Ok(()),
            ended = read_all => ended,
        };
        retirement.abort();
        if ended.is_err() {
            connection.close();
        }
        self.forget_audience();
        self.links.remove(&connection);
        drop(registration);
        if let Err(e) = ended {
            self.log_error(&format!("the connection to node {}", peer.node), &e);
        }
    }

    /// Makes shard 0 compute anew which messages its peers want, for example because its connections change.
    fn forget_audience(&self) {
        if self.shard == 0 {
            self.cluster.audience.forget();
        }
    }

    /// Logs why dialling failed. If the peer says that this node was removed, notifies all shards.
    fn handle_dial_error(&self, who: &str, error: &PeerError) {
        if error.is_removed() {
            self.shards.broadcast(&Fact::Removed, None);
        }
        self.log_error(who, error);
    }

    /// Logs why a connection failed: once per peer and cause, and again after a while.
    fn log_error(&self, who: &str, error: &PeerError) {
        let text = error.to_string();
        let mut logged = self.logged_errors.borrow_mut();
        if logged.len() > LOGGED_ERRORS_MAX {
            logged.clear();
        }
        let now = Instant::now();
        let is_known =
            logged.get(who).is_some_and(|(before, at)| *before == text && now - *at < LOG_REPEAT_INTERVAL);
        if is_known {
            return;
        }
        logged.insert(who.to_owned(), (text.clone(), now));
        if error.is_ordinary() || self.shard != 0 && error.is_process_wide() {
            tracing::debug!(peer = who, "{text}");
        } else {
            tracing::warn!(peer = who, "{text}");
        }
    }
}

async fn within_handshake_timeout<T>(
    step: impl Future<Output = Result<T, PeerError>>,
) -> Result<T, PeerError> {
    timeout(HANDSHAKE_TIMEOUT, step).await.map_err(|_| PeerError::Timeout)?
}

/// Checks from the first byte that the other side uses TLS if and only if this node does.
async fn check_tls_matches(socket: &TcpStream, is_secured: bool) -> Result<(), PeerError> {
    let mut first = [0];
    let peeked = timeout(HANDSHAKE_TIMEOUT, socket.peek(&mut first)).await;
    match peeked.map_err(|_| PeerError::Timeout)?? {
        // The other side has closed the connection.
        0 => Ok(()),
        _ if is_secured == (first[0] == HANDSHAKE) => Ok(()),
        _ if is_secured => Err(PeerError::Plain),
        _ => Err(PeerError::Secured),
    }
}

/// Configures a peer's socket: small messages are sent immediately, and the OS detects a peer that has vanished without closing its
/// connection.
fn prepare(socket: &TcpStream) {
    let keepalive =
        socket2::TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(Duration::from_secs(1));
    let options = socket2::SockRef::from(socket);
    let set = socket
        .set_nodelay(true)
        .and_then(|()| options.set_tcp_keepalive(&keepalive))
        .and_then(|()| gramme_files::system::close_if_unacknowledged(&options, SILENCE_MAX));
    if let Err(e) = set {
        tracing::debug!("cannot set the options of a peer's socket: {e}");
    }
}

/// The handshake timeout. It covers two round trips, a durable write on each side, and the time that [`super::net::roster`] waits for an
/// old process's connections to close.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long sent bytes may stay unacknowledged before the system closes the connection.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// When the system begins to probe a quiet connection. There is time for two probes, so one lost packet does not close it.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(3);
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const LOGGED_ERRORS_MAX: usize = 256;

#[cfg(test)]
mod tests;
