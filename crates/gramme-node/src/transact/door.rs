//! The door's side of a run: sends it to an executor, and ensures that it commits at most once.
//!
//! An executor needs the door's claim to commit a run, and the door grants one claim at a time. While no executor holds the claim, the door
//! may resend the run elsewhere, or report `not_applied`. A remote executor requests the claim with a proposal, which the door
//! [finishes](finish) if it loses the executor.
//!
//! ```text
//! finish    finishes a proposal whose executor is lost
//! reads     reads of one key, which need a round only if it is locked
//! strings   the same for SET
//! forward   passes a SET to its primary
//! unanswered  finds out whether a SET has taken effect, before it runs again
//! conditions  passes a conditional put or an addition to its primary
//! regions   sends a run to the region that runs its database's commands
//! delivery  puts back the elements of blocking pops that miss their client
//! ```

pub(crate) mod conditions;
pub(super) mod delivery;
pub(super) mod finish;
pub(super) mod forward;
pub(super) mod reads;
pub(crate) mod regions;
pub(super) mod state;
pub(super) mod strings;
pub(super) mod unanswered;

use super::announce_work;
use super::primary::check::latest_for_primary;
use super::send::send_to_partition;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::transact::Transactor;
use crate::transact::next::Next;
use gramme_commands::round::{Route, is_put_back, route};
use gramme_core::limits::{ROUND_MS, RUN_RESENT_BYTES_MAX, SCRIPT_MS, SCRIPT_SENT_BYTES_MAX, elements_ms};
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId, Outcome, PartitionId};
use gramme_wire::transact::{Claim, DoorCopy, End, FirstAttempt, Proposal, Ran, Run, Transact, Vote};
use gramme_wire::{Failure, Reason};
use state::{Accepted, Guard, RunUpdate, Submitted};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// Submits a run, and returns its replies.
pub(crate) async fn submit(
    node: &Transactor,
    run: Run,
    arrival: Arrival,
    guard: Option<Guard>,
) -> Result<Ran, Failure> {
    match regions::deciding_region(node, &run)? {
        Some(region) => Box::pin(regions::forward(node, region, run, arrival, guard)).await,
        None => submit_here(node, FirstAttempt::NONE, run, arrival, guard).await,
    }
}

/// Submits a run to an executor in this region. `first_attempt` names the SET that it may repeat.
pub(crate) async fn submit_here(
    node: &Transactor,
    first_attempt: FirstAttempt,
    mut run: Run,
    arrival: Arrival,
    guard: Option<Guard>,
) -> Result<Ran, Failure> {
    let _in_flight = node.track_in_flight();
    run.seed = node.env.random();
    let (mut route, (words, bytes)) = (route(&run), run.size());
    let run = Arc::new(run);
    if let Some(key) = route.queue.as_ref().filter(|_| route.is_simple_read)
        && let Some(ran) = Box::pin(reads::run_at_door(node, &run, key)).await
    {
        return Ok(ran);
    }
    if route.writes && node.may_have_waited(arrival) {
        return Err(Failure::not_applied(Reason::Frozen));
    }
    if route.writes && node.eviction.is_enabled() {
        let is_cache = run.commands.iter().any(|command| node.is_cache(command.bucket()));
        if node.must_wait_for_eviction(is_cache, route.queue.as_ref()) {
            let deadline = node.env.now() + Duration::from_millis(ROUND_MS);
            Box::pin(node.wait_for_eviction(is_cache, route.queue.as_ref(), deadline)).await;
        }
    }
    let work_ms = elements_ms(words, bytes as u64);
    announce_work(node, work_ms).await;
    let (now, id) = (node.env.now(), node.locks.next_number());
    let deadline = now + Duration::from_millis(allowed_ms(node, &route, work_ms));
    if route.queue.is_none()
        && bytes <= RUN_RESENT_BYTES_MAX
        && node.executor.contention.is_high(now)
        && !is_put_back(&run)
    {
        route.queue = run.commands.first().and_then(|command| Key::new(command.bucket(), SHARED_QUEUE).ok());
    }
    let submitted = Submitted {
        executor: node.id(),
        sent_at: now,
        is_small: bytes <= RUN_RESENT_BYTES_MAX,
        deadline: deadline + node.timeouts().commit_wait() + node.extra_time(),
        arrival,
        claim: None,
        accepted: None,
        failed_tickets: Vec::new(),
        guard,
        update: None,
        waker: None,
    };
    node.door.submitted.borrow_mut().insert(id, submitted);
    node.locks.keep_ticking();
    Submission { node, id, route, run, first_attempt, deadline }.finish().await
}

