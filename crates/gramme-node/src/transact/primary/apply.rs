//! Handles `Commit` at the primary: assigns each change a dot, sends it to the other homes, and releases the locks before the sync.
//!
//! A change that has lost its lock, or is resent, must pass the [`fence`] first.

use super::change_id;
use super::fence::fence;
use crate::coordinate::{self, BatchBuilder, Origin, PendingWrite, WriteBatch};
use crate::env::Mono;
use crate::replica::CommitInfo;
use crate::store::large::Prepared;
use crate::transact::Transactor;
use crate::transact::failover::kept;
use crate::transact::send::{send, send_local, split_by_shard};
use futures_util::future::{join, join_all};
use gramme_core::PartitionId;
use gramme_core::limits::{BULK_FROM, REQUEST_MS, REQUEST_MS_MAX};
use gramme_core::locks::Address;
use gramme_wire::transact::{Change, Commit, Receipt, Transact};
use gramme_wire::{Failure, Put};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A change's partition, whether its round holds the lock, and its write (`None` if it must pass the fence first).
type Started<'n> = (PartitionId, bool, Option<Result<PendingWrite<'n>, Failure>>);

pub(in crate::transact) async fn apply(node: &Transactor, from: Address, mut commit: Commit, deadline: Mono) {
    let _in_flight = node.track_in_flight();
    node.beat();
    node.observe(commit.stamp);
    let changes = own_changes(node, from, &mut commit, deadline);
    let (locks, owner) = (&node.locks, commit.owner);
    let mut prepared = Vec::new();
    for change in changes.iter().filter(|change| commit.again.is_none() && may_be_bulk(node, change)) {
        prepared.extend(Box::pin(rehearse(node, change, &commit)).await);
    }
    // A resent change can overtake the original, which must then pass the fence too. Otherwise an increment would count twice.
    if let Some(lease) = locks.leases.borrow_mut().get_mut(&owner) {
        lease.is_doubtful |= commit.again.is_some();
    }
    let bulk_ms = bulk_ms(&changes);
    let (batches, singles) =
        node.env.with_one_clock_reading(|| store_batches(node, &changes, &commit, bulk_ms));
    let mut started = Vec::with_capacity(singles.len());
    for &(partition, change) in &singles {
        let (holds_lock, is_trusted) = lock_state(node, partition, change, &commit);
        let begun = if is_trusted {
            Some(begin(node, partition, &change.put, decided(&commit, change), bulk_ms).await)
        } else {
            None
        };
        if matches!(begun, Some(Err(_))) {
            locks.start_series(partition);
        }
        started.push((partition, holds_lock, begun));
    }
    drop(prepared);
    let is_fenced_under_lock = started.iter().any(|(_, holds_lock, begun)| *holds_lock && begun.is_none());
    if commit.is_last && !is_fenced_under_lock {
        locks.release(owner);
    }
    if commit.batch > 0 {
        let this_node = node.clone();
        node.store.when_durable(commit.batch, move |synced| {
            synced.into_iter().for_each(|()| {
                _ = send(&this_node, from, Transact::Committed { owner, results: Vec::new() })
            });
        });
    }
    let finish = async |(&(_, change), (partition, holds_lock, begun)): (&(_, &Change), Started<'_>)| {
        let begun = match begun {
            Some(begun) => begun,
            None => fence(node, partition, change, &commit, holds_lock, deadline).await.inspect_err(|_| {
                if holds_lock {
                    locks.start_series(partition)
                }
            }),
        };
        let result = async { begun?.finish().await.map(|done| Receipt::new(partition, &done)) }.await;
        (change.put.key.clone(), result.map_err(Box::new))
    };
    let batches = join_all(batches.into_iter().map(WriteBatch::finish));
    let (batched, mut results) = join(batches, join_all(singles.iter().zip(started).map(finish))).await;
    results.extend(batched.into_iter().flatten());
    if commit.is_last && is_fenced_under_lock {
        locks.release(owner);
    }
    if !results.is_empty() {
        send(node, from, Transact::Committed { owner, results });
    }
}

fn may_be_bulk(node: &Transactor, Change { partition, put, .. }: &Change) -> bool {
    put.op.edits().is_some_and(|edits| edits.list.len() >= BULK_FROM)
        || node.home(*partition).is_some_and(|home| home.involves_large(&put.key, None))
}

