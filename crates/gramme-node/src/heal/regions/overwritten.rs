//! Lets another region count a write as seen although it was overwritten before its push. Such a write is no sibling of any pushed record,
//! so it would leave a gap in the seen clocks there. Only a pull could fill that, and a pull that is not about recent writes scans the whole
//! partition. A hot key would cause such scans all the time.
//!
//! Invariant: a home counts such a write as seen only if its own durable record of the key contains the clock of the pushed record.

use super::complete_home;
use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::shard::Layer;
use gramme_core::codec::decode_record;
use gramme_core::limits::RECENT_DOTS_MAX;
use gramme_core::{Clock, Dot, PartitionId, Seen};
use gramme_wire::{Overwritten, PeerRequest, Pulled, RegionCall, RegionRequest};
use std::collections::BTreeMap;

/// Returns those of this shard's writes to a key that its record has overwritten, if there are any.
pub(super) fn find(
    node: &Healer,
    partition: PartitionId,
    pushed: &Pulled,
    dots: &[Dot],
) -> Option<Overwritten> {
    let (record, home) = (decode_record(&pushed.record).ok()?, node.home(partition)?);
    // Below the frontier, the clock may no longer cover what a write had replaced.
    let is_overwritten = |&&dot: &&Dot| {
        record.sibling(dot).is_none() && record.clock.covers(dot) && !home.reclaim().covers(dot)
    };
    let writes = Clock::from_intervals(dots.iter().filter(is_overwritten).map(|&dot| dot.into()));
    (!writes.is_empty()).then(|| Overwritten { key: pushed.key.clone(), clock: record.clock, writes })
}

/// Passes the overwritten writes of a push on to all their homes. Called once its records are stored.
pub(super) fn spread(node: &Healer, overwritten: Vec<Overwritten>, deadline: Mono) {
    let mut by_partition: BTreeMap<PartitionId, Vec<Overwritten>> = BTreeMap::new();
    for one in overwritten {
        by_partition.entry(node.partition_of(&one.key)).or_default().push(one);
    }
    for (partition, overwritten) in by_partition {
        let (own, request) = (node.region_id(), RegionRequest::Overwritten(overwritten.clone()));
        let call = RegionCall { from: own, to: own, reply_to: String::new(), request };
        for home in node.co_homes(partition) {
            // If the message is lost, that home pulls from this one.
            node.routes.send(home, partition, PeerRequest::Region(Box::new(call.clone())), deadline);
        }
        node.spawn("count overwritten writes", async move |node| {
            count_as_seen(&node, partition, overwritten).await
        });
    }
}

pub(crate) async fn count_as_seen(node: &Healer, partition: PartitionId, overwritten: Vec<Overwritten>) {
    let Some(replica) = complete_home(node, partition) else { return };
    let (generation, mut seen, mut room) =
        (node.generation_of(&replica).number, Seen::new(), RECENT_DOTS_MAX as u64);
    for Overwritten { key, clock, writes } in overwritten {
        let row = replica.row(&key);
        let is_merged =
            node.store.durable(&row).await.is_ok_and(|stored| stored.record().clock.contains(&clock));
        if !is_merged || !clock.contains(&writes) || writes.span() > room {
            continue;
        }
        room -= writes.span();
        for dot in writes
            .intervals()
            .iter()
            .flat_map(|run| (run.lo..run.hi).map(|n| Dot::new(run.incarnation, n + 1)))
        {
            seen.add(dot);
            node.store.recent().note(dot, &row);
        }
    }
    if !seen.is_empty() && replica.join_seen(&seen, generation).await.is_ok_and(|has_joined| has_joined) {
        node.env.probe(Probe::RegionOverwrittenSeen);
    }
}
