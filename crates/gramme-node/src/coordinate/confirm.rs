//! Asks the homes of a partition whether they have a client's writes on disk, for WAIT.

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::{PeerOutcome, Step};
use crate::shard::now_or_later;
use gramme_core::{Incarnation, NodeId, PartitionId};
use gramme_wire::transact::Receipt;
use gramme_wire::{PeerReply, PeerRequest};
use std::ops::RangeInclusive;

/// Returns how many homes have a receipt's writes on disk. Stops waiting once `wanted` homes have confirmed. If the receipt names no writes
/// (`first` is 0), every home that replies counts.
pub(crate) async fn confirm(node: &Coordinator, receipt: Receipt, wanted: u8, deadline: Mono) -> u8 {
    let Receipt { partition, incarnation, first, last, .. } = receipt;
    let homes = node.live().homes(partition);
    let others: Vec<NodeId> =
        homes.iter().copied().filter(|&home| home != node.id() && node.reaches(home)).collect();
    let request = PeerRequest::Confirm { incarnation, first, last };
    let mut gather = node.routes.fan_out(&others, partition, request, deadline);
    let own = gather.ask_here(node.id());
    now_or_later(node, "confirm", async move |node| {
        own(confirm_here(&node, partition, incarnation, first..=last).await)
    });
    let mut count = 0;
    while count < wanted
        && let Step::Outcome(_, reply) = gather.next(deadline).await
    {
        count += u8::from(matches!(reply, PeerOutcome::Replied(PeerReply::Confirmed { is_durable: true })));
    }
    // During a ring change a partition has more homes, some of which will drop it.
    count.min(node.layout().n() as u8)
}

/// Replies whether this node is a home that has these writes, after waiting for them to reach its disk.
pub(crate) async fn confirm_here(
    node: &Coordinator,
    partition: PartitionId,
    incarnation: Incarnation,
    writes: RangeInclusive<u64>,
) -> PeerReply {
    let (first, last) = writes.into_inner();
    let has_all = node.home(partition).is_some_and(|home| {
        first == 0 || home.seen().row(incarnation).is_some_and(|row| row.has_all(first, last))
    });
    PeerReply::Confirmed { is_durable: has_all && node.store.wait_all().await.is_ok() }
}
