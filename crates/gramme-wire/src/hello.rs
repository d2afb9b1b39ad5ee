//! The peer handshake: two nodes identify themselves, prove that they know the cluster's secret, and agree on a protocol. Byte tables:
//! `docs/format/wire.md`.
//!
//! ```text
//! dialer                                    acceptor
//!   Hello  facts, nonce             ---->
//!                                   <----   Welcome  facts, nonce, proof
//!   (makes the acceptor's store id durable)
//!   Proof  proof, "I remember you"  ---->
//!                                           (makes the dialer's store id durable)
//!                                   <----   Ready    proof, "I remember you"
//! ```
//!
//! The "facts" are the fields of a `Hello`. A proof is a 128-bit SipHash keyed with the cluster's secret. It covers both sides' facts and
//! nonces, the sender's role, and what the sender remembers, so it cannot be replayed on another connection or reflected to its sender.
//!
//! While the secret is [rotated](gramme_core::secrets), a node knows two. The Welcome then has a proof for each, and the dialer goes on
//! with the newest secret that both know.
//!
//! Each node remembers its peers' store ids, so that a peer can find out that its disk was emptied or swapped. A node reveals the
//! remembered id only after the peer has authenticated and the peer's current id is on disk. So the peer can trust the answer "I never knew
//! you", and a stranger cannot make a node remember a false store id.
//!
//! A node accepts any peer that knows the secret, even a non-member. It must hear from nodes that want to join, and must send the new
//! layout to nodes that have an old one. The exception is *decommissioned* nodes, which were removed and have nothing left to hand over.
//!
//! Invariant: the peer of a [`Handshake`] is authenticated once [`Dialer::take_welcome`] or [`Handshake::take_remembered`] has returned
//! `Ok`. The handshake does not encrypt the messages that follow; TLS does that.
//!
//! This module does no I/O: the caller sends and receives frames, enforces timeouts, and closes the connection.

use crate::frame::{Frame, Kind, WireError};
use crate::outgoing::FrameWriter;
use crate::refusal::{self, Refusal};
use bytes::{Bytes, BytesMut};
use gramme_core::codec::{BadBytes, Reader, Writer};
use gramme_core::context::Secret;
use gramme_core::secrets::Secrets;
use gramme_core::{ClusterId, LayoutHash, NodeId, StoreId};
use siphasher::sip128::{Hasher128, SipHasher24};
use std::collections::BTreeSet;
use std::fmt;
use std::hash::Hasher;

/// A node's description of itself in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The oldest peer protocol that the node speaks.
    pub protocol_min: u16,
    /// The newest peer protocol that the node speaks.
    pub protocol_max: u16,
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The layout that the node reads from. A different layout is no reason to refuse a peer, since layouts change while nodes are
    /// connected.
    pub layout: LayoutHash,
    /// The id of the node's data directory.
    pub store: StoreId,
    /// The shard of the node that uses this connection.
    pub shard: u8,
    /// How many shards the node runs.
    pub shards: u8,
    /// A random number chosen at process start. It distinguishes a node that has dialed itself from two processes with the same node id.
    pub boot: u64,
    /// The address for HTTP clients, `host:port`; empty if the node has none.
    pub http: String,
    /// The address for Redis clients, `host:port`; empty if the node has none.
    pub resp: String,
    /// Random bytes, unique to this connection.
    pub nonce: [u8; 16],
}

/// What nodes of two different regions send as [`Hello::cluster`]. No cluster has this id.
pub const REGIONS: ClusterId = ClusterId(u128::from_be_bytes(*b"gramme  regions "));

/// Why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandshakeError {
    /// The peer sent something that does not belong to a handshake.
    Wire(WireError),
    /// This node refuses the peer, and should send it the reason with [`Refusal::encode`].
    Refused(Refusal),
    RefusedByPeer(Refusal),
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandshakeError::Wire(error) => write!(f, "{error}"),
            HandshakeError::Refused(refusal) => write!(f, "the peer was refused: {refusal}"),
            HandshakeError::RefusedByPeer(refusal) => write!(f, "the peer refuses this node: {refusal}"),
        }
    }
}

impl std::error::Error for HandshakeError {}

impl From<WireError> for HandshakeError {
    fn from(error: WireError) -> HandshakeError {
        HandshakeError::Wire(error)
    }
}

impl From<BadBytes> for HandshakeError {
    fn from(error: BadBytes) -> HandshakeError {
        HandshakeError::Wire(error.into())
    }
}

impl From<Refusal> for HandshakeError {
    fn from(refusal: Refusal) -> HandshakeError {
        HandshakeError::Refused(refusal)
    }
}

/// The side that opened the connection, before it knows its peer.
#[derive(Debug)]
pub struct Dialer {
    mine: Hello,
    hello_bytes: Bytes,
}

impl Dialer {
    /// Begins a handshake, and appends its Hello to `out`.
    pub fn start(mine: Hello, out: &mut BytesMut) -> Dialer {
        let hello_bytes = mine.to_bytes();
        append(Kind::Hello, out, &hello_bytes);
        Dialer { mine, hello_bytes }
    }

