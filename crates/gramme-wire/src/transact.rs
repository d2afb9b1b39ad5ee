//! The messages by which nodes run Redis commands in rounds (`docs/rounds.md`). Byte tables: `docs/format/wire.md#rounds`.
//!
//! ```text
//! door ── Run ──▶ executor ── Lock ───▶ primaries ── Check ──▶ other homes
//!      ◀ Propose ─         ◀─ Granted ─
//!      ─ Claimed ▶         ── Commit ─▶           ── Merge ──▶
//!      ◀── Ran ──          ◀ Committed ─
//! ```
//!
//! Each message is one-way, from shard to shard, and may be lost, duplicated or reordered. Shards of the same process use the same
//! messages.

mod capacity;
mod delivery;
mod ledger;
mod proposal;
mod receipt;
mod run;
mod waits;

pub use capacity::{BucketUsage, CacheRoom, Capacity, Shortage};
pub use delivery::{ClaimReply, DeliveryMessage};
pub use ledger::{
    Applied, Confirm, Entry, EntryState, Ledger, LedgerMessage, LedgerRow, Question, Step, Transaction,
};
pub use proposal::{Proposal, Vote, Voter};
pub use receipt::Receipt;
pub use run::{Command, Deleted, End, Ran, Run, Taken, Watched};
pub use waits::Waits;

use crate::{Failure, Put, Reason};
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Clock, Key, NodeId, PartitionId, RequestId, Seen, Sibling, Stamp};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum Transact {
    /// A door asks an executor to run commands.
    Run {
        /// The door's id for the run.
        id: u64,
        /// The name of the queue to wait in; `None` for the queue of the door's own shard.
        queue: Option<Key>,
        run: Arc<Run>,
        door_copy: DoorCopy,
        first_attempt: FirstAttempt,
    },
    /// An executor asks a door for permission to commit some of its runs.
    Claim { round: u64, claims: Vec<Claim> },
    /// The door's reply to `Claim`: for each ticket, whether its claim is granted.
    Claimed { round: u64, tickets: Vec<(u64, bool)> },
    /// The final result of a run. If nothing was applied, this also releases the ticket's claim.
    Ran { id: u64, ticket: u64, result: Result<Ran, Box<Failure>> },
    /// An executor asks a primary for the locks and values of some keys.
    Lock(Lock),
    /// The primary has granted these locks.
    Granted(Granted),
    /// The round is still waiting for its locks. `keys` lists the keys that are locked by slow rounds, if any.
    Blocked { owner: Owner, keys: Vec<Key> },
    /// The reply to `Lock` from a node that is not the primary of these keys.
    Moved {
        owner: Owner,
        keys: Vec<Key>,
        /// The node to ask; `None` if the sender cannot take writes, so that the next home must take over.
        to: Option<NodeId>,
    },
    /// A primary asks a round to release its locks, for an older round or for the next primary.
    Wound { owner: Owner },
    /// A primary asks whether a round that has held its locks for a long time is still running. If not, the executor sends `Release`.
    Inquire { owner: Owner },
    /// Releases all of a round's locks and pending requests at the receiving shard.
    Release { owner: Owner },
    /// An executor asks primaries to store a round's changes.
    Commit(Commit),
    /// The reply to `Commit`: for each changed key, whether W nodes have the change. With no keys, it says that the `batch` named in
    /// `Commit` is durable.
    Committed { owner: Owner, results: Vec<(Key, Result<Receipt, Box<Failure>>)> },
    /// A node reports its space: when it connects, when the report changes, and periodically.
    Capacity(Capacity),
    /// Shard 0 reports what the buckets with quotas use at its node: when that changes, and periodically.
    Usage(Vec<BucketUsage>),
    /// A message about the elements of a blocking pop.
    Delivery(DeliveryMessage),
    /// A home takes over as primary of some partitions, by starting new terms. It resends this message until every reachable member has
    /// replied for every partition.
    Recover(Recover),
    /// A member's reply to `Recover`.
    Recovered {
        /// The member's hybrid logical clock.
        clock: Stamp,
        /// For each partition: the highest term that the member knows, and its seen clock if it is a home or has hints.
        terms: Vec<(PartitionId, Term, Option<Seen>)>,
    },
    /// A large command is about to keep some nodes busy. For the next `ms` milliseconds, a node that does not reply is not considered
    /// unreachable.
    Busy { ms: u32 },
    /// A member tells a node that it has accepted these terms while that node was lost.
    Deposed { terms: Vec<(PartitionId, Term)> },
    /// The reply to `Deposed`: the sender will report no success for what it began in earlier terms.
    Resigned { terms: Vec<(PartitionId, Term)> },
    /// A node whose disk is slow tells shard 0 of every member how long its syncs take, once a second.
    SlowDisk { sync_ms: u32 },
    /// Like `Release`, from an executor that no longer knows whether the round has sent its changes to another primary.
    Abandon { owner: Owner },
    /// A primary tells shard 0 of every member that it has lost the executors of these rounds, whose locks will end soon.
    Orphaned { owners: Vec<Owner> },
    /// Like `Claim`, for runs that have been executed. It carries all that the door needs to finish the commit without the executor.
    Propose { proposal: Arc<Proposal>, runs: Vec<(Claim, Ran)> },
    /// A door that wants to finish a proposal, or an executor that wants to withdraw it, asks for a vote.
    Poll {
        /// The number to which the reply goes.
        poll: u64,
        owner: Owner,
        wanted: Vote,
        /// Whether the receiver votes as a door.
        is_door: bool,
    },
    /// The reply to `Poll`. `memory_ms` says for how far back the sender remembers all its votes.
    Voted { poll: u64, vote: Vote, memory_ms: u64 },
    /// A door that has missed the reply to a SET asks a home whether it has overwritten that write.
    Recall { poll: u64, request: RequestId },
    /// The reply to `Recall`. `memory_ms` says for how far back the sender would know.
    Recalled { poll: u64, is_overwritten: bool, memory_ms: u64 },
    /// A message about the entries of transactions.
    Ledger(LedgerMessage),
}

