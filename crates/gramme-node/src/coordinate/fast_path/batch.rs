//! Replicates the changes of one commit, or the puts of several new keys, as a batch: one message to each other home, one reply from it, and one timer.
//!
//! A batch handles only the case where every home acknowledges everything in time. Otherwise its writes leave it, and each is resent as an
//! ordinary put, which knows about fallbacks and hints. Resending is safe because merging a record twice changes nothing.

use super::forces_slow_path;
use super::put::{FastPut, LocalPut};
use crate::coordinate::OVERDUE;
use crate::coordinate::put::Origin;
use crate::env::Mono;
use crate::peers::{Gather, PeerOutcome, Step, merge_reply};
use crate::probe::{Operation, Probe};
use crate::replica::Replica;
use crate::shard::Node;
use crate::shard::state::{PEERS_MAX, Unconfirmed};
use futures_util::future::join_all;
use gramme_core::limits::MERGE_BATCH_BYTES_MAX;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::transact::Receipt;
use gramme_wire::{Acks, Failure, PeerReply, PeerRequest, Put, Reason, Replicated};
use std::collections::BTreeMap;
use std::time::Duration;

/// For each key, whether W nodes have its write.
pub(crate) type WriteResults = Vec<(Key, Result<Receipt, Box<Failure>>)>;

/// Stores the changes of a commit locally, and collects them into batches.
pub(crate) struct BatchBuilder<'n> {
    node: &'n Node,
    deadline: Mono,
    writes: Vec<Write>,
    bytes: usize,
    sent: Vec<WriteBatch>,
}

struct Write {
    put: LocalPut,
    /// Holds up the partition's next primary until W nodes have the write.
    unconfirmed: Option<Unconfirmed>,
}

impl<'n> BatchBuilder<'n> {
    /// Returns `None` unless a batch is worthwhile for this many changes.
    pub(crate) fn new(
        node: &'n Node,
        changes: usize,
        timeout: std::time::Duration,
    ) -> Option<BatchBuilder<'n>> {
        let now = node.0.env.now();
        (changes > 1 && now >= node.0.fast_path.no_batches_until.get()).then(|| BatchBuilder {
            node,
            deadline: now + timeout,
            writes: Vec::with_capacity(changes),
            bytes: 0,
            sent: Vec::new(),
        })
    }

    /// Stores a write whose key is not locked, except by its own round. Returns `false`, without writing anything, if the write needs a put
    /// of its own.
    pub(crate) fn add(&mut self, partition: PartitionId, put: &Put, origin: Origin) -> bool {
        let node = self.node;
        // A large collection is replicated as a delta, and needs a longer timeout.
        let is_small = |home: &Replica| {
            let stored = node.0.store.cached(&home.row(&put.key));
            put.work_ms() == 0 && stored.is_none_or(|stored| stored.large_collections().next().is_none())
        };
        let Some(put) = LocalPut::store(node, partition, put, origin, self.deadline, is_small) else {
            return false;
        };
        self.bytes += put.written.minted.sent.record.len();
        self.writes
            .push(Write { put, unconfirmed: origin.decided().map(|_| node.0.locks.count_write(partition)) });
        if self.bytes >= MERGE_BATCH_BYTES_MAX || forces_slow_path(node) {
            self.cut();
        }
        true
    }

    /// Sends the remaining writes, and returns all batches.
    pub(crate) fn send(mut self) -> Vec<WriteBatch> {
        self.cut();
        self.sent
    }

    fn cut(&mut self) {
        if !self.writes.is_empty() {
            self.sent.push(WriteBatch::send(self.node, std::mem::take(&mut self.writes), self.deadline));
            self.bytes = 0;
        }
    }
}

/// Writes that have been stored locally and sent to their other homes.
pub(crate) struct WriteBatch {
    node: Node,
    writes: Vec<Write>,
    gather: Gather,
    began: Mono,
    /// When the writes that still lack a quorum leave the batch.
    late_at: Mono,
    is_local_done: bool,
}

impl WriteBatch {
    fn send(node: &Node, writes: Vec<Write>, deadline: Mono) -> WriteBatch {
        let (first, began) = (&writes[0].put, node.0.env.now());
        let share = writes.len() * PEERS_MAX / first.live.members().len().saturating_sub(1).max(PEERS_MAX);
        let mut messages: BTreeMap<NodeId, Vec<Replicated>> = BTreeMap::new();
        for Write { put: LocalPut { partition, asked, sender_frontier, written, .. }, .. } in &writes {
            for asked in asked.iter().flatten() {
                messages.entry(asked.peer).or_insert_with(|| Vec::with_capacity(share)).push(Replicated {
                    partition: *partition,
                    key: written.key.clone(),
                    record: written.minted.sent.record.clone(),
                    sender_frontier: sender_frontier.clone(),
                    buffered: written.buffered,
                    after: written.minted.sent.after,
                });
            }
        }
        // Leaving early helps only if some node could be a fallback.
        let timeout = match first.live.members().len() > first.live.reads().n() {
            true => messages.keys().map(|&peer| node.0.detector.borrow().fallback_after(peer)).max(),
            false => None,
        };
        let gather = node.0.routes.open(first.partition, deadline);
        gather.watch_silence(true);
        for (peer, records) in messages {
            gather.ask(peer, PeerRequest::MergeBatch { fence: first.live.fence(), records });
        }
        let last_durable = writes.iter().rfind(|write| !write.put.written.buffered);
        if let Some(Write { put, .. }) = last_durable {
            let own = gather.ask_here(node.id());
            node.0.store.when_durable(put.written.minted.batch, move |result| own(merge_reply(result)));
        }
        node.0.env.probe(Probe::BatchSent);
        let (is_local_done, late_at) = (last_durable.is_none(), began + timeout.unwrap_or(OVERDUE));
        WriteBatch { node: node.clone(), writes, gather, began, late_at, is_local_done }
    }

