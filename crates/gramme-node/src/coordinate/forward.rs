//! Chooses a put's coordinator: this node, if it is a home of the key and its disk accepts writes, or else the healthiest other home. If no
//! home is reachable, it is the first healthy fallback, which may be this node. So with W = 1, a write succeeds as long as the client can
//! reach any node (section 4.6 of the paper).
//!
//! If a candidate fails or does not reply, this node tries *one* more within the deadline, with the *same request id*. If the first has
//! applied the put, the second adopts that write (`docs/protocol.md#retries`). A silent candidate, which does not even reply to pings, does
//! not count as an attempt: this node moves on as soon as it notices, and skips all other homes that it finds silent. After more than N
//! silent candidates, this node is probably cut off, so it coordinates the put itself. If it cannot, it waits for the last candidate.
//!
//! A node that was frozen refuses the puts that waited in its sockets instead of forwarding them, because a home could not know that they
//! are late.

use crate::coordinate::Coordinator;
use crate::coordinate::explain::Explain;
use crate::coordinate::put::{Remainder, put_here};
use crate::env::Mono;
use crate::peers::{Arrival, PeerOutcome, Step};
use crate::probe::Probe;
use crate::request::Health;
use crate::store::disk;
use gramme_core::limits::FALLBACK_AFTER_MS_MAX;
use gramme_core::{NodeId, Outcome, PartitionId};
use gramme_wire::{Done, Failure, PeerReply, PeerRequest, Put, Reason};
use std::time::Duration;

/// The result of forwarding a put to one candidate.
enum Attempt {
    Replied(Result<Done, Failure>),
    /// The candidate did not reply in time. It may have applied the put.
    TimedOut,
    /// The candidate does not even reply to pings. It may have applied the put.
    Silent,
    /// The candidate has definitely not applied the put.
    NotApplied(Reason),
}

/// Coordinates a put here or forwards it. Returns the result, and the work that remains on this node after the reply.
pub(crate) async fn put_or_forward(
    node: &Coordinator,
    partition: PartitionId,
    mut put: Put,
    arrival: Arrival,
    deadline: Mono,
) -> (Result<Done, Failure>, Remainder) {
    let mut explain = Explain::new(node, put.explain);
    let mut tried = Vec::new();
    let (mut asked, mut silent) = (0, 0);
    // If there is no other candidate, the client gets this node's own problem as the reason.
    let mut reason = node.store.check().map_or_else(disk, |()| Reason::Unavailable);
    let mut outcome = Outcome::NotApplied;
    while asked < ATTEMPTS_MAX {
        let Some(candidate) = next_candidate(node, partition, &put, &tried, silent) else { break };
        node.confirm_time(deadline).await;
        if candidate == node.id() {
            let (result, remainder) = put_here(node, partition, &put, arrival, deadline).await;
            match result {
                Err(failure) if should_forward(&failure) => reason = failure.reason,
                result => {
                    let result = result.map_err(|failure| correct_sibling_reason(node, &put, failure));
                    return (with_earlier_attempts(result, outcome, explain.take()), remainder);
                }
            }
            tried.push(candidate);
            continue;
        }
        tried.push(candidate);
        if node.env.now() >= deadline {
            break;
        }
        if node.may_have_waited(arrival) {
            reason = Reason::Frozen;
            break;
        }
        if asked + silent > 0 {
            node.env.probe(Probe::ForwardedAgain);
        }
        // The last candidate may take until the deadline.
        let is_last = asked + 1 == ATTEMPTS_MAX || silent >= node.layout().n() || !put.op.is_repeatable();
        let now = node.env.now();
        let work = work_time(node, &put, deadline.since(now));
        let attempt_deadline = if is_last {
            deadline
        } else {
            now + work.min(deadline.since(now) / 2).max(node.timeouts().scale(FIRST_ATTEMPT_TIMEOUT))
        };
        let has_successor = || next_candidate(node, partition, &put, &tried, silent + 1).is_some();
        match attempt(node, partition, candidate, &put, work, attempt_deadline.min(deadline), has_successor)
            .await
        {
            Attempt::Replied(Err(failure)) if should_try_next(&failure) => {
                reason = failure.reason;
                asked += 1;
            }
            Attempt::Replied(result) => {
                explain.line(|| format!("{} coordinated", node.name_of(candidate)));
                let result = result.map_err(|failure| correct_sibling_reason(node, &put, failure));
                return (with_earlier_attempts(result, outcome, explain.take()), Remainder::default());
            }
            Attempt::TimedOut => {
                explain.line(|| format!("{} did not answer in time", node.name_of(candidate)));
                outcome = Outcome::MaybeApplied;
                asked += 1;
            }
            Attempt::Silent => {
                explain.line(|| format!("{} has gone silent", node.name_of(candidate)));
                outcome = Outcome::MaybeApplied;
                silent += 1;
            }
            Attempt::NotApplied(cause) => {
                explain.line(|| format!("{} could not be asked: {cause}", node.name_of(candidate)));
                // Keeps the reason of a refusal, since it tells the client more than `Unavailable`.
                if cause != Reason::Unavailable {
                    reason = cause;
                }
            }
        }
        put.retry |= outcome == Outcome::MaybeApplied;
        if put.retry && !put.op.is_repeatable() {
            break;
        }
    }
    let failure = Failure { outcome, explain: explain.take(), needed: 1, ..Failure::not_applied(reason) };
    (Err(failure), Remainder::default())
}

