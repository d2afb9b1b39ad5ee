//! Handles `Commit` at the primary: assigns each change a dot, sends it to the other homes, and releases the locks before the sync.
//!
//! Every home reads the records that the changes replace. If those are large, the primary works in steps, so that it does not outrun the
//! other homes, and the executor hears of its progress.
//!
//! A change that has lost its lock, or is resent, must pass the [`fence`] first.

use super::change_id;
use super::fence::fence;
use crate::coordinate::{self, Origin, PendingWrite};
use crate::env::Mono;
use crate::replica::CommitInfo;
use crate::store::large::Prepared;
use crate::transact::Transactor;
use crate::transact::send::{announce_work, send, send_local, split_by_shard};
use futures_util::future::{join, join_all};
use gramme_core::limits::{BULK_FROM, COMMIT_BYTES_MAX, REQUEST_MS, REQUEST_MS_MAX};
use gramme_core::locks::Address;
use gramme_core::{Key, PartitionId};
use gramme_wire::transact::{Change, Commit, Receipt, Transact};
use gramme_wire::{Failure, Put, Reason};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(in crate::transact) async fn apply(node: &Transactor, from: Address, mut commit: Commit, deadline: Mono) {
    let _in_flight = node.track_in_flight();
    node.beat();
    node.observe(commit.stamp);
    let changes = own_changes(node, from, &mut commit, deadline);
    let (locks, owner) = (&node.locks, commit.owner);
    let mut prepared = Vec::new();
    for change in changes.iter().filter(|_| commit.again.is_none()) {
        if !locks.holds.is_empty() {
            node.await_settled(change.partition, &change.put.key).await;
        }
        prepared.extend(rehearse(node, change, decided(&commit, change)).await);
    }
    // A resent change can overtake the original, which must then pass the fence too. Otherwise an increment would count twice.
    if let Some(lease) = locks.leases.borrow_mut().get_mut(&owner) {
        lease.is_doubtful |= commit.again.is_some();
    }
    let bulk_ms = bulk_ms(&changes);
    if commit.batch > 0 {
        let this_node = node.clone();
        node.store.when_durable(commit.batch, move |synced| {
            synced.into_iter().for_each(|()| {
                _ = send(&this_node, from, Transact::Committed { owner, results: Vec::new() })
            });
        });
    }
    let (mut begun, mut to_fence) = (Vec::with_capacity(changes.len()), Vec::new());
    let (began, mut step_bytes, mut has_failed, mut pinned) = (node.env.now(), 0, false, None);
    for change in &changes {
        // After a failure, each further step could take a whole timeout.
        if step_bytes >= COMMIT_BYTES_MAX && !has_failed {
            pinned = pinned.or_else(|| locks.pin(owner));
            let results = finish_all(std::mem::take(&mut begun)).await;
            (step_bytes, has_failed) = (0, results.iter().any(|(_, result)| result.is_err()));
            send(node, from, Transact::Committed { owner, results });
            // Otherwise the door would take a long commit for a lost one.
            if node.env.now().since(began) >= node.timeouts().request() {
                announce_work(node, REQUEST_MS).await;
            }
        }
        match lock_state(node, change, &commit) {
            (_, true) => {
                let write =
                    begin(node, change.partition, &change.put, decided(&commit, change), bulk_ms).await;
                step_bytes += write.as_ref().map_or(0, PendingWrite::replaced_bytes);
                begun.push((change, write.inspect_err(|_| locks.start_series(change.partition))));
            }
            (holds_lock, false) => to_fence.push((change, holds_lock)),
        }
    }
    drop((prepared, pinned));
    let is_fenced_under_lock = to_fence.iter().any(|(_, holds_lock)| *holds_lock);
    if commit.is_last && !is_fenced_under_lock {
        locks.release(owner);
    }
    let fenced = to_fence.into_iter().map(async |(change, holds_lock): (&Arc<Change>, bool)| {
        let write = fence(node, change.partition, change, &commit, holds_lock, deadline).await;
        if write.is_err() && holds_lock {
            locks.start_series(change.partition);
        }
        finish(change, write).await
    });
    let (mut results, fenced) = join(finish_all(begun), join_all(fenced)).await;
    results.extend(fenced);
    if commit.is_last && is_fenced_under_lock {
        locks.release(owner);
    }
    if !results.is_empty() {
        send(node, from, Transact::Committed { owner, results });
    }
}

