//! Reads the keys that a round has locked: from memory or the disk if the [check](super::check) has confirmed this node's copy, and
//! otherwise with a full get.

use super::change_id;
use super::check::{QuorumCheck, ReadQuorum, quorum};
use super::refusals::Refusals;
use super::value::{grant_from_string, grant_with_metadata, omit_unread_value, without_metadata};
use crate::coordinate;
use crate::store::rows::{self, KIND_DATA};
use crate::store::{BatchId, Holding, RowPin, StoredRecord};
use crate::timeouts::REDIAL;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::codec::Writer;
use gramme_core::collection::{Changes, elements_of};
use gramme_core::limits::READ_CHANGES_MAX;
use gramme_core::{Key, PartitionId, Record};
use gramme_wire::transact::{Grant, Lock, Read, Wanted};
use gramme_wire::{Failure, Reason};
use std::cell::Cell;
use std::rc::Rc;

/// A key's value, with the batch that must be durable before a reply shows it.
pub(super) type ReadResult = Result<(Grant, BatchId), Box<Failure>>;

/// Returns a function that completes the grant of the key at a position, with what only the round's executor needs.
fn finisher<'a>(
    node: &'a Transactor,
    lock: &'a Lock,
    keys: &'a [(PartitionId, Wanted)],
) -> impl Fn(usize, Grant, BatchId) -> (Grant, BatchId) {
    let refusals = lock.exclusive.then(|| Refusals::new(node, lock));
    move |at, mut grant, batch| {
        let (partition, wanted) = &keys[at];
        if lock.exclusive && wanted.read != Read::Nothing {
            grant.id = change_id::assign(node, *partition, &wanted.key, &grant);
        }
        let mut grant = without_metadata(grant);
        if let Some(refusals) = &refusals {
            grant.refusal = refusals.for_key(*partition, &wanted.key, &grant).map(Box::new);
        }
        omit_unread_value(node, &wanted.key, &mut grant);
        if lock.owner.executor.node != node.id() && wanted.read == Read::Value {
            grant.changes = share_elements(node, *partition, wanted, &grant);
        }
        (grant, if batch > 0 && node.settings(wanted.key.bucket()).buffered { 0 } else { batch })
    }
}

/// Reads the keys at these positions that are in memory and confirmed. Also returns the positions of the others, for [`read_slowly`].
pub(super) fn read_quickly(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    positions: impl ExactSizeIterator<Item = usize> + Clone,
    quorum_check: &QuorumCheck,
) -> (Vec<(Key, ReadResult)>, Vec<usize>) {
    let (now_ms, finish) = (node.reading_ms(), finisher(node, lock, keys));
    let (mut results, mut slow) = (Vec::with_capacity(positions.len()), Vec::new());
    let upcoming = positions.clone().map(|at| (keys[at].0, &keys[at].1.key));
    node.store.prefetch(upcoming);
    node.env.with_one_clock_reading(|| {
        for at in positions {
            node.touch(keys[at].0, &keys[at].1.key);
            match read_from_memory(node, lock, at, &keys[at], quorum_check, now_ms) {
                Some((grant, batch)) => {
                    let grant = Grant { lacks_majority: quorum_check.is_in_minority(at), ..grant };
                    results.push((keys[at].1.key.clone(), Ok(finish(at, grant, batch))))
                }
                None => slow.push(at),
            }
        }
    });
    (results, slow)
}

