//! `gramme cluster init`: creates a directory for each node, to be copied to its machine, and one that the operator keeps. It never
//! overwrites anything.
//!
//! If other machines can reach a node, its directory has everything needed to secure it: certificates, a token, and settings that require
//! both. A cluster on loopback addresses needs no certificates or token.

mod directory;
mod list;
mod operator;
mod rebuild;
mod region;
mod seeds;
mod steps;

pub(super) use operator::{PROFILE, random_token, shell_quote};

use super::cert::{check_hosts, merge_hosts, shared_hosts};
use super::show::{as_json, print};
use clap::Args;
use directory::Directory;
use gramme_cli::failure::Failure;
use gramme_cli::new_cluster::{CLUSTER_FILE, SETTINGS_FILE, random_node_id};
use gramme_cli::output::{counted, print_json, print_text, remark};
use gramme_core::layout::BadLayout;
use gramme_core::limits::MEMBERS_MAX;
use gramme_core::{Layout, NodeId};
use gramme_server::cluster_file::ClusterFile;
use gramme_server::partitions::ClusterSize;
use gramme_server::settings::RedisRole;
use list::{NodeSpec, check_reachable, from_hosts, host_of, read_list, shares_a_machine};
use operator::{OPERATOR, Operator, add_to_profile};
use rebuild::LostCluster;
use region::RegionFlags;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster init 10.0.0.1 10.0.0.2 10.0.0.3 --out shop\n  gramme cluster init --nodes nodes.toml --expect-nodes 100 --cores 16\n  gramme cluster init --add 10.0.0.4 --out shop\n  gramme cluster init 10.0.0.1 10.0.0.4 10.0.0.5 --rebuild shop.old --out shop\n  gramme cluster init --nodes nodes.toml --host db.example --out shop\n  gramme cluster init --nodes eu.toml --region eu --of us=shop --out shop-eu\n\nnodes.toml:\n  [[node]]\n  name = \"n1\"\n  address = \"10.0.0.1:7402\"    # where the other nodes reach it\n  http = \"10.0.0.1:7400\"       # where clients reach it\n  zone = \"rack-a\"              # its failure domain; \"default\" if left out\n  weight = 1                   # its relative share; 1 if left out"
)]
pub(super) struct Init {
    /// The machines, as IP addresses or names at which they reach each other. Their nodes are named n1, n2 and so on, and use ports 7400 to
    /// 7402
    #[arg(value_name = "HOST", required_unless_present = "nodes", conflicts_with = "nodes")]
    hosts: Vec<String>,
    /// A TOML file that lists the nodes, for custom names, ports and zones
    #[arg(long, value_name = "FILE")]
    nodes: Option<PathBuf>,
    /// An additional name or IP address by which clients reach all nodes, such as a load balancer's; may be repeated
    #[arg(long, value_name = "NAME")]
    host: Vec<String>,
    /// Add nodes to the cluster in --out: they ask to join when they start
    #[arg(long, conflicts_with_all = ["n", "partitions", "expect_nodes", "cores"])]
    add: bool,
    /// With --add: allow the address of a first member that is gone for good
    #[arg(long, requires = "add")]
    reuse_address: bool,
    /// Rebuild the cluster in this directory after it has lost all data: keep its id, CA and token, so that its backups restore
    #[arg(long, value_name = "DIR", value_parser = gramme_cli::paths::whole(), conflicts_with_all = ["add", "region", "partitions", "expect_nodes"])]
    rebuild: Option<PathBuf>,
    /// The replication factor: the number of copies of each key; `gramme cluster copies` changes it later
    #[arg(long, default_value_t = 3)]
    n: usize,
    /// The most nodes that you expect the cluster to have, which determines the number of partitions [default: those listed]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=MEMBERS_MAX as i64))]
    expect_nodes: Option<u16>,
    /// The cores of a node, or its server.shards if you set that [default: 8]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    cores: Option<u16>,
    /// How many partitions the ring has, a power of two; cannot be changed later [default: 256, or more for a large cluster]
    #[arg(long, value_name = "Q")]
    partitions: Option<usize>,
    /// What the nodes claim to be to Redis clients; redis-py's cache needs standalone or cluster [default: both]
    #[arg(long, value_name = "ROLE", value_parser = RedisRole::NAMES, ignore_case = true)]
    redis_role: Option<String>,
    #[command(flatten)]
    region: RegionFlags,
    /// Where to write a directory for each node
    #[arg(long, value_name = "DIR", default_value = ".", value_parser = gramme_cli::paths::whole())]
    out: PathBuf,
    /// Print the cluster as JSON
    #[arg(long)]
    json: bool,
}

