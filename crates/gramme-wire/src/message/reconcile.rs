//! Gossip messages, with which two nodes reconcile their cluster state. The exchange starts with a short digest, and continues with longer
//! messages only as long as the two sides differ ([`gramme_core::gossip`]).

use gramme_core::bucket::BucketFact;
use gramme_core::gossip::{Difference, Entry, Line, Name, Sums};

/// One message of a gossip exchange. `Entries` is also used on its own, to spread updates.
#[derive(Clone, Debug, PartialEq)]
pub enum Reconcile {
    /// A hash of everything that the sender knows. A node sends it to one random peer each second, and when a
    /// connection opens.
    Digest {
        /// [`gramme_core::gossip::Gossip::digest`].
        digest: u64,
    },
    /// The reply to a digest that differs: one hash for each part of the sender's state.
    Sums {
        /// [`gramme_core::gossip::Gossip::sums`].
        sums: Box<Sums>,
    },
    /// The reply to sums that differ: a list of the sender's entries in the differing parts.
    Listing {
        /// The parts, one bit each.
        parts: u16,
        /// A line for every entry in these parts.
        lines: Vec<Line>,
    },
    /// The entries that the receiver lacks, and the names of those that the sender wants. This message answers a listing, or another
    /// `Entries` that wants something. A node that learns something new also uses it to push the update to a few nodes immediately, without
    /// requesting anything.
    Entries(Difference),
}

/// Something that an administrator can change.
#[derive(Clone, Debug, PartialEq)]
pub enum Topic {
    /// The settings of a bucket.
    Bucket(String),
    User(String),
    /// The setting for keyspace notifications.
    Notifications,
}

/// A node's versions of some bucket settings and gossip entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Versions {
    pub buckets: Vec<(String, BucketFact)>,
    pub entries: Vec<(Name, Entry)>,
}
