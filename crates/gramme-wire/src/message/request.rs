//! All requests between nodes: which node sends each one, when and why. Read this file for an introduction to the
//! protocol.

use super::{Digest, Generation, PullSource, Put, Reconcile, Replicated, Topic, TreeRoot, Versions};
use crate::transact::Transact;
use bytes::Bytes;
use gramme_core::bucket::BucketFact;
use gramme_core::closed::Closed;
use gramme_core::codec::Mark;
use gramme_core::collection::fetch::Wanted;
use gramme_core::paxos::Request;
use gramme_core::seen::SeenRow;
use gramme_core::{Frontier, Incarnation, Key, NodeId, Seen};

/// A request to a peer. Its reply, if it has one, usually has the same name in [`super::PeerReply`].
#[derive(Clone, Debug, PartialEq)]
pub enum PeerRequest {
    /// A coordinator asks a replica for its record of a key, for a get.
    Read {
        key: Key,
        /// The mark of the coordinator's own record. A home that has the same record replies `Same`.
        have: Option<Mark>,
        /// The checksum of the coordinator's state of a large collection. A home that knows that state replies `Changed`.
        base: Option<u64>,
    },
    /// A node that received the summary of a large collection asks the sender for the elements that it lacks
    /// ([`gramme_core::collection::fetch`]).
    Fetch {
        key: Key,
        /// The checksum of the summary.
        state: u64,
        wanted: Vec<Wanted>,
    },
    /// A node sends a replica a record to merge, for a put, a restore, a read repair or an audit. The replica accepts it even after the
    /// request's deadline.
    Merge {
        key: Key,
        /// The encoded record. It may have summaries in place of large collections.
        record: Bytes,
        /// If the receiver is a fallback, the home that it stands in for. The receiver then keeps the record in its hint store.
        hint_for: Option<NodeId>,
        /// The sender's reclaim frontier at the time of sending. The receiver uses it to distinguish a late copy from a repair. Fallbacks,
        /// backups and incomplete homes send an empty one, and so does a put whose record has no sibling below the frontier.
        sender_frontier: Frontier,
        /// Whether the receiver may reply as soon as it has the record in memory, before the sync (section 6.1 of the paper).
        buffered: bool,
        /// The number of the newest layout that the sender writes to. A replica that has adopted a later layout refuses the record. 0 if
        /// the record is not a client's write, in which case the replica skips this check.
        layout_version: u64,
        /// The mark of the record that this one replaces at the coordinator. A home that has that record can overwrite it without merging.
        after: Option<Mark>,
        /// What the write has changed in a large collection ([`gramme_core::collection::Changes`]); may be empty.
        changes: Bytes,
    },
    /// Like `Merge`, for a round's change that the receiver has refused for lack of space, although the write quorum needs it. The
    /// receiver stores it in its reserve.
    MergeCommitted {
        key: Key,
        record: Bytes,
        hint_for: Option<NodeId>,
        sender_frontier: Frontier,
        layout_version: u64,
        changes: Bytes,
    },
    /// A primary sends another home the records of several writes. The reply is `Merge` if the home has all of them. After any other
    /// outcome, the primary resends each record in a `Merge` of its own.
    MergeBatch { layout_version: u64, records: Vec<Replicated> },
    /// A node asks a home to reply once the key's record no longer has this tag. In any case the home replies before the request's
    /// deadline.
    Watch { key: Key, tag: u64 },
    /// A node asks another to coordinate a client's put. If that fails, it tries at most one more node, with the same request id
    /// (`docs/protocol.md#retries`).
    Forward { put: Box<Put> },
    /// A shard sends another one a message about a round of Redis commands. The receiver does not reply.
    Transact {
        /// The number of the sender's shard.
        shard: u8,
        message: Box<Transact>,
    },
    /// A primary asks another home for the latest write of each of these keys, before it grants their locks.
    Check { keys: Vec<Key> },
    /// Like `Read`, for a Redis GET. The receiver refuses unless it is the key's primary and no writer holds the key's lock.
    ReadPrimary { key: Key, have: Option<Mark>, base: Option<u64> },
    /// Like `Forward`, for a Redis SET. The receiver refuses unless it is the key's primary and nobody holds the key's lock.
    Set { put: Box<Put> },
    /// A node whose client has sent WAIT asks a home whether it has these writes of an incarnation on disk.
    Confirm { incarnation: Incarnation, first: u64, last: u64 },
    /// Shard 0 has a member store these versions, before and after an administrator's change. If any topics are `wanted`, the reply has
    /// the member's versions of those and of all administrators.
    Share { wanted: Vec<Topic>, versions: Box<Versions> },
    /// A home that is short of memory or disk space asks another home when it last saw these keys used, before it has them evicted.
    LastUsed { keys: Vec<Key> },
    /// A home that is short of memory or disk space asks the partition's primary to evict these keys. The primary skips those that are
    /// locked, or that it has seen used after `cutoff_ms`.
    Evict { keys: Vec<Key>, cutoff_ms: u64 },
    /// After a member has returned, a coordinator asks the homes and fallbacks of a partition which of its writes they hold.
    Held,
    /// Before a restore: asks a home how new the values of the partition were that it has evicted from a cache.
    NewestEvicted { bucket: String },
    /// Before a flush, its coordinator asks each home which writes it has seen.
    Seen,
    /// A coordinator has a home remove one page of a bucket's records, without tombstones (`docs/protocol/deletes.md#flushes`).
    Flush {
        bucket: String,
        /// The writes that all homes have seen. Only values below this are removed.
        below: Frontier,
        /// Only keys greater than this: the `next` of the previous page.
        after: Option<Key>,
    },
    /// A node asks the first home of several keys to store these puts, each only if no home has a record of its key.
    Create { puts: Vec<Put> },
    /// For a key listing, a coordinator asks a replica for a page of a partition's keys, in order.
    List {
        bucket: String,
        /// Only keys that start with this.
        prefix: Bytes,
        /// Only keys greater than this.
        after: Option<Bytes>,
        keys_max: u32,
        /// Whether the coordinator wants values. If not, the receiver empties all values in the records.
        values: bool,
    },
    /// A coordinator asks a home for a page of all its records in a partition, tombstones included, for a backup.
    Copy {
        /// Only keys greater than this one, which includes its bucket.
        after: Option<Bytes>,
        keys_max: u32,
    },
    /// A node checks whether a peer that has been quiet for a while still responds.
    Ping,
    /// A node sends one random peer a hash of its bucket settings each second.
    BucketsDigest {
        /// [`gramme_core::bucket::Buckets::digest`].
        digest: u64,
    },
    /// A node sends all its bucket settings to a peer whose digest differs, and to all peers after a change.
    Buckets {
        /// The settings in order of bucket name.
        facts: Vec<(String, BucketFact)>,
        /// Whether the receiver should send back its own settings if they still differ.
        reply: bool,
    },
    /// Two nodes reconcile their cluster state by gossip, shard 0 with shard 0. Each reply is itself a request of this kind.
    Reconcile(Reconcile),
    /// Every few minutes, a shard sends each peer the Merkle roots of the partitions that both nodes store. The message names no partition:
    /// each shard of the receiver compares the roots of its own partitions.
    TreeRoots {
        /// Whether the receiver should send back its own roots immediately.
        reply: bool,
        /// One per shared partition whose tree has been built.
        roots: Vec<TreeRoot>,
    },
    /// After finding that their Merkle roots differ, a home asks the other for the children of some tree nodes.
    TreeNodes {
        /// The level of these nodes; the root is at level 0.
        level: u8,
        /// The nodes in order.
        nodes: Vec<u32>,
    },
    /// A home that knows which leaves differ asks the other home for a page of its keys on these leaves.
    TreeKeys {
        /// The depth of the tree to which these leaves belong.
        depth: u8,
        /// The leaves in order.
        leaves: Vec<u32>,
        /// Only keys greater than this: the `next` of the previous page.
        after: Option<Key>,
    },
    /// A home notifies the other that an audit found no remaining differences in this partition.
    AuditDone,
    /// Every few seconds, and when a connection opens, a shard sends each peer a hash of its durable seen clock for each partition that
    /// both nodes store. The message names no partition: each shard of the receiver replies for its own partitions.
    Digests {
        /// One for each shared partition.
        digests: Vec<Digest>,
    },
    /// A home starts a pull session with another home, or with a fallback's hint store. It requests every record of the partition that
    /// contains a write missing from its seen clock (`docs/protocol/repair.md#anti-entropy`).
    Pull {
        /// The generation of the requester's replica.
        generation: Generation,
        /// What the requester has durably seen; a full session ignores it.
        seen: Seen,
        /// Which of the receiver's stores of the partition the session reads.
        source: PullSource,
        /// Whether to send all records, even those that the requester has seen. A refill needs this.
        full: bool,
        /// In a full session: the requester's Merkle root, if it already has everything from another home.
        root: Option<gramme_core::merkle::Item>,
    },
    /// A home asks for the next page of its pull session.
    PullMore {
        /// The session's id, from its first page.
        session: u64,
        /// Only keys greater than this: the `next` of the previous page.
        after: Key,
    },
    /// A fallback asks a home whether it has durably seen everything in the fallback's hint store for this partition. If not, the home
    /// pulls what it lacks before it replies. A former home sends the same request for the data that it still keeps.
    Offer {
        /// The seen clock of the requester's store.
        seen: Seen,
        /// Whether the requester is a former home rather than a fallback.
        former_home: bool,
    },
    /// A partition's first home asks every node which writes it has seen from some incarnations. These seem to be dead, and have left holes
    /// in seen clocks. A home that is being refilled also sends this request to another home, with an empty list, to learn which
    /// incarnations are dead.
    Survey {
        about: Vec<Incarnation>,
        /// The number of the requester's newest layout, if it surveys every node. A node that uses another layout refuses. 0 if the layout
        /// does not matter.
        layout_version: u64,
    },
    /// A partition's first home tells every node to freeze an incarnation: to refuse any of its writes that the node has not yet seen,
    /// unless they are in `set` (`docs/protocol/deletes.md#holes-after-a-crash`).
    Freeze {
        incarnation: Incarnation,
        /// All writes of the incarnation that any node has seen.
        set: SeenRow,
        /// The number of the requester's newest layout; see `Survey`.
        layout_version: u64,
    },
    /// A node tells a peer that these incarnations are closed, so their sets of valid writes are final. There is no reply.
    Ends {
        /// The incarnations with their final sets.
        ends: Closed,
    },
    /// A node that wants to commit a layout sends a Paxos request to a member of the previous layout, shard 0 to shard 0
    /// ([`gramme_core::paxos`]).
    Paxos(Box<Request>),
    /// A member that has lost its votes asks for the state of the receiver's acceptor. A proposer at the receiver starts a new round.
    Acceptor,
    /// The node of a feed's consumer asks a home.
    Feed(Box<crate::feed::FeedRequest>),
    /// Takes or reads a snapshot.
    Snapshot(Box<crate::snapshot::SnapshotRequest>),
    /// A request about a strict bucket. The message names the partition of its group.
    Strict(Box<crate::strict::StrictCall>),
    /// A request from another region. Only `IsFilled` and `Overwritten` arrive on a connection within the cluster.
    Region(Box<super::RegionCall>),
    /// A node sends a message through a third node, or tests whether it can.
    Relay(Box<super::Relay>),
}

impl PeerRequest {
    /// Asks a replica for its record of a key.
    pub fn read(key: Key) -> PeerRequest {
        PeerRequest::Read { key, have: None, base: None }
    }

    /// Builds a `Merge` that assumes nothing about the replica's record, and must be on disk before the reply.
    pub fn merge(
        key: Key,
        record: Bytes,
        hint_for: Option<NodeId>,
        sender_frontier: Frontier,
    ) -> PeerRequest {
        let (buffered, layout_version, after, changes) = (false, 0, None, Bytes::new());
        PeerRequest::Merge {
            key,
            record,
            hint_for,
            sender_frontier,
            buffered,
            layout_version,
            after,
            changes,
        }
    }
}
