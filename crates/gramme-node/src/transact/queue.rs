//! The queues of an executor. A queue has one round at a time before its commit, and the next round takes all that has come meanwhile.

use super::round::Round;
use super::send;
use crate::env::Mono;
use crate::shard::Node;
use crate::shard::state::{ClaimState, Job, QueueName};
use gramme_commands::round::Program;
use gramme_core::bucket::Level;
use gramme_core::limits::{ROUND_INPUT_BYTES, ROUND_RUNS_MAX};
use gramme_core::locks::Address;
use gramme_core::{Key, Outcome};
use gramme_wire::transact::{End, Ran, Run, Transact};
use gramme_wire::{Failure, Reason};
use std::collections::btree_map::Entry;
use std::sync::Arc;

pub(super) fn enqueue(
    node: &Node,
    door: Address,
    id: u64,
    queue: Option<Key>,
    run: Arc<Run>,
    deadline: Mono,
) {
    let ticket = node.0.rounds.next_number();
    let answer = |result| _ = send(node, door, Transact::Ran { id, ticket, result });
    // This node finishes the runs of its own clients, also while it stops.
    if let Some(reason) = node.admit().err().filter(|_| door.node != node.id()) {
        return answer(Err(Box::new(Failure::not_applied(reason))));
    }
    let name = (queue, run.r.map(Level::to_byte), run.w.map(Level::to_byte));
    let program = Program::parse(run, &mut node.0.rounds.scripts.borrow_mut());
    let Some(program) = program else { return answer(Ok(Ran::new(Vec::new(), End::NeedsScripts))) };
    node.enter();
    let job = Job { door, id, ticket, program, deadline, claim: ClaimState::None, taken: None };
    let mut queues = node.0.rounds.queues.borrow_mut();
    match queues.entry(name) {
        Entry::Occupied(mut waiting) => waiting.get_mut().push_back(job),
        Entry::Vacant(empty) => {
            start_round(node, empty.key().clone());
            empty.insert([job].into());
        }
    }
}

/// Starts a round on a task of its own. Runs that arrive before that task's turn join the round.
fn start_round(node: &Node, name: QueueName) {
    node.spawn("round", async move |node| {
        let jobs = take_jobs(&node, &name);
        Round::new(&node, jobs, Some(name), node.next_stamp()).run().await;
    });
}

fn take_jobs(node: &Node, name: &QueueName) -> Vec<Job> {
    let mut queues = node.0.rounds.queues.borrow_mut();
    let waiting = queues.get_mut(name).expect("a queue stays until its round leaves it");
    let mut bytes = 0;
    let fits = |job: &&Job| {
        let has_room = bytes < ROUND_INPUT_BYTES;
        let (words, length) = job.program.run().size();
        bytes += words * WORD_BYTES + length;
        has_room
    };
    let count = waiting.iter().take(ROUND_RUNS_MAX).take_while(fits).count();
    waiting.drain(..count).collect()
}

/// Lets the next round of a queue begin.
pub(super) fn leave(node: &Node, name: QueueName) {
    let mut queues = node.0.rounds.queues.borrow_mut();
    if queues.get(&name).is_some_and(|waiting| !waiting.is_empty()) {
        start_round(node, name);
    } else {
        queues.remove(&name);
    }
}

/// Ends a job with its result.
pub(super) fn answer(node: &Node, job: Job, result: Result<Ran, Box<Failure>>) {
    let Job { door, id, ticket, claim, .. } = job;
    let outcome = match &result {
        Ok(_) if claim != ClaimState::None => Outcome::MaybeApplied,
        Ok(_) => Outcome::NotApplied,
        Err(failure) => failure.outcome,
    };
    if !send(node, door, Transact::Ran { id, ticket, result }) {
        // There may be room for a shorter message.
        let failure = Failure { outcome, ..Failure::not_applied(Reason::Overloaded) };
        send(node, door, Transact::Ran { id, ticket, result: Err(Box::new(failure)) });
    }
    node.leave();
}

/// Ends a job that has changed nothing. With [`Reason::Locked`] its door sends it again.
pub(super) fn refuse(node: &Node, job: Job, reason: Reason) {
    answer(node, job, Err(Box::new(Failure::not_applied(reason))));
}

/// What a word counts for beside its bytes.
const WORD_BYTES: usize = 256;
