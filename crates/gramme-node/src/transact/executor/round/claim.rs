//! Obtains the doors' claims on the runs that write. Most remote doors get a [proposal](super::propose) instead. The other claims are
//! requested in parallel with the locks, so they add no latency.

use super::propose::takes_proposal;
use super::{Abort, Round};
use crate::transact::executor::queue;
use crate::transact::executor::state::{ClaimState, Job};
use crate::transact::send::send;
use gramme_commands::round::{Executed, Outcome};
use gramme_core::locks::Address;
use gramme_wire::transact::{Claim, Transact};
use std::collections::BTreeMap;

impl Round {
    /// Requests the claims that are needed regardless of the keys' values. A blocking command needs one only if it pops something.
    pub(super) fn request_claims(&mut self) {
        let node = self.node.clone();
        self.claim(|job| {
            job.claim == ClaimState::None
                && job.program.writes()
                && !job.program.run().is_blocking
                && !takes_proposal(&node, job)
        });
    }

    /// Checks that the doors still want these results, and that they guard the elements that blocking commands pop. Returns `false` if a
    /// job has left the round, in which case the others must rerun.
    pub(super) async fn confirm_claims(&mut self, executed: &Executed) -> Result<bool, Abort> {
        // If this node was frozen, a door may have given up since it granted its claim.
        self.node.beat();
        let valid = ClaimState::Granted(self.node.locks.thaws.get());
        // Under overload, its client may have left while the round waited for its locks.
        let may_have_left = self.node.drops_departed();
        for (job, outcome) in self.jobs.iter_mut().zip(&executed.outcomes) {
            let Outcome::Finished(finished) = outcome else { continue };
            let is_needed = !finished.writers.is_empty() || job.taken.is_some();
            let is_deferred = !self.attempt.skips_proposal && takes_proposal(&self.node, job);
            if is_needed
                && !is_deferred
                && (job.claim != valid || may_have_left || job.taken != finished.taken)
            {
                (job.claim, job.taken) = (ClaimState::Due, finished.taken.clone());
            }
        }
        self.claim(|job| job.claim == ClaimState::Due);
        let jobs = self.jobs.len();
        self.await_claims().await?;
        Ok(self.jobs.len() == jobs)
    }

    fn claim(&mut self, is_wanted: impl Fn(&Job) -> bool) {
        let (now, mut by_door) = (self.node.env.now(), BTreeMap::<Address, Vec<Claim>>::new());
        for job in self.jobs.iter_mut().filter(|job| is_wanted(job)) {
            job.claim = ClaimState::Asked(now);
            by_door.entry(job.door).or_default().push(Claim {
                id: job.id,
                ticket: job.ticket,
                taken: job.taken.clone(),
            });
        }
        for (door, claims) in by_door {
            send(&self.node, door, Transact::Claim { round: self.owner.round, claims });
        }
    }

    pub(super) fn handle_claims(&mut self, tickets: &[(u64, bool)]) {
        let granted = ClaimState::Granted(self.node.locks.thaws.get());
        for job in self.jobs.iter_mut().filter(|job| matches!(job.claim, ClaimState::Asked(_))) {
            if let Some((_, is_granted)) = tickets.iter().find(|(ticket, _)| *ticket == job.ticket) {
                job.claim = if *is_granted { granted } else { ClaimState::Denied };
            }
        }
    }

    /// Waits for the doors' replies. Drops the jobs whose claims are denied, or whose doors are silent.
    pub(super) async fn await_claims(&mut self) -> Result<(), Abort> {
        self.drain_mailbox().await?;
        loop {
            let (node, now) = (&self.node, self.node.env.now());
            let is_lost = |job: &mut Job| match job.claim {
                ClaimState::Asked(at) => {
                    job.door.node != node.id()
                        && (now.since(at) >= node.timeouts().claim() || !node.reaches(job.door.node))
                }
                claim => claim == ClaimState::Denied,
            };
            self.jobs.extract_if(.., is_lost).for_each(|job| queue::hand_back(node, job));
            if self.jobs.is_empty() {
                return Err(Abort::Retry);
            }
            if !self.jobs.iter().any(|job| matches!(job.claim, ClaimState::Asked(_))) {
                return Ok(());
            }
            let mail = self.mailbox.next().await;
            self.handle(mail).await?;
        }
    }
}

/// Makes jobs that move to another round request their claims again, because pending replies go to the old round.
pub(super) fn forget_requests(jobs: &mut [Job]) {
    jobs.iter_mut()
        .filter(|job| matches!(job.claim, ClaimState::Asked(_)))
        .for_each(|job| job.claim = ClaimState::None);
}