/// Reads the keys at these positions concurrently, from the disk or from other homes. Also returns the size of the largest record.
pub(super) async fn read_slowly(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    positions: &[usize],
    quorum_check: &QuorumCheck,
    holding: Holding,
) -> (Vec<(Key, ReadResult)>, usize) {
    let (now_ms, finish, largest_bytes) = (node.reading_ms(), finisher(node, lock, keys), Cell::new(0));
    let read_key = async |&at: &usize| {
        let (partition, wanted) = &keys[at];
        let pin = node.store.pin(rows::key_row(*partition, KIND_DATA, &wanted.key), None);
        let result = read_with_quorum(node, lock, at, &keys[at], quorum_check, &pin, holding).await;
        let grant = result.map(|((record, batch), lacks_majority)| {
            largest_bytes.set(largest_bytes.get().max(record.content_bytes()));
            keep_snapshot(node, lock, wanted, &record, || (Rc::new(StoredRecord::new(&record)), pin));
            let grant = grant_with_metadata(node, &wanted.key, &record, wanted.read, now_ms);
            finish(at, Grant { lacks_majority, ..grant }, batch)
        });
        (wanted.key.clone(), grant)
    };
    (join_all(positions.iter().map(read_key)).await, largest_bytes.get())
}

/// Builds the grant of a key whose record is in memory, if the other homes have confirmed that record.
fn read_from_memory(
    node: &Transactor,
    lock: &Lock,
    position: usize,
    (partition, wanted): &(PartitionId, Wanted),
    quorum_check: &QuorumCheck,
    now_ms: u64,
) -> Option<(Grant, BatchId)> {
    let home = node.home(*partition).filter(|home| node.is_complete(home))?;
    let (encoded, batch) = node.store.cached_bytes_for_read(*partition, &wanted.key)?;
    if let Some(grant) = grant_from_string(&encoded, wanted.read, now_ms)
        && !(lock.exclusive && node.keeps_siblings(wanted.key.bucket()))
    {
        return quorum_check.covers(position, &grant.clock).then_some((grant, batch));
    }
    let row = home.row(&wanted.key);
    let (stored, batch) = node.store.cached_for_read(&row)?;
    let record = stored.record();
    keep_snapshot(node, lock, wanted, record, || (stored.clone(), node.store.pin(row, Some(&stored))));
    quorum_check
        .confirms(position, record)
        .then(|| (grant_with_metadata(node, &wanted.key, record, wanted.read, now_ms), batch))
}

/// Has the home remember a counter or collection that a round may change, for as long as the round holds its locks.
fn keep_snapshot(
    node: &Transactor,
    lock: &Lock,
    wanted: &Wanted,
    record: &Record,
    snapshot: impl FnOnce() -> (Rc<StoredRecord>, RowPin),
) {
    if lock.exclusive
        && wanted.read != Read::Nothing
        && record.is_crdt()
        && let Some(home) = node.home(wanted.partition)
        && let Some(lease) = node.locks.leases.borrow_mut().get_mut(&lock.owner)
    {
        let (stored, pin) = snapshot();
        lease.snapshots.push(home.keep_snapshot(&wanted.key, stored, pin));
    }
}

