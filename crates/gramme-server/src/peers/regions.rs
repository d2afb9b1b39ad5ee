//! Connections to the nodes of other regions. They use the peer port, TLS and the peer handshake, but name [`REGIONS`] in place of a
//! cluster, and remember nothing about the other node.
//!
//! A connection carries messages in one direction only. Each shard dials the addresses that it sends to, with a second connection for
//! [bulk](Body::is_bulk) messages, and closes a connection that has been idle for a while.
//! The shard that accepts a connection routes each message to the shard that it is for.
//!
//! When its secret is rotated out, the dialer sends what it has queued, and uses a new connection for the rest. If the acceptor learns of
//! the rotation first, it asks for that with a single byte.
//!
//! Invariant: a message from such a connection reaches the node only as [`Event::Region`], so it can never pass for one from a member.

mod heartbeat;
mod inbound;
mod proxy;
mod traffic;

pub(super) use inbound::receive;
pub(crate) use traffic::RegionTraffic;

use super::connection::{Connection, Origin};
use super::dial::connect;
use super::handshake::{self, PeerError};
use super::keyring::RETIRED_MAX;
use super::{ClusterState, prepare, within_handshake_timeout};
use crate::runtime::inbox::Inbox;
use bytes::Buf;
use gramme_core::NodeId;
use gramme_node::Event;
use gramme_wire::block::{BLOCK_BYTES_MAX, BlockWriter, EMPTY_BLOCK};
#[cfg(doc)]
use gramme_wire::hello::REGIONS;
use gramme_wire::{Body, Failure, Message, Outgoing, PeerReply, Reason};
use heartbeat::{HEARTBEAT, Silence};
use proxy::tunnel;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use traffic::Destination;

/// The connections that one shard has dialled.
pub(crate) struct RegionSender {
    cluster: Arc<ClusterState>,
    inbox: Rc<Inbox>,
    /// By address: the connections for small messages, and those for bulk.
    connections: [RefCell<BTreeMap<String, Rc<Outbound>>>; 2],
}

struct Outbound {
    address: String,
    is_bulk: bool,
    connection: Rc<Connection>,
    destination: Arc<Destination>,
    /// The correlation ids of the latest requests. If the connection fails, they fail at once instead of timing out.
    requests: RefCell<VecDeque<u64>>,
    /// Whether the handshake has succeeded, so that messages may have been sent.
    is_established: Cell<bool>,
}

impl RegionSender {
    pub(crate) fn new(cluster: Arc<ClusterState>, inbox: Rc<Inbox>) -> Rc<RegionSender> {
        Rc::new(RegionSender { cluster, inbox, connections: Default::default() })
    }

    /// Queues a message, and dials the address if there is no connection. Returns `false` if the queue is full, or dialling has just failed.
    pub(crate) fn send(self: &Rc<Self>, address: &str, message: &Message) -> bool {
        let Some(outbound) = self.outbound(address, message.body.is_bulk()) else { return false };
        let (connection, mut requests) = (&outbound.connection, outbound.requests.borrow_mut());
        let is_queued = connection.queue(message);
        connection.was_used.set(true);
        if is_queued && matches!(message.body, Body::Request(_)) {
            if requests.len() == REQUESTS_KEPT {
                requests.pop_front();
            }
            requests.push_back(message.correlation);
        }
        is_queued
    }

    /// See [`gramme_node::Runtime::bulk_bytes_from`].
    pub(crate) fn bulk_bytes_from(&self, address: &str) -> u64 {
        self.cluster.regions.bulk_bytes_from(address)
    }

    fn outbound(self: &Rc<Self>, address: &str, is_bulk: bool) -> Option<Rc<Outbound>> {
        let mut connections = self.connections[usize::from(is_bulk)].borrow_mut();
        if !connections.contains_key(address) && connections.len() < DESTINATIONS_MAX {
            let mut connection = Connection::new(0, NodeId::default(), Origin::default());
            connection.queue_bytes_max = QUEUE_BYTES_MAX;
            let outbound = Rc::new(Outbound {
                address: address.to_owned(),
                is_bulk,
                connection: Rc::new(connection),
                destination: self.cluster.regions.destination(address),
                requests: RefCell::default(),
                is_established: Cell::new(false),
            });
            connections.insert(address.to_owned(), outbound.clone());
            tokio::task::spawn_local(self.clone().run(outbound));
        }
        connections.get(address).cloned()
    }

    /// Runs one connection until it ends. After a failure, the closed connection stays for a moment, so that messages fail at once.
    async fn run(self: Rc<Self>, outbound: Rc<Outbound>) {
        let result = self.dial(&outbound).await;
        outbound.connection.close();
        self.fail_requests(&outbound);
        if let Err(error) = result {
            let text = Some(error.to_string());
            let before = std::mem::replace(&mut *outbound.destination.error(), text.clone());
            if before != text && !error.is_ordinary() {
                tracing::warn!(peer = outbound.address, "cannot connect to another region: {error}");
            }
            sleep(REDIAL_PAUSE).await;
        }
        self.forget(&outbound);
    }

