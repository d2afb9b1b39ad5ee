//! An executor sends its entries to the primaries that have granted its locks, and they append them. A large transaction sends each
//! primary its next step once the last is chosen, and keeps its locks until then.
//!
//! Invariant: a primary appends an entry only under the locks of its grant. So once those have ended, an entry that is missing stays so.

use super::answer::handle_question;
use super::leader::Leader;
use super::replicate::send_soon;
use super::step::StepSize;
use super::with_leader;
use crate::replica::SnapshotGuard;
use crate::transact::Transactor;
use crate::transact::send::send;
use gramme_core::limits::{
    LARGE_ENTRIES_BYTES_MAX, LEDGER_BYTES_MAX, LEDGER_ENTRIES_MAX, SMALL_ENTRIES_BYTES_MAX,
};
use gramme_core::locks::{Address, Owner};
use gramme_core::{Key, PartitionId};
use gramme_wire::transact::{Entry, EntryState, LedgerMessage, Question, Step, TakeoverPolicy};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) type Entries = Vec<(PartitionId, Arc<Entry>)>;

/// The entries that an executor has yet to send to one primary.
pub(super) struct Unsent {
    pub(super) primary: Address,
    grant: u64,
    entries: std::vec::IntoIter<(PartitionId, Arc<Entry>)>,
    /// The partitions of the latest step.
    pub(super) awaited: Vec<PartitionId>,
}

impl Unsent {
    pub(super) fn new(primary: Address, grant: u64, entries: Entries) -> Unsent {
        Unsent { primary, grant, entries: entries.into_iter(), awaited: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.as_slice().is_empty()
    }

    /// Returns `false` if the message definitely will not arrive.
    pub(super) fn send_step(&mut self, node: &Transactor) -> bool {
        let left = self.entries.as_slice();
        let transaction = &left[0].1.transaction;
        let mut size = StepSize::new(node, transaction);
        let ends_step = |(_, entry): &(PartitionId, Arc<Entry>)| {
            size.add(entry.bases.len(), entry.bytes());
            size.next_if_full()
        };
        let last = transaction.is_large.then(|| left.iter().position(ends_step)).flatten();
        let count = last.map_or(left.len(), |last| last + 1);
        let entries = Entries::from_iter(self.entries.by_ref().take(count));
        self.awaited = entries.iter().map(|(partition, _)| *partition).collect();
        let message = LedgerMessage::Prepare { grant: self.grant, entries, is_last: self.is_empty() };
        send(node, self.primary, message.into())
    }
}

/// Appends all entries or none. From here on they hold the keys that they change.
pub(super) fn handle_prepare(node: &Transactor, from: Address, grant: u64, entries: Entries, is_last: bool) {
    if entries.is_empty() || entries.iter().any(|(_, entry)| entry.is_reference()) {
        return;
    }
    let transaction = entries[0].1.transaction.clone();
    let (owner, stamp, now) = (transaction.owner, transaction.stamp, node.env.now());
    node.beat();
    node.observe(stamp);
    let partitions: Vec<PartitionId> = entries.iter().map(|(partition, _)| *partition).collect();
    let has_begun = is_preparing(node, owner);
    let is_appended =
        has_begun && with_leader(node, partitions[0], |leader| leader.entry(owner).is_some()) == Some(true);
    let Some(mut snapshots) = (!is_appended).then(|| take_snapshots(node, owner, grant)).flatten() else {
        // This may be a duplicate, whose entries are chosen.
        let (poll, step, insist) = (owner.round, Step::Vote, TakeoverPolicy::No);
        return handle_question(node, from, Question { poll, owner, stamp, step, insist, partitions });
    };
    let sizes = Vec::from_iter(entries.iter().map(|(_, entry)| entry.bytes()));
    let (used, bytes_max) = match transaction.is_large {
        true => (&node.ledgers.large_bytes, LARGE_ENTRIES_BYTES_MAX),
        false => (&node.ledgers.small_bytes, SMALL_ENTRIES_BYTES_MAX),
    };
    let bytes = used.get() + sizes.iter().sum::<usize>();
    let is_accepted = (has_begun || bytes <= bytes_max)
        && partitions
            .iter()
            .zip(&sizes)
            .all(|(&partition, &bytes)| may_append(node, partition, grant, bytes));
    if is_accepted {
        used.set(bytes);
        for ((partition, entry), bytes) in entries.into_iter().zip(sizes) {
            with_leader(node, partition, |leader| {
                leader.append(entry.clone(), bytes, &mut snapshots, &node.locks.holds, now);
                leader.answer_vote(&entry, (from, owner.round));
            });
            send_soon(node, partition);
        }
    } else {
        let states = partitions.into_iter().map(|partition| (partition, EntryState::Missing)).collect();
        send(node, from, LedgerMessage::Answer { poll: owner.round, states }.into());
    }
    if is_accepted && !is_last {
        node.locks.leases.borrow_mut().entry(owner).and_modify(|lease| lease.preparing = Some(snapshots));
    } else {
        drop(snapshots);
        node.locks.release(owner);
    }
}

/// Whether this shard has appended some of a transaction's entries, and expects more.
pub(in crate::transact) fn is_preparing(node: &Transactor, owner: Owner) -> bool {
    node.locks.leases.borrow().get(&owner).is_some_and(|lease| lease.preparing.is_some())
}

/// Returns `None` unless the round has held its locks ever since this grant.
fn take_snapshots(node: &Transactor, owner: Owner, grant: u64) -> Option<BTreeMap<Key, SnapshotGuard>> {
    node.locks.has_since(owner, grant).then_some(())?;
    let mut leases = node.locks.leases.borrow_mut();
    let lease = leases.get_mut(&owner)?;
    let mut snapshots = lease.preparing.take().unwrap_or_default();
    snapshots.extend(lease.snapshots.drain(..).map(|snapshot| (snapshot.key().clone(), snapshot)));
    Some(snapshots)
}

/// The grant must be of this term. Without a majority, an entry would only hold the keys of the transaction's other partitions.
fn may_append(node: &Transactor, partition: PartitionId, grant: u64, bytes: usize) -> bool {
    let may_append = |leader: &mut Leader| {
        leader.has_granted(grant)
            && leader.ledger.entries.len() < LEDGER_ENTRIES_MAX
            && leader.open.values().map(|open| open.bytes).sum::<usize>() + bytes <= LEDGER_BYTES_MAX
    };
    node.reaches_majority(partition) && with_leader(node, partition, may_append) == Some(true)
}
