//! The primary's answer to `Commit`: gives each change a dot, sends it to the other homes, and releases the locks before any disk has it.
//!
//! A change whose lock is gone, or that is sent a second time, passes a fence: the primary locks the key anew and reads all homes in
//! reach. It stores the change only if the key has nothing that the round did not see.

use super::takeover::{self, Standing};
use super::watch::TICK;
use super::{kept, pass_on, send, split_by_shard};
use crate::coordinate::{self, Begun, Origin, within};
use crate::env::Mono;
use crate::probe::Probe;
use crate::replica::Decided;
use crate::shard::Node;
use futures_util::future::join_all;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX};
use gramme_core::locks::Address;
use gramme_core::{Outcome, PartitionId, Stamp};
use gramme_wire::transact::{Change, Commit, Insist, Transact};
use gramme_wire::{Failure, Put, Reason};
use std::sync::Arc;
use std::time::Duration;

pub(super) async fn apply(node: &Node, from: Address, mut commit: Commit, deadline: Mono) {
    let _counted = node.under_way();
    node.beat();
    node.observe(commit.stamp);
    let changes = own_changes(node, from, &mut commit, deadline);
    let (locks, owner) = (&node.0.locks, commit.owner);
    let is_trusted = commit.again.is_none()
        && locks.tenures.borrow().get(&owner).is_some_and(|tenure| !tenure.is_doubtful);
    let mut started = Vec::with_capacity(changes.len());
    for change in &changes {
        let partition = node.partition_of(&change.put.key);
        let is_held = locks.table.borrow().holds(partition, &change.put.key, owner);
        let begun = if is_held && is_trusted {
            Some(begin(node, partition, change, &commit, false).await)
        } else {
            None
        };
        started.push((partition, is_held, begun));
    }
    let is_fenced_under_lock = started.iter().any(|(_, is_held, begun)| *is_held && begun.is_none());
    if commit.is_last && !is_fenced_under_lock {
        locks.release(owner);
    }
    if commit.batch > 0 {
        let here = node.clone();
        node.0.store.when_durable(commit.batch, move |fate| {
            fate.into_iter()
                .for_each(|()| _ = send(&here, from, Transact::Committed { owner, results: Vec::new() }));
        });
    }
    let finish = async |(change, (partition, is_held, begun)): (
        &Arc<Change>,
        (PartitionId, bool, Option<Result<Begun<'_>, Failure>>),
    )| {
        let begun = match begun {
            Some(begun) => begun,
            None => fence(node, partition, change, &commit, is_held, deadline).await,
        };
        let result = async { begun?.finish().await.map(drop) }.await;
        (change.put.key.clone(), result.map_err(Box::new))
    };
    let results = join_all(changes.iter().zip(started).map(finish)).await;
    if commit.is_last && is_fenced_under_lock {
        locks.release(owner);
    }
    if !results.is_empty() && from == owner.executor {
        send(node, from, Transact::Committed { owner, results });
    }
}

/// Returns the changes that this shard stores. Keeps those of transactions, or passes them on to other shards.
fn own_changes(node: &Node, from: Address, commit: &mut Commit, deadline: Mono) -> Vec<Arc<Change>> {
    if commit.again.is_none() {
        kept::keep(node, commit);
        commit.changes.retain(|change| change.primary == node.address());
    } else {
        for (shard, changes) in
            split_by_shard(node, &mut commit.changes, |change| node.partition_of(&change.put.key))
        {
            pass_on(node, shard, from, Transact::Commit(Commit { changes, ..commit.clone() }), deadline);
        }
    }
    std::mem::take(&mut commit.changes)
}

/// Appends a change, and sends it to the other homes. With `is_stored` the record has the change already, and is only sent.
async fn begin<'n>(
    node: &'n Node,
    partition: PartitionId,
    change: &Change,
    commit: &Commit,
    is_stored: bool,
) -> Result<Begun<'n>, Failure> {
    let mut put: Put = change.put.clone();
    let decided = Decided { stamp: commit.stamp, now_ms: commit.now_ms, is_stored };
    let own = node.home(partition).and_then(|home| node.0.store.at_hand(&home.row(&put.key)));
    let replaces = put.op.edits().is_none_or(|edits| edits.clears);
    let replaced = own.iter().filter(|_| replaces).flat_map(|own| own.large_collections());
    let removal_ms: u64 = replaced.map(|elements| gramme_core::limits::elements_ms(elements.len(), 0)).sum();
    let deadline = node.0.env.now() + time_for(put.work_ms() + removal_ms);
    coordinate::begin_as_primary(node, partition, &mut put, Origin::Round(decided), deadline).await
}

