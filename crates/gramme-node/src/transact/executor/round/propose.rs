//! Shows the remote doors a round's changes and replies when it requests their claims. So if the executor dies, a door has either granted
//! no claim and can resend its run, or has all that it needs to finish the commit.
//!
//! Invariant: once a proposal is out, its runs are executed again only after a voter has refused it. A transaction needs no voters:
//! only its executor can send its entries.

use super::Round;
use super::commit::Plan;
use crate::probe::Probe;
use crate::request::Health;
use crate::transact::Transactor;
use crate::transact::executor::queue;
use crate::transact::executor::state::{ClaimState, Job};
use crate::transact::failover::votes;
use crate::transact::mailbox::Mail;
use crate::transact::next::Next;
use crate::transact::send::send;
use gramme_commands::round::{Executed, Finished, Outcome};
use gramme_core::limits::PROPOSAL_BYTES_MAX;
use gramme_core::locks::Address;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Claim, Proposal, Ran, Transact, Vote, Voter};
use gramme_wire::{Failure, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) enum Decision {
    Commit,
    /// Some jobs have left the round, and the others must run again.
    Restart,
    /// The proposal was neither accepted nor withdrawn.
    InDoubt,
}

/// Whether a job's claim is requested with a proposal. A door on the executor's own node would not survive it. One that is lost
/// would leave the round in doubt, with its keys locked.
pub(super) fn takes_proposal(node: &Transactor, job: &Job) -> bool {
    let door = job.door.node;
    job.claim == ClaimState::None && door != node.id() && node.reaches(door)
}

/// Returns the result of a job that writes, and has no claim yet.
fn unclaimed<'e>(job: &Job, outcome: &'e Outcome) -> Option<&'e Finished> {
    let Outcome::Finished(finished) = outcome else { return None };
    (job.claim == ClaimState::None && !finished.writers.is_empty()).then_some(finished)
}

impl Round {
    /// Obtains the claims that are still missing.
    pub(super) async fn propose(&mut self, executed: &Executed, plan: &Plan) -> Decision {
        let mut results = self
            .jobs
            .iter()
            .zip(&executed.outcomes)
            .filter_map(|(job, outcome)| unclaimed(job, outcome))
            .peekable();
        if results.peek().is_none() {
            return Decision::Commit;
        }
        if !fits_proposal(plan, results) {
            self.attempt.skips_proposal = true;
            let is_claimed = Box::pin(self.confirm_claims(executed)).await.unwrap_or(false);
            return if is_claimed { Decision::Commit } else { Decision::Restart };
        }
        let doors = self.send_proposal(executed, plan);
        match self.await_doors(doors).await {
            Some(Vote::Commit) => return Decision::Commit,
            None if !self.withdraw().await => return Decision::InDoubt,
            Some(Vote::Abort) | None => {}
        }
        // Their doors resend them, so a ticket never appears in two proposals.
        for job in self.jobs.extract_if(.., |job| job.claim == ClaimState::Proposed) {
            queue::hand_back(&self.node, job);
        }
        Decision::Restart
    }

    /// Returns one ticket from each door.
    fn send_proposal(&mut self, executed: &Executed, plan: &Plan) -> Vec<u64> {
        let mut publishers = Vec::new();
        let mut by_door: BTreeMap<Address, Vec<(Claim, Ran)>> = BTreeMap::new();
        for (job, outcome) in self.jobs.iter_mut().zip(&executed.outcomes) {
            if let Some(Finished { result: Ok(ran), taken, has_published, .. }) = unclaimed(job, outcome) {
                job.claim = ClaimState::Proposed;
                publishers.extend(has_published.then_some(job.ticket));
                let claim = Claim { id: job.id, ticket: job.ticket, taken: taken.clone() };
                by_door.entry(job.door).or_default().push((claim, ran.clone()));
            }
        }
        let mut voters: Vec<Voter> =
            by_door.keys().map(|&address| Voter { address, is_door: true }).collect();
        let first = voters[0].address.node;
        if plan.transaction.is_some() {
            voters.clear();
        } else if voters.iter().all(|voter| voter.address.node == first) {
            voters.extend(witness(&self.node, first, plan.commit.changes[0].partition));
        }
        let (commit, unsynced_reads) = (plan.commit.clone(), plan.unsynced_reads.clone());
        let proposal = Arc::new(Proposal {
            commit,
            transaction: plan.transaction.clone(),
            voters,
            unsynced_reads,
            publishers,
        });
        self.attempt.proposal = plan.transaction.is_none().then(|| (proposal.clone(), self.node.env.now()));
        let tickets = by_door.values().map(|runs| runs[0].0.ticket).collect();
        for (door, runs) in by_door {
            send(&self.node, door, Transact::Propose { proposal: proposal.clone(), runs });
        }
        tickets
    }

