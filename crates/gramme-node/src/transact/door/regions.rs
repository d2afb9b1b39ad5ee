//! Runs Redis commands in the region that their bucket's `commands_in` names (`docs/regions.md#locks-and-queues`). A door in another region
//! sends the run there, and the node that receives it acts as its door.
//!
//! Invariant: a run commits at most once. It is sent to a second node only if the first has certainly not applied it. It also expires soon,
//! so that a run that was delayed on the way cannot overwrite what its client has written since.

use super::allowed_ms;
use super::delivery::{Delivery, hand_over, submit_guarded, take_from_region};
use super::state::Guard;
use crate::env::Mono;
use crate::peers::{Arrival, refused};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::shard::state::Remote;
use crate::transact::Transactor;
use bytes::Bytes;
use futures_util::future::{Either, select};
use gramme_commands::round::route;
use gramme_core::limits::{REGION_TRANSIT_MS, elements_ms};
use gramme_core::{Outcome, PartitionId, RegionId};
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Ran, Run};
use gramme_wire::{Failure, PeerReply, Reason, RegionReply, RegionRequest};
use std::pin::pin;
use std::time::Duration;

/// Returns the region that must run these commands, unless that is this one.
pub(super) fn deciding_region(node: &Transactor, run: &Run) -> Result<Option<RegionId>, Failure> {
    if !node.has_regions() {
        return Ok(None);
    }
    let buckets = run.commands.iter().map(|command| command.bucket());
    let watched = run.watched.iter().map(|watched| watched.key.bucket());
    let find = |bucket: &str| node.commands_region(bucket);
    let mut regions = watched.map(find).chain(buckets.map(find));
    let first = regions.next().flatten();
    match regions.all(|region| region == first) {
        true => Ok(first),
        false => Err(Failure::invalid(
            "the transaction uses databases whose commands run in different regions: give them the same commands_in",
        )),
    }
}

/// Has another region run commands, and returns their replies.
pub(in crate::transact) async fn forward(
    node: &Transactor,
    region: RegionId,
    run: Run,
    arrival: Arrival,
    guard: Option<Guard>,
) -> Result<Ran, Failure> {
    let (_in_flight, route, (words, bytes)) = (node.track_in_flight(), route(&run), run.size());
    let work_ms = elements_ms(words, bytes as u64);
    let transit_ms = REGION_TRANSIT_MS + work_ms;
    let wait_ms =
        2 * transit_ms + allowed_ms(node, &route, work_ms) + node.timeouts().commit_wait().as_millis() as u64;
    let any_partition = || PartitionId((node.env.random() % node.live().partitions() as u64) as u16);
    let partition = route.queue.as_ref().map_or_else(any_partition, |name| node.partition_of(name));
    let mut failure = Failure::not_applied(Reason::WrongNode);
    for remote in node.remote_homes(region, partition) {
        if route.writes && node.may_have_waited(arrival) {
            return Err(Failure::not_applied(Reason::Frozen));
        }
        if !node.reaches_region(region) {
            break;
        }
        let id = node.env.random();
        failure = match ask(node, &remote, partition, (id, run.clone()), (transit_ms, wait_ms)).await {
            Ok(RegionReply::Ran { taken, ran }) => {
                guard.iter().for_each(|guard| guard(taken.clone()));
                take_from_region(node, remote, partition, taken.map(|_| id)).await;
                return Ok(ran);
            }
            Ok(_) => Failure::maybe_applied(Reason::Unavailable),
            Err(failure) => failure,
        };
        failure.outcome = if route.writes { failure.outcome } else { Outcome::NotApplied };
        if failure.outcome != Outcome::NotApplied || !failure.reason.retryable() {
            break;
        }
    }
    if matches!(failure.reason, Reason::WrongNode | Reason::Unavailable | Reason::StaleLayout)
        && failure.needed == 0
    {
        failure.reason = Reason::Region(format!(
            "this database's commands run in region {}, which does not answer: try again, or change the bucket's commands_in",
            node.region_name(region)
        ));
    }
    Err(failure)
}

