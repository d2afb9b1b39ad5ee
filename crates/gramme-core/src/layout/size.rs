//! The size of a ring: how many partitions a cluster needs, and which layouts are too large for older releases.

use super::Layout;
use crate::gossip::level::Feature;
use crate::limits::{PARTITIONS_DEFAULT, PARTITIONS_MAX};

/// The replicas that each shard should hold.
pub const REPLICAS_PER_SHARD: u64 = 4;
/// The replicas that each node should hold. With fewer, one partition more or less changes a node's load too much.
pub const REPLICAS_PER_NODE: u64 = 12;

/// Returns how many replicas a cluster should have in total, if each of its nodes has `shards` shards.
pub fn wanted_replicas(nodes: u64, shards: u64) -> u64 {
    nodes.saturating_mul(shards.saturating_mul(REPLICAS_PER_SHARD).max(REPLICAS_PER_NODE))
}

/// Returns the number of partitions for a new cluster with `n` replicas of each.
pub fn partitions_for(nodes: u64, shards: u64, n: u64) -> u64 {
    let wanted = wanted_replicas(nodes, shards).div_ceil(n.max(1));
    wanted.clamp(PARTITIONS_DEFAULT as u64, PARTITIONS_MAX as u64).next_power_of_two()
}

/// Whether a cluster at this format level must be upgraded before `planned` may follow `head`. That is never so if `head` is large itself,
/// since no member can then run an older release.
pub fn needs_upgrade(head: &Layout, planned: &[Layout], level: u32) -> bool {
    !Feature::LargeRings.is_allowed_at(level) && !is_large(head) && planned.iter().any(is_large)
}

/// Whether release 5ab0ddf3 would reject the layout.
fn is_large(layout: &Layout) -> bool {
    layout.members().len() > OLD_MEMBERS_MAX
        || layout.partitions() > OLD_PARTITIONS_MAX
        || layout.encode().len() > OLD_LAYOUT_BYTES_MAX
}

/// The limits of release 5ab0ddf3.
pub const OLD_MEMBERS_MAX: usize = 256;
pub const OLD_PARTITIONS_MAX: usize = 4096;
pub const OLD_LAYOUT_BYTES_MAX: usize = 256 << 10;
