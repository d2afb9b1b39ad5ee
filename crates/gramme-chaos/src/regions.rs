//! The regions of a run. With the fault `ocean` there are two, linked from the start; otherwise all nodes form one cluster.

use super::proxy::Link;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::CLUSTER_FILE;
use gramme_core::{Layout, Member};
use gramme_dev::regions::write_cluster_files;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// Which nodes form which cluster. The initial nodes are numbered region by region, and later ones join the last region.
#[derive(Clone, Copy, Debug)]
pub(super) struct Topology {
    pub(super) regions: usize,
    pub(super) nodes_per_region: usize,
}

impl Topology {
    pub(super) fn nodes(self) -> usize {
        self.regions * self.nodes_per_region
    }

    pub(super) fn region_of(self, node: usize) -> usize {
        (node / self.nodes_per_region).min(self.regions - 1)
    }

    /// The initial nodes of a region.
    pub(super) fn nodes_of(self, region: usize) -> Range<usize> {
        region * self.nodes_per_region..(region + 1) * self.nodes_per_region
    }

    /// Returns all links between regions, in the state `link`.
    pub(super) fn ocean(self, link: Link) -> Vec<((usize, usize), Link)> {
        let pairs = (0..self.nodes()).flat_map(|from| (0..self.nodes()).map(move |to| (from, to)));
        pairs
            .filter(|&(from, to)| self.region_of(from) != self.region_of(to))
            .map(|pair| (pair, link))
            .collect()
    }

    /// Writes the cluster file of each region. `members` begins with the initial nodes.
    pub(super) fn write_cluster_files(self, dir: &Path, members: &[Member]) -> Result<(), Failure> {
        let first_layout = |region| {
            Layout::first(
                members[self.nodes_of(region)].to_vec(),
                self.nodes_per_region.min(COPIES),
                PARTITIONS,
            )
            .map_err(|bad| Failure::failed(format!("these nodes form no cluster: {bad}")))
        };
        let layouts = (0..self.regions).map(first_layout).collect::<Result<Vec<_>, _>>()?;
        let names = NAMES.map(str::to_string);
        write_cluster_files(&names[..self.regions], &layouts, |region| dir.join(cluster_file(region)))
    }
}

/// Returns the name of a region's cluster file.
pub(super) fn cluster_file(region: usize) -> String {
    if region == 0 { CLUSTER_FILE.to_string() } else { format!("cluster-{}.gramme", NAMES[region]) }
}

/// The time that bytes take from one region to the other.
pub(super) const DELAY: Duration = Duration::from_millis(50);
const NAMES: [&str; 2] = ["us", "eu"];
/// The number of partitions. It is small, so that the processes, which share one machine, spend their time on requests rather than on
/// background work.
const PARTITIONS: usize = 64;
const COPIES: usize = 3;
