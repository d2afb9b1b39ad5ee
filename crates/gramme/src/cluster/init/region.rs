//! `gramme cluster init --region`: creates a cluster as a new region of an existing one. The two share their secret, token, CA and number
//! of partitions. The new region's first layout names the existing one, so its nodes ask to be linked as soon as they run.

use super::list::{NodeSpec, port_of};
use super::operator::{OPERATOR, PROFILE, profile_path, shell_quote};
use crate::cluster::cert::CA_KEY;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, linked_region};
use gramme_core::region::{Regions, check_name};
use gramme_server::cluster_file::ClusterFile;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub(super) struct RegionFlags {
    /// Create the cluster as a new region with this name, which asks the cluster in --of to be linked
    #[arg(long, value_name = "NAME", requires = "of", conflicts_with_all = ["add", "expect_nodes"])]
    region: Option<String>,
    /// The name of the existing region, and the directory that `gramme cluster init` wrote for it, or its operator directory
    #[arg(long, value_name = "NAME=DIR", requires = "region")]
    of: Option<String>,
    /// The peer address of a current node of the existing region; may be repeated [default: those of its first members]
    #[arg(long, value_name = "HOST:PORT", requires = "of", value_delimiter = ',')]
    of_address: Vec<String>,
}

/// The existing cluster from which a new region is created.
pub(super) struct Origin {
    name: String,
    pub(super) file: ClusterFile,
    /// The directory with its CA and token; `None` if its nodes have none.
    pub(super) operator: Option<PathBuf>,
    /// The regions of the new region's first layout.
    pub(super) regions: Regions,
}

impl RegionFlags {
    /// Reads the existing cluster. Returns `None` if the new cluster is no region of another.
    pub(super) fn origin(&self) -> Result<Option<Origin>, Failure> {
        let (Some(own_name), Some(of)) = (&self.region, &self.of) else { return Ok(None) };
        let Some((name, directory)) = of.split_once('=').filter(|(_, directory)| !directory.is_empty())
        else {
            return Err(Failure::usage(format!(
                "--of is {of:?}: write the existing region's name and its directory, such as us=shop"
            )));
        };
        check_name(own_name).and(check_name(name)).map_err(|bad| Failure::usage(bad.to_string()))?;
        let directory = find_cluster(Path::new(directory))?;
        let file =
            ClusterFile::read(&directory.join(CLUSTER_FILE)).map_err(|e| Failure::failed(e.to_string()))?;
        let actual = &file.layout.regions().name;
        if !actual.is_empty() && actual != name {
            return Err(Failure::usage(format!(
                "the region in {} is named {actual}, not {name}: correct --of",
                directory.display()
            )));
        }
        let mut region = linked_region(name, &file.layout);
        if !self.of_address.is_empty() {
            region.addresses = self.of_address.clone();
        }
        let is_valid = |address: &String| port_of(address).is_some() && !address.contains(['/', ' ']);
        if let Some(address) = self.of_address.iter().find(|address| !is_valid(address)) {
            return Err(Failure::usage(format!(
                "--of-address is {address:?}: write a peer address as host:port, such as 10.0.0.4:7402"
            )));
        }
        let regions =
            Regions::default().with(own_name, region).map_err(|bad| Failure::usage(bad.to_string()))?;
        let operator = directory.join(CA_KEY).exists().then_some(directory);
        Ok(Some(Origin { name: name.to_string(), file, operator, regions }))
    }
}

/// Returns the directory that has the cluster file. A cluster on one machine has no operator directory, so any node's will do.
fn find_cluster(given: &Path) -> Result<PathBuf, Failure> {
    let has_file = |directory: &PathBuf| directory.join(CLUSTER_FILE).is_file();
    if let Some(found) = [given.join(OPERATOR), given.to_owned()].into_iter().find(has_file) {
        return Ok(found);
    }
    let entries = std::fs::read_dir(given).map_err(|e| Failure::io("cannot read", given, &e))?;
    let nodes: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(has_file).collect();
    let contents = |node: &PathBuf| std::fs::read(node.join(CLUSTER_FILE)).ok();
    match nodes.first() {
        Some(first) if nodes.iter().all(|node| contents(node) == contents(first)) => Ok(first.clone()),
        found => Err(Failure::failed(format!(
            "{} has {}: give --of the directory that `gramme cluster init` wrote for the existing region",
            given.display(),
            if found.is_some() { "several clusters" } else { "no cluster" },
        ))),
    }
}

impl Origin {
    /// Fails if the new region's nodes or its number of partitions do not fit the existing region.
    pub(super) fn check(&self, nodes: &[NodeSpec], partitions: Option<usize>) -> Result<(), Failure> {
        let (name, layout) = (&self.name, &self.file.layout);
        if let Some(given) = partitions.filter(|given| *given != layout.partitions()) {
            return Err(Failure::usage(format!(
                "--partitions is {given}, but region {name} has {}, and all regions need the same number: leave it out",
                layout.partitions()
            )));
        }
        let mut addresses = self.regions.all().iter().flat_map(|region| &region.addresses);
        if let Some(address) = addresses.find(|address| nodes.iter().any(|node| node.address == **address)) {
            return Err(Failure::usage(format!(
                "{address} is an address of region {name}: the new region needs nodes of its own"
            )));
        }
        match (nodes.iter().all(NodeSpec::is_local), &self.operator) {
            (true, Some(_)) => Err(Failure::usage(format!(
                "region {name} uses TLS, and nodes on loopback addresses get no certificates: write the addresses at which region {name} reaches the new nodes"
            ))),
            (false, None) => Err(Failure::usage(format!(
                "the directory in --of has no {CA_KEY}, which the new nodes need for their certificates: give the operator directory of region {name}; a cluster on loopback addresses can be linked only with another one on this machine"
            ))),
            _ => Ok(()),
        }
    }

    /// Returns what to do once the new region's nodes run.
    pub(super) fn next_steps(&self, out: &Path, nodes: &[NodeSpec]) -> String {
        let (name, own_name) = (&self.name, &self.regions.name);
        let (there, here) = match &self.operator {
            Some(operator) => (
                format!(". {}", shell_quote(&operator.join(PROFILE))),
                format!(". {}", shell_quote(&profile_path(out))),
            ),
            None => (
                format!("export GRAMME_NODE=http://{}", self.file.layout.members()[0].http),
                format!("export GRAMME_NODE=http://{}", nodes[0].http),
            ),
        };
        format!(
            "\nThe nodes of both regions must reach each other's peer ports. Once the new nodes run, link them in region {name}:\n\n  \
             {there}\n  gramme cluster region add {own_name}\n  gramme cluster plan\n\n\
             The last command shows what would happen, and the command that does it. Region {own_name} then fetches all data. \
             Send it no clients until its status shows region {name} as up:\n\n  {here}\n  gramme status"
        )
    }
}
