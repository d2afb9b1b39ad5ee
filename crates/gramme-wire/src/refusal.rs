//! Why a node refuses a peer's connection. The refusing node sends the reason once before it closes the connection, so that both nodes can
//! log it.
//!
//! A refusal includes its message text, so that an older node that does not know the reason can still log what to do.

use crate::frame::Kind;
use crate::hello::append;
use bytes::{Bytes, BytesMut};
use gramme_core::codec::{BadBytes, Reader, Writer};
use gramme_core::{ClusterId, NodeId};
use std::fmt;

/// Why a node refuses a peer. "Mine" is the side that refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The two belong to different clusters.
    OtherCluster {
        /// The cluster of the refusing side.
        mine: ClusterId,
        /// The cluster of the other side.
        theirs: ClusterId,
    },
    /// A node has dialed itself.
    Yourself,
    /// Two processes run under one node id.
    DuplicateIdentity(NodeId),
    /// The two have no protocol in common.
    Protocol {
        /// The oldest protocol that the refusing side speaks.
        min: u16,
        /// The newest protocol that the refusing side speaks.
        max: u16,
    },
    /// The other side does not know the cluster's secret.
    BadProof,
    /// The member that responded is not the one that was dialed.
    OtherNode {
        /// The member that was dialed.
        expected: NodeId,
        /// The member that responded.
        found: NodeId,
    },
    /// The other side was removed from the cluster, and has nothing left to hand over.
    Removed(NodeId),
    /// A reason that only newer releases know; carries its message.
    Unknown(String),
}

impl Refusal {
    /// Appends the refusal to `out` as one frame.
    pub fn encode(&self, out: &mut BytesMut) {
        let mut detail = Writer::new();
        let tag = match self {
            Refusal::OtherCluster { mine, theirs } => {
                detail.u128(mine.0);
                detail.u128(theirs.0);
                1
            }
            Refusal::Yourself => 3,
            Refusal::DuplicateIdentity(node) => {
                detail.u64(node.0);
                4
            }
            Refusal::Protocol { min, max } => {
                detail.varint((*min).into());
                detail.varint((*max).into());
                6
            }
            Refusal::BadProof => 8,
            Refusal::OtherNode { expected, found } => {
                detail.u64(expected.0);
                detail.u64(found.0);
                9
            }
            Refusal::Removed(node) => {
                detail.u64(node.0);
                10
            }
            Refusal::Unknown(_) => 0,
        };
        let mut w = Writer::new();
        w.u8(tag);
        w.slice(detail.as_slice());
        w.slice(self.to_string().as_bytes());
        append(Kind::Refusal, out, w.as_slice());
    }
}

pub(crate) fn decode(body: &Bytes) -> Result<Refusal, BadBytes> {
    let mut r = Reader::new(body);
    let tag = r.u8()?;
    let mut detail = Reader::new(r.slice()?);
    let message = r.text()?;
    Ok(match tag {
        1 => Refusal::OtherCluster { mine: ClusterId(detail.u128()?), theirs: ClusterId(detail.u128()?) },
        3 => Refusal::Yourself,
        4 => Refusal::DuplicateIdentity(NodeId(detail.u64()?)),
        6 => Refusal::Protocol {
            min: detail.count(u16::MAX.into())? as u16,
            max: detail.count(u16::MAX.into())? as u16,
        },
        8 => Refusal::BadProof,
        9 => Refusal::OtherNode { expected: NodeId(detail.u64()?), found: NodeId(detail.u64()?) },
        10 => Refusal::Removed(NodeId(detail.u64()?)),
        _ => Refusal::Unknown(message.to_owned()),
    })
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::OtherCluster { mine, theirs } => write!(
                f,
                "the refusing node belongs to cluster {mine}, the other to cluster {theirs}: check peer addresses and cluster files"
            ),
            Refusal::Yourself => {
                write!(f, "the node has called itself: check that each member has its own peer address")
            }
            Refusal::DuplicateIdentity(node) => write!(
                f,
                "two processes run as node {node}: stop one of them, and never copy a node's settings to another"
            ),
            Refusal::Protocol { min, max } => write!(
                f,
                "the refusing node speaks peer protocols {min} to {max}, the other none of them: upgrade the older node, see docs/upgrade.md"
            ),
            Refusal::BadProof => write!(
                f,
                "the other node does not know the refusing node's cluster secret: give every node the same cluster file"
            ),
            Refusal::OtherNode { expected, found } => write!(
                f,
                "node {found} answers at the address of node {expected}: check the peer addresses in the cluster file, and listen.advertise of both"
            ),
            Refusal::Removed(node) => write!(
                f,
                "node {node} was removed from this cluster and cannot come back: give it an empty data directory and a new node.id, and have it ask to join"
            ),
            Refusal::Unknown(message) => write!(f, "{message}"),
        }
    }
}

impl std::error::Error for Refusal {}
