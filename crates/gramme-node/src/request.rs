//! The requests that doors (HTTP, Redis) send to a node, and the node's responses. All of them are plain data, so
//! that a request can move from the shard whose socket received it to the shard that owns its partition.

mod admin;
mod client;
mod feed;
mod pages;
mod regions;
mod repair;
mod restore;
mod ring;
mod sizes;
mod snapshot;
mod status;
mod strict;

pub use admin::AdminRequest;
pub use client::{ClientState, Departure, Timesheet};
pub use feed::{Changes, Fed, FeedCall};
pub use pages::{Copied, CopyPage, ListPage, Listed};
pub use regions::{Contact, Contacts, RegionStatus};
pub(crate) use repair::Findings;
pub use repair::{PartitionRepair, PeerRepair, RepairStatus, TaskStatus, Verify};
pub use restore::{Restore, RowResult, StrictRestore};
pub use ring::{
    ChangeRequest, Committed, HistoryItem, Incoming, NodeKnown, Outgoing, Planned, RegionChange, RingStatus,
    StagedItem, TransfersStatus, Votes,
};
pub use sizes::{BucketSize, PartitionSizes};
pub use snapshot::{History, Snapshot, SnapshotCall};
pub use status::{
    AdmissionStatus, AuditsStatus, BucketConflicts, BusyCollection, ClockStatus, Health, HintsStatus, Lag,
    OverloadStatus, PeerStatus, Refilling, Status,
};

pub use strict::{Role, StrictGauges, StrictReplica, StrictStatus, Voters};

use gramme_core::bucket::{BucketSettings, Level, Mode};
use gramme_core::record::tag_of;
use gramme_core::{Context, Key, NodeId, Outcome, PartitionId, Record, RequestId, View};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Ran, Receipt, Run};
use gramme_wire::{Acks, Done, Failure, Put};

/// A client's request and its timeout.
#[derive(Clone, Debug)]
pub struct Call {
    /// The time within which the node must respond.
    pub timeout_ms: u64,
    pub request: Request,
    /// The partition of the request, if the caller has computed it already.
    pub partition: Option<PartitionId>,
    pub client: ClientState,
    /// How many other regions must confirm a put; `None` uses the bucket's setting.
    pub regions: Option<u8>,
}

impl Call {
    /// Makes a call whose partition the node computes.
    pub fn new(timeout_ms: u64, request: Request) -> Call {
        Call { timeout_ms, request, partition: None, client: ClientState::default(), regions: None }
    }
}

/// The requests that clients make of a shard.
#[derive(Clone, Debug)]
pub enum Request {
    /// Read a key.
    Get(Get),
    /// Write or delete a key.
    Put(Box<Put>),
    /// A Redis GET.
    GetString(Get),
    /// A Redis SET without a condition.
    SetString(Box<Put>),
    /// Run Redis commands in a round; any shard.
    Run(Box<Run>),
    /// Wait until the given number of homes have the receipt's writes on disk, and return how many do. Used by WAIT.
    Confirm(Receipt, u8),
    /// Wait until as many other regions have a write of this key as its bucket requires.
    Replicate(Key, gramme_core::Dot),
    /// List one page of one partition's keys.
    List(ListPage),
    /// Read one page of a bucket's change feed.
    Feed(Box<FeedCall>),
    /// Read one page of everything in one partition, for a backup.
    Copy(CopyPage),
    /// Take, read or close a snapshot of the cluster.
    Snapshot(Box<SnapshotCall>),
    /// Have the homes of a partition remove the keys of a bucket that they all have. The caller deletes the others one by one.
    Flush(PartitionId, String),
    /// Store puts whose keys have no record at any home. Their partitions must belong to one shard.
    Create(Vec<Put>),
    /// Wait until the key's record changes, so that its tag differs from the given one, or until the call times out.
    Watch(Key, u64),
    /// Merge a record from a backup into the cluster.
    Restore(Box<Restore>),
    /// The same for records whose keys have no record at any home. They must have no large collection, and belong to one shard.
    RestoreNew(Vec<gramme_wire::Pulled>),
    /// Write the values of a backup that a strict bucket has lost.
    RestoreStrict(Box<StrictRestore>),
    /// Note that a strict bucket has been given the values of these rows in another way.
    MarkRestored(String, Vec<crate::saved::RowId>),
    /// Report the homes of a key, and what each of them holds.
    Locate(Key),
    /// Read the settings of a bucket.
    Bucket(String),
    /// Report the sizes of the buckets in this node's replica of a partition.
    Sizes(PartitionId),
    /// Pick a key of a bucket at random from this node's replica of a partition, without checking whether it has a value.
    RandomKey(PartitionId, String),
    Admin(AdminRequest),
}

