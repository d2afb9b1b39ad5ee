//! Gossip messages, with which two nodes reconcile their cluster state. The exchange starts with a short digest, and goes on to longer
//! messages only while they show a difference ([`gramme_core::gossip`]).

use gramme_core::gossip::{Difference, Line, Sums};

/// One message of a gossip exchange. `Entries` is also used on its own, to spread updates.
#[derive(Clone, Debug, PartialEq)]
pub enum Reconcile {
    /// A hash of everything that the sender knows. A node sends it to one random peer each second, and when a
    /// connection opens.
    Digest {
        /// [`gramme_core::gossip::Gossip::digest`].
        digest: u64,
    },
    /// A hash of each part of what the sender knows, for a node whose digest differs.
    Sums {
        /// [`gramme_core::gossip::Gossip::sums`].
        sums: Box<Sums>,
    },
    /// A list of what the sender knows in some parts, for a node whose sums differ there.
    Listing {
        /// The parts, one bit each.
        parts: u16,
        /// A line for every entry in these parts.
        lines: Vec<Line>,
    },
    /// The entries that the receiver lacks, and the names of those that the sender wants. It is the reply to a listing, or to another
    /// `Entries` that wants something. A node that learns something new also pushes it to a few nodes immediately, without requesting
    /// anything.
    Entries(Difference),
}
