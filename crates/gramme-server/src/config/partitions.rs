//! How many partitions a cluster needs. A node holds whole partitions, and each belongs to one of its shards, so a cluster with too few
//! has an uneven load and idle cores. The number cannot be changed later.

use gramme_core::layout::size::{REPLICAS_PER_NODE, REPLICAS_PER_SHARD, partitions_for, wanted_replicas};
use gramme_text::figures::counted;

/// The size of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct ClusterSize {
    pub nodes: u64,
    /// The number of shards of a node.
    pub shards: u64,
    /// The replication factor.
    pub n: u64,
}

impl ClusterSize {
    /// Returns the number of partitions for a new cluster that is expected to reach this size.
    pub fn partitions(self) -> u64 {
        partitions_for(self.nodes, self.shards, self.n)
    }

    /// Returns a warning with a remedy if `partitions` give the nodes less than half of the replicas that they should have.
    pub fn outgrows(self, partitions: u64) -> Option<String> {
        let replicas = partitions.saturating_mul(self.n);
        if self.nodes == 0 || replicas == 0 || replicas >= wanted_replicas(self.nodes, self.shards) / 2 {
            return None;
        }
        let per_node = replicas / self.nodes;
        let mut remedies = Vec::new();
        if self.partitions() > partitions {
            remedies.push(format!(
                "restore a backup into a new cluster from `gramme cluster init --expect-nodes {} --cores {}`",
                self.nodes, self.shards
            ));
        }
        remedies.push(match per_node >= REPLICAS_PER_NODE / 2 {
            true => format!("lower server.shards to {}", per_node / (REPLICAS_PER_SHARD / 2)),
            false => "use fewer nodes".to_owned(),
        });
        Some(format!(
            "with {}, each of {} holds only about {per_node}, too few for an even load on its {}: {}",
            counted(partitions, "partition", "partitions"),
            counted(self.nodes, "node", "nodes"),
            counted(self.shards, "shard", "shards"),
            remedies.join(", or ")
        ))
    }
}

/// Returns a warning with a remedy if a cluster keeps one copy although its members could keep more.
pub fn one_copy(n: u64, members: u64) -> Option<String> {
    let copies = members.min(3);
    (n == 1 && copies > 1).then(|| {
        format!("N=1 keeps one copy of each key, which is lost with its disk: run `gramme cluster copies {copies}`, and then plan and commit")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(nodes: u64, shards: u64) -> ClusterSize {
        ClusterSize { nodes, shards, n: 3 }
    }

    #[test]
    fn small_clusters_get_the_default_and_large_ones_more() {
        let sizes = [size(3, 64), size(24, 8), size(25, 8), size(100, 1), size(200, 8), size(256, 128)];
        assert_eq!(sizes.map(ClusterSize::partitions), [256, 256, 512, 512, 4096, 8192]);
    }

    #[test]
    fn a_cluster_can_double_before_it_outgrows_its_partitions() {
        assert_eq!(size(48, 8).outgrows(size(24, 8).partitions()), None);
        assert_eq!(
            size(49, 8).outgrows(256).as_deref(),
            Some(
                "with 256 partitions, each of 49 nodes holds only about 15, too few for an even load on its 8 shards: restore a backup \
                 into a new cluster from `gramme cluster init --expect-nodes 49 --cores 8`, or lower server.shards to 7"
            )
        );
        assert_eq!(size(49, 7).outgrows(256), None, "the remedy works");
    }

    #[test]
    fn only_remedies_that_help_are_offered() {
        let at_the_maximum = size(512, 64).outgrows(8192).unwrap_or_default();
        assert!(at_the_maximum.ends_with("64 shards: lower server.shards to 24"), "{at_the_maximum}");
        let one_shard = size(200, 1).outgrows(256).unwrap_or_default();
        assert!(one_shard.ends_with("--cores 1`, or use fewer nodes"), "{one_shard}");
    }
}
