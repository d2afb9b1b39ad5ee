//! The messages and rows of strict buckets, each of which is one Raft group (`docs/strict-design.md`). Byte tables:
//! `docs/format/strict.md`.
//!
//! These types mirror those of the Raft library, so that its upgrades change no format.

mod work;

pub use gramme_core::strict::ReplicaId;
pub use work::{Listing, Output, Page, Served, Submission, Ticket, Work, WorkResult};

use crate::WireError;
use bytes::Bytes;
use gramme_core::{Incarnation, NodeId, PartitionId, RegionId};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vote {
    pub term: u64,
    pub candidate: ReplicaId,
    /// Whether a majority has granted it, so that the candidate leads.
    pub is_committed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogId {
    pub term: u64,
    pub index: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The voters, sorted. During a change there are two sets, and a decision needs a majority of each.
    pub voters: Vec<Vec<ReplicaId>>,
    pub learners: Vec<ReplicaId>,
}

impl Membership {
    pub fn is_voter(&self, id: ReplicaId) -> bool {
        self.voters.iter().any(|voters| voters.contains(&id))
    }

    pub fn contains(&self, id: ReplicaId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    pub id: LogId,
    pub payload: Payload,
}

impl LogEntry {
    fn row_bytes(&self) -> usize {
        let Payload::Round(round) = &self.payload else { return 0 };
        round.rows.iter().map(|(row, value)| row.len() + value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    /// The first entry of a term.
    Blank,
    Round(Arc<Round>),
    Membership(Membership),
}

/// The effects of one round of commands.
#[derive(Clone, Debug, PartialEq)]
pub struct Round {
    /// The index of the last entry that the commands have seen. The round takes effect only at the next index.
    pub base: u64,
    /// All rows with these prefixes are removed first.
    pub removed_prefixes: Vec<Bytes>,
    /// Storage rows with their new values; `None` removes a row.
    pub rows: Vec<(Bytes, Option<Bytes>)>,
}

/// How far a replica has applied the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub last: Option<LogId>,
    /// The entry that has set `membership`.
    pub membership_id: Option<LogId>,
    pub membership: Membership,
}

/// A request for the group with this incarnation. The message's header has its partition.
#[derive(Clone, Debug, PartialEq)]
pub struct StrictCall {
    pub incarnation: Incarnation,
    pub request: StrictRequest,
}

#[derive(Clone, Debug, PartialEq)]
pub enum StrictRequest {
    /// From one replica to another. A node refuses it unless its replica has the id `to`.
    Raft { to: ReplicaId, request: RaftRequest },
    /// A leader sends rows to a replica whose missing entries it has purged.
    Copy { to: ReplicaId, page: CopyPage },
    /// Asks for the state of the receiver's replica.
    Describe,
    /// A door sends work to the leader. With `may_relay`, another replica passes it on.
    Submit { submission: Submission, may_relay: bool },
    /// Asks for a page of the rows with a prefix, to replace damaged ones.
    Fetch { prefix: Bytes, after: Option<Bytes>, rows_max: u64 },
    /// Asks a node for the id under which it will found the group, if a layout names that id.
    Prepare,
    /// During a conversion, asks a node of another region whether the bucket has ordinary values there. It refuses until its region has
    /// ended all ordinary requests, and unless `regions` are exactly the regions that it knows, its own included.
    CheckEmpty { regions: Vec<RegionId> },
    /// Asks a leader whether it runs a slow script. With `kill`, it aborts that.
    Script { kill: bool },
}

impl StrictRequest {
    /// How many bytes of rows it carries.
    pub fn row_bytes(&self) -> usize {
        match self {
            StrictRequest::Raft { request: RaftRequest::Append { entries, .. }, .. } => {
                entries.iter().map(LogEntry::row_bytes).sum()
            }
            StrictRequest::Copy { page, .. } => {
                page.page.rows.iter().map(|(row, value)| row.len() + value.len()).sum()
            }
            _ => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum RaftRequest {
    Append {
        vote: Vote,
        previous: Option<LogId>,
        entries: Vec<LogEntry>,
        committed: Option<LogId>,
    },
    Vote {
        vote: Vote,
        last: Option<LogId>,
        is_pre_vote: bool,
        /// The leader that has asked the candidate to take over, if any.
        transferred_from: Option<Vote>,
    },
    /// A leader asks `successor` to take over.
    Transfer {
        vote: Vote,
        successor: ReplicaId,
        last: Option<LogId>,
    },
    /// Follows a complete copy: the receiver skips the log up to `applied`.
    Install {
        vote: Vote,
        applied: Applied,
    },
}

/// Replaces a range of a replica's rows, all of one kind.
#[derive(Clone, Debug, PartialEq)]
pub struct CopyPage {
    /// A random number that all pages of one copy share.
    pub copy: u64,
    /// Every row of the copy is at least as new as this entry.
    pub index: u64,
    pub kind: u8,
    pub page: RowPage,
}

/// All rows of a range, among those with some prefix.
#[derive(Clone, Debug, PartialEq)]
pub struct RowPage {
    /// The range begins after this row, or at the first row with the prefix.
    pub after: Option<Bytes>,
    pub rows: Vec<(Bytes, Bytes)>,
    /// If set, the range ends with the last of `rows`. Otherwise it includes all further rows with the prefix.
    pub has_more: bool,
}

impl RowPage {
    /// The last row of the range, unless it is open-ended.
    pub fn end(&self) -> Option<&Bytes> {
        self.rows.last().filter(|_| self.has_more).map(|(row, _)| row)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum StrictReply {
    /// For `Append`: the receiver has the leader's log up to this entry, durably.
    Appended(Option<LogId>),
    /// For `Append`: the receiver lacks the entry `previous`. `samples` are ids from its own log.
    Conflict {
        previous: LogId,
        samples: Option<Vec<LogId>>,
    },
    /// For `Append`.
    HigherVote(Vote),
    Voted {
        vote: Vote,
        is_granted: bool,
        last: Option<LogId>,
    },
    Transferred,
    /// For `Install`, with the receiver's vote.
    Installed(Vote),
    /// For `Copy`. Once the receiver's rows are complete, it needs no further page.
    Copied {
        is_complete: bool,
    },
    /// For `Describe`; `None` if the node has no replica.
    Described(Option<Description>),
    /// For `Submit`.
    Served {
        leader: NodeId,
        result: Served,
    },
    /// For `Fetch`. No row is older than the entry `content_index`.
    Fetched {
        content_index: u64,
        page: RowPage,
    },
    /// For `Prepare`.
    Prepared(ReplicaId),
    /// For `Describe`: the node may have rows, but no running replica.
    Stopped,
    /// For `CheckEmpty`.
    Checked {
        is_empty: bool,
    },
    /// For `Script`: how long the script has run, if there is one.
    Script {
        running_ms: Option<u64>,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Description {
    pub id: ReplicaId,
    pub last: Option<LogId>,
    /// Whether the replica votes, according to its own log.
    pub is_voter: bool,
    /// Whether it could take over as the leader: its disk works and has room, and its node is not stopping.
    pub is_fit: bool,
    /// Whether it knows of damaged rows that it has yet to repair.
    pub has_damaged_rows: bool,
    /// The leader, as far as it knows.
    pub leader: Option<ReplicaId>,
    pub applied: Applied,
    /// `None` if that row is damaged.
    pub bucket: Option<BucketRow>,
}

/// A replica's identity and Raft state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaRow {
    pub id: ReplicaId,
    /// The incarnation of the replica's group.
    pub incarnation: Incarnation,
    pub vote: Option<Vote>,
    /// The last entry that was removed from the beginning of the log.
    pub purged: Option<LogId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedRow {
    pub applied: Applied,
    /// The index of the last complete copy. Entries up to it change no rows.
    pub copied: u64,
}

/// Lets a node found a group once, under the id in the row's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FounderRow {
    /// The engine's last report of lost rows when this row was written. After another one, the row may have been used already.
    pub loss: Option<Bytes>,
}

/// The state of the bucket as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketRow {
    pub stage: Stage,
    /// How many keys have a value, and the bytes of those keys and values.
    pub keys: u64,
    pub bytes: u64,
    /// The latest delete whose tombstone has been removed, for the change feed.
    pub horizon: gramme_core::Dot,
}

/// The stages of a strict bucket, in order (`docs/strict-design.md#conversion`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Some node may still serve the bucket as an ordinary one.
    #[default]
    Waiting,
    /// The ordinary records are being copied.
    Copying {
        /// The partition of the ring that is next, and the last key that was copied from it.
        partition: PartitionId,
        after: Option<Bytes>,
        /// The prefix of the elements of a collection that is copied only in part.
        unfinished: Option<Bytes>,
    },
    /// The bucket is open, and the ordinary records are being removed, from this partition on.
    Cleaning(PartitionId),
    Open,
    /// The bucket becomes an ordinary one again.
    Closed,
}

impl Stage {
    /// Whether clients can use the bucket.
    pub fn is_open(&self) -> bool {
        matches!(self, Stage::Cleaning(_) | Stage::Open)
    }
}

/// The results of one session's work in one round.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SessionRow {
    pub floor: u64,
    /// Each with the number of its ticket.
    pub results: Vec<(u64, WorkResult)>,
}

/// The value of a storage row, with a version and a checksum.
pub trait RowValue: Sized {
    fn encode(&self) -> Bytes;
    fn decode(bytes: &Bytes) -> Result<Self, WireError>;
}
