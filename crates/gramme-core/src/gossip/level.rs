//! Levels: the formats that the nodes of a cluster use with each other.
//!
//! A new release may have formats that older ones cannot read. Each such step has a number, its level, and a feature bit that nodes
//! advertise in handshakes and gossip. A cluster uses a level's formats only after it has been raised to that level, which gossip records
//! under [`super::Name::Level`]. Until then, nodes of older releases can rejoin. Afterwards, the others refuse them.

mod feature;

pub use feature::Feature;

/// The newest level that this release knows. Level 0 has the formats of release 83b03a0.
pub const LEVEL: u32 = FEATURES_OF_LEVELS.len() as u32;

/// The feature bit of level 1: users, and the gossip entries that raise the level.
pub const USERS: u64 = 1 << 1;

/// The feature bit of level 2: counters that merge ([`crate::counter`]).
pub const COUNTERS: u64 = 1 << 4;

/// The feature bit of level 3: streams with consumer groups and counters, HyperLogLogs that merge, eviction, and more kinds of ring changes.
pub const GROUPS: u64 = 1 << 7;

/// The feature bit of level 4: merges that respect time ([`crate::lww`]), and cache frontiers ([`crate::cache`]).
pub const LIFETIMES: u64 = 1 << 16;

/// The feature bit of level 5: quotas, and the formats for much data.
pub const QUOTAS: u64 = 1 << 18;

/// For each level from 1, the bit that a node advertises if its data directory was created by a release with that level. If all founding
/// members advertise it, the cluster is new, and no older release can rejoin it.
const MADE_WITH_LEVELS: [u64; 5] = [1 << 2, 1 << 5, 1 << 8, 1 << 17, 1 << 19];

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

/// Returns the level of the release that created a node's data directory, as far as the node can still read it.
pub fn founded_level_of(features: u64) -> u32 {
    level_of(features).min(MADE_WITH_LEVELS.iter().take_while(|&&made| features & made != 0).count() as u32)
}

/// The levels of one cluster, which may be a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    pub used: u32,
    /// The highest level that all members can read.
    pub readable: u32,
    /// The highest level that every node which has ever been a member could read; 0 if that is unknown.
    pub founded: u32,
}

impl Levels {
    /// Returns the level to which a cluster rises without an administrator. Regions store each other's records, so they share one level: a
    /// new cluster goes no further than its other regions do, and any cluster follows a region that was upgraded.
    pub fn automatic(self, regions: &[Levels]) -> u32 {
        let allowed =
            regions.iter().map(|region| region.used.max(region.founded).max(Feature::Regions.level()));
        let followed = regions.iter().map(|region| region.used.min(self.readable));
        followed.fold(allowed.fold(self.founded, u32::min), u32::max).max(self.used)
    }
}

/// The feature that each level adds, from level 1.
const FEATURES_OF_LEVELS: [u64; 5] = [USERS, COUNTERS, GROUPS, LIFETIMES, QUOTAS];
/// A feature that no node has.
const UNKNOWN: u64 = 1 << 63;
