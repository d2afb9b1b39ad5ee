//! The fence for a change that has lost its lock, or is resent. The primary locks the key again and reads all reachable homes. It stores
//! the change only if the key has no write that the round did not see.

mod compare;
pub(in crate::transact) mod queue;

use super::apply::{begin, check_quorum, decided};
use super::change_id;
use super::takeover::become_primary;
use crate::coordinate::{self, PendingWrite, within};
use crate::env::Mono;
use crate::probe::Probe;
use crate::replica::CommitInfo;
use crate::transact::Transactor;
use bytes::Bytes;
use compare::{Comparison, commutes, compare};
use gramme_core::{Context, Key, Outcome, PartitionId, Record, Stamp};
use gramme_wire::transact::{Change, ChangeId, Commit, TakeoverPolicy};
use gramme_wire::{Failure, Op, Reason};

/// Stores a change only if its key is still as the round saw it. Also succeeds if the key already has the change.
pub(in crate::transact) async fn fence(
    node: &Transactor,
    partition: PartitionId,
    change: &Change,
    commit: &Commit,
    holds_lock: bool,
    deadline: Mono,
) -> Result<PendingWrite, Failure> {
    node.env.probe(Probe::ChangeFenced);
    let (key, refuse, fences) = (&change.put.key, Failure::not_applied, &node.primary.fences);
    let too_late = || refuse(Reason::Unavailable);
    let place = fences.enqueue(key, commit.stamp);
    let _pinned = holds_lock.then(|| node.locks.pin(commit.owner));
    if !holds_lock {
        become_primary(node, partition, commit.again.unwrap_or(TakeoverPolicy::No), deadline)
            .await
            .map_err(refuse)?;
        node.wait_until(deadline, &fences.moved, || place.is_first().then_some(()))
            .await
            .ok_or_else(too_late)?;
        // The key's lock comes before the fence's lock, because the round that holds the former may need the latter to finish.
        let _turn = node.store.lock(&lock_name(LOCKING, key)).await;
        if !place.has_lock() {
            let locking = within(node, deadline, node.lock_locally(partition, key, Stamp(0)));
            place.keep_lock(locking.await.ok_or_else(too_late)?);
        }
    }
    // Two nodes may send the same kept change at once, so changes that hold the round's lock are serialized too.
    let _fence_lock = node.store.lock(&lock_name(PASSING, key)).await;
    let needs_majority = change.needs_majority && node.writes_need_majority(key.bucket(), change.put.w);
    let lacks_majority = needs_majority && !node.reaches_majority(partition);
    let homes_min = if needs_majority && !lacks_majority { node.majority(partition) } else { 0 };
    let record = read_all_homes(node, partition, key, homes_min, deadline).await?;
    let has_lost_lock = holds_lock && !node.locks.has(commit.owner);
    if has_lost_lock || node.locks.is_deposed(partition) {
        return Err(refuse(Reason::Locked));
    }
    let (mut put, mut decided) =
        (change.put.clone(), CommitInfo { is_fenced: true, ..decided(commit, change) });
    check_quorum(node, change).map_err(refuse)?;
    let read = put.context.as_ref().map(|context| context.clock.clone()).unwrap_or_default();
    let home = node.home(partition);
    let has_seen = |dot| home.as_ref().is_some_and(|home| home.seen().has(dot));
    let Comparison { is_stored, has_base, is_outdated, seen } =
        compare(&record, change, commit.stamp, place.earlier_writes(&read), has_seen);
    // The outcome is `maybe_applied`: the writes that the round did not see may have been built on this very change.
    let conflict = || {
        place.refused();
        Failure::maybe_applied(Reason::ConditionFailed)
    };
    if is_stored {
        return if is_outdated {
            Err(conflict())
        } else {
            begin(node, partition, &put, CommitInfo { is_stored, ..decided }, 0).await
        };
    }
    if node.env.now() >= deadline {
        return Err(too_late());
    }
    // The key may look as the round saw it only because a flush has removed this very change.
    if home.as_ref().is_some_and(|home| home.may_have_flushed(key.bucket(), commit.stamp)) {
        return Err(conflict());
    }
    // An id implies all earlier changes of its series.
    decided.id = change
        .id
        .filter(|_| has_base)
        .map(|id| ChangeId { may_compact: id.may_compact && !is_outdated, ..id });
    decided.dropped_id = change.id.filter(|_| !has_base).map(|id| id.dot);
    let completes_transaction = change.is_kept && decided.id.is_some() && commutes(&put.op);
    let may_count_twice = change.id.is_some() && !has_base && !change_id::may_repeat(node, change);
    if is_outdated && !completes_transaction || may_count_twice {
        return Err(conflict());
    }
    // The round may have seen writes that only the lost primary has. A change that builds on the value must not replace them.
    let replaces_value = matches!(put.op, Op::Set(_) | Op::Delete { collection: None });
    let clock = if replaces_value { seen } else { Context::clock_of(&record) };
    // A HyperLogLog write replaces only the registers that it contains, and readers merge it with the other changes. A new sibling
    // has no context, and replaces nothing.
    if let Some(context) = put.context.as_mut().filter(|_| !matches!(put.op, Op::AddRegisters(_))) {
        context.clock = clock;
    }
    let begun = begin(node, partition, &put, decided, 0).await?;
    if is_outdated || lacks_majority {
        // The transaction is whole, but its replies may be wrong.
        _ = begun.finish().await;
        return Err(if is_outdated { conflict() } else { Failure::maybe_applied(Reason::Minority) });
    }
    if let Some(home) = &home
        && put.context.is_some()
        && let Ok(stored) = node.store.latest(&home.row(key)).await
    {
        place.passed(read, Context::clock_of(stored.record()));
    }
    Ok(begun)
}

async fn read_all_homes(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    homes_min: usize,
    deadline: Mono,
) -> Result<Record, Failure> {
    let homes = node.layout().homes(partition).iter().filter(|&&home| node.reaches(home)).count();
    let first_deadline = deadline.min(node.env.now() + node.timeouts().silence());
    let mut result =
        coordinate::read_into_own_copy(node, partition, key, (homes.max(1), homes_min), first_deadline).await;
    if result.is_err() && homes > 2 {
        result = coordinate::read_into_own_copy(node, partition, key, (homes - 1, homes_min), deadline).await;
    }
    let (record, _) =
        result.map_err(|failure| Failure { outcome: Outcome::NotApplied, needed: 0, ..failure })?;
    Ok(record)
}

/// Returns the name of the lock that serializes one step of a key's changes. It cannot collide with a row key.
fn lock_name(step: u8, key: &Key) -> Bytes {
    [&[u8::MAX, u8::MAX, step], key.as_bytes()].concat().into()
}

const LOCKING: u8 = u8::MAX - 1;
const PASSING: u8 = u8::MAX;