/// Returns how long a coordinator may be too busy with a put's elements to reply. The put must not go to a second coordinator in that time,
/// or the collection would get each element twice. A put that clears a collection does not state the collection's size, so the estimate
/// comes from the extra time that its client has allowed.
fn work_time(node: &Coordinator, put: &Put, remaining: Duration) -> Duration {
    let clears = put.op.clears_collection();
    let allowed =
        if clears { remaining.saturating_sub(node.timeouts().request()) / 2 } else { Duration::ZERO };
    Duration::from_millis(put.work_ms()).max(allowed)
}

/// Corrects the reason if a coordinator refused a put because of the key's siblings. The coordinator reports only how many siblings there
/// are. If the bucket allows more than that, the limit on their total size must have been the cause.
fn correct_sibling_reason(node: &Coordinator, put: &Put, failure: Failure) -> Failure {
    match failure.reason {
        Reason::TooManySiblings(count) if u64::from(count) < node.settings(put.key.bucket()).siblings_max => {
            Failure { reason: Reason::SiblingsTooLarge(count), ..failure }
        }
        _ => failure,
    }
}

/// Adds the trace of earlier attempts to the last candidate's result. A failure's outcome also covers what the earlier candidates may have
/// done.
fn with_earlier_attempts(
    result: Result<Done, Failure>,
    before: Outcome,
    mut lines: Vec<String>,
) -> Result<Done, Failure> {
    match result {
        Ok(mut done) => {
            lines.append(&mut done.explain);
            Ok(Done { explain: lines, ..done })
        }
        Err(mut failure) => {
            lines.append(&mut failure.explain);
            Err(Failure { outcome: failure.outcome.max(before), explain: lines, ..failure })
        }
    }
}

/// Chooses the next coordinator to try: the healthiest node, and among equals a home before a fallback. Among homes, this node comes first,
/// then the one that replied fastest to the client's preceding read (section 5 of the paper), then the one that is usually fastest.
/// Homes that report a slow disk come last. Fallbacks are tried in the order of the preference list.
///
/// Conditional puts, increments and changes of collections go to the key's first home, whichever door their clients use. That home checks
/// them one at a time, so only one of several puts with the same condition is applied.
fn next_candidate(
    node: &Coordinator,
    partition: PartitionId,
    put: &Put,
    tried: &[NodeId],
    silent: usize,
) -> Option<NodeId> {
    let me = node.id();
    let can_write = node.store.check().is_ok();
    let needs_first_home = put.needs_first_home();
    if !needs_first_home && node.home(partition).is_some() && can_write && !tried.contains(&me) {
        return Some(me);
    }
    let preferred = put.context.as_ref().and_then(|context| context.preferred);
    let live = node.live();
    let homes = live.homes(partition);
    let n = homes.len();
    let is_cut_off = silent > node.layout().n();
    let is_candidate = |id: &NodeId| !tried.contains(id) && if *id == me { can_write } else { !is_cut_off };
    // No fallback is better than a home that is up.
    let needs_fallbacks = !homes.iter().any(|home| is_candidate(home) && node.health(*home) == Health::Up);
    let fallbacks = if needs_fallbacks { live.fallbacks(partition) } else { &[] };
    let list = homes.iter().chain(fallbacks).copied().enumerate();
    let candidates = list.filter(|(_, id)| is_candidate(id));
    let detector = node.detector.borrow();
    let now = node.env.now();
    // Nodes that are homes in all live layouts come first. One that is a home in only some counts as a fallback in the others.
    let kind = |rank: usize, id: NodeId| match rank < n {
        true if live.is_home_in_all(partition, id) => 0,
        true => 1,
        false => 2,
    };
    let best = candidates.min_by_key(|&(rank, id)| {
        let by_cost = rank < n && !needs_first_home;
        let order = if by_cost { detector.cost(id, now) } else { rank as u64 };
        // All nodes should send a condition to the same home, so ignore a short silence, which only some of them would notice.
        let health = match node.health(id) {
            Health::Suspect if put.expect.is_some() && !detector.is_poor(id, now) => Health::Up,
            health => health,
        };
        // The other measures come from reads, which need no sync.
        let has_slow_disk = by_cost && node.slow_disks.borrow().has_reported(id);
        (health, kind(rank, id), has_slow_disk, by_cost && Some(id) != preferred, order)
    });
    best.map(|(_, id)| id)
}