impl Init {
    pub(super) fn run(self) -> Result<(), Failure> {
        check_hosts(&self.host)?;
        if self.add {
            return self.add_nodes();
        }
        let specs = self.node_specs(&[])?;
        let members = specs.iter().map(NodeSpec::member).collect::<Result<Vec<_>, _>>()?;
        let prefix = self.nodes.as_ref().map(|file| format!("{}: ", file.display())).unwrap_or_default();
        let size = self.expected_size(specs.len())?;
        let origin = self.region.origin()?;
        if let Some(origin) = &origin {
            origin.check(&specs, self.partitions)?;
        }
        let lost =
            self.rebuild.as_deref().map(|directory| LostCluster::read(directory, &specs)).transpose()?;
        let earlier = origin.as_ref().map(|origin| &origin.file).or(lost.as_ref().map(|lost| &lost.file));
        let inherited = earlier.map(|file| file.layout.partitions());
        let partitions = inherited.or(self.partitions).unwrap_or(size.partitions() as usize);
        let mut layout = Layout::first(members, self.n, partitions).map_err(|error| {
            let reason = match error {
                BadLayout::TooFewMembers { members, n } => format!(
                    "{} cannot keep {n} copies on distinct nodes: list more nodes, or lower --n",
                    counted(members as u64, "node", "nodes")
                ),
                other => other.to_string(),
            };
            Failure::usage(format!("{prefix}{reason}"))
        })?;
        // With N nodes, every node has all partitions, and so every shard has its share already.
        if specs.len() > self.n || self.cores.is_some() {
            layout = layout.spread_over_shards(size.shards as usize);
        }
        check_reachable(&specs, &[])?;
        let is_local = specs.iter().all(NodeSpec::is_local);
        if is_local && !self.host.is_empty() {
            return Err(Failure::usage(
                "--host is for certificates, and nodes that only this machine reaches have none: leave it out",
            ));
        }
        self.refuse_existing(&specs, !is_local)?;
        let mut file = ClusterFile::create(layout)
            .map_err(|e| Failure::failed(format!("no cluster id could be generated: {e}")))?;
        if let Some(origin) = &origin {
            file.secrets = origin.file.secrets;
            file.layout = file.layout.with_regions(origin.regions.clone());
        }
        let mut shared = origin.as_ref().and_then(|origin| origin.operator.as_deref());
        if let Some(lost) = &lost {
            (file.cluster, shared) = (lost.file.cluster, lost.operator.as_deref());
        }
        let operator = match is_local {
            true => None,
            false => Some(Operator::create(&self.out.join(OPERATOR), &file, &specs, shared)?),
        };
        for node in &specs {
            let member = file.layout.members().iter().find(|member| member.name == node.name);
            let id = member.expect("the layout was made of this list").id;
            self.directory(node, id, &file, &[], &self.host).write(operator.as_ref())?;
            if is_local {
                let data = self.out.join(&node.name).join("data");
                gramme_server::origin::create_new(&data)
                    .map_err(|e| Failure::io("cannot make", &data, &e))?;
            }
        }
        if size.partitions() > partitions as u64 && size.outgrows(partitions as u64).is_some() {
            let advice = match origin {
                Some(_) => "all regions must have the same number".to_string(),
                None if lost.is_some() => "a rebuilt cluster must keep its number".to_string(),
                None => format!("leave --partitions out to get {}", size.partitions()),
            };
            remark(&format!(
                "warning  {partitions} partitions are too few for an even load on {} with {}: {advice}",
                counted(size.nodes, "node", "nodes"),
                counted(size.shards, "core", "cores"),
            ));
        }
        if self.json {
            return print_json(&as_json(&file));
        }
        print(&file)?;
        if is_local || shares_a_machine(&specs) {
            let directory = self.out.join(&specs[0].name);
            print_text(&format!(
                "\nCopy each directory to its node, and start it there, for example\n  gramme server --config {}",
                directory.join(SETTINGS_FILE).display()
            ))?;
        } else if origin.is_some() {
            print_text(&steps::to_deploy(&self.out, &specs))?;
        } else {
            print_text(&steps::to_start(&self.out, &specs))?;
        }
        if lost.is_some() {
            print_text(rebuild::RESTORE)?;
        }
        origin.map_or(Ok(()), |origin| print_text(&origin.next_steps(&self.out, &specs)))
    }

