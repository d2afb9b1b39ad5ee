//! Reads a large collection without transferring all its elements.
//!
//! Replicas reply with summaries instead of elements. The reader sends the checksum of the collection's version that it has, and a home
//! that knows this version includes the changes since then. The reader merges the replies first, and then fetches elements only for the
//! surviving siblings that still lack them.

use super::Reading;
use crate::coordinate::{OVERDUE, within};
use crate::shard::{fetch, now_or_later};
use gramme_core::{Dot, NodeId, Record};
use tokio::sync::oneshot;

impl Reading {
    /// Fetches the elements that the merged record lacks. Returns `false` if some did not arrive.
    pub(super) async fn fetch_elements(&mut self) -> bool {
        while let Some(dot) = self.next_missing() {
            let holders = self.replies.iter().filter(|reply| reply.record.sibling(dot).is_some());
            let holder = holders.map(|reply| reply.node).min_by_key(|&id| id != self.node.id());
            match self.fetch_from(holder.expect("each sibling came with an answer"), dot).await {
                Some(record) => self.merged = record,
                None => return false,
            }
        }
        if let Some(elements) = self.merged.large_collections().next() {
            self.node.store.borrow(&self.row, elements);
        }
        true
    }

    /// Fills in the merged record's elements from memory. Returns the first sibling whose elements are still missing.
    fn next_missing(&mut self) -> Option<Dot> {
        self.node.store.complete(&self.row, &mut self.merged, &[]);
        self.merged.summaries().next().map(|(dot, _)| dot)
    }

    /// Returns the merged record with the elements of one more sibling. Gives up if the holder goes silent. The fetch itself outlives this
    /// read, so that a later read finds the elements, however many there are.
    async fn fetch_from(&self, holder: NodeId, dot: Dot) -> Option<Record> {
        let (node, deadline) = (&self.node, self.gather.deadline());
        let (partition, key, mut record) = (self.partition, self.get.key.clone(), self.merged.clone());
        let (sender, mut receiver) = oneshot::channel();
        now_or_later(node, "fetch for a read", async move |node| {
            let is_wanted = |candidate: Dot| candidate == dot && !sender.is_closed();
            let fetched = fetch::complete(&node, holder, partition, &key, &mut record, &[], is_wanted).await;
            // Fails if the read has ended.
            let _ = sender.send(fetched.ok().map(|()| record));
        });
        loop {
            if let Some(fetched) = within(node, deadline.min(node.env.now() + OVERDUE), &mut receiver).await {
                return fetched.ok().flatten();
            }
            node.detect_silence();
            if node.is_silent(holder) || node.env.now() >= deadline {
                return None;
            }
            if holder != node.id() {
                node.ping_if_quiet(holder);
            }
        }
    }
}
