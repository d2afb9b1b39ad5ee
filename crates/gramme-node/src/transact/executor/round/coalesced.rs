//! Keeps the jobs of a [coalesced](crate::transact::executor::coalesce) round from sharing their troubles. The round gets one short attempt, after
//! which each job continues alone. If a commit fails, each job gets the result of its own key.

use super::{Round, claim};
use crate::probe::Probe;
use crate::transact::Transactor;
use crate::transact::executor::coalesce::key_of;
use crate::transact::executor::committer::{Receipts, ResultsByKey};
use crate::transact::executor::state::{Job, QueueName, Turn};
use crate::transact::next::Next;
use gramme_core::{Key, Outcome};
use gramme_wire::transact::DoorCopy;
use std::time::Duration;

impl Round {
    /// `jobs` has one job from each of `queues`, which are sorted.
    pub(in crate::transact) fn coalesced(
        node: &Transactor,
        jobs: Vec<Job>,
        queues: Vec<QueueName>,
        turn: Turn,
    ) -> Round {
        let is_coalesced = jobs.len() > 1;
        Round { turn: Some(turn), is_coalesced, ..Round::new(node, jobs, queues, node.next_stamp()) }
    }

    /// Returns the jobs that have waited in this key's queue.
    pub(super) fn jobs_queued_at(&self, key: &Key) -> &[Job] {
        match &self.queues[..] {
            _ if self.is_coalesced => match self.jobs.binary_search_by(|job| key_of(job).cmp(&Some(key))) {
                Ok(position) => &self.jobs[position..=position],
                Err(_) => &[],
            },
            [(Some(name), ..)] if name == key => &self.jobs,
            _ => &[],
        }
    }

    /// Whether some keys of a coalesced round have held up the others for too long. Under overload all locks take long, and separate rounds
    /// would add to the load.
    pub(super) fn is_held_up(&self) -> bool {
        let waited = self.node.env.now().since(self.began);
        self.is_coalesced
            && !self.attempt.requests.is_empty()
            && waited >= LOCK_WAIT_MAX + 2 * self.node.latency_under_overload()
    }

    /// Gives each job a round of its own, with the same age.
    pub(super) fn dissolve(mut self) {
        self.node.env.probe(Probe::RoundDissolved);
        claim::forget_requests(&mut self.jobs);
        for job in std::mem::take(&mut self.jobs) {
            let queue = self.queues.extract_if(.., |(name, ..)| name.as_ref() == key_of(&job)).collect();
            // Only a first attempt may rely on the door's copy.
            let jobs = vec![Job { door_copy: DoorCopy::UNKNOWN, ..job }];
            let round = Round::new(&self.node, jobs, queue, self.owner.age);
            self.node.env.spawn("round", Box::pin(round.run()) as crate::env::Task);
        }
        self.end();
    }

    /// Returns the result of a job's own change, in a commit that has failed for some key. A job without a change runs again.
    pub(super) fn own_result(&self, job: &Job, results: &mut ResultsByKey) -> Result<Receipts, Next> {
        match key_of(job).and_then(|key| results.remove_entry(key)) {
            Some((key, Ok(receipt))) => Ok(vec![(key, receipt)]),
            // The proposal cannot be withdrawn for one key, so the doors may still finish it.
            Some((_, Err(failure))) if self.attempt.proposal.is_some() => {
                Err(Next::Fail(failure).with_outcome(Outcome::MaybeApplied))
            }
            Some((_, Err(failure))) => Err(Next::Fail(failure)),
            None => Err(Next::Retry(Outcome::NotApplied)),
        }
    }
}

/// How long a coalesced round waits for its locks and values.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(20);
