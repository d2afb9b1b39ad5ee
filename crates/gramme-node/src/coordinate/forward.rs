//! Chooses who coordinates a put: this node, if it is a home of the key and its disk takes writes; else the healthiest
//! other home. If no home can be reached, it is the first healthy fallback, which may be this node. So with W = 1 the
//! last node that a client can reach takes the write (the paper, 4.6).
//!
//! If a candidate could not be asked, or does not answer, this node asks *one* further candidate within the deadline,
//! with the *same request id*. If the first candidate has applied the put, the second adopts that write
//! (`docs/protocol.md#retries`). A candidate that answers nothing at all, not even pings, does not count. This node
//! goes on to the next one as soon as it notices, and passes over all other homes that it finds silent.
//!
//! A node that was frozen refuses the puts that waited in its sockets instead of forwarding them: a home
//! could not tell that they are late.

use crate::coordinate::explain::Explain;
use crate::coordinate::put::{Rest, put_here};
use crate::env::Mono;
use crate::peers::{Answer, Came, Step};
use crate::probe::Probe;
use crate::request::Health;
use crate::shard::Node;
use crate::store::disk;
use gramme_core::limits::{FALLBACK_AFTER_MS_MAX, REQUEST_MS};
use gramme_core::{NodeId, Outcome, PartitionId};
use gramme_wire::{Done, Failure, PeerReply, PeerRequest, Put, Reason};
use std::time::Duration;

/// How one candidate has answered a put that was passed to it.
enum Attempt {
    Answered(Result<Done, Failure>),
    /// The candidate did not answer in time. It may have applied the put.
    Unanswered,
    /// The candidate answers nothing at all, not even pings. It may have applied the put.
    Silent,
    /// The candidate has surely not applied the put.
    NotApplied(Reason),
}

/// Lets this node or another one coordinate a put; see the module. Returns the answer, and the work that remains on
/// this node after the answer.
pub(crate) async fn put_somewhere(
    node: &Node,
    partition: PartitionId,
    mut put: Put,
    came: Came,
    deadline: Mono,
) -> (Result<Done, Failure>, Rest) {
    let mut explain = Explain::new(node, put.explain);
    let mut tried = Vec::new();
    let (mut asked, mut silent) = (0, 0);
    // If nobody else can be asked, the client learns what hinders this node.
    let mut reason = node.0.store.check().map_or_else(disk, |()| Reason::Unavailable);
    let mut outcome = Outcome::NotApplied;
    while asked < ATTEMPTS_MAX {
        let Some(candidate) = next_candidate(node, partition, &put, &tried) else { break };
        node.be_certain_of_time(deadline).await;
        if candidate == node.id() {
            let (result, rest) = put_here(node, partition, &mut put, came, deadline).await;
            match result {
                Err(failure) if hands_on(&failure) => reason = failure.reason,
                result => {
                    let result = result.map_err(|failure| by_size(node, &put, failure));
                    return (after(result, outcome, explain.take()), rest);
                }
            }
            tried.push(candidate);
            continue;
        }
        tried.push(candidate);
        if node.0.env.now() >= deadline {
            break;
        }
        if node.may_have_waited(came) {
            reason = Reason::Frozen;
            break;
        }
        if asked + silent > 0 {
            node.0.env.probe(Probe::ForwardedAgain);
        }
        // The last candidate may take until the deadline.
        let is_last = asked + 1 == ATTEMPTS_MAX || !put.op.is_repeatable();
        let now = node.0.env.now();
        let work = work_of(&put, deadline.since(now));
        let patience = if is_last { deadline } else { now + work.min(deadline.since(now) / 2).max(PATIENCE) };
        match attempt(node, partition, candidate, &put, work, patience.min(deadline)).await {
            Attempt::Answered(Err(failure)) if worth_another(&failure) => {
                reason = failure.reason;
                asked += 1;
            }
            Attempt::Answered(result) => {
                explain.line(|| format!("{} coordinated", node.name_of(candidate)));
                let result = result.map_err(|failure| by_size(node, &put, failure));
                return (after(result, outcome, explain.take()), Rest::nothing());
            }
            Attempt::Unanswered => {
                explain.line(|| format!("{} did not answer in time", node.name_of(candidate)));
                outcome = Outcome::MaybeApplied;
                asked += 1;
            }
            Attempt::Silent => {
                explain.line(|| format!("{} has gone silent", node.name_of(candidate)));
                outcome = Outcome::MaybeApplied;
                silent += 1;
                asked += usize::from(silent >= node.layout().n());
            }
            Attempt::NotApplied(why) => {
                explain.line(|| format!("{} could not be asked: {why}", node.name_of(candidate)));
                // Keeps the reason of a refusal, since it tells the client more than `Unavailable`.
                if why != Reason::Unavailable {
                    reason = why;
                }
            }
        }
        put.retry |= outcome == Outcome::MaybeApplied;
        if put.retry && !put.op.is_repeatable() {
            break;
        }
    }
    let failure = Failure { outcome, explain: explain.take(), needed: 1, ..Failure::not_applied(reason) };
    (Err(failure), Rest::nothing())
}

/// Returns how long a coordinator may be busy with the elements of a put, and silent meanwhile. If a second one took the put too, the
/// collection would have each element twice. A put that clears a collection does not say how large that is, but its client has allowed
/// more time than usual for it.
fn work_of(put: &Put, left: Duration) -> Duration {
    let clears = put.op.clears_collection();
    let allowed =
        if clears { left.saturating_sub(Duration::from_millis(REQUEST_MS)) / 2 } else { Duration::ZERO };
    Duration::from_millis(put.work_ms()).max(allowed)
}

