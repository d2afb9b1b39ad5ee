//! Runs the peer handshake over a socket. The two nodes exchange [`gramme_wire::hello`] frames, and each makes what it learns durable
//! before it sends the next frame.

use super::dial::Whom;
use super::{Absence, Peers, Seat};
use bytes::{Buf, BytesMut};
use gramme_core::gossip::level::features_of;
use gramme_core::{NodeId, StoreId};
use gramme_node::Fact;
use gramme_storage::EngineError;
use gramme_wire::hello::{self, Broken, Dialer, EXTENDS, HELLO_BYTES_MAX, Hello, Met};
use gramme_wire::{Frame, FrameReader, Refusal, WireError};
use std::fmt;
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The result of a successful handshake.
pub(super) struct Acquaintance {
    pub(super) peer: Hello,
    /// The bytes that the peer has sent after the handshake.
    pub(super) read: BytesMut,
    pub(super) seat: Seat,
}

/// Why a connection to a peer failed or ended.
#[derive(Debug)]
pub(super) enum MeetError {
    Io(io::Error),
    Broken(Broken),
    Disk(EngineError),
    /// The peer did not reply in time.
    Late,
    /// The host name in the peer's address could not be resolved.
    Nameless(io::Error),
    /// The other side does not use TLS, and this node does.
    Plain,
    /// The other side uses TLS, and this node does not.
    Secured,
}

impl fmt::Display for MeetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MeetError::Io(e) => write!(f, "{e}"),
            MeetError::Broken(e) => write!(f, "{e}"),
            MeetError::Disk(e) => write!(f, "meeting the peer could not be made durable: {e}"),
            MeetError::Late => write!(f, "the peer did not answer in time"),
            MeetError::Nameless(e) => write!(f, "the name in its address cannot be looked up: {e}"),
            MeetError::Plain => f.write_str(
                "the other side does not use TLS, and this port takes only nodes that do: give a node the [tls] settings of the others, and send clients to listen.http or listen.resp",
            ),
            MeetError::Secured => f.write_str(
                "the other side uses TLS, and this node has no [tls] settings: all nodes of a cluster need them, or none",
            ),
        }
    }
}

impl From<io::Error> for MeetError {
    fn from(e: io::Error) -> MeetError {
        MeetError::Io(e)
    }
}

impl From<Broken> for MeetError {
    fn from(e: Broken) -> MeetError {
        MeetError::Broken(e)
    }
}

impl From<WireError> for MeetError {
    fn from(e: WireError) -> MeetError {
        MeetError::Broken(e.into())
    }
}

impl From<EngineError> for MeetError {
    fn from(e: EngineError) -> MeetError {
        MeetError::Disk(e)
    }
}

impl MeetError {
    /// Returns whether this error is expected when a node stops or starts. It only means that the peer has disconnected.
    pub(super) fn is_ordinary(&self) -> bool {
        use io::ErrorKind::*;
        match self {
            MeetError::Io(e) => matches!(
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
            MeetError::Late => true,
            MeetError::Broken(_)
            | MeetError::Disk(_)
            | MeetError::Nameless(_)
            | MeetError::Plain
            | MeetError::Secured => false,
        }
    }

    /// Returns why the peer appears not to be running, if this error suggests that.
    pub(super) fn absence(&self) -> Option<Absence> {
        match self {
            MeetError::Nameless(_) => Some(Absence::Nameless),
            MeetError::Io(e) if e.kind() == io::ErrorKind::ConnectionRefused => Some(Absence::Unstarted),
            _ => None,
        }
    }

    /// Returns whether this node has dialled itself.
    pub(super) fn is_yourself(&self) -> bool {
        use Broken::{Refused, RefusedByPeer};
        matches!(self, MeetError::Broken(Refused(Refusal::Yourself) | RefusedByPeer(Refusal::Yourself)))
    }

    /// Returns whether the peer says that this node was removed.
    pub(super) fn is_removed(&self) -> bool {
        matches!(self, MeetError::Broken(Broken::RefusedByPeer(Refusal::Removed(_))))
    }

    /// Returns whether every shard of this process gets the same error.
    pub(super) fn is_of_the_process(&self) -> bool {
        matches!(self, MeetError::Broken(Broken::Refused(_) | Broken::RefusedByPeer(_)))
    }
}

/// Runs the handshake on the dialling side.
pub(super) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    peers: &Peers,
    socket: &mut S,
    whom: Whom,
) -> Result<Acquaintance, MeetError> {
    let mut talk = Talk::new(socket);
    let met = async {
        let dialer = Dialer::start(mine(peers), &mut talk.out);
        talk.flush().await?;
        let welcome = talk.hear().await?;
        let met =
            dialer.take_welcome(&welcome, &peers.cluster.ring().decommissioned, &peers.cluster.secret)?;
        check_expected(whom, met.peer.node)?;
        let seat = sit(peers, &met).await?;
        let remembered = peers.cluster.identity.lock().await.meet(met.peer.node, met.peer.store).await?;
        met.remember(remembered, &mut talk.out);
        talk.flush().await?;
        let ready = talk.hear().await?;
        told(peers, &met, met.take_remembered(&ready)?).await?;
        Ok((met, seat))
    };
    let met = met.await;
    talk.end(met).await
}

