//! A home resolves the entries that it has had for too long, or whose executor it has lost. If its own ledger is merely out of date, the
//! question makes the primary send a newer one.

use super::home;
use super::resolve::{Outcome, Resolver};
use crate::env::Mono;
use crate::live::LiveLayouts;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::{Transactor, is_running};
use gramme_core::PartitionId;
use gramme_core::locks::Owner;
use gramme_wire::transact::{Entry, Transaction};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Watched {
    transaction: Arc<Transaction>,
    /// When the entry arrived, or this home last tried to resolve it.
    since: Mono,
    was_tried: bool,
    /// Delays any ring change, so that an entry never has to move.
    _live: Rc<LiveLayouts>,
}

/// Notes that the entries of this home's ledger have changed.
pub(super) fn watch(node: &Transactor, partition: PartitionId, before: &[Arc<Entry>], after: &[Arc<Entry>]) {
    let mut watched = node.ledgers.watched.borrow_mut();
    let stays = |old: &&Arc<Entry>| after.iter().any(|new| new.transaction.owner == old.transaction.owner);
    before
        .iter()
        .filter(|old| !stays(old))
        .for_each(|old| _ = watched.remove(&(old.transaction.owner, partition)));
    for Entry { transaction, .. } in after.iter().map(Arc::as_ref) {
        watched.entry((transaction.owner, partition)).or_insert_with(|| {
            node.locks.keep_ticking();
            Watched {
                transaction: transaction.clone(),
                since: node.env.now(),
                was_tried: false,
                _live: node.live(),
            }
        });
    }
}

/// Returns the entries in this home's ledgers, except in partitions that lack a majority.
pub(in crate::transact) fn resolvable_entries(node: &Transactor) -> BTreeSet<(Owner, PartitionId)> {
    let watched = node.ledgers.watched.borrow();
    watched.keys().copied().filter(|&(_, partition)| node.reaches_majority(partition)).collect()
}

pub(super) fn tick(node: &Transactor) {
    let (now, timeout) = (node.env.now(), node.timeouts().entry_overdue() + node.extra_time());
    let mut left = BTreeSet::new();
    for (&(owner, partition), watched) in node.ledgers.watched.borrow_mut().iter_mut() {
        let (executor, waited) = (owner.executor.node, now.since(watched.since));
        if waited >= PROBE_AFTER {
            node.probe(executor);
        }
        let is_orphaned =
            !watched.was_tried && !node.reaches(executor) && node.reach.borrow().has_settled(executor, now);
        if node.ledgers.resolving.borrow().contains(&owner) {
            (watched.since, watched.was_tried) = (now, true);
        } else if node.home(partition).is_none() {
            left.insert(partition);
        } else if (is_orphaned || waited >= timeout + watched.transaction.work()) && !is_running(node, owner)
        {
            (watched.since, watched.was_tried) = (now, true);
            resolve(node, &watched.transaction);
        }
    }
    left.into_iter().for_each(|partition| home::discard(node, partition));
    if !node.ledgers.resolving.borrow().is_empty() {
        node.barrier.note_failover();
    }
}

/// Starts to resolve a transaction, unless this shard already does so.
pub(super) fn resolve(node: &Transactor, transaction: &Arc<Transaction>) {
    let (owner, transaction) = (transaction.owner, transaction.clone());
    if !node.ledgers.resolving.borrow_mut().insert(owner) {
        return;
    }
    node.spawn("resolve a transaction", async move |node| {
        let (number, mailbox) = node.open_mailbox();
        if !matches!(Resolver::new(&node, transaction, number).run(&mailbox).await, Outcome::InDoubt(_)) {
            node.env.probe(Probe::TransactionResolved);
        }
        node.mailboxes.borrow_mut().remove(&number);
        node.ledgers.resolving.borrow_mut().remove(&owner);
    });
}

/// Longer than an entry usually stays.
const PROBE_AFTER: Duration = Duration::from_millis(50);
