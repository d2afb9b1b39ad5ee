//! Hands popped elements from the region that runs a database's commands to the door in another region.
//!
//! The node that ran the pop keeps its delivery open until the door confirms that it has begun its own. So the elements are protected while
//! the reply travels between the regions.

use super::{Delivery, copies};
use crate::shard::Layer;
use crate::shard::state::Remote;
use crate::transact::Transactor;
use gramme_core::{PartitionId, RegionId};
use gramme_wire::{PeerReply, RegionRequest};
use std::time::Duration;

/// Puts the elements back, unless the door confirms the run `id`. Waits for as long as the door's region is cut off.
pub(in crate::transact) fn hand_over(node: &Transactor, region: RegionId, id: u64, delivery: Delivery) {
    node.door.deliveries.handed_over.borrow_mut().insert(id, delivery.number);
    node.spawn("hand a pop to a region", async move |node| {
        let (handed_over, mut polls) = (&node.door.deliveries.handed_over, 0);
        while polls < polls_max(&node) && node.is_linked(region) && handed_over.borrow().contains_key(&id) {
            node.env.sleep_until(node.env.now() + POLL).await;
            polls = if node.reaches_region(region) { polls + 1 } else { 0 };
        }
        handed_over.borrow_mut().remove(&id);
        drop(delivery);
    });
}

/// Handles the door's confirmation.
pub(crate) fn pop_received(node: &Transactor, id: u64) -> PeerReply {
    let delivery = node.door.deliveries.handed_over.borrow_mut().remove(&id);
    delivery.into_iter().for_each(|number| copies::close(node, number));
    PeerReply::Merge
}

/// Protects the elements that this door has just received from another region, and then confirms the run `id`, if that is wanted.
pub(in crate::transact) async fn take_from_region(
    node: &Transactor,
    remote: Remote,
    partition: PartitionId,
    id: Option<u64>,
) {
    copies::place(node, node.door.deliveries.claimed.take()).await;
    let Some(id) = id else { return };
    // A node that is stopping makes the first attempt.
    let mut in_flight = Some(node.track_in_flight());
    node.spawn("confirm a pop to a region", async move |node| {
        let mut polls = 0;
        while polls < 2 * polls_max(&node) && node.is_linked(remote.region) {
            let (request, deadline) = (RegionRequest::Received { id }, node.env.now() + POLL);
            if node.call_region(&remote, partition, request, deadline).await.is_ok() {
                return;
            }
            in_flight.take();
            node.env.sleep_until(deadline).await;
            polls = if node.reaches_region(remote.region) { polls + 1 } else { 0 };
        }
    });
}

/// Long enough to notice that a region is cut off.
fn polls_max(node: &Transactor) -> u64 {
    2 * node.timeouts().region_silence().as_secs() / POLL.as_secs()
}

const POLL: Duration = Duration::from_secs(1);
