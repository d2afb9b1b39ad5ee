//! The messages between regions (`docs/protocol/regions.md`). They travel on connections of their own, which carry messages in one
//! direction only: a reply goes to the address in its request.

use super::{Generation, Pulled};
use crate::pubsub::Subject;
use crate::strict::StrictCall;
use crate::transact::{Ran, Run, Taken};
use bytes::Bytes;
use gramme_core::closed::Closed;
use gramme_core::collection::fetch::Wanted;
use gramme_core::limits::BULK_BYTES_MIN;
use gramme_core::merkle::Item;
use gramme_core::region::rules::Report;
use gramme_core::seen::SeenRow;
use gramme_core::{Clock, Dot, Frontier, Incarnation, Key, NodeId, PartitionId, RegionId, Seen};

/// A request to a node of another region.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionCall {
    pub from: RegionId,
    /// The region that the sender expects at this address.
    pub to: RegionId,
    /// The sender's peer address.
    pub reply_to: String,
    pub request: RegionRequest,
}

/// What one region asks of another. A region answers only `Greet`, unless it has linked the sender.
#[derive(Clone, Debug, PartialEq)]
pub enum RegionRequest {
    /// Every second, shard 0 of each node checks that it can reach the region. The two exchange their descriptions if these have changed.
    Greet {
        /// The digest of the description that the sender has of the receiver's region, or 0.
        known: u64,
        /// The description of the sender's region, if the receiver lacks it.
        description: Option<Bytes>,
    },
    /// Shard 0 sends what an administrator has just changed, or all bucket settings and users if a greeting has shown that the receiver's
    /// differ. The reply is `Merge`, once a majority of the receiver's region has what was new to it.
    Settings(super::Versions),
    /// Every few seconds, a home asks a home of the same partitions what that region has seen. Each partition comes with the digest of the
    /// last [`PartitionReport`] about it.
    Compare {
        digests: Vec<(PartitionId, u64)>,
    },
    /// A coordinator sends its recent writes. The receiver replicates them within its region.
    Push {
        records: Vec<Pulled>,
        /// For a repair by an audit, what the sender had seen; otherwise empty. See `sender_frontier` in [`super::PeerRequest::Merge`].
        sender_frontier: Frontier,
        overwritten: Vec<Overwritten>,
        deltas: Deltas,
    },
    /// A home starts a pull session. The reply is `Pull`, as within a cluster.
    Pull {
        seen: Seen,
    },
    PullMore {
        session: u64,
        after: Key,
    },
    /// A node asks for elements of a large collection, as within a cluster.
    Fetch {
        key: Key,
        state: u64,
        wanted: Vec<Wanted>,
    },
    /// A home that may have missed deletes asks a home which of these siblings it lacks. All lie below a frontier that the receiver's region
    /// has reported.
    Verify {
        frontier: Frontier,
        siblings: Vec<(Key, Dot)>,
        /// At the start of an audit: the depth and the root of the sender's Merkle tree.
        root: Option<(u8, Item)>,
    },
    /// A coordinator whose own region lacks what a client has already seen has the receiver read the key, and so does a home that
    /// repairs a damaged row. The reply is `Read`.
    Read {
        key: Key,
        min: Clock,
        /// Whether to wait for N replies, instead of the bucket's R.
        needs_all_homes: bool,
    },
    /// A home asks which incarnations are closed.
    Ends,
    /// The home that closes holes has the receiver survey all nodes of its region. The receiver refuses unless `regions` are exactly the
    /// regions that it knows, its own included.
    Survey {
        about: Vec<Incarnation>,
        regions: Vec<RegionId>,
    },
    /// Like `Survey`, but all nodes freeze an incarnation. The reply is `Freeze`.
    Freeze {
        incarnation: Incarnation,
        set: SeenRow,
        regions: Vec<RegionId>,
    },
    /// A door has the region that a bucket's `commands_in` names run Redis commands. The receiver acts as their door.
    Run {
        /// A random number, by which the receiver recognises a duplicate.
        id: u64,
        /// The receiver does not begin the run after this time on its cluster's clock, in milliseconds since 1970.
        expires_ms: u64,
        run: Box<Run>,
    },
    /// The door has the elements that the run with this id has popped, and protects them from now on. The reply is `Merge`.
    Received {
        id: u64,
    },
    /// An executor passes on the messages that a script or transaction has published, if its region runs the commands of all regions. The
    /// reply is `Merge`.
    Publish {
        messages: Vec<(Subject, Bytes, Bytes)>,
    },
    /// A home that is about to evict keys asks when this region last used them. The reply is `LastUsed`.
    LastUsed {
        keys: Vec<Key>,
    },
    /// A request for a strict bucket's group, or for its learner. The reply is `Strict`.
    Strict(Box<StrictCall>),
    /// Within a region: a coordinator asks a home whether the other regions' old data has arrived. The reply is `Merge`, or
    /// the refusal `Stale`.
    IsFilled,
    /// Within a region: the receiver of a push passes this part of it on to the other homes. There is no reply.
    Overwritten(Vec<Overwritten>),
}