    /// Waits until W nodes have each write. The other homes' replies are collected in the background.
    pub(crate) async fn finish(mut self) -> WriteResults {
        let (node, mut singles) = (self.node.clone(), Vec::new());
        while !self.writes.iter().all(|write| self.has_quorum(&write.put)) {
            let leaving = self.next_reply(self.late_at).await;
            singles.extend(leaving.into_iter().map(|write| self.resend(&node, write)));
        }
        let took = node.0.env.now().since(self.began);
        let mut results = Vec::with_capacity(self.writes.len() + singles.len());
        for Write { put, unconfirmed } in &mut self.writes {
            let acks = Acks { homes: 1 + put.acknowledged() as u8, fallbacks: 0 };
            let receipt = Receipt::new(put.partition, &put.written.done(node.id(), acks));
            results.push((
                put.written.key.clone(),
                check_term(unconfirmed.take()).and(Ok(receipt)).map_err(Box::new),
            ));
            node.coordinated(Operation::Put, took, true);
        }
        if self.gather.is_waiting() && !self.writes.is_empty() {
            node.spawn("late replies to a batch", async move |_| self.collect_late().await);
        }
        results.extend(join_all(singles.into_iter().map(Single::finish)).await);
        results
    }

    async fn collect_late(mut self) {
        let node = self.node.clone();
        while self.gather.is_waiting() && !self.writes.is_empty() {
            // A put that is dropped continues in the background.
            self.next_reply(self.began + OVERDUE)
                .await
                .into_iter()
                .for_each(|write| _ = self.resend(&node, write));
        }
    }

    fn has_quorum(&self, put: &LocalPut) -> bool {
        self.is_local_done && 1 + put.acknowledged() >= put.written.need
    }

    /// Waits for one reply. Returns the writes that must leave the batch.
    async fn next_reply(&mut self, until: Mono) -> Vec<Write> {
        match self.gather.next(until).await {
            Step::Outcome(peer, PeerOutcome::Replied(PeerReply::Merge)) => {
                self.is_local_done |= peer == self.node.id();
                let asked = self.writes.iter_mut().flat_map(|write| write.put.asked.iter_mut().flatten());
                asked.filter(|asked| asked.peer == peer).for_each(|asked| asked.has_record = true);
                return self.writes.extract_if(.., |_| forces_slow_path(&self.node)).collect();
            }
            Step::Outcome(_, PeerOutcome::Replied(PeerReply::Refused { failure }))
                if failure.reason == Reason::Unsuitable =>
            {
                pause_batches(&self.node)
            }
            _ => {}
        }
        self.node.0.env.probe(Probe::BatchDissolved);
        std::mem::take(&mut self.writes)
    }

    fn resend<'n>(&self, node: &'n Node, Write { put, unconfirmed }: Write) -> Single<'n> {
        let (partition, key) = (put.partition, put.written.key.clone());
        Single { partition, key, put: put.replicate(node, self.gather.deadline()), unconfirmed }
    }
}

/// A write that has left its batch.
struct Single<'n> {
    partition: PartitionId,
    key: Key,
    put: FastPut<'n>,
    unconfirmed: Option<Unconfirmed>,
}

impl Single<'_> {
    async fn finish(self) -> (Key, Result<Receipt, Box<Failure>>) {
        let result = self.put.finish().await;
        let result = check_term(self.unconfirmed).and(result);
        (self.key, result.map(|done| Receipt::new(self.partition, &done)).map_err(Box::new))
    }
}

fn check_term(unconfirmed: Option<Unconfirmed>) -> Result<(), Failure> {
    unconfirmed.map_or(Ok(()), |unconfirmed| unconfirmed.check_term())
}

/// Called when a peer finds a batch unsuitable. It probably has another number of shards, so no shard of it owns all partitions of a batch.
pub(super) fn pause_batches(node: &Node) {
    node.0.fast_path.no_batches_until.set(node.0.env.now() + UNSUITABLE_PAUSE);
}

const UNSUITABLE_PAUSE: Duration = Duration::from_secs(10);
