//! `gramme dev`: runs a whole cluster on this machine. Each node is a process of its own, which runs this binary as
//! `gramme server`. So killing or freezing a node has the same effect as on real machines.
//!
//! The first run makes the directory of the cluster; later runs start the same cluster with all its data. Only one
//! `gramme dev` at a time can run on a directory. Through a socket in the directory, commands in other terminals kill,
//! start, pause, resume, add and remove nodes.
//!
//! Before it starts any node, the command checks everything that can be checked: the directory, its lock, and every
//! port.

mod control;
mod directory;
mod grow;
mod membership;
pub(crate) mod process;
pub(crate) mod ready;
mod supervisor;

use crate::support::failure::Failure;
use crate::support::nodes::runtime;
use clap::{Args, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme dev                       three nodes, HTTP on 7400, 7410, 7420\n  gramme dev --nodes 5 --port 9000 --dir /tmp/five\n  gramme dev kill 1                kill -9, from another terminal\n  gramme dev start 1\n  gramme dev pause 2; gramme dev resume 2\n  gramme dev status\n  gramme dev add; gramme cluster plan       another node, which asks to join\n  gramme dev remove 1                      it hands over what it has, and goes\n\nNode i serves HTTP on PORT+10*i, the Redis protocol on the port after it, its peers on the next.\nCtrl-C stops all nodes; the directory keeps the data, and `gramme dev` on it goes on."
)]
pub(crate) struct Dev {
    #[command(subcommand)]
    order: Option<OrderCommand>,
    #[command(flatten)]
    start: Start,
}

#[derive(Args, Clone, Debug)]
struct Start {
    /// How many nodes [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=NODES_MAX))]
    nodes: Option<u16>,
    /// The first port [default: 7400]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Where nodes keep their rows [default: log]
    #[arg(long, ignore_case = true)]
    engine: Option<Engine>,
    #[command(flatten)]
    place: Place,
}

/// The directory of the cluster, and the form of the output. Users may type these flags before or after an order.
#[derive(Args, Clone, Debug)]
struct Place {
    /// The cluster's directory
    #[arg(long, global = true, value_name = "DIR", default_value = "gramme-dev", value_parser = crate::support::paths::whole())]
    dir: PathBuf,
    /// Print JSON: one object when the cluster is ready, one for each event
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand, Clone, Debug)]
enum OrderCommand {
    /// Make and start another node, and stage that it joins
    #[command(
        after_help = "Examples:\n  gramme dev add\n  gramme dev add --zone rack-b\n\nThen: gramme cluster plan, and commit it by its hash."
    )]
    Add(Add),
    /// Stage that a node leaves; when it has handed over its data, it is stopped for good
    #[command(
        after_help = "Example:\n  gramme dev remove 1\n\nThen: gramme cluster plan, and commit it by its hash."
    )]
    Remove(NodeOrder),
    /// Kill a node at once, as a crash would (SIGKILL)
    #[command(after_help = "Example:\n  gramme dev kill 1")]
    Kill(NodeOrder),
    /// Start a node that was killed or that ended by itself
    #[command(after_help = "Example:\n  gramme dev start 1")]
    Start(NodeOrder),
    /// Freeze a node: it keeps its connections but answers nothing (SIGSTOP)
    #[command(after_help = "Example:\n  gramme dev pause 1")]
    Pause(NodeOrder),
    /// Let a paused node go on
    #[command(after_help = "Example:\n  gramme dev resume 1")]
    Resume(NodeOrder),
    /// Show the state of each node's process
    #[command(after_help = "Example:\n  gramme dev status --dir gramme-dev")]
    Status,
}

#[derive(Args, Clone, Debug)]
struct Add {
    /// The zone, whose nodes may fail together [default: a zone of its own]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
}

#[derive(Args, Clone, Debug)]
struct NodeOrder {
    /// The node's number, from 0
    #[arg(value_name = "N")]
    node: usize,
}

/// Where the nodes keep their rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Engine {
    /// On disk, in tables: slower, but the keys need not fit into memory
    Fjall,
    /// On disk, in a log, with all keys in memory
    Log,
    /// In memory: a node that stops is empty when it returns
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
    pub(crate) fn run(self) -> Result<(), Failure> {
        use control::{Order, give};
        let Some(order) = self.order else { return self.start.run() };
        if self.start.makes_cluster() {
            return Err(Failure::usage(
                "--nodes, --port and --engine say how to make a cluster: leave them out of an order to one that runs",
            ));
        }
        let place = &self.start.place;
        match order {
            OrderCommand::Add(add) => membership::add(place, add.zone),
            OrderCommand::Remove(to) => membership::remove(place, to.node),
            OrderCommand::Kill(to) => give(place, Order::Kill(to.node)),
            OrderCommand::Start(to) => give(place, Order::Start(to.node)),
            OrderCommand::Pause(to) => give(place, Order::Pause(to.node)),
            OrderCommand::Resume(to) => give(place, Order::Resume(to.node)),
            OrderCommand::Status => give(place, Order::Status),
        }
    }
}

impl Start {
    /// Whether the user has said how the cluster is to be made.
    fn makes_cluster(&self) -> bool {
        self.nodes.is_some() || self.port.is_some() || self.engine.is_some()
    }

    fn run(self) -> Result<(), Failure> {
        let (cluster, owned) = directory::open(&self)?;
        runtime()?.block_on(supervisor::supervise(cluster, self.place.json, owned))
    }
}

/// The most nodes; larger clusters belong on several machines.
const NODES_MAX: i64 = 32;
