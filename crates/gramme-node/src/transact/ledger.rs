//! Commits transactions whole or not at all (`docs/rounds.md#transactions`). A transaction's changes enter no record until a majority of
//! the homes of each of its partitions has its entry, in that partition's ledger.
//!
//! ```text
//! prepare    the executor sends the entries, and their primaries append them (`step`: how much of a large transaction at once)
//! resolve    takes a transaction to its end; any node can do that
//! answer     a primary answers questions about entries (`leader`: its state; `removed`: what it remembers of old ones)
//! apply      it stores the changes of committed entries
//! replicate  it sends its ledgers to the homes
//! confirm    it proves to a round that only reads that its locks have lasted
//! recover    a new primary adopts the latest ledger of a majority
//! home       a home promises terms, and stores ledgers (`rows`: on disk; `overdue`: it resolves what an executor has left)
//! ```
//!
//! Invariant: a transaction is committed once all its entries are chosen. None is removed before all are applied, or one is missing.

mod answer;
mod apply;
mod confirm;
mod home;
mod leader;
mod overdue;
mod prepare;
mod recover;
mod removed;
mod replicate;
mod resolve;
mod rows;
mod step;

pub(super) use answer::{is_awaited, owes_answer};
pub(crate) use home::load_ledgers;
pub(super) use overdue::resolvable_entries;
pub(super) use prepare::is_preparing;
pub(super) use recover::start as recover;
pub(super) use replicate::send_soon;
pub(super) use resolve::Resolver;

use super::{Transactor, deliver_to_round};
use crate::env::Mono;
use gramme_core::PartitionId;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_wire::transact::{Confirm, LedgerMessage};
use leader::Leader;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Ledgers {
    copies: RefCell<BTreeMap<PartitionId, home::HomeLedger>>,
    /// The entries in those copies.
    watched: RefCell<BTreeMap<(Owner, PartitionId), overdue::Watched>>,
    /// The transactions that this shard is resolving as a home.
    resolving: RefCell<BTreeSet<Owner>>,
    recoveries: RefCell<BTreeMap<PartitionId, recover::Recovery>>,
    /// Until when the latest question waits for a partition's recovery.
    awaited_until: RefCell<BTreeMap<PartitionId, Mono>>,
    /// Some may be of terms that have ended.
    leaders: RefCell<BTreeMap<PartitionId, Leader>>,
    /// The leaders that have entries, or a version that is not chosen.
    busy: RefCell<BTreeSet<PartitionId>>,
    /// The leaders whose ledgers go out at the end of this wake-up.
    unsent: RefCell<BTreeSet<PartitionId>>,
    /// The entries whose changes a task is storing, in this term or an earlier one.
    applying: RefCell<BTreeSet<(Owner, PartitionId)>>,
    removed: RefCell<removed::Removed>,
    /// The bytes in the leaders' open entries at the last tick, and in those that were appended since.
    small_bytes: Cell<usize>,
    large_bytes: Cell<usize>,
}

impl Ledgers {
    pub(super) fn is_idle(&self) -> bool {
        self.busy.borrow().is_empty()
            && self.recoveries.borrow().is_empty()
            && self.watched.borrow().is_empty()
    }
}

pub(super) fn receive(node: &Transactor, from: Address, message: LedgerMessage) {
    if partitions(&message).any(|partition| usize::from(partition.0) >= node.options.layout.partitions()) {
        return;
    }
    match message {
        LedgerMessage::Prepare { grant, entries, is_last } => {
            prepare::handle_prepare(node, from, grant, entries, is_last)
        }
        LedgerMessage::Ask(question) => answer::handle_question(node, from, question),
        LedgerMessage::Answer { poll, .. } => _ = deliver_to_round(node, poll, None, from, message.into()),
        LedgerMessage::Confirm(confirm) => confirm::handle_confirm(node, from, confirm),
        LedgerMessage::Confirmed { owner, .. } => {
            deliver_to_round(node, owner.round, Some(owner), from, message.into());
        }
        LedgerMessage::Collect { terms } => home::handle_collect(node, from, terms),
        LedgerMessage::Promised { rows } => recover::handle_promised(node, from.node, rows),
        LedgerMessage::Append { ledgers } => home::handle_append(node, from, ledgers),
        LedgerMessage::Synced { versions } => replicate::handle_synced(node, from.node, versions),
        LedgerMessage::Lacking { versions } => replicate::handle_lacking(node, from.node, versions),
    }
}

/// Returns the partitions on which the receiver of a message would act.
fn partitions(message: &LedgerMessage) -> Box<dyn Iterator<Item = PartitionId> + '_> {
    match message {
        LedgerMessage::Prepare { entries, .. } => {
            let all = entries.iter().map(|(own, entry)| (own, &entry.transaction.partitions));
            Box::new(all.flat_map(|(own, others)| others.iter().chain([own])).copied())
        }
        LedgerMessage::Ask(question) => Box::new(question.partitions.iter().copied()),
        LedgerMessage::Collect { terms } => Box::new(terms.iter().map(|(partition, _)| *partition)),
        LedgerMessage::Promised { rows } => Box::new(rows.iter().map(|row| row.partition)),
        LedgerMessage::Append { ledgers } => Box::new(ledgers.iter().map(|(partition, _)| *partition)),
        LedgerMessage::Lacking { versions } => Box::new(versions.iter().map(|(partition, ..)| *partition)),
        LedgerMessage::Confirm(Confirm { granted, partitions, .. }) => {
            Box::new(granted.iter().flat_map(|(_, granted)| granted).chain(partitions).copied())
        }
        LedgerMessage::Answer { .. } | LedgerMessage::Synced { .. } | LedgerMessage::Confirmed { .. } => {
            Box::new(std::iter::empty())
        }
    }
}

pub(super) fn tick(node: &Transactor) {
    recover::tick(node);
    replicate::tick(node);
    overdue::tick(node);
}

/// Calls `access` if this node leads a partition's ledger in its current term. `access` must send no message, since one to this shard
/// would be handled at once.
fn with_leader<T>(
    node: &Transactor,
    partition: PartitionId,
    access: impl FnOnce(&mut Leader) -> T,
) -> Option<T> {
    let mut leaders = node.ledgers.leaders.borrow_mut();
    leaders.get_mut(&partition).filter(|leader| is_current(node, partition, leader.ledger.term)).map(access)
}

fn is_current(node: &Transactor, partition: PartitionId, term: Term) -> bool {
    ledger_term(node, partition) == Some(term)
}

fn ledger_term(node: &Transactor, partition: PartitionId) -> Option<Term> {
    let layout = node.layout_number();
    node.locks.primary_state(partition).primacy.ledger_term(layout)
}

/// The order of terms in ledgers. The layout comes first, since a partition's new homes know none of its earlier terms.
pub(super) fn rank(term: Term) -> (u64, Term) {
    (term.layout, term)
}
