//! Runs the peer handshake over a socket. The two nodes exchange [`gramme_wire::hello`] frames, and each makes what it learns durable
//! before it sends the next frame.

use super::dial::ExpectedPeer;
use super::{Absence, ClusterState, Peers, Registration};
use bytes::{Buf, BytesMut};
use gramme_core::context::Secret;
use gramme_core::{NodeId, StoreId};
use gramme_node::Fact;
use gramme_storage::EngineError;
use gramme_wire::hello::{self, Dialer, HELLO_BYTES_MAX, Handshake, HandshakeError, Hello, REGIONS};
use gramme_wire::{Frame, FrameReader, Refusal, WireError};
use std::collections::BTreeSet;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The result of a successful handshake.
pub(super) struct Established {
    pub(super) peer: Hello,
    /// The bytes that the peer has sent after the handshake.
    pub(super) read: BytesMut,
    pub(super) registration: Registration,
    /// The secret that has authenticated the peer.
    pub(super) secret: Secret,
}

/// Who has opened a connection to this node.
pub(super) enum Accepted {
    Peer(Box<Established>),
    /// A node of another region; with the bytes that it has sent after the handshake.
    Region(RegionPeer, BytesMut),
}

/// A node of another region, after the handshake.
#[derive(Clone, Copy)]
pub(super) struct RegionPeer {
    pub(super) node: NodeId,
    /// The secret that has authenticated it.
    pub(super) secret: Secret,
}

impl RegionPeer {
    fn new(met: &hello::Handshake) -> RegionPeer {
        RegionPeer { node: met.peer.node, secret: met.secret() }
    }
}

/// Why a connection to a peer failed or ended.
#[derive(Debug)]
pub(super) enum PeerError {
    Io(io::Error),
    Broken(HandshakeError),
    Disk(EngineError),
    /// The peer did not reply in time.
    Timeout,
    /// The host name in the peer's address could not be resolved.
    Unresolved(io::Error),
    /// The other side does not use TLS, and this node does.
    Plain,
    /// The other side uses TLS, and this node does not.
    Secured,
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerError::Io(e) => write!(f, "{e}"),
            PeerError::Broken(e) => write!(f, "{e}"),
            PeerError::Disk(e) => write!(f, "the peer's identity could not be saved to disk: {e}"),
            PeerError::Timeout => write!(f, "the peer did not answer in time"),
            PeerError::Unresolved(e) => write!(f, "its host name cannot be resolved: {e}"),
            PeerError::Plain => f.write_str(
                "the other side does not use TLS, and this port requires it: give every node the same [tls] settings, and point clients at listen.http or listen.resp",
            ),
            PeerError::Secured => f.write_str(
                "the other side uses TLS, and this node has no [tls] settings: all nodes of a cluster need them, or none",
            ),
        }
    }
}

impl From<io::Error> for PeerError {
    fn from(e: io::Error) -> PeerError {
        PeerError::Io(e)
    }
}

impl From<HandshakeError> for PeerError {
    fn from(e: HandshakeError) -> PeerError {
        PeerError::Broken(e)
    }
}

impl From<WireError> for PeerError {
    fn from(e: WireError) -> PeerError {
        PeerError::Broken(e.into())
    }
}

impl From<EngineError> for PeerError {
    fn from(e: EngineError) -> PeerError {
        PeerError::Disk(e)
    }
}

impl PeerError {
    /// Returns whether this error only means that the peer is not connected, which is expected while a node stops or starts.
    pub(super) fn is_ordinary(&self) -> bool {
        use io::ErrorKind::*;
        match self {
            PeerError::Io(e) => matches!(
                e.kind(),
                ConnectionRefused
                    | ConnectionReset
                    | ConnectionAborted
                    | BrokenPipe
                    | NotConnected
                    | UnexpectedEof
                    | TimedOut
                    | HostUnreachable
                    | NetworkUnreachable
            ),
            PeerError::Timeout => true,
            PeerError::Broken(_)
            | PeerError::Disk(_)
            | PeerError::Unresolved(_)
            | PeerError::Plain
            | PeerError::Secured => false,
        }
    }

