//! Completes the transactions of an executor that is lost in the middle of a commit.
//!
//! A transaction's commit carries all its changes to every node that stores one of them. If one of those nodes survives, all keys get their
//! changes; if none received the commit, nothing was stored. So there is no commit log and no second sync. To give these nodes time, the
//! primaries hold the lost executor's locks a moment longer. The nodes that take over its partitions wait just as long.

use crate::env::Mono;
use crate::probe::Probe;
use crate::transact::Transactor;
use crate::transact::primary::change_id;
use crate::transact::send::send_to_partition;
use gramme_core::NodeId;
use gramme_core::limits::KEPT_COMMITS_MAX;
use gramme_core::locks::Owner;
use gramme_wire::transact::{Change, Commit, TakeoverPolicy, Transact};
use std::sync::Arc;

/// Keeps the changes of a commit that belong to transactions, and forgets the commits that its executor has finished.
pub(in crate::transact) fn keep(node: &Transactor, commit: &Commit) {
    let (executor, mut kept) = (commit.owner.executor, node.failover.kept.borrow_mut());
    kept.extract_if((executor, 0)..(executor, commit.ended_below), |_, _| true).for_each(drop);
    let changes: Vec<Arc<Change>> = commit.changes.iter().filter(|change| change.is_kept).cloned().collect();
    if !changes.is_empty() && executor.node != node.id() && kept.len() < KEPT_COMMITS_MAX {
        let again =
            Commit { changes, again: Some(TakeoverPolicy::IfFit), is_last: false, batch: 0, ..*commit };
        kept.insert((executor, commit.owner.round), (node.env.now(), again));
    }
}

/// Sends the kept changes of a lost executor to their primaries. Holds back those that would count twice.
pub(in crate::transact) fn finish(node: &Transactor, lost: NodeId) {
    expire(node, node.env.now());
    let mut due = Vec::new();
    for (_, (_, commit)) in
        node.failover.kept.borrow_mut().iter_mut().filter(|((executor, _), _)| executor.node == lost)
    {
        for change in std::mem::take(&mut commit.changes) {
            node.barrier.note_failover();
            let first = Some(change.primary.node).filter(|&primary| primary != lost && node.reaches(primary));
            let next = || {
                node.first_reachable(change.partition, &[lost])
                    .filter(|_| change_id::may_resend(node, &change))
            };
            match first.or_else(next) {
                Some(primary) => due.push((primary, Commit { changes: vec![change], ..*commit })),
                None => commit.changes.push(change),
            }
        }
    }
    resend(node, due);
}

/// Sends a primary its own changes among the kept ones of these rounds, whose executor it has lost.
pub(super) fn send_orphaned(node: &Transactor, primary: NodeId, owners: &[Owner]) {
    expire(node, node.env.now());
    let (mut kept, mut due) = (node.failover.kept.borrow_mut(), Vec::new());
    for owner in owners {
        let Some((_, commit)) = kept.get_mut(&(owner.executor, owner.round)) else { continue };
        let changes = Vec::from_iter(commit.changes.extract_if(.., |change| change.primary.node == primary));
        for change in changes {
            node.barrier.note_failover();
            due.push((primary, Commit { changes: vec![change], ..*commit }));
        }
    }
    drop(kept);
    resend(node, due);
}

/// Sends commits of one change each to their primaries.
fn resend(node: &Transactor, commits: Vec<(NodeId, Commit)>) {
    let deadline = node.env.now() + node.timeouts().request();
    for (primary, commit) in commits {
        node.env.probe(Probe::KeptChangeSent);
        send_to_partition(node, primary, commit.changes[0].partition, Transact::Commit(commit), deadline);
    }
}

/// Drops old commits. Their keys may since have been deleted and the tombstones reclaimed, and then the fence could not stop them.
pub(in crate::transact) fn expire(node: &Transactor, now: Mono) {
    let mut kept = node.failover.kept.borrow_mut();
    if !kept.is_empty() {
        // Check the system clock too: the monotonic clock may stop while a virtual machine is paused.
        let time_ms = node.env.time_ms();
        kept.retain(|(executor, _), (at, commit)| {
            // The executor may have died since, without anything here waiting for it.
            let is_in_doubt =
                || node.detector.borrow().quiet_for(executor.node, now) >= node.timeouts().kept_commit() / 2;
            let is_old = now.since(*at) >= node.timeouts().kept_commit();
            if is_old && is_in_doubt() {
                node.probe(executor.node);
            }
            (!is_old || is_in_doubt())
                && time_ms < commit.stamp.ms() + node.timeouts().resend_horizon().as_millis() as u64
        });
    }
}