    /// Processes the acceptor's Welcome, and checks that the acceptor knows the secret. The caller then makes the store id in
    /// [`Handshake::peer`] durable, and calls [`Handshake::remember`].
    pub fn take_welcome(
        self,
        frame: &Frame,
        decommissioned: &BTreeSet<NodeId>,
        secrets: impl Into<Secrets>,
    ) -> Result<Handshake, HandshakeError> {
        let body = expect(frame, Kind::Welcome)?;
        let mut r = Reader::new(body);
        let welcome_bytes = r.bytes_of(body)?;
        let proofs = [Some(r.u128()?), r.u128().ok()];
        let peer = Hello::from_bytes(&welcome_bytes)?;
        let protocol = check_hello(&self.mine, &peer, decommissioned)?;
        let secrets = secrets.into();
        let mut handshake = Handshake {
            peer,
            protocol,
            role: Role::Dialer,
            hello: self.hello_bytes,
            welcome: welcome_bytes,
            secrets,
        };
        let is_proven = |secret: &Secret| proofs.contains(&Some(handshake.proof(secret, Kind::Welcome, &[])));
        handshake.secrets = Secrets::from(&secrets.for_peers().rfind(is_proven).ok_or(Refusal::BadProof)?);
        Ok(handshake)
    }
}

/// Processes the dialer's Hello, and appends the acceptor's Welcome to `out`. The dialer is not authenticated yet: the caller must not
/// store anything from it until [`Handshake::take_remembered`] returns `Ok`.
pub fn accept(
    mine: &Hello,
    frame: &Frame,
    decommissioned: &BTreeSet<NodeId>,
    secrets: impl Into<Secrets>,
    out: &mut BytesMut,
) -> Result<Handshake, HandshakeError> {
    let hello = expect(frame, Kind::Hello)?.clone();
    let peer = Hello::from_bytes(&hello)?;
    let protocol = check_hello(mine, &peer, decommissioned)?;
    let handshake = Handshake {
        peer,
        protocol,
        role: Role::Acceptor,
        hello,
        welcome: mine.to_bytes(),
        secrets: secrets.into(),
    };
    let mut w = Writer::with_capacity(handshake.welcome.len() + 40);
    w.slice(&handshake.welcome);
    handshake.secrets.for_peers().for_each(|secret| w.u128(handshake.proof(&secret, Kind::Welcome, &[])));
    append(Kind::Welcome, out, w.as_slice());
    Ok(handshake)
}

/// A handshake in which both sides have sent their `Hello`.
#[derive(Debug)]
pub struct Handshake {
    /// The peer's description of itself.
    pub peer: Hello,
    /// The newest protocol that both sides speak.
    pub protocol: u16,
    role: Role,
    /// Both sides' encoded `Hello`, as they were sent.
    hello: Bytes,
    welcome: Bytes,
    /// The secrets that the peer may use. Once it has proved that it knows one, only that one is left.
    secrets: Secrets,
}

impl Handshake {
    /// Returns the secret with which the peer has authenticated.
    pub fn secret(&self) -> Secret {
        self.secrets.current
    }

    /// Appends this side's last frame: its proof, and the store id that it remembers for the peer (`None` if it has never met the peer).
    /// Call this only after the store id in [`Handshake::peer`] has been stored durably.
    pub fn remember(&self, remembered: Option<StoreId>, out: &mut BytesMut) {
        let kind = self.role.final_frame();
        let mut w = Writer::with_capacity(32);
        w.u8(remembered.is_some().into());
        w.u64(remembered.map_or(0, |store| store.0));
        let proof = self.proof(&self.secret(), kind, w.as_slice());
        w.u128(proof);
        append(kind, out, w.as_slice());
    }

    /// Processes the peer's last frame, Proof or Ready, and checks that the peer knows the secret. Returns the store id that the peer
    /// remembers for this node.
    pub fn take_remembered(&mut self, frame: &Frame) -> Result<Option<StoreId>, HandshakeError> {
        let kind = self.role.other().final_frame();
        let body = expect(frame, kind)?;
        let mut r = Reader::new(body);
        let known = r.u8()?;
        let store = StoreId(r.u64()?);
        let payload = &body[..r.position()];
        let proof = r.u128()?;
        let proven = self.secrets.for_peers().find(|secret| proof == self.proof(secret, kind, payload));
        self.secrets = Secrets::from(&proven.ok_or(Refusal::BadProof)?);
        match known {
            0 => Ok(None),
            1 => Ok(Some(store)),
            _ => Err(WireError::Malformed.into()),
        }
    }

