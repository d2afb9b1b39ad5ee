//! The submissions that wait at a leader for its next round.

use super::convert::Step;
use super::pops::WITHDRAWAL;
use crate::env::Mono;
use crate::signal::Signal;
use gramme_commands::round::Program;
use gramme_commands::script::KillSwitch;
use gramme_core::Key;
use gramme_core::limits::{BULK_FROM, IN_FLIGHT_MAX, ROUND_INPUT_BYTES, ROUND_RUNS_MAX};
use gramme_wire::strict::{ReplicaId, Served, Submission, Ticket, Vote, Work};
use std::cell::RefCell;
use std::collections::VecDeque;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Queue {
    jobs: RefCell<VecDeque<Job>>,
    pub(super) changed: Signal,
    /// Since when a script has run on a thread, and the switch that kills it.
    pub(super) running_script: RefCell<Option<(Mono, KillSwitch)>>,
}

/// Dropping a job tells its door to try again, perhaps elsewhere.
pub(super) struct Job {
    pub(super) task: Task,
    pub(super) ticket: Option<Ticket>,
    /// The follower that has sent a read, and its vote at that time.
    pub(super) follower: Option<(ReplicaId, Vote)>,
    pub(super) placement: Placement,
    /// How often the job's round has waited for a repair of damaged records.
    pub(super) repairs: u8,
    /// Only a job with scripts gets one, when it moves to a thread.
    pub(super) kill_switch: Option<KillSwitch>,
    /// Whether it puts back what the pop with its ticket has taken.
    pub(super) is_put_back: bool,
    /// When it was queued; zero for the leader's own jobs.
    pub(super) arrived: Mono,
    pub(super) deadline: Mono,
    pub(super) reply: oneshot::Sender<Served>,
}

pub(super) enum Task {
    OpenSession,
    Run(Program),
    /// Any work but a run.
    Direct(Work),
    Convert(Box<Step>),
}

impl Task {
    /// Returns `None` if work that may write has no ticket.
    pub(super) fn from_submission(submission: Submission) -> Option<(Task, Option<Ticket>)> {
        let (work, ticket) = match submission {
            Submission::OpenSession => return Some((Task::OpenSession, None)),
            Submission::Read(work) | Submission::ReadWithVote(_, _, work) => (work, None),
            Submission::Write(ticket, work) => (work, Some(ticket)),
        };
        // No round replies to this.
        if matches!(work, Work::AwaitRegions { .. }) {
            return None;
        }
        let task = if let Work::Run(run) = work { Task::Run(Program::new(run)) } else { Task::Direct(work) };
        let writes = matches!(&task, Task::Run(program) if program.writes())
            || matches!(task, Task::Direct(Work::Put(_) | Work::Close));
        (ticket.is_some() || !writes).then_some((task, ticket))
    }

    /// The key of work that is about one key, and is not a run.
    pub(super) fn key(&self) -> Option<&Key> {
        match self {
            Task::Direct(Work::Get(key) | Work::Watch(key, _)) => Some(key),
            Task::Direct(Work::Put(put)) => Some(&put.key),
            _ => None,
        }
    }

    /// How much of a round's input the task takes up.
    fn bytes(&self) -> usize {
        match self {
            Task::Run(program) => program.run().size().1,
            Task::Direct(Work::Put(put)) => put.bytes(),
            Task::Direct(Work::List(_) | Work::Feed(_)) => ROUND_INPUT_BYTES / ROUND_PAGES_MAX,
            _ => 0,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Shared,
    /// In a round without Redis commands, because those have changed its key in a shared one.
    WithoutRuns,
    /// In a round of its own, because it changes the bucket's stage, or a shared round was too large.
    Alone,
    /// In a round of its own, on a thread.
    Thread,
}

impl Queue {
    /// Returns `None` if the queue is full.
    pub(super) fn push(
        &self,
        task: Task,
        ticket: Option<Ticket>,
        follower: Option<(ReplicaId, Vote)>,
        now: Mono,
        deadline: Mono,
    ) -> Option<oneshot::Receiver<Served>> {
        let placement = if matches!(task, Task::Convert(_) | Task::Direct(Work::Close)) {
            Placement::Alone
        } else if matches!(&task, Task::Run(program) if program.keys().nth(BULK_FROM).is_some()) {
            Placement::Thread
        } else {
            Placement::Shared
        };
        let mut jobs = self.jobs.borrow_mut();
        while jobs.pop_front_if(|job| job.is_abandoned(now)).is_some() {}
        if jobs.len() >= IN_FLIGHT_MAX {
            return None;
        }
        let (reply, replied) = oneshot::channel();
        jobs.push_back(Job { follower, placement, arrived: now, ..Job::new(task, ticket, deadline, reply) });
        self.changed.notify();
        Some(replied)
    }

    /// Returns for how many milliseconds a script has run, unless there is none or it was killed already. The next one counts too, since
    /// a killed script takes a moment to end.
    pub(super) fn script(&self, kill: bool, now: Mono) -> Option<u64> {
        let jobs = self.jobs.borrow();
        let waiting = jobs.iter().filter_map(|job| Some((now, job.kill_switch.clone()?)));
        let (since, switch) = self
            .running_script
            .borrow()
            .clone()
            .into_iter()
            .chain(waiting)
            .find(|(_, switch)| !switch.is_set())?;
        if kill {
            switch.set();
        }
        Some(now.since(since).as_millis() as u64)
    }

    pub(super) fn has_jobs_of(&self, session: u64) -> bool {
        self.jobs.borrow().iter().any(|job| job.ticket.is_some_and(|ticket| ticket.session == session))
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
        while taken.len() < ROUND_RUNS_MAX
            && bytes < ROUND_INPUT_BYTES
            && let Some(job) = jobs.pop_front_if(|job| taken.first().is_none_or(|first| job.may_join(first)))
        {
            if !job.is_abandoned(now) {
                bytes += job.task.bytes();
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
    fn new(task: Task, ticket: Option<Ticket>, deadline: Mono, reply: oneshot::Sender<Served>) -> Job {
        Job {
            task,
            ticket,
            follower: None,
            placement: Placement::Shared,
            repairs: 0,
            kill_switch: None,
            is_put_back: false,
            arrived: Mono::default(),
            deadline,
            reply,
        }
    }

    /// Returns the job with which a leader withdraws a pop itself. Nobody waits for it, so it is dropped if its round fails.
    pub(super) fn withdrawal(ticket: Ticket) -> Job {
        Job::new(Task::Direct(WITHDRAWAL), Some(ticket), Mono::default(), oneshot::channel().0)
    }

    /// Whether this job may share a round that begins with `first`.
    fn may_join(&self, first: &Job) -> bool {
        match (first.placement, self.placement) {
            (Placement::Shared, Placement::Shared) => true,
            (Placement::WithoutRuns, Placement::Shared | Placement::WithoutRuns) => {
                !matches!(self.task, Task::Run(_))
            }
            _ => false,
        }
    }

    fn is_abandoned(&self, now: Mono) -> bool {
        now >= self.deadline || self.reply.is_closed()
    }
}

/// The pages of listings in one round. Writes wait for them.
const ROUND_PAGES_MAX: usize = 8;
