//! When a node asks the peers that it does not monitor for their clocks. They take turns, so that a node sends no more polls among a
//! thousand peers than among fifty.

use gramme_core::NodeId;
use gramme_core::limits::{CLOCK_POLL_MS, CLOCK_REPORT_VALID_MS};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// Each peer is asked once in this many polls.
    turns: u64,
}

impl Schedule {
    pub(crate) fn new(peers: usize) -> Schedule {
        Schedule { turns: (peers as u64).div_ceil(PEERS_PER_TURN).max(TURNS_MIN) }
    }

    /// Whether a peer is asked in the poll with this number.
    pub(crate) fn is_due(self, peer: NodeId, poll: u64) -> bool {
        peer.0 % self.turns == poll % self.turns
    }

    /// Whether turns are too rare to follow a clock that is being slewed.
    pub(crate) fn is_slow(self) -> bool {
        self.turns > TURNS_MIN
    }

    /// How long a peer's report counts.
    pub(crate) fn report_valid_for(self) -> Duration {
        Duration::from_millis(CLOCK_REPORT_VALID_MS * self.turns / TURNS_MIN)
    }
}

/// With this many, a node of a large cluster has about as much background traffic as one of ten.
const PEERS_PER_TURN: u64 = 12;
/// Between two turns, a clock that is slewed by a twelfth drifts by less than [`FREEZE_MS`](gramme_core::limits::FREEZE_MS). More would look
/// like a pause.
const TURNS_MIN: u64 = 4;

const _: () =
    assert!(2 * TURNS_MIN * CLOCK_POLL_MS < CLOCK_REPORT_VALID_MS, "a report must outlast a lost poll");