    /// Returns the proof as a single integer, so that callers compare it in constant time.
    fn proof(&self, secret: &Secret, kind: Kind, payload: &[u8]) -> u128 {
        let mut sip = SipHasher24::new_with_key(secret);
        sip.write(PROOF_LABEL);
        sip.write(&[kind as u8]);
        for part in [&self.hello[..], &self.welcome[..], payload] {
            sip.write(&(part.len() as u64).to_le_bytes());
            sip.write(part);
        }
        sip.finish128().as_u128()
    }
}

/// Returns the newest protocol that both nodes speak, or the refusal to send to the other side. Does not check proofs.
pub fn check_hello(mine: &Hello, theirs: &Hello, decommissioned: &BTreeSet<NodeId>) -> Result<u16, Refusal> {
    if mine.cluster != theirs.cluster {
        return Err(Refusal::OtherCluster { mine: mine.cluster, theirs: theirs.cluster });
    }
    if mine.node == theirs.node {
        let same = mine.boot == theirs.boot;
        return Err(if same { Refusal::Yourself } else { Refusal::DuplicateIdentity(mine.node) });
    }
    if decommissioned.contains(&theirs.node) {
        return Err(Refusal::Removed(theirs.node));
    }
    let protocol = mine.protocol_max.min(theirs.protocol_max);
    if protocol < mine.protocol_min.max(theirs.protocol_min) {
        return Err(Refusal::Protocol { min: mine.protocol_min, max: mine.protocol_max });
    }
    Ok(protocol)
}

impl Hello {
    /// Parses a dialer's first frame without authenticating it. For proxies between nodes.
    pub fn parse_unverified(frame: &Frame) -> Result<Hello, WireError> {
        match frame.kind {
            Kind::Hello => Ok(Hello::from_bytes(&frame.body)?),
            other => Err(WireError::Unexpected(other)),
        }
    }

    fn to_bytes(&self) -> Bytes {
        let mut w = Writer::with_capacity(128 + self.http.len() + self.resp.len());
        w.varint(self.protocol_min.into());
        w.varint(self.protocol_max.into());
        w.raw(&[0; RESERVED_BYTES]);
        w.u128(self.cluster.0);
        w.u64(self.node.0);
        w.u128(self.layout.0);
        w.u64(self.store.0);
        w.u8(self.shard);
        w.u8(self.shards);
        w.u64(self.boot);
        w.raw(&self.nonce);
        w.slice(self.http.as_bytes());
        w.slice(self.resp.as_bytes());
        w.into_bytes()
    }

    /// Ignores any bytes after the last known field, so that a newer release can add fields.
    fn from_bytes(bytes: &[u8]) -> Result<Hello, BadBytes> {
        let mut r = Reader::new(bytes);
        let (protocol_min, protocol_max) =
            (r.count(u16::MAX.into())? as u16, r.count(u16::MAX.into())? as u16);
        r.raw(RESERVED_BYTES)?;
        let hello = Hello {
            protocol_min,
            protocol_max,
            cluster: ClusterId(r.u128()?),
            node: NodeId(r.u64()?),
            layout: LayoutHash(r.u128()?),
            store: StoreId(r.u64()?),
            shard: r.u8()?,
            shards: r.u8()?,
            boot: r.u64()?,
            nonce: r.raw(16)?.try_into().map_err(|_| BadBytes::Malformed)?,
            http: r.text()?.to_owned(),
            resp: r.text()?.to_owned(),
        };
        if hello.shard >= hello.shards || hello.protocol_min > hello.protocol_max {
            return Err(BadBytes::Malformed);
        }
        Ok(hello)
    }
}

/// Returns the body if the frame has the expected kind. A refusal can end the handshake at any moment.
fn expect(frame: &Frame, kind: Kind) -> Result<&Bytes, HandshakeError> {
    match frame.kind {
        found if found == kind => Ok(&frame.body),
        Kind::Refusal => Err(HandshakeError::RefusedByPeer(refusal::decode(&frame.body)?)),
        found => Err(WireError::Unexpected(found).into()),
    }
}

pub(crate) fn append(kind: Kind, out: &mut BytesMut, body: &[u8]) {
    let mut w = FrameWriter::begin(out, usize::MAX);
    w.raw(body);
    w.end(kind).expect("handshakes are far smaller than any frame may be");
}

#[derive(Clone, Copy, Debug)]
enum Role {
    Dialer,
    Acceptor,
}

impl Role {
    fn other(self) -> Role {
        match self {
            Role::Dialer => Role::Acceptor,
            Role::Acceptor => Role::Dialer,
        }
    }

    fn final_frame(self) -> Kind {
        match self {
            Role::Dialer => Kind::Proof,
            Role::Acceptor => Kind::Ready,
        }
    }
}

/// The peer protocol of this release.
pub const PROTOCOL: u16 = 2;
/// A `Hello` has the same layout in every protocol, so that any two releases can tell each other which ones they speak.
const RESERVED_BYTES: usize = 16;
/// The largest frame that an unauthenticated peer may send: enough for a [`Hello`] with two long addresses.
pub const HELLO_BYTES_MAX: usize = 4096;
const PROOF_LABEL: &[u8] = b"gramme peer handshake 1";