/// Corrects the reason if a coordinator refused a put because of the key's siblings. The coordinator reports only their
/// number. If the bucket allows more siblings than that, they were not too many but too large.
fn by_size(node: &Node, put: &Put, failure: Failure) -> Failure {
    match failure.reason {
        Reason::TooManySiblings(count) if u64::from(count) < node.settings(put.key.bucket()).siblings_max => {
            Failure { reason: Reason::SiblingsTooLarge(count), ..failure }
        }
        _ => failure,
    }
}

/// Adds the explain lines of earlier candidates to the last candidate's answer. If the answer is a failure, its outcome
/// also covers what the earlier candidates may have done.
fn after(result: Result<Done, Failure>, before: Outcome, mut lines: Vec<String>) -> Result<Done, Failure> {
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

/// Chooses the next coordinator to try: the healthiest node, and among equals a home before a fallback. Of several
/// homes, this node comes first, then the one that answered the client's preceding read fastest (the paper, 5), then
/// the one that usually answers fastest. Of several fallbacks, the first on the preference list comes first.
///
/// Conditional puts, additions to a key and changes of collections go to its first home, whichever node their clients use.
/// That home checks them one after the other, so that only one of several puts with the same condition is applied.
fn next_candidate(node: &Node, partition: PartitionId, put: &Put, tried: &[NodeId]) -> Option<NodeId> {
    let me = node.id();
    let able = node.0.store.check().is_ok();
    let needs_first_home = put.needs_first_home();
    if !needs_first_home && node.home(partition).is_some() && able && !tried.contains(&me) {
        return Some(me);
    }
    let preferred = put.context.as_ref().and_then(|context| context.preferred);
    let live = node.live();
    let homes = live.homes(partition);
    let n = homes.len();
    let list = homes.into_iter().chain(live.fallbacks(partition)).enumerate();
    let free = list.filter(|(_, id)| !tried.contains(id) && (*id != me || able));
    let detector = node.0.detector.borrow();
    let now = node.0.env.now();
    // Nodes that are homes by all live layouts come first. One that is a home by only some of them counts as a
    // fallback by the others.
    let kind = |rank: usize, id: NodeId| match rank < n {
        true if live.is_home_in_all(partition, id) => 0,
        true => 1,
        false => 2,
    };
    let best = free.min_by_key(|&(rank, id)| {
        let by_cost = rank < n && !needs_first_home;
        let order = if by_cost { detector.cost(id, now) } else { rank as u64 };
        // Nodes should agree who decides a condition, and a short silence shows only to some.
        let health = match node.health(id) {
            Health::Suspect if put.expect.is_some() && !detector.is_poor(id, now) => Health::Up,
            health => health,
        };
        (health, kind(rank, id), by_cost && Some(id) != preferred, order)
    });
    best.map(|(_, id)| id)
}

async fn attempt(
    node: &Node,
    partition: PartitionId,
    to: NodeId,
    put: &Put,
    work: Duration,
    patience: Mono,
) -> Attempt {
    node.0.env.probe(Probe::Forwarded);
    let body = PeerRequest::Forward { put: Box::new(put.clone()) };
    // The request's deadline is `patience`, so that the candidate does not begin the put after this node has stopped
    // waiting. A late put without a context would overwrite what was acknowledged meanwhile.
    let mut gather = node.0.routes.fan_out(&[to], partition, body, patience);
    // A put may take long, but a ping shows sooner whether the node answers at all. If the candidate was silent before
    // it was asked, no better one is left, so this node waits for its answer. All homes are pinged at the same time. So
    // if several froze together, this node notices all of them at once, and does not wait for each in turn.
    if !node.is_silent(to) {
        node.live().homes(partition).iter().for_each(|&home| node.ping_if_quiet(home));
        node.ping_if_quiet(to);
        // Of two coordinators at the same time, both may find that a condition holds.
        gather.heed_silence(put.op.is_repeatable() && put.expect.is_none() && work < PATIENCE);
    }
    match gather.next(patience).await {
        Step::Answer(_, Answer::Said(PeerReply::Forward { result })) => {
            Attempt::Answered(result.map(|done| *done).map_err(|failure| *failure))
        }
        Step::Answer(_, Answer::Said(PeerReply::Refused { failure }))
            if failure.outcome == Outcome::NotApplied =>
        {
            Attempt::NotApplied(failure.reason)
        }
        Step::Answer(_, Answer::Unsent) => Attempt::NotApplied(Reason::Unavailable),
        Step::Time if node.0.env.now() < patience => Attempt::Silent,
        Step::Answer(..) | Step::Time | Step::Exhausted => Attempt::Unanswered,
    }
}

/// Whether to ask another candidate: only if the put was surely not applied, and the request itself is not at fault.
fn worth_another(failure: &Failure) -> bool {
    failure.reason.retryable() && failure.outcome == Outcome::NotApplied
}

/// Whether this node could not begin the put because its disk failed, its memory or hint store is full, or it lacks the elements that
/// the put is about. Other nodes may still take the put.
fn hands_on(failure: &Failure) -> bool {
    failure.outcome == Outcome::NotApplied
        && matches!(
            failure.reason,
            Reason::Disk(_) | Reason::OutOfMemory(_) | Reason::HintsFull | Reason::Stale
        )
}

const ATTEMPTS_MAX: usize = 2;
/// How long the first candidate may take: twice as long as a home waits for a silent replica before it asks a fallback.
const PATIENCE: Duration = Duration::from_millis(2 * FALLBACK_AFTER_MS_MAX);