    /// Returns why the peer appears not to be running, if this error suggests that.
    pub(super) fn absence(&self) -> Option<Absence> {
        match self {
            PeerError::Unresolved(_) => Some(Absence::Unresolved),
            PeerError::Io(e) if e.kind() == io::ErrorKind::ConnectionRefused => Some(Absence::Unstarted),
            _ => None,
        }
    }

    /// Returns whether this node has dialled itself.
    pub(super) fn is_self_connection(&self) -> bool {
        use HandshakeError::{Refused, RefusedByPeer};
        matches!(self, PeerError::Broken(Refused(Refusal::Yourself) | RefusedByPeer(Refusal::Yourself)))
    }

    /// Returns whether the peer says that this node was removed.
    pub(super) fn is_removed(&self) -> bool {
        matches!(self, PeerError::Broken(HandshakeError::RefusedByPeer(Refusal::Removed(_))))
    }

    /// Returns whether every shard of this process gets the same error.
    pub(super) fn is_process_wide(&self) -> bool {
        matches!(self, PeerError::Broken(HandshakeError::Refused(_) | HandshakeError::RefusedByPeer(_)))
    }
}

/// Runs the handshake on the dialling side.
pub(super) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    peers: &Peers,
    socket: &mut S,
    expected: ExpectedPeer,
) -> Result<Established, PeerError> {
    let mut stream = HandshakeStream::new(socket);
    let met = async {
        let dialer = Dialer::start(own_hello(peers), &mut stream.out);
        stream.flush().await?;
        let welcome = stream.read_frame().await?;
        let mut met =
            dialer.take_welcome(&welcome, &peers.cluster.ring().decommissioned, peers.cluster.secrets())?;
        check_expected(expected, met.peer.node)?;
        let registration = register(peers, &met).await?;
        let remembered = peers.cluster.identity.lock().await.meet(met.peer.node, met.peer.store).await?;
        met.remember(remembered, &mut stream.out);
        stream.flush().await?;
        let ready = stream.read_frame().await?;
        let remembered = met.take_remembered(&ready)?;
        record_remembered_store(peers, &met, remembered).await?;
        Ok((met, registration))
    };
    let met = met.await;
    stream.end(met).await.map(established)
}

/// Runs the handshake on the accepting side.
pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    peers: &Peers,
    socket: &mut S,
) -> Result<Accepted, PeerError> {
    let mut stream = HandshakeStream::new(socket);
    let first = stream.read_frame().await?;
    if Hello::parse_unverified(&first).is_ok_and(|hello| hello.cluster == REGIONS) {
        let met = accept_region(&peers.cluster, &mut stream, &first).await;
        return stream.end(met).await.map(|(peer, read)| Accepted::Region(peer, read));
    }
    let met = async {
        let (decommissioned, secrets) = (&peers.cluster.ring().decommissioned, peers.cluster.secrets());
        let mut met = hello::accept(&own_hello(peers), &first, decommissioned, secrets, &mut stream.out)?;
        stream.flush().await?;
        let proof = stream.read_frame().await?;
        let remembered = met.take_remembered(&proof)?;
        let registration = register(peers, &met).await?;
        record_remembered_store(peers, &met, remembered).await?;
        let remembered = peers.cluster.identity.lock().await.meet(met.peer.node, met.peer.store).await?;
        met.remember(remembered, &mut stream.out);
        stream.flush().await?;
        Ok((met, registration))
    };
    let met = met.await;
    stream.end(met).await.map(|met| Accepted::Peer(Box::new(established(met))))
}

fn established(((met, registration), read): ((Handshake, Registration), BytesMut)) -> Established {
    Established { secret: met.secret(), peer: met.peer, read, registration }
}

/// Runs the handshake with a node of another region, on the dialling side. Each side only proves that it knows the secret, which
/// this returns.
pub(super) async fn dial_region<S: AsyncRead + AsyncWrite + Unpin>(
    cluster: &ClusterState,
    socket: &mut S,
) -> Result<RegionPeer, PeerError> {
    let mut stream = HandshakeStream::new(socket);
    let met = async {
        let dialer = Dialer::start(region_hello(cluster), &mut stream.out);
        stream.flush().await?;
        let met = dialer.take_welcome(&stream.read_frame().await?, &BTreeSet::new(), cluster.secrets())?;
        met.remember(None, &mut stream.out);
        stream.flush().await.map(|()| RegionPeer::new(&met))
    };
    let met = met.await;
    stream.end(met).await.map(|(peer, _)| peer)
}

