//! `gramme dev`: runs a whole cluster on this machine. Each node is a separate `gramme server` process, so killing or pausing one has the
//! same effect as on real machines.
//!
//! The first run creates the cluster's directory; later runs restart the same cluster with its data. Only one `gramme dev` at a time can
//! use a directory. Commands in other terminals kill, start, pause, resume, add and remove nodes through a socket in it.
//!
//! Before it starts any node, the command checks everything that it can: the directory, its lock, every port, and the open file limit.
#![forbid(unsafe_code)]

mod banner;
mod control;
mod directory;
mod files;
mod grow;
mod link;
mod membership;
mod ports;
pub mod process;
pub mod ready;
pub mod regions;
mod supervisor;

use clap::{Args, Subcommand, ValueEnum};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::runtime;
use gramme_server::settings::RedisRole;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme dev                       three nodes, HTTP on 7400, 7410, 7420\n  gramme dev --nodes 5 --port 9000 --dir /tmp/five\n  gramme dev --temp --port 0 --json         for an application's tests\n  gramme dev kill 1                kill -9, from another terminal\n  gramme dev start 1\n  gramme dev pause 2; gramme dev resume 2\n  gramme dev status\n  gramme dev add; gramme cluster plan       another node, which asks to join\n  gramme dev remove 1                      it hands over its data, and leaves\n  gramme dev --regions us,eu --region-delay 100ms\n  gramme dev cut; gramme dev restore        the link between the regions\n\nNode i serves HTTP on PORT+10*i, Redis on the next port, and its peers on the one after that. Ctrl-C stops all nodes. The data stays in the directory, and the next `gramme dev` resumes with it."
)]
pub struct Dev {
    #[command(subcommand)]
    order: Option<DevCommand>,
    #[command(flatten)]
    start: Start,
}

#[derive(Args, Clone, Debug)]
struct Start {
    /// The number of nodes in each region; at most 100 in all [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    nodes: Option<u16>,
    /// The first port, or 0 for any that are free [default: 7400]
    #[arg(long)]
    port: Option<u16>,
    /// Use a new directory, and delete it at the end
    #[arg(long, conflicts_with = "dir")]
    temp: bool,
    /// The storage engine [default: log]
    #[arg(long, ignore_case = true)]
    engine: Option<Engine>,
    /// What the nodes claim to be to Redis clients, until the cluster is stopped; redis-py's cache needs standalone [default: both]
    #[arg(long, value_name = "ROLE", value_parser = RedisRole::NAMES, ignore_case = true)]
    redis_role: Option<String>,
    /// Run a cluster for each of these regions, and link them
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    regions: Vec<String>,
    /// The round trip time between regions, such as 100ms [default: as when the cluster was created, or 0]
    #[arg(long, value_name = "TIME", value_parser = regions::parse_delay)]
    region_delay: Option<u32>,
    /// The bandwidth into each region, such as 10mbit [default: no limit]
    #[arg(long, value_name = "RATE", value_parser = regions::parse_bandwidth)]
    region_bandwidth: Option<u64>,
    #[command(flatten)]
    place: GlobalOptions,
}

/// The cluster's directory and the output format. These flags may come before or after a subcommand.
#[derive(Args, Clone, Debug)]
struct GlobalOptions {
    /// The cluster's directory
    #[arg(long, global = true, value_name = "DIR", default_value = "gramme-dev", value_parser = gramme_cli::paths::whole())]
    dir: PathBuf,
    /// Print JSON: one object when the cluster is ready, and one per event
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand, Clone, Debug)]
enum DevCommand {
    /// Create and start another node, and stage its join
    #[command(
        after_help = "Examples:\n  gramme dev add\n  gramme dev add --zone rack-b\n\nThen: gramme cluster plan, and commit it by its hash."
    )]
    Add(Add),
    /// Stage a node's leave; it is stopped permanently once it has handed over its data
    #[command(
        after_help = "Example:\n  gramme dev remove 1\n\nThen: gramme cluster plan, and commit it by its hash."
    )]
    Remove(NodeArgument),
    /// Kill a node immediately, like a crash (SIGKILL)
    #[command(after_help = "Example:\n  gramme dev kill 1")]
    Kill(NodeArgument),
    /// Start a node that was killed or has exited
    #[command(after_help = "Example:\n  gramme dev start 1")]
    Start(NodeArgument),
    /// Pause a node: it keeps its connections but stops responding (SIGSTOP)
    #[command(after_help = "Example:\n  gramme dev pause 1")]
    Pause(NodeArgument),
    /// Resume a paused node
    #[command(after_help = "Example:\n  gramme dev resume 1")]
    Resume(NodeArgument),
    /// Cut the link between the regions; each goes on serving
    #[command(after_help = "Example:\n  gramme dev cut")]
    Cut,
    /// Restore the link between the regions
    #[command(after_help = "Example:\n  gramme dev restore")]
    Restore,
    /// Show the state of each node's process
    #[command(after_help = "Example:\n  gramme dev status --dir gramme-dev")]
    Status,
}