type ChangeResult = (Key, Result<Receipt, Box<Failure>>);

/// The writes go on in other tasks, so it is enough to wait for one after another.
async fn finish_all(begun: Vec<(&Arc<Change>, Result<PendingWrite, Failure>)>) -> Vec<ChangeResult> {
    let mut results = Vec::with_capacity(begun.len());
    for (change, write) in begun {
        results.push(finish(change, write).await);
    }
    results
}

async fn finish(change: &Change, write: Result<PendingWrite, Failure>) -> ChangeResult {
    let result = async { write?.finish().await }.await;
    (change.put.key.clone(), result.map(|done| Receipt::new(change.partition, &done)).map_err(Box::new))
}

fn may_be_bulk(node: &Transactor, Change { partition, put, .. }: &Change) -> bool {
    put.op.edits().is_some_and(|edits| edits.list.len() >= BULK_FROM)
        || node.home(*partition).is_some_and(|home| home.involves_large(&put.key, None))
}

/// Computes the change of a large collection in advance, on another thread.
pub(in crate::transact) async fn rehearse(
    node: &Transactor,
    change: &Arc<Change>,
    decided: CommitInfo,
) -> Option<Rc<Prepared>> {
    may_be_bulk(node, change).then_some(())?;
    let (home, settings) = (node.home(change.partition)?, node.settings(change.put.key.bucket()));
    let settings = CommitInfo::settings(settings, &change.put.op);
    Box::pin(home.rehearse_change(change.clone(), settings, decided)).await
}

/// Returns whether the round holds the lock of a change's key, and whether the change may therefore skip the fence.
fn lock_state(node: &Transactor, change: &Change, commit: &Commit) -> (bool, bool) {
    let (locks, partition) = (&node.locks, change.partition);
    let holds_lock = locks.table.borrow().holds(partition, &change.put.key, commit.owner);
    let is_certain = locks.leases.borrow().get(&commit.owner).is_some_and(|lease| !lease.is_doubtful);
    (
        holds_lock,
        holds_lock && is_certain && change.id.is_none_or(|id| change_id::is_current(node, partition, id)),
    )
}

/// Returns the changes that this shard must store, and forwards the others to the shards that own them.
fn own_changes(node: &Transactor, from: Address, commit: &mut Commit, deadline: Mono) -> Vec<Arc<Change>> {
    for (shard, changes) in split_by_shard(node, &mut commit.changes, |change| change.partition) {
        send_local(node, shard, from, Transact::Commit(Commit { changes, ..commit.clone() }), deadline);
    }
    std::mem::take(&mut commit.changes)
}

pub(super) fn decided(commit: &Commit, change: &Change) -> CommitInfo {
    CommitInfo {
        id: change.id,
        needs_majority: change.needs_majority,
        ..CommitInfo::new(commit.stamp, commit.now_ms)
    }
}

/// Appends a change, and sends it to the other homes. If the record already has the change, it is only sent. `bulk_ms` is the
/// [`bulk_ms`] of the changes that are stored along with it.
pub(in crate::transact) async fn begin(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    decided: CommitInfo,
    bulk_ms: u64,
) -> Result<PendingWrite, Failure> {
    let is_locked = node.locks.table.borrow().is_locked_exclusively(partition, &put.key);
    assert!(is_locked, "a change is stored only under its key's lock");
    begin_held(node, partition, put, decided, bulk_ms).await
}

/// Like [`begin`], for a key that is locked, or held by the change's entry.
pub(in crate::transact) async fn begin_held(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    decided: CommitInfo,
    bulk_ms: u64,
) -> Result<PendingWrite, Failure> {
    let home = node.home(partition).filter(|home| home.involves_large(&put.key, None));
    let own = home.and_then(|home| node.store.cached(&home.row(&put.key)));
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

/// Fails if this node does not reach the W nodes that a change needs.
pub(in crate::transact) fn check_quorum(node: &Transactor, change: &Change) -> Result<(), Reason> {
    let w = change.put.w.unwrap_or_else(|| node.settings(change.put.key.bucket()).w);
    coordinate::can_reach_w(node, change.partition, w)
}

/// Returns how long a primary waits for W nodes, if each may be busy for `work_ms`.
pub(in crate::transact) fn quorum_timeout(node: &Transactor, work_ms: u64) -> Duration {
    node.timeouts().scale_request((REQUEST_MS + 2 * work_ms).min(REQUEST_MS_MAX)).max(node.extra_time())
}
