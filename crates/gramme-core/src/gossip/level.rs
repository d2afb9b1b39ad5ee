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

/// The level from which all commands work. Later levels only change how concurrent writes merge.
pub const ALL_COMMANDS_FROM: u32 = 3;

/// The level from which records say when their TTL changed, and which increments of an element were removed.
pub const LIFETIMES_FROM: u32 = 4;

/// The level from which the removal of a user or a token beats a concurrent edit, and users can have `backup` and `no-scripts`.
pub const USER_EDITS_FROM: u32 = 4;

/// The level from which all nodes can read the cluster file of a [rotation](crate::secrets).
pub const ROTATION_FROM: u32 = 4;

/// The level from which caches remove tombstones without an absent home, and ask other regions which keys they use.
pub const CACHE_FRONTIERS_FROM: u32 = 4;

/// The level from which homes flush whole partitions, create keys in batches, and send large pages to other regions.
pub const BULK_WRITES_FROM: u32 = 4;

/// The level from which buckets can be strict.
pub const STRICT_FROM: u32 = 4;

/// The level from which a bucket can have a change feed.
pub const FEED_FROM: u32 = 4;

/// The level from which the fields of a hash can have TTLs.
pub const FIELD_TTLS_FROM: u32 = 4;

/// The level from which all nodes report their changes to those whose clients cache keys.
pub const TRACKING_FROM: u32 = 4;

/// The level from which WATCH ignores writes that change nothing, and doors count the subscribers for a script's PUBLISH.
pub const NO_OPS_FROM: u32 = 4;

/// The feature of level 4: merges that respect time ([`crate::lww`]), and cache frontiers ([`crate::cache`]).
pub const LIFETIMES: u64 = 1 << 16;

/// For each level from 1, the bit that a node advertises if its data directory was created by a release with that level. If all founding
/// members advertise it, the cluster is new, and no older release can rejoin it.
const MADE_WITH_LEVELS: [u64; 4] = [1 << 2, 1 << 5, 1 << 8, 1 << 17];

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
        let allowed = regions.iter().map(|region| region.used.max(region.founded).max(REGIONS_FROM));
        let followed = regions.iter().map(|region| region.used.min(self.readable));
        followed.fold(allowed.fold(self.founded, u32::min), u32::max).max(self.used)
    }
}

/// The feature that each level adds, from level 1.
const FEATURES_OF_LEVELS: [u64; 4] = [USERS, COUNTERS, GROUPS, LIFETIMES];
/// A feature that no node has.
const UNKNOWN: u64 = 1 << 63;
