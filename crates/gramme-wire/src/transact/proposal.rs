//! What an executor shows its doors before it commits (`docs/rounds.md#exactly-once`).

use super::{Commit, Transaction};
use gramme_core::locks::Address;
use gramme_core::{Clock, Key};
use std::sync::Arc;

/// The result of one attempt of a round. The commit's owner identifies it.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// All changes of the round.
    pub commit: Commit,
    /// If the round commits through entries, those decide its fate. Otherwise the voters do.
    pub transaction: Option<Arc<Transaction>>,
    pub voters: Vec<Voter>,
    /// The keys that the round has only read, from primaries that had not synced them yet.
    pub unsynced_reads: Vec<(Key, Clock)>,
    /// The tickets of the runs that publish messages, which only the executor does.
    pub publishers: Vec<u64>,
}

/// A shard whose consent a door needs to finish a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voter {
    pub address: Address,
    /// Whether it is a door with a run in the proposal. Otherwise it is a witness, which learns of the proposal only if it is polled.
    pub is_door: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vote {
    Commit,
    Abort,
}
