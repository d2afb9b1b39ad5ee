//! The size of a ring: how many partitions a cluster needs.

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
