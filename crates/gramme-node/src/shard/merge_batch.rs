//! Stores the records of a `MergeBatch`, and replies once for all of them.

use super::local::{buffer, merge_here, take_over};
use super::{Shard, now_or_later};
use crate::peers::merge_reply;
use crate::store::BatchId;
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_wire::{PeerReply, PeerRequest, Replicated};
use std::cell::Cell;
use std::rc::Rc;

/// Replies `Merge` once this node has all records, or with the first refusal.
pub(crate) fn merge_batch(
    node: &Shard,
    from: NodeId,
    layout_version: u64,
    mut records: Vec<Replicated>,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let last_batch = overwrite_all(node, &mut records);
    if records.len() < 2 {
        return merge_each(node, from, layout_version, records, last_batch, respond);
    }
    now_or_later(node, "merge a batch", async move |node| {
        node.store.preload(records.iter().map(|record| (record.partition, &record.key))).await;
        // If this node has adopted a layout meanwhile, the merges refuse the records.
        let is_stale = layout_version > 0 && layout_version < node.live().layout_version();
        let last_batch = last_batch.max(if is_stale { 0 } else { overwrite_all(&node, &mut records) });
        merge_each(&node, from, layout_version, records, last_batch, respond);
    });
}

/// Stores the records that need neither a join nor a disk read, and removes them from the list. Returns the batch to wait for.
fn overwrite_all(node: &Shard, records: &mut Vec<Replicated>) -> BatchId {
    let mut last_batch = 0;
    node.store.prefetch(records.iter().map(|record| (record.partition, &record.key)));
    node.env.with_one_clock_reading(|| {
        records.retain(|Replicated { partition, key, record, buffered, after, .. }| {
            let Some(batch) = take_over(node, *partition, key, record, *after) else { return true };
            match buffered {
                true => buffer(node, *partition, key, batch),
                false => last_batch = batch,
            }
            false
        })
    });
    last_batch
}

fn merge_each(
    node: &Shard,
    from: NodeId,
    layout_version: u64,
    records: Vec<Replicated>,
    last_batch: BatchId,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let joint =
        Rc::new(JointReply { missing: Cell::new(1 + records.len()), respond: Cell::new(Some(respond)) });
    for Replicated { partition, key, record, sender_frontier, buffered, after } in records {
        let (changes, joint) = (Bytes::new(), joint.clone());
        let request = PeerRequest::Merge {
            key,
            record,
            hint_for: None,
            sender_frontier,
            buffered,
            layout_version,
            after,
            changes,
        };
        merge_here(node, from, partition, request, move |reply| joint.add(reply));
    }
    node.store.when_durable(last_batch, move |result| joint.add(merge_reply(result)));
}

/// Combines the replies to the parts of a batch.
struct JointReply<F> {
    missing: Cell<usize>,
    respond: Cell<Option<F>>,
}

impl<F: FnOnce(PeerReply)> JointReply<F> {
    fn add(&self, reply: PeerReply) {
        self.missing.set(self.missing.get() - 1);
        if (self.missing.get() == 0 || reply != PeerReply::Merge)
            && let Some(respond) = self.respond.take()
        {
            respond(reply);
        }
    }
}
