//! Decides which layout becomes the next version when two administrators commit different ones. It runs single-decree Paxos once for each
//! version of a lineage, among the members of the previous version (`docs/protocol/membership.md#ring-changes`).
//!
//! Settling a [`Decree`] takes two phases. First the [`Proposer`] asks the members to *promise* that they will ignore lower [`Ballot`]s. If
//! some members have already accepted proposals, the proposer adopts the one with the highest ballot; otherwise it uses its own. Then it
//! asks the members to *accept* that proposal. A proposal that a majority has accepted under one ballot is chosen forever. The list of
//! members that accepted it is its [`Certificate`].
//!
//! Invariant: at most one proposal is chosen for a decree, even if messages are lost, duplicated, delayed or reordered and nodes crash, as
//! long as no acceptor forgets what it replied. So the caller sends an [`Acceptor`]'s reply only once the state behind it is durable.
//!
//! An acceptor votes on only one decree at a time: the successor of the latest decree that it knows is settled. If it has not yet learned
//! the previous decree's layout, the proposer sends it that layout first. So an acceptor's state does not grow, and no settled decree is
//! reopened.
//!
//! This module only decides; it sends nothing and waits for nothing. Only ring changes use it: reads and writes of keys never need a
//! majority of members. It does not parse the bytes of a layout. The code that receives them from a peer or a client checks them against
//! the proposal's hash.

mod acceptor;
mod certificate;
mod proposer;

pub use acceptor::{Acceptor, Decision};
pub use certificate::{BadCertificate, Certificate, read_certificate, write_certificate};
pub use proposer::{Outcome, Proposer, Step, majority};

use crate::codec::{BadBytes, Reader, Writer};
use crate::id::NodeId;
use crate::layout::LayoutHash;
use crate::limits::LAYOUT_BYTES_MAX;
use bytes::Bytes;
use core::fmt;

/// The number of a layout. The members decide exactly once which layout gets this number. Decrees are ordered by lineage first, then by
/// version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Decree {
    /// 0 in a new cluster. It grows by one each time an administrator forces a layout because a majority was permanently lost.
    pub lineage: u64,
    pub version: u64,
}

impl Decree {
    /// Returns the next decree of the same lineage; `None` after the last number.
    pub fn next(self) -> Option<Decree> {
        Some(Decree { version: self.version.checked_add(1)?, ..self })
    }
}

impl fmt::Display for Decree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lineage {
            0 => write!(f, "version {}", self.version),
            lineage => write!(f, "version {} of lineage {lineage}", self.version),
        }
    }
}

/// A decree and the layout that the members have chosen for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Settled {
    pub decree: Decree,
    pub hash: LayoutHash,
}

/// Identifies a proposer's round. Ballots are ordered, and no two proposals ever use the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    /// The number of the round, from 1.
    pub round: u64,
    pub node: NodeId,
    /// 64 random bits, new for every proposer. A node forgets its rounds when it crashes. The random bits keep it from
    /// using an old ballot for another proposal.
    pub attempt: u64,
}

/// A proposed layout.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proposal {
    pub hash: LayoutHash,
    /// The layout's bytes, at most [`LAYOUT_BYTES_MAX`]. A proposer that finishes another proposer's proposal needs
    /// them to tell the other nodes what was chosen.
    pub bytes: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Accepted {
    /// The ballot under which the acceptor accepted it.
    pub ballot: Ballot,
    pub proposal: Proposal,
}

/// A proposer's request to an acceptor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Request {
    /// Asks the acceptor to promise that it ignores lower ballots, and to say what it has accepted.
    Prepare {
        decree: Decree,
        /// The hash of the parent: the layout that this decree follows.
        parent: LayoutHash,
        ballot: Ballot,
    },
    /// Asks the acceptor to accept a proposal, unless it has promised a higher ballot.
    Accept {
        decree: Decree,
        /// The hash of the parent: the layout that this decree follows.
        parent: LayoutHash,
        ballot: Ballot,
        proposal: Proposal,
    },
}

impl Request {
    fn head(&self) -> (Decree, LayoutHash, Ballot) {
        match self {
            Request::Prepare { decree, parent, ballot } | Request::Accept { decree, parent, ballot, .. } => {
                (*decree, *parent, *ballot)
            }
        }
    }
}

/// An acceptor's reply to a proposer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reply {
    pub decree: Decree,
    pub ballot: Ballot,
    pub vote: Vote,
}

/// An acceptor's vote on a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vote {
    /// The acceptor will ignore lower ballots. Carries what it had accepted before, if anything.
    Promise(Option<Accepted>),
    /// The acceptor has accepted the proposal.
    Accepted,
    /// The acceptor has promised this higher ballot.
    Outbid(Ballot),
    /// The acceptor knows that this decree, or a later one, is settled.
    Settled(Settled),
    /// The acceptor does not know the parent yet; carries the last decree that it knows to be settled. The proposer
    /// must first send it the layouts after that one.
    Behind(Settled),
    /// The acceptor knows a different layout under the parent's number. This means that two layouts were certified for one number, and the
    /// node raises an alarm.
    OtherParent(Settled),
}

