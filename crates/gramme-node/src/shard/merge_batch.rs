//! Stores the records of a `MergeBatch`, and replies once for all of them.

use super::Node;
use super::local::{buffer, merge_here, take_over};
use crate::peers::merge_reply;
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_wire::{PeerReply, PeerRequest, Replicated};
use std::cell::Cell;
use std::rc::Rc;

/// Replies `Merge` once this node has all records, or with the first refusal.
pub(crate) fn merge_batch(
    node: &Node,
    from: NodeId,
    fence: u64,
    mut records: Vec<Replicated>,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let mut last_batch = 0;
    node.0.store.prefetch(records.iter().map(|record| (record.partition, &record.key)));
    node.0.env.with_one_clock_reading(|| {
        records.retain(|Replicated { partition, key, record, buffered, after, .. }| {
            let Some(batch) = take_over(node, *partition, key, record, *after) else { return true };
            match buffered {
                true => buffer(node, *partition, key, batch),
                false => last_batch = batch,
            }
            false
        })
    });
    // The remaining records need a join or a disk read.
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
            fence,
            after,
            changes,
        };
        merge_here(node, from, partition, request, move |reply| joint.add(reply));
    }
    node.0.store.when_durable(last_batch, move |result| joint.add(merge_reply(result)));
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
