//! The entries of transactions, and the messages that replicate and decide them (`docs/rounds.md#transactions`).

use super::{Change, Receipt, TakeoverPolicy, Transact};
use crate::Failure;
use gramme_core::limits::REQUEST_MS_MAX;
use gramme_core::locks::Owner;
use gramme_core::terms::Term;
use gramme_core::{Clock, Key, NodeId, PartitionId, Stamp};
use std::sync::Arc;
use std::time::Duration;

/// An attempt of a round that takes effect whole or not at all.
#[derive(Clone, Debug, PartialEq)]
pub struct Transaction {
    pub owner: Owner,
    /// The stamp of all changes, and the time at which their commands ran.
    pub stamp: Stamp,
    pub now_ms: u64,
    /// The partitions in which it has locked a key. Each gets an entry.
    pub partitions: Vec<PartitionId>,
    /// Whether all its buckets are `buffered`, so that no home needs to sync its entries.
    pub is_buffered: bool,
    /// Whether all its buckets are `eventual`, so that a primary which has lost its majority goes on alone.
    pub is_eventual: bool,
    /// Whether it proceeds in steps, and ledgers refer to its entries instead of repeating them.
    pub is_large: bool,
    /// How many milliseconds of work it may cause a node.
    pub work_ms: u64,
}

/// A transaction's part in one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub transaction: Arc<Transaction>,
    /// The locked keys, each with the clock from its grant. A home accepts the entry only once it has those writes.
    pub bases: Vec<(Key, Clock)>,
    pub changes: Vec<Arc<Change>>,
    /// Replaces the bases and changes, once a majority of the homes has the changes in its records.
    pub applied: Option<Applied>,
}

/// A receipt for each change of an entry, or why its client cannot be told of success.
pub type Applied = Result<Vec<Receipt>, Box<Failure>>;

/// The entries of a partition. Its primary always names all of them, so a newer ledger simply replaces an older one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Ledger {
    pub term: Term,
    /// Grows with each change within the term.
    pub version: u64,
    /// No removed entry with a later stamp has been committed.
    pub forgotten_through: Stamp,
    pub entries: Vec<Arc<Entry>>,
}

/// What a home stores of a partition's ledger.
#[derive(Clone, Debug, PartialEq)]
pub struct LedgerRow {
    pub partition: PartitionId,
    /// It refuses the ledgers of lower terms.
    pub promised: Term,
    pub ledger: Ledger,
}

#[derive(Clone, Debug, PartialEq)]
pub enum LedgerMessage {
    /// An executor asks the primary that has granted its locks to append these entries. `grant` is from its first `Granted`.
    /// The locks end with the last such message.
    Prepare { grant: u64, entries: Vec<(PartitionId, Arc<Entry>)>, is_last: bool },
    /// Any node takes a transaction a step further.
    Ask(Question),
    /// The reply to `Prepare` or `Ask`.
    Answer { poll: u64, states: Vec<(PartitionId, EntryState)> },
    /// A new primary asks a home to promise its terms.
    Collect { terms: Vec<(PartitionId, Term)> },
    /// The reply to `Collect`, once the promise is on disk, or at once to a primary that succeeds itself. A home that has promised a
    /// higher term also answers `Append` with this.
    Promised { rows: Vec<LedgerRow> },
    /// A primary sends a home its latest ledgers.
    Append { ledgers: Vec<(PartitionId, Ledger)> },
    /// The reply to `Append`: the term and version of each ledger that is now on disk.
    Synced { versions: Vec<(PartitionId, Term, u64)> },
    /// The reply to `Append` for ledgers that refer to an entry which the home lacks.
    Lacking { versions: Vec<(PartitionId, Term, u64)> },
    /// An executor asks whether its round's locks have lasted until now, and their primaries' terms.
    Confirm(Confirm),
    /// The reply to `Confirm`: the sender's promised terms, and whether the round's locks there have lasted.
    Confirmed { owner: Owner, has_locks: bool, terms: Vec<(PartitionId, Term)> },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Confirm {
    pub owner: Owner,
    /// If the receiver has granted locks: the number of its first grant, and their partitions.
    pub granted: Option<(u64, Vec<PartitionId>)>,
    /// Whether those locks end with this message.
    pub releases: bool,
    /// The other partitions of the round of which the receiver is a home.
    pub partitions: Vec<PartitionId>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Question {
    /// The number to which the answer goes.
    pub poll: u64,
    pub owner: Owner,
    pub stamp: Stamp,
    pub step: Step,
    pub insist: TakeoverPolicy,
    pub partitions: Vec<PartitionId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Say whether the entry is chosen. If it has not arrived, never accept it.
    Vote,
    /// All entries are chosen, so apply the changes.
    Commit,
    /// Remove the entry, since no partition has anything left to apply. There is no answer.
    Forget,
    /// Like `Forget`, for a transaction that has certainly not been committed.
    Abort,
}

#[derive(Clone, Debug, PartialEq)]
pub enum EntryState {
    /// A majority of the homes has the entry.
    Chosen,
    Applied(Applied),
    /// The entry has not been applied, and never will be.
    Missing,
    /// It is either missing, or applied and removed.
    Forgotten,
    /// The sender is not the primary, as in [`Transact::Moved`].
    Moved(Option<NodeId>),
}

impl Transaction {
    /// How much longer than usual a node waits for it, whatever a peer has put into `work_ms`.
    pub fn work(&self) -> Duration {
        Duration::from_millis(self.work_ms.min(REQUEST_MS_MAX))
    }
}

impl Entry {
    /// Its approximate size in a message.
    pub fn bytes(&self) -> usize {
        let changes = self.changes.iter().map(|change| change.put.bytes());
        let bases = self.bases.iter().map(|(key, clock)| Entry::base_bytes(key, clock));
        changes.chain(bases).sum::<usize>() + size_of_val(&self.transaction.partitions[..])
    }

    /// What a locked key counts in that. Its change repeats its clock.
    pub fn base_bytes(key: &Key, clock: &Clock) -> usize {
        key.as_bytes().len() + size_of::<u64>() + 2 * size_of_val(clock.intervals())
    }

    /// Whether it has the keys and changes of a large transaction.
    pub fn is_large(&self) -> bool {
        self.transaction.is_large && self.applied.is_none() && !self.bases.is_empty()
    }

    /// Returns what stands for it in a ledger whose reader has it already.
    pub fn reference(&self) -> Arc<Entry> {
        let transaction = self.transaction.clone();
        Arc::new(Entry { transaction, bases: Vec::new(), changes: Vec::new(), applied: None })
    }

    pub fn is_reference(&self) -> bool {
        self.bases.is_empty() && self.applied.is_none()
    }
}

impl Ledger {
    /// Returns a copy that only refers to those large entries which `is_known` selects.
    pub fn with_references(&self, is_known: impl Fn(Owner) -> bool) -> Ledger {
        let shorten = |entry: &Arc<Entry>| match entry.is_large() && is_known(entry.transaction.owner) {
            true => entry.reference(),
            false => entry.clone(),
        };
        Ledger { entries: self.entries.iter().map(shorten).collect(), ..*self }
    }

    pub fn has_references(&self) -> bool {
        self.entries.iter().any(|entry| entry.is_reference())
    }

    pub fn large_entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.iter().filter(|entry| entry.is_large())
    }
}

impl From<LedgerMessage> for Transact {
    fn from(message: LedgerMessage) -> Transact {
        Transact::Ledger(message)
    }
}