pub fn write_decree(w: &mut Writer, decree: Decree) {
    w.varint(decree.lineage);
    w.varint(decree.version);
}

/// Decodes what [`write_decree`] wrote.
pub fn read_decree(r: &mut Reader<'_>) -> Result<Decree, BadBytes> {
    Ok(Decree { lineage: r.varint()?, version: r.varint()? })
}

/// Appends a settled decree.
pub fn write_settled(w: &mut Writer, settled: Settled) {
    write_decree(w, settled.decree);
    w.u128(settled.hash.0);
}

/// Decodes what [`write_settled`] wrote.
pub fn read_settled(r: &mut Reader<'_>) -> Result<Settled, BadBytes> {
    Ok(Settled { decree: read_decree(r)?, hash: LayoutHash(r.u128()?) })
}

pub fn write_ballot(w: &mut Writer, ballot: Ballot) {
    w.varint(ballot.round);
    w.u64(ballot.node.0);
    w.u64(ballot.attempt);
}

/// Decodes what [`write_ballot`] wrote.
pub fn read_ballot(r: &mut Reader<'_>) -> Result<Ballot, BadBytes> {
    let round = r.varint()?;
    if round > ROUND_MAX {
        return Err(BadBytes::Malformed);
    }
    Ok(Ballot { round, node: NodeId(r.u64()?), attempt: r.u64()? })
}

pub fn write_proposal(w: &mut Writer, proposal: &Proposal) {
    w.u128(proposal.hash.0);
    w.slice(&proposal.bytes);
}

/// Decodes what [`write_proposal`] wrote. Copies the bytes, since the proposal outlives the buffer that they came in.
pub fn read_proposal(r: &mut Reader<'_>) -> Result<Proposal, BadBytes> {
    let hash = LayoutHash(r.u128()?);
    let bytes = r.slice()?;
    if bytes.len() > LAYOUT_BYTES_MAX {
        return Err(BadBytes::Malformed);
    }
    Ok(Proposal { hash, bytes: Bytes::copy_from_slice(bytes) })
}

pub fn write_request(w: &mut Writer, request: &Request) {
    let (decree, parent, ballot) = request.head();
    w.u8(u8::from(matches!(request, Request::Accept { .. })));
    write_decree(w, decree);
    w.u128(parent.0);
    write_ballot(w, ballot);
    if let Request::Accept { proposal, .. } = request {
        write_proposal(w, proposal);
    }
}

/// Decodes what [`write_request`] wrote.
pub fn read_request(r: &mut Reader<'_>) -> Result<Request, BadBytes> {
    let kind = r.u8()?;
    let (decree, parent, ballot) = (read_decree(r)?, LayoutHash(r.u128()?), read_ballot(r)?);
    match kind {
        0 => Ok(Request::Prepare { decree, parent, ballot }),
        1 => Ok(Request::Accept { decree, parent, ballot, proposal: read_proposal(r)? }),
        _ => Err(BadBytes::Malformed),
    }
}

pub fn write_reply(w: &mut Writer, reply: &Reply) {
    write_decree(w, reply.decree);
    write_ballot(w, reply.ballot);
    let mut settled = |tag: u8, settled: Settled| {
        w.u8(tag);
        write_settled(w, settled);
    };
    match &reply.vote {
        Vote::Settled(other) => settled(4, *other),
        Vote::Behind(other) => settled(5, *other),
        Vote::OtherParent(other) => settled(6, *other),
        Vote::Promise(None) => w.u8(0),
        Vote::Promise(Some(accepted)) => {
            w.u8(1);
            write_ballot(w, accepted.ballot);
            write_proposal(w, &accepted.proposal);
        }
        Vote::Accepted => w.u8(2),
        Vote::Outbid(ballot) => {
            w.u8(3);
            write_ballot(w, *ballot);
        }
    }
}

/// Decodes what [`write_reply`] wrote.
pub fn read_reply(r: &mut Reader<'_>) -> Result<Reply, BadBytes> {
    let (decree, ballot) = (read_decree(r)?, read_ballot(r)?);
    let vote = match r.u8()? {
        0 => Vote::Promise(None),
        1 => Vote::Promise(Some(Accepted { ballot: read_ballot(r)?, proposal: read_proposal(r)? })),
        2 => Vote::Accepted,
        3 => Vote::Outbid(read_ballot(r)?),
        4 => Vote::Settled(read_settled(r)?),
        5 => Vote::Behind(read_settled(r)?),
        6 => Vote::OtherParent(read_settled(r)?),
        _ => return Err(BadBytes::Malformed),
    };
    Ok(Reply { decree, ballot, vote })
}

/// A correct proposer never exceeds this round number, so a message that does is corrupt.
const ROUND_MAX: u64 = 1 << 48;