    /// Returns the size that a cluster that starts with `listed` nodes is expected to reach.
    fn expected_size(&self, listed: usize) -> Result<ClusterSize, Failure> {
        let nodes = self.expect_nodes.map_or(listed, usize::from);
        if nodes < listed {
            return Err(Failure::usage(format!(
                "--expect-nodes is {nodes}, but {listed} nodes are listed: give the most nodes that the cluster will have"
            )));
        }
        let shards = self.cores.unwrap_or(CORES_DEFAULT).min(SHARDS_MAX);
        Ok(ClusterSize { nodes: nodes as u64, shards: shards.into(), n: self.n as u64 })
    }

    /// Writes the directories of additional nodes. They become members in the usual way: they ask to join, and an administrator commits the
    /// change.
    fn add_nodes(&self) -> Result<(), Failure> {
        let operator = Operator::load(&self.out.join(OPERATOR))?;
        let file = &operator.file;
        let members = file.layout.members();
        let mut names: Vec<String> = members.iter().map(|member| member.name.clone()).collect();
        let entries = std::fs::read_dir(&self.out).map_err(|e| Failure::io("cannot read", &self.out, &e))?;
        names.extend(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()));
        let specs = self.node_specs(&names)?;
        for node in &specs {
            node.check()?;
            if let Some(member) = members.iter().find(|member| member.address == node.address)
                && !self.reuse_address
            {
                return Err(Failure::usage(format!(
                    "{} is already the address of {}: nothing was written; if that node is gone for good, add --reuse-address",
                    node.address, member.name
                )));
            }
        }
        check_reachable(&specs, members)?;
        self.refuse_existing(&specs, false)?;
        let own: Vec<&str> =
            members.iter().flat_map(|member| [host_of(&member.address), host_of(&member.http)]).collect();
        let hosts = merge_hosts(&self.host, &shared_hosts(&self.out.join(OPERATOR), &own));
        let mut seeds = Vec::from_iter(seeds::find(&self.out, members));
        seeds.retain(|seed| specs.iter().all(|node| node.address != *seed));
        if seeds.is_empty() {
            return Err(Failure::usage(
                "the new nodes take the addresses of all known nodes, so they have no member to join: if all are lost, use --rebuild",
            ));
        }
        let mut added = Vec::new();
        for node in &specs {
            let id = random_node_id()?;
            self.directory(node, id, file, &seeds, &hosts).write(Some(&operator))?;
            added.push(json!({ "id": id.to_string(), "name": node.name, "address": node.address, "http": node.http, "zone": node.zone }));
        }
        add_to_profile(&self.out.join(OPERATOR), &specs)?;
        if self.json {
            return print_json(&json!({ "cluster": file.cluster.to_string(), "added": added }));
        }
        print_text(&steps::to_join(&self.out, &specs))
    }

    /// Returns the nodes that the user specified. Generated names skip those in `taken`.
    fn node_specs(&self, taken: &[String]) -> Result<Vec<NodeSpec>, Failure> {
        match &self.nodes {
            Some(file) => read_list(file),
            None => from_hosts(&self.hosts, taken),
        }
    }

    fn directory<'a>(
        &'a self,
        node: &'a NodeSpec,
        id: NodeId,
        file: &'a ClusterFile,
        seeds: &'a [String],
        hosts: &'a [String],
    ) -> Directory<'a> {
        Directory {
            path: self.out.join(&node.name),
            node,
            id,
            file,
            seeds,
            hosts,
            redis_role: self.redis_role.as_deref(),
        }
    }

    /// Fails if any directory to be written already exists.
    fn refuse_existing(&self, specs: &[NodeSpec], with_operator: bool) -> Result<(), Failure> {
        let operator = with_operator.then(|| self.out.join(OPERATOR));
        let nodes = specs.iter().map(|node| self.out.join(&node.name));
        let exists = |path: &PathBuf| path.symlink_metadata().is_ok();
        let taken: Vec<String> =
            nodes.chain(operator).filter(exists).map(|path| path.display().to_string()).collect();
        if taken.is_empty() {
            return Ok(());
        }
        let advice = if is_cluster(&self.out) { ", or add nodes to this cluster with --add" } else { "" };
        Err(Failure::failed(format!(
            "{} already exists: nothing was written; choose another --out{advice}",
            taken.join(", ")
        )))
    }
}

const CORES_DEFAULT: u16 = 8;
/// A node runs no more shards than this, however many cores it has.
const SHARDS_MAX: u16 = 128;

fn is_cluster(out: &Path) -> bool {
    out.join(OPERATOR).join(CLUSTER_FILE).exists()
}
