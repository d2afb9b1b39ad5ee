//! Decides the fate of a proposal whose executor and doors have lost each other (`docs/rounds.md#exactly-once`).
//!
//! A door may finish a proposal if all voters consent. Its runs may be executed again if one voter refuses. Votes never change, so only one
//! of the two can happen. The voters are on at least two nodes besides the executor's, so no single failure blocks the decision.

pub(in crate::transact) mod state;

use crate::env::Mono;
use crate::transact::Transactor;
use crate::transact::mailbox::Mail;
use crate::transact::send::send;
use gramme_core::locks::{Address, Owner};
use gramme_wire::transact::{Proposal, Transact, Vote, Voter};
use std::time::Duration;

/// Asks the voters for `wanted`, and returns their decision; `None` if there is none in time. The proposal was made after `made_after`.
pub(in crate::transact) async fn poll(
    node: &Transactor,
    proposal: &Proposal,
    wanted: Vote,
    made_after: Mono,
) -> Option<Vote> {
    let (env, owner, mut awaited) = (&node.env, proposal.commit.owner, proposal.voters.clone());
    let ((poll, mailbox), began) = (node.open_mailbox(), env.now());
    let mut ask_at = began;
    let decision = loop {
        if env.now() >= ask_at {
            ask_at = env.now() + RESEND_AFTER;
            for &Voter { address, is_door } in &awaited {
                node.probe(address.node);
                send(node, address, Transact::Poll { poll, owner, wanted, is_door });
            }
        }
        if let Mail::Message(from, Transact::Voted { vote, memory_ms, .. }) = mailbox.next().await
            // A voter that has restarted may have voted differently before.
            && Duration::from_millis(memory_ms) > env.now().since(made_after)
        {
            awaited.retain(|voter| voter.address != from);
            if vote == Vote::Abort || awaited.is_empty() {
                break Some(vote);
            }
        }
        if env.now().since(began) >= node.timeouts().vote() || are_cut_off(node, &awaited) {
            break None;
        }
    };
    node.mailboxes.borrow_mut().remove(&poll);
    decision
}

/// Whether these voters are lost, and the majority goes on without them. If this node is the one that is cut off, waiting delays nobody else.
fn are_cut_off(node: &Transactor, voters: &[Voter]) -> bool {
    let (reached, lost): (Vec<_>, Vec<_>) = node.peers().partition(|&peer| node.reaches(peer));
    reached.len() >= lost.len() && voters.iter().all(|voter| lost.contains(&voter.address.node))
}

pub(in crate::transact) fn handle_poll(
    node: &Transactor,
    from: Address,
    poll: u64,
    owner: Owner,
    wanted: Vote,
    is_door: bool,
) {
    let (mut votes, now) = (node.failover.votes.borrow_mut(), node.env.now());
    let vote = votes.cast(owner, wanted, is_door, now);
    let memory_ms = now.since(votes.complete_since()).as_millis() as u64;
    drop(votes);
    send(node, from, Transact::Voted { poll, vote, memory_ms });
}

const RESEND_AFTER: Duration = Duration::from_millis(30);
