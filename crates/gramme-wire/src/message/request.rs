//! All requests between nodes: which node sends each one, when and why. Read this file for an introduction to the
//! protocol.

use super::{Digest, Generation, PullOf, Put, Reconcile, TreeRoot};
use crate::transact::Transact;
use bytes::Bytes;
use gramme_core::bucket::BucketFact;
use gramme_core::closed::Closed;
use gramme_core::codec::Mark;
use gramme_core::collection::fetch::Wanted;
use gramme_core::paxos::Request;
use gramme_core::seen::SeenRow;
use gramme_core::{Frontier, Incarnation, Key, NodeId, Seen};

/// A request to a peer. Its answer, if there is one, has the same name in [`super::PeerReply`].
#[derive(Clone, Debug, PartialEq)]
pub enum PeerRequest {
    /// A coordinator asks a replica for its record of a key, for a get.
    Read {
        key: Key,
        /// The record that the coordinator holds. A home that holds the same one answers `Same`.
        have: Option<Mark>,
        /// The checksum of a state of a large collection that the coordinator has. A home that knows it answers `Changed`.
        base: Option<u64>,
    },
    /// A node that was sent the summary of a large collection asks the sender for elements that it lacks
    /// ([`gramme_core::collection::fetch`]).
    Fetch {
        key: Key,
        /// The checksum of the summary.
        state: u64,
        wanted: Vec<Wanted>,
    },
    /// A node sends a replica a record to join into its own, for a put, a restore, a read repair or an audit. The
    /// replica takes it even after the request's deadline.
    Merge {
        key: Key,
        /// The encoded record. It may have summaries in place of large collections.
        record: Bytes,
        /// The home for which the receiver stands in, if it does. The receiver then keeps the record in its hint store.
        hint_for: Option<NodeId>,
        /// The sender's reclaim frontier when it sent this message. It tells the receiver whether the record is late or
        /// repairs the receiver's own. Fallbacks, backups and incomplete homes send an empty one.
        stamp: Frontier,
        /// Whether the receiver may answer as soon as it has the record in memory, before the sync (the paper, 6.1).
        buffered: bool,
        /// The number of the newest layout by which the sender writes. A replica that has adopted a later layout
        /// refuses the record. 0 if the record is no client's write; replicas take such records from anyone.
        fence: u64,
        /// The record on which a coordinator has built this one. A home that holds it need not join the two.
        after: Option<Mark>,
        /// What the write has changed in a large collection ([`gramme_core::collection::Changes`]); may be empty.
        changes: Bytes,
    },
    /// A node asks a home to say when the record of a key is another than the one with this tag. The home answers before the
    /// request's deadline in any case.
    Watch { key: Key, tag: u64 },
    /// A node asks another to coordinate a put for its client. It asks at most one further node, with the same
    /// request id (`docs/protocol.md#retries`).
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
    /// A node whose client has changed the setting for keyspace notifications hands its gossip entry to a peer, shard 0 to shard 0.
    Notify { entry: gramme_core::gossip::Entry },
    /// A coordinator asks a replica for a page of a partition's keys in order, for a list.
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
    /// A coordinator asks a home for a page of everything that it holds of a partition, tombstones included, for a
    /// backup.
    Copy {
        /// Only keys greater than this, joined with their buckets.
        after: Option<Bytes>,
        keys_max: u32,
    },
    /// A node checks whether a peer that has sent nothing for a while still answers.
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
        /// Whether the receiver should answer with its own settings if they still differ.
        reply: bool,
    },
    /// Two nodes compare and exchange what they know of the cluster, shard 0 with shard 0. Each answer is a request
    /// of this kind too.
    Reconcile(Reconcile),
    /// A shard sends each peer with which it shares home partitions the roots of their hash trees, every few minutes.
    /// The message names no partition: every shard of the receiver compares the roots of its own.
    TreeRoots {
        /// Whether the trees leave out records that hold only tombstones. Nodes compare only trees for which this is
        /// equal.
        skips_tombstones: bool,
        /// Whether the receiver should send its own roots at once.
        reply: bool,
        /// One per shared partition whose tree has been built.
        roots: Vec<TreeRoot>,
    },
    /// A home asks another home whose root differs for the children of some nodes of its tree.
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
        /// Only keys greater than this: the `next` of the page before.
        after: Option<Key>,
    },
    /// A home tells the other home that an audit has found no difference left in this partition.
    AuditDone,
    /// A shard sends each peer with which it shares home partitions a hash of what it has durably seen, every few
    /// seconds and when a connection opens. The message names no partition: every shard of the receiver answers for
    /// its own.
    Digests {
        /// One for each shared partition.
        digests: Vec<Digest>,
    },
    /// A home begins a pull session with another home, or with a fallback about its hint store. It asks for every
    /// record of the partition that shows a write which it has not seen (`docs/protocol.md#anti-entropy`).
    Pull {
        /// The generation of the asker's copy.
        generation: Generation,
        /// What the asker has durably seen; a full session ignores it.
        seen: Seen,
        /// Which of the receiver's stores of the partition the session reads.
        of: PullOf,
        /// Whether the receiver must send all records, even those that the asker has seen, because the asker is being
        /// refilled.
        full: bool,
    },
    /// A home asks for the next page of its pull session.
    PullMore {
        /// The number of the session, from its first page.
        session: u64,
        /// Only keys greater than this one: the `next` of the page before.
        after: Key,
    },
    /// A fallback asks a home whether it has durably seen everything in the fallback's hint store of this partition. If
    /// the home has not, it first pulls what it lacks and then answers. A former home sends the same request for the
    /// data that it still keeps.
    Offer {
        /// The seen clock of the asker's store.
        seen: Seen,
        /// Whether the asker is a former home and not a fallback.
        former_home: bool,
    },
    /// The first home of a partition asks every node what it has seen of incarnations that seem to have ended and left
    /// a hole in seen clocks. A home that is being refilled sends this request to another home, without naming
    /// incarnations, to learn which have ended.
    Survey {
        about: Vec<Incarnation>,
        /// The number of the asker's newest layout if it asks every node. A node that uses another layout refuses. 0 if
        /// the layout does not matter.
        fence: u64,
    },
    /// The first home of a partition tells every node to refuse writes of this incarnation that the node has not seen
    /// and that lie outside this set (`docs/protocol.md#holes-after-a-crash`).
    Freeze {
        incarnation: Incarnation,
        /// All writes of the incarnation that any node has seen.
        set: SeenRow,
        /// The number of the asker's newest layout; see `Survey`.
        fence: u64,
    },
    /// A node tells a peer that the sets of these incarnations are final, if the peer may not know this. The peer does
    /// not answer.
    Ends {
        /// The incarnations with their final sets.
        ends: Closed,
    },
    /// A node that commits a layout asks a member of the layout before it, shard 0 to shard 0
    /// ([`gramme_core::paxos`]).
    Paxos(Box<Request>),
}

impl PeerRequest {
    /// Asks a replica for its record of a key.
    pub fn read(key: Key) -> PeerRequest {
        PeerRequest::Read { key, have: None, base: None }
    }

    /// Sends a record that says nothing of what the replica holds, and that must be on its disk before it answers.
    pub fn merge(key: Key, record: Bytes, hint_for: Option<NodeId>, stamp: Frontier) -> PeerRequest {
        let (buffered, fence, after, changes) = (false, 0, None, Bytes::new());
        PeerRequest::Merge { key, record, hint_for, stamp, buffered, fence, after, changes }
    }
}