/// Returns how long a primary waits for W nodes, if each may be busy for so many milliseconds.
pub(super) fn time_for(work_ms: u64) -> Duration {
    Duration::from_millis((REQUEST_MS + 2 * work_ms).min(REQUEST_MS_MAX))
}

/// Stores a change only if its key is still as the round saw it. If the key has the change already, that counts as done.
async fn fence<'n>(
    node: &'n Node,
    partition: PartitionId,
    change: &Change,
    commit: &Commit,
    is_held: bool,
    deadline: Mono,
) -> Result<Begun<'n>, Failure> {
    node.0.env.probe(Probe::ChangeFenced);
    let (key, refuse) = (&change.put.key, Failure::not_applied);
    let mut _lock = None;
    if !is_held {
        become_primary(node, partition, commit.again.unwrap_or(Insist::No), deadline)
            .await
            .map_err(refuse)?;
    }
    // Two nodes may send a kept change at the same time, so those who hold the round's lock take turns too.
    let _turn = node.0.store.lock(&kept::turn_name(key)).await;
    if !is_held {
        let locking = within(node, deadline, node.lock_locally(partition, key, Stamp(0))).await;
        _lock = Some(locking.ok_or_else(|| refuse(Reason::Unavailable))?);
    }
    let homes = node.layout().homes(partition).iter().filter(|&&home| node.reaches(home)).count();
    let mut found = coordinate::read_into_own_copy(
        node,
        partition,
        key,
        homes.max(1),
        deadline.min(node.0.env.now() + READ_ALL),
    )
    .await;
    if found.is_err() && homes > 2 {
        found = coordinate::read_into_own_copy(node, partition, key, homes - 1, deadline).await;
    }
    let (record, _) =
        found.map_err(|failure| Failure { outcome: Outcome::NotApplied, needed: 0, ..failure })?;
    let request = change.put.request;
    let is_stored =
        record.sibling_of(request).is_some() || record.spent().iter().any(|spent| spent.request == request);
    let was_seen = |dot| change.put.context.as_ref().is_some_and(|context| context.clock.covers(dot));
    if !is_stored && !record.siblings().iter().all(|sibling| was_seen(sibling.dot)) {
        // The later writes may be built on this very change.
        return Err(Failure::maybe_applied(Reason::Unexpected));
    }
    if !is_stored && node.0.env.now() >= deadline {
        return Err(refuse(Reason::Unavailable));
    }
    begin(node, partition, change, commit, is_stored).await
}

async fn become_primary(
    node: &Node,
    partition: PartitionId,
    insist: Insist,
    deadline: Mono,
) -> Result<(), Reason> {
    while node.0.env.now() < deadline {
        match takeover::standing(node, partition, insist, true, node.is_fit()) {
            Standing::Primary => return Ok(()),
            Standing::Moved(None) => return Err(Reason::Unsuitable),
            Standing::Moved(Some(_)) => return Err(Reason::Locked),
            Standing::TakingOver => takeover::await_news(node, TICK).await,
        }
    }
    Err(Reason::Unavailable)
}

/// How long the fence waits for the last home in reach.
const READ_ALL: Duration = Duration::from_millis(gramme_core::limits::SILENCE_MS);
