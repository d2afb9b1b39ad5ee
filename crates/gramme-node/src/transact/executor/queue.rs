//! An executor's queues of runs. Each queue prepares one round at a time, and its next round takes the runs that arrived meanwhile.

use super::coalesce;
use super::round::Round;
use super::state::{ClaimState, Job, QueueName};
use crate::env::Mono;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::next::Next;
use crate::transact::send::send;
use gramme_commands::round::Program;
use gramme_core::bucket::Level;
use gramme_core::limits::{ROUND_INPUT_BYTES, ROUND_RUNS_MAX};
use gramme_core::locks::Address;
use gramme_core::{Key, Outcome};
use gramme_wire::transact::{DoorCopy, End, FirstAttempt, Ran, Run, Transact};
use gramme_wire::{Failure, Reason};
use std::collections::VecDeque;
use std::collections::btree_map::Entry;
use std::sync::Arc;

pub(in crate::transact) fn enqueue(
    node: &Transactor,
    door: Address,
    id: u64,
    queue: Option<Key>,
    run: Arc<Run>,
    (door_copy, first_attempt): (DoorCopy, FirstAttempt),
    deadline: Mono,
) {
    let ticket = node.locks.next_number();
    let reply = |result| _ = send(node, door, Transact::Ran { id, ticket, result });
    // Runs from this node's own clients are accepted even during shutdown.
    if let Some(reason) = node.admit().err().filter(|_| door.node != node.id()) {
        return reply(Err(Box::new(Failure::not_applied(reason))));
    }
    let name = (queue, run.r.map(Level::to_byte), run.w.map(Level::to_byte));
    let program = Program::parse(run, &mut node.executor.scripts.borrow_mut());
    let Some(program) = program else { return reply(Ok(Ran::new(Vec::new(), End::NeedsScripts))) };
    // A door resends a run that waits long. It would deny the second copy's claim, and so abort the whole proposal.
    if door.node != node.id() && !node.executor.remote_jobs.borrow_mut().insert((door, id)) {
        return;
    }
    node.enter();
    let job = Job {
        door,
        id,
        ticket,
        program,
        door_copy,
        first_attempt,
        arrived: node.env.now(),
        deadline,
        claim: ClaimState::None,
        taken: None,
    };
    let mut queues = node.executor.queues.borrow_mut();
    match queues.entry(name) {
        Entry::Occupied(mut waiting) => waiting.get_mut().push_back(job),
        Entry::Vacant(empty) => {
            let waiting = VecDeque::from([job]);
            schedule(node, empty.key().clone(), &waiting);
            empty.insert(waiting);
        }
    }
}

fn schedule(node: &Transactor, name: QueueName, waiting: &VecDeque<Job>) {
    match coalesce::classify(node, &name, waiting) {
        Some(class) => coalesce::add(node, class, name),
        None => start_round(node, name),
    }
}

/// Starts a round in a new task. Runs that arrive before the task is first polled join the round.
fn start_round(node: &Transactor, name: QueueName) {
    node.spawn("round", async move |node| {
        let jobs = take_jobs(&node, &name);
        Round::new(&node, jobs, vec![name], node.next_stamp()).run().await;
    });
}

fn take_jobs(node: &Transactor, name: &QueueName) -> Vec<Job> {
    let mut queues = node.executor.queues.borrow_mut();
    let waiting = queues.get_mut(name).expect("a queue stays until its round leaves it");
    let mut bytes = 0;
    let fits = |job: &&Job| {
        let is_below_limit = bytes < ROUND_INPUT_BYTES;
        let (words, length) = job.program.run().size();
        bytes += words * WORD_BYTES + length;
        is_below_limit
    };
    let count = waiting.iter().take(ROUND_RUNS_MAX).take_while(fits).count();
    waiting.drain(..count).collect()
}

/// Takes a queue's job for a coalesced round. If more have arrived, they are a batch already, and get a round of their own.
pub(super) fn take_only_job(node: &Transactor, name: &QueueName) -> Option<Job> {
    let mut queues = node.executor.queues.borrow_mut();
    let waiting = queues.get_mut(name).expect("a queue stays until its round leaves it");
    if waiting.len() == 1 {
        return waiting.pop_front();
    }
    start_round(node, name.clone());
    None
}

/// Lets the next round of a queue begin.
pub(in crate::transact) fn leave(node: &Transactor, name: QueueName) {
    match node.executor.queues.borrow_mut().entry(name) {
        Entry::Occupied(waiting) if waiting.get().is_empty() => _ = waiting.remove(),
        Entry::Occupied(waiting) => schedule(node, waiting.key().clone(), waiting.get()),
        Entry::Vacant(_) => {}
    }
}

/// Ends a job, and sends its result to the door.
pub(super) fn finish_job(node: &Transactor, job: Job, result: Result<Ran, Next>) {
    let Job { door, id, ticket, claim, .. } = job;
    node.executor.remote_jobs.borrow_mut().remove(&(door, id));
    let outcome = match &result {
        Ok(_) if claim != ClaimState::None => Outcome::MaybeApplied,
        Ok(_) => Outcome::NotApplied,
        Err(next) => next.outcome(),
    };
    let result = result.map_err(Next::into_wire);
    if !send(node, door, Transact::Ran { id, ticket, result }) {
        // A shorter message may still fit in the send queue.
        let failure = Failure { outcome, ..Failure::not_applied(Reason::Overloaded) };
        send(node, door, Transact::Ran { id, ticket, result: Err(Box::new(failure)) });
    }
    node.leave();
}

/// Fails a job that has changed nothing.
pub(in crate::transact) fn refuse(node: &Transactor, job: Job, reason: Reason) {
    finish_job(node, job, Err(Failure::not_applied(reason).into()));
}

/// Has the door resend a job that has changed nothing.
pub(super) fn hand_back(node: &Transactor, job: Job) {
    finish_job(node, job, Err(Next::Retry(Outcome::NotApplied)));
}

/// The bytes that each word of a command counts toward a round's input limit, in addition to its length.
const WORD_BYTES: usize = 256;
