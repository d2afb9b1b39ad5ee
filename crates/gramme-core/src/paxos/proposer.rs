//! The Paxos proposer: one attempt to have a layout chosen. The caller passes in the members' replies, and the proposer returns what to do
//! next.
//!
//! A proposer has no clock. Its caller decides when to resend, how long to back off when another proposer is ahead, and when to give up.
//! Two proposers can outbid each other indefinitely; long, random backoffs are the quickest way out of that livelock.

use super::{Accepted, Ballot, Certificate, Decree, Proposal, ROUND_MAX, Reply, Request, Settled, Vote};
use crate::id::NodeId;
use crate::layout::LayoutHash;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Returns the size of a majority.
pub const fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// One node's attempt to have a layout chosen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proposer {
    parent: Settled,
    decree: Decree,
    members: Vec<NodeId>,
    own: Proposal,
    ballot: Ballot,
    phase: Phase,
    /// The members that have replied in any round.
    replied: BTreeSet<NodeId>,
    /// The members that have refused this round because they had promised a higher ballot.
    outbid_by: BTreeSet<NodeId>,
    /// The highest round number in any member's reply.
    highest: u64,
    /// Whether this proposer has asked any member to accept its own proposal.
    asked_for_own: bool,
    found_open: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Preparing { promised: BTreeSet<NodeId>, best: Option<Accepted> },
    Accepting { proposal: Proposal, accepted: BTreeSet<NodeId> },
}

/// What the caller must do after a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait for further replies.
    Wait,
    /// Send the requests that [`Proposer::requests`] returns.
    Send,
    /// Wait for a random time, then call [`Proposer::retry`]: another proposer has a higher ballot than this round.
    BackOff,
    /// This member has not learned the parent. Send it the layouts that follow the given one, then resend the request.
    SendLayouts(NodeId, Settled),
    /// Stop: the attempt has ended.
    End(Outcome),
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Chosen(Certificate),
    /// Another proposer's proposal was chosen: some members had accepted it already, and this proposer finished it. The
    /// caller must send the proposal and its certificate to all nodes.
    AnotherWasChosen {
        proposal: Proposal,
        certificate: Certificate,
    },
    /// A member knows that this decree, or a later one, is settled. The member keeps the proof with its layouts.
    Settled(Settled),
    /// A member knows another layout under the parent's number. The node must raise an alarm.
    OtherParent(NodeId, Settled),
    /// The caller gave up before a proposal was chosen.
    NoQuorum {
        /// How many members have replied at all.
        answered: usize,
        /// How many members must reply.
        needed: usize,
        /// Whether this proposer's own proposal may still be chosen later. If some member was asked to accept it, the
        /// next proposer may find it there and finish it.
        may_come: bool,
    },
}

impl Proposer {
    /// Begins an attempt to have `own` chosen as the layout after `parent`, whose members are `members`. `attempt` is
    /// 64 random bits, new for every proposer. Returns `None` if no number follows the parent's.
    pub fn new(
        parent: Settled,
        members: &[NodeId],
        own: Proposal,
        node: NodeId,
        attempt: u64,
    ) -> Option<Proposer> {
        let decree = parent.decree.next()?;
        let distinct: BTreeSet<NodeId> = members.iter().copied().collect();
        Some(Proposer {
            parent,
            decree,
            members: distinct.into_iter().collect(),
            own,
            ballot: Ballot { round: 1, node, attempt },
            phase: Phase::Preparing { promised: BTreeSet::new(), best: None },
            replied: BTreeSet::new(),
            outbid_by: BTreeSet::new(),
            highest: 1,
            asked_for_own: false,
            found_open: false,
        })
    }

    pub fn decree(&self) -> Decree {
        self.decree
    }

    /// Returns the proposal that this proposer wants chosen.
    pub fn own(&self) -> &Proposal {
        &self.own
    }

    /// Returns the hash of the layout that the decree follows.
    pub fn parent(&self) -> LayoutHash {
        self.parent.hash
    }

    /// Whether a majority has promised without having accepted anything. If so, nothing had been chosen when this proposer began.
    pub fn found_open(&self) -> bool {
        self.found_open
    }