/// The latest write of the key that names a run's queue, if the door is another home of that key. This saves the primary a `Check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DoorCopy(pub Latest);

impl DoorCopy {
    pub const UNKNOWN: DoorCopy = DoorCopy(Latest::Unknown);
}

/// The request id and checksum of the write that a lost primary may have stored, if a run repeats a SET. The run's write replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstAttempt(pub Option<(RequestId, u64)>);

impl FirstAttempt {
    pub const NONE: FirstAttempt = FirstAttempt(None);
}

#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The door's id for the run.
    pub id: u64,
    /// The executor's id for this copy of the run. A run that arrives twice gets two tickets.
    pub ticket: u64,
    /// What a blocking command is about to pop. Before replying, the door tells a second node, which restores the elements if they are not
    /// delivered.
    pub taken: Option<Taken>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Lock {
    pub owner: Owner,
    pub exclusive: bool,
    /// Whether the round runs on a thread of its own, and may keep its locks for seconds.
    pub is_slow: bool,
    pub insist: TakeoverPolicy,
    /// R and W; `None` uses the bucket's default.
    pub r: Option<Level>,
    pub w: Option<Level>,
    /// The limit on the total size of the values.
    pub bytes_max: u64,
    pub keys: Vec<Wanted>,
    /// The round's doors that the executor has only just regained, and how many milliseconds ago. The primary may still count them as lost.
    pub returned_doors: Vec<(NodeId, u64)>,
}

/// Whether the receiver should take over as primary even though it can reach an earlier home.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TakeoverPolicy {
    No,
    /// Yes, if it can take writes.
    IfFit,
    Always,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    /// The key's partition, so that the primary need not hash the key again.
    pub partition: PartitionId,
    pub key: Key,
    pub read: Read,
    /// If the executor has a copy of the key's large collection: that copy's checksum.
    pub base: Option<u64>,
    /// The key's latest write at the executor's node, if that node is a home. This saves the primary a `Check`. If the executor is the
    /// primary, it is the round's [`DoorCopy`] instead.
    pub latest: Latest,
}

