//! Hands over a partition's data once this node is no longer one of its homes. As in hinted handoff, the node offers the data to every
//! home. It deletes its own copy once every home has durably seen all of the data (`docs/protocol/membership.md#ring-changes`). Writes went
//! to both old and new homes, so the homes usually have everything already, and one request to each is enough.
//!
//! Before the first offer, the node scans all rows and adds their dots to its seen clock. This is needed because the clock may have
//! dropped individual dots that follow a hole (a gap in the sequence numbers). Without the scan, the node could delete such a write before
//! any home has it.
//!
//! Invariant: nothing is deleted before every home has confirmed, from its own durable seen clock, that it has all of the data.
//!
//! The node sends no frontier along with this data, so values that the homes know to be deleted stay deleted.

use super::copies;
use crate::heal::runner::{self, Task};
use crate::peers::{PeerOutcome, Step};
use crate::probe::{Probe, Work};
use crate::replica::Replica;
use crate::ring::Membership;
use crate::shard::former::{is_former_home, remove_rows, scan_former_home};
use crate::shard::state::FormerHome;
use crate::store::rows::{
    self, KIND_CACHE_FRONTIERS, KIND_DATA, KIND_DUE, KIND_ELEMENT, KIND_FRONTIER, KIND_HINT_HOLDERS,
    KIND_MEMBERS, KIND_REPLICA, KIND_SEEN, KIND_SIZES, KIND_TREE,
};
use bytes::Bytes;
use gramme_core::limits::{HANDOFF_MS, OFFER_MS};
use gramme_core::{NodeId, PartitionId};
use gramme_storage::EngineError;
use gramme_wire::{PeerReply, PeerRequest};
use std::rc::Rc;
use std::time::Duration;

/// Runs forever. Each round tries to hand over every partition for which this node is no longer a home.
pub(crate) async fn run_loop(node: Membership) {
    let wait = async || node.env.sleep_until(node.env.now() + Duration::from_millis(HANDOFF_MS)).await;
    let step = async |()| {
        copies::offer_dropped(&node).await;
        let (all, mut errors) = (node.former_homes.borrow().clone(), Vec::new());
        for (partition, former) in all.into_iter().take_while(|_| !node.transfers.paused.get()) {
            let result = hand_over(&node, partition, &former).await;
            errors.extend(result.err().map(|error| (partition, error.to_string())));
        }
        runner::Step::Round(errors)
    };
    Task::new("handover").run(&node, wait, step).await;
}

async fn hand_over(
    node: &Membership,
    partition: PartitionId,
    former: &Rc<FormerHome>,
) -> Result<(), EngineError> {
    if !former.scanned.get() {
        // Requests that began while this node was a home may still be reading or writing the replica, so wait for them.
        if Rc::strong_count(former.replica()) > 1 {
            return Ok(());
        }
        scan_former_home(node, former.replica()).await?;
        former.scanned.set(is_former_home(node, former.replica()));
    }
    let lacking = former.lacking(&node.live().homes(partition));
    offer(node, partition, former.replica(), lacking).await.into_iter().for_each(|home| former.cover(home));
    let live = node.live();
    let homes = live.homes(partition);
    let is_covered = former.lacking(&homes).is_empty();
    let is_read = former.replica().is_serving_session(node.env.now());
    // Wait for any task that is repairing a damaged row. Otherwise it would write that row after the others have been deleted.
    let is_repairing = Rc::strong_count(former.replica()) > 1;
    // Meanwhile this node may have become a home again, or the live layouts may have changed.
    let is_mine =
        node.former_homes.borrow().get(&partition).is_some_and(|current| Rc::ptr_eq(current, former));
    if !is_covered || is_read || is_repairing || !is_mine || homes.is_empty() {
        return Ok(());
    }
    former.wiping.set(true);
    let wiped = wipe(node, partition, former.replica()).await;
    former.wiping.set(false);
    wiped?;
    node.env.probe(Probe::LeftWiped);
    let mut all = node.former_homes.borrow_mut();
    if all.get(&partition).is_some_and(|current| Rc::ptr_eq(current, former)) {
        all.remove(&partition);
    }
    Ok(())
}

/// Offers a replica's data to those of `homes` that are reachable. A home pulls what it lacks before it replies. Returns the homes that
/// have confirmed that they have everything.
pub(super) async fn offer(
    node: &Membership,
    partition: PartitionId,
    replica: &Replica,
    mut homes: Vec<NodeId>,
) -> Vec<NodeId> {
    homes.retain(|&home| node.is_reachable(home));
    let mut confirmed = Vec::new();
    if homes.is_empty() {
        return confirmed;
    }
    node.admission().slice_unless_idle(Work::Handoff, OFFER_BYTES * homes.len() as u64).await;
    // The offer leaves out void writes, because no home will ever have them.
    let seen = replica.ended().without_void(&replica.seen()).into_owned();
    let deadline = node.env.now() + Duration::from_millis(OFFER_MS);
    let body = PeerRequest::Offer { seen, former_home: true };
    let mut gather = node.routes.fan_out(&homes, partition, body, deadline);
    while let Step::Outcome(home, outcome) = gather.next(deadline).await {
        if matches!(outcome, PeerOutcome::Replied(PeerReply::Offer { covered: true })) {
            confirmed.push(home);
        }
    }
    confirmed
}

/// Removes all rows of a former home. It first deletes the rows that record which writes the replica has seen, and deletes the replica's
/// own row last. So if the node crashes partway through, it does not claim to have writes that it has deleted, and it offers the remaining
/// rows again.
async fn wipe(node: &Membership, partition: PartitionId, replica: &Replica) -> Result<(), EngineError> {
    let store = &node.store;
    let row = |kind| rows::row(partition.0, kind, &[]);
    let seen: Vec<Bytes> =
        replica.seen().rows().map(|(incarnation, _)| replica.seen_row_key(incarnation)).collect();
    let claims = [
        KIND_MEMBERS,
        KIND_HINT_HOLDERS,
        KIND_FRONTIER,
        KIND_CACHE_FRONTIERS,
        KIND_TREE,
        rows::KIND_TREE_LINK,
        KIND_SIZES,
    ]
    .map(row);
    store.change_raw(claims.into_iter().chain(seen).map(|row| (row, None)))?;
    store.wait_all().await?;
    for kind in [KIND_SEEN, KIND_DUE, KIND_DATA, KIND_ELEMENT] {
        remove_rows(node, row(kind)).await?;
    }
    store.change_raw([(row(KIND_REPLICA), None)])?;
    store.wait_all().await
}

const OFFER_BYTES: u64 = 1024;
