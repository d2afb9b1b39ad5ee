//! Replicates a list of records, with one message to each home and one reply from it. Commits, imports and restores use this.
//!
//! A batch handles only the case where every home acknowledges everything in time. Otherwise it dissolves, and its owner
//! [spreads](super::spread) each record alone. That is safe because merging a record twice changes nothing.

use super::OVERDUE;
use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::{PeerOutcome, PendingReplies, Step};
use crate::probe::Probe;
use crate::shard::merge_batch::merge_batch;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{PeerReply, PeerRequest, Replicated};
use std::collections::BTreeMap;

/// Whether this shard's partitions belong to several shards at some peer.
pub(super) fn must_split(node: &Coordinator) -> bool {
    !node.options.shards.is_multiple_of(node.env.shard_stride())
}

/// Splits items of this shard into groups that belong to one shard at every peer too. There is only one, unless some peer has another
/// number of shards.
pub(super) fn split_for_peers<T>(
    node: &Coordinator,
    items: Vec<T>,
    partition_of: impl Fn(&T) -> PartitionId,
) -> Vec<Vec<T>> {
    if !must_split(node) {
        return Vec::from_iter((!items.is_empty()).then_some(items));
    }
    let stride = node.env.shard_stride();
    let mut groups: BTreeMap<usize, Vec<T>> = BTreeMap::new();
    for item in items {
        groups.entry(usize::from(partition_of(&item).0) % stride).or_default().push(item);
    }
    groups.into_values().collect()
}

/// Records that have been sent to their homes.
pub(super) struct Batch {
    node: Coordinator,
    pub(super) gather: PendingReplies,
    /// The most records that one home has got.
    records_max: usize,
}

impl Batch {
    /// Sends each record to the home that it is paired with, which may be this node. The records must be one group of
    /// [`split_for_peers`], and `partition` that of one of them.
    pub(super) fn send(
        node: &Coordinator,
        (partition, layout_version): (PartitionId, u64),
        records: impl Iterator<Item = (NodeId, Replicated)>,
        deadline: Mono,
    ) -> Batch {
        let mut messages: BTreeMap<NodeId, Vec<Replicated>> = BTreeMap::new();
        records.for_each(|(home, record)| messages.entry(home).or_default().push(record));
        let records_max = messages.values().map(Vec::len).max().unwrap_or(0);
        let (gather, own) = (node.routes.open(partition, deadline), messages.remove(&node.id()));
        for (peer, records) in messages {
            gather.ask(peer, PeerRequest::MergeBatch { layout_version, records });
        }
        if let Some(own) = own {
            merge_batch(node, node.id(), layout_version, own, gather.ask_here(node.id()));
        }
        node.env.probe(Probe::BatchSent);
        Batch { node: node.clone(), gather, records_max }
    }

    /// Waits for the next home that has stored all its records. Returns `None` if the batch must dissolve.
    pub(super) async fn next_ack(&mut self, mut until: Mono) -> Option<NodeId> {
        loop {
            let (step, now) = (self.gather.next(until).await, self.node.env.now());
            match step {
                Step::Outcome(home, PeerOutcome::Replied(PeerReply::Merge)) => return Some(home),
                // Busy homes would get every record twice.
                Step::Timeout if now < self.gather.deadline() && !self.may_resend() => until = now + OVERDUE,
                _ => break,
            }
        }
        self.node.env.probe(Probe::BatchDissolved);
        None
    }

    fn may_resend(&self) -> bool {
        self.node.may_resend_many(self.records_max, self.gather.awaited())
    }
}
