//! A home promises terms, and stores the ledgers of the highest one. It acknowledges both only after the sync.

use super::{overdue, rank, rows};
use crate::coordinate;
use crate::env::Mono;
use crate::shard::now_or_later;
use crate::store::BatchId;
use crate::transact::Transactor;
use crate::transact::send::{send, send_local, split_by_shard};
use gramme_core::locks::Address;
use gramme_core::terms::Term;
use gramme_core::{Clock, Dot, Key, NodeId, PartitionId};
use gramme_storage::EngineError;
use gramme_wire::Reason;
use gramme_wire::transact::{Entry, Ledger, LedgerMessage, LedgerRow};
use std::sync::Arc;

pub(super) struct HomeLedger {
    row: LedgerRow,
    /// The batch that must be durable before a reply, which a ledger of buffered entries does not move.
    batch: BatchId,
    /// The newest ledger that waits for a fetch of its bases, and its sender. A task exists while there is one.
    waiting: Option<(Address, Ledger)>,
    /// Until when the large entries in the last promise may be on their way.
    sending_until: Mono,
}

impl HomeLedger {
    fn new(row: LedgerRow) -> HomeLedger {
        HomeLedger { row, batch: 0, waiting: None, sending_until: Mono::default() }
    }

    /// Replaces a ledger's references with the entries that this home has.
    fn complete(&self, ledger: &mut Ledger) {
        for entry in ledger.entries.iter_mut().filter(|entry| entry.is_reference()) {
            let waiting = self.waiting.iter().flat_map(|(_, waiting)| waiting.large_entries());
            let mut known = self.row.ledger.large_entries().chain(waiting);
            if let Some(whole) = known.find(|known| known.transaction.owner == entry.transaction.owner) {
                *entry = whole.clone();
            }
        }
    }
}

/// Reads the promises and ledgers of this shard's partitions.
pub(crate) async fn load_ledgers(node: &Transactor) -> Result<(), EngineError> {
    for row in rows::load(node).await? {
        node.locks.primary_state(row.partition).primacy.follow(row.promised);
        if !row.ledger.entries.is_empty() {
            node.barrier.note_failover();
        }
        overdue::watch(node, row.partition, &[], &row.ledger.entries);
        node.ledgers.copies.borrow_mut().insert(row.partition, HomeLedger::new(row));
    }
    Ok(())
}

pub(super) fn promised(node: &Transactor, partition: PartitionId) -> Term {
    node.ledgers.copies.borrow().get(&partition).map_or_else(Term::default, |copy| copy.row.promised)
}

pub(super) fn handle_collect(node: &Transactor, from: Address, mut terms: Vec<(PartitionId, Term)>) {
    for (shard, terms) in split_by_shard(node, &mut terms, |(partition, _)| *partition) {
        send_local(node, shard, from, LedgerMessage::Collect { terms }.into(), node.env.now());
    }
    let (mut rows, mut large, mut confirmed, mut batch) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for (partition, term) in terms {
        with_copy(node, partition, |copy| match promise(node, copy, term) {
            // A primary that succeeds itself only needs to know that no higher term is promised.
            Some(row) if row.promised == term && row.ledger.term == term => confirmed.push(row),
            Some(row) => {
                batch = batch.max(copy.batch);
                let has_large = row.ledger.large_entries().next().is_some();
                if has_large { large.push(vec![row]) } else { rows.push(row) }
            }
            None => {}
        });
    }
    if !confirmed.is_empty() {
        send(node, from, LedgerMessage::Promised { rows: confirmed }.into());
    }
    for rows in std::iter::once(rows).filter(|rows| !rows.is_empty()).chain(large) {
        reply_once_durable(node, from, batch, LedgerMessage::Promised { rows });
    }
}

/// Promises a term, unless a higher one is promised. Returns the reply, or `None` if the disk refuses or the reply is still on its way.
fn promise(node: &Transactor, copy: &mut HomeLedger, term: Term) -> Option<LedgerRow> {
    let is_new = rank(term) > rank(copy.row.promised);
    if is_new {
        store(node, copy, LedgerRow { promised: term, ..copy.row.clone() }, false).ok()?;
    }
    let LedgerRow { promised, ledger: own, .. } = &copy.row;
    let will_adopt = *promised == term && own.term != term;
    let row = LedgerRow { ledger: own.with_references(|_| !will_adopt), ..copy.row };
    if let Some(work) = row.ledger.large_entries().map(|entry| entry.transaction.work()).max() {
        (is_new || node.env.now() >= copy.sending_until).then_some(())?;
        copy.sending_until = node.env.now() + work / 4;
    }
    Some(row)
}

pub(super) fn handle_append(node: &Transactor, from: Address, mut ledgers: Vec<(PartitionId, Ledger)>) {
    for (shard, ledgers) in split_by_shard(node, &mut ledgers, |(partition, _)| *partition) {
        send_local(node, shard, from, LedgerMessage::Append { ledgers }.into(), node.env.now());
    }
    ledgers.retain(|(partition, _)| node.home(*partition).is_some());
    for (partition, ledger) in ledgers.iter_mut().filter(|(_, ledger)| ledger.has_references()) {
        with_copy(node, *partition, |copy| copy.complete(ledger));
    }
    for (partition, ledger) in Vec::from_iter(ledgers.extract_if(.., |(partition, ledger)| {
        from.node != node.id() && may_lack_bases(node, *partition, ledger)
    })) {
        if with_copy(node, partition, |copy| copy.waiting.replace((from, ledger)).is_none()) {
            now_or_later(node, "fetch for a ledger", async move |node| {
                fetch_and_accept(&node, partition).await
            });
        }
    }
    accept(node, from, ledgers);
}