    /// Waits for the replies that name these tickets. Returns `None` if a door is silent, or if this node was frozen meanwhile, since a
    /// door may then have given up.
    async fn await_doors(&mut self, mut awaited: Vec<u64>) -> Option<Vote> {
        let node = &self.node;
        let (began, thaws) = (node.env.now(), node.locks.thaws.get());
        while !awaited.is_empty() {
            match self.mailbox.next().await {
                Mail::Message(_, Transact::Claimed { tickets, .. })
                    if tickets.first().is_some_and(|(ticket, _)| awaited.contains(ticket)) =>
                {
                    if tickets.iter().any(|(_, is_granted)| !is_granted) {
                        return Some(Vote::Abort);
                    }
                    awaited.retain(|&ticket| ticket != tickets[0].0);
                }
                Mail::Message(from, Transact::Granted(_)) => _ = self.attempt.contacts.insert(from),
                Mail::Message(..) => {}
                Mail::Lost(_) => return None,
                Mail::Tick if node.env.now().since(began) >= node.timeouts().claim() => {
                    return None;
                }
                Mail::Tick => {}
            }
        }
        node.beat();
        (node.locks.thaws.get() == thaws).then_some(Vote::Commit)
    }

    /// Tries to keep the doors from finishing this attempt's proposal, if there is one. Returns whether none of them will.
    pub(super) async fn withdraw(&self) -> bool {
        let Some((proposal, made_at)) = &self.attempt.proposal else { return true };
        self.node.env.probe(Probe::ProposalWithdrawn);
        Box::pin(votes::poll(&self.node, proposal, Vote::Abort, *made_at)).await == Some(Vote::Abort)
    }

    /// Ends a round whose doors may finish it. Its locks stay for them, until the primaries inquire.
    pub(super) fn leave_to_doors(mut self) {
        self.note_late_grants();
        self.attempt.contacts.clear();
        for job in std::mem::take(&mut self.jobs) {
            let next = match job.claim {
                ClaimState::None => Next::Retry(gramme_core::Outcome::NotApplied),
                ClaimState::Proposed => Next::Retry(gramme_core::Outcome::MaybeApplied),
                _ => Failure::maybe_applied(Reason::Unavailable).into(),
            };
            queue::finish_job(&self.node, job, Err(next));
        }
        self.end();
    }
}

/// Whether there are changes, and they are small enough to send to every door along with these results.
fn fits_proposal<'e>(plan: &Plan, results: impl Iterator<Item = &'e Finished>) -> bool {
    let reply_bytes = |finished: &Finished| {
        Some(finished.result.as_ref().ok()?.replies.iter().map(Reply::size).sum::<usize>())
    };
    let (changes, reads) = (&plan.commit.changes, &plan.unsynced_reads);
    let change_bytes = changes.iter().map(|change| change.put.bytes()).sum::<usize>()
        + (changes.len() + reads.len()) * KEY_BYTES;
    let bytes = results.map(reply_bytes).sum::<Option<usize>>();
    !changes.is_empty() && bytes.is_some_and(|bytes| bytes + change_bytes <= PROPOSAL_BYTES_MAX)
}

/// Chooses a third node as a voter, so that the executor can withdraw a proposal whose only door has died.
fn witness(node: &Transactor, door: NodeId, partition: PartitionId) -> Option<Voter> {
    let live = node.live.borrow();
    let candidates = live.reads().homes(partition).iter().chain(live.members().iter()).copied();
    let mut eligible =
        candidates.filter(|&member| member != node.id() && member != door && node.reaches(member));
    let chosen =
        eligible.clone().find(|&member| node.health(member) == Health::Up).or_else(|| eligible.next())?;
    Some(Voter { address: Address { node: chosen, shard: 0 }, is_door: false })
}

/// What each key of a proposal counts beside its value.
const KEY_BYTES: usize = 128;
