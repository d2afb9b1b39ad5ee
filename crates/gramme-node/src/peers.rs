//! Asks other nodes, and judges which of them answer.
//!
//! ```text
//! fan_out   puts one question to several nodes, and collects their answers
//! detector  judges which peers answer, how fast, and which to ask last or not at all
//! transit   measures how long a message waited on its way, and shortens its remaining time by as much
//! once      takes a forwarded put only once
//! reach     judges which peers a shard goes on without, when it chooses primaries
//! pulse     notices when this node itself stood still
//! ```

mod detector;
mod fan_out;
mod once;
mod pulse;
mod reach;
mod transit;

pub(crate) use detector::{Detector, Question};
pub(crate) use fan_out::{Answer, Gather, Routes, Step, could_not, question_of};
pub(crate) use once::Once;
pub(crate) use pulse::{Came, Pulse};
pub(crate) use reach::{REDIAL, Reach};
pub(crate) use transit::Transit;

use crate::store::disk;
use gramme_storage::EngineError;
use gramme_wire::{Failure, PeerReply, Reason};

/// Returns the answer of a node that refuses a request and has done nothing.
pub(crate) fn refused(reason: Reason) -> PeerReply {
    PeerReply::Refused { failure: Box::new(Failure::not_applied(reason)) }
}

/// Returns a replica's answer to a merge, its own or a peer's, once the disk has taken or refused the batch.
pub(crate) fn merge_reply(fate: Result<(), EngineError>) -> PeerReply {
    match fate {
        Ok(()) => PeerReply::Merge,
        Err(cause) => refused(disk(cause)),
    }
}
