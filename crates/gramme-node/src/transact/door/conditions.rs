//! Sends the HTTP writes that depend on a key's old value to its primary: conditional puts and additions in safe buckets.
//!
//! The primary reads a majority of the homes and writes within one term. A successor deposes it before it checks a condition itself, so two
//! writes with the same condition are never both acknowledged.

use crate::coordinate::{self, Remainder};
use crate::env::Mono;
use crate::peers::{Arrival, PeerOutcome, Step};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::shard::state::Held;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::unless_lost;
use crate::transact::primary::takeover::become_primary;
use gramme_core::{NodeId, Outcome, PartitionId};
use gramme_wire::transact::TakeoverPolicy;
use gramme_wire::{Done, Failure, PeerReply, PeerRequest, Put, Reason};

/// Whether a put must go to its key's primary.
pub(crate) fn needs_primary(node: &Transactor, put: &Put) -> bool {
    put.reads_first() && {
        let settings = node.settings(put.key.bucket());
        node.is_safe(&settings, put.w.unwrap_or(settings.w))
    }
}

/// The door's side: tries one home after another, in the order in which they would become the primary.
pub(crate) async fn put(
    node: &Transactor,
    partition: PartitionId,
    mut put: Put,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Done, Failure> {
    let (mut failure, mut tried) = (out_of_reach(&put), Vec::new());
    while let Some(primary) = node.first_reachable(partition, &tried)
        && node.live().is_home(partition, primary)
        && node.env.now() < deadline
    {
        node.confirm_time(deadline).await;
        let result = match primary == node.id() {
            true => {
                let (result, remainder) = put_as_primary(node, partition, &put, arrival, deadline).await;
                node.spawn("put", async move |_| remainder.finish().await);
                result
            }
            false if node.may_have_waited(arrival) => Err(Failure::not_applied(Reason::Frozen)),
            false => forward(node, partition, primary, &put, deadline).await,
        };
        failure = match result {
            Ok(done) => return Ok(done),
            Err(last) => Failure { outcome: last.outcome.max(failure.outcome), ..last },
        };
        put.retry |= failure.outcome != Outcome::NotApplied;
        let is_final = match failure.reason {
            // The next home is on the same side, or would only compete with this one.
            Reason::Minority | Reason::Unavailable | Reason::Unproven(_) => node.reaches(primary),
            ref reason => !reason.retryable(),
        };
        if is_final || failure.outcome != Outcome::NotApplied && !put.op.is_repeatable() {
            break;
        }
        tried.push(primary);
    }
    Err(failure)
}

/// An addition fails only if W nodes are out of reach.
fn out_of_reach(put: &Put) -> Failure {
    Failure::not_applied(if put.expect.is_some() { Reason::Minority } else { Reason::Unavailable })
}

async fn forward(
    node: &Transactor,
    partition: PartitionId,
    primary: NodeId,
    put: &Put,
    deadline: Mono,
) -> Result<Done, Failure> {
    // A put that a silent primary has got would be in doubt.
    let is_responsive = async {
        while node.is_silent(primary) {
            node.env.sleep_until(node.probe_homes(partition)).await;
        }
    };
    unless_lost(node, primary, deadline, is_responsive)
        .await
        .ok_or(Failure::not_applied(Reason::Unavailable))?;
    node.env.probe(Probe::Forwarded);
    let mut gather = node.routes.open(partition, deadline);
    gather.ask(primary, PeerRequest::Forward { put: Box::new(put.clone()) });
    match unless_lost(node, primary, deadline, std::future::poll_fn(|cx| gather.poll_reply(cx))).await {
        Some(Step::Outcome(_, PeerOutcome::Replied(PeerReply::Forward { result }))) => {
            result.map(|done| *done).map_err(|failure| *failure)
        }
        Some(Step::Outcome(_, PeerOutcome::Replied(PeerReply::Refused { failure }))) => Err(*failure),
        Some(Step::Outcome(_, PeerOutcome::Unsent)) => Err(Failure::not_applied(Reason::Unavailable)),
        _ => Err(Failure::maybe_applied(Reason::Unavailable)),
    }
}

/// The primary's side. Also returns the work that remains after the reply.
pub(crate) async fn put_as_primary(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    arrival: Arrival,
    deadline: Mono,
) -> (Result<Done, Failure>, Remainder) {
    let mut insist = TakeoverPolicy::IfFit;
    loop {
        if let Err(reason) = become_primary(node, partition, insist, deadline).await {
            return (Err(Failure::not_applied(reason)), Remainder::default());
        }
        // Its client needs the rest of its time to try another node.
        if node.majority(partition) > 1 && !node.peers().any(|peer| node.reaches(peer)) {
            return (Err(out_of_reach(put)), Remainder::default());
        }
        let resignations = node.locks.resignations.get();
        node.await_settled(partition, &put.key).await;
        if put.expect.is_some() && node.is_held(partition, &put.key, Held::Unapplied) {
            return (Err(out_of_reach(put)), Remainder::default());
        }
        match coordinate::put_in_term(node, partition, put, arrival, deadline).await {
            (Err(Failure { reason: Reason::Locked, outcome: Outcome::NotApplied, .. }), _) => {
                // Unless it has resigned, this node has been replaced. Two primaries that both insist would keep replacing each other.
                if node.locks.resignations.get() == resignations {
                    insist = TakeoverPolicy::No;
                }
            }
            // An addition needs the old value only for its reply.
            (Err(Failure { reason: Reason::Minority, outcome: Outcome::NotApplied, .. }), _)
                if put.expect.is_none() =>
            {
                let sloppy = coordinate::put_here(node, partition, put, arrival, deadline);
                let (result, remainder) = Box::pin(sloppy).await;
                return (result.map(Done::without_majority), remainder);
            }
            finished => return finished,
        }
    }
}