impl Request {
    /// Returns the partition that the request is about, on a ring with `partitions` partitions.
    pub fn partition(&self, partitions: usize) -> Option<PartitionId> {
        let for_key = |key: &Key| Some(gramme_core::ring::partition_of(key, partitions));
        match self {
            Request::Get(get) | Request::GetString(get) => for_key(&get.key),
            Request::Put(put) | Request::SetString(put) => for_key(&put.key),
            Request::Locate(key) | Request::Watch(key, _) | Request::Replicate(key, ..) => for_key(key),
            Request::Restore(restore) => for_key(&restore.key),
            Request::Confirm(receipt, _) => Some(receipt.partition),
            Request::List(page) => Some(page.partition),
            Request::Copy(page) => Some(page.partition),
            Request::Snapshot(call) => match &**call {
                SnapshotCall::Copy(_, page) | SnapshotCall::CopyChanges(_, page) => Some(page.partition),
                SnapshotCall::List(_, page) => Some(page.partition),
                SnapshotCall::Take(_) | SnapshotCall::Close(_) | SnapshotCall::History => None,
            },
            Request::Feed(call) => Some(call.partition),
            Request::Sizes(partition) | Request::Flush(partition, _) | Request::RandomKey(partition, _) => {
                Some(*partition)
            }
            Request::RestoreNew(records) => for_key(&records.first()?.key),
            Request::Create(puts) => for_key(&puts.first()?.key),
            _ => None,
        }
    }

    /// Returns the number of the shard that serves the request, on a node with `shards` shards and a ring with
    /// `partitions` partitions. Shard 0 serves a request that is about no partition, unless the caller asks each
    /// shard.
    pub fn shard(&self, partitions: usize, shards: usize) -> usize {
        self.partition(partitions).map_or(0, |partition| usize::from(partition.0) % shards)
    }
}

/// The response to a [`Request`]. Each variant names the requests that it belongs to.
#[derive(Clone, Debug)]
pub enum Response {
    /// For `Get`.
    Got(Box<Got>),
    /// For `Put`.
    Done(Box<Done>),
    /// For `GetString`.
    Reply(Reply),
    /// For `SetString`.
    Stored(Option<Receipt>),
    /// For `Confirm`.
    Confirmed(u8),
    /// For `Replicate`.
    Replicated,
    /// For `Run`.
    Ran(Box<Ran>),
    /// For `List` and `ListHidden`.
    Listed(Listed),
    /// For `Feed`.
    Fed(Box<Fed>),
    /// For `Copy`.
    Copied(Copied),
    /// For [`SnapshotCall::Take`].
    Snapshot(Snapshot),
    /// For [`SnapshotCall::Close`].
    SnapshotClosed,
    /// For [`SnapshotCall::History`].
    History(History),
    /// For `Flush`; `None` if nothing was removed, because not all homes could take part.
    Flushed(Option<Flushed>),
    /// For `Create`, with one item per put. The caller sends the puts that were not applied one by one.
    Created(Vec<Outcome>),
    /// For `Watch`: the current tag, or 0 if it is unknown.
    Watched(u64),
    /// For `Restore`: the number of nodes that have the record.
    Restored(Acks),
    /// For `RestoreNew`: the outcome of each record. The caller sends those that are not applied one by one.
    RestoredNew(Vec<Outcome>),
    /// For `RestoreStrict`, with one item per row.
    RestoredStrict(Vec<Result<RowResult, Failure>>),
    /// For `MarkRestored`.
    Marked,
    /// For `ClosedGroups`.
    ClosedGroups(std::collections::BTreeSet<gramme_core::Incarnation>),
    /// For `Locate`.
    Located(Located),
    /// For `Buckets`, sorted by name.
    Buckets(Vec<(String, BucketSettings)>),
    /// For `ConfiguredBuckets`.
    ConfiguredBuckets(Vec<String>),
    /// For `Bucket`, `SetBucket` and `ChangeBucket`: the current settings.
    Bucket(BucketSettings),
    /// For `Recover`: the node whose replica has founded the bucket anew.
    Recovered(NodeId),
    /// For `Inspect`.
    Inspected(gramme_wire::strict::BucketRow),
    /// For `RemoveHidden`: how many keys it has deleted.
    RemovedHidden(u64),
    /// For `KillScript`: whether there was a script.
    Killed(bool),
    /// For `StrictBuckets`, sorted by name.
    StrictBuckets(Vec<StrictStatus>),
    /// For `Sizes`.
    Sizes(PartitionSizes),
    /// For `RandomKey`; `None` if the replica has no such key, or cannot pick one without reading them all.
    RandomKey(Option<Key>),
    /// For `Status`.
    Status(Box<Status>),
    /// For `Nodes`: members and other nodes, sorted by id.
    Nodes(Vec<NodeKnown>),
    /// For `Ring`, `Stage`, `Unstage` and `Abort`.
    Ring(Box<RingStatus>),
    /// For `Votes`.
    Votes(Votes),
    /// For `Plan`.
    Planned(Box<Planned>),
    /// For `Commit` and `ForceCommit`.
    Committed(Committed),
    /// For `Transfers` and `PauseTransfers`.
    Transfers(Box<TransfersStatus>),
    /// For `CatchUp`, `SetUser`, `SetNotifications`, `MakeStrict` and `MakeOrdinary`: a majority of the members has it on disk.
    Published,
    /// For an admin operation that was not carried out, or only in part. The message says why, and what has changed, if anything.
    Declined(String),
    /// For `Repair`, `RepairNow` and `Verify`. The last two start work that continues after the response.
    Repair(Box<RepairStatus>),
    Failed(Box<Failure>),
}

