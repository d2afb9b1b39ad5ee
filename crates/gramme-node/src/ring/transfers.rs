//! Reports what a shard pulls and hands over during a ring change.
//!
//! The counts start at 0 with each process. The remaining work is derived from the state of the replicas.

use crate::replica::Replica;
use crate::request::{Incoming, Outgoing, TransfersStatus};
use crate::ring::Membership;
use gramme_core::PartitionId;
use std::rc::Rc;

/// What this shard pulls and hands over.
pub(crate) fn status(node: &Membership) -> TransfersStatus {
    let (live, me) = (node.live(), node.id());
    let transfers = &node.transfers;
    let is_gained =
        |partition: PartitionId| live.newest().is_home(partition, me) && !live.reads().is_home(partition, me);
    let incoming = |(partition, replica): (PartitionId, Rc<Replica>)| {
        let co_homes = node.co_homes(partition);
        let pending = replica.awaited(&co_homes);
        let pulled = transfers.counts_for(partition);
        let done = co_homes.into_iter().filter(|home| !pending.contains(home)).collect();
        Incoming { partition, done, pending, records: pulled.records, bytes: pulled.bytes }
    };
    let homes = node.homes();
    let arrived =
        homes.iter().filter(|(partition, replica)| is_gained(*partition) && !replica.is_incomplete()).count();
    let incomplete = homes.into_iter().filter(|(_, replica)| replica.is_incomplete());
    let incoming: Vec<Incoming> = incomplete.map(incoming).collect();
    let outgoing = node
        .former_homes
        .borrow()
        .iter()
        .map(|(&partition, former)| Outgoing { partition, pending: former.lacking(&live.homes(partition)) })
        .collect();
    let (bytes, bytes_per_s) = transfers.bytes(node.env.now());
    TransfersStatus { incoming, arrived, outgoing, paused: transfers.paused.get(), bytes, bytes_per_s }
}