    /// Returns the current request, and the members that have not replied to it.
    pub fn requests(&self) -> (Vec<NodeId>, Request) {
        let (decree, parent, ballot) = (self.decree, self.parent.hash, self.ballot);
        let (replied, request) = match &self.phase {
            Phase::Preparing { promised, .. } => (promised, Request::Prepare { decree, parent, ballot }),
            Phase::Accepting { accepted, proposal } => {
                (accepted, Request::Accept { decree, parent, ballot, proposal: proposal.clone() })
            }
        };
        let silent = |node: &&NodeId| !replied.contains(node) && !self.outbid_by.contains(node);
        (self.members.iter().filter(silent).copied().collect(), request)
    }

    /// Handles a member's reply, and returns what to do next. Late or duplicate replies, and those from non-members, change nothing.
    pub fn handle_reply(&mut self, from: NodeId, reply: Reply) -> Step {
        if reply.decree != self.decree || self.members.binary_search(&from).is_err() {
            return Step::Wait;
        }
        self.replied.insert(from);
        match reply.vote {
            Vote::Settled(settled) => Step::End(Outcome::Settled(settled)),
            Vote::OtherParent(settled) => Step::End(Outcome::OtherParent(from, settled)),
            _ if reply.ballot != self.ballot => Step::Wait,
            Vote::Behind(settled) => Step::SendLayouts(from, settled),
            Vote::Outbid(higher) => self.outbid(from, higher),
            Vote::Promise(accepted) => self.promised(from, accepted),
            Vote::Accepted => self.accepted(from),
        }
    }

    fn promised(&mut self, from: NodeId, accepted: Option<Accepted>) -> Step {
        let quorum = self.quorum();
        let Phase::Preparing { promised, best } = &mut self.phase else { return Step::Wait };
        promised.insert(from);
        if let Some(one) = accepted
            && best.as_ref().is_none_or(|best| one.ballot > best.ballot)
        {
            *best = Some(one);
        }
        if promised.len() < quorum {
            return Step::Wait;
        }
        self.found_open |= best.is_none();
        let proposal = best.take().map_or_else(|| self.own.clone(), |accepted| accepted.proposal);
        self.asked_for_own |= proposal.hash == self.own.hash;
        self.outbid_by.clear();
        self.phase = Phase::Accepting { proposal, accepted: BTreeSet::new() };
        Step::Send
    }

    fn accepted(&mut self, from: NodeId) -> Step {
        let quorum = self.quorum();
        let Phase::Accepting { proposal, accepted } = &mut self.phase else { return Step::Wait };
        accepted.insert(from);
        if accepted.len() < quorum {
            return Step::Wait;
        }
        let certificate = Certificate {
            decree: self.decree,
            parent: self.parent.hash,
            hash: proposal.hash,
            ballot: self.ballot,
            accepted_by: accepted.iter().copied().collect(),
        };
        if proposal.hash == self.own.hash {
            return Step::End(Outcome::Chosen(certificate));
        }
        Step::End(Outcome::AnotherWasChosen { proposal: proposal.clone(), certificate })
    }

    fn outbid(&mut self, from: NodeId, higher: Ballot) -> Step {
        self.highest = self.highest.max(higher.round);
        self.outbid_by.insert(from);
        let replied = match &self.phase {
            Phase::Preparing { promised, .. } => promised,
            Phase::Accepting { accepted, .. } => accepted,
        };
        let lost = self.outbid_by.difference(replied).count();
        if self.members.len() - lost < self.quorum() { Step::BackOff } else { Step::Wait }
    }

    /// Begins a new round, with a ballot above all that this proposer has seen. The caller then sends what [`Proposer::requests`] returns.
    /// Returns `false`, and begins nothing, if the round numbers are exhausted.
    pub fn retry(&mut self) -> bool {
        let round = self.highest.max(self.ballot.round) + 1;
        if round > ROUND_MAX {
            return false;
        }
        self.ballot.round = round;
        self.outbid_by.clear();
        self.phase = Phase::Preparing { promised: BTreeSet::new(), best: None };
        true
    }

    /// Returns the outcome of an attempt that the caller abandons.
    pub fn give_up(&self) -> Outcome {
        Outcome::NoQuorum {
            answered: self.replied.len(),
            needed: majority(self.members.len()),
            may_come: self.asked_for_own,
        }
    }

    fn quorum(&self) -> usize {
        majority(self.members.len())
    }
}
