//! The Paxos acceptor: what one member has promised and accepted for the decree being settled.
//!
//! It takes part only in the decree after the last one that it knows to be settled.

use super::{
    Accepted, Ballot, Decree, Reply, Request, Settled, Vote, read_ballot, read_proposal, read_settled,
    write_ballot, write_proposal, write_settled,
};
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::layout::LayoutHash;
use alloc::vec::Vec;

/// What one member has promised and accepted, and must not forget.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acceptor {
    settled: Settled,
    promised: Ballot,
    accepted: Option<Accepted>,
}

/// A reply, and whether the acceptor's state changed with it. Even if it did not, the caller may send the reply only
/// once the acceptor's present state is durable: an earlier change may not be on the disk yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    pub reply: Reply,
    /// Whether the acceptor changed and must be stored again.
    pub changed: bool,
}

impl Acceptor {
    /// Returns an acceptor that knows this decree to be settled, and has promised nothing.
    pub fn new(settled: Settled) -> Acceptor {
        Acceptor { settled, promised: Ballot::default(), accepted: None }
    }

    /// Returns the last decree that the acceptor knows to be settled.
    pub fn settled(&self) -> Settled {
        self.settled
    }

    /// Records that a decree is settled, and returns whether that was news. The caller must have verified the certificate, unless the
    /// decree begins a forced lineage. `Err` means that the acceptor knows a different layout under the same number, which calls for an
    /// alarm.
    ///
    /// A newly settled decree makes the acceptor forget what it had promised and accepted, since no proposer needs that any more. This is
    /// the only time that it forgets.
    pub fn settle(&mut self, settled: Settled) -> Result<bool, Settled> {
        if settled.decree == self.settled.decree && settled.hash != self.settled.hash {
            return Err(self.settled);
        }
        let is_new = settled.decree > self.settled.decree;
        if is_new {
            *self = Acceptor::new(settled);
        }
        Ok(is_new)
    }

    /// Whether the acceptor has accepted a proposal for the open decree.
    pub fn has_accepted(&self) -> bool {
        self.accepted.is_some()
    }

    /// Returns an acceptor with the higher promise of the two, and the proposal that was accepted under the higher ballot. Returns `None` if
    /// they do not follow the same layout.
    pub fn merge(self, other: Acceptor) -> Option<Acceptor> {
        (self.settled == other.settled).then(|| Acceptor {
            settled: self.settled,
            promised: self.promised.max(other.promised),
            accepted: self.accepted.max(other.accepted),
        })
    }

    /// Handles a proposer's request. A repeated request gets the same reply.
    pub fn handle(&mut self, request: &Request) -> Decision {
        let (decree, parent, ballot) = request.head();
        let before = (self.promised, self.accepted.as_ref().map(|accepted| accepted.ballot));
        let vote = match self.objection(decree, parent, ballot) {
            Some(objection) => objection,
            None => self.agree(request),
        };
        let after = (self.promised, self.accepted.as_ref().map(|accepted| accepted.ballot));
        Decision { reply: Reply { decree, ballot, vote }, changed: before != after }
    }

    fn objection(&self, decree: Decree, parent: LayoutHash, ballot: Ballot) -> Option<Vote> {
        let open = self.settled.decree.next();
        if open != Some(decree) {
            let is_past = decree <= self.settled.decree;
            return Some(if is_past { Vote::Settled(self.settled) } else { Vote::Behind(self.settled) });
        }
        if parent != self.settled.hash {
            return Some(Vote::OtherParent(self.settled));
        }
        (ballot < self.promised).then_some(Vote::Outbid(self.promised))
    }

    fn agree(&mut self, request: &Request) -> Vote {
        match request {
            Request::Prepare { ballot, .. } => {
                self.promised = self.promised.max(*ballot);
                Vote::Promise(self.accepted.clone())
            }
            Request::Accept { ballot, proposal, .. } => {
                self.promised = self.promised.max(*ballot);
                self.accepted = Some(Accepted { ballot: *ballot, proposal: proposal.clone() });
                Vote::Accepted
            }
        }
    }

    /// Returns the bytes for the disk; byte table: `docs/format/acceptor.md`.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.u8(FORMAT);
        write_settled(&mut w, self.settled);
        write_ballot(&mut w, self.promised);
        w.u8(self.accepted.is_some().into());
        if let Some(accepted) = &self.accepted {
            write_ballot(&mut w, accepted.ballot);
            write_proposal(&mut w, &accepted.proposal);
        }
        seal(&mut w, 0);
        w.into_vec()
    }

    /// Decodes the output of [`Acceptor::encode`]. If the bytes are damaged, the acceptor has lost its promises. It must then not vote
    /// until it has recovered (`docs/protocol/membership.md#lost-votes`).
    pub fn decode(bytes: &[u8]) -> Result<Acceptor, BadBytes> {
        let mut r = unseal(bytes, FORMAT)?;
        let settled = read_settled(&mut r)?;
        let promised = read_ballot(&mut r)?;
        let accepted = match r.flag()? {
            true => Some(Accepted { ballot: read_ballot(&mut r)?, proposal: read_proposal(&mut r)? }),
            false => None,
        };
        r.end()?;
        if accepted.as_ref().is_some_and(|accepted| accepted.ballot > promised) {
            return Err(BadBytes::Malformed);
        }
        Ok(Acceptor { settled, promised, accepted })
    }
}

const FORMAT: u8 = 1;