/// Read a key.
#[derive(Clone, Debug)]
pub struct Get {
    pub key: Key,
    /// How many nodes must reply; `None` uses the bucket's setting.
    pub r: Option<Level>,
    /// How many of these nodes must be homes.
    pub pr: u8,
    /// If set, the result reflects every write that this context covers, or the read fails. This gives a client read-your-writes at any
    /// node.
    pub min: Option<Context>,
    /// Whether the response should list which nodes were asked and when each replied.
    pub explain: bool,
}

impl Get {
    /// Creates a read with the bucket's default options.
    pub fn new(key: Key) -> Get {
        Get { key, r: None, pr: 0, min: None, explain: false }
    }
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct Got {
    /// The join of the records in the replies; empty if no node holds the key.
    pub record: Record,
    /// How the bucket shows siblings; see [`Record::view`].
    pub mode: Mode,
    /// The time by the coordinator's hybrid clock, in milliseconds since 1970. It decides which values have expired.
    pub now_ms: u64,
    /// The context that the client passes back with its next write of the key.
    pub context: Context,
    /// The number of homes and fallbacks that replied.
    pub acks: Acks,
    /// One line for each step of the read, if the request asked for them.
    pub explain: Vec<String>,
}

impl Got {
    /// Whether a delete is a no-op, given this result of its read: the key has no visible value, and no sibling comes from an earlier
    /// attempt of the same delete.
    pub fn is_nothing_to_delete(&self, request: RequestId) -> bool {
        let exists = matches!(self.record.view(self.mode, self.now_ms), View::One(_) | View::Siblings(_));
        !exists && self.record.sibling_of(request).is_none()
    }

    /// Returns the tag that clients see and that conditions name. It equals [`Record::tag`] until a sibling expires, and changes with each
    /// expiry.
    pub fn etag(&self) -> u64 {
        let siblings = self.record.siblings().iter();
        let expired = siblings.clone().filter(|sibling| sibling.expired(self.now_ms));
        tag_of(siblings.chain(expired).map(|sibling| sibling.dot))
    }
}

/// The result of flushing a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flushed {
    pub keys: u64,
    /// How many homes have durably removed them.
    pub homes: u8,
}

/// The homes and the fallbacks of a key.
#[derive(Clone, Debug)]
pub struct Located {
    /// Cluster time, in milliseconds since 1970. It decides which values have expired.
    pub now_ms: u64,
    pub partition: PartitionId,
    /// Each home, in order, with the record that it holds or the reason why it gave none. `Ok(None)` means that the
    /// home holds nothing.
    pub homes: Vec<(NodeId, Result<Option<Record>, String>)>,
    /// The fallbacks, in the order in which they take a home's place.
    pub fallbacks: Vec<NodeId>,
}
