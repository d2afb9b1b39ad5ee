//! Ensures that the elements of a blocking pop reach their client or return to their collection (`docs/strict-design.md#blocking-pops`).
//!
//! The log has the elements, in the pop's stored result. A door confirms their delivery by letting its floor pass the pop. Until then it
//! can *withdraw* the pop, and so does the leader once the session is silent: one entry puts the elements back and replaces the result.
//!
//! Invariant: a pop is withdrawn at most once, and its door hands out the elements only while the leader still waits for it.

use super::Group;
use super::door::{Numbered, Options, Sender, Session};
use super::queue::{Job, Task};
use super::raft::Scoped;
use super::sessions::{Known, Sessions};
use crate::env::Mono;
use crate::probe::Probe;
use crate::signal::Signal;
use crate::strict::Strict;
use crate::transact::Delivery;
use gramme_commands::round::{Program, put_back_run};
use gramme_core::limits::{REQUEST_MS, ROUND_INPUT_BYTES, ROUND_RUNS_MAX};
use gramme_wire::resp::Reply;
use gramme_wire::strict::{Output, Served, Submission, Work, WorkResult};
use gramme_wire::transact::Taken;
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(super) fn taken_by(result: &WorkResult) -> Option<&Taken> {
    if let Ok(Output::Ran(_, taken)) = result { taken.as_ref() } else { None }
}

/// At the leader, turns the withdrawal of an undelivered pop into the command that puts its elements back.
pub(super) fn prepare_withdrawal(job: &mut Job, sessions: &Sessions) {
    if matches!(job.task, Task::Direct(WITHDRAWAL))
        && let Some(Known::Undelivered(result)) = job.ticket.map(|ticket| sessions.look_up(ticket))
        && let Some(run) = taken_by(result).and_then(put_back_run)
    {
        (job.task, job.is_put_back) = (Task::Run(Program::new(Arc::new(run))), true);
    }
}

/// Gives the pops whose elements a round puts back their new result. A put-back that has failed leaves the round, so that its pop stays
/// undelivered. Returns what to report after the commit.
pub(super) fn complete_withdrawals(jobs: &mut Vec<Job>, replies: &mut Vec<Option<Served>>) -> Vec<Probe> {
    let mut probes = Vec::new();
    for position in (0..jobs.len()).rev() {
        let Some(Served::Done(result)) = replies[position].as_mut().filter(|_| jobs[position].is_put_back)
        else {
            continue;
        };
        match if let Ok(Output::Ran(ran, _)) = result { ran.replies.last() } else { None } {
            Some(Reply::Failed(_)) | None => {
                jobs.remove(position);
                replies.remove(position);
                continue;
            }
            Some(Reply::Integer(_)) => probes.push(Probe::PutBack),
            Some(_) => probes.push(Probe::PutBackDropped),
        }
        let reason = "the pop has not reached its client in time, so its elements were put back: try again";
        *result = Err(Box::new(Failure::not_applied(Reason::Strict(reason.to_owned()))));
    }
    probes
}

/// Takes as many withdrawals as fit into one round.
pub(super) fn take_round(withdrawals: &mut Vec<Job>, sessions: &Sessions) -> Vec<Job> {
    let (mut jobs, mut bytes) = (Vec::new(), 0);
    while jobs.len() < ROUND_RUNS_MAX
        && let Some(job) = withdrawals.pop_if(|job| {
            if let Some(Known::Undelivered(result)) = job.ticket.map(|ticket| sessions.look_up(ticket)) {
                bytes += taken_by(result).map_or(0, Taken::bytes);
            }
            jobs.is_empty() || bytes <= ROUND_INPUT_BYTES
        })
    {
        jobs.push(job);
    }
    jobs
}

/// The pops of a door's session that the leader counts as undelivered.
#[derive(Default)]
pub(super) struct Pops {
    /// Those on their way to a client, and since when.
    delivering: RefCell<BTreeMap<u64, (Numbered, Mono)>>,
    /// Those that the floor has yet to be seen passing.
    delivered: RefCell<BTreeSet<u64>>,
    is_reporting: Cell<bool>,
    /// Notified when the floor may have risen.
    pub(super) changed: Signal,
}

/// Sends a blocking pop. Returns `None` if its outcome is unknown; it is then withdrawn.
pub(super) async fn pop(
    sender: &Sender<'_>,
    numbered: Numbered,
    work: &Work,
) -> Option<(WorkResult, Option<Delivery>)> {
    let (node, group) = (sender.node, sender.group);
    loop {
        let sent_at = node.env.now();
        let Some(result) = sender.write(&numbered, work).await else {
            withdraw(node, group, numbered);
            return None;
        };
        let Some(taken) = taken_by(&result).cloned() else { return Some((result, None)) };
        // Otherwise the leader may have given up on this door. Its reply to another copy settles that.
        if node.env.now().since(sent_at) < node.timeouts().scale(VALID_FOR) {
            return Some((result, Some(deliver(node, group, numbered, taken))));
        }
    }
}