/// Runs the handshake on the accepting side.
pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    peers: &Peers,
    socket: &mut S,
) -> Result<Acquaintance, MeetError> {
    let mut talk = Talk::new(socket);
    let met = async {
        let first = talk.hear().await?;
        let (decommissioned, secret) = (&peers.cluster.ring().decommissioned, &peers.cluster.secret);
        let met = hello::accept(&mine(peers), &first, decommissioned, secret, &mut talk.out)?;
        talk.flush().await?;
        let proof = talk.hear().await?;
        let remembered = met.take_remembered(&proof)?;
        let seat = sit(peers, &met).await?;
        told(peers, &met, remembered).await?;
        let remembered = peers.cluster.identity.lock().await.meet(met.peer.node, met.peer.store).await?;
        met.remember(remembered, &mut talk.out);
        talk.flush().await?;
        Ok((met, seat))
    };
    let met = met.await;
    talk.end(met).await
}

fn mine(peers: &Peers) -> Hello {
    let mut nonce = [0; 16];
    nonce[..8].copy_from_slice(&crate::os::random::word().to_le_bytes());
    nonce[8..].copy_from_slice(&crate::os::random::word().to_le_bytes());
    let layout = peers.cluster.ring().reads.hash();
    // Refuses nodes before release 5feb7bb, and those that cannot read the formats that this cluster uses.
    let critical = EXTENDS | features_of(peers.cluster.users.level());
    Hello { layout, critical, shard: peers.shard as u8, nonce, ..peers.cluster.hello.clone() }
}

fn check_expected(whom: Whom, found: NodeId) -> Result<(), Broken> {
    match whom {
        Whom::Node(expected) if expected != found => Err(Refusal::OtherNode { expected, found }.into()),
        Whom::Node(_) | Whom::Anyone => Ok(()),
    }
}

async fn sit(peers: &Peers, met: &Met) -> Result<Seat, MeetError> {
    match peers.cluster.roster.sit(&met.peer).await {
        Some(seat) => Ok(seat),
        None => Err(Broken::from(Refusal::DuplicateIdentity(met.peer.node)).into()),
    }
}

/// Records the store id that the peer remembers for this node.
async fn told(peers: &Peers, met: &Met, remembered: Option<StoreId>) -> Result<(), MeetError> {
    let changed = peers.cluster.identity.lock().await.told(met.peer.node, remembered).await?;
    if let Some(state) = changed {
        peers.shards.tell(&Fact::Directory(state), None);
    }
    Ok(())
}

/// Reads and writes the frames of a handshake.
struct Talk<'s, S> {
    socket: &'s mut S,
    frames: FrameReader,
    read: BytesMut,
    out: BytesMut,
}

impl<'s, S: AsyncRead + AsyncWrite + Unpin> Talk<'s, S> {
    fn new(socket: &'s mut S) -> Talk<'s, S> {
        let frames = FrameReader::with_max(HELLO_BYTES_MAX);
        Talk { socket, frames, read: BytesMut::new(), out: BytesMut::new() }
    }

    async fn hear(&mut self) -> Result<Frame, MeetError> {
        loop {
            if let Some(frame) = self.frames.next(&mut self.read)? {
                return Ok(frame);
            }
            if self.socket.read_buf(&mut self.read).await? == 0 {
                let hung_up = "the peer hung up in the middle of the handshake";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, hung_up).into());
            }
        }
    }

    async fn flush(&mut self) -> Result<(), MeetError> {
        while self.out.has_remaining() {
            self.socket.write_buf(&mut self.out).await?;
        }
        Ok(self.socket.flush().await?)
    }

    /// Finishes the handshake. If this node refuses the peer, it sends the reason.
    async fn end(mut self, met: Result<(Met, Seat), MeetError>) -> Result<Acquaintance, MeetError> {
        match met {
            Ok((met, seat)) => Ok(Acquaintance { peer: met.peer, read: self.read, seat }),
            Err(e) => {
                if let MeetError::Broken(Broken::Refused(refusal)) = &e {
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
