//! The fence for a change that has lost its lock, or is resent. The primary locks the key again and reads all reachable homes. It stores
//! the change only if the key has no write that the round did not see.

pub(in crate::transact) mod compare;
pub(in crate::transact) mod queue;

use super::apply::{begin, check_quorum, decided};
use super::takeover::become_primary;
use crate::coordinate::{self, PendingWrite, within};
use crate::env::Mono;
use crate::probe::Probe;
use crate::replica::CommitInfo;
use crate::shard::state::Held;
use crate::transact::Transactor;
use bytes::Bytes;
use compare::compare;
use gramme_core::{Context, Key, Outcome, PartitionId, Record, Stamp};
use gramme_wire::transact::{Change, Commit, TakeoverPolicy};
use gramme_wire::{Failure, Reason};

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
    // Two doors may send the same change at once, so changes that hold the round's lock are serialized too.
    let _fence_lock = node.store.lock(&lock_name(PASSING, key)).await;
    let needs_majority = change.needs_majority && node.writes_need_majority(key.bucket(), change.put.w);
    let lacks_majority = needs_majority && !node.reaches_majority(partition);
    let homes_min = if needs_majority && !lacks_majority { node.majority(partition) } else { 0 };
    let mut record = read_all_homes(node, partition, key, homes_min, deadline).await?;
    // A term that has begun during the read holds every key until it has its ledger, which is no conflict.
    if node.recovering_since(partition).is_some() {
        within(node, deadline, node.await_settled(partition, key)).await.ok_or_else(too_late)?;
        record = read_all_homes(node, partition, key, homes_min, deadline).await?;
    }
    let has_lost_lock = holds_lock && !node.locks.has(commit.owner);
    if has_lost_lock || node.locks.is_deposed(partition) {
        return Err(refuse(Reason::Locked));
    }
    let decided = CommitInfo { is_fenced: true, ..decided(commit, change) };
    check_quorum(node, change).map_err(refuse)?;
    let read = change.put.context.as_ref().map(|context| context.clock.clone()).unwrap_or_default();
    let home = node.home(partition);
    let has_seen = |dot| home.as_ref().is_some_and(|home| home.seen().has(dot));
    let comparison = compare(&record, change, commit.stamp, place.earlier_writes(&read), has_seen);
    // The outcome is `maybe_applied`: the writes that the round did not see may have been built on this very change.
    let conflict = || {
        place.refused();
        Failure::maybe_applied(Reason::ConditionFailed)
    };
    if comparison.is_stored {
        return if comparison.is_outdated {
            Err(conflict())
        } else {
            begin(node, partition, &change.put, CommitInfo { is_stored: true, ..decided }, 0).await
        };
    }
    if node.env.now() >= deadline {
        return Err(too_late());
    }
    // The key may look as the round saw it only because a flush has removed this very change.
    if home.as_ref().is_some_and(|home| home.may_have_flushed(key.bucket(), commit.stamp)) {
        return Err(conflict());
    }
    let may_count_twice = change.id.is_some() && !comparison.has_base && !change.put.op.is_repeatable();
    if comparison.is_outdated || may_count_twice || node.is_held(partition, key, Held::Unapplied) {
        return Err(conflict());
    }
    let (put, decided) = comparison.rebase(change, decided, &record);
    let begun = begin(node, partition, &put, decided, 0).await?;
    if lacks_majority {
        _ = begun.finish().await;
        return Err(Failure::maybe_applied(Reason::Minority));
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