    /// Answers the requests of a connection that has ended. The node ignores the answers to those that have had a reply.
    fn fail_requests(&self, outbound: &Outbound) {
        let failure = match outbound.is_established.get() {
            true => Failure::maybe_applied(Reason::WrongNode),
            false => Failure::not_applied(Reason::WrongNode),
        };
        for correlation in outbound.requests.take() {
            let body = PeerReply::Refused { failure: Box::new(failure.clone()) }.into();
            let partition = Message::NO_PARTITION;
            self.inbox.push(Event::Region(Message {
                correlation,
                partition,
                remaining_us: 0,
                sent_ns: 0,
                body,
            }));
        }
    }

    /// Lets the next message to this address open a new connection.
    fn forget(&self, outbound: &Outbound) {
        let mut connections = self.connections[usize::from(outbound.is_bulk)].borrow_mut();
        if connections.get(&outbound.address).is_some_and(|known| std::ptr::eq(&**known, outbound)) {
            connections.remove(&outbound.address);
        }
    }

    async fn dial(&self, outbound: &Outbound) -> Result<(), PeerError> {
        let address = &outbound.address;
        let socket = match self.cluster.regions.proxy.get() {
            Some(proxy) => within_handshake_timeout(tunnel(proxy, address)).await?,
            None => connect(address).await?,
        };
        prepare(&socket);
        match &self.cluster.tls {
            None => self.send_all(socket, outbound).await,
            Some(tls) => {
                let secured =
                    within_handshake_timeout(async { Ok(tls.connect(address, socket).await?) }).await?;
                self.send_all(secured, outbound).await
            }
        }
    }

    /// Runs the handshake, and then sends until the connection is idle, dead or retired, or the other side closes it.
    async fn send_all(
        &self,
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        outbound: &Outbound,
    ) -> Result<(), PeerError> {
        let peer = within_handshake_timeout(handshake::dial_region(&self.cluster, &mut socket)).await?;
        let (_admission, silence) = (self.cluster.keyring.admit(peer.secret), Silence::default());
        outbound.is_established.set(true);
        outbound.destination.error().take();
        outbound.destination.node.store(peer.node.0, Ordering::Relaxed);
        let (mut reader, writer) = tokio::io::split(socket);
        let finish = || {
            self.forget(outbound);
            outbound.requests.take();
            outbound.connection.finish();
        };
        let finish_when_idle = async {
            while outbound.connection.was_used.replace(false) {
                sleep(IDLE_INTERVAL).await;
            }
            finish();
            std::future::pending().await
        };
        let finish_when_asked = async {
            while let Ok(byte) = reader.read_u8().await {
                silence.reset();
                if byte != HEARTBEAT {
                    finish();
                }
            }
        };
        let finish_when_retired = async {
            self.cluster.retirement(peer.secret).await;
            finish();
            sleep(RETIRED_MAX).await;
        };
        let blocks = BlockWriter::new(self.cluster.regions.compresses.load(Ordering::Relaxed));
        tokio::select! {
            // Waits for the other side to close. Closing with its byte unread would reset the connection, and discard what is in flight.
            () = async {
                if write_blocks(outbound, blocks, writer).await.is_ok() {
                    sleep(RETIRED_MAX).await;
                }
            } => {}
            () = finish_when_asked => {}
            () = finish_when_retired => {}
            () = finish_when_idle => {}
            error = silence.watch() => return Err(error.into()),
        }
        Ok(())
    }
}

/// Writes the queued messages until the connection ends. Other tasks run between two blocks.
async fn write_blocks(
    outbound: &Outbound,
    mut blocks: BlockWriter,
    mut writer: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let (connection, mut taken) = (&outbound.connection, Outgoing::new());
    loop {
        match timeout(heartbeat::INTERVAL, connection.take(&mut taken)).await {
            Ok(true) => {}
            Ok(false) => break,
            Err(_) => writer.write_all(&EMPTY_BLOCK).await?,
        }
        while taken.has_remaining() {
            let mut block = Vec::new();
            blocks.write(&taken.copy_to_bytes(taken.remaining().min(BLOCK_BYTES_MAX)), &mut block);
            writer.write_all(&block).await?;
            outbound.destination.sent_bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
            connection.in_write.set(taken.remaining());
            if taken.has_remaining() {
                tokio::task::yield_now().await;
            }
        }
        writer.flush().await?;
    }
    writer.shutdown().await
}

/// How many addresses a shard sends to at the same time: all members of four regions.
const DESTINATIONS_MAX: usize = 4 * gramme_core::limits::MEMBERS_MAX;
/// How many bytes may wait for one connection. A larger message is accepted if the queue is shorter than this.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// How many of a connection's requests fail with it. Older ones time out.
const REQUESTS_KEPT: usize = 1024;
/// The byte with which the acceptor asks for a new connection.
const RECONNECT: u8 = 1;
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
const REDIAL_PAUSE: Duration = Duration::from_millis(500);
