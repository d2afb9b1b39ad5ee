//! What replicas tell each other about their copies: generations, digests, pages, roots.

use bytes::Bytes;
use gramme_core::{Frontier, Key, PartitionId, Seen};

/// The generation of a home's copy of a partition. When a home has lost data, it begins a new generation with a greater
/// number. Other homes then disregard what it had reported about earlier generations (`docs/protocol.md#refill`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Generation {
    /// The number of the generation. The home stores it durably, and it only grows.
    pub number: u64,
    /// Whether the copy holds everything that the home has ever acknowledged. Only then does the home's "not found"
    /// count.
    pub complete: bool,
}

/// A hash of what a home has durably seen of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    pub partition: PartitionId,
    /// The generation of the home's copy.
    pub generation: Generation,
    /// [`Seen::digest`] of the home's durable seen clock, exclusive-or [`gramme_core::closed::Closed::digest`] of the
    /// incarnations that it knows to be closed.
    pub seen: u64,
}

/// A node's answer when it is asked for the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    /// The node's wall clock, in milliseconds since 1970.
    pub wall_ms: u64,
    /// Cluster time as the node knows it, if it was ever sure of it.
    pub agreed_ms: Option<u64>,
}

/// The receiver's answer to a [`Digest`]: how its own copy differs from the sender's.
#[derive(Clone, Debug, PartialEq)]
pub struct Compared {
    pub partition: PartitionId,
    /// The generation of the receiver's copy.
    pub generation: Generation,
    /// `None` if both homes have durably seen the same writes, and the receiver does not remember that the sender had
    /// ever seen more.
    pub difference: Option<Difference>,
}

/// The details that the receiver of a digest answers if the two homes differ.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    /// What the receiver has durably seen.
    pub seen: Seen,
    /// [`gramme_core::closed::Closed::digest`] of the incarnations that the receiver knows to be closed. If the
    /// sender has another digest, it tells the receiver which ones it knows.
    pub closed: u64,
    /// What the sender of the digest once told the receiver about itself, if it ever did. If the sender has seen less
    /// than that at present, it has lost data.
    pub remembered: Option<Remembered>,
}

/// What one home remembers of another's durable seen clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remembered {
    /// The generation of the other home's copy.
    pub generation: u64,
    /// For each incarnation, the number up to which the other home had durably seen every write.
    pub bases: Frontier,
}

/// Which of the sender's stores of a partition a pull session reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PullOf {
    Home,
    /// The hints that a fallback keeps.
    Hints,
    /// The data that a former home still keeps. Like hints, it may lack records, so a missing record proves nothing.
    FormerHome,
}

/// A page of a pull session: records in order of key.
#[derive(Clone, Debug, PartialEq)]
pub struct PullPage {
    /// The number of the session. The asker repeats it to get the next page. If the session has expired, the sender
    /// refuses, and the asker begins a new one.
    pub session: u64,
    /// Whole records. They may include writes that the sender merged after the session had begun.
    pub pulled: Vec<Pulled>,
    /// The key after which the next page begins; `None` if this page is the last. A page may be empty without being the
    /// last.
    pub next: Option<Key>,
    /// Only on the first page: what the sender had durably seen when the session began. The asker adds this to its own
    /// seen clock only when it has merged every page.
    pub sigma: Option<Box<Seen>>,
    /// The sender's reclaim frontier when the session began.
    pub frontier: Frontier,
    /// The generation of the sender's copy.
    pub generation: Generation,
    /// How many records the sender could not read and has left out. If there are any, the asker does not know what
    /// they would have shown, and adds nothing of `sigma` to its seen clock.
    pub unreadable: u32,
}

/// One record of a pull session.
#[derive(Clone, Debug, PartialEq)]
pub struct Pulled {
    pub key: Key,
    /// The encoded record, with summaries in place of large collections.
    pub record: Bytes,
}

/// The root of one partition's hash tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeRoot {
    pub partition: PartitionId,
    /// The root's hash, [`gramme_core::merkle::Tree::root`].
    pub root: u128,
}

/// One key of a list page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key within the bucket.
    pub key: Bytes,
    pub record: Bytes,
}