/// Forwards a put to one candidate. If that goes silent, stops waiting only if there is a successor to try.
async fn attempt(
    node: &Coordinator,
    partition: PartitionId,
    to: NodeId,
    put: &Put,
    work: Duration,
    deadline: Mono,
    has_successor: impl Fn() -> bool,
) -> Attempt {
    node.env.probe(Probe::Forwarded);
    let body = PeerRequest::Forward { put: Box::new(put.clone()) };
    // The request carries this attempt's deadline, so that the candidate does not start the put after this node has stopped waiting. A late
    // put without a context would overwrite writes that were acknowledged in the meantime.
    let mut gather = node.routes.fan_out(&[to], partition, body, deadline);
    // A put may be slow, so a ping shows sooner whether the candidate responds at all. If it was already silent when it was chosen, there
    // is no better candidate, and this node just waits for it. All homes are pinged together, so that if several are frozen, this node
    // notices them at once instead of waiting for each.
    if !node.is_silent(to) {
        node.live().homes(partition).iter().for_each(|&home| node.ping_if_quiet(home));
        node.ping_if_quiet(to);
        // Never abandon a conditional put early: with two concurrent coordinators, both might find that its condition holds.
        gather.watch_silence(put.op.is_repeatable() && put.expect.is_none() && work < FIRST_ATTEMPT_TIMEOUT);
    }
    let mut step = gather.next(deadline).await;
    if matches!(step, Step::Timeout) && !has_successor() {
        gather.watch_silence(false);
        step = gather.next(deadline).await;
    }
    match step {
        Step::Outcome(_, PeerOutcome::Replied(PeerReply::Forward { result })) => {
            Attempt::Replied(result.map(|done| *done).map_err(|failure| *failure))
        }
        Step::Outcome(_, PeerOutcome::Replied(PeerReply::Refused { failure }))
            if failure.outcome == Outcome::NotApplied =>
        {
            Attempt::NotApplied(failure.reason)
        }
        Step::Outcome(_, PeerOutcome::Unsent) => Attempt::NotApplied(Reason::Unavailable),
        Step::Timeout if node.env.now() < deadline => Attempt::Silent,
        Step::Outcome(..) | Step::Timeout | Step::Exhausted => Attempt::TimedOut,
    }
}

/// Whether to try another candidate: only if the put was definitely not applied, and the request itself is not at fault.
fn should_try_next(failure: &Failure) -> bool {
    failure.reason.retryable() && failure.outcome == Outcome::NotApplied
}

/// Whether this node could not start the put because its disk failed, its memory or hint store is full, or it lacks the elements that the
/// put changes. Other nodes may still accept it.
fn should_forward(failure: &Failure) -> bool {
    failure.outcome == Outcome::NotApplied
        && matches!(
            failure.reason,
            Reason::Disk(_) | Reason::OutOfMemory(_) | Reason::HintsFull | Reason::Stale
        )
}

const ATTEMPTS_MAX: usize = 2;
/// The first candidate's timeout: twice as long as a home waits for a silent replica before it uses a fallback.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(2 * FALLBACK_AFTER_MS_MAX);