fn deliver(node: &Strict, group: &Rc<Group>, numbered: Numbered, taken: Taken) -> Delivery {
    let (session, number) = (numbered.session.clone(), numbered.number);
    session.pops.delivering.borrow_mut().insert(number, (numbered, node.env.now()));
    if !session.pops.is_reporting.replace(true) {
        let (node, owner, session) = (node.clone(), group.clone(), session.clone());
        let report = async move { report_loop(&node, &owner, &session).await };
        group.scope.env.spawn("confirm pops", Scoped::new(&group.scope, report));
    }
    let (own_node, group) = (node.clone(), group.clone());
    Delivery::begin(node, taken).guarded_by(move |is_delivered| {
        let Some((numbered, _)) = session.pops.delivering.borrow_mut().remove(&number) else { return false };
        if is_delivered {
            session.pops.delivered.borrow_mut().insert(number);
        } else {
            withdraw(&own_node, &group, numbered);
        }
        true
    })
}

/// Tells the leader the session's floor whenever that has passed a pop, and keeps the session alive meanwhile.
async fn report_loop(node: &Strict, group: &Rc<Group>, session: &Rc<Session>) {
    let (env, pops) = (&node.env, &session.pops);
    // A node that is stopping reports for as long as that succeeds.
    let mut in_flight = Some(node.track_in_flight());
    let is_done = || pops.delivering.borrow().is_empty() && pops.delivered.borrow().is_empty();
    while !is_done() && !group.is_retired.get() {
        let has_news = || pops.delivered.borrow().first().is_some_and(|&first| first < session.floor());
        node.wait_until(env.now() + RENEW_AFTER, &pops.changed, || (has_news() || is_done()).then_some(()))
            .await;
        // The leader keeps all results above the floor, so a client that does not read must not hold it down for long.
        let is_overdue = |_: &u64, (_, since): &mut (Numbered, Mono)| env.now().since(*since) >= DELIVERY_MAX;
        let overdue = Vec::from_iter(pops.delivering.borrow_mut().extract_if(.., is_overdue));
        pops.delivered.borrow_mut().extend(overdue.into_iter().map(|(number, _)| number));
        let numbered = Session::next_number(session);
        let floor = session.floor();
        match background(node, group).send(|| Submission::Write(numbered.ticket(), Work::Inspect)).await {
            Some(Served::Done(_)) => pops.delivered.borrow_mut().retain(|&number| number >= floor),
            Some(_) => break,
            None => drop(in_flight.take()),
        }
    }
    pops.delivering.take();
    pops.is_reporting.set(false);
}

/// Has the leader put a pop's elements back, or refuse the pop if it is yet to arrive.
fn withdraw(node: &Strict, group: &Rc<Group>, numbered: Numbered) {
    let (node, scope, group) = (node.clone(), group.scope.clone(), group.clone());
    let mut in_flight = Some(node.track_in_flight());
    let withdrawal = async move {
        while !group.is_retired.get() {
            match background(&node, &group).send(|| Submission::Write(numbered.ticket(), WITHDRAWAL)).await {
                Some(_) => return,
                None => drop(in_flight.take()),
            }
        }
    };
    scope.env.spawn("withdraw a pop", Scoped::new(&scope, withdrawal));
}

fn background<'s>(node: &'s Strict, group: &'s Rc<Group>) -> Sender<'s> {
    let timeout = node.timeouts().scale_request(3 * REQUEST_MS);
    Sender { node, group, options: Options::read(node.env.now() + timeout) }
}

/// Doors number their runs above this. A stored result with a lower number is from release 0.3.0, and counts as delivered.
pub(super) const CONFIRMING_ABOVE: u64 = 1 << 32;
/// Sent with the ticket of a pop, this withdraws it.
pub(super) const WITHDRAWAL: Work = Work::Inspect;
/// A leader checks once a second, and withdraws the pops of a session that has been silent for more checks.
pub(super) const SILENT_CHECKS_MAX: u32 = 5;
/// For how long after sending a pop a door may hand out its elements. The rest of the leader's wait is for the confirmation.
const VALID_FOR: Duration = Duration::from_secs(3);
const RENEW_AFTER: Duration = Duration::from_secs(1);
const DELIVERY_MAX: Duration = Duration::from_secs(5);
