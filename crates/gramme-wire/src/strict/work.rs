//! What a door submits to the leader of a strict bucket, and the results.

use super::{BucketRow, ReplicaId, Vote};
use crate::feed::{FeedReply, PageRequest};
use crate::transact::{Ran, Run, Taken};
use crate::{Failure, Put};
use bytes::Bytes;
use gramme_core::{Dot, Key, PartitionId};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum Submission {
    OpenSession,
    /// Work that cannot write, so that it may run twice.
    Read(Work),
    Write(Ticket, Work),
    /// A read from a follower, with the vote that it had after the read began. That can save the leader from asking for it.
    ReadWithVote(ReplicaId, Vote, Work),
}

/// Identifies work, so that it takes effect once however often its door sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The id of the door's session, which the leader derives from the index of the entry that opens it.
    pub session: u64,
    pub number: u64,
    /// The lowest number that the door still waits for.
    pub floor: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Runs Redis commands.
    Run(Arc<Run>),
    Get(Key),
    Put(Arc<Put>),
    /// Returns the tag of a key's record, once it differs from this one or after a while.
    Watch(Key, u64),
    List(Listing),
    /// Counts the voters that have the log up to this index.
    Confirm(u64),
    /// Returns the state of the bucket, at any stage.
    Inspect,
    /// Aborts a conversion, or closes an empty bucket.
    Close,
    /// Counts the other regions that have the log up to this index, once there are so many or after a while.
    AwaitRegions {
        index: u64,
        regions: u64,
    },
    /// Reads a page of the change feed.
    Feed(Box<PageRequest>),
}

/// Selects a page of the keys that hash to one partition of the ring.
#[derive(Clone, Debug, PartialEq)]
pub struct Listing {
    pub partition: PartitionId,
    pub prefix: Bytes,
    pub after: Option<Bytes>,
    pub keys_max: u32,
    pub has_values: bool,
}

#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "nearly all work is `Done`")]
pub enum Served {
    /// For `OpenSession`.
    Opened(u64),
    Done(WorkResult),
    /// The session has ended, so nobody knows whether the work has taken effect.
    UnknownSession,
}

pub type WorkResult = Result<Output, Box<Failure>>;

#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "most outputs are `Ran`")]
pub enum Output {
    /// For `Run`, with the elements that a blocking command has popped.
    Ran(Ran, Option<Taken>),
    /// For `Get`: the encoded record, which is empty if there is none, and the leader's time.
    Found {
        record: Bytes,
        now_ms: u64,
    },
    /// For `Put`, with the sum after an addition. The dot is zero if an earlier attempt has been overwritten.
    Written {
        dot: Dot,
        sum: Option<i64>,
    },
    /// For `Watch`, `Confirm` and `AwaitRegions`.
    Number(u64),
    Listed(Page),
    /// For `Inspect` and `Close`, with the index of the last entry.
    State(BucketRow, u64),
    Feed(Box<FeedReply>),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// The keys that have a value, with their encoded records.
    pub entries: Vec<(Bytes, Bytes)>,
    /// The key after which the next page begins; `None` if this page is the last.
    pub next_after: Option<Bytes>,
    pub now_ms: u64,
}
