//! Runs all recurring repair and cleanup: waits until a task is due, retries its steps with backoff, and keeps their results for
//! `gramme repair status`. The tasks end when the store breaks.

use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::request::TaskStatus;
use gramme_core::PartitionId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Clone, Copy)]
pub(crate) struct Task {
    name: &'static str,
    /// A failed step is repeated while the pauses add up to less than this.
    retry_for: Duration,
    /// The pause after a step that has been given up, or postponed.
    pause: Duration,
}

/// The result of a step.
pub(crate) enum Step {
    /// It went over all partitions, and failed for these.
    Round(Vec<(PartitionId, String)>),
    Partition(PartitionId, Result<(), String>),
    /// It needs something that is not there yet, such as a peer.
    Postponed,
    Idle,
}

impl Step {
    pub(crate) const DONE: Step = Step::Round(Vec::new());
}

/// How each task has fared, by its name.
pub(super) type Outcomes = RefCell<BTreeMap<&'static str, TaskOutcomes>>;

#[derive(Default)]
pub(super) struct TaskOutcomes {
    succeeded_at: Option<Mono>,
    /// The partitions for which the task has failed the last time, each with the error.
    errors: BTreeMap<PartitionId, String>,
}

impl Task {
    pub(crate) const fn new(name: &'static str) -> Task {
        Task { name, retry_for: Duration::ZERO, pause: Duration::ZERO }
    }

    pub(crate) const fn retrying_for(self, retry_for: Duration) -> Task {
        Task { retry_for, ..self }
    }

    pub(crate) const fn pausing(self, pause: Duration) -> Task {
        Task { pause, ..self }
    }

    /// Takes a step about every `interval_ms`.
    pub(crate) async fn every(self, node: &Healer, interval_ms: u64, mut step: impl AsyncFnMut() -> Step) {
        self.run(node, async || node.sleep_with_jitter(interval_ms).await, async |()| step().await).await;
    }

    /// Takes a step whenever `wait` has found work for it.
    pub(crate) async fn run<W: Clone>(
        self,
        node: &Healer,
        mut wait: impl AsyncFnMut() -> W,
        mut step: impl AsyncFnMut(W) -> Step,
    ) {
        while node.store.broken().is_none() {
            let (work, mut remaining, mut backoff) = (wait().await, self.retry_for, FIRST_BACKOFF);
            while !self.record(node, step(work.clone()).await) {
                let rest = remaining.checked_sub(backoff);
                let pause = if rest.is_some() { backoff } else { self.pause };
                if !pause.is_zero() {
                    node.env.sleep_until(node.env.now() + pause).await;
                }
                let Some(rest) = rest else { break };
                (remaining, backoff) = (rest, 2 * backoff);
            }
        }
    }

    /// Returns whether the step needs no other attempt.
    fn record(self, node: &Healer, step: Step) -> bool {
        let (mut all, now) = (node.outcomes.borrow_mut(), node.env.now());
        let outcomes = all.entry(self.name).or_default();
        let has_succeeded = match step {
            Step::Idle => return true,
            Step::Postponed => return false,
            Step::Round(errors) => {
                outcomes.errors = errors.into_iter().collect();
                outcomes.errors.is_empty()
            }
            Step::Partition(partition, Ok(())) => {
                outcomes.errors.remove(&partition);
                true
            }
            Step::Partition(partition, Err(error)) => {
                outcomes.errors.insert(partition, error);
                false
            }
        };
        match has_succeeded {
            true => outcomes.succeeded_at = Some(now),
            false => node.env.probe(Probe::TaskFailed),
        }
        has_succeeded
    }
}

/// Reports the tasks that have run. Errors count only for partitions that this shard still has.
pub(super) fn status(node: &Healer) -> Vec<TaskStatus> {
    let (now, all) = (node.env.now(), node.outcomes.borrow());
    let has = |partition: &PartitionId| {
        node.home(*partition).is_some() || node.former_homes.borrow().contains_key(partition)
    };
    let have_run =
        all.iter().filter(|(_, outcomes)| outcomes.succeeded_at.is_some() || !outcomes.errors.is_empty());
    let status = have_run.map(|(&name, outcomes)| {
        let current = outcomes.errors.iter().filter(|(partition, _)| has(partition));
        TaskStatus {
            name,
            succeeded_ms: outcomes.succeeded_at.map(|at| now.since(at).as_millis() as u64),
            errors: current.map(|(partition, error)| (*partition, error.clone())).collect(),
        }
    });
    status.collect()
}

const FIRST_BACKOFF: Duration = Duration::from_secs(2);
