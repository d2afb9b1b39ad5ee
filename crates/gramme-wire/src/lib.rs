//! Codecs without I/O: peer messages ([`message`], [`peer`]), the handshake ([`hello`], [`refusal`]), pub/sub between nodes ([`pubsub`]),
//! frames ([`frame`], [`outgoing`], [`block`]), and the Redis protocol ([`resp`]).
//!
//! Parsers are safe with any input. They return errors, allocate within the limits of [`gramme_core::limits`], and
//! never panic. The crate only translates messages; `gramme-node` acts on them.
#![forbid(unsafe_code)]

pub mod block;
pub mod feed;
pub mod frame;
pub mod hello;
pub mod message;
pub mod outgoing;
pub mod peer;
pub mod pubsub;
pub mod refusal;
pub mod resp;
pub mod snapshot;
pub mod strict;
pub mod transact;

pub use frame::{Frame, FrameReader, Kind, WireError};
pub use message::{
    Acks, Body, Compared, Deltas, Difference, Digest, Done, Entry, Expect, Failure, Generation, Greeting,
    Message, Op, Overwritten, PartitionReport, PeerReply, PeerRequest, PullPage, PullSource, Pulled, Purge,
    Put, Reason, Reconcile, RegionCall, RegionReply, RegionRequest, Relay, Relayed, Remembered, Replicated,
    SurveyReport, TimeReport, Topic, TreeRoot, Versions,
};
pub use outgoing::Outgoing;
pub use refusal::Refusal;
