//! The requests that doors (HTTP, Redis) send to a node, and the node's responses. All of them are plain data, so
//! that a request can move from the shard whose socket received it to the shard that owns its partition.

mod repair;
mod ring;
mod status;

pub use repair::{PartitionRepair, PeerRepair, RepairStatus, Verify};
pub use ring::{
    Committed, HistoryItem, Incoming, NodeKnown, Outgoing, Planned, RingStatus, StagedItem, TransfersStatus,
    Wanted,
};
pub use status::{
    AdmissionStatus, AuditsStatus, BucketConflicts, BusyCollection, ClockStatus, Health, HintsStatus, Lag,
    PeerStatus, Refilling, Status,
};

use crate::env::Mono;
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Level, Mode};
use gramme_core::gossip::user::User;
use gramme_core::notifications::Flags;
use gramme_core::{Context, Key, LayoutHash, NodeId, PartitionId, Record, RequestId, View};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Ran, Receipt, Run};
use gramme_wire::{Acks, Done, Failure, Put};

/// A client's request and its time-out.
#[derive(Clone, Debug)]
pub struct Call {
    /// The milliseconds within which the node must answer.
    pub timeout_ms: u64,
    pub request: Request,
    /// The partition of the request, if the caller has computed it already.
    pub partition: Option<PartitionId>,
    /// When the caller last found nothing to read on the client's connection, if it knows. The call came after that.
    pub emptied: Option<Mono>,
}

impl Call {
    /// Makes a call whose partition the node computes.
    pub fn new(timeout_ms: u64, request: Request) -> Call {
        Call { timeout_ms, request, partition: None, emptied: None }
    }
}

/// The requests that clients make of a shard. "Shard 0 only" marks those that no other shard can answer.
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
    /// Count the homes that have the writes of a receipt on disk, until they are so many.
    Confirm(Receipt, u8),
    /// Set which keyspace notifications the cluster sends; shard 0 only.
    SetNotifications(Flags),
    /// List one page of one partition's keys.
    List(ListPage),
    /// Read one page of everything in one partition, for a backup.
    Copy(CopyPage),
    /// Wait until a key's record has another tag than this, or until the call times out.
    Watch(Key, u64),
    /// Join a record of a backup with what the cluster holds.
    Restore(Box<Restore>),
    /// Tell which nodes are the homes of a key, and what each of them holds.
    Locate(Key),
    /// Read the settings of every bucket for which somebody has set any; shard 0 only.
    Buckets,
    /// Read the settings of a bucket.
    Bucket(String),
    /// Set a bucket's settings; shard 0 only.
    SetBucket(String, BucketSettings),
    /// Tell what this node knows of itself and its peers.
    Status,
    /// Tell what each node has published about itself, as far as this node knows; shard 0 only.
    Nodes,
    /// Show the ring as this node knows it: layouts, staged changes, nodes that ask to join, and each node's
    /// progress; shard 0 only.
    Ring,
    /// Stage a change of the ring; shard 0 only.
    Stage(Wanted),
    /// Take back all staged changes; shard 0 only.
    Unstage,
    /// Show what a commit of the staged changes would do; shard 0 only.
    Plan,
    /// Commit the plan that has this hash; shard 0 only.
    Commit(LayoutHash),
    /// Commit the plan that has this hash, although a majority of the members is lost for good. This begins a new
    /// lineage, which fences the old one; shard 0 only.
    ForceCommit(LayoutHash),
    /// Call off all ring changes that are under way or waiting: commit a return to the layout that reads use; shard 0
    /// only.
    Abort,
    /// Order that the cluster uses the newest formats that this release knows. The node declines while a member is down
    /// or could not read them; shard 0 only.
    Upgrade,
    /// Set a user, or remove it (`None`); shard 0 only.
    SetUser(String, Option<Box<User>>),
    /// Show what this shard pulls and hands over because the ring changes.
    Transfers,
    /// Pause (`true`) or resume all transfers to and from this shard.
    PauseTransfers(bool),
    /// Show how far this shard's home partitions differ from the copies at their other homes.
    Repair,
    /// Compare all home partitions of this shard now. The caller asks each shard.
    RepairNow,
    /// Reread the rows of a bucket, or of all buckets. The caller asks each shard.
    Verify(Option<String>),
}

