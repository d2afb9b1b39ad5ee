//! Lets a door finish a proposal whose executor is lost, and reply to its clients with the results that came with the proposal.

use super::state::Submitted;
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::executor::committer::{Committer, Receipts, add_receipt, is_past_horizon};
use crate::transact::failover::votes;
use crate::transact::ledger::Resolver;
use crate::transact::mailbox::Mailbox;
use crate::transact::next::Next;
use gramme_core::Outcome;
use gramme_core::locks::Owner;
use gramme_wire::transact::{Proposal, Vote};
use gramme_wire::{Failure, Reason};

/// Starts to finish the proposal of a run, unless that has begun. Returns whether the run has a proposal.
pub(in crate::transact) fn start(node: &Transactor, run: &Submitted) -> bool {
    let Some(accepted) = &run.accepted else { return false };
    let (proposal, made_after) = (accepted.proposal.clone(), run.arrival.at);
    let owner = proposal.commit.owner;
    if mailbox_number(node, owner).is_none() {
        node.barrier.note_failover();
        let (number, mailbox) = node.open_mailbox();
        node.door.finishing.borrow_mut().insert(owner, number);
        node.spawn("finish a proposal", async move |node| {
            let _in_flight = node.track_in_flight();
            let result = finish(&node, &proposal, made_after, (number, &mailbox)).await;
            node.door.finishing.borrow_mut().remove(&owner);
            node.mailboxes.borrow_mut().remove(&number);
            conclude_runs(&node, owner, &result);
        });
    }
    true
}

/// Returns where the replies to a commit go, if this shard is finishing it.
pub(in crate::transact) fn mailbox_number(node: &Transactor, owner: Owner) -> Option<u64> {
    node.door.finishing.borrow().get(&owner).copied()
}

async fn finish(
    node: &Transactor,
    proposal: &Proposal,
    made_after: Mono,
    (number, mailbox): (u64, &Mailbox),
) -> Result<Receipts, Box<Failure>> {
    let (env, commit) = (&node.env, &proposal.commit);
    let aborted = || Err(Next::Retry(Outcome::NotApplied).into_wire());
    if let Some(transaction) = &proposal.transaction {
        let outcome = Resolver::new(node, transaction.clone(), number).run(mailbox).await;
        let result = outcome.into_receipts(node, &commit.changes);
        return result.inspect(|_| env.probe(Probe::ProposalFinished)).unwrap_or_else(aborted);
    }
    if votes::poll(node, proposal, Vote::Commit, made_after).await.ok_or_else(in_doubt)? == Vote::Abort {
        return aborted();
    }
    if is_past_horizon(node, commit) {
        return Err(in_doubt());
    }
    env.probe(Probe::ProposalFinished);
    let mut committer = Committer::resume(node, commit);
    committer.wait(mailbox).await;
    match committer.finish(&proposal.unsynced_reads).await {
        Ok(receipts) => Ok(receipts),
        Err(Next::Fail(failure)) => Err(failure),
        Err(Next::Retry(_)) => Err(in_doubt()),
    }
}

fn conclude_runs(node: &Transactor, owner: Owner, result: &Result<Receipts, Box<Failure>>) {
    for run in node.door.submitted.borrow_mut().values_mut() {
        let Some(mut accepted) = run.accepted.take_if(|accepted| accepted.proposal.commit.owner == owner)
        else {
            continue;
        };
        // Messages are published at most once, and the executor may or may not have done so.
        if result.is_ok()
            && run.claim.is_some_and(|(_, ticket)| accepted.proposal.publishers.contains(&ticket))
        {
            run.conclude(Err(in_doubt()));
            continue;
        }
        result.iter().flatten().for_each(|stored| add_receipt(node, &mut accepted.ran, stored));
        run.conclude(result.as_ref().map(|_| accepted.ran).map_err(Clone::clone));
    }
}

fn in_doubt() -> Box<Failure> {
    Box::new(Failure::maybe_applied(Reason::Unavailable))
}
