//! Stores the changes of committed entries in the records, and waits until a majority of the homes has them.
//!
//! An adopted change may be in the record already. Its request id or change id shows that, because no later write of the primary can have
//! hidden it: its key stays held until a majority knows that it is applied. A copy at a lost primary merges with the new one by those ids.

use super::replicate::{mark_busy, send_answers};
use super::step::StepSize;
use super::{is_current, with_leader};
use crate::coordinate::{self, PendingWrite};
use crate::replica::CommitInfo;
use crate::shard::now_or_later;
use crate::transact::Transactor;
use crate::transact::primary::apply::{begin_held, bulk_ms, rehearse};
use crate::transact::primary::change_id;
use crate::transact::primary::fence::compare::compare;
use futures_util::future::join_all;
use gramme_core::locks::Owner;
use gramme_core::terms::Term;
use gramme_core::{Clock, Incarnation, PartitionId, Record, Sibling, Stamp};
use gramme_wire::transact::{Applied, Change, Entry, Receipt};
use gramme_wire::{Failure, Op, Reason};
use std::sync::Arc;

/// One attempt to apply an entry.
struct Attempt {
    partition: PartitionId,
    term: Term,
    entry: Arc<Entry>,
    is_untouched: bool,
    /// How many changes have been awaited.
    awaited: usize,
    /// One for each further change that has been begun.
    writes: Vec<Result<Option<PendingWrite>, Failure>>,
    result: Applied,
    must_repeat: bool,
}

/// Applies a transaction's entries in these partitions, unless that is under way.
pub(super) fn start(node: &Transactor, owner: Owner, mut partitions: Vec<PartitionId>) {
    partitions.retain(|&partition| node.ledgers.applying.borrow_mut().insert((owner, partition)));
    if partitions.is_empty() {
        return;
    }
    now_or_later(node, "apply entries", async move |node| {
        let _in_flight = node.track_in_flight();
        let attempts = partitions.iter().filter_map(|&partition| Attempt::new(&node, partition, owner));
        apply(&node, attempts.collect()).await;
        partitions
            .iter()
            .for_each(|&partition| _ = node.ledgers.applying.borrow_mut().remove(&(owner, partition)));
        send_answers(&node, partitions);
    });
}

/// Works in steps, so as not to outrun the other homes. They also read the records that the changes replace.
async fn apply(node: &Transactor, attempts: Vec<Attempt>) {
    let Some(mut step) = attempts.first().map(|first| StepSize::new(node, &first.entry.transaction)) else {
        return;
    };
    let total_ms: u64 = attempts.iter().map(|attempt| bulk_ms(&attempt.entry.changes)).sum();
    let mut begun = Vec::new();
    for mut attempt in attempts {
        let entry = attempt.entry.clone();
        let together = if entry.transaction.is_large && !attempt.is_untouched { READ_TOGETHER } else { 1 };
        for changes in entry.changes.chunks(together) {
            if step.next_if_full() {
                end_all(node, std::mem::take(&mut begun)).await;
                attempt.await_writes(node).await;
            }
            let work_ms = total_ms.min(StepSize::work_ms() + bulk_ms(changes));
            let first = attempt.writes.len();
            if let [change] = changes {
                attempt.writes.push(attempt.begin(node, change, work_ms).await);
            } else {
                let writes = changes.iter().map(|change| attempt.begin(node, change, work_ms));
                attempt.writes.extend(Box::pin(join_all(writes)).await);
            }
            let replaced =
                attempt.writes[first..].iter().flatten().flatten().map(PendingWrite::replaced_bytes);
            step.add(changes.len(), replaced.chain(changes.iter().map(|change| change.put.bytes())).sum());
        }
        begun.push(attempt);
    }
    end_all(node, begun).await;
}

async fn end_all(node: &Transactor, attempts: Vec<Attempt>) {
    for mut attempt in attempts {
        attempt.await_writes(node).await;
        attempt.end(node);
    }
}

impl Attempt {
    fn new(node: &Transactor, partition: PartitionId, owner: Owner) -> Option<Attempt> {
        with_leader(node, partition, |leader| {
            let is_untouched = std::mem::take(&mut leader.open.get_mut(&owner)?.is_untouched);
            let (term, entry) = (leader.ledger.term, leader.entry(owner)?.clone());
            let (writes, result) = (Vec::new(), Ok(Vec::new()));
            Some(Attempt {
                partition,
                term,
                entry,
                is_untouched,
                awaited: 0,
                writes,
                result,
                must_repeat: false,
            })
        })?
    }

    /// Returns whether the record still lacks a change, or `None` if the entry is no longer this attempt's to apply.
    fn is_unapplied(&self, node: &Transactor, change: &Change) -> Option<bool> {
        let (partition, owner) = (self.partition, self.entry.transaction.owner);
        let is_unapplied = with_leader(node, partition, |leader| {
            Some(leader.open.get(&owner)?.unapplied.contains_key(&change.put.key))
        });
        is_unapplied?.filter(|_| is_current(node, partition, self.term))
    }