/// How much of a key a round needs to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// Nothing, since the round only overwrites the key.
    Nothing,
    /// Everything except the bytes of a string.
    Presence,
    Value,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Granted {
    pub owner: Owner,
    /// The primary's hybrid logical clock, and the time at which it read the values.
    pub clock: Stamp,
    pub now_ms: u64,
    /// The batch of the primary's store that must be durable before a reply exposes these values; 0 if they already are durable.
    pub batch: u64,
    /// Whether the values exceed the round's `bytes_max`. If so, `grants` lacks some keys.
    pub is_too_large: bool,
    /// Proves in `Prepare` that the locks have been held ever since. `None` if the primary lacks the ledger of some key.
    pub number: Option<u64>,
    pub grants: Vec<(Key, Result<Grant, Box<Failure>>)>,
}

/// A key's state, according to the primary and a quorum of its homes.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    pub read: Read,
    /// The key's visible value. Between nodes, a large collection is sent as its summary.
    pub value: Option<Sibling>,
    /// For a large collection: how it differs from the executor's copy.
    pub changes: Bytes,
    /// The tag of the record; `None` if it has no siblings.
    pub tag: Option<u64>,
    pub clock: Clock,
    /// The changes that the primary would refuse, and why.
    pub refusal: Option<Box<(Refused, Reason)>>,
    /// The id of the round's change to this key, should it make one.
    pub id: Option<ChangeId>,
    /// Whether the key's bucket is safe, and no majority of its homes has confirmed this state. Only a blind SET may then use the key.
    pub lacks_majority: bool,
}

/// Makes a change idempotent: every primary that stores it on the same base produces the same increments and elements, so two copies merge
/// into one (`docs/rounds.md#resent-changes`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeId {
    /// The dot under which a counter or collection records the change. Records never have it in their clocks.
    pub dot: gramme_core::Dot,
    /// The low half of the request id of the key's latest write, which stays the same if that write is resent; 0 if there is none.
    pub base: u64,
    /// The number of the key's last change in this series, which the id implies; 0 if there is none.
    pub previous: u64,
    /// Whether all homes had seen the latest write, so that the change may compact the key's metadata.
    pub may_compact: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    All,
    /// Changes that need more memory or disk space.
    Growth,
    /// Increments, or new siblings if the reason is [`Reason::TooManySiblings`].
    Additions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Commit {
    pub owner: Owner,
    /// The stamp of all changes, and the time at which their commands ran.
    pub stamp: Stamp,
    pub now_ms: u64,
    pub changes: Vec<Arc<Change>>,
    /// `None` on the first attempt.
    pub again: Option<TakeoverPolicy>,
    /// Whether this message also releases the round's other locks at this shard.
    pub is_last: bool,
    /// A batch of the receiver's store that the round waits for; 0 for none.
    pub batch: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    pub partition: PartitionId,
    /// The write. Its context holds the clock from the key's `Grant`.
    pub put: Put,
    /// The shard that has granted the lock.
    pub primary: Address,
    /// Whether a reply or another change depends on the key's old value. In a safe bucket, fallbacks then do not count towards W.
    pub needs_majority: bool,
    /// The id from the key's `Grant`.
    pub id: Option<ChangeId>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Recover {
    pub terms: Vec<(PartitionId, Term)>,
    /// The members that the sender considers lost, and does not wait for.
    pub lost: Vec<NodeId>,
    /// Whether the receiver should delay its reply until it also considers those members lost.
    pub waits_for_lost: bool,
}

/// A home's latest write of a key, in reply to a primary's `Check`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Latest {
    Nothing,
    /// One sibling, with this dot.
    Write(gramme_core::Dot),
    /// The home cannot say immediately, so the primary must read the key.
    Unknown,
}