/// How long a run may take until its commit begins. A script may run three times.
pub(crate) fn allowed_ms(node: &Transactor, route: &Route, work_ms: u64) -> u64 {
    node.timeouts().round().as_millis() as u64
        + 4 * work_ms
        + if route.has_scripts { 3 * SCRIPT_MS } else { 0 }
}

struct Submission<'n> {
    node: &'n Transactor,
    id: u64,
    route: Route,
    run: Arc<Run>,
    first_attempt: FirstAttempt,
    /// No executor starts to commit the run after this time.
    deadline: Mono,
}

impl Submission<'_> {
    async fn finish(self) -> Result<Ran, Failure> {
        let (mut avoided, mut with_scripts) = (Vec::new(), false);
        while self.node.env.now() < self.deadline {
            let executor = self.send(&mut avoided, with_scripts);
            let (event, is_claimed) = self.next_event().await;
            match event {
                RunUpdate::Ran(Ok(ran)) if ran.end == End::NeedsScripts => with_scripts = true,
                RunUpdate::Ran(Ok(ran)) => return Ok(ran),
                RunUpdate::Ran(Err(failure)) if is_claimed => return Err(*failure),
                RunUpdate::Ran(Err(failure)) if Next::is_retry(&failure) => {}
                RunUpdate::Ran(Err(failure))
                    if failure.reason == Reason::WrongNode && executor != self.node.id() =>
                {
                    avoided.push(executor)
                }
                RunUpdate::Ran(Err(failure)) => return Err(*failure),
                RunUpdate::Lost | RunUpdate::TimedOut if is_claimed => {
                    return Err(Failure::maybe_applied(Reason::Unavailable));
                }
                RunUpdate::Lost => avoided.push(executor),
                RunUpdate::Overdue | RunUpdate::TimedOut => {}
            }
        }
        let is_claimed = self.with_state(|submitted| submitted.claim.is_some());
        Err(if is_claimed {
            Failure::maybe_applied(Reason::Unavailable)
        } else {
            Failure::not_applied(Reason::Unavailable)
        })
    }

    /// Sends the run to the first reachable executor, and returns its id. This node is the last resort.
    fn send(&self, avoided: &mut Vec<NodeId>, with_scripts: bool) -> NodeId {
        let (node, queue) = (self.node, &self.route.queue);
        let partition =
            queue.as_ref().map_or(PartitionId(node.address().shard.into()), |name| node.partition_of(name));
        loop {
            let primary = queue.as_ref().and_then(|_| node.first_reachable(partition, avoided));
            let executor = primary.unwrap_or(node.id());
            let omits_scripts = self.route.has_scripts && !with_scripts && executor != node.id();
            let run = if omits_scripts { without_long_scripts(&self.run) } else { self.run.clone() };
            let door_copy = match queue {
                Some(key) if executor != node.id() => {
                    DoorCopy(latest_for_primary(node, executor, partition, key))
                }
                _ => DoorCopy::UNKNOWN,
            };
            self.with_state(|submitted| (submitted.executor, submitted.sent_at) = (executor, node.env.now()));
            let (id, first_attempt) = (self.id, self.first_attempt);
            let message = Transact::Run { id, queue: queue.clone(), run, door_copy, first_attempt };
            if send_to_partition(node, executor, partition, message, self.deadline) {
                return executor;
            }
            avoided.push(executor);
        }
    }

    /// Waits for the next event of the run. Also returns whether an executor holds the claim.
    async fn next_event(&self) -> (RunUpdate, bool) {
        poll_fn(|cx| {
            self.with_state(|submitted| match submitted.update.take() {
                // An executor may have claimed the run after it became overdue.
                Some(event) if submitted.claim.is_none() || !matches!(event, RunUpdate::Overdue) => {
                    Poll::Ready((event, submitted.claim.is_some()))
                }
                _ => {
                    submitted.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            })
        })
        .await
    }

    fn with_state<T>(&self, access: impl FnOnce(&mut Submitted) -> T) -> T {
        let mut runs = self.node.door.submitted.borrow_mut();
        access(runs.get_mut(&self.id).expect("a run stays while its client waits"))
    }
}

impl Drop for Submission<'_> {
    fn drop(&mut self) {
        self.node.door.submitted.borrow_mut().remove(&self.id);
    }
}