    /// Appends a change and sends it to the other homes, or only sends the record if that has the change. Returns `None` if a flush has
    /// removed the record since.
    async fn begin(
        &self,
        node: &Transactor,
        change: &Arc<Change>,
        bulk_ms: u64,
    ) -> Result<Option<PendingWrite>, Failure> {
        let (partition, transaction, key) = (self.partition, &self.entry.transaction, &change.put.key);
        let decided = CommitInfo {
            id: change.id,
            needs_majority: true,
            ..CommitInfo::new(transaction.stamp, transaction.now_ms)
        };
        let is_unapplied = || self.is_unapplied(node, change).ok_or(Failure::not_applied(Reason::Locked));
        is_unapplied()?;
        // A conversion that has only begun waits for the entry, and then copies its changes.
        let write = if node.live().is_strict_everywhere(key.bucket()) {
            Err(Failure::invalid("the bucket has become strict"))
        } else if self.is_untouched && change.id.is_none_or(|id| change_id::is_current(node, partition, id)) {
            let _prepared = rehearse(node, change, decided).await;
            is_unapplied()?;
            begin_held(node, partition, &change.put, decided, bulk_ms).await.map(Some)
        } else {
            Box::pin(async {
                let (majority, deadline) =
                    (node.majority(partition), node.env.now() + node.timeouts().request());
                let (record, _) = coordinate::read_into_own_copy(
                    node,
                    partition,
                    key,
                    (majority.max(1), majority),
                    deadline,
                )
                .await?;
                begin_again(node, change, decided, &record, !is_unapplied()?).await
            })
            .await
        };
        if !write.as_ref().is_err_and(|failure| failure.reason.retryable()) && is_unapplied().is_ok() {
            with_leader(node, partition, |leader| {
                leader.open.get_mut(&transaction.owner)?.unapplied.remove(key)
            });
        }
        write
    }

    async fn await_writes(&mut self, node: &Transactor) {
        let (partition, entry) = (self.partition, self.entry.clone());
        let changes = &entry.changes[self.awaited..];
        self.awaited += self.writes.len();
        for (write, change) in std::mem::take(&mut self.writes).into_iter().zip(changes) {
            let receipt = match write {
                Ok(Some(write)) => write.finish().await.map(|done| Receipt::new(partition, &done)),
                Ok(None) => Ok(unknown_receipt(node, change)),
                Err(failure) => Err(failure),
            };
            match receipt {
                Ok(receipt) => self.result.iter_mut().for_each(|receipts| receipts.push(receipt)),
                Err(failure) => {
                    // A W above the majority fails the client, but must not keep the entry open.
                    let has_majority = usize::from(failure.acks.homes) >= node.majority(partition);
                    self.must_repeat |= failure.reason.retryable() && !has_majority;
                    self.result = Err(Box::new(failure));
                }
            }
        }
    }

    /// An attempt that must be repeated waits for the next question.
    fn end(self, node: &Transactor) {
        let (partition, owner) = (self.partition, self.entry.transaction.owner);
        if !is_current(node, partition, self.term) {
            return;
        }
        with_leader(node, partition, |leader| match self.must_repeat {
            false => leader.set_result(owner, self.result),
            // A fallback accepts no increments.
            true if node.home(partition).is_none() => leader.decline(owner),
            true => {}
        });
        mark_busy(node, partition);
    }
}

/// Like [`Attempt::begin`], for a change that this primary or another may have stored. `record` is that of a majority.
async fn begin_again(
    node: &Transactor,
    change: &Change,
    decided: CommitInfo,
    record: &Record,
    is_stored: bool,
) -> Result<Option<PendingWrite>, Failure> {
    node.barrier.note_failover();
    let (partition, home) = (change.partition, node.home(change.partition));
    let has_seen = |dot| home.as_ref().is_some_and(|home| home.seen().has(dot));
    let comparison = compare(record, change, decided.stamp, Clock::default(), has_seen);
    // Registers merge with later ones, although a record with only those looks like a plain string.
    let may_be_replaced =
        !node.keeps_siblings(change.put.key.bucket()) && !matches!(change.put.op, Op::AddRegisters(_));
    let is_stored = is_stored
        || comparison.is_stored
        || may_be_replaced && is_replaced(record, &comparison.seen, decided.stamp);
    let is_flushed =
        || home.as_ref().is_some_and(|home| home.may_have_flushed(change.put.key.bucket(), decided.stamp));
    if is_stored && record.siblings().is_empty() || !is_stored && is_flushed() {
        return Ok(None);
    }
    let (put, decided) = match is_stored {
        true => (change.put.clone(), CommitInfo { is_stored, ..decided }),
        false => comparison.rebase(change, decided, record),
    };
    begin_held(node, partition, &put, decided, 0).await.map(Some)
}

/// Whether a write that took no lock has replaced the whole value since. The change then counts as stored just before it.
fn is_replaced(record: &Record, seen: &Clock, stamp: Stamp) -> bool {
    let is_later = |last: &Sibling| last.stamp > stamp && !seen.covers(last.dot);
    !record.is_crdt() && record.last_written().is_some_and(is_later)
}

/// The receipt of an applied change whose dot is unknown. No home can confirm it later, so it must count the synced copies itself.
pub(super) fn unknown_receipt(node: &Transactor, &Change { partition, ref put, .. }: &Change) -> Receipt {
    let copies = node.majority(partition) as u8;
    let durable = if node.settings(put.key.bucket()).buffered { 0 } else { copies };
    Receipt { partition, incarnation: Incarnation::default(), first: 0, last: 0, copies, durable }
}

/// How many adopted changes of a large transaction are compared with the other homes' records at once.
const READ_TOGETHER: usize = 32;
