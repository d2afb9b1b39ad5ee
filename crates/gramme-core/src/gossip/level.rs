//! Levels: the formats that the nodes of a cluster use with each other.
//!
//! A new release may know formats that older ones cannot read. Each such step has a number, its level, and a feature
//! that nodes name in their handshakes and in their gossip. A cluster uses the formats of a level only after an order
//! to do so, which gossip keeps under [`super::Name::Level`]. Until then, nodes of older releases can come back. After
//! it, the others refuse them.

/// The newest level that this release knows. Level 0 has the formats of release 83b03a0.
pub const LEVEL: u32 = FEATURES_OF_LEVELS.len() as u32;

/// The level from which a cluster can have users.
pub const USERS_FROM: u32 = 1;

/// The feature of level 1: users, and the orders that raise the level.
pub const USERS: u64 = 1 << 1;

/// The level from which clients can add to numbers.
pub const NUMBERS_FROM: u32 = 2;

/// The feature of level 2: numbers that remember who has added to them ([`crate::counter`]).
pub const NUMBERS: u64 = 1 << 4;

/// The level from which streams can have consumer groups.
pub const GROUPS_FROM: u32 = 3;

/// The level from which clients can add to HyperLogLogs.
pub const HYPERLOGLOGS_FROM: u32 = 3;

/// The feature of level 3: streams with consumer groups and counters, and HyperLogLogs that merge.
pub const GROUPS: u64 = 1 << 7;

/// What a node says of itself if its data directory was made by a release that knows a level, from level 1. If all first
/// members say so, the cluster is new, and no older release can come back to it.
const MADE_WITH_LEVELS: [u64; 3] = [1 << 2, 1 << 5, 1 << 8];

/// Returns the features that a node needs in a cluster of this level.
pub fn features_of(level: u32) -> u64 {
    let known = FEATURES_OF_LEVELS.iter().take(level as usize).fold(0, |all, feature| all | feature);
    // A later release has ordered a level that this release does not know. No feature of today tells who knows it.
    if level > LEVEL { known | UNKNOWN } else { known }
}

/// Returns the highest level whose formats a node with these features can read.
pub fn level_of(features: u64) -> u32 {
    FEATURES_OF_LEVELS.iter().take_while(|&&feature| features & feature != 0).count() as u32
}

/// Returns what a node says of its data directory if that was made by a release that knows these levels.
pub fn made_with(level: u32) -> u64 {
    MADE_WITH_LEVELS.iter().take(level as usize).fold(0, |all, made| all | made)
}

/// The feature that each level adds, from level 1.
const FEATURES_OF_LEVELS: [u64; 3] = [USERS, NUMBERS, GROUPS];
/// A feature that no node has.
const UNKNOWN: u64 = 1 << 63;