fn without_long_scripts(run: &Arc<Run>) -> Arc<Run> {
    let is_long = |script: &bytes::Bytes| script.len() > SCRIPT_SENT_BYTES_MAX;
    let mut run = run.clone();
    if run.commands.iter().any(|command| command.script.as_ref().is_some_and(is_long)) {
        Arc::make_mut(&mut run)
            .commands
            .iter_mut()
            .for_each(|command| _ = command.script.take_if(|script| is_long(script)));
    }
    run
}

/// Handles an executor's request for claims on this door's runs.
pub(super) fn claim(node: &Transactor, from: Address, round: u64, claims: Vec<Claim>) {
    let tickets = claims.into_iter().map(|claim| (claim.ticket, grant_claim(node, from, claim))).collect();
    delivery::reply_to_claim(node, from, Transact::Claimed { round, tickets });
}

/// Handles a request for claims that comes with a proposal. The door accepts the proposal if it can grant all of them.
pub(super) fn propose(node: &Transactor, from: Address, proposal: Arc<Proposal>, runs: Vec<(Claim, Ran)>) {
    let (owner, now) = (proposal.commit.owner, node.env.now());
    // This is a duplicate, or a poll has overtaken it and aborted the proposal.
    if node.failover.votes.borrow().knows(owner) {
        return;
    }
    let mut tickets = Vec::with_capacity(runs.len());
    for (claim, ran) in runs {
        let (id, ticket) = (claim.id, claim.ticket);
        let is_granted = grant_claim(node, from, claim);
        if let Some(submitted) = node.door.submitted.borrow_mut().get_mut(&id).filter(|_| is_granted) {
            submitted.accepted = Some(Accepted { proposal: proposal.clone(), ran, at: now });
        }
        tickets.push((ticket, is_granted));
    }
    if tickets.iter().any(|(_, is_granted)| !is_granted) {
        node.failover.votes.borrow_mut().cast(owner, Vote::Abort, true, now);
    } else {
        node.failover.votes.borrow_mut().accept(owner, now);
    }
    delivery::reply_to_claim(node, from, Transact::Claimed { round: owner.round, tickets });
}

fn grant_claim(node: &Transactor, executor: Address, Claim { id, ticket, taken }: Claim) -> bool {
    let Some(arrival) = node.door.submitted.borrow().get(&id).map(|submitted| submitted.arrival) else {
        return false;
    };
    // While this node was frozen, the client may have given up and written elsewhere.
    let is_stale = node.may_have_waited(arrival) && !node.reach.borrow().is_busy(node.env.now());
    let is_abandoned = node.is_abandoned(arrival);
    let mut runs = node.door.submitted.borrow_mut();
    let Some(submitted) = runs.get_mut(&id) else { return false };
    let has_ended =
        matches!(submitted.update, Some(RunUpdate::Ran(_) | RunUpdate::Lost | RunUpdate::TimedOut));
    if has_ended
        || submitted.failed_tickets.contains(&(executor, ticket))
        || submitted.claim.is_some_and(|claim| claim != (executor, ticket) || is_abandoned)
    {
        return false;
    }
    if is_stale && submitted.claim.is_none() {
        submitted.notify(RunUpdate::Ran(Err(Box::new(Failure::not_applied(Reason::Frozen)))));
        return false;
    }
    (submitted.claim, submitted.executor) = (Some((executor, ticket)), executor.node);
    submitted.guard.iter().for_each(|guard| guard(taken.clone()));
    true
}

/// Handles an executor's final result for a run.
pub(super) fn ran(node: &Transactor, from: Address, id: u64, ticket: u64, result: Result<Ran, Box<Failure>>) {
    let mut runs = node.door.submitted.borrow_mut();
    let Some(submitted) = runs.get_mut(&id) else { return };
    submitted.failed_tickets.extend(result.is_err().then_some((from, ticket)));
    if submitted.claim.is_some_and(|claim| claim != (from, ticket)) {
        return;
    }
    // The run has been sent elsewhere since, for example because this executor was stopping.
    if result.is_err() && from.node != submitted.executor {
        return;
    }
    if let Some(accepted) = &submitted.accepted {
        let is_finishing = finish::mailbox_number(node, accepted.proposal.commit.owner).is_some();
        // An executor that has failed has left the proposal to its doors, or has returned from a pause.
        let is_left_to_door = match &result {
            Ok(ran) => is_finishing && ran.replies != accepted.ran.replies,
            Err(failure) => {
                failure.outcome == Outcome::MaybeApplied && (is_finishing || Next::is_retry(failure))
            }
        };
        if is_left_to_door && finish::start(node, submitted) {
            return;
        }
    }
    submitted.conclude(result);
}

/// The name of the queue that all doors share under high contention.
const SHARED_QUEUE: &[u8] = b":";