/// Stores the ledgers that are newer than this home's.
fn accept(node: &Transactor, from: Address, ledgers: Vec<(PartitionId, Ledger)>) {
    let (mut versions, mut refusals, mut lacking, mut batch) = (Vec::new(), Vec::new(), Vec::new(), 0);
    for (partition, ledger) in ledgers {
        with_copy(node, partition, |copy| {
            let LedgerRow { promised, ledger: own, .. } = &copy.row;
            if rank(ledger.term) < rank(*promised) {
                return refusals.push((partition, ledger.term));
            }
            if ledger.term != own.term || ledger.version > own.version {
                if ledger.has_references() {
                    return lacking.push((partition, ledger.term, ledger.version));
                }
                let mut entries = ledger.entries.iter().chain(&own.entries);
                let is_buffered = ledger.term == own.term
                    && !ledger.entries.is_empty()
                    && entries.all(|entry| entry.transaction.is_buffered);
                if store(node, copy, LedgerRow { partition, promised: ledger.term, ledger }, is_buffered)
                    .is_err()
                {
                    return;
                }
            }
            batch = batch.max(copy.batch);
            versions.push((partition, copy.row.ledger.term, copy.row.ledger.version));
        });
    }
    // The higher term may be the sender's own, and it then takes the refusal for a promise. So that must be a real one.
    handle_collect(node, from, refusals);
    if !lacking.is_empty() {
        send(node, from, LedgerMessage::Lacking { versions: lacking }.into());
    }
    if !versions.is_empty() {
        reply_once_durable(node, from, batch, LedgerMessage::Synced { versions });
    }
}

/// Empties the ledger of a partition of which this node is no longer a home.
pub(super) fn discard(node: &Transactor, partition: PartitionId) {
    with_copy(node, partition, |copy| {
        _ = store(node, copy, LedgerRow { ledger: Ledger::default(), ..copy.row.clone() }, false)
    });
}

fn store(
    node: &Transactor,
    copy: &mut HomeLedger,
    row: LedgerRow,
    is_buffered: bool,
) -> Result<(), EngineError> {
    let batch = rows::store(node, &copy.row.ledger, &row)?;
    overdue::watch(node, row.partition, &copy.row.ledger.entries, &row.ledger.entries);
    (copy.row, copy.batch) = (row, if is_buffered { copy.batch } else { batch });
    Ok(())
}

fn reply_once_durable(node: &Transactor, to: Address, batch: BatchId, reply: LedgerMessage) {
    let this_node = node.clone();
    node.store.when_durable(batch, move |synced| {
        if synced.is_ok() {
            send(&this_node, to, reply.into());
        }
    });
}

fn with_copy<T>(node: &Transactor, partition: PartitionId, access: impl FnOnce(&mut HomeLedger) -> T) -> T {
    let row = || LedgerRow { partition, promised: Term::default(), ledger: Ledger::default() };
    let mut copies = node.ledgers.copies.borrow_mut();
    access(copies.entry(partition).or_insert_with(|| HomeLedger::new(row())))
}

/// Returns the entries of a ledger that this home does not have yet.
fn new_entries(node: &Transactor, partition: PartitionId, ledger: &Ledger) -> Vec<Arc<Entry>> {
    let watched = node.ledgers.watched.borrow();
    let is_new = |entry: &&Arc<Entry>| !watched.contains_key(&(entry.transaction.owner, partition));
    ledger.entries.iter().filter(is_new).cloned().collect()
}

fn may_lack_bases(node: &Transactor, partition: PartitionId, ledger: &Ledger) -> bool {
    let entries = new_entries(node, partition, ledger);
    entries.iter().flat_map(|entry| &entry.bases).any(|base| !has_seen(node, partition, base))
}

/// Judges by the seen clock alone. A fallback has no use for bases.
fn has_seen(node: &Transactor, partition: PartitionId, (_, clock): &(Key, Clock)) -> bool {
    let mut last = clock.intervals().iter().map(|interval| Dot::new(interval.incarnation, interval.hi));
    node.home(partition).is_none_or(|home| last.all(|dot| home.seen().has(dot)))
}

async fn fetch_and_accept(node: &Transactor, partition: PartitionId) {
    while let Some((from, ledger)) = with_copy(node, partition, |copy| copy.waiting.clone()) {
        let has_bases = fetch_bases(node, partition, from.node, &new_entries(node, partition, &ledger)).await;
        let is_handled = |(_, waiting): &mut (Address, Ledger)| {
            (waiting.term, waiting.version) == (ledger.term, ledger.version)
        };
        let is_last = with_copy(node, partition, |copy| copy.waiting.take_if(is_handled).is_some());
        if has_bases {
            accept(node, from, vec![(partition, ledger)]);
        }
        if is_last {
            return;
        }
    }
}

/// Fetches the writes on which entries from `source` build, and returns whether this node may accept those. A transaction could otherwise
/// be committed although the only node that has what it has read is gone.
pub(super) async fn fetch_bases(
    node: &Transactor,
    partition: PartitionId,
    source: NodeId,
    entries: &[Arc<Entry>],
) -> bool {
    for base in entries.iter().flat_map(|entry| &entry.bases).filter(|base| !has_seen(node, partition, base))
    {
        let deadline = node.env.now() + node.timeouts().request();
        let Err(reason) = Box::pin(coordinate::fetch_into_own_copy(node, partition, base, deadline)).await
        else {
            continue;
        };
        // If even the source no longer has the writes, they have been evicted or flushed.
        let is_gone = node.reaches(source) && node.env.now() < deadline && reason != Reason::Overloaded;
        if !is_gone {
            return false;
        }
    }
    true
}
