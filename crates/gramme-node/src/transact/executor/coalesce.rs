//! Coalesces runs on different keys into one round, so that they share its messages (`docs/rounds.md#coalesced-rounds`).
//!
//! A run qualifies if it is small, uses one key, and is alone in that key's queue. A round takes the runs of one [`RunClass`] that
//! the shard has at one wake-up. In a busy shard the rounds of a class also take turns, as in group commit, which makes them larger.

use super::queue;
use super::round::Round;
use super::state::{Coalescing, Job, QueueName, RunClass, Turn};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use gramme_core::Key;
use gramme_core::limits::ROUND_RUNS_MAX;
use std::collections::VecDeque;
use std::time::Duration;

/// Returns the class of a queue's runs, if they may join a coalesced round.
pub(super) fn classify(
    node: &Transactor,
    (key, r, w): &QueueName,
    waiting: &VecDeque<Job>,
) -> Option<RunClass> {
    let job = waiting.front().filter(|_| waiting.len() == 1)?;
    let (program, run) = (&job.program, job.program.run());
    let (words, bytes) = run.size();
    let qualifies = !(run.is_blocking || run.explain || program.may_use_any_key())
        && run.watched.is_empty()
        && words <= WORDS_MAX
        && bytes <= BYTES_MAX
        && key_of(job).is_some()
        && program.keys().all(|(used, _)| Some(used) == key.as_ref());
    qualifies.then(|| RunClass {
        writes: program.writes(),
        is_remote: job.door.node != node.id(),
        r: *r,
        w: *w,
    })
}

/// Returns the key of a job in a coalesced round.
pub(super) fn key_of(job: &Job) -> Option<&Key> {
    job.program.keys().next().map(|(key, _)| key)
}

/// Has a queue wait for the next round of its class.
pub(in crate::transact) fn add(node: &Transactor, class: RunClass, name: QueueName) {
    let mut classes = node.executor.coalescing.borrow_mut();
    let coalescing = classes.entry(class).or_default();
    coalescing.queues.push_back(name);
    if coalescing.turn.is_none() || may_overlap(node, coalescing) {
        start_round(node, class, coalescing);
    }
}

/// Lets the next round of a class begin.
pub(super) fn end_turn(node: &Transactor, turn: Turn) {
    let mut classes = node.executor.coalescing.borrow_mut();
    match classes.get_mut(&turn.class).filter(|coalescing| coalescing.turn == Some(turn)) {
        Some(coalescing) if coalescing.queues.is_empty() => _ = classes.remove(&turn.class),
        Some(coalescing) => start_round(node, turn.class, coalescing),
        None => {}
    }
}

/// Starts the rounds that have waited too long for their predecessors, for example because a door is silent.
pub(in crate::transact) fn start_overdue(node: &Transactor) {
    for (&class, coalescing) in node.executor.coalescing.borrow_mut().iter_mut() {
        if !coalescing.queues.is_empty() && may_overlap(node, coalescing) {
            start_round(node, class, coalescing);
        }
    }
}

/// Whether a class's next round may begin although the previous one has not ended.
fn may_overlap(node: &Transactor, coalescing: &Coalescing) -> bool {
    // The simulator charges no time for computation, so its shards are seldom busy.
    let is_forced = || node.options.mixes_paths && !node.env.random().is_multiple_of(4);
    let is_busy = || node.executor.remote_jobs.borrow().len() >= BUSY_FROM_JOBS || is_forced();
    coalescing.began.is_some_and(|began| node.env.now().since(began) >= TURN_MAX || !is_busy())
}

/// Starts a round in a new task. Runs that arrive before the task is first polled join the round.
fn start_round(node: &Transactor, class: RunClass, coalescing: &mut Coalescing) {
    let turn = Turn { class, number: node.locks.next_number() };
    (coalescing.turn, coalescing.began) = (Some(turn), None);
    node.spawn("round", async move |node| {
        let mut queues = take_queues(&node, class);
        let mut jobs = Vec::with_capacity(queues.len());
        queues.retain(|name| queue::take_only_job(&node, name).map(|job| jobs.push(job)).is_some());
        if jobs.len() > 1 {
            node.env.probe(Probe::RoundCoalesced);
        }
        Round::coalesced(&node, jobs, queues, turn).run().await;
    });
}

/// Returns the queues for the round that begins now, sorted by key.
fn take_queues(node: &Transactor, class: RunClass) -> Vec<QueueName> {
    let mut classes = node.executor.coalescing.borrow_mut();
    let coalescing = classes.get_mut(&class).expect("a class stays until its turn ends");
    coalescing.began = Some(node.env.now());
    let mut queues: Vec<QueueName> =
        coalescing.queues.drain(..coalescing.queues.len().min(ROUND_RUNS_MAX)).collect();
    queues.sort_unstable();
    queues
}

/// The size of the largest run that is coalesced.
const WORDS_MAX: usize = 64;
const BYTES_MAX: usize = 4 << 10;
/// After this time, a round no longer holds up the next one of its class.
const TURN_MAX: Duration = Duration::from_millis(5);
/// With fewer jobs of other nodes, waiting for more would only make each slower.
const BUSY_FROM_JOBS: usize = 12;