impl Request {
    /// Whether the request reads or writes clients' data. A node that is not a member refuses such requests, and
    /// answers all others.
    pub fn is_of_data(&self) -> bool {
        use Request::{Copy, Get, GetString, List, Locate, Put, Restore, Run, SetBucket, SetString, Watch};
        matches!(self, Get(_) | Put(_) | GetString(_) | SetString(_) | Run(_) | Watch(..))
            || matches!(self, List(_) | Copy(_) | Restore(_) | Locate(_) | SetBucket(..))
            || matches!(self, Request::Confirm(..) | Request::SetNotifications(_))
    }

    /// Returns the partition that the request is about, on a ring with `partitions` partitions.
    pub fn partition(&self, partitions: usize) -> Option<PartitionId> {
        let of_key = |key: &Key| Some(gramme_core::ring::partition_of(key, partitions));
        match self {
            Request::Get(get) | Request::GetString(get) => of_key(&get.key),
            Request::Put(put) | Request::SetString(put) => of_key(&put.key),
            Request::Locate(key) | Request::Watch(key, _) => of_key(key),
            Request::Restore(restore) => of_key(&restore.key),
            Request::Confirm(receipt, _) => Some(receipt.partition),
            Request::List(page) => Some(page.partition),
            Request::Copy(page) => Some(page.partition),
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

/// The answer to a [`Request`]. Each variant names the requests that it answers.
#[derive(Clone, Debug)]
pub enum Response {
    /// Answers `Get`.
    Got(Box<Got>),
    /// Answers `Put`.
    Done(Box<Done>),
    /// Answers `GetString`.
    Reply(Reply),
    /// Answers `SetString`.
    Stored(Option<Receipt>),
    /// Answers `Confirm`.
    Confirmed(u8),
    /// Answers `Run`.
    Ran(Box<Ran>),
    /// Answers `List`.
    Listed(Listed),
    /// Answers `Copy`.
    Copied(Copied),
    /// Answers `Watch` with the present tag; 0 if nobody knows it.
    Watched(u64),
    /// Answers `Restore` with the number of nodes that have the record.
    Restored(Acks),
    /// Answers `Locate`.
    Located(Located),
    /// Answers `Buckets`, in order of name.
    Buckets(Vec<(String, BucketSettings)>),
    /// Answers `Bucket` and `SetBucket` with the settings in force.
    Bucket(BucketSettings),
    /// Answers `Status`.
    Status(Box<Status>),
    /// Answers `Nodes` with members and other nodes, in order of id.
    Nodes(Vec<NodeKnown>),
    /// Answers `Ring`, `Stage`, `Unstage` and `Abort`.
    Ring(Box<RingStatus>),
    /// Answers `Plan`.
    Planned(Box<Planned>),
    /// Answers `Commit` and `ForceCommit`.
    Committed(Committed),
    /// Answers `Transfers` and `PauseTransfers`.
    Transfers(Box<TransfersStatus>),
    /// Answers `Upgrade`, `SetUser` and `SetNotifications`: the change is durable here, and on its way to all nodes.
    Published,
    /// Answers a change of the ring or of a user that the node did not carry out, or not fully. One sentence says why,
    /// and what has changed if anything has.
    Declined(String),
    /// Answers `Repair`, `RepairNow` and `Verify`. `RepairNow` and `Verify` begin work that continues after the
    /// answer.
    Repair(Box<RepairStatus>),
    Failed(Box<Failure>),
}

/// Read a key.
#[derive(Clone, Debug)]
pub struct Get {
    pub key: Key,
    /// The number of nodes whose answers the read waits for; `None` leaves it to the bucket.
    pub r: Option<Level>,
    /// How many of these nodes must be homes.
    pub pr: u8,
    /// If set, the answer takes into account every write that this context covers, or the read fails. So a client
    /// reads its own writes at any node.
    pub min: Option<Context>,
    /// Whether the answer should say which nodes were asked and when each of them answered.
    pub explain: bool,
}

impl Get {
    /// Makes a read that leaves all options to the bucket.
    pub fn new(key: Key) -> Get {
        Get { key, r: None, pr: 0, min: None, explain: false }
    }
}

/// What a read found.
#[derive(Clone, Debug)]
pub struct Got {
    /// The joined records of the nodes that answered; empty if none of them holds the key.
    pub record: Record,
    /// How the bucket shows siblings; see [`Record::view`].
    pub mode: Mode,
    /// The time by the coordinator's hybrid clock, in milliseconds since 1970. It decides which values have expired.
    pub now_ms: u64,
    /// The context of this answer, which the client gives back with its next write of the key.
    pub context: Context,
    /// The number of homes and fallbacks that answered.
    pub acks: Acks,
    /// One line for each step of the read, if the request asked for them.
    pub explain: Vec<String>,
}

impl Got {
    /// Whether a delete that has read this has nothing to do: the key shows no value, and none of it comes from an earlier
    /// attempt at the delete.
    pub fn is_nothing_to_delete(&self, request: RequestId) -> bool {
        let is_there = matches!(self.record.view(self.mode, self.now_ms), View::One(_) | View::Siblings(_));
        !is_there && self.record.sibling_of(request).is_none()
    }
}

/// One page of one partition's keys. To list a whole bucket, a caller goes through all partitions in order. To
/// continue after a key, the caller begins with the partition of that key.
#[derive(Clone, Debug)]
pub struct ListPage {
    pub partition: PartitionId,
    pub bucket: String,
    /// Only keys that start with this.
    pub prefix: Bytes,
    /// Only keys greater than this.
    pub after: Option<Bytes>,
    pub keys_max: u32,
    /// Whether the records in the answer have their values. If not, all values are empty.
    pub values: bool,
    /// The number of homes whose answers each page waits for; `None` leaves it to the bucket.
    pub r: Option<Level>,
}

/// One page of keys, each once, in ascending order; deleted and expired ones are left out.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The keys within the bucket with their joined records.
    pub entries: Vec<(Bytes, Record)>,
    /// The `after` of the next page of this partition; `None` if this page is the last.
    pub next_after: Option<Bytes>,
    /// How the bucket shows siblings.
    pub mode: Mode,
    /// See [`Got::now_ms`].
    pub now_ms: u64,
}

/// One page of everything in one partition: all buckets, tombstones and expired values included.
#[derive(Clone, Debug)]
pub struct CopyPage {
    pub partition: PartitionId,
    /// Only keys greater than this one, which begins with the name of its bucket.
    pub after: Option<Bytes>,
    /// The greatest number of keys in the page. With 0 the page has at most one key, perhaps without its values.
    pub keys_max: u32,
}

/// The answer to a [`CopyPage`].
#[derive(Clone, Debug)]
pub struct Copied {
    /// Keys and their joined records, in order.
    pub entries: Vec<(Key, Record)>,
    /// The `after` of the next page; `None` if this page is the last.
    pub next_after: Option<Bytes>,
    /// A hash of the writes to the partition that the answering homes had seen before they read; `None` if the homes
    /// had not all seen the same writes. If a later copy shows the same hash, nothing was written in between.
    pub seen: Option<u64>,
}

/// A record of a backup. Homes do not take it for new: values that the cluster has overwritten or deleted since the
/// backup do not come back (`docs/protocol.md#late-copies`).
#[derive(Clone, Debug)]
pub struct Restore {
    pub key: Key,
    /// The caller has checked its values, and that it has all its elements.
    pub record: Record,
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
