//! Stores the changes of one commit, or the puts of several new keys, and replicates them as a [`Batch`]. If that dissolves, each write
//! continues as an ordinary put, which knows about fallbacks and hints.

use super::forces_slow_path;
use super::put::LocalPut;
use crate::coordinate::batch::{Batch, split_for_peers};
use crate::coordinate::put::{self, Origin, Writing};
use crate::coordinate::{Coordinator, OVERDUE};
use crate::env::Mono;
use crate::peers::merge_reply;
use crate::probe::Operation;
use crate::replica::Replica;
use crate::shard::Layer;
use crate::shard::state::Unconfirmed;
use futures_util::future::join_all;
use gramme_core::limits::MERGE_BATCH_BYTES_MAX;
use gramme_core::{Key, PartitionId};
use gramme_wire::transact::Receipt;
use gramme_wire::{Acks, Failure, Put, Replicated};

/// For each key, whether W nodes have its write.
pub(crate) type WriteResults = Vec<(Key, Result<Receipt, Box<Failure>>)>;

/// Stores the changes of a commit locally, and collects them into batches.
pub(crate) struct BatchBuilder<'n> {
    node: &'n Coordinator,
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
        node: &'n Coordinator,
        changes: usize,
        timeout: std::time::Duration,
    ) -> Option<BatchBuilder<'n>> {
        (changes > 1).then(|| BatchBuilder {
            node,
            deadline: node.env.now() + timeout,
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
            let stored = node.store.cached(&home.row(&put.key));
            put.work_ms() == 0 && stored.is_none_or(|stored| stored.large_collections().next().is_none())
        };
        let Some(put) = LocalPut::store(node, partition, put, origin, self.deadline, is_small) else {
            return false;
        };
        self.bytes += put.written.minted.sent.record.len();
        self.writes
            .push(Write { put, unconfirmed: origin.decided().map(|_| node.locks.count_write(partition)) });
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
        let groups =
            split_for_peers(self.node, std::mem::take(&mut self.writes), |write| write.put.partition);
        self.sent.extend(groups.into_iter().map(|writes| WriteBatch::send(self.node, writes, self.deadline)));
        self.bytes = 0;
    }
}

/// Writes that have been stored locally and sent to their other homes.
pub(crate) struct WriteBatch {
    node: Coordinator,
    writes: Vec<Write>,
    batch: Batch,
    began: Mono,
    /// When the writes that still lack a quorum leave the batch.
    late_at: Mono,
    is_local_done: bool,
}

impl WriteBatch {
    fn send(node: &Coordinator, writes: Vec<Write>, deadline: Mono) -> WriteBatch {
        let (first, began) = (&writes[0].put, node.env.now());
        let copies = writes
            .iter()
            .flat_map(|write| write.put.asked.iter().flatten().map(|asked| (asked.peer, &write.put)));
        let records = copies.map(|(peer, put)| (peer, replicated(put)));
        let batch = Batch::send(node, (first.partition, first.live.layout_version()), records, deadline);
        batch.gather.watch_silence(true);
        // Leaving early helps only if some node could be a fallback.
        let timeout = match first.live.members().len() > first.live.reads().n() {
            true => batch
                .gather
                .awaited()
                .into_iter()
                .map(|peer| node.detector.borrow().fallback_after(peer))
                .max(),
            false => None,
        };
        let last_durable = writes.iter().rfind(|write| !write.put.written.buffered);
        if let Some(Write { put, .. }) = last_durable {
            let own = batch.gather.ask_here(node.id());
            node.store.when_durable(put.written.minted.batch, move |result| own(merge_reply(result)));
        }
        let (is_local_done, late_at) = (last_durable.is_none(), began + timeout.unwrap_or(OVERDUE));
        WriteBatch { node: node.clone(), writes, batch, began, late_at, is_local_done }
    }

    /// Waits until W nodes have each write. The other homes' replies are collected in the background.
    pub(crate) async fn finish(mut self) -> WriteResults {
        let (node, mut singles) = (self.node.clone(), Vec::new());
        while !self.writes.iter().all(|write| self.has_quorum(&write.put)) {
            let leaving = self.next_reply(self.late_at).await;
            singles.extend(leaving.into_iter().map(|write| self.finish_alone(write)));
        }
        let took = node.env.now().since(self.began);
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
        if self.batch.gather.is_waiting() && !self.writes.is_empty() {
            node.spawn("late replies to a batch", async move |_| self.collect_late().await);
        }
        results.extend(join_all(singles).await);
        results
    }

    async fn collect_late(mut self) {
        while self.batch.gather.is_waiting() && !self.writes.is_empty() {
            for write in self.next_reply(self.began + OVERDUE).await {
                let mut writing = self.resend(write.put);
                self.node.spawn("late answers of a put", async move |_| writing.collect_late().await);
            }
        }
    }

    fn has_quorum(&self, put: &LocalPut) -> bool {
        self.is_local_done && 1 + put.acknowledged() >= put.written.need
    }

    /// Waits for one reply. Returns the writes that must leave the batch.
    async fn next_reply(&mut self, until: Mono) -> Vec<Write> {
        let Some(home) = self.batch.next_ack(until).await else { return std::mem::take(&mut self.writes) };
        self.is_local_done |= home == self.node.id();
        let asked = self.writes.iter_mut().flat_map(|write| write.put.asked.iter_mut().flatten());
        asked.filter(|asked| asked.peer == home).for_each(|asked| asked.has_record = true);
        self.writes.extract_if(.., |_| forces_slow_path(&self.node)).collect()
    }

    /// Continues a write that has left the batch, in a task of its own. Returns a future of its result.
    fn finish_alone(
        &self,
        write: Write,
    ) -> impl Future<Output = (Key, Result<Receipt, Box<Failure>>)> + use<> {
        let (partition, key) = (write.put.partition, write.put.written.key.clone());
        let result = put::spawn(&self.node, self.resend(write.put).at_primary(), self.began);
        async move {
            let result = result.await;
            let result = check_term(write.unconfirmed).and(result);
            (key, result.map(|done| Receipt::new(partition, &done)).map_err(Box::new))
        }
    }

    fn resend(&self, LocalPut { partition, live, asked, written, .. }: LocalPut) -> Writing {
        Writing::resend(&self.node, (partition, live), asked, written, self.batch.gather.deadline())
    }
}

fn replicated(LocalPut { partition, sender_frontier, written, .. }: &LocalPut) -> Replicated {
    Replicated {
        partition: *partition,
        key: written.key.clone(),
        record: written.minted.sent.record.clone(),
        sender_frontier: sender_frontier.clone(),
        buffered: written.buffered,
        after: written.minted.sent.after,
    }
}

fn check_term(unconfirmed: Option<Unconfirmed>) -> Result<(), Failure> {
    unconfirmed.map_or(Ok(()), |unconfirmed| unconfirmed.check_term())
}
