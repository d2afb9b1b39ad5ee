//! A new primary has a majority of the homes promise its term, and adopts the latest of their ledgers. That has every chosen entry.
//! Installing it voids all others, also those that only the previous primary has.
//!
//! A primary that succeeds itself only checks that a majority has promised no other term meanwhile.

use super::home::fetch_bases;
use super::leader::Leader;
use super::replicate::{RESEND_AFTER, drop_ended_leader, send_answers, send_soon};
use super::{is_current, ledger_term, overdue, rank, with_leader};
use crate::env::Mono;
use crate::probe::Probe;
use crate::shard::now_or_later;
use crate::transact::Transactor;
use crate::transact::send::send_to_partition;
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::{Ledger, LedgerMessage, LedgerRow};
use std::collections::BTreeMap;

pub(super) struct Recovery {
    term: Term,
    /// The primary's own term, which may be a later one.
    serves_in: Term,
    began: Mono,
    asked_at: Option<Mono>,
    promises: BTreeMap<NodeId, Ledger>,
    /// Whether a task fetches what the entries of the latest ledger build on.
    is_adopting: bool,
}

/// Starts to recover the ledgers of partitions whose primary this node has just become.
pub(in crate::transact) fn start(node: &Transactor, partitions: Vec<PartitionId>) {
    for partition in partitions {
        drop_ended_leader(node, partition);
        let Some(term) = ledger_term(node, partition) else { continue };
        let (serves_in, began) = (node.locks.primary_state(partition).primacy.term(), node.env.now());
        let recovery = Recovery {
            term,
            serves_in,
            began,
            asked_at: None,
            promises: BTreeMap::new(),
            is_adopting: false,
        };
        node.ledgers.recoveries.borrow_mut().insert(partition, recovery);
    }
    node.locks.keep_ticking();
    tick(node);
}

/// Asks for the promises that are missing. A primary without a majority needs none: it starts a new term when a home returns.
pub(super) fn tick(node: &Transactor) {
    let (now, mut recoveries) = (node.env.now(), node.ledgers.recoveries.borrow_mut());
    let before = recoveries.len();
    recoveries.retain(|&partition, recovery| is_current(node, partition, recovery.term));
    if recoveries.len() < before {
        node.locks.holds.changed.notify();
    }
    let mut messages: BTreeMap<NodeId, Vec<(PartitionId, Term)>> = BTreeMap::new();
    for (&partition, recovery) in
        recoveries.iter_mut().filter(|(partition, _)| node.reaches_majority(**partition))
    {
        if recovery.asked_at.is_none_or(|at| now.since(at) >= RESEND_AFTER) {
            let is_resent = recovery.asked_at.replace(now).is_some();
            let asked = node.co_homes(partition).into_iter().chain([node.id()]);
            for home in asked.filter(|home| !recovery.promises.contains_key(home) && node.reaches(*home)) {
                if is_resent {
                    node.probe(home);
                }
                messages.entry(home).or_default().push((partition, recovery.term));
            }
        }
    }
    let partitions: Vec<PartitionId> = recoveries.keys().copied().collect();
    drop(recoveries);
    for (home, terms) in messages {
        let (partition, deadline) = (terms[0].0, now + node.timeouts().request());
        send_to_partition(node, home, partition, LedgerMessage::Collect { terms }.into(), deadline);
    }
    partitions.into_iter().for_each(|partition| adopt_if_promised(node, partition));
}

pub(super) fn handle_promised(node: &Transactor, home: NodeId, rows: Vec<LedgerRow>) {
    for LedgerRow { partition, promised, ledger } in rows {
        let Some(own) = ledger_term(node, partition) else { continue };
        // A ledger in its own term that this node does not lead is from before it lost its disk.
        let is_reused = ledger.term == own && with_leader(node, partition, |_| ()).is_none();
        if rank(promised) > rank(own) || is_reused {
            node.locks.yield_ledger(partition, promised);
            continue;
        }
        let mut recoveries = node.ledgers.recoveries.borrow_mut();
        let Some(recovery) = recoveries.get_mut(&partition).filter(|recovery| recovery.term == promised)
        else {
            continue;
        };
        // Only a primary that succeeds itself is sent references, and it adopts nothing.
        if ledger.term == own || !ledger.has_references() {
            recovery.promises.insert(home, ledger);
        }
        drop(recoveries);
        adopt_if_promised(node, partition);
    }
}

fn adopt_if_promised(node: &Transactor, partition: PartitionId) {
    let mut recoveries = node.ledgers.recoveries.borrow_mut();
    let is_due = |recovery: &&mut Recovery| !recovery.is_adopting && has_quorum(node, partition, recovery);
    let Some(recovery) = recoveries.get_mut(&partition).filter(is_due) else { return };
    let serves_in = recovery.serves_in;
    if with_leader(node, partition, |leader| leader.confirmed_in = serves_in).is_some() {
        recoveries.remove(&partition);
        drop(recoveries);
        return send_answers(node, [partition]);
    }
    recovery.is_adopting = true;
    let order =
        |(home, ledger): &(&NodeId, &Ledger)| (rank(ledger.term), ledger.version, **home == node.id());
    let (&source, latest) = recovery.promises.iter().max_by_key(order).expect("this node has promised");
    let (term, latest) = (recovery.term, latest.clone());
    drop(recoveries);
    now_or_later(node, "adopt a ledger", async move |node| {
        let has_bases = fetch_bases(&node, partition, source, &latest.entries).await;
        let mut recoveries = node.ledgers.recoveries.borrow_mut();
        let Some(recovery) =
            recoveries.get_mut(&partition).filter(|recovery| recovery.serves_in == serves_in)
        else {
            return;
        };
        if !has_bases {
            // Without that home, the others may have an older ledger. Its newer entries were then never chosen.
            recovery.promises.remove(&source);
            recovery.is_adopting = false;
            return;
        }
        recoveries.remove(&partition);
        let mut leader = Leader::adopt(term, latest, &node.locks.holds, node.env.now());
        leader.confirmed_in = serves_in;
        leader.open.keys().for_each(|_| node.env.probe(Probe::EntryAdopted));
        let entries = leader.ledger.entries.clone();
        node.ledgers.leaders.borrow_mut().insert(partition, leader);
        send_soon(&node, partition);
        // Their executors may have finished with the previous primary.
        entries.iter().for_each(|entry| overdue::resolve(&node, &entry.transaction));
    });
}

/// A primary needs its own promise, or it could use the term again after a crash. A home without a ledger may have lost its disk, so it
/// counts only once all reachable homes have promised, or have had the time to.
fn has_quorum(
    node: &Transactor,
    partition: PartitionId,
    Recovery { promises, began, .. }: &Recovery,
) -> bool {
    let live = node.live();
    let has_ledger = |home| promises.get(&home).is_some_and(|ledger| ledger.version > 0);
    let has_all =
        || live.homes(partition).iter().all(|home| promises.contains_key(home) || !node.reaches(*home));
    promises.contains_key(&node.id())
        && live.is_majority(partition, |home| promises.contains_key(&home))
        && (live.is_majority(partition, has_ledger)
            || has_all()
            || node.env.now().since(*began) >= node.timeouts().silence())
}
