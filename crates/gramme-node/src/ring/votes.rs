//! This member's Paxos acceptor, and the survey of which members can vote. All functions run on shard 0.
//!
//! Invariant: an acceptor makes its vote durable before it replies. A member that may have lost a vote abstains until
//! [`super::lost_votes`] gives it a new acceptor.

use super::stage;
use crate::data_state::DataState;
use crate::peers::{PeerOutcome, Step, refused};
use crate::probe::Probe;
use crate::request::{Health, Votes};
use crate::ring::Membership;
use crate::store::rows::{self, KIND_ACCEPTOR};
use gramme_core::limits::COMMIT_RETRY_MS;
use gramme_core::paxos::{Acceptor, Ballot, Decree, Request, Settled};
use gramme_core::{Layout, LayoutHash, NodeId};
use gramme_storage::EngineError;
use gramme_wire::{Message, PeerReply, PeerRequest, Reason};
use std::time::Duration;

/// Handles a Paxos request as an acceptor. Local and remote requests go to the same acceptor.
pub(crate) async fn vote(node: &Membership, request: &Request) -> PeerReply {
    if node.options.shard != 0 || !is_proposable(request) {
        return refused(Reason::Invalid("this layout cannot be committed".to_string()));
    }
    let decision = match &mut *node.ring_change.acceptor.borrow_mut() {
        Some(acceptor) if is_verified(node) => acceptor.handle(request),
        _ => return refused(Reason::Unavailable),
    };
    if *request == roll_call() {
        return PeerReply::Paxos(Box::new(decision.reply));
    }
    node.env.probe(Probe::Voted);
    let persisted = match decision.changed.then(|| save(node)) {
        Some(Err(cause)) => Err(cause),
        _ => node.store.wait_all().await,
    };
    match persisted {
        Ok(()) => PeerReply::Paxos(Box::new(decision.reply)),
        // The vote may or may not be on disk. It was not sent, so either state is valid after a restart.
        Err(cause) => {
            abstain(node);
            refused(crate::store::disk(cause))
        }
    }
}

/// A member that has not heard from all others may have lost its disk without knowing it yet, so it does not vote.
fn is_verified(node: &Membership) -> bool {
    node.directory.get() != DataState::Unverified
}

/// Whether the proposed bytes are the layout that the proposal names.
fn is_proposable(request: &Request) -> bool {
    let Request::Accept { decree, parent, proposal, .. } = request else { return true };
    Layout::decode(&proposal.bytes).is_ok_and(|layout| {
        layout.hash() == proposal.hash && layout.parent() == *parent && layout.version() == decree.version
    })
}

/// Discards the acceptor's state, because this member's disk may have lost a vote.
pub(crate) fn forget(node: &Membership) {
    abstain(node);
    // If the store refuses this, it cannot store votes either, so the member does not vote.
    let _ = save(node);
}

fn abstain(node: &Membership) {
    node.ring_change.acceptor.replace(None);
    node.ring_change.is_provisional.set(false);
}

/// Lets this member vote again. A provisional acceptor lasts only until its decree is settled, or the process ends.
pub(super) fn resume(node: &Membership, acceptor: Acceptor, is_provisional: bool) {
    let former = node.ring_change.acceptor.replace(Some(acceptor));
    assert!(former.is_none(), "a member casts no vote while it regains its acceptor");
    node.ring_change.is_provisional.set(is_provisional);
    if save(node).is_err() {
        abstain(node);
    }
}

/// Tells this member's acceptor which decree is settled.
pub(crate) fn learn(node: &Membership, settled: Settled) {
    let change = &node.ring_change;
    if change.is_provisional.get() {
        return forget(node);
    }
    // If there is a contradiction, the chain of layouts raises the alarm.
    let learned = change.acceptor.borrow_mut().as_mut().map(|acceptor| acceptor.settle(settled));
    if learned.is_some() {
        // If the disk loses this row, the chain of layouts still shows what is settled.
        let _ = save(node);
    }
}

fn save(node: &Membership) -> Result<(), EngineError> {
    let change = &node.ring_change;
    let state = match &*change.acceptor.borrow() {
        Some(acceptor) if !change.is_provisional.get() => acceptor.encode().into(),
        _ => FORGOT.into(),
    };
    node.store.append_raw([(rows::node_row(KIND_ACCEPTOR, &[]), state)]).map(drop)
}

/// Finds out which members of the last committed layout can vote.
pub(crate) async fn survey(node: &Membership) -> Votes {
    let members = member_ids(&stage::head(node).1);
    let mut votes = Votes { members: members.len(), voting: Vec::new(), abstaining: Vec::new() };
    if members.contains(&node.id()) {
        let may_vote = is_verified(node) && node.ring_change.acceptor.borrow().is_some();
        if may_vote { &mut votes.voting } else { &mut votes.abstaining }.push(node.id());
    }
    let is_asked = |&id: &NodeId| id != node.id() && node.health(id) != Health::Down;
    let others: Vec<NodeId> = members.into_iter().filter(is_asked).collect();
    let until = node.env.now() + Duration::from_millis(COMMIT_RETRY_MS);
    let body = PeerRequest::Paxos(Box::new(roll_call()));
    let mut gather = node.routes.fan_out(&others, Message::NO_PARTITION, body, until);
    while let Step::Outcome(from, outcome) = gather.next(until).await {
        match outcome {
            PeerOutcome::Replied(PeerReply::Paxos(_)) => votes.voting.push(from),
            outcome if is_abstention(&outcome) => votes.abstaining.push(from),
            _ => {}
        }
    }
    votes
}

/// Returns a request about a decree that was settled long ago. It changes no acceptor, and every release answers it if it can vote.
fn roll_call() -> Request {
    Request::Prepare { decree: Decree::default(), parent: LayoutHash::default(), ballot: Ballot::default() }
}

/// Whether a member has answered a Paxos request by saying that it cannot vote.
pub(super) fn is_abstention(outcome: &PeerOutcome) -> bool {
    let PeerOutcome::Replied(PeerReply::Refused { failure }) = outcome else { return false };
    matches!(failure.reason, Reason::Unavailable | Reason::Disk(_))
}

pub(super) fn member_ids(layout: &Layout) -> Vec<NodeId> {
    layout.members().iter().map(|member| member.id).collect()
}

/// Stored in place of an acceptor that has lost its votes. These bytes deliberately fail to decode.
const FORGOT: &[u8] = b"forgot";
