//! Finds a key's homes and each one's record, for operators and tests.

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::{PeerOutcome, Step};
use crate::request::Located;
use crate::shard::local;
use gramme_core::codec::decode_record;
use gramme_core::reclaim::reclaimable;
use gramme_core::{Key, NodeId, Record};
use gramme_wire::{PeerReply, PeerRequest};

/// Requests a key's record from every home, and waits for the replies until the deadline.
pub(crate) async fn locate(node: &Coordinator, key: Key, deadline: Mono) -> Located {
    let partition = node.partition_of(&key);
    let homes = node.live().homes(partition);
    let others: Vec<NodeId> = homes.iter().copied().filter(|&home| home != node.id()).collect();
    let mut gather = node.routes.fan_out(&others, partition, PeerRequest::read(key.clone()), deadline);
    let mut found: Vec<(NodeId, Result<Option<Record>, String>)> =
        homes.iter().map(|&home| (home, Err("it did not answer in time".to_string()))).collect();
    if homes.contains(&node.id()) {
        local::read_here(node, partition, &key, gather.deadline(), gather.ask_here(node.id()));
    }
    while let Step::Outcome(peer, reply) = gather.next(deadline).await {
        if let Some(entry) = found.iter_mut().find(|entry| entry.0 == peer) {
            entry.1 = record_from(reply, node.past_ms());
        }
    }
    Located {
        now_ms: node.reading_ms(),
        partition,
        homes: found,
        fallbacks: node.live().fallbacks(partition).to_vec(),
    }
}

fn record_from(reply: PeerOutcome, past_ms: u64) -> Result<Option<Record>, String> {
    match reply {
        PeerOutcome::Replied(PeerReply::Read { record, frontier, .. }) => {
            let found = record.as_ref().map(decode_record).transpose().map_err(|bad| bad.to_string())?;
            // A record that may be reclaimed counts as removed, even if the home has not removed it yet.
            Ok(found.filter(|record| !reclaimable(record, &frontier, past_ms)))
        }
        other => Err(other.to_string()),
    }
}
