//! Gives a member its vote back after it has lost its acceptor's state (`docs/protocol/membership.md#lost-votes`). There are two ways:
//!
//! - If all members answer, it rebuilds the state from theirs. That needs no majority of voters, and changes no layout.
//! - Otherwise it has the voters commit a layout without changes, which settles the last decree on which it may have voted.
//!
//! Invariant: only [`recover_loop`] ends an abstention, so the member casts no vote while either of them is under way.

use super::{commit, stage, votes};
use crate::data_state::DataState;
use crate::peers::{PeerOutcome, Step, refused};
use crate::ring::Membership;
use gramme_core::NodeId;
use gramme_core::limits::{COMMIT_RETRY_MS, GOSSIP_MS};
use gramme_core::paxos::Acceptor;
use gramme_wire::{Message, PeerReply, PeerRequest, Reason};
use std::time::Duration;

/// Runs on shard 0.
pub(crate) async fn recover_loop(node: Membership) {
    let change = &node.ring_change;
    let needs_recovery = || change.acceptor.borrow().is_none() || change.is_provisional.get();
    loop {
        // The first pause lets gossip bring the newest layout to an empty directory.
        pause(&node).await;
        let mut failures = 0;
        while needs_recovery() {
            pause(&node).await;
            if stage::may_change(&node).is_ok() {
                recover(&node, failures).await;
                failures += 1;
            }
        }
    }
}

async fn pause(node: &Membership) {
    node.env.sleep_until(node.env.now() + Duration::from_millis(GOSSIP_MS)).await;
}

/// Makes one attempt to regain the vote.
async fn recover(node: &Membership, failures: u64) {
    let change = &node.ring_change;
    if change.acceptor.borrow().is_none()
        && let Some(acceptor) = rebuild(node, failures).await
    {
        // The proposal may have been chosen, and its members may have gone on to later decrees with this member's lost votes.
        let is_provisional = acceptor.has_accepted();
        votes::resume(node, acceptor, is_provisional);
    }
    if change.is_provisional.get() {
        // This settles the accepted proposal. The next attempt then starts from that layout.
        commit_if_quorate(node).await;
    } else if change.acceptor.borrow().is_none()
        && failures >= FAILURES_BEFORE_COMMIT
        // Otherwise the nodes cannot move to the new layout at once, and while they move, requests cannot take the fast path.
        && node.directory.get() == DataState::Complete
        && commit_if_quorate(node).await
    {
        let settled = node.chain.borrow().settled();
        votes::resume(node, Acceptor::new(settled), false);
    }
}

/// Returns an acceptor that has promised and accepted everything that any member has, if all of them answer.
async fn rebuild(node: &Membership, failures: u64) -> Option<Acceptor> {
    let mut others = votes::member_ids(&stage::head(node).1);
    others.retain(|&id| id != node.id());
    if !others.iter().all(|&id| node.reaches(id)) {
        return None;
    }
    let rebuilt = merge_twice(node, &others).await;
    if rebuilt.is_none() {
        // Each question restarts the round of a running commit, so a member that keeps failing must not ask too often.
        for _ in 0..failures.min(FAILURES_BEFORE_COMMIT) {
            pause(node).await;
        }
    }
    rebuilt
}

async fn merge_twice(node: &Membership, others: &[NodeId]) -> Option<Acceptor> {
    // After the first pass, no proposer counts a reply from the lost acceptor any more. So the second sees all that those have led to.
    let first = merge_states(node, others).await?;
    let second = merge_states(node, others).await?;
    let settled = node.chain.borrow().settled();
    (first.settled() == settled && second.settled() == settled).then_some(second)
}

/// Merges the acceptor states of all members. Returns `None` if one is missing, or is about another decree.
async fn merge_states(node: &Membership, others: &[NodeId]) -> Option<Acceptor> {
    let mut merged = own_state(node)?;
    let until = node.env.now() + Duration::from_millis(COMMIT_RETRY_MS);
    let mut gather = node.routes.fan_out(others, Message::NO_PARTITION, PeerRequest::Acceptor, until);
    for _ in others {
        match gather.next(until).await {
            Step::Outcome(_, PeerOutcome::Replied(PeerReply::Acceptor(theirs))) => {
                merged = merged.merge(*theirs)?;
            }
            _ => return None,
        }
    }
    Some(merged)
}

/// Answers a member that rebuilds its acceptor.
pub(crate) fn report(node: &Membership) -> PeerReply {
    let state = if node.options.shard == 0 { own_state(node) } else { None };
    state.map_or_else(|| refused(Reason::Unavailable), |state| PeerReply::Acceptor(Box::new(state)))
}

/// Returns the state of this member's acceptor, which is empty if it was lost, and makes its proposer discard the replies that it has.
/// Returns `None` while a layout that this node has committed is not in its chain yet.
fn own_state(node: &Membership) -> Option<Acceptor> {
    let change = &node.ring_change;
    change.must_restart_round.set(true);
    let settled = node.chain.borrow().settled();
    let state = change.acceptor.borrow().clone().unwrap_or_else(|| Acceptor::new(settled));
    (change.published.get() <= settled.decree).then_some(state)
}

/// Proposes a layout without changes, unless that would only keep an administrator's commit waiting. Returns whether this has settled a
/// decree that was still open.
async fn commit_if_quorate(node: &Membership) -> bool {
    votes::survey(node).await.has_majority() && commit::settle_open_decree(node).await
}

/// A member that only restarts is back within this many attempts, so it causes no layout.
const FAILURES_BEFORE_COMMIT: u64 = 4;