/// Sends a run to one node. Gives up early if the link is down once the run has expired.
async fn ask(
    node: &Transactor,
    remote: &Remote,
    partition: PartitionId,
    (id, run): (u64, Run),
    (transit_ms, wait_ms): (u64, u64),
) -> Result<RegionReply, Failure> {
    let (env, region) = (&node.env, remote.region);
    let after = |ms: u64| -> Mono { env.now() + Duration::from_millis(ms) };
    let (expiry, deadline) = (after(transit_ms), after(wait_ms));
    let expires_ms = (env.time_ms() + transit_ms).saturating_add_signed(node.contact(region).clock_ahead_ms);
    let request = RegionRequest::Run { id, expires_ms, run: Box::new(run) };
    let is_cut_off = async {
        env.sleep_until(expiry).await;
        let is_down = || (!node.reaches_region(region)).then_some(());
        node.wait_until(deadline, &node.regions.news, is_down).await;
    };
    match select(pin!(node.call_region(remote, partition, request, deadline)), pin!(is_cut_off)).await {
        Either::Left((Ok(PeerReply::Region(reply)), _)) => Ok(*reply),
        Either::Left((Err(failure), _)) => Err(failure),
        _ => Err(Failure::maybe_applied(Reason::Unavailable)),
    }
}

/// Notes that a run has arrived, and returns whether it has arrived before.
pub(crate) fn is_duplicate(node: &Transactor, id: u64, expires_ms: u64) -> bool {
    !node.regions.remember_run(id, expires_ms.saturating_add(KEPT_MS), node.env.time_ms())
}

/// Runs the commands of a door in another region. That door confirms the elements of a blocking pop with the id of its run.
pub(crate) async fn serve_run(
    node: &Transactor,
    mut run: Run,
    expires_ms: u64,
    (from, id): (RegionId, u64),
) -> PeerReply {
    let failed = |failure: Failure| PeerReply::Refused { failure: Box::new(failure) };
    if let Some(late_ms) = node.env.time_ms().checked_sub(expires_ms) {
        // By now, this may be a duplicate that `is_duplicate` has forgotten.
        let outcome = if late_ms < KEPT_MS { Outcome::NotApplied } else { Outcome::MaybeApplied };
        return failed(Failure { outcome, ..Failure::not_applied(Reason::TooLate) });
    }
    // The regions disagree while a change of `commands_in` spreads.
    if let Err(reason) = node.admit().and(
        deciding_region(node, &run)
            .is_ok_and(|other| other.is_none())
            .then_some(())
            .ok_or(Reason::StaleLayout),
    ) {
        return refused(reason);
    }
    let n = node.layout().n();
    (run.r, run.w) = (run.r.map(|r| r.within(n)), run.w.map(|w| w.within(n)));
    node.env.probe(Probe::RegionRan);
    match submit_guarded(node, run, Arrival::from_here(node.env.now())).await {
        Ok((ran, delivery)) => {
            let taken = delivery.as_ref().map(Delivery::taken);
            delivery.into_iter().for_each(|delivery| hand_over(node, from, id, delivery));
            PeerReply::Region(Box::new(RegionReply::Ran { taken, ran }))
        }
        Err(failure) => failed(failure),
    }
}

/// Publishes the messages of a round that has committed. If this region runs the commands of all regions, their clients may be waiting for
/// these messages too, for example to learn that a lock is free.
pub(in crate::transact) fn publish<'a>(
    node: &Transactor,
    runs: impl Iterator<Item = &'a Run>,
    messages: &[(Subject, Bytes, Bytes)],
) {
    let mut commands = runs.flat_map(|run| &run.commands);
    if node.has_regions() && commands.any(|command| node.settings(command.bucket()).commands_in.is_some()) {
        publish_in_all_regions(node, messages);
    } else {
        serve_publish(node, messages);
    }
}

pub(crate) fn publish_in_all_regions(node: &Transactor, messages: &[(Subject, Bytes, Bytes)]) {
    serve_publish(node, messages);
    if messages.is_empty() {
        return;
    }
    // All messages of this shard go to the same remote shard, which keeps them in order.
    let partition = PartitionId((node.options.shard % node.live().partitions()) as u16);
    for region in node.connected_regions() {
        let Some(remote) = node.remote_home(region, partition) else { continue };
        let request = RegionRequest::Publish { messages: messages.to_vec() };
        // Like any published message, these are lost if a link fails.
        node.spawn("publish in a region", async move |node| {
            _ = node.ask_region(&remote, partition, request).await
        });
    }
}

/// Publishes messages in this region.
pub(crate) fn serve_publish(node: &Transactor, messages: &[(Subject, Bytes, Bytes)]) -> PeerReply {
    messages.iter().for_each(|(subject, channel, message)| node.env.publish(*subject, channel, message));
    PeerReply::Merge
}

/// How long a run's id is kept after the run has expired, in milliseconds.
const KEPT_MS: u64 = 3000;
