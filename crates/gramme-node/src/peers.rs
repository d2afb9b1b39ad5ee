//! Requests to other nodes, and failure detection.
//!
//! ```text
//! fan_out     sends a request to several nodes, and collects their replies
//! detector    tracks which peers reply, how fast, and which to ask last or not at all
//! once        drops duplicates of a forwarded put
//! reach       decides which peers count as unreachable when primaries are chosen
//! slow_disks  compares the sync latencies of the nodes
//! pulse       detects when this node itself has stalled
//! ```

mod detector;
mod fan_out;
mod monitored;
mod once;
mod pulse;
mod reach;
mod slow_disks;

pub(crate) use detector::{Detector, RequestKind};
pub(crate) use fan_out::{PeerOutcome, PendingReplies, Routes, Step};
pub(crate) use once::Once;
pub(crate) use pulse::{Arrival, Pulse};
pub(crate) use reach::Reach;
pub(crate) use slow_disks::SlowDisks;

use crate::store::disk;
use gramme_storage::EngineError;
use gramme_wire::{Failure, PeerReply, Reason};

/// Returns the reply to a request that was refused without any effect.
pub(crate) fn refused(reason: Reason) -> PeerReply {
    PeerReply::Refused { failure: Box::new(Failure::not_applied(reason)) }
}

/// Turns the result of a merge's batch into the replica's reply, for a local or a remote coordinator.
pub(crate) fn merge_reply(result: Result<(), EngineError>) -> PeerReply {
    match result {
        Ok(()) => PeerReply::Merge,
        Err(cause) => refused(disk(cause)),
    }
}
