//! The messages between peers. [`PeerRequest`] and [`PeerReply`] list them all.
//!
//! Requests carry their remaining time and the sender's monotonic clock, from which the receiver estimates the transit delay without
//! comparing wall clocks. Replies echo the request's `correlation`. Nodes send complete records. The coordinator encodes a record once
//! ([`gramme_core::codec::encode_record`]), and all queues, sockets and batches share those bytes.

mod client;
mod op;
mod reconcile;
mod region;
mod relay;
mod replica;
mod reply;
mod request;

pub use client::{Acks, Done, Expect, Failure, Put, Reason};
pub use op::Op;
pub use reconcile::{Reconcile, Topic, Versions};
pub use region::{
    Deltas, Greeting, Overwritten, PartitionReport, RegionCall, RegionReply, RegionRequest, SurveyReport,
};
pub use relay::{Relay, Relayed};
pub use replica::{
    Compared, Difference, Digest, Entry, Generation, PullPage, PullSource, Pulled, Purge, Remembered,
    Replicated, TimeReport, TreeRoot,
};
pub use reply::PeerReply;
pub use request::PeerRequest;

use gramme_core::PartitionId;
use gramme_core::limits::BULK_BYTES_MIN;

/// One message between two nodes, sent as one frame.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The request's id, which its reply echoes. The top byte is the requesting shard. A process never reuses an id.
    pub correlation: u64,
    /// The partition that the message is about. The shard that owns the partition handles a request. Shard 0 handles
    /// requests with [`Message::NO_PARTITION`].
    pub partition: PartitionId,
    /// Microseconds until the request's deadline, at the time of sending; 0 in replies.
    pub remaining_us: u32,
    /// The sender's monotonic clock when it sent the message, in nanoseconds.
    pub sent_ns: u64,
    pub body: Body,
}

impl Message {
    /// The partition of messages that are not about any partition.
    pub const NO_PARTITION: PartitionId = PartitionId(u16::MAX);

    /// Returns which of `shards` shards of the receiving process handles the message. For a reply this is the shard
    /// that sent the request, for a request the shard that owns the partition.
    pub fn shard(&self, shards: usize) -> usize {
        if matches!(self.body, Body::Reply(_)) {
            (self.correlation >> 56) as usize % shards
        } else if self.partition == Message::NO_PARTITION {
            0
        } else {
            self.partition.0 as usize % shards
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Body {
    /// A request or a notification.
    Request(PeerRequest),
    /// The reply to the request with the same correlation.
    Reply(PeerReply),
}

impl From<PeerRequest> for Body {
    fn from(request: PeerRequest) -> Body {
        Body::Request(request)
    }
}

impl From<PeerReply> for Body {
    fn from(reply: PeerReply) -> Body {
        Body::Reply(reply)
    }
}

impl Body {
    /// Whether a message to another region has so much data that others should overtake it. The order of such messages never matters.
    pub fn is_bulk(&self) -> bool {
        match self {
            Body::Reply(PeerReply::Pull(page)) => Pulled::bytes_of_all(&page.pulled) > BULK_BYTES_MIN,
            Body::Reply(PeerReply::Fetch { page }) => page.len() > BULK_BYTES_MIN,
            Body::Request(PeerRequest::Region(call)) => call.request.is_bulk(),
            _ => false,
        }
    }
}
