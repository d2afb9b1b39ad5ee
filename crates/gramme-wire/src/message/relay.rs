//! Messages that travel through a third node while the direct link is broken (`docs/protocol/membership.md#broken-links`).

use super::Message;
use gramme_core::NodeId;

/// An envelope from one node to another. Any other node that receives it forwards it on its direct link, so it takes at most two hops.
#[derive(Clone, Debug, PartialEq)]
pub struct Relay {
    pub from: NodeId,
    /// The sender's shard, which gets the `Echo` or `Unreachable`.
    pub shard: u8,
    pub to: NodeId,
    pub content: Relayed,
}

#[allow(clippy::large_enum_variant, reason = "the whole envelope is boxed")]
#[derive(Clone, Debug, PartialEq)]
pub enum Relayed {
    /// Any message except another envelope.
    Message(Message),
    /// Tests a path, which may be the direct link.
    Probe {
        /// Whether the sender's own pings have gone unanswered. The nodes on the path then test their links too.
        is_suspicious: bool,
    },
    /// The reply to `Probe`, which returns on the same path.
    Echo {
        /// A random number of the replying shard. Behind a relay, nothing else shows that a peer has restarted.
        boot: u64,
    },
    /// The relay could not forward an envelope to `from`, and replies in its place.
    Unreachable,
}