#[derive(Args, Clone, Debug)]
struct Add {
    /// Its zone: a failure domain, such as a rack [default: a new zone]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// The region that it joins [default: the first]
    #[arg(long, value_name = "NAME")]
    region: Option<String>,
}

#[derive(Args, Clone, Debug)]
struct NodeArgument {
    /// The node's number, from 0
    #[arg(value_name = "N")]
    node: usize,
}

/// The nodes' storage engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Engine {
    /// On disk, in an LSM tree: slower, but the keys need not fit in memory
    Fjall,
    /// On disk, in a log, with all keys in memory
    Log,
    /// In memory: a node loses its data when it stops
    Memory,
}

impl Engine {
    fn as_str(self) -> &'static str {
        match self {
            Engine::Fjall => "fjall",
            Engine::Log => "log",
            Engine::Memory => "memory",
        }
    }
}

impl Dev {
    pub fn run(self) -> Result<(), Failure> {
        use control::{Request, send_and_print};
        let Some(command) = self.order else { return self.start.run() };
        if self.start.has_creation_flags() {
            return Err(Failure::usage(
                "--nodes, --port, --temp, --engine, --redis-role, --regions, --region-delay and --region-bandwidth only apply when starting a cluster: leave them out of a command to a running one",
            ));
        }
        let options = &self.start.place;
        match command {
            DevCommand::Add(add) => membership::add(options, add.region, add.zone),
            DevCommand::Remove(target) => membership::remove(options, target.node),
            DevCommand::Kill(target) => send_and_print(options, Request::Kill(target.node)),
            DevCommand::Start(target) => send_and_print(options, Request::Start(target.node)),
            DevCommand::Pause(target) => send_and_print(options, Request::Pause(target.node)),
            DevCommand::Resume(target) => send_and_print(options, Request::Resume(target.node)),
            DevCommand::Cut => send_and_print(options, Request::Cut),
            DevCommand::Restore => send_and_print(options, Request::Restore),
            DevCommand::Status => send_and_print(options, Request::Status),
        }
    }
}

impl Start {
    /// Returns whether any flag for creating a cluster was given.
    fn has_creation_flags(&self) -> bool {
        self.nodes.is_some()
            || self.port.is_some()
            || self.temp
            || self.engine.is_some()
            || self.redis_role.is_some()
            || !self.regions.is_empty()
            || self.region_delay.is_some()
            || self.region_bandwidth.is_some()
    }

    fn run(mut self) -> Result<(), Failure> {
        let temporary = self.temp.then(|| tempfile::Builder::new().prefix("gramme-").tempdir()).transpose();
        let temporary = temporary.map_err(|e| Failure::io("cannot use", &std::env::temp_dir(), &e))?;
        self.place.dir = temporary.as_ref().map_or(self.place.dir, |directory| directory.path().to_owned());
        let _reserved = ports::choose(&mut self)?;
        let (cluster, lock) = directory::open(&self)?;
        runtime()?.block_on(supervisor::supervise(cluster, self.place.json, lock))
    }
}

/// The maximum number of nodes. Larger clusters belong on several machines.
const NODES_MAX: i64 = 100;
