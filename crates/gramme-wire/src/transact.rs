//! The messages by which nodes run Redis commands in rounds (`docs/commands.md`). Byte tables: `docs/format/wire.md#rounds`.
//!
//! ```text
//! door ── Run ──▶ executor ── Lock ───▶ primaries ── Check ──▶ other homes
//!      ◀─ Claim ─          ◀─ Granted ─
//!      ─ Claimed ▶         ── Commit ─▶           ── Merge ──▶
//!      ◀── Ran ──          ◀ Committed ─
//! ```
//!
//! Each message goes one way, from a shard to a shard, and any of them may be lost, doubled or overtaken. Two shards of one process
//! use the same messages.

mod receipt;
mod run;

pub use receipt::Receipt;
pub use run::{Command, End, Ran, Run, Taken, Watched};

use crate::{Failure, Put, Reason};
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Clock, Key, NodeId, PartitionId, Seen, Sibling, Stamp};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum Transact {
    /// A door asks an executor to run commands.
    Run {
        /// The door's number for them.
        id: u64,
        /// The name of the queue in which they wait; `None` for that of the door's own shard.
        queue: Option<Key>,
        run: Arc<Run>,
    },
    /// An executor asks a door for the right to commit some of its runs.
    Claim { round: u64, claims: Vec<Claim> },
    /// The door's answer: for each ticket, whether its claim is granted.
    Claimed { round: u64, tickets: Vec<(u64, bool)> },
    /// An executor's last word on a run. If nothing was applied, the claim under this ticket ends.
    Ran { id: u64, ticket: u64, result: Result<Ran, Box<Failure>> },
    /// An executor asks a primary for locks, and for the values under them.
    Lock(Lock),
    /// The executor holds these locks.
    Granted(Granted),
    /// The round still waits for its locks. Slow rounds hold these keys, if any.
    Blocked { owner: Owner, keys: Vec<Key> },
    /// The receiver of `Lock` is not the primary of these keys.
    Moved {
        owner: Owner,
        keys: Vec<Key>,
        /// The node to ask; `None` if the sender cannot take writes, so that the next home must take over.
        to: Option<NodeId>,
    },
    /// A primary asks a round to release its locks, for an older round or for the next primary.
    Wound { owner: Owner },
    /// A primary asks about locks that have been held for long. If the round has ended, its executor sends `Release`.
    Inquire { owner: Owner },
    /// Ends all locks and requests of a round at the receiving shard.
    Release { owner: Owner },
    /// Has primaries store the changes of a round.
    Commit(Commit),
    /// For each changed key, whether W nodes have it. Without keys it says that the batch in `Commit` is durable.
    Committed { owner: Owner, results: Vec<(Key, Result<Receipt, Box<Failure>>)> },
    /// A home starts terms. It repeats this until each member in reach has answered for each partition.
    Recover(Recover),
    /// A member's answer.
    Recovered {
        /// The member's hybrid logical clock.
        clock: Stamp,
        /// For each partition the highest term that the member knows, and what it has seen if it is a home.
        terms: Vec<(PartitionId, Term, Option<Seen>)>,
    },
    /// A large command is about to keep some nodes busy. For so long, silence does not make a node unreachable.
    Busy { ms: u32 },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Claim {
    /// The door's number for the run.
    pub id: u64,
    /// The executor's number for this arrival of the run.
    pub ticket: u64,
    /// What a blocking command is about to take. The door has it guarded before it answers.
    pub taken: Option<Taken>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Lock {
    pub owner: Owner,
    pub exclusive: bool,
    /// Whether the round runs on a thread of its own, and may keep its locks for seconds.
    pub is_slow: bool,
    pub insist: Insist,
    /// R and W; `None` leaves them to the bucket.
    pub r: Option<Level>,
    pub w: Option<Level>,
    /// How many bytes the values may have together.
    pub bytes_max: u64,
    pub keys: Vec<Wanted>,
}

/// Whether a node that is not the first home in its reach becomes the primary all the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Insist {
    No,
    /// Yes, if it can take writes.
    IfFit,
    Always,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    pub key: Key,
    pub read: Read,
    /// The checksum of a state of a large collection that the executor has.
    pub base: Option<u64>,
    /// What the executor's node holds of the key as one of its homes, which spares the primary a check.
    pub latest: Latest,
}

/// What a round must know of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// Nothing, since it only overwrites the key.
    Nothing,
    /// All but the bytes of a string.
    Presence,
    Value,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Granted {
    pub owner: Owner,
    /// The primary's hybrid logical clock, and the time at which it looked at the values.
    pub clock: Stamp,
    pub now_ms: u64,
    /// The batch of the primary's store that must be durable before a reply shows these values; 0 if they are.
    pub batch: u64,
    /// Whether the values have more bytes than the round may read. Then `grants` lacks some keys.
    pub is_too_large: bool,
    pub grants: Vec<(Key, Result<Grant, Box<Failure>>)>,
}

/// What a key holds, by the primary and a quorum of its homes.
#[derive(Clone, Debug, PartialEq)]
pub struct Grant {
    pub read: Read,
    /// The value that the key shows. From another node, a large collection comes as its summary.
    pub value: Option<Sibling>,
    /// How such a collection differs from the state that the executor has.
    pub changes: Bytes,
    /// The tag of the record; `None` if it has no siblings.
    pub tag: Option<u64>,
    pub clock: Clock,
    /// The changes that the primary would refuse, and why.
    pub refusal: Option<Box<(Refused, Reason)>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    All,
    /// Those that need more room.
    Growth,
    Additions,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Commit {
    pub owner: Owner,
    /// The stamp of all changes, and the time at which their commands ran.
    pub stamp: Stamp,
    pub now_ms: u64,
    /// The changes for the receiver, and those that it keeps in case the executor is lost.
    pub changes: Vec<Arc<Change>>,
    /// `None` for the first sending: then a receiver stores the changes that name it as their primary. Otherwise it stores all.
    pub again: Option<Insist>,
    /// Whether the round's other locks at this shard end with this message.
    pub is_last: bool,
    /// A batch of the receiver's store that the round waits for; 0 for none.
    pub batch: u64,
    /// All rounds of the executor with a lower number have ended.
    pub ended_below: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Its context has the clock of the grant.
    pub put: Put,
    /// The shard that has granted the lock.
    pub primary: Address,
    /// Whether the change belongs to a transaction over several keys, which other nodes finish if its executor is lost.
    pub is_kept: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Recover {
    pub terms: Vec<(PartitionId, Term)>,
    /// The members that the sender goes on without.
    pub lost: Vec<NodeId>,
    /// Whether the receiver answers only once it has lost them too.
    pub waits_for_lost: bool,
}

/// What a home holds of a key, as it answers a primary's check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Latest {
    Nothing,
    /// One sibling, with this dot.
    Write(gramme_core::Dot),
    /// The home cannot tell at once, so the primary must read the key.
    Unknown,
}
