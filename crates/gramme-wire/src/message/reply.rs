//! The answers of a node to its peers.

use super::{Compared, Done, Entry, Failure, Generation, PullPage, Told};
use crate::transact::Latest;
use bytes::Bytes;
use gramme_core::closed::Closed;
use gramme_core::paxos::Reply;
use gramme_core::seen::SeenRow;
use gramme_core::{Frontier, Incarnation, Key, Seen};

/// A node's answer to a peer. Each variant answers the request of the same name in [`super::PeerRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum PeerReply {
    /// The answer to `Read`: what the replica holds of the key.
    Read {
        /// Whether the replica's copy is complete, so that its "not found" counts. A fallback's copy never is.
        complete: bool,
        /// The encoded record, with summaries in place of large collections; `None` if there is none.
        record: Option<Bytes>,
        /// The replica's reclaim frontier. If the replica lacks a write below this frontier, the write was overwritten
        /// or deleted: the replica has not lost it.
        frontier: Frontier,
    },
    /// The answer to `Read` of a home whose copy is complete, and which holds the record that the asker named.
    Same,
    /// The answer to `Read` of a home whose copy is complete, and which holds another state of the large collection that the
    /// asker named.
    Changed {
        /// The encoded record, with summaries.
        record: Bytes,
        /// What is different from the state that the asker named ([`gramme_core::collection::Changes`]).
        changes: Bytes,
        frontier: Frontier,
    },
    /// Answers a watch with the tag of the present record.
    Watched { tag: u64 },
    /// The answer to `Fetch`: elements, and checksums of ranges.
    Fetch { page: Bytes },
    /// The answer to `Fetch` of a node that no longer has this state of the collection.
    Unknown,
    /// The answer to `Merge`: the replica has the record on disk, or in memory if `buffered` was asked for.
    Merge,
    /// The answer to `Check`, with one item for each key.
    Checked { latest: Vec<Latest> },
    /// The answer to `Confirm` and `Notify`.
    Confirmed { is_durable: bool },
    /// The answer to `Forward` and `Set`.
    Forward { result: Result<Box<Done>, Box<Failure>> },
    /// The answer to `List`.
    List {
        /// Whether the replica's copy is complete; see `Read`.
        complete: bool,
        /// The entries in ascending order of key.
        entries: Vec<Entry>,
        /// Whether more entries may follow the last one.
        more: bool,
        /// The replica's reclaim frontier; see `Read`.
        frontier: Frontier,
    },
    /// The answer to `Copy`; the keys of its entries are joined with their buckets.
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
    },
    /// The answer to `Ping`.
    Ping {
        /// What the answering node knows of the time.
        told: Told,
    },
    /// The answer to `TreeNodes`.
    TreeNodes {
        /// The depth of the answering home's tree. The asker compares no deeper levels than this.
        depth: u8,
        /// The sixteen children of each node, one node after the other; empty if a node has none.
        hashes: Vec<u128>,
    },
    /// The answer to `TreeKeys`.
    TreeKeys {
        /// The keys in order, with what each contributes to its leaf.
        keys: Vec<(Key, u128)>,
        /// The key after which the next page begins; `None` if this page is the last. A page may be empty without being
        /// the last.
        next: Option<Key>,
        /// How many rows on those leaves are damaged: the answering home could not read them, or their values fail
        /// their checksums.
        unreadable: u32,
    },
    /// The answer of a replica that did not do what it was asked.
    Refused {
        /// Why the replica refused. If the outcome is `maybe_applied`, it may have stored something.
        failure: Box<Failure>,
    },
    /// The answer to `Digests`, in one message or several: whether the answering home has seen the same writes as the
    /// asker, for each partition.
    Digests {
        /// One for each partition of which the answering shard is a home.
        compared: Vec<Compared>,
    },
    /// The answer to `Pull` and `PullMore`.
    Pull(PullPage),
    /// The answer to `Offer`.
    Offer {
        /// Whether the home has durably seen everything in the offer.
        covered: bool,
    },
    /// The answer to `Survey`.
    Survey {
        /// The generation of the node's copy, if the node is a home of the partition.
        home: Option<Generation>,
        /// The incarnation under which the node writes to the partition at present, as a home or as a fallback.
        live: Option<Incarnation>,
        /// What the node has durably seen of the incarnations asked about.
        seen: Seen,
        /// All ended incarnations that the node knows, and the sets at which they are frozen or closed.
        ends: Closed,
    },
    /// The answer to `Freeze`. The node sends it only when it has stored the frozen set durably.
    Freeze {
        /// Whether the node has frozen the incarnation at exactly this set.
        frozen: bool,
        /// The writes of the incarnation that the node has seen, or the set at which it has frozen the incarnation. If
        /// the asker's set lacks any of these writes, the asker must try a larger set.
        seen: SeenRow,
    },
    /// The answer to `Paxos`. The member sends it only when the state behind it is durable.
    Paxos(Box<Reply>),
}
