//! Levels: the formats that the nodes of a cluster use with each other.
//!
//! A new release may have formats that older ones cannot read. Each such step has a number, its level, and a feature bit that nodes
//! advertise in handshakes and gossip. A cluster uses a level's formats only after it has been raised to that level, which gossip records
//! under [`super::Name::Level`]. Until then, nodes of older releases can rejoin. Afterwards, the others refuse them.

/// The newest level that this release knows. Level 0 has the formats of release 83b03a0.
pub const LEVEL: u32 = FEATURES_OF_LEVELS.len() as u32;

/// The level from which a cluster can have users.
pub const USERS_FROM: u32 = 1;

/// The feature of level 1: users, and the gossip entries that raise the level.
pub const USERS: u64 = 1 << 1;

/// The level from which clients can increment counters.
pub const COUNTERS_FROM: u32 = 2;

/// The feature of level 2: counters that merge ([`crate::counter`]).
pub const COUNTERS: u64 = 1 << 4;

/// The level from which streams can have consumer groups.
pub const GROUPS_FROM: u32 = 3;

/// The level from which clients can add to HyperLogLogs.
pub const HYPERLOGLOGS_FROM: u32 = 3;

/// The level from which buckets can evict keys.
pub const EVICTION_FROM: u32 = 3;

/// The level from which N can change.
pub const COPIES_FROM: u32 = 3;

/// The level from which a ring change can go on without absent members.
pub const SKIPPING_FROM: u32 = 3;

/// The level from which a ring can grow beyond 256 members ([`crate::layout::size`]).
pub const LARGE_RINGS_FROM: u32 = 3;

/// The level from which a cluster can be linked with other regions.
pub const REGIONS_FROM: u32 = 3;

/// The feature of level 3: streams with consumer groups and counters, HyperLogLogs that merge, eviction, and more kinds of ring changes.
pub const GROUPS: u64 = 1 << 7;

/// For each level from 1, the bit that a node advertises if its data directory was created by a release with that level. If all founding
/// members advertise it, the cluster is new, and no older release can rejoin it.
const MADE_WITH_LEVELS: [u64; 3] = [1 << 2, 1 << 5, 1 << 8];

/// Returns the features that a node needs in a cluster of this level.
pub fn features_of(level: u32) -> u64 {
    let known = FEATURES_OF_LEVELS.iter().take(level as usize).fold(0, |all, feature| all | feature);
    // A later release has raised the cluster to a level unknown to this one, so none of this release's feature bits can satisfy it.
    if level > LEVEL { known | UNKNOWN } else { known }
}

/// Returns the highest level whose formats a node with these features can read.
pub fn level_of(features: u64) -> u32 {
    FEATURES_OF_LEVELS.iter().take_while(|&&feature| features & feature != 0).count() as u32
}

/// Returns the bits that a node advertises if its data directory was created by a release with this level.
pub fn made_with(level: u32) -> u64 {
    MADE_WITH_LEVELS.iter().take(level as usize).fold(0, |all, made| all | made)
}

/// The feature that each level adds, from level 1.
const FEATURES_OF_LEVELS: [u64; 3] = [USERS, COUNTERS, GROUPS];
/// A feature that no node has.
const UNKNOWN: u64 = 1 << 63;
