//! What replicas exchange about their data: generations, digests, pull pages and Merkle roots.

use bytes::Bytes;
use gramme_core::cache::{CacheFrontiers, Outline};
use gramme_core::codec::Mark;
use gramme_core::{Frontier, Key, PartitionId, Seen};

/// The generation of a home's copy of a partition. When a home has lost data, it begins a new generation with a greater
/// number. Other homes then disregard what it had reported about earlier generations (`docs/protocol/repair.md#refill`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// The number of the generation. The home stores it durably, and it only grows.
    pub number: u64,
    /// Whether the copy holds every write that the home has ever acknowledged. If not, a "not found" from this home cannot be trusted.
    pub complete: bool,
}

/// A hash of what a home has durably seen of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    pub partition: PartitionId,
    /// The generation of the home's copy.
    pub generation: Generation,
    /// Whether a fallback may still have hints from this home. Its seen clock then does not count for the frontier.
    pub awaits_handoff: bool,
    /// The XOR of two hashes: [`Seen::digest`] of the home's durable seen clock, and [`gramme_core::closed::Closed::digest`] of the
    /// incarnations that the home knows to be closed.
    pub seen: u64,
}

/// A node's reply to a request for the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeReport {
    /// The node's wall clock, in Unix milliseconds.
    pub wall_ms: u64,
    /// The node's estimate of cluster time, or `None` if it has never had a reliable one.
    pub agreed_ms: Option<u64>,
}

/// The reply to a [`Digest`]: how the receiver's replica differs from the sender's.
#[derive(Clone, Debug, PartialEq)]
pub struct Compared {
    pub partition: PartitionId,
    /// The generation of the receiver's copy.
    pub generation: Generation,
    /// As in [`Digest`].
    pub awaits_handoff: bool,
    /// `None` if both homes have durably seen the same writes, and the receiver does not remember the sender ever reporting more.
    pub difference: Option<Difference>,
}

/// The details in the reply to a digest, if the two homes differ.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// What the receiver has durably seen.
    pub seen: Seen,
    /// [`gramme_core::closed::Closed::digest`] of the incarnations that the receiver knows to be closed. If the sender computes a different
    /// hash, it sends its own list of closed incarnations to the receiver.
    pub closed: u64,
    /// The receiver's record of what the digest's sender has previously reported as seen, if any. A sender whose seen clock is now behind
    /// this record has lost data.
    pub remembered: Option<Remembered>,
}

/// What one home remembers of another's durable seen clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remembered {
    /// The generation of the other home's copy.
    pub generation: u64,
    /// For each incarnation, the sequence number up to which the other home had durably seen every write.
    pub bases: Frontier,
}

/// The store on the sending node from which a pull session reads the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PullSource {
    Home,
    /// The hints that a fallback keeps.
    Hints,
    /// The data that a former home still keeps. Like a hint store, it may be incomplete, so a record's absence does not imply a delete.
    FormerHome,
}

impl Pulled {
    /// The total size of these keys and records.
    pub fn bytes_of_all(records: &[Pulled]) -> usize {
        records.iter().map(|pulled| pulled.key.as_bytes().len() + pulled.record.len()).sum()
    }
}

/// A page of a pull session: records in order of key.
#[derive(Clone, Debug, PartialEq)]
pub struct PullPage {
    /// The session's id, which the requester sends back to get the next page. If the session has expired, the sender refuses, and the
    /// requester starts a new one.
    pub session: u64,
    /// Complete records. They may include writes that the sender merged after the session started.
    pub pulled: Vec<Pulled>,
    /// The key after which the next page begins; `None` if this page is the last. A page may be empty without being the
    /// last.
    pub next: Option<Key>,
    /// Only on the first page: what the sender had durably seen when the session started. The requester adds this to its own seen clock
    /// only after it has merged every page.
    pub sender_seen: Option<Box<Seen>>,
    /// The sender's reclaim frontier when the session began.
    pub frontier: Frontier,
    /// The generation of the sender's copy.
    pub generation: Generation,
    /// How many unreadable records the sender has skipped. If there are any, the requester may be missing writes, so it does not add
    /// `sender_seen` to its seen clock.
    pub unreadable: u32,
    /// Present in every page of a session if the sender has removed tombstones of caches that the requester has not seen.
    pub purge: Option<Box<Purge>>,
    /// Whether the sending shard has no clients, so that the requester need not pace the session for its sake.
    pub is_sender_idle: bool,
    /// Whether the sender's Merkle root equals the requester's. The session then leaves out the values that the requester has seen.
    pub has_same_root: bool,
}

/// What the requester of a pull session needs to purge its copy of some caches (`docs/protocol/deletes.md#caches`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Purge {
    /// The buckets to purge.
    pub frontiers: CacheFrontiers,
    /// The sender's other records of these buckets in the page's range of keys, which the requester has already seen.
    pub kept: Vec<(Key, Outline)>,
}

/// One record of a pull session.
#[derive(Clone, Debug, PartialEq)]
pub struct Pulled {
    pub key: Key,
    /// The encoded record, with summaries in place of large collections.
    pub record: Bytes,
}

/// The root of one partition's Merkle tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeRoot {
    pub partition: PartitionId,
    /// The root's hash, [`gramme_core::merkle::Tree::root`].
    pub root: u128,
}

/// One entry in a page of a key listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key within the bucket.
    pub key: Bytes,
    pub record: Bytes,
}

/// One record of a [`MergeBatch`](super::PeerRequest::MergeBatch). The fields are those of [`Merge`](super::PeerRequest::Merge).
#[derive(Clone, Debug, PartialEq)]
pub struct Replicated {
    pub partition: PartitionId,
    pub key: Key,
    pub record: Bytes,
    pub sender_frontier: Frontier,
    pub buffered: bool,
    pub after: Option<Mark>,
}
