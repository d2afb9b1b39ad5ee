//! What shard 0 knows of the peers and their clocks, for the other shards of its node.

use crate::clocks::Clocks;
use crate::env::Mono;
use crate::transit::Transit;
use gramme_core::NodeId;

/// A copy of shard 0's measurements. All shards of a process have the same monotonic clock.
#[derive(Clone, Debug, PartialEq)]
pub struct Observations {
    pub(crate) taken_at: Mono,
    /// When shard 0 last heard from a reachable peer.
    pub(crate) heard_at: Option<Mono>,
    /// How often the peers' clocks have shown that this node may have been paused.
    pub(crate) pauses: u64,
    /// The connected peers that have been quiet for too long, and since when.
    pub(crate) unresponsive: Vec<(NodeId, Mono)>,
    pub(crate) clocks: Clocks,
    pub(crate) transit: Transit,
}
