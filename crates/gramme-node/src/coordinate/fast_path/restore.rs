//! Stores several records of a backup or of another region at their homes, with one message to each home and one reply from it.
//!
//! This handles only the case where every home acknowledges everything in time. Otherwise the caller [restores](crate::coordinate::restore)
//! the records one by one, which is safe because merging a record twice changes nothing.

use super::forces_slow_path;
use crate::coordinate::OVERDUE;
use crate::env::Mono;
use crate::peers::{PeerOutcome, Step};
use crate::probe::Probe;
use crate::request::Health;
use crate::shard::Node;
use crate::shard::merge_batch::merge_batch;
use gramme_core::codec::decode_record;
use gramme_core::{Frontier, NodeId};
use gramme_wire::{PeerReply, PeerRequest, Pulled, Reason, Replicated};
use std::collections::BTreeMap;

/// Returns the records that the caller must still restore. The others are durable at all their homes.
pub(crate) async fn restore_batch<'a>(
    node: &Node,
    records: &'a [Pulled],
    sender_frontier: &Frontier,
    deadline: Mono,
) -> Vec<&'a Pulled> {
    let (live, now) = (node.live(), node.0.env.now());
    if records.len() < 2 || now < node.0.fast_path.no_batches_until.get() || forces_slow_path(node) {
        return records.iter().collect();
    }
    let (mut messages, mut singles) = (BTreeMap::<NodeId, Vec<Replicated>>::new(), Vec::new());
    for pulled @ Pulled { key, record } in records {
        let partition = node.partition_of(key);
        let is_eligible = |homes: &&[NodeId]| {
            let is_ready = |&home: &NodeId| match home == node.id() {
                true => node.home(partition).is_some(),
                false => node.health(home) == Health::Up,
            };
            homes.iter().all(is_ready)
                && decode_record(record).is_ok_and(|record| record.summaries().next().is_none())
        };
        let Some(homes) = live.fast_path_homes(partition).filter(is_eligible) else {
            singles.push(pulled);
            continue;
        };
        for &home in homes {
            let (key, record, sender_frontier) = (key.clone(), record.clone(), sender_frontier.clone());
            let replicated =
                Replicated { partition, key, record, sender_frontier, buffered: false, after: None };
            messages.entry(home).or_default().push(replicated);
        }
    }
    match is_acknowledged(node, live.fence(), messages, deadline.min(now + OVERDUE)).await {
        true => singles,
        false => records.iter().collect(),
    }
}

/// Sends each home its records. Returns whether all have stored them by the deadline.
async fn is_acknowledged(
    node: &Node,
    fence: u64,
    mut messages: BTreeMap<NodeId, Vec<Replicated>>,
    deadline: Mono,
) -> bool {
    let homes = messages.len();
    let Some(first) = messages.values().next() else { return true };
    let mut gather = node.0.routes.open(first[0].partition, deadline);
    let own = messages.remove(&node.id());
    for (peer, records) in messages {
        gather.ask(peer, PeerRequest::MergeBatch { fence, records });
    }
    if let Some(own) = own {
        merge_batch(node, node.id(), fence, own, gather.ask_here(node.id()));
    }
    for _ in 0..homes {
        match gather.next(deadline).await {
            Step::Outcome(_, PeerOutcome::Replied(PeerReply::Merge)) => continue,
            Step::Outcome(_, PeerOutcome::Replied(PeerReply::Refused { failure }))
                if failure.reason == Reason::Unsuitable =>
            {
                super::batch::pause_batches(node)
            }
            _ => {}
        }
        node.0.env.probe(Probe::BatchDissolved);
        return false;
    }
    true
}
