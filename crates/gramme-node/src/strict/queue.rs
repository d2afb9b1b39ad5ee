//! The submissions that wait at a leader for its next round.

use crate::env::Mono;
use crate::signal::Signal;
use gramme_commands::round::Program;
use gramme_core::limits::{IN_FLIGHT_MAX, ROUND_INPUT_BYTES, ROUND_RUNS_MAX};
use gramme_wire::strict::{Served, Submission, Ticket};
use std::cell::RefCell;
use std::collections::VecDeque;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Queue {
    jobs: RefCell<VecDeque<Job>>,
    pub(super) changed: Signal,
}

/// Dropping a job tells its door to try again, perhaps elsewhere.
pub(super) struct Job {
    /// `None` opens a session.
    pub(super) program: Option<Program>,
    pub(super) ticket: Option<Ticket>,
    pub(super) placement: Placement,
    /// How often the job's round has waited for a repair of damaged records.
    pub(super) repairs: u8,
    deadline: Mono,
    pub(super) reply: oneshot::Sender<Served>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Shared,
    /// In a round of its own, because a shared round was too large.
    Alone,
    /// In a round of its own, on a thread.
    Thread,
}

impl Queue {
    /// Returns `None` if the queue is full, or a run that may write has no ticket.
    pub(super) fn push(
        &self,
        submission: Submission,
        now: Mono,
        deadline: Mono,
    ) -> Option<oneshot::Receiver<Served>> {
        let (program, ticket) = match submission {
            Submission::OpenSession => (None, None),
            Submission::Read(run) => {
                (Some(Some(Program::new(run)).filter(|program| !program.writes())?), None)
            }
            Submission::Write(ticket, run) => (Some(Program::new(run)), Some(ticket)),
        };
        let mut jobs = self.jobs.borrow_mut();
        while jobs.pop_front_if(|job| job.is_abandoned(now)).is_some() {}
        if jobs.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let (reply, replied) = oneshot::channel();
        jobs.push_back(Job { program, ticket, placement: Placement::Shared, repairs: 0, deadline, reply });
        self.changed.notify();
        Some(replied)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.jobs.borrow().is_empty()
    }

    pub(super) fn clear(&self) {
        self.jobs.take();
    }

    /// Takes the jobs of one round.
    pub(super) fn take(&self, now: Mono) -> Vec<Job> {
        let (mut jobs, mut taken, mut bytes) = (self.jobs.borrow_mut(), Vec::<Job>::new(), 0);
        let is_shared = |job: &Job| job.placement == Placement::Shared;
        while taken.len() < ROUND_RUNS_MAX
            && bytes < ROUND_INPUT_BYTES
            && let Some(job) =
                jobs.pop_front_if(|job| taken.first().is_none_or(|first| is_shared(first) && is_shared(job)))
        {
            if !job.is_abandoned(now) {
                bytes += job.program.as_ref().map_or(0, |program| program.run().size().1);
                taken.push(job);
            }
        }
        taken
    }

    /// Puts jobs back at the front.
    pub(super) fn requeue(&self, unfinished: impl DoubleEndedIterator<Item = Job>) {
        let mut jobs = self.jobs.borrow_mut();
        unfinished.rev().for_each(|job| jobs.push_front(job));
    }
}

impl Job {
    fn is_abandoned(&self, now: Mono) -> bool {
        now >= self.deadline || self.reply.is_closed()
    }
}
