//! All replies between nodes.

use super::{Compared, Done, Entry, Failure, Generation, PullPage, TimeReport, Versions};
use crate::transact::Latest;
use bytes::Bytes;
use gramme_core::cache::CacheFrontiers;
use gramme_core::closed::Closed;
use gramme_core::paxos::{Acceptor, Reply};
use gramme_core::seen::SeenRow;
use gramme_core::terms::Term;
use gramme_core::{Dot, Frontier, Incarnation, Key, Outcome, PartitionId, Seen};

/// A reply to a peer. Most variants belong to the request of the same name in [`super::PeerRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum PeerReply {
    /// Reply to `Read`: the replica's record of the key.
    Read {
        /// Whether the replica's copy is complete, so that its "not found" counts. A fallback's copy never is.
        complete: bool,
        /// The encoded record, with summaries in place of large collections; `None` if there is none.
        record: Option<Bytes>,
        /// The replica's reclaim frontier. If the replica lacks a write below the frontier, that write was overwritten or deleted, not
        /// lost.
        frontier: Frontier,
    },
    /// Reply to `Read` from a complete home that has the record given in `have`.
    Same,
    /// Reply to `Read` from a complete home whose large collection has changed since the state given in `base`.
    Changed {
        /// The encoded record, with summaries.
        record: Bytes,
        /// The changes since `base` ([`gramme_core::collection::Changes`]).
        changes: Bytes,
        frontier: Frontier,
    },
    /// Reply to `Watch`: the tag of the current record.
    Watched {
        tag: u64,
    },
    /// Reply to `Fetch`: elements, and checksums of ranges.
    Fetch {
        page: Bytes,
    },
    /// Reply to `Fetch` from a node that no longer has this state of the collection.
    Unknown,
    /// Reply to `Merge`: the replica has the record on disk, or in memory if the request was `buffered`.
    Merge,
    /// Reply to `Check`, with one item per key.
    Checked {
        latest: Vec<Latest>,
    },
    /// Reply to `Share`, once its versions are on disk.
    Shared(Box<Versions>),
    /// Reply to `Confirm`.
    Confirmed {
        is_durable: bool,
    },
    /// Reply to `LastUsed`: for each key, the time of its last use in milliseconds since 1970, or 0 if that is unknown.
    LastUsed {
        times_ms: Vec<u64>,
    },
    /// Reply to `Evict`: W nodes have the tombstones of all keys that the primary did not skip.
    Evicted,
    /// Reply to `NewestEvicted`, in milliseconds since 1970; `None` if the home has evicted nothing since it started.
    NewestEvicted {
        written_ms: Option<u64>,
    },
    /// Reply to `Held`: the writes that the node has as a home, as a former home or in hints; `None` if it is none of these.
    Held {
        writes: Option<Seen>,
    },
    /// Reply to `Seen`, from a home whose replica is complete.
    Seen {
        writes: Frontier,
    },
    /// Reply to `Flush`, once the removals are durable.
    Flushed {
        /// How many of the removed records had a value.
        keys: u32,
        /// The key after which the next page begins; `None` if this page is the last.
        next: Option<Key>,
    },
    /// Reply to `Create`, with one item per put.
    Created {
        outcomes: Vec<Outcome>,
    },
    /// Reply to `Forward` and `Set`.
    Forward {
        result: Result<Box<Done>, Box<Failure>>,
    },
    /// Reply to `Set` from a node that is a home: the primary has the write on disk, and the requester's own copy will complete W.
    Stored {
        dot: Dot,
    },
    /// Reply to `List`.
    List {
        /// Whether the replica's copy is complete; see `Read`.
        complete: bool,
        /// The entries in ascending order of key.
        entries: Vec<Entry>,
        /// Whether more entries may follow the last one.
        more: bool,
        /// The replica's reclaim frontier; see `Read`.
        frontier: Frontier,
        /// The replica's running count of the bucket's keys, which includes expired ones until they are removed.
        stored_keys: Option<u64>,
    },
    /// Reply to `Copy`. The entries' keys include their buckets.
    Copy {
        /// Whether the replica's copy is complete; see `Read`.
        complete: bool,
        /// The entries in ascending order of key.
        entries: Vec<Entry>,
        /// Whether more entries may follow the last one.
        more: bool,
        /// The replica's reclaim frontier; see `Read`.
        frontier: Frontier,
        /// [`gramme_core::Seen::digest`] of what the replica had seen before it read the page.
        seen: u64,
        /// The frontiers that apply to the keys of caches.
        caches: CacheFrontiers,
    },
    /// Reply to `Ping`.
    Ping {
        /// The replying node's wall clock and cluster time.
        time: TimeReport,
    },
    /// Reply to `TreeNodes`.
    TreeNodes {
        /// The depth of the replying home's tree. The requester does not compare below this level.
        depth: u8,
        /// The sixteen children of each node, one node after the other; empty if a node has none.
        hashes: Vec<u128>,
    },
    /// Reply to `TreeKeys`.
    TreeKeys {
        /// The keys in order, each with the hash that it contributes to its leaf.
        keys: Vec<(Key, u128)>,
        /// The key after which the next page begins; `None` if this page is the last. A page may be empty without being
        /// the last.
        next: Option<Key>,
        /// How many rows in those leaves are damaged: unreadable, or with values that fail their checksums.
        unreadable: u32,
    },
    /// The replica refused the request, or failed to carry it out.
    Refused {
        /// Why the replica refused. If the outcome is `maybe_applied`, it may have stored something.
        failure: Box<Failure>,
    },
    /// Reply to `Digests`, in one or more messages: for each partition, whether both homes have seen the same writes.
    Digests {
        /// One for each partition that belongs to the replying shard and has this node as a home.
        compared: Vec<Compared>,
    },
    /// Reply to `Pull` and `PullMore`.
    Pull(PullPage),
    /// Reply to `Offer`.
    Offer {
        /// Whether the home has durably seen everything in the offer.
        covered: bool,
    },
    /// Reply to `Survey`.
    Survey {
        /// The generation of the node's copy, if the node is a home of the partition.
        home: Option<Generation>,
        /// The incarnation under which the node currently writes to the partition, as a home or as a fallback.
        live: Option<Incarnation>,
        /// What the node has durably seen of the requested incarnations.
        seen: Seen,
        /// All dead incarnations that the node knows, each with the set of writes at which it is frozen or closed.
        ends: Closed,
    },
    /// Reply to `Freeze`, sent only once the frozen set is durable.
    Freeze {
        /// Whether the node has frozen the incarnation at exactly this set.
        frozen: bool,
        /// The incarnation's writes that the node has seen, or the set at which it has frozen the incarnation. If the requester's set lacks
        /// any of these writes, it must retry with a larger set.
        seen: SeenRow,
    },
    /// Reply to `Paxos`, sent only once the acceptor's state is durable.
    Paxos(Box<Reply>),
    /// Reply to `Acceptor`. A member that has lost its votes too sends one that has promised nothing.
    Acceptor(Box<Acceptor>),
    /// Reply to a request from another region.
    Region(Box<super::RegionReply>),
    Feed(Box<crate::feed::FeedReply>),
    Snapshot(Box<crate::snapshot::SnapshotReply>),
    Strict(Box<crate::strict::StrictReply>),
    /// Wraps a reply to a read or merge, until the requester has confirmed [`Deposed`](crate::transact::Transact::Deposed). So a deposed
    /// primary cannot count the reply without learning of its successor.
    Fenced {
        /// The number of the sender's shard.
        shard: u8,
        terms: Vec<(PartitionId, Term)>,
        reply: Box<PeerReply>,
    },
}