/// Reads a key from the disk, and from other nodes if they may have newer writes. Also returns whether the read lacks a majority.
async fn read_with_quorum(
    node: &Transactor,
    lock: &Lock,
    position: usize,
    (partition, wanted): &(PartitionId, Wanted),
    quorum_check: &QuorumCheck,
    pin: &RowPin,
    holding: Holding,
) -> Result<((Record, BatchId), bool), Box<Failure>> {
    let (store, key) = (&node.store, &wanted.key);
    let mut own = None;
    if let Some(home) = node.home(*partition) {
        let row = home.row(key);
        own = pin.load(holding).await.ok().map(|stored| (stored.record().clone(), store.batch_of(&row)));
        if let Some(own) = own.take_if(|(record, _)| {
            store.check().is_ok() && node.is_complete(&home) && quorum_check.confirms(position, record)
        }) {
            return Ok((own, quorum_check.is_in_minority(position)));
        }
    }
    let ReadQuorum { r, need, needs_majority } = quorum(node, lock, key.bucket());
    let read = async |need, with_majority| {
        let timeout = node.env.now() + node.timeouts().request();
        let read = |homes| coordinate::read_into_own_copy(node, *partition, key, (need, homes), timeout);
        let result = match with_majority {
            true => Box::pin(node.unless_minority(*partition, read(node.majority(*partition)))).await,
            false => read(0).await,
        };
        (result, node.env.now() >= timeout)
    };
    let (began, mut rereads) = (node.env.now(), 0);
    loop {
        let lacks_majority =
            needs_majority && !node.reaches_majority(*partition) || quorum_check.is_in_doubt(position);
        if lacks_majority && !lock.exclusive {
            return Err(Box::new(Failure::not_applied(Reason::Minority)));
        }
        let is_blind = lacks_majority || wanted.read == Read::Nothing;
        let (mut result, mut has_timed_out) = read(need, needs_majority && !is_blind).await;
        if result.is_err() && r < need {
            (result, has_timed_out) = read(r, needs_majority && !is_blind).await;
        }
        match result {
            // A read that has waited for a silent home may be older than this node's own copy by now.
            Ok((record, _))
                if rereads < REREADS_MAX && has_new_write(node, *partition, key, &own, &record) =>
            {
                rereads += 1;
            }
            // This node has started on an empty or old directory, and has learned of the conversion only since the round began.
            Err(_) if node.live().is_strict_everywhere(key.bucket()) => {
                return Err(Box::new(Failure::not_applied(Reason::StaleLayout)));
            }
            // A write that replaces the whole value can do without a quorum, but must replace what the other homes do have.
            Err(_) if is_blind => {
                for fewer in (1..r).rev() {
                    if let (Ok(found), _) = read(fewer, false).await {
                        return Ok((found, lacks_majority));
                    }
                }
                return Ok((own.unwrap_or_default(), lacks_majority));
            }
            Err(Failure { reason: Reason::Minority, .. }) => {}
            // Homes that still reply to pings are only overloaded, so retry. The round releases its locks at its deadline.
            Err(_)
                if has_timed_out
                    && coordinate::responsive_homes(node, *partition) >= r
                    && node.locks.has(lock.owner) => {}
            // A node that the read has counted on may just have stopped.
            Err(Failure { reason: Reason::Unavailable, .. })
                if node.env.now().since(began) <= REDIAL + 2 * TICK
                    && coordinate::responsive_homes(node, *partition) > 0
                    && 1 + node.peers().filter(|&peer| node.reaches(peer)).count() >= r =>
            {
                node.env.sleep_until(node.env.now() + TICK).await
            }
            // The first copy counts against the read budget, for as long as the round keeps its value.
            Ok((record, batch)) => {
                let record = own.map(|(own, _)| own).filter(|own| *own == record).unwrap_or(record);
                return Ok(((record, batch), lacks_majority));
            }
            Err(failure) => return Err(Box::new(failure)),
        }
    }
}

/// Whether this home has stored a write since `before` that a read's `record` lacks.
fn has_new_write(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    before: &Option<(Record, BatchId)>,
    record: &Record,
) -> bool {
    let is_new =
        |dot| !record.clock.covers(dot) && before.as_ref().is_none_or(|(old, _)| !old.clock.covers(dot));
    let own = node.home(partition).and_then(|home| node.store.cached(&home.row(key)));
    own.is_some_and(|own| own.record().siblings().iter().any(|sibling| is_new(sibling.dot)))
}

/// A key that others keep writing must not starve a round.
const REREADS_MAX: usize = 2;

/// Makes a large collection's elements available to a remote executor. Returns their delta from the executor's cached state.
fn share_elements(node: &Transactor, partition: PartitionId, wanted: &Wanted, grant: &Grant) -> Bytes {
    let large = grant.value.as_ref().and_then(elements_of).filter(|elements| elements.is_large());
    let Some(elements) = large.filter(|elements| Some(elements.checksum()) != wanted.base) else {
        return Bytes::new();
    };
    let (store, row, mut changes) =
        (&node.store, rows::key_row(partition, KIND_DATA, &wanted.key), Writer::new());
    store.keep_state(&row, elements);
    if let Some(base) = wanted.base.and_then(|base| store.state(&row, base)) {
        Changes::write(&mut changes, &base, elements, READ_CHANGES_MAX);
    }
    changes.into_bytes()
}
