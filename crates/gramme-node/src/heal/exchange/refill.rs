//! Rebuilds a replica that is new or has lost data. The home pulls all records from every other home, including those that it already has.
//! If another home is down, the refill waits for it, which `gramme status` shows, and resumes as soon as it reconnects.
//!
//! Two homes that have both lost data also pull from each other, so each recovers what the other still has.

use crate::heal::Healer;
use crate::heal::exchange::receive;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::shard::Layer;
use gramme_core::{NodeId, PartitionId};
use std::rc::Rc;

/// Resumes all refills of this shard, by pulling from the connected homes that are still outstanding. Also marks a replica as complete if
/// it has already pulled from every other home, in case the node crashed before that mark was durable.
pub(crate) fn continue_all(node: &Healer) {
    for (partition, replica) in node.homes() {
        let co_homes = node.co_homes(partition);
        let awaited = replica.awaited(&co_homes);
        // A new home has nobody to pull from if all others were declared lost. Its copy counts as complete.
        let last = co_homes.last().copied().or(replica.is_filling().then_some(node.id()));
        if replica.is_incomplete()
            && awaited.is_empty()
            && let Some(last) = last
        {
            let replica = Rc::clone(&replica);
            node.spawn("end a refill", async move |node| mark_pulled(&node, &replica, last).await);
        }
        for home in awaited {
            if node.detector.borrow().is_connected(home) {
                node.exchange.want(partition, home);
            }
        }
    }
    receive::next(node);
}

/// Ends the refills of replicas that have no other home to pull from, because N = 1 or all others were declared lost. Data that only this
/// node had is gone.
///
/// Do not call this right at startup: the node may have lost the layout that names the other homes, and needs time to get it from its
/// peers.
pub(crate) fn end_without_others(node: &Healer) {
    let is_alone = |(partition, replica): &(PartitionId, Rc<Replica>)| {
        replica.is_incomplete() && node.co_homes(*partition).is_empty()
    };
    let alone: Vec<_> = node.homes().into_iter().filter(is_alone).collect();
    if alone.is_empty() {
        return;
    }
    node.env.probe(Probe::NobodyToRefillFrom);
    node.spawn("end refills", async move |node| {
        for (_, replica) in alone {
            mark_pulled(&node, &replica, node.id()).await;
        }
    });
}

/// Notes that this home has merged everything that another home holds.
pub(crate) async fn mark_pulled(node: &Healer, replica: &Replica, home: NodeId) {
    // If the store refuses the new state, the refill continues later from the durable state.
    let _ = replica.pulled_all_of(home, &node.co_homes(replica.partition())).await;
}
