//! Sends lists of records or keys, with one message to each home and one reply from it.

use crate::coordinate::Coordinator;
use crate::peers::PendingReplies;
use crate::probe::Probe;
use crate::shard::merge_batch::merge_batch;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{PeerRequest, Replicated};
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

/// Sends each record to the home that it is paired with, which may be this node. The records must be one group of [`split_for_peers`], and
/// `gather` must be for the partition of one of them.
pub(super) fn send_records(
    node: &Coordinator,
    gather: &PendingReplies,
    layout_version: u64,
    records: impl Iterator<Item = (NodeId, Replicated)>,
) {
    let mut messages: BTreeMap<NodeId, Vec<Replicated>> = BTreeMap::new();
    records.for_each(|(home, record)| messages.entry(home).or_default().push(record));
    let own = messages.remove(&node.id());
    for (peer, records) in messages {
        gather.ask(peer, PeerRequest::MergeBatch { layout_version, records });
    }
    if let Some(own) = own {
        merge_batch(node, node.id(), layout_version, own, gather.ask_here(node.id()));
    }
    node.env.probe(Probe::BatchSent);
}