async fn accept_region<S: AsyncRead + AsyncWrite + Unpin>(
    cluster: &ClusterState,
    stream: &mut HandshakeStream<'_, S>,
    first: &Frame,
) -> Result<RegionPeer, PeerError> {
    let mut met =
        hello::accept(&region_hello(cluster), first, &BTreeSet::new(), cluster.secrets(), &mut stream.out)?;
    stream.flush().await?;
    met.take_remembered(&stream.read_frame().await?)?;
    Ok(RegionPeer::new(&met))
}

fn region_hello(cluster: &ClusterState) -> Hello {
    Hello { cluster: REGIONS, nonce: nonce(), ..cluster.hello.clone() }
}

fn nonce() -> [u8; 16] {
    (u128::from(crate::os::random::word()) << 64 | u128::from(crate::os::random::word())).to_le_bytes()
}

fn own_hello(peers: &Peers) -> Hello {
    let nonce = nonce();
    let layout = peers.cluster.ring().reads.hash();
    Hello { layout, shard: peers.shard as u8, nonce, ..peers.cluster.hello.clone() }
}

fn check_expected(expected_peer: ExpectedPeer, found: NodeId) -> Result<(), HandshakeError> {
    match expected_peer {
        ExpectedPeer::Node(expected) if expected != found => {
            Err(Refusal::OtherNode { expected, found }.into())
        }
        ExpectedPeer::Node(_) | ExpectedPeer::Anyone => Ok(()),
    }
}

async fn register(peers: &Peers, met: &Handshake) -> Result<Registration, PeerError> {
    match peers.cluster.roster.register(&met.peer).await {
        Some(registration) => Ok(registration),
        None => Err(HandshakeError::from(Refusal::DuplicateIdentity(met.peer.node)).into()),
    }
}

/// Records the store id that the peer remembers for this node. If it differs from the real one, this node's disk was emptied or swapped.
async fn record_remembered_store(
    peers: &Peers,
    met: &Handshake,
    remembered: Option<StoreId>,
) -> Result<(), PeerError> {
    let changed = peers.cluster.identity.lock().await.record_peer_report(met.peer.node, remembered).await?;
    if let Some(state) = changed {
        peers.shards.broadcast(&Fact::Directory(state), None);
    }
    Ok(())
}

/// Reads and writes the frames of a handshake.
struct HandshakeStream<'s, S> {
    socket: &'s mut S,
    frames: FrameReader,
    read: BytesMut,
    out: BytesMut,
}

impl<'s, S: AsyncRead + AsyncWrite + Unpin> HandshakeStream<'s, S> {
    fn new(socket: &'s mut S) -> HandshakeStream<'s, S> {
        let frames = FrameReader::with_max(HELLO_BYTES_MAX);
        HandshakeStream { socket, frames, read: BytesMut::new(), out: BytesMut::new() }
    }

    async fn read_frame(&mut self) -> Result<Frame, PeerError> {
        loop {
            if let Some(frame) = self.frames.next(&mut self.read)? {
                return Ok(frame);
            }
            if self.socket.read_buf(&mut self.read).await? == 0 {
                let hung_up = "the peer closed the connection during the handshake";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, hung_up).into());
            }
        }
    }

    async fn flush(&mut self) -> Result<(), PeerError> {
        while self.out.has_remaining() {
            self.socket.write_buf(&mut self.out).await?;
        }
        Ok(self.socket.flush().await?)
    }

    /// Finishes the handshake, and adds the bytes that followed it to the result. If this node refuses the peer, it sends the reason.
    async fn end<T>(mut self, met: Result<T, PeerError>) -> Result<(T, BytesMut), PeerError> {
        match met {
            Ok(met) => Ok((met, self.read)),
            Err(e) => {
                if let PeerError::Broken(HandshakeError::Refused(refusal)) = &e {
                    self.out.clear();
                    refusal.encode(&mut self.out);
                    // Ignores an error: the peer may have disconnected already, and this node logs the refusal too.
                    let _ = self.flush().await;
                }
                Err(e)
            }
        }
    }
}