async fn rehearse(node: &Transactor, change: &Arc<Change>, commit: &Commit) -> Option<Rc<Prepared>> {
    let (home, settings) = (node.home(change.partition)?, node.settings(change.put.key.bucket()));
    let settings = CommitInfo::settings(settings, &change.put.op);
    home.rehearse_change(change.clone(), settings, decided(commit, change)).await
}

/// Stores and sends the changes that can be replicated in batches. Returns the batches, and the other changes.
fn store_batches<'c>(
    node: &Transactor,
    changes: &'c [Arc<Change>],
    commit: &Commit,
    bulk_ms: u64,
) -> (Vec<WriteBatch>, Vec<(PartitionId, &'c Change)>) {
    let mut singles: Vec<_> = changes.iter().map(|change| (change.partition, &**change)).collect();
    let Some(mut builder) = BatchBuilder::new(node, changes.len(), quorum_timeout(node, bulk_ms)) else {
        return (Vec::new(), singles);
    };
    singles.retain(|&(partition, change)| {
        let (_, is_trusted) = lock_state(node, partition, change, commit);
        !(is_trusted && builder.add(partition, &change.put, Origin::Round(decided(commit, change))))
    });
    (builder.send(), singles)
}

/// Returns whether the round holds the lock of a change's key, and whether the change may therefore skip the fence.
fn lock_state(node: &Transactor, partition: PartitionId, change: &Change, commit: &Commit) -> (bool, bool) {
    let locks = &node.locks;
    let holds_lock = locks.table.borrow().holds(partition, &change.put.key, commit.owner);
    let is_certain = locks.leases.borrow().get(&commit.owner).is_some_and(|lease| !lease.is_doubtful);
    (
        holds_lock,
        holds_lock && is_certain && change.id.is_none_or(|id| change_id::is_current(node, partition, id)),
    )
}

/// Returns the changes that this shard must store. If this is the original commit, also keeps a copy of the changes that belong to
/// transactions. If it is a resent one, forwards the other changes to the shards that own them.
fn own_changes(node: &Transactor, from: Address, commit: &mut Commit, deadline: Mono) -> Vec<Arc<Change>> {
    if commit.again.is_none() {
        kept::keep(node, commit);
        commit.changes.retain(|change| change.primary == node.address());
    } else {
        for (shard, changes) in split_by_shard(node, &mut commit.changes, |change| change.partition) {
            send_local(node, shard, from, Transact::Commit(Commit { changes, ..commit.clone() }), deadline);
        }
    }
    std::mem::take(&mut commit.changes)
}

pub(super) fn decided(commit: &Commit, change: &Change) -> CommitInfo {
    CommitInfo { id: change.id, ..CommitInfo::new(commit.stamp, commit.now_ms) }
}

/// Appends a change, and sends it to the other homes. If the record already has the change, it is only sent. `bulk_ms` is the
/// [`bulk_ms`] of the changes that are stored along with it.
pub(in crate::transact) async fn begin<'n>(
    node: &'n Transactor,
    partition: PartitionId,
    put: &Put,
    decided: CommitInfo,
    bulk_ms: u64,
) -> Result<PendingWrite<'n>, Failure> {
    let is_locked = node.locks.table.borrow().is_locked_exclusively(partition, &put.key);
    assert!(is_locked, "a change is stored only under its key's lock");
    let own = node.home(partition).and_then(|home| node.store.cached(&home.row(&put.key)));
    let replaces = put.op.edits().is_none_or(|edits| edits.clears);
    let replaced = own.iter().filter(|_| replaces).flat_map(|own| own.large_collections());
    let removal_ms: u64 = replaced.map(|elements| gramme_core::limits::elements_ms(elements.len(), 0)).sum();
    let deadline = node.env.now() + quorum_timeout(node, put.work_ms() + removal_ms + bulk_ms);
    coordinate::begin_as_primary(node, partition, put, Origin::Round(decided), deadline).await
}

/// Returns how many milliseconds a slow cluster may take for the keys and strings of these changes. [`Put::work_ms`] has their elements.
pub(in crate::transact) fn bulk_ms(changes: &[Arc<Change>]) -> u64 {
    let bytes =
        changes.iter().map(|change| (change.put.key.as_bytes().len() + change.put.op.value_len()) as u64);
    gramme_core::limits::elements_ms(changes.len(), bytes.sum())
}

/// Returns how long a primary waits for W nodes, if each may be busy for `work_ms`.
pub(in crate::transact) fn quorum_timeout(node: &Transactor, work_ms: u64) -> Duration {
    node.timeouts().scale_request((REQUEST_MS + 2 * work_ms).min(REQUEST_MS_MAX)).max(node.extra_time())
}