impl RegionRequest {
    /// See [`super::Body::is_bulk`].
    pub fn is_bulk(&self) -> bool {
        let bytes = match self {
            RegionRequest::Push { records, deltas, .. } => {
                Pulled::bytes_of_all(records) + deltas.iter().map(|(_, changes)| changes.len()).sum::<usize>()
            }
            RegionRequest::Verify { siblings, .. } => {
                siblings.iter().map(|(key, _)| key.as_bytes().len() + size_of::<Dot>()).sum()
            }
            RegionRequest::Strict(call) => call.request.row_bytes(),
            _ => 0,
        };
        bytes > BULK_BYTES_MIN
    }
}

/// For some keys of a push, what has changed in their large collections since a state that the receiver probably has.
pub type Deltas = Vec<(Key, Bytes)>;

/// Writes to a key that were overwritten before they could be pushed.
#[derive(Clone, Debug, PartialEq)]
pub struct Overwritten {
    pub key: Key,
    /// The clock of the record that was pushed in their place.
    pub clock: Clock,
    /// Exactly their dots.
    pub writes: Clock,
}

/// The replies that have no counterpart within a cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum RegionReply {
    Greeted(Greeting),
    Compared {
        /// How many shards the receiver has. It answers only for the partitions of one of them.
        shards: u8,
        /// The regions that the receiver's region has linked.
        linked: Vec<RegionId>,
        /// The partitions of which the receiver has no complete replica.
        unanswered: Vec<PartitionId>,
        /// The reports whose digests differ from those in the request.
        reports: Vec<PartitionReport>,
    },
    Pushed {
        shards: u8,
        /// Whether W nodes have each of the records.
        is_stored: bool,
    },
    /// The positions in the request of the siblings that the receiver lacks.
    Verified {
        lacking: Vec<u32>,
        /// If the request had a root: the encoded Merkle tree of the receiver, at most as deep. Empty if the roots are equal.
        tree: Option<Bytes>,
    },
    Ends {
        ends: Closed,
    },
    /// All nodes of the region have reported. Reports that say nothing about the incarnations are omitted.
    Surveyed {
        reports: Vec<SurveyReport>,
    },
    Ran {
        /// What a blocking command has popped.
        taken: Option<Taken>,
        ran: Ran,
    },
}

/// The reply to a greeting.
#[derive(Clone, Debug, PartialEq)]
pub struct Greeting {
    /// The digest of the description that the receiver has of the sender's region, or 0.
    pub known: u64,
    /// The description of the receiver's region, if the sender lacks it.
    pub description: Option<Bytes>,
    /// Whether the receiver exchanges records with the sender's region.
    pub is_linked: bool,
    /// A digest of the receiver's bucket settings and users.
    pub settings: u64,
    /// The cluster time of the receiver's region, in milliseconds since 1970.
    pub time_ms: u64,
    /// How many members of its region the receiver considers up.
    pub members_up: u32,
}

/// What a home reports to another region about one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct PartitionReport {
    pub partition: PartitionId,
    /// A hash of the other fields; never 0.
    pub digest: u64,
    /// What the homes of this region have durably seen.
    pub homes: Report,
    /// What this home has durably seen.
    pub seen: Seen,
    /// Below this frontier, the home may have forgotten tombstones.
    pub frontier: Frontier,
    /// The linked or parked regions that the home does not know to have seen everything below that frontier.
    pub behind: Vec<RegionId>,
    /// [`Closed::digest`] of the incarnations that the home knows to be closed.
    pub closed: u64,
}

/// One node's reply to a survey of dead incarnations; see [`super::PeerReply::Survey`].
#[derive(Clone, Debug, PartialEq)]
pub struct SurveyReport {
    pub node: NodeId,
    /// The generation of the node's copy, if the node is a home.
    pub home: Option<Generation>,
    pub live: Option<Incarnation>,
    pub seen: Seen,
    pub ends: Closed,
}
