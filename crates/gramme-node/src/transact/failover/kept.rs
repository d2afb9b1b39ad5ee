//! Completes the transactions of an executor that is lost in the middle of a commit.
//!
//! A transaction's commit carries all its changes to every node that stores one of them. If one of those nodes survives, all keys get their
//! changes; if none received the commit, nothing was stored. So there is no commit log and no second sync. To give these nodes time, the
//! primaries hold the lost executor's locks a moment longer. The nodes that take over its partitions wait just as long.

use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::executor::committer::Committer;
use crate::transact::mailbox::Mail;
use crate::transact::primary::change_id;
use gramme_core::NodeId;
use gramme_core::limits::KEPT_COMMITS_MAX;
use gramme_core::locks::{Address, Owner};
use gramme_wire::transact::{Change, Commit, Transact};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Keeps the changes of a commit that belong to transactions, and forgets the commits that its executor has finished.
pub(in crate::transact) fn keep(node: &Transactor, commit: &Commit) {
    let (executor, mut kept) = (commit.owner.executor, node.failover.kept.borrow_mut());
    kept.extract_if((executor, 0)..(executor, commit.ended_below), |_, _| true).for_each(drop);
    let changes: Vec<Arc<Change>> = commit.changes.iter().filter(|change| change.is_kept).cloned().collect();
    if !changes.is_empty() && executor.node != node.id() && kept.len() < KEPT_COMMITS_MAX {
        let again = Commit { changes, is_last: false, batch: 0, ..*commit };
        kept.insert((executor, commit.owner.round), (node.env.now(), again));
    }
}

/// Sends the kept changes of a lost executor to their primaries. Holds back those that would count twice.
pub(in crate::transact) fn finish(node: &Transactor, lost: NodeId) {
    let is_due = |change: &Change| node.reaches(change.primary.node) || change_id::may_resend(node, change);
    resend(node, |owner, change| owner.executor.node == lost && is_due(change));
}

/// Sends a primary its own changes among the kept ones of these rounds, whose executor it has lost.
pub(super) fn send_orphaned(node: &Transactor, primary: NodeId, owners: &BTreeSet<Owner>) {
    resend(node, |owner, change| change.primary.node == primary && owners.contains(&owner));
}

/// Commits the selected changes in their executor's place. A primary may refuse a change, or be lost too, so one attempt is not enough.
fn resend(node: &Transactor, is_selected: impl Fn(Owner, &Change) -> bool) {
    expire(node, node.env.now());
    let mut due = Vec::new();
    for (_, commit) in node.failover.kept.borrow_mut().values_mut() {
        let owner = commit.owner;
        let changes = Vec::from_iter(commit.changes.extract_if(.., |change| is_selected(owner, change)));
        if !changes.is_empty() {
            due.push(Commit { changes, ..*commit });
        }
    }
    for commit in due {
        commit.changes.iter().for_each(|_| node.env.probe(Probe::KeptChangeSent));
        let (number, mailbox) = node.open_mailbox();
        node.failover.resending.borrow_mut().insert((commit.owner, number));
        let mut committer = Committer::resume(node, &commit);
        node.spawn("finish a kept commit", async move |node| {
            committer.wait(&mailbox).await;
            node.failover.resending.borrow_mut().remove(&(commit.owner, number));
            node.mailboxes.borrow_mut().remove(&number);
        });
    }
}

/// Passes a primary's reply to the tasks that resend kept changes of this round.
pub(in crate::transact) fn handle_reply(node: &Transactor, from: Address, owner: Owner, reply: &Transact) {
    for (_, number) in node.failover.resending.borrow().range((owner, 0)..=(owner, u64::MAX)) {
        node.mailboxes.borrow()[number].push(Mail::Message(from, reply.clone()));
    }
}

/// Whether a commit is too old to be resent. Its keys may since have been deleted and the tombstones reclaimed, and then the fence could
/// not stop it. This goes by the system clock, since the monotonic clock may stop while a virtual machine is paused.
pub(in crate::transact) fn is_past_horizon(node: &Transactor, commit: &Commit) -> bool {
    node.env.time_ms() >= commit.stamp.ms() + node.timeouts().resend_horizon().as_millis() as u64
}

/// Drops old commits.
pub(in crate::transact) fn expire(node: &Transactor, now: Mono) {
    node.failover.kept.borrow_mut().retain(|(executor, _), (at, commit)| {
        // The executor may have died since, without anything here waiting for it.
        let is_in_doubt =
            || node.detector.borrow().quiet_for(executor.node, now) >= node.timeouts().kept_commit() / 2;
        let is_old = now.since(*at) >= node.timeouts().kept_commit();
        if is_old && is_in_doubt() {
            node.probe(executor.node);
        }
        (!is_old || is_in_doubt()) && !is_past_horizon(node, commit)
    });
}
