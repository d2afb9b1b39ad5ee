//! Reads a large collection without sending all its elements.
//!
//! Replicas answer with summaries. The reader tells them which state it has, and a home that knows it adds what has changed since.
//! The reader joins the answers first, and then fetches only the states that are left and that it still lacks.

use super::Reading;
use crate::coordinate::{OVERDUE, within};
use crate::shard::{fetch, now_or_later};
use gramme_core::{Dot, NodeId, Record};
use tokio::sync::oneshot;

impl Reading {
    /// Completes the joined answers. Returns `false` if some elements have not come.
    pub(super) async fn fetch_elements(&mut self) -> bool {
        while let Some(dot) = self.lacking() {
            let holders = self.answered.iter().filter(|held| held.record.sibling(dot).is_some());
            let holder = holders.map(|held| held.node).min_by_key(|&id| id != self.node.id());
            match self.fetch_from(holder.expect("each sibling came with an answer"), dot).await {
                Some(record) => self.merged = record,
                None => return false,
            }
        }
        if let Some(elements) = self.merged.large_collections().next() {
            self.node.0.store.borrow(&self.row, elements);
        }
        true
    }

    /// Completes the joined answers from memory. Returns the first sibling whose elements are not there.
    fn lacking(&mut self) -> Option<Dot> {
        self.node.0.store.complete(&self.row, &mut self.merged, &[]);
        self.merged.summaries().next().map(|(dot, _)| dot)
    }

    /// Returns the joined answers with the elements of one more sibling. Waits no longer than the holder answers. A fetch that has
    /// begun goes on without this read, so that a later one finds the elements however many they are.
    async fn fetch_from(&self, holder: NodeId, dot: Dot) -> Option<Record> {
        let (node, deadline) = (&self.node, self.gather.deadline());
        let (partition, key, mut record) = (self.partition, self.get.key.detached(), self.merged.clone());
        let (answer, mut answered) = oneshot::channel();
        now_or_later(node, "fetch for a read", async move |node| {
            let is_wanted = |it: Dot| it == dot && !answer.is_closed();
            let fetched = fetch::complete(&node, holder, partition, &key, &mut record, &[], is_wanted).await;
            // Fails if the read has ended.
            let _ = answer.send(fetched.ok().map(|()| record));
        });
        loop {
            if let Some(fetched) = within(node, deadline.min(node.0.env.now() + OVERDUE), &mut answered).await
            {
                return fetched.ok().flatten();
            }
            node.listen();
            if node.is_silent(holder) || node.0.env.now() >= deadline {
                return None;
            }
            if holder != node.id() {
                node.ping_if_quiet(holder);
            }
        }
    }
}
